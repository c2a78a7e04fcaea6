//! Continues an oplog with the slices of the same oplog in another store. It writes only segments: single slices would be
//! millions of locked objects a month. The write order is that of a merge.

use std::sync::Arc;

use headwater_model::Optime;

use super::index::ChainPosition;
use super::maintain::SegmentBuilder;
use super::{MergeSettings, OplogStore};
use crate::objects::StoreError;

impl OplogStore {
    /// Appends one segment, which begins with the slice of `source` that has the first entry after `after`. If that is beyond
    /// the tip, the entries in between become a gap. Every slice is verified, and the segment ends before a damaged one.
    ///
    /// The inner error says why `source` cannot continue this oplog from there.
    pub async fn copy_segment(
        &self,
        source: &Arc<OplogStore>,
        after: Optime,
        settings: MergeSettings,
    ) -> Result<Result<(), String>, StoreError> {
        let _one_at_a_time = self.maintaining.lock().await;
        let (origin, source_tip) = source.read_index(|index| (index.manifest.origin, index.tip.clone()))?;
        let mut reader = source.read(after);
        let mut next = match reader.next().await {
            Err(error @ StoreError::Damaged { .. }) => return Ok(Err(error.to_string())),
            Err(StoreError::Refused { key, .. }) if key == source.directory => {
                return Ok(Err(format!(
                    "the entries after {after} have expired in the primary store"
                )));
            }
            read => read?,
        };

        let start = next.as_ref().map_or(source_tip, |slice| ChainPosition {
            after: slice.header.previous,
            slice: slice.header.previous_slice.clone(),
        });
        self.begin_at(origin, start.clone()).await?;

        let mut manifest = self.read_index(|index| index.manifest.clone())?;
        let floor = manifest.floor().clone();
        if next.is_none() {
            return Ok(Ok(()));
        }
        // A cluster that was recovered from an earlier state has the same entries in other slices.
        if start != floor && start.after <= floor.after {
            return Ok(Err(format!(
                "the primary store has other slices before {}",
                floor.after
            )));
        }

        let mut builder = SegmentBuilder::new(start.clone(), settings.keys_of);
        while let Some(slice) = next {
            builder.add_slice(slice);
            if builder.bytes >= settings.segment_bytes {
                break;
            }
            // The next call meets the error again.
            next = reader.next().await.unwrap_or_default();
        }

        let (mut segment, bytes) = builder.finish(manifest.number + 1);
        if manifest.segments.is_empty() {
            manifest.start = start
        } else {
            segment.follows_gap = start != floor
        }
        self.add_segment(manifest, segment, bytes).await?;
        Ok(Ok(()))
    }
}
