//! Reads stored objects completely: packs in the order of their names, the oplog from end to end.
//!
//! A check of all data reads everything at once. A *scrub* is the daily, throttled check that reads a part, and a *cycle* is the
//! series of scrubs that reads everything once. So two positions advance here: `self.cursor`, from which this check resumes after
//! an interruption, and `self.cycle`, from which the next scrub goes on. Only a scrub has the second.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_cluster::integrity::{CheckKind, DamageKind};
use headwater_cluster::retention;
use headwater_cluster::scrub::{self, ScrubStep};
use headwater_daemon_context::work::WorkError;
use headwater_model::{Incarnation, Optime};
use headwater_store::layout;
use headwater_store::objects::StoreError;
use headwater_store::oplog_store::Walked;
use tokio::time::Instant;

use super::finding::Finding;
use super::from_copies::heal_oplog;
use super::run::Run;

impl Run {
    /// Reads packs: all of them, or those of today's scrub.
    pub async fn check_packs(&mut self) -> Result<(), WorkError> {
        let is_scrub = self.kind == CheckKind::Scrub;
        let store = self.set.repository.blocks().clone();
        store.load_all_packs().await?;
        let listed = store.packs().await?;
        let total_bytes: u64 = listed.iter().map(|pack| pack.size).sum();

        let mut budget = u64::MAX;
        if is_scrub {
            let state = self.set.state()?;
            let known = state
                .integrity_of(&self.set.id)
                .and_then(|known| known.scrub_cycle.clone());
            let now_ms = self.set.ctx.host.clock.now_ms();
            budget = match scrub::due(known.as_ref(), total_bytes, self.set.ctx.tuning.scrub_schedule, now_ms) {
                ScrubStep::Read { bytes } => bytes,
                ScrubStep::Begin | ScrubStep::Wait { .. } | ScrubStep::Off => 0,
            };
            self.cursor.packs_after = known.as_ref().map_or_else(String::new, |cycle| cycle.after.clone());
            self.cycle = known;
        }

        let left = listed.into_iter().filter(|pack| pack.key > self.cursor.packs_after);
        let left: Vec<_> = left.collect();
        let expected: u64 = left.iter().map(|pack| pack.size).sum::<u64>().min(budget);
        if !self.cursor.packs_done {
            self.progress.counts.objects_total = self.progress.counts.objects + left.len() as u64;
            self.progress.counts.bytes_total = self.progress.counts.bytes + expected;
        }

        let began = Instant::now();
        let mut read_bytes = 0_u64;
        let mut has_read_all = true;
        for pack in left {
            if read_bytes >= budget {
                has_read_all = false;
                break;
            }

            self.check_pack(&pack.key).await?;
            read_bytes += pack.size;
            self.cursor.packs_after = pack.key.clone();
            if let Some(cycle) = &mut self.cycle {
                cycle.after = pack.key;
                cycle.bytes += pack.size;
            }
            self.report_progress().await?;
            if is_scrub {
                self.throttle(began, read_bytes).await;
            }
        }

        if let Some(cycle) = &mut self.cycle {
            cycle.whole |= has_read_all;
        }
        self.cursor.packs_done = true;
        Ok(())
    }

    /// Limits the speed of the scrub, so that daily work is not slowed down.
    async fn throttle(&self, began: Instant, read: u64) {
        let rate = self.set.ctx.tuning.check_bytes_per_second.max(1);
        let due = Duration::from_secs_f64(read as f64 / rate as f64);
        tokio::time::sleep_until(began + due).await;
    }

    async fn check_pack(&mut self, key: &str) -> Result<(), WorkError> {
        let store = self.set.repository.blocks().clone();
        let Some(verdict) = store.verify_pack(key).await? else {
            // A groom has removed the pack meanwhile. If anything still needs it, the check of the images says so.
            return Ok(());
        };

        self.progress.counts.objects += 1;
        self.progress.counts.bytes += verdict.bytes;
        if verdict.is_sound() {
            return self.record_intact(key).await;
        }

        let wanted = store.blocks_in(key);
        if wanted.is_empty() && self.cursor.found.contains(key) {
            // The index of the pack is unreadable. The check of the images has already reported which blocks are lost,
            // and what needs them.
            return Ok(());
        }

        // `fault` concerns the pack as a whole, and `bad` lists single blocks.
        let finding = match verdict.fault {
            Some(detail) => Finding {
                lost: wanted,
                ..Finding::new(DamageKind::PackIndex, key, &detail)
            },
            None => {
                let lost: BTreeSet<_> = verdict.bad.iter().filter(|id| wanted.contains(id)).copied().collect();
                let first = verdict.bad.first().map_or_else(String::new, ToString::to_string);
                let detail = format!(
                    "{} of its blocks do not match their ids, block {first} first",
                    verdict.bad.len()
                );
                Finding {
                    lost,
                    ..Finding::blocks(key, &detail)
                }
            }
        };
        self.record_finding(finding).await
    }

    /// Checks the oplog of every incarnation; with `read_entries`, every byte of it.
    pub async fn check_oplog(&mut self, read_entries: bool) -> Result<(), WorkError> {
        let (state, record) = self.set.record()?;
        let kept = |incarnation: &Incarnation| !retention::is_expired(&state, &self.set.id, *incarnation);
        let incarnations: Vec<_> = (1..=record.incarnation.0).map(Incarnation).filter(kept).collect();
        for incarnation in incarnations {
            let store = match self.set.oplog_to_read(incarnation).await {
                Ok(oplog) => oplog,
                Err(StoreError::Damaged { key, detail }) => {
                    self.record_broken(incarnation, key, detail, None).await?;
                    continue;
                }
                Err(other) => return Err(other.into()),
            };
            if store.range().is_none() {
                continue;
            }

            let mut structure = store.check_structure().await;
            let mut has_healed = false;
            for fault in structure.iter().flat_map(|(_, faults)| faults) {
                has_healed |= self.try_heal(incarnation, fault).await?;
            }
            if has_healed {
                structure = store.check_structure().await;
            }

            match structure {
                Ok((objects, faults)) => {
                    self.progress.counts.objects_total += objects;
                    for fault in faults {
                        self.record_walked(incarnation, fault).await?;
                    }
                }
                // If a single slice is damaged, the walk below finds out which one.
                Err(StoreError::Damaged { key, detail }) if !read_entries || layout::oplog::is_manifest(&key) => {
                    self.record_broken(incarnation, key, detail, None).await?;
                }
                Err(StoreError::Damaged { .. }) => {}
                Err(other) => return Err(other.into()),
            }

            if read_entries {
                self.walk(incarnation, &store).await?;
            }
        }
        Ok(())
    }

    /// Reads the oplog of one incarnation, from where this check or the cycle of scrubs has left off, to its present end.
    async fn walk(
        &mut self,
        incarnation: Incarnation,
        store: &std::sync::Arc<headwater_store::oplog_store::OplogStore>,
    ) -> Result<(), WorkError> {
        let scrubbed_until = self.cycle.as_ref().and_then(|cycle| cycle.oplog);
        let from_cycle = scrubbed_until
            .filter(|(scrubbed, _)| *scrubbed == incarnation)
            .map(|(_, at)| at);
        let from = self.cursor.oplog.get(&incarnation.0).copied().or(from_cycle);
        if scrubbed_until.is_some_and(|(scrubbed, _)| scrubbed > incarnation) {
            // An ended incarnation was read when it was the current one.
            return Ok(());
        }

        let mut walk = store.walk(from)?;
        let start = walk.position();
        let tip = || store.range().map(|(_, tip)| tip);
        let mut end = tip();
        let began = Instant::now();
        let mut bytes = 0;
        while let Some(walked) = walk.next().await? {
            if let Walked::Sound {
                key,
                last,
                bytes: slice_bytes,
                ..
            } = &walked
            {
                bytes += slice_bytes;
                let state = self.set.state()?;
                let known = state.integrity_of(&self.set.id).and_then(|known| known.damage.get(key));
                if known.is_some_and(|damage| was_read_again(damage.oplog, start, *last)) {
                    self.record_intact(key).await?;
                }
            }

            if self.try_heal(incarnation, &walked).await? {
                // A slice that was missing has its place in the index now.
                store.refresh().await?;
                walk = store.walk(Some(walk.position()))?;
                end = tip();
            } else {
                self.record_walked(incarnation, walked).await?;
            }

            self.cursor.oplog.insert(incarnation.0, walk.position());
            if let Some(cycle) = &mut self.cycle {
                cycle.oplog = Some((incarnation, walk.position()));
                self.throttle(began, bytes).await;
            }
            self.report_progress().await?;

            // The oplog may grow faster than it is checked, so the rest is left to the next check.
            if Some(walk.position()) > end {
                tracing::trace!(target: "mark", "check: the oplog grew while it was read");
                break;
            }
        }
        Ok(())
    }

    async fn record_walked(&mut self, incarnation: Incarnation, walked: Walked) -> Result<(), WorkError> {
        match walked {
            Walked::Sound { entries, bytes, .. } => {
                let counts = &mut self.progress.counts;
                counts.entries += entries;
                counts.bytes += bytes;
                counts.bytes_total = counts.bytes_total.max(counts.bytes);
                counts.objects += 1;
                counts.objects_total = counts.objects_total.max(counts.objects);
                Ok(())
            }
            Walked::Broken {
                key,
                after,
                until,
                detail,
            } => self.record_broken(incarnation, key, detail, Some((after, until))).await,
        }
    }

    /// Heals an object of the oplog from a copy, and returns whether that worked.
    async fn try_heal(&mut self, incarnation: Incarnation, walked: &Walked) -> Result<bool, WorkError> {
        let Walked::Broken { key, after, .. } = walked else {
            return Ok(false);
        };
        let Some(healed) = heal_oplog(&self.set, incarnation, *after).await? else {
            return Ok(false);
        };
        self.count_healed(&healed);
        self.record_intact(key).await?;
        Ok(true)
    }

    /// Records a damaged object of the oplog. The entries in `range`, `(after, until)`, are lost; `None` if it is not known
    /// which.
    async fn record_broken(
        &mut self,
        incarnation: Incarnation,
        object: String,
        detail: String,
        range: Option<(Optime, Optime)>,
    ) -> Result<(), WorkError> {
        // Retention may have removed these entries while the check ran.
        let floor = retention::oplog_floor(&*self.set.state()?, &self.set.id, incarnation);
        let last_lost = range.map_or(Optime::LAST, |(_, until)| until);
        if floor.is_some_and(|floor| floor >= last_lost) {
            return Ok(());
        }

        self.record_finding(Finding {
            oplog: range.map(|(after, until)| (incarnation, after, until)),
            ..Finding::new(DamageKind::Oplog, &object, &detail)
        })
        .await
    }
}

/// Whether a walk from `start` to `last` has passed all entries that are recorded as lost. A segment has many slices, and an
/// intact one says nothing about the others.
fn was_read_again(lost: Option<(Incarnation, Optime, Optime)>, start: Optime, last: Optime) -> bool {
    lost.is_none_or(|(_, after, until)| start <= after && until <= last)
}

#[cfg(test)]
mod tests {
    use headwater_model::Ts;

    use super::*;

    #[test]
    fn only_a_walk_over_the_lost_entries_clears_their_damage() {
        let at = |ts| Optime { ts: Ts(ts), term: 1 };
        let lost = Some((Incarnation(1), at(10), at(20)));
        let walks = [(0, 10), (0, 15), (15, 30), (20, 30), (10, 20), (0, 30)];
        let cleared = walks.map(|(start, last)| was_read_again(lost, at(start), at(last)));
        assert_eq!(cleared, [false, false, false, false, true, true]);
    }
}
