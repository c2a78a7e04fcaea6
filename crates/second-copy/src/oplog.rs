//! The oplogs of one replica set in a copy.
//!
//! Each incarnation has an oplog, which is copied segment by segment after its *tip*, the last entry that the copy has. If the
//! first store has lost the next entries, the copy leaves a gap, and continues at a later snapshot. `own` is the oplog in the
//! copy, and `source` that in the first store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use headwater_backup::oplog_gaps::gaps;
use headwater_cluster::{ImageRef, State, retention};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::read_damage::suspect_oplog;
use headwater_model::{Incarnation, Optime, ReplicaSetId};
use headwater_oplog::touched;
use headwater_store::objects::{StoreError, unless_immutable};
use headwater_store::oplog_store::{MergeSettings, OplogStore, OtherOplogs, Walked};
use headwater_store::repository::Repository;

use super::blocks::{Maintained, Pair, Share};

/// Segments of one oplog that are copied before the others have their turn: about 100 MB.
const COPY_SEGMENTS_PER_TURN: usize = 4;

/// The result of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// The copy has what the first store had.
    Complete,
    /// The next entries cannot be copied, for this reason. Snapshots still are.
    Interrupted(String),
    /// More is to be copied, after the other replica sets have had their turn.
    Unfinished,
}

/// Continues the oplog of an incarnation. It begins at the first of `starts` from which the first store has entries, and
/// after a loss there at the next one. So it has no stretch that no snapshot leads to.
async fn continue_oplog(
    own: &OplogStore,
    source: &Arc<OplogStore>,
    starts: &BTreeSet<Optime>,
    merge: MergeSettings,
) -> Result<Transfer, StoreError> {
    let Some((_, end)) = source.range() else {
        return Ok(Transfer::Complete);
    };

    for _ in 0..COPY_SEGMENTS_PER_TURN {
        let tip = own.range().map(|(_, tip)| tip);
        if tip >= Some(end) {
            return Ok(Transfer::Complete);
        }

        // Try the tip first, and then each later start. The inner error says why nothing can be copied from there.
        let mut outcome = Err("no snapshot leads to it".to_owned());
        let later = starts
            .iter()
            .copied()
            .filter(|start| tip.is_none_or(|tip| tip < *start && *start < end));
        for after in tip.into_iter().chain(later) {
            outcome = own.copy_segment(source, after, merge).await?;
            if outcome.is_ok() {
                break;
            }
        }
        if let Err(reason) = outcome {
            return Ok(Transfer::Interrupted(format!(
                "its oplog continues with the next snapshot, since {reason}"
            )));
        }
    }
    Ok(Transfer::Unfinished)
}

/// What a scrub does about a segment that the copy and the first store both lack.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfMissing {
    /// It counts as damage, since somebody may put it back.
    Report,
    /// A user has accepted the copy as it is, so the oplog gets a gap there.
    LeaveGap,
}

/// The oplogs that have not expired, by incarnation.
pub struct Oplogs {
    pub open: BTreeMap<Incarnation, OplogStore>,
    /// Why the newest one cannot be opened.
    damage: Option<String>,
    /// All of them, also those that cannot be opened.
    unexpired: Vec<Incarnation>,
}

impl Oplogs {
    /// Opens them up to the incarnation `newest`.
    pub async fn open(copy: &Repository, contents: &State, newest: Incarnation) -> Result<Oplogs, StoreError> {
        let mut open = BTreeMap::new();
        let mut damage = None;
        let mut unexpired = Vec::from_iter((1..=newest.0).map(Incarnation));
        unexpired.retain(|incarnation| !retention::is_expired(contents, copy.replica_set(), *incarnation));

        for &incarnation in &unexpired {
            match copy.oplog(incarnation).await {
                Err(StoreError::Damaged { key, detail }) => {
                    damage = (incarnation == newest)
                        .then(|| format!("{key} is damaged in the copy: {detail}; delete that oplog there"));
                }
                oplog => _ = open.insert(incarnation, oplog?),
            }
        }
        Ok(Oplogs {
            open,
            damage,
            unexpired,
        })
    }

    /// Like [`Oplogs::tips`], with `Optime::ZERO` for an oplog that is empty or cannot be opened.
    pub fn ends(&self) -> BTreeMap<Incarnation, Optime> {
        let empty = self.unexpired.iter().map(|incarnation| (*incarnation, Optime::ZERO));
        empty.chain(self.tips()).collect()
    }

    /// The last entry of each oplog that has any.
    pub fn tips(&self) -> BTreeMap<Incarnation, Optime> {
        self.open
            .iter()
            .filter_map(|(incarnation, oplog)| Some((*incarnation, oplog.range()?.1)))
            .collect()
    }

    /// Copies the entries that follow these images, one incarnation after the other.
    pub async fn transfer(
        &self,
        ctx: &NodeContext,
        set: &ReplicaSetId,
        first: &Repository,
        images: &[ImageRef],
    ) -> Result<Transfer, StoreError> {
        let merge = MergeSettings {
            keys_of: Some(touched::keys),
            ..ctx.tuning.merge
        };
        let mut transfer = Transfer::Complete;

        // Once the copy has entries of an incarnation, it never continues an earlier one.
        let newest_begun = self.tips().into_keys().next_back().unwrap_or_default();
        for (incarnation, own) in self.open.range(newest_begun..) {
            let images = images.iter().filter(|image| image.incarnation == *incarnation);
            let starts = images
                .flat_map(|image| [image.replay_from.min(image.at), image.at])
                .collect();
            transfer = match first.oplog(*incarnation).await {
                Err(error @ StoreError::Damaged { .. }) => Transfer::Interrupted(error.to_string()),
                source => {
                    let reporter = DamageReporter {
                        ctx: ctx.clone(),
                        set: set.clone(),
                        incarnation: *incarnation,
                    };
                    let source = Arc::new(source?.with_others(Arc::new(reporter)));
                    continue_oplog(own, &source, &starts, merge).await?
                }
            };
            if transfer == Transfer::Unfinished {
                break;
            }
        }
        Ok(self.damage.clone().map_or(transfer, Transfer::Interrupted))
    }

    /// Checks the structure of each, reads a share of their segments, and heals the damaged ones from the first store.
    pub async fn scrub(
        self,
        pair: &Pair,
        share: &Share,
        if_missing: IfMissing,
        done: &mut Maintained,
    ) -> Result<(), StoreError> {
        done.damage.extend(self.damage);
        for (incarnation, oplog) in self.open.into_iter().filter(|(_, oplog)| oplog.range().is_some()) {
            let oplog = Arc::new(oplog.with_others(Arc::new(FirstOplog(pair.first.clone(), incarnation))));
            let (_, mut faults) = oplog.check_structure().await?;

            let segments = oplog.segments().into_iter();
            for (previous, last) in segments.filter(|(_, last)| share.has(&last.ts.to_string())) {
                let mut walk = oplog.walk(Some(previous))?;
                done.counts.objects += 1;
                while walk.position() < last {
                    match walk.next().await? {
                        Some(Walked::Sound { entries, bytes, .. }) => {
                            done.counts.entries += entries;
                            done.counts.bytes += bytes;
                        }
                        broken => {
                            faults.extend(broken);
                            break;
                        }
                    }
                }
            }

            // The check of the structure and a walk may both have found an object, which is healed once.
            let mut seen = BTreeSet::new();
            for fault in faults {
                if let Walked::Broken {
                    key,
                    after,
                    until,
                    detail,
                } = fault
                    && seen.insert(key.clone())
                {
                    tracing::warn!(key, detail, "the oplog of a copy is damaged");
                    if oplog.heal(after, touched::keys).await?.is_some() {
                        done.healed.push(key);
                    } else if if_missing == IfMissing::LeaveGap
                        && oplog.removable_between(after, until).is_some()
                        && is_missing(&pair.copy, &key).await?
                        && lacks(&pair.first, incarnation, after, until).await?
                    {
                        leave_gap(&oplog, &key, after, until).await?;
                    } else {
                        done.damage.push(format!("its oplog is damaged: {key}: {detail}"));
                    }
                }
            }
        }
        Ok(())
    }
}

async fn is_missing(store: &Repository, key: &str) -> Result<bool, StoreError> {
    match store.objects().size(key).await {
        Err(StoreError::NotFound(_)) => Ok(true),
        size => size.map(|_| false),
    }
}

/// Whether the first store is known to lack some of the entries after `after`, up to `until`.
async fn lacks(first: &Repository, incarnation: Incarnation, after: Optime, until: Optime) -> Result<bool, StoreError> {
    let oplog = match first.oplog(incarnation).await {
        Err(StoreError::Damaged { .. }) => return Ok(false),
        oplog => oplog?,
    };
    let is_in_range = oplog.range().is_some_and(|(start, tip)| start <= after && until <= tip);
    let has_gap = oplog.gaps().iter().any(|(from, to)| *from < until && after < *to);
    Ok(!is_in_range || has_gap)
}

/// Takes a missing segment out of its oplog, so that the copy no longer offers those points in time.
async fn leave_gap(oplog: &OplogStore, key: &str, after: Optime, until: Optime) -> Result<(), StoreError> {
    if oplog.range().is_some_and(|(start, _)| start == after) {
        oplog.trim(until).await?;
    } else {
        oplog.trim_between(after, until).await?;
    }

    if oplog.segments().contains(&(after, until)) {
        return Err(StoreError::unavailable(
            key,
            "a transfer has changed the oplog meanwhile",
        ));
    }
    tracing::warn!(key, after = %after.ts, until = %until.ts, "the oplog of a reclaimed copy keeps a gap");
    Ok(())
}

/// Reports the damage that a transfer meets in the first store. No other store stands in for that.
struct DamageReporter {
    ctx: NodeContext,
    /// The replica set, by the directory of its deployment.
    set: ReplicaSetId,
    incarnation: Incarnation,
}

#[async_trait]
impl OtherOplogs for DamageReporter {
    async fn open(&self) -> Vec<Arc<OplogStore>> {
        Vec::new()
    }

    fn note_damage(&self, after: Optime) {
        if let Some(named) = self.ctx.control.state().set_stored_as(&self.set) {
            suspect_oplog(&self.ctx, &named, self.incarnation, after);
        }
    }
}

/// The oplog of an incarnation in the first store.
struct FirstOplog(Repository, Incarnation);

#[async_trait]
impl OtherOplogs for FirstOplog {
    async fn open(&self) -> Vec<Arc<OplogStore>> {
        Vec::from_iter(self.0.oplog(self.1).await.map(Arc::new))
    }
}

/// Deletes the oplog that a published catalog has given up. A reader learns of gaps from the oplog itself.
pub async fn trim(copy: &Repository, published: &State, now_ms: i64) -> Result<(), StoreError> {
    let set = copy.replica_set();
    let Some(present) = published.replica_sets.get(set).map(|record| record.incarnation) else {
        return Ok(());
    };

    for ended in (1..present.0)
        .map(Incarnation)
        .filter(|ended| retention::is_expired(published, set, *ended))
    {
        unless_immutable(copy.oplog_without_scan(ended).remove_all().await)?;
    }

    let oplog = match copy.oplog(present).await {
        Err(StoreError::Damaged { .. }) => return Ok(()),
        oplog => oplog?,
    };
    if let Some(floor) = retention::oplog_floor(published, set, present)
        && oplog.range().is_some()
    {
        oplog.trim(floor).await?;
    }

    let plan = retention::plan(published, set, now_ms).unwrap_or_default();
    for gap in gaps(published, set, &oplog, &plan.oplog_unneeded) {
        oplog.trim_between(gap.deleted_after, gap.until).await?;
    }
    Ok(())
}
