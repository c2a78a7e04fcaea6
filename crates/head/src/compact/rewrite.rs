//! Writes the layers that a compaction has chosen as one layer.
//!
//! Each step takes the cheapest way that is possible: it reuses a subtree unread, copies a record undecoded, or composes the
//! records that the layers have for a key.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use headwater_model::limits;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{Record, ResolvedRecord};
use headwater_store::blocks::Blocks;

use super::{CompactionJob, Merged, MissingDocument, open_merge};
use crate::collection::Layer;
use crate::error::HeadError;
use crate::identity;
use crate::merge::{Step, Value};
use crate::stack;
use crate::tree::{Cursor, Expected, TreeWriter};
use crate::yield_budget::YieldBudget;

impl CompactionJob {
    /// The layers from `from` on, merged into one. If that includes the bottom, the result has whole documents only.
    pub(super) async fn merge_from(
        &self,
        blocks: &Arc<dyn Blocks>,
        from: usize,
        expected: Expected,
    ) -> Result<Merged, HeadError> {
        let is_full = from == 0;
        let layers = &self.layers[from..];
        let mut writer = TreeWriter::new(blocks.clone());
        let mut merge = open_merge(blocks, layers, expected);
        let mut yield_budget = YieldBudget::default();
        let mut value = Vec::new();
        let mut missing = Vec::new();
        let mut has_read_below = false;

        // The records of a layer are copied as they are, unless a full compaction must turn them into whole documents.
        let can_copy = |run: usize| !is_full || layers[run].plain;
        loop {
            let can_reuse_subtree = |run: usize, level, entry: &_| can_copy(run) && writer.could_reuse(level, entry);
            match merge.next(can_reuse_subtree).await? {
                None => break,
                Some(Step::Subtree { level, entry, .. }) => {
                    writer.reuse(level, &entry).await?;
                }
                // Only one layer has the key, and its record can be copied without decoding it.
                Some(Step::Record {
                    key,
                    oldest: (run, Value::Stored(stored)),
                    newer,
                }) if newer.is_empty() && can_copy(run) => {
                    writer.add(key, &stored).await?;
                }
                Some(Step::Record {
                    key,
                    oldest: (_, oldest),
                    newer,
                }) => {
                    let mut record = stack::compose_all(self.collection, &key, oldest, newer)?;
                    if is_full {
                        let Some(document) = self.resolve_for_bottom(&key, record, &mut missing)? else {
                            continue;
                        };
                        record = document;
                    } else if is_busy(&record)
                        && let Some(whole) = self.apply_to_lower_layers(blocks, from, &key, &record).await?
                    {
                        tracing::trace!(target: "mark", "head: a busy document was written whole");
                        record = whole;
                        has_read_below = true;
                    }

                    value.clear();
                    record.encode(&mut value);
                    writer.add(key, &value).await?;
                }
            }
            yield_budget.step().await;
        }

        let plain = is_full || layers.iter().all(|layer| layer.plain);
        let root = writer.finish().await?;
        Ok(Merged {
            from,
            layers: Vec::from_iter(root.map(|root| Layer { root, plain })),
            has_read_below,
            missing,
        })
    }

    /// Turns the composed record of all layers into a record of the new bottom layer. Returns `None` if there is no document:
    /// it was deleted, or it was never read and is added to `missing`.
    fn resolve_for_bottom(
        &self,
        key: &Bytes,
        record: Record,
        missing: &mut Vec<MissingDocument>,
    ) -> Result<Option<Record>, HeadError> {
        match stack::resolve(self.collection, key, record)? {
            ResolvedRecord::Document { doc, place } => Ok(Some(stack::bottom_record(doc, place, self.capped))),
            ResolvedRecord::Absent => Ok(None),
            ResolvedRecord::Missing(_) => {
                missing.push(self.missing(key.clone()));
                Ok(None)
            }
        }
    }

    /// Applies updates to their document in the layers below `from`. Returns `None` if the updates are smaller than the result,
    /// or if the document is missing, lost or does not fit them: a full compaction or a check reports that.
    async fn apply_to_lower_layers(
        &self,
        blocks: &Arc<dyn Blocks>,
        from: usize,
        key: &Bytes,
        updates: &Record,
    ) -> Result<Option<Record>, HeadError> {
        let find = |at: usize| async move {
            let mut cursor = Cursor::new(blocks.clone(), Some(&self.layers[at].root), Some(key.clone()));
            cursor.find(key).await
        };
        let below = stream::iter((0..from).rev()).then(find);

        match stack::compose_newest(self.collection, key, vec![updates.clone()], below).await {
            Ok(Some(Record::Changes(_))) | Err(HeadError::Change { .. }) => Ok(None),
            Ok(whole) => Ok(whole.filter(|whole| whole.weight() < updates.weight())),
            Err(error) if error.is_loss() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn missing(&self, key: Bytes) -> MissingDocument {
        let key = DocumentKey(key);
        MissingDocument {
            collection: self.collection,
            id: identity::of_key(&key),
            key,
        }
    }
}

/// Whether a document has so many pending updates that it may be smaller than they are.
fn is_busy(record: &Record) -> bool {
    matches!(record, Record::Changes(_)) && limits::BUSY_DOCUMENT_BYTES.is_reached_by(record.weight())
}
