//! The actor for object locks: it extends those of everything in the stores, and records until when.
//!
//! A bucket locks each new object for the period of its default retention, its *rule*. A backup needs old objects for longer, so
//! an *extension* goes through the bucket in many steps, and locks each object for one period from the extension's start.
//!
//! Write order: every lock, then the record. A new leader starts an interrupted extension again.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::{Command, StoreLocks};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::Host;
use headwater_model::{Feature, StoreUri};
use headwater_protocol::error::RequestError;
use headwater_store::backend::bucket::{Extension, LockRule, S3Bucket};
use headwater_store::backend::open::StoreUris;
use headwater_store::objects::StoreError;
use jiff::Timestamp;
use tokio::time::Instant;

use crate::tree::{ActorSlot, Role, Supervised};

/// How often a bucket's default retention is read, and a rejected extension is tried again. Each costs a few requests.
const CHECK_EVERY: Duration = Duration::from_secs(300);
/// The pause while nothing is to be done, or the bucket does not answer.
const PAUSE: Duration = Duration::from_secs(5);

/// Connects to the buckets whose objects get locks: those of blocks and oplog, since no restore needs sync slices.
///
/// Rejects a store that cannot lock. If the node `has_run_before`, a bucket without a default retention is accepted: it then
/// raises an alert, and does not keep the backups from starting.
pub async fn lockable_buckets(host: &Host, uris: &StoreUris, has_run_before: bool) -> Result<Vec<S3Bucket>, String> {
    let mut buckets = Vec::new();
    let oplog = uris.oplog.as_ref().filter(|oplog| **oplog != uris.blocks);
    for uri in [Some(&uris.blocks), oplog].into_iter().flatten() {
        let StoreUri::S3(location) = uri else {
            return Err(format!(
                "Headwater cannot lock objects in {uri}: use an s3:// bucket, or turn the setting off"
            ));
        };

        let bucket = S3Bucket::connect(location, host)
            .await
            .map_err(|error| error.to_string())?;
        if !has_run_before {
            bucket.lock_rule().await.map_err(|error| error.to_string())?;
        }
        buckets.push(bucket);
    }
    Ok(buckets)
}

pub(crate) struct LockKeeper {
    ctx: NodeContext,
    stores: Vec<LockedStore>,
}

struct LockedStore {
    bucket: S3Bucket,
    /// What the control state shall say about its locks.
    record: StoreLocks,
    /// When the bucket's default retention (its *rule*) is read again.
    next_check: Instant,
    /// After an error, the bucket gets no request before this time.
    next_attempt: Instant,
    /// The extension under way, and when it began.
    extension: Option<(Extension, i64)>,
}

impl LockedStore {
    /// Continues the running extension, or checks whether one is due. A rejection by the bucket is recorded as a problem.
    async fn step(&mut self, now_ms: i64) -> Result<(), StoreError> {
        let outcome = match &mut self.extension {
            Some((extension, began_ms)) => {
                let since_ms = *began_ms;
                let outcome = extension.step().await;
                let is_complete = matches!(outcome, Ok(true));
                if is_complete {
                    self.record = StoreLocks {
                        since_ms,
                        is_extended: true,
                        problem: None,
                        ..self.record.clone()
                    };
                    self.extension = None;
                }
                outcome.map(drop)
            }
            None if Instant::now() >= self.next_check => self.check(now_ms).await,
            None => return Ok(()),
        };

        match outcome {
            Ok(()) => {}
            Err(StoreError::Refused { detail, .. }) => {
                self.record.problem = Some(detail);
                self.extension = None;
            }
            Err(error) => return Err(error),
        }
        self.next_check = Instant::now() + CHECK_EVERY;
        Ok(())
    }

    /// Reads the bucket's rule, and begins an extension if one is due.
    async fn check(&mut self, now_ms: i64) -> Result<(), StoreError> {
        let rule = self.bucket.lock_rule().await;
        let record = &mut self.record;
        // Objects that were written under another rule, or under none, may lack the recorded date.
        record.is_extended &= !matches!(rule, Err(StoreError::Refused { .. }));

        let LockRule { mode, days } = rule?;
        if (&mode, days) != (&record.mode, record.days) {
            *record = StoreLocks {
                mode,
                days,
                since_ms: now_ms,
                is_extended: false,
                ..record.clone()
            };
        }

        if record.is_due(now_ms) {
            // Some services keep whole seconds.
            let began_ms = now_ms - now_ms % 1000;
            let time = |ms| Timestamp::from_millisecond(ms).map_err(|error| StoreError::refused(&record.store, error));
            let extension = self
                .bucket
                .extend_locks(&record.mode, time(now_ms)?, time(began_ms + record.period_ms())?);
            self.extension = Some((extension, began_ms));
        }
        Ok(())
    }
}

impl LockKeeper {
    /// Whether there are locks to extend, or a record of them to remove.
    pub fn is_needed(ctx: &NodeContext) -> bool {
        !(ctx.tuning.locked_buckets.is_empty() && ctx.control.state().locks.is_empty())
    }

    /// Continues with what the control state knows of the same stores.
    pub fn new(ctx: NodeContext) -> LockKeeper {
        let state = ctx.control.state();
        let stores = ctx.tuning.locked_buckets.iter().enumerate().map(|(index, bucket)| {
            let known = state
                .locks
                .get(index)
                .filter(|known| known.store == bucket.shown)
                .cloned();
            LockedStore {
                bucket: bucket.clone(),
                record: known.unwrap_or_else(|| StoreLocks {
                    store: bucket.shown.clone(),
                    since_ms: ctx.now_ms(),
                    ..StoreLocks::default()
                }),
                next_check: Instant::now(),
                next_attempt: Instant::now(),
                extension: None,
            }
        });

        LockKeeper {
            stores: stores.collect(),
            ctx,
        }
    }

    /// Whether an extension is under way that can go on at once.
    fn has_work(&self) -> bool {
        self.stores
            .iter()
            .any(|store| store.extension.is_some() && store.next_attempt <= Instant::now())
    }

    async fn extend_and_record(&mut self) -> Result<(), RequestError> {
        let mut outcome = Ok(());
        for store in &mut self.stores {
            let began = Instant::now();
            if began >= store.next_attempt
                && let Err(error) = store.step(self.ctx.now_ms()).await
            {
                // A bucket that times out gets a tenth of the time, so that the locks of the others are extended.
                store.next_attempt = began + began.elapsed() * 10;
                outcome = Err(error);
            }
        }

        let records: Vec<_> = self.stores.iter().map(|store| store.record.clone()).collect();
        let state = self.ctx.control.state();
        if state.has(Feature::ObjectLocks) && state.locks != records {
            submit(&self.ctx.control, Command::RecordLocks(records)).await?;
        }
        Ok(outcome?)
    }
}

impl Supervised for LockKeeper {
    const NAME: &'static str = "lock keeper";
    const ROLE: Role = Role::Auxiliary;
    type Args = NodeContext;
    type Shared = ();

    async fn build(ctx: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(LockKeeper::new(ctx))
    }
}

impl Work for LockKeeper {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        Ok(match self.extend_and_record().await {
            Ok(()) if self.has_work() => NextStep::DONE,
            Ok(()) => NextStep::After(PAUSE),
            Err(error) => NextStep::Retry(
                PAUSE,
                format!("object locks cannot be extended; trying again: {}", error.message),
            ),
        })
    }
}
