//! Brings the documents of one collection to the end of a step.
//!
//! All deletions and replacements come first. If the target rejects a batch of them, its documents are deleted instead. The collection
//! then holds only documents of the end, so no unique index and no cap can reject the inserts, and nothing here knows of either.
//!
//! Each document is read from the target before it is written. So a repeated step writes only what is still missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headwater_head::loss::id_of;
use headwater_model::limits;
use headwater_oplog::{CappedOrder, DocumentKey, raw};
use headwater_past::dataset::{NewRecords, PartRecords};
use headwater_past::diff::Differences;
use headwater_past::spool::Spool;
use headwater_point::naming::{Item, Kind};
use headwater_point::source::PointInTimeCollection;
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
            Verdict::Rejected(why) => Err(Setback::Reload(why)),
        }
    }
}

/// What becomes of the document with one key.
struct Edit<'a> {
    key: DocumentKey,
    /// Any document with its `_id`.
    like: Bytes,
    outcome: Outcome<'a>,
}

enum Outcome<'a> {
    Known(Option<Bytes>),
    /// It follows from the target's document.
    Recorded(&'a NewRecords<'a>, PartRecords),
}

/// Writes the changes of one collection.
pub(crate) struct Writer<'a> {
    target: &'a Claimed,
    to: &'a Point,
    item: &'a Item,
    data: &'a PointInTimeCollection,
    collection: DataCollection,
    /// The edits whose documents are not read yet.
    unread: Vec<Edit<'a>>,
    unread_bytes: usize,
    batch: Batch,
    batch_bytes: usize,
    /// By their place in a capped collection, and then by their key.
    inserts: Spool,
}

fn key_of(document: &[u8]) -> Result<DocumentKey, FollowError> {
    DocumentKey::of_document(document).map_err(FollowError::unreadable)
}

fn is_full(documents: usize, bytes: usize) -> bool {
    documents >= limits::WRITE_BATCH_DOCUMENTS || bytes > limits::WRITE_BATCH_BYTES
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

    /// The target must have exactly the documents from which the records lead on.
    pub async fn apply_records(mut self, all: &'a NewRecords<'a>) -> Result<(), Setback> {
        for (key, records) in all.by_key() {
            let like = id_of(&key).ok_or_else(|| Setback::Reload("no query finds one of its _id values".to_owned()))?;
            self.add(Edit {
                key,
                like,
                outcome: Outcome::Recorded(all, records),
            })
            .await?;
        }
        self.finish().await
    }

    /// The target may have anything for the documents that differ between the end of the step and one of these points.
    pub async fn copy_differences(mut self, origins: &[&Point]) -> Result<(), Setback> {
        for origin in origins {
            self.add_differences(origin).await?;
            // The next origin may name the same keys.
            self.read().await?;
            self.send().await?;
        }
        self.finish().await
    }

    async fn add_differences(&mut self, from: &Point) -> Result<(), Setback> {
        let Writer { to, data, .. } = *self;
        let mut differences = Differences::new(&data.namespace, &from.dataset, &to.dataset)?;
        let mut all_shards = to.dataset.by_key(&data.namespace)?;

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
            for (key, (like, wanted)) in std::mem::take(&mut edits) {
                self.add(Edit {
                    key,
                    like,
                    outcome: Outcome::Known(wanted),
                })
                .await?;
            }
        }
        Ok(())
    }

    async fn add(&mut self, edit: Edit<'a>) -> Result<(), Setback> {
        self.unread_bytes += edit.like.len();
        self.unread.push(edit);
        let has_enough_singles = !Claimed::reads_lists(self.item) && self.unread.len() >= limits::steps::SINGLE_READS;
        if has_enough_singles || is_full(self.unread.len(), self.unread_bytes) {
            self.read().await?;
        }
        Ok(())
    }

    /// A reply may be cut short by its size, so only an empty one, or one about a single `_id`, proves an absence.
    async fn read(&mut self) -> Result<(), Setback> {
        self.unread_bytes = 0;
        let mut lists = vec![std::mem::take(&mut self.unread)];
        while let Some(edits) = lists.pop() {
            if edits.is_empty() {
                continue;
            }
            let like = Vec::from_iter(edits.iter().map(|edit| edit.like.clone()));
            let per_request = if Claimed::reads_lists(self.item) { like.len() } else { 1 };
            let found = self.find(&like, per_request).await?;

            let is_complete = found.is_empty() || per_request == 1;
            let mut open = Vec::new();
            for edit in edits {
                match found.get(&edit.key).cloned() {
                    None if !is_complete => open.push(edit),
                    present => self.edit(edit, present).await?,
                }
            }

            // The reply had only documents whose `_id` is equal by the collation, and would have them again.
            if open.len() == like.len() {
                lists.push(open.split_off(like.len() / 2));
            }
            lists.push(open);
        }
        Ok(())
    }

    async fn find(&self, like: &[Bytes], per_request: usize) -> Result<BTreeMap<DocumentKey, Bytes>, FollowError> {
        let mut requests = Vec::new();
        for some in like.chunks(per_request) {
            requests.push(self.target.read(&self.collection, some));
        }

        let replies = futures::future::try_join_all(requests).await?;
        replies
            .into_iter()
            .flatten()
            .map(|document| Ok((key_of(&document)?, document)))
            .collect()
    }

    /// The document at the end of the step, and its place if that is new.
    async fn wanted(&self, edit: Edit<'a>, present: Option<&Bytes>) -> Result<(Option<Bytes>, CappedOrder), Setback> {
        let applied = match edit.outcome {
            Outcome::Known(wanted) => return Ok((wanted, CappedOrder::None)),
            Outcome::Recorded(all, records) => all.apply(present, &records),
        };
        let (documents, places): (Vec<Bytes>, Vec<CappedOrder>) = match applied {
            Some(after) => after.into_iter().unzip(),
            None if self.data.is_capped() => {
                return Err(Setback::Reload("an update does not fit its document".to_owned()));
            }
            None => (
                self.to.dataset.by_key(&self.data.namespace)?.get(&edit.key).await?,
                Vec::new(),
            ),
        };
        let place = places.first().copied().unwrap_or(CappedOrder::None);
        Ok((self.to.restored(self.data, documents)?, place))
    }

    async fn edit(&mut self, edit: Edit<'a>, present: Option<Bytes>) -> Result<(), Setback> {
        let (wanted, place) = self.wanted(edit, present.as_ref()).await?;
        let keeps_place = place == CappedOrder::None;
        if keeps_place && wanted == present {
            return Ok(());
        }

        if let Some(present) = present {
            self.make_room(present.len().max(wanted.as_ref().map_or(0, Bytes::len)))
                .await?;
            if let Some(wanted) = &wanted
                && keeps_place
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
            Some(wanted) => self.insert_later(wanted, place).await,
            None => Ok(()),
        }
    }

    async fn insert_later(&mut self, document: Bytes, place: CappedOrder) -> Result<(), Setback> {
        let order = [&place.number().to_be_bytes()[..], key_of(&document)?.as_bytes()].concat();
        Ok(self.inserts.push(order, document.to_vec()).await?)
    }

    async fn make_room(&mut self, bytes: usize) -> Result<(), Setback> {
        if is_full(self.batch.documents(), self.batch_bytes + bytes) {
            self.send().await?;
        }
        self.batch_bytes += bytes;
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Setback> {
        let mut batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let verdict = self.target.write(self.item, &self.collection, &batch).await?;
        if verdict == Verdict::Accepted || batch.replaced.is_empty() || self.data.is_capped() {
            return verdict.or_reload();
        }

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
        self.read().await?;
        self.send().await?;

        let Writer {
            target,
            item,
            data,
            collection,
            inserts,
            ..
        } = self;
        let mut expected = if data.is_capped() {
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
            expected += 1;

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
        if data.is_capped() && target.count(&item.to).await? != expected {
            return Err(Setback::Reload(
                "its cap has evicted other documents than at the source".to_owned(),
            ));
        }
        Ok(())
    }
}
