//! Watches the source of a complete backup while the oplog is applied: detects losses of data, and changes that are not
//! in the oplog.
//!
//! [`SourceWatch::apply`] sees each entry, and only takes notes. [`SourceWatch::report`] runs after each few slices, and turns
//! each event into a *hold*, which keeps the last point in time before it restorable. Every image has the notes so far.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_cluster::{HoldCause, State, Witness};
use headwater_head::live::is_users;
use headwater_head::{ApplyError, Collection, Head};
use headwater_model::readable::some_of;
use headwater_model::{DeploymentName, Incarnation, NamespaceFilter, Ts};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::loss::Loss;
use crate::replica_set::ReplicaSetContext;
use crate::replica_set::holds::{Event, matcher};
use crate::replica_set::live_status::{AgentReport, Uncovered};
use crate::tasks::clock_watch::ClockWatch;
use crate::tasks::head_losses::HeadLosses;

/// With more collections than this, their names are compared only once in [`NAMES_EVERY`], since that takes milliseconds.
const MANY_COLLECTIONS: usize = 1000;
const NAMES_EVERY: Duration = Duration::from_secs(1);

/// While the control state takes no holds, the earliest events are kept, since their holds keep the most.
const EVENTS_MAX: usize = 32;

/// What the watch remembers across a restart.
#[derive(Default, Serialize, Deserialize)]
struct Notes {
    /// The position of the image that has them.
    at: Ts,
    losses: HeadLosses,
    /// Events that are not recorded yet.
    events: Vec<Event>,
}

/// Watches the changes that a head applies.
pub struct SourceWatch {
    set: Arc<ReplicaSetContext>,
    incarnation: Incarnation,
    notes: Notes,
    clock: ClockWatch,
    /// The position of the head, if it was opened from an image without notes.
    began_without_notes: Option<Ts>,
    /// The patterns of the collections that users empty on purpose, which is no loss.
    purges: BTreeSet<String>,
    is_shard: bool,
    /// Whether a change of the source without its oplog was reported. Once per process is enough.
    has_reported_unlogged: bool,
    /// When the names of the collections were last published.
    names_published: Option<Instant>,
}

impl SourceWatch {
    /// Goes on from the notes of the head's image, or else begins with the present state of the head.
    pub fn new(set: Arc<ReplicaSetContext>, incarnation: Incarnation, head: &mut Head) -> Self {
        let at = head.applied().ts;
        let stored = head.take_notes().and_then(|text| serde_json::from_str(&text).ok());
        let stored = stored.filter(|notes: &Notes| notes.at == at);
        let began_without_notes = stored.is_none().then_some(at);

        let state = set.ctx.control.state();
        let purges = set.purges(&state);
        head.expect_purges(Box::new(matcher(&purges)));
        let mut notes = stored.unwrap_or_default();
        notes.losses = notes.losses.resume(set.ctx.tuning.loss, head);

        let mut watch = SourceWatch {
            set,
            incarnation,
            notes,
            clock: ClockWatch::new(incarnation, at),
            began_without_notes,
            purges,
            is_shard: false,
            has_reported_unlogged: false,
            names_published: None,
        };
        watch.follow_settings(&state, head);
        watch
    }

    /// Gives the head the notes for an image at its present position.
    pub fn leave_notes(&mut self, head: &mut Head) {
        self.notes.at = head.applied().ts;
        head.set_notes(serde_json::to_string(&self.notes).ok());
    }

    /// Takes over which collections users purge on purpose, and publishes what the head lacks by the present filter.
    fn follow_settings(&mut self, state: &State, head: &mut Head) {
        let deployment = state.deployments.get(self.set.id.deployment());
        self.is_shard = deployment.is_some_and(|deployment| deployment.sharding.is_some());
        if self.is_shard {
            self.notes.losses.become_shard();
        }

        let purges = self.set.purges(state);
        if purges != self.purges {
            head.expect_purges(Box::new(matcher(&purges)));
            self.purges = purges;
            // Collections that are no longer counted have not disappeared.
            head.take_coverage_change();
            self.notes.losses.recount(head);
        }

        let everything = NamespaceFilter::default();
        let filter = state.filter_of(self.set.id.deployment()).unwrap_or(&everything);
        let live = &self.set.live_status;
        live.set_uncovered(uncovered(
            self.set.id.deployment(),
            head,
            filter,
            &live.last_report(),
            self.is_shard,
        ));
        self.publish_names(head);
    }

    /// Shows the names of the head's collections in the live status.
    fn publish_names(&mut self, head: &Head) {
        let known = self.set.live_status.collections();
        let is_recent = self.names_published.is_some_and(|at| at.elapsed() < NAMES_EVERY);
        if is_recent && known.as_ref().is_some_and(|known| known.len() > MANY_COLLECTIONS) {
            return;
        }

        self.names_published = Some(Instant::now());
        let names = || head.collections().map(Collection::namespace);
        if !known.is_some_and(|known| known.iter().eq(names())) {
            self.set.live_status.set_collections(names().cloned().collect());
        }
    }

    /// Applies an entry, and records what it has changed.
    pub async fn apply(&mut self, entry: &Bytes, head: &mut Head) -> Result<(), ApplyError> {
        let before = head.applied();
        let outlook = self.notes.losses.before(entry, head).await;
        head.apply(entry.clone())?;

        if let Some(loss) = self.notes.losses.after(outlook, entry, head) {
            self.note_loss(loss);
        }
        self.clock.observe(entry, head.applied().ts);

        // An entry for a collection that the head does not know means that it was created without an entry.
        let unknown = head.take_unknown();
        if !unknown.is_empty() && !self.has_reported_unlogged {
            let mut named = unknown.into_values().filter_map(|unknown| unknown.namespace);
            if let Some(namespace) = named.find(|namespace| namespace.is_backed_up() && is_users(namespace)) {
                let what = format!("{}.{}", namespace.db, namespace.coll);
                self.changed_without_oplog(
                    before.ts,
                    &format!("{what} was changed, and the oplog does not say how it was made"),
                );
            }
        }
        Ok(())
    }

    fn note_loss(&mut self, loss: Loss) {
        // A release that wrote no notes may have reported the beginning of this loss.
        let is_joined_midway = self.began_without_notes == Some(loss.before);
        if is_joined_midway && self.set.has_loss_of_older_release(loss.before) {
            return;
        }

        let event = Event::of_loss(loss, Witness::ReplicaSet(self.set.id.set().to_owned()));
        let events = &mut self.notes.events;
        events.retain(|known| (known.before, known.cause) != (event.before, event.cause));
        events.push(event);
        events.truncate(EVENTS_MAX);
    }

    /// Reports an oplog entry that changes something that the backup does not have.
    pub fn changed_without_oplog(&mut self, before: Ts, what: &str) {
        if std::mem::replace(&mut self.has_reported_unlogged, true) {
            return;
        }

        let reason = format!(
            "{what}: the source was changed while it ran without its replica set. `headwater verify source {} --full` repairs the backup",
            self.set.id.deployment()
        );
        let event = Event::new(before, HoldCause::ChangedWithoutOplog, reason);
        self.notes.events.push(event);
    }

    /// Records the events since the last call. If that fails, the next call tries again.
    pub async fn report(&mut self, head: &mut Head) {
        if let Ok((state, _)) = self.set.record() {
            self.follow_settings(&state, head);
        }
        for name in head.take_unknown_options() {
            self.set.live_status.record_unknown_option(&name);
        }

        while let Some(event) = self.notes.events.first() {
            if self.set.place_hold(event).await.is_err() {
                break;
            }
            self.notes.events.remove(0);
        }
        self.set
            .live_status
            .set_last_write(self.incarnation, self.notes.losses.last_write());
        // Followers go no further than this position, so it advances only once all holds are placed.
        if self.notes.events.is_empty() {
            let history = self.notes.losses.history().cloned();
            self.set
                .live_status
                .set_watched(self.incarnation, head.applied(), history);
        }
        self.clock.record(&self.set).await;
    }
}

impl Drop for SourceWatch {
    fn drop(&mut self) {
        self.set.live_status.set_uncovered(None);
    }
}

/// What the head lacks although the user expects it, for the status.
fn uncovered(
    deployment: &DeploymentName,
    head: &Head,
    filter: &NamespaceFilter,
    report: &AgentReport,
    is_shard: bool,
) -> Option<Uncovered> {
    let missing = || {
        head.uncopied(filter)
            .map(Collection::namespace)
            .filter(|name| report.is_expected(name))
    };
    let count = missing().count();
    if count > 0 {
        let named = some_of(missing(), count);
        return Some(Uncovered::Missing(format!(
            "these collections have entered the backup, and are missing until they are copied: {named}"
        )));
    }

    let mut of_users = head
        .collections()
        .map(|collection| collection.namespace())
        .filter(|name| is_users(name))
        .peekable();
    // A filter that keeps no collection of users is a typing error, unless other shards have the wanted collections.
    let has_user_collections = of_users.peek().is_some();
    if is_shard || !has_user_collections || of_users.any(|name| filter.includes(name)) {
        return None;
    }
    Some(Uncovered::Everything(format!(
        "no collection is backed up, since the filter keeps {filter}; fix it with \
         `headwater deployment update {deployment} --ns-include PATTERN`"
    )))
}
