//! Gives each shard a range of an empty collection, so that all get about as many bytes.
//!
//! The bounds come from a sample of the documents that will be written, and not from the chunks of the source. Those may be fewer
//! than the target has shards, and their bounds may be values that rules hide.

use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_point_in_time::naming::Item;
use headwater_point_in_time::routing::ShardKey;
use headwater_point_in_time::source::{PointInTimeCollection, SourceError};
use mongodb::error::Error;
use tokio::time::Instant;

use super::create::CreatePlan;
use super::target::{error_code, majority};
use super::{ErrorClass, Load, LoadError};

/// With so many documents for each range, the standard error of its size is below a tenth.
const SAMPLED_FOR_A_SHARD: u64 = 128;
/// If a filter leaves less than a quarter of a sample, a second one is so many times as dense.
const DENSER: u64 = 32;
/// The most documents of a sample, each of which costs a request to the store.
const SAMPLED_MAX: u64 = 1 << 15;
/// A longer key becomes no bound. This limits the memory of a sample to about 64 MiB.
const KEY_MAX_BYTES: usize = 1024;

/// An empty range moves within this time. What an attempt takes beyond it counts as waiting.
const USUAL_MOVE: Duration = Duration::from_secs(5);
/// The deletion of a range may queue behind large ones. The repeated command then finds it moved.
const MOVE_WITHIN: Duration = Duration::from_secs(60);
/// How long a load waits for the balancer, over all its collections. A migration of a full chunk takes about a minute.
const BALANCER_PATIENCE: Duration = Duration::from_secs(5 * 60);

/// A possible lower bound of a range.
struct Candidate {
    /// Its encoded key, which has the order of the server.
    order: Vec<u8>,
    bound: Document,
}

/// The bounds between ranges that have equal shares of a sample. They are fewer than `ranges - 1` if its keys repeat. Pure.
fn inner_bounds(mut sample: Vec<Candidate>, ranges: usize) -> Vec<Document> {
    sample.sort_by(|a, b| a.order.cmp(&b.order));

    let mut picked = Vec::from_iter((0..ranges).filter_map(|range| sample.get(range * sample.len() / ranges)));
    picked.dedup_by_key(|candidate| &candidate.order);
    // The first range begins at the least key that can exist.
    Vec::from_iter(picked.into_iter().skip(1).map(|candidate| candidate.bound.clone()))
}

impl Load<'_> {
    /// Moves one range to each shard. If the cluster rejects that, the load goes on with a warning.
    pub(super) async fn spread(
        &self,
        item: &Item,
        plan: &CreatePlan,
        key: &ShardKey,
        shards: &[String],
    ) -> Result<(), LoadError> {
        let (Some(data), [_, _, ..]) = (&item.data, shards) else {
            return Ok(());
        };
        let warn = |reason: &str| {
            let text = format!(
                "{} is not spread over all shards until the balancer does that: {reason}",
                item.to
            );
            self.progress.add_warning(text);
        };

        let sample = match self.sample(data, key, shards.len() as u64).await {
            Ok(sample) => sample,
            Err(away @ SourceError::Away(_)) => return Err(away.into()),
            // The load meets the same error, and skips or reports it.
            Err(_) => {
                warn("a part of it cannot be read");
                return Ok(());
            }
        };
        let mut bounds = inner_bounds(sample, shards.len());
        if bounds.is_empty() {
            return Ok(());
        }
        bounds.insert(0, key.bound_of_all(&Bson::MinKey));
        bounds.push(key.bound_of_all(&Bson::MaxKey));

        let name = if self.features.stores_series_under_own_name() {
            plan.name.clone()
        } else {
            item.data_of(&plan.name)
        };
        // Collections with few keys do not all begin on the same shard.
        let receivers = shards.iter().cycle().skip(usize::from(data.uuid.0[0]));

        let mut waited = self.migration.lock().await;
        for (range, shard) in bounds.windows(2).zip(receivers) {
            if *waited >= BALANCER_PATIENCE {
                warn("other migrations have held its shards for too long");
                break;
            }

            // Until the donor has deleted the empty range, a migration back to it would wait, and block two shards meanwhile.
            let command = doc! {
                "moveRange": name.to_string(), "min": &range[0], "max": &range[1], "toShard": shard, "waitForDelete": true,
                "maxTimeMS": MOVE_WITHIN.as_millis() as i32, "writeConcern": majority(),
            };
            match self.move_range(&command, &mut waited).await {
                Ok(()) => {}
                Err(error) if error_code(&error).is_some() => {
                    warn(&self.target.message(&error));
                    break;
                }
                Err(error) => return Err(self.target.error(&format!("moveRange of {}", item.to), &error)),
            }
        }
        Ok(())
    }

    /// Repeats a move while other migrations hold its shards, until the load has `waited` too long for them.
    async fn move_range(&self, command: &Document, waited: &mut Duration) -> Result<(), Error> {
        loop {
            let began = Instant::now();
            let moved = self.target.try_run("admin", command).await;
            *waited += began.elapsed().saturating_sub(USUAL_MOVE);

            let is_held = moved
                .as_ref()
                .is_err_and(|error| ErrorClass::of(error) == ErrorClass::Conflict);
            if !is_held || *waited >= BALANCER_PATIENCE {
                return moved.map(drop);
            }
        }
    }

    async fn sample(
        &self,
        data: &PointInTimeCollection,
        key: &ShardKey,
        shards: u64,
    ) -> Result<Vec<Candidate>, SourceError> {
        let wanted = (SAMPLED_FOR_A_SHARD * shards).min(SAMPLED_MAX);
        let sample = self.sample_of(data, key, wanted).await?;
        if sample.len() as u64 >= wanted.min(data.documents) / 4 {
            return Ok(sample);
        }
        self.sample_of(data, key, (wanted * DENSER).min(SAMPLED_MAX)).await
    }

    /// The keys of about `count` stored documents, as far as the restore writes those.
    async fn sample_of(
        &self,
        data: &PointInTimeCollection,
        key: &ShardKey,
        count: u64,
    ) -> Result<Vec<Candidate>, SourceError> {
        let candidate = |document: &[u8]| {
            let order = key
                .of_document(document)
                .ok()
                .filter(|order| order.len() <= KEY_MAX_BYTES)?;
            let bound = key.bound_at(document).ok()?;
            Some(Candidate { order, bound })
        };

        let mut sample = Vec::new();
        let mut rows = self.source.sample(data.uuid, data.bytes / count).await?;
        while let batch @ [_, ..] = &rows.next_batch().await?[..] {
            sample.extend(batch.iter().filter_map(|row| candidate(&row.doc)));
        }
        Ok(sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(keys: impl IntoIterator<Item = u8>, ranges: usize) -> Vec<i32> {
        let candidate = |key: u8| Candidate {
            order: vec![key],
            bound: doc! { "k": i32::from(key) },
        };
        let found = inner_bounds(keys.into_iter().map(candidate).collect(), ranges);
        found.iter().map(|bound| bound.get_i32("k").unwrap()).collect()
    }

    #[test]
    fn ranges_have_equal_shares_and_none_is_empty() {
        assert_eq!(bounds((0..90).rev(), 3), [30, 60]);
        assert_eq!(bounds([1, 1, 1, 1, 2, 3], 3), [2]);
        assert_eq!(bounds([4, 9], 5), [9]);
        for too_few in [vec![], vec![7], vec![7; 100]] {
            assert!(bounds(too_few, 3).is_empty());
        }
    }
}
