//! Brings the documents of one collection to the end of a step.
//!
//! All deletions and replacements come first. If the target rejects a batch of them, its documents are deleted instead. The collection
//! then holds only documents of the end, so no unique index and no cap can reject the inserts, and nothing here knows of either.
//!
//! Each document is read from the target before it is written. So a repeated step writes only what is still missing.
//!
//! ```text
//! add            collects an `Edit` for each changed key
//! resolve_edits  reads the target's documents for them; `queue_writes` compares each with the wanted one
//! send_batch     writes the deletions and replacements, while the inserts wait in a spool
//! finish         writes the inserts
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headwater_head::loss::id_of;
use headwater_model::limits;
use headwater_oplog::{CappedOrder, DocumentKey, raw};
use headwater_past::dataset::{NewRecords, PartRecords};
use headwater_past::diff::Differences;
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::source::PointInTimeCollection;
use headwater_point_in_time::spool::Spool;
use headwater_restore::load::data_collection::DataCollection;
use headwater_store::blocks::Blocks;

use crate::error::FollowError;
use crate::point::Point;
use crate::standby::{Batch, Claimed, Verdict};

/// Why a collection was not brought to the end of the step.
pub(crate) enum Setback {
    /// Only a reload can, for this reason.
    Reload(String),
    Error(FollowError),
}

impl<E: Into<FollowError>> From<E> for Setback {
    fn from(error: E) -> Setback {
        Setback::Error(error.into())
    }
}

impl Verdict {
    pub(crate) fn or_reload(self) -> Result<(), Setback> {
        match self {
            Verdict::Accepted => Ok(()),
            Verdict::Rejected(reason) => Err(Setback::Reload(reason)),
        }
    }
}

/// What becomes of the document with one key.
struct Edit<'a> {
    key: DocumentKey,
    /// Any document with that `_id`, from which the query is built.
    with_id: Bytes,
    outcome: Outcome<'a>,
}

/// The document at the end of the step.
enum Outcome<'a> {
    /// It was read from the backup; `None` if it is deleted.
    Known(Option<Bytes>),
    /// It results from applying these oplog records to the target's document.
    Recorded(&'a NewRecords<'a>, PartRecords),
}

/// Writes the changes of one collection.
pub(crate) struct Writer<'a> {
    target: &'a Claimed,
    /// The end of the step.
    to: &'a Point,
    item: &'a Item,
    /// The collection in the backup.
    data: &'a PointInTimeCollection,
    /// The collection at the target.
    collection: DataCollection,
    /// The edits whose documents are not read yet.
    unread: Vec<Edit<'a>>,
    unread_bytes: usize,
    /// The deletions and replacements that are not sent yet.
    batch: Batch,
    batch_bytes: usize,
    /// The documents to insert, sorted by their order in a capped collection, and then by their key.
    inserts: Spool,
}

fn key_of(document: &[u8]) -> Result<DocumentKey, FollowError> {
    DocumentKey::of_document(document).map_err(FollowError::unreadable)
}

fn is_full(documents: usize, bytes: usize) -> bool {
    documents >= limits::steps::BATCH_DOCUMENTS || bytes > limits::WRITE_BATCH_BYTES
}

impl<'a> Writer<'a> {
    pub fn new(
        target: &'a Claimed,
        to: &'a Point,
        item: &'a Item,
        data: &'a PointInTimeCollection,
        scratch: &Arc<dyn Blocks>,
    ) -> Writer<'a> {
        Writer {
            target,
            to,
            item,
            data,
            collection: target.plan_of(item).data,
            unread: Vec::new(),
            unread_bytes: 0,
            batch: Batch::default(),
            batch_bytes: 0,
            inserts: Spool::new(scratch),
        }
    }

    /// Applies the oplog records of the step. The target must have exactly the documents of the step's beginning.
    pub async fn apply_records(mut self, new_records: &'a NewRecords<'a>) -> Result<(), Setback> {
        for (key, records) in new_records.by_key() {
            let with_id =
                id_of(&key).ok_or_else(|| Setback::Reload("no query finds one of its _id values".to_owned()))?;
            self.add(Edit {
                key,
                with_id,
                outcome: Outcome::Recorded(new_records, records),
            })
            .await?;
        }
        self.finish().await
    }

    /// Writes each document that differs between the end of the step and any of `origins`, whatever the target has for it.
    pub async fn copy_differences(mut self, origins: &[&Point]) -> Result<(), Setback> {
        for origin in origins {
            self.add_differences(origin).await?;
            // The next origin may name the same keys.
            self.resolve_edits().await?;
            self.send_batch().await?;
        }
        self.finish().await
    }

    async fn add_differences(&mut self, from: &Point) -> Result<(), Setback> {
        let Writer { to, data, .. } = *self;
        let former = &from.collection(data.uuid).unwrap_or(data).namespace;
        let mut differences = Differences::across_rename(former, &from.dataset, &data.namespace, &to.dataset)?;
        let mut all_shards = to.dataset.by_key(&data.namespace)?;

        // The edits for one key of the backup: by the key at the target, a document with that `_id` and the wanted document.
        let mut edits = BTreeMap::new();
        while let Some(difference) = differences.next().await.map_err(|error| to.read_error(data, error))? {
            // A mask may give the two sides different keys. A document on which its rule fails was never written.
            if let Ok(Some(old)) = to.restored(data, Vec::from_iter(difference.before)) {
                edits.insert(key_of(&old)?, (Bytes::copy_from_slice(&old), None));
            }
            if differences.repeats_key() {
                continue;
            }

            // Another shard may have an unchanged document with this key.
            let after = if to.dataset.is_spread(&data.namespace) {
                all_shards
                    .get(&difference.key)
                    .await
                    .map_err(|error| to.read_error(data, error))?
            } else {
                Vec::from_iter(difference.after)
            };

            if let Some(new) = to.restored(data, after)? {
                // Without the copy, each document would keep its whole block in memory.
                let new = Bytes::copy_from_slice(&new);
                edits.insert(key_of(&new)?, (new.clone(), Some(new)));
            }
            for (key, (with_id, wanted)) in std::mem::take(&mut edits) {
                self.add(Edit {
                    key,
                    with_id,
                    outcome: Outcome::Known(wanted),
                })
                .await?;
            }
        }
        Ok(())
    }

    async fn add(&mut self, edit: Edit<'a>) -> Result<(), Setback> {
        self.unread_bytes += edit.with_id.len();
        self.unread.push(edit);
        let has_enough_singles =
            !Claimed::can_read_many_ids(self.item) && self.unread.len() >= limits::steps::SINGLE_READS;
        if has_enough_singles || is_full(self.unread.len(), self.unread_bytes) {
            self.resolve_edits().await?;
        }
        Ok(())
    }

    /// Reads the target's documents for the waiting edits, and queues their writes.
    ///
    /// A reply may be cut short by its size, so only an empty one, or one about a single `_id`, proves an absence.
    async fn resolve_edits(&mut self) -> Result<(), Setback> {
        self.unread_bytes = 0;
        let mut lists = vec![std::mem::take(&mut self.unread)];
        while let Some(edits) = lists.pop() {
            if edits.is_empty() {
                continue;
            }
            let with_id = Vec::from_iter(edits.iter().map(|edit| edit.with_id.clone()));
            let per_request = if Claimed::can_read_many_ids(self.item) {
                with_id.len()
            } else {
                1
            };
            let found = self.find(&with_id, per_request).await?;

            let is_complete = found.is_empty() || per_request == 1;
            let mut unanswered = Vec::new();
            for edit in edits {
                match found.get(&edit.key).cloned() {
                    None if !is_complete => unanswered.push(edit),
                    present => self.queue_writes(edit, present).await?,
                }
            }

            // No edit was answered: the reply had only documents whose `_id` is equal by the collation. The same request
            // would get them again, so the list is halved.
            if unanswered.len() == with_id.len() {
                lists.push(unanswered.split_off(with_id.len() / 2));
            }
            lists.push(unanswered);
        }
        Ok(())
    }

    async fn find(&self, with_id: &[Bytes], per_request: usize) -> Result<BTreeMap<DocumentKey, Bytes>, FollowError> {
        let mut requests = Vec::new();
        for chunk in with_id.chunks(per_request) {
            requests.push(self.target.read(&self.collection, chunk));
        }

        let replies = futures::future::try_join_all(requests).await?;
        replies
            .into_iter()
            .flatten()
            .map(|document| Ok((key_of(&document)?, document)))
            .collect()
    }

    /// The document at the end of the step, and its order in a capped collection if that is new.
    async fn wanted(&self, edit: Edit<'a>, present: Option<&Bytes>) -> Result<(Option<Bytes>, CappedOrder), Setback> {
        let applied = match edit.outcome {
            Outcome::Known(wanted) => return Ok((wanted, CappedOrder::None)),
            Outcome::Recorded(new_records, records) => new_records.apply(present, &records),
        };
        let (documents, capped_orders): (Vec<Bytes>, Vec<CappedOrder>) = match applied {
            Some(after) => after.into_iter().unzip(),
            None if self.data.is_capped() => {
                return Err(Setback::Reload("an update does not fit its document".to_owned()));
            }
            // The records do not fit the target's document, so the result is read from the backup.
            None => (
                self.to.dataset.by_key(&self.data.namespace)?.get(&edit.key).await?,
                Vec::new(),
            ),
        };
        let capped_order = capped_orders.first().copied().unwrap_or(CappedOrder::None);
        Ok((self.to.restored(self.data, documents)?, capped_order))
    }

    /// Queues the writes that turn `present`, the target's document, into the wanted one.
    async fn queue_writes(&mut self, edit: Edit<'a>, present: Option<Bytes>) -> Result<(), Setback> {
        let (wanted, capped_order) = self.wanted(edit, present.as_ref()).await?;
        let keeps_order = capped_order == CappedOrder::None;
        if keeps_order && wanted == present {
            return Ok(());
        }

        if let Some(present) = present {
            self.make_room(present.len().max(wanted.as_ref().map_or(0, Bytes::len)))
                .await?;
            if let Some(wanted) = &wanted
                && keeps_order
            {
                // No update changes a bucket, or the type of an `_id`.
                if self.item.kind != Kind::TimeSeries && raw::id_of(&present).ok() == raw::id_of(wanted).ok() {
                    self.batch.replaced.push((present, wanted.clone()));
                    return Ok(());
                }
                if self.data.is_capped() {
                    return Err(Setback::Reload("an _id has changed its type".to_owned()));
                }
            }
            self.batch.deleted.push(present);
        }

        match wanted {
            Some(wanted) => self.insert_later(wanted, capped_order).await,
            None => Ok(()),
        }
    }

    async fn insert_later(&mut self, document: Bytes, capped_order: CappedOrder) -> Result<(), Setback> {
        let sort_key = [&capped_order.number().to_be_bytes()[..], key_of(&document)?.as_bytes()].concat();
        Ok(self.inserts.push(sort_key, document.to_vec()).await?)
    }

    async fn make_room(&mut self, bytes: usize) -> Result<(), Setback> {
        if is_full(self.batch.documents(), self.batch_bytes + bytes) {
            self.send_batch().await?;
        }
        self.batch_bytes += bytes;
        Ok(())
    }

    async fn send_batch(&mut self) -> Result<(), Setback> {
        let mut batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let verdict = self.target.write(self.item, &self.collection, &batch).await?;
        if verdict == Verdict::Accepted || batch.replaced.is_empty() || self.data.is_capped() {
            return verdict.or_reload();
        }

        // A replacement may collide in a unique index with a document that has yet to change. So it becomes a deletion and
        // an insert.
        for (present, wanted) in std::mem::take(&mut batch.replaced) {
            batch.deleted.push(present);
            self.insert_later(wanted, CappedOrder::None).await?;
        }
        self.target
            .write(self.item, &self.collection, &batch)
            .await?
            .or_reload()
    }

    async fn finish(mut self) -> Result<(), Setback> {
        self.resolve_edits().await?;
        self.send_batch().await?;

        let Writer {
            target,
            item,
            data,
            collection,
            inserts,
            ..
        } = self;
        let mut expected_count = if data.is_capped() {
            target.count(&item.to).await?
        } else {
            0
        };

        let inserts = inserts.finish();
        let mut rows = inserts.read();
        let mut batch = Batch::default();
        let mut bytes = 0;
        let mut last = Bytes::new();
        while let Some((_, document)) = rows.next().await? {
            // Several origins can ask for one document.
            if std::mem::replace(&mut last, document.clone()) == document {
                continue;
            }
            expected_count += 1;

            if is_full(batch.documents(), bytes + document.len()) {
                target
                    .write(item, &collection, &std::mem::take(&mut batch))
                    .await?
                    .or_reload()?;
                bytes = 0;
            }
            bytes += document.len();
            batch.inserted.push(document);
        }
        target.write(item, &collection, &batch).await?.or_reload()?;

        // Documents that have grown can exceed the cap, and an insert then evicts some that the source still has.
        if data.is_capped() && target.count(&item.to).await? != expected_count {
            return Err(Setback::Reload(
                "its cap has evicted other documents than at the source".to_owned(),
            ));
        }
        Ok(())
    }
}
