//! Watches the source of a complete backup while the oplog is applied: detects losses of data, and changes that are not
//! in the oplog.
//!
//! [`SourceWatch::apply`] sees each entry, and only takes notes. [`SourceWatch::report`] runs after each few slices, and turns
//! each event into a *hold*, which keeps the last point in time before it restorable.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_cluster::{HoldCause, State};
use headwater_head::live::is_users;
use headwater_head::{ApplyError, Collection, Head};
use headwater_model::readable::some_of;
use headwater_model::{DeploymentName, Incarnation, NamespaceFilter, Ts};
use headwater_oplog::raw;
use tokio::time::Instant;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::holds::matcher;
use crate::replica_set::live_status::{AgentReport, Uncovered};
use crate::tasks::clock_watch::ClockWatch;
use crate::tasks::head_losses::HeadLosses;

/// With more collections than this, their names are compared only once in [`NAMES_EVERY`], since that takes milliseconds.
const MANY_COLLECTIONS: usize = 1000;
const NAMES_EVERY: Duration = Duration::from_secs(1);

/// Something that the user must know, with the last point in time before it.
#[derive(Clone, Debug)]
struct Event {
    before: Ts,
    cause: HoldCause,
    reason: String,
}

/// Watches the changes that a head applies.
pub struct SourceWatch {
    set: Arc<ReplicaSetContext>,
    incarnation: Incarnation,
    losses: HeadLosses,
    clock: ClockWatch,
    /// The position of the head when it was opened.
    began: Ts,
    /// The patterns of the collections that users empty on purpose, which is no loss.
    purges: BTreeSet<String>,
    is_shard: bool,
    /// Whether a change of the source without its oplog was reported. Once per process is enough.
    has_reported_unlogged: bool,
    /// Events that are not recorded yet.
    events: Vec<Event>,
    /// When the names of the collections were last published.
    names_published: Option<Instant>,
}

impl SourceWatch {
    /// Begins with the present state of the head.
    pub fn new(set: Arc<ReplicaSetContext>, incarnation: Incarnation, head: &mut Head) -> Self {
        let losses = HeadLosses::new(set.ctx.tuning.loss, head);
        let mut watch = SourceWatch {
            set,
            incarnation,
            losses,
            clock: ClockWatch::new(incarnation, head.applied().ts),
            began: head.applied().ts,
            purges: BTreeSet::new(),
            is_shard: false,
            has_reported_unlogged: false,
            events: Vec::new(),
            names_published: None,
        };
        if let Ok((state, _)) = watch.set.record() {
            watch.follow_settings(&state, head);
        }
        watch
    }

    /// Takes over which collections users purge on purpose, and publishes what the head lacks by the present filter.
    fn follow_settings(&mut self, state: &State, head: &mut Head) {
        let deployment = state.deployments.get(self.set.id.deployment());
        self.is_shard = deployment.is_some_and(|deployment| deployment.sharding.is_some());

        let purges = self.set.purges(state);
        if purges != self.purges {
            head.expect_purges(Box::new(matcher(&purges)));
            self.purges = purges;
            // Collections that are no longer counted have not disappeared.
            head.take_coverage_change();
            self.losses.begin_again(head);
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
        let counts_before = self.losses.before(entry, head).await;
        head.apply(entry.clone())?;

        let is_true = |element: Option<raw::Element<'_>>| element.is_some_and(|element| element.is_true());
        let is_move = self.is_shard && is_true(raw::find(entry, "fromMigrate").ok().flatten());
        self.losses.after(counts_before, entry, head, is_move);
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

    /// Reports an oplog entry that changes something that the backup does not have.
    pub fn changed_without_oplog(&mut self, before: Ts, what: &str) {
        if std::mem::replace(&mut self.has_reported_unlogged, true) {
            return;
        }

        let reason = format!(
            "{what}: the source was changed while it ran without its replica set. `headwater verify source {} --full` repairs the backup",
            self.set.id.deployment()
        );
        self.events.push(Event {
            before,
            cause: HoldCause::ChangedWithoutOplog,
            reason,
        });
    }

    /// Records the events since the last call. If that fails, the next call tries again.
    pub async fn report(&mut self, head: &mut Head) {
        if let Ok((state, _)) = self.set.record() {
            self.follow_settings(&state, head);
        }
        for name in head.take_unknown_options() {
            self.set.live_status.record_unknown_option(&name);
        }

        if let Some(loss) = self.losses.take(head) {
            tracing::warn!(before = %loss.before, "{}", loss.reason);
            self.events.retain(|event| event.cause != HoldCause::Loss);
            // If the head was opened during a loss, it has seen only the rest of it, so the point in time of the first
            // report counts.
            let begun = if loss.before == self.began {
                self.set.known_loss(loss.before)
            } else {
                None
            };
            self.events.push(Event {
                before: begun.unwrap_or(loss.before),
                cause: HoldCause::Loss,
                reason: loss.reason,
            });
        }

        while let Some(event) = self.events.first() {
            let placed = self.set.place_hold(event.before, event.cause, &event.reason).await;
            if placed.is_err() {
                break;
            }
            self.events.remove(0);
        }
        // Followers go no further than this position, so it advances only once all holds are placed.
        if self.events.is_empty() {
            self.set.live_status.set_watched(self.incarnation, head.applied());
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
