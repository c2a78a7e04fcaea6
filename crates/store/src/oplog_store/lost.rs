//! Segments that hold the place of lost slices, so that the slices behind those can be merged.
//!
//! A gap would say that nobody needs the entries, and the next check would find nothing wrong. Such a segment stays damage for
//! every reader and check, until it expires or another store heals it.

use bytes::{Bytes, BytesMut};

use super::index::{ChainPosition, Manifest, SegmentRef};
use super::maintain::SegmentBuilder;
use super::{OplogStore, keys};
use crate::objects::StoreError;

/// The first bytes of such a segment, so that its only frame is never empty, and never valid.
const OPENING: &[u8] = b"lost slices\n";

/// `None` for an object that is damaged or missing.
pub(super) fn unless_lost<T>(read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match read {
        Err(StoreError::Damaged { .. } | StoreError::NotFound(_)) => Ok(None),
        read => read.map(Some),
    }
}

impl OplogStore {
    /// The segment for the oldest slice, and for the unreadable ones behind it; `None` if no intact slice follows. It keeps about
    /// `max_bytes` of what is left of them, since a person may be able to read more of that.
    pub(super) async fn build_lost_segment(
        &self,
        manifest: &Manifest,
        max_bytes: u64,
    ) -> Result<Option<(SegmentRef, Bytes)>, StoreError> {
        let start = manifest.floor();
        let slices = self.read_index(|index| Vec::from_iter(index.slices.keys().copied()))?;
        let mut remains = BytesMut::from(OPENING);
        for previous in slices {
            let key = keys::slice(&self.directory, previous);
            let Some(stored) = unless_lost(self.objects.get(&key).await)? else {
                continue;
            };

            if previous > start.after
                && let Ok(intact) = self.verify_slice(&key, previous, stored.clone())
            {
                let end = ChainPosition {
                    after: previous,
                    slice: intact.header.previous_slice,
                };
                let mut builder = SegmentBuilder::new(start.clone(), None);
                builder.add(remains.freeze(), &Bytes::new(), end);
                let (mut segment, bytes) = builder.finish(manifest.number + 1);
                segment.is_lost = true;
                return Ok(Some((segment, bytes)));
            }
            if (remains.len() as u64) < max_bytes {
                remains.extend_from_slice(&stored);
            }
        }
        Ok(None)
    }
}
