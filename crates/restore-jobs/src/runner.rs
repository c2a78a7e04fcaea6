//! The restore actor: carries out restores to running servers, one after the other, and resumes them after a crash.
//!
//! A restore whose target or store is not available is suspended. Its cursor is kept, so an interrupted attempt costs
//! little; other restores get their turn, and it is retried until a user cancels it. The one that has been due longest goes first.
//!
//! A restore to a server runs on the thread of its actor and not in a task of its own, because the futures of the
//! loader are not `Send` for every lifetime. It shares this thread with applying the oplog of the same replica set.

mod reporter;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::restores::is_streamed;
use headwater_cluster::{Command, Restore, RestoreState, State};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{Gauge, NextStep, Progress, Work, WorkError};
use headwater_host::Backoff;
use headwater_point_in_time::routing::Routing;
use headwater_point_in_time::source::SourceError;
use headwater_protocol::admin::Destination;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::{LoadError, Loaded, Target, load};
use headwater_restore::rebuild::{NewCluster, rebuild};
use headwater_store::objects::log_failed_cleanup;
use tokio::time::Instant;

use crate::cursors;
use crate::rules::long::NamedRules;
use crate::rules::validators;
use crate::{load_settings, old_cluster, source_of, stored_request};
use reporter::ProgressReporter;

/// The most connections to the target.
const CONNECTIONS: u32 = 16;

/// The first pause of a suspended restore; each later one is twice as long.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest pause. Other restores have their turn meanwhile.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A restore that has been held up for this long is suspended if another one waits.
const YIELDS_AFTER: Duration = Duration::from_secs(10);
/// How often to check whether a user has ended the running restore.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The actor that restores a replica set to servers.
pub struct RestoreActor {
    set: Arc<ReplicaSetContext>,
    /// The running restores that this actor has seen, by number.
    queue: BTreeMap<u64, Turn>,
    /// Whether the cursors of ended restores were removed since this actor started.
    has_removed_old_cursors: bool,
    /// The stored rules that restores referred to at the last cleanup. A change starts the next one.
    named_rules: NamedRules,
}

/// The place of a restore in the queue.
struct Turn {
    /// When it was first seen, or when the pause after its last attempt ends.
    due: Instant,
    backoff: Backoff,
}

impl Turn {
    fn due_at(due: Instant) -> Turn {
        Turn {
            due,
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
        }
    }
}

/// The restore that has been due longest; among equals, the one that was ordered first.
fn longest_due(turns: impl Iterator<Item = (u64, Instant)>, now: Instant) -> Option<u64> {
    let due = turns.filter(|(_, due)| *due <= now);
    due.min_by_key(|(id, due)| (*due, *id)).map(|(id, _)| id)
}

impl RestoreActor {
    /// Begins without memory: the running restores are in the control state.
    pub fn new(set: Arc<ReplicaSetContext>) -> Self {
        RestoreActor {
            set,
            queue: BTreeMap::new(),
            has_removed_old_cursors: false,
            named_rules: NamedRules::default(),
        }
    }

    fn is_ours(&self, restore: &Restore) -> bool {
        restore.replica_set == self.set.id
            && restore.state == RestoreState::Running
            && restore.following.is_none()
            && !is_streamed(restore)
    }

    /// Removes temporary data of restores that ended on another node or between two attempts.
    async fn tidy(&mut self, state: &State) {
        if !self.has_removed_old_cursors {
            let removed = cursors::remove_all_but(&self.set, |id| {
                let goes_on = |restore: &Restore| self.is_ours(restore) || can_resume(restore);
                state.restores.get(&id).is_some_and(goes_on)
            });
            log_failed_cleanup("the cursors of ended restores", removed.await);
            self.has_removed_old_cursors = true;
        }

        let named_rules = NamedRules::of(state, &self.set.id);
        if named_rules != self.named_rules {
            let removed = named_rules.remove_unneeded(&self.set.ctx, &self.set.id).await;
            log_failed_cleanup("the rules of ended restores", removed);
            self.named_rules = named_rules;
        }

        let ended: Vec<u64> = self
            .queue
            .keys()
            .copied()
            .filter(|id| !is_running(state, *id))
            .collect();
        for id in ended {
            self.forget(id).await;
        }
    }

    /// Removes the scratch files of a restore that has ended, and its cursor unless it can still be resumed.
    async fn forget(&mut self, id: u64) {
        self.queue.remove(&id);
        headwater_backup::replica_set::scratch::remove_scratch(&self.set.ctx, id).await;
        let state = self.set.ctx.control.state();
        // A user may have resumed it already.
        let goes_on = |restore: &Restore| restore.state == RestoreState::Running || can_resume(restore);
        if !state.restores.get(&id).is_some_and(goes_on) {
            cursors::remove(&self.set, id).await;
        }
    }

    fn retry_later(&mut self, id: u64) {
        if let Some(turn) = self.queue.get_mut(&id) {
            turn.due = Instant::now() + turn.backoff.next_pause();
        }
    }

    /// Puts the restores that were ordered meanwhile into the queue.
    fn enqueue_new(&mut self, state: &State) {
        let now = Instant::now();
        for (id, restore) in &state.restores {
            if self.is_ours(restore) {
                self.queue.entry(*id).or_insert_with(|| Turn::due_at(now));
            }
        }
    }

    /// The next restore to carry out, apart from the one that is `running`.
    fn next<'a>(&self, state: &'a State, running: Option<u64>) -> Option<(u64, &'a Restore)> {
        let now = Instant::now();
        let waiting = state
            .restores
            .iter()
            .filter(|(id, restore)| self.is_ours(restore) && Some(**id) != running);
        let turns = waiting.map(|(id, _)| (*id, self.queue.get(id).map_or(now, |turn| turn.due)));

        let id = longest_due(turns, now)?;
        Some((id, state.restores.get(&id)?))
    }

    /// Returns once this restore has been held up for a while and another one waits; gives the reason of the delay.
    async fn wait_until_blocking_others(&self, id: u64, reporter: &ProgressReporter) -> String {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(reason) = reporter.held_up_for(YIELDS_AFTER) else {
                continue;
            };
            if self.next(&self.set.ctx.control.state(), Some(id)).is_some() {
                return reason;
            }
        }
    }

    async fn until_ended_by_a_user(&self, id: u64) {
        while is_running(&self.set.ctx.control.state(), id) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Whether a failed restore has a cursor from which it can be resumed.
fn can_resume(restore: &Restore) -> bool {
    restore.state == RestoreState::Failed && !restore.cursor_json.is_empty()
}

fn is_running(state: &State, id: u64) -> bool {
    let restore = state.restores.get(&id);
    restore.is_some_and(|restore| restore.state == RestoreState::Running)
}

impl Work for RestoreActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let (state, record) = self.set.record()?;
        self.tidy(&state).await;
        self.enqueue_new(&state);
        let Some((id, restore)) = self.next(&state, None) else {
            let next_retry = self.queue.values().map(|turn| turn.due).min();
            return Ok(next_retry.map_or(NextStep::Idle, |at| {
                NextStep::After(at.saturating_duration_since(Instant::now()))
            }));
        };

        tracing::info!(
            restore = id,
            "{}",
            match restore.cursor_json.as_str() {
                "" => "restore begins",
                _ => "restore continues where it was interrupted",
            }
        );
        let reporter = Arc::new(ProgressReporter::new(self.set.clone(), id, restore));
        let running = carry_out(self.set.clone(), id, restore.clone(), reporter.clone());
        let outcome = tokio::select! {
            biased;
            outcome = running => outcome,
            reason = self.wait_until_blocking_others(id, &reporter) => Err(RestoreError::Transient(reason)),
            () = self.until_ended_by_a_user(id) => {
                tracing::info!(restore = id, "restore was ended by a user");
                self.forget(id).await;
                return Ok(NextStep::DONE);
            }
        };

        let (ended, error, loaded) = match outcome {
            Ok(loaded) => (RestoreState::Finished, None, loaded),
            Err(RestoreError::Transient(text)) => {
                tracing::warn!(restore = id, error = text, "restore was interrupted; trying again");
                self.retry_later(id);
                // It does no harm if this report is lost. Whether a user has ended the restore is checked above.
                if let Err(error) = reporter.report_suspension(&text).await {
                    tracing::info!(restore = id, error = %error.message, "the error of a restore could not be recorded");
                }
                return Ok(NextStep::DONE);
            }
            Err(RestoreError::Final(text)) => (RestoreState::Failed, Some(text), Loaded::default()),
        };

        for line in reporter.skipped.lines() {
            tracing::warn!(restore = id, "{line}");
        }
        for remark in loaded.left_out.iter().chain(&loaded.remarks) {
            tracing::info!(restore = id, "{remark}");
        }

        let seconds = (self.set.ctx.host.clock.now_ms() - restore.created_ms) / 1000;
        let progress = reporter.final_progress(ended, error, &loaded);
        // The verdict comes first, so that whoever sees the end also sees the report.
        reporter.record_verdict(restore, record.epoch, &progress).await?;
        tracing::info!(
            restore = id,
            documents = progress.done_documents,
            bytes = progress.done_bytes,
            seconds,
            error = progress.error,
            "restore ended"
        );
        let command = Command::UpdateRestore {
            id,
            epoch: record.epoch,
            progress,
        };
        submit(&self.set.ctx.control, command).await?;

        // Only after the end is recorded: without its cursor the restore could not be resumed after a crash, and would
        // be reported as failed.
        self.forget(id).await;
        Ok(NextStep::DONE)
    }

    fn gauge(&self) -> Option<Gauge> {
        let set = self.set.clone();
        Some(Box::new(move || {
            let state = set.ctx.control.state();
            let own = state.restores.values().filter(|restore| restore.replica_set == set.id);
            // A target may build an index for hours, and the restore itself says what holds it up.
            Progress {
                achieved: own.map(|restore| restore.done_bytes).sum(),
                activity: None,
            }
        }))
    }
}

/// Why a restore stopped.
enum RestoreError {
    /// A later attempt, from the cursor, may succeed.
    Transient(String),
    /// No later attempt can succeed.
    Final(String),
}

impl From<RequestError> for RestoreError {
    fn from(error: RequestError) -> Self {
        match error.kind {
            RequestErrorKind::Unavailable | RequestErrorKind::StoreFull => RestoreError::Transient(error.message),
            _ => RestoreError::Final(error.message),
        }
    }
}

/// Makes one attempt at a restore, from its saved cursor.
async fn carry_out(
    set: Arc<ReplicaSetContext>,
    id: u64,
    restore: Restore,
    reporter: Arc<ProgressReporter>,
) -> Result<Loaded, RestoreError> {
    let stored = stored_request(id, &restore)?;
    let cursor = cursors::read(&set, id, &restore).await?;
    let has_begun = !restore.cursor_json.is_empty();
    let settings = |version: &str| headwater_restore::load::Settings {
        shards: set.ctx.host.parallelism().shards_loaded(),
        ..load_settings(&stored.request, version, set.ctx.control.state().level)
    };

    let ended = match &stored.request.to {
        Destination::Archive | Destination::Dbpath(_) => {
            return Err(RestoreError::Final("the restore has no target server".into()));
        }
        Destination::Uri(uri) => {
            let opened = source_of(&set, id, &restore, &reporter.skipped).await?;
            reporter.set_total_bytes(opened.chosen.bytes());
            let target = connect(uri, has_begun, &reporter)
                .await?
                .withholding_messages(opened.ruled.is_some());
            let mut settings = settings(&opened.version);
            if stored.spares_source {
                settings.drop = false;
            }

            let loading = async {
                let mut loaded = load(&*opened.source, &opened.chosen, &target, &settings, cursor, &*reporter).await?;
                loaded.remarks.splice(..0, opened.conclude_rules().await?);
                if let Some(ruled) = &opened.ruled {
                    validators::report(&ruled.rules, &target, &mut loaded).await?;
                }
                Ok(loaded)
            };
            loading.await
        }
        Destination::Cluster(targets) => {
            let (old, version) = old_cluster(&set, id, &restore, &reporter.skipped).await?;
            reporter.set_total_bytes(old.shards.iter().map(|(_, chosen)| chosen.bytes()).sum());
            let new = new_cluster(set.id.set(), &old.catalog.routing, targets, has_begun, &reporter).await?;
            rebuild(&old, &new, &settings(&version), cursor, &*reporter).await
        }
    };

    ended.map_err(|error| match error {
        // A target that was never reached is not waited for.
        LoadError::Unreachable { .. } if has_begun || reporter.has_saved_cursor() => {
            RestoreError::Transient(error.to_string())
        }
        LoadError::ProgressNotSaved(_) | LoadError::Source(SourceError::Away(_)) => {
            RestoreError::Transient(error.to_string())
        }
        other => RestoreError::Final(other.to_string()),
    })
}

/// Connects to a target. If `has_begun`, the connection string has worked before, so an error now, such as in DNS, may pass.
async fn connect(uri: &str, has_begun: bool, reporter: &Arc<ProgressReporter>) -> Result<Target, RestoreError> {
    let target = Target::of(reporter.set.id.deployment(), uri, CONNECTIONS).await;
    let target = target.map_err(|error| {
        if has_begun {
            RestoreError::Transient(error.to_string())
        } else {
            RestoreError::Final(error.to_string())
        }
    })?;

    let reporter = reporter.clone();
    let target = target.on(&reporter.set.ctx.host);
    Ok(target.with_listener(Arc::new(move |reason| reporter.record_obstacle(reason))))
}

/// Connects to the members of a new cluster. `config` is the name of the config servers' replica set.
async fn new_cluster(
    config: &str,
    routing: &Routing,
    targets: &BTreeMap<String, String>,
    has_begun: bool,
    reporter: &Arc<ProgressReporter>,
) -> Result<NewCluster, RestoreError> {
    let mut of_config = None;
    let mut shards = BTreeMap::new();
    for (member, uri) in targets {
        let target = connect(uri, has_begun, reporter).await?;
        if member == config {
            of_config = Some(target);
        } else {
            shards.insert(routing.shard_named(member).unwrap_or(member).to_owned(), target);
        }
    }

    let config =
        of_config.ok_or_else(|| RestoreError::Final("no target is specified for the config servers".into()))?;
    Ok(NewCluster { config, shards })
}
