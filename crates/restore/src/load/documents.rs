//! Writes the documents of a collection that exists, and counts them or reads them back.

use std::sync::atomic::{AtomicBool, Ordering};

use bson::{Bson, Document, RawDocument, RawDocumentBuf, doc};
use bytes::Bytes;
use futures::{StreamExt, future, stream};
use headwater_model::Namespace;
use headwater_point::naming::{Item, Kind};
use headwater_point::source::{PointInTimeCollection, Row, Rows, SourceError};
use headwater_protocol::comparison::ContentDigest;
use tokio::time::Instant;

use super::batch::{self, Batch, Batcher};
use super::create::CreatePlan;
use super::cursor::{Arrived, ReadBack, Watermark};
use super::data_collection::DataCollection;
use super::target::{code, first_batch, is_unreadable, majority, may_have_had_an_effect};
use super::{Load, LoadError, Stage, advice, takes_transactions};
use crate::read_back::{self, Digest};

impl Load<'_> {
    pub(super) async fn documents(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        let Some(data) = &item.data else { return Ok(()) };
        self.copy(item, data, making).await?;

        // All collections were created before, so one in any other stage is already counted.
        let Some(Stage::Documents {
            documents,
            bytes,
            sum,
            uuid,
            ..
        }) = self.ledger.stage(&item.to)
        else {
            return Ok(());
        };
        match self.digest(data, documents, sum) {
            Some(sent) => self.read_back(item, making, sent).await?,
            None => self.count(&making.data, documents).await?,
        }

        let counted = Stage::Counted { documents, bytes, uuid };
        self.ledger.advance(&item.to, counted).await
    }

    /// The digest of the documents that a stage covers; `None` if this load does not read them back.
    fn digest(&self, data: &PointInTimeCollection, documents: u64, sum: Option<u64>) -> Option<Digest> {
        self.settings.reads_back.then(|| Digest {
            is_ordered: data.is_capped(),
            content: ContentDigest {
                documents,
                sum: sum.unwrap_or_default(),
            },
        })
    }

    /// Compares a collection with what was sent. Other collections are written meanwhile.
    async fn read_back(&self, item: &Item, making: &CreatePlan, sent: Digest) -> Result<(), LoadError> {
        let began = Instant::now();
        let difference = read_back::compare(self.target, &making.data, sent).await?;

        let found = ReadBack {
            documents: sent.content.documents,
            ms: began.elapsed().as_millis() as u64,
            difference: difference.clone(),
        };
        self.ledger
            .record_read_back(&item.to, found, &self.survey.about.version);

        match difference {
            Some(difference) => Err(LoadError::Differs {
                to: item.to.clone(),
                difference,
            }),
            None => Ok(()),
        }
    }

    async fn copy(&self, item: &Item, data: &PointInTimeCollection, making: &CreatePlan) -> Result<(), LoadError> {
        let Some(Stage::Documents {
            after,
            documents,
            bytes,
            sum,
            uuid,
        }) = self.ledger.stage(&item.to)
        else {
            return Ok(());
        };
        let after = after.map(hex::decode).transpose();
        let after = after.map_err(|e| LoadError::Keep(format!("the cursor is damaged: {e}")))?;
        let after = after.map(Bytes::from);
        let mut watermark = Watermark::new(after.clone(), documents, bytes, sum, uuid);
        let batcher = Batcher::new(self.digest(data, documents, sum));
        let rows = self.source.rows(data.uuid, after).await?;
        let lanes = if data.is_capped() {
            1
        } else {
            self.settings.writers.max(1)
        };
        // After a failure no new batch is sent, but those in progress are awaited: an abandoned write could arrive in the middle
        // of the next attempt.
        let failed = AtomicBool::new(false);
        let mut sent = batches(rows, batcher)
            // Collections share the writers, so only one batch of each waits in memory. The semaphore is never closed.
            .then(|batch| async { (batch, self.writers.acquire().await) })
            .take_while(|_| future::ready(!failed.load(Ordering::Relaxed)))
            .map(|(batch, writer)| async move {
                let _writer = writer;
                self.send(item, making, data.is_capped(), batch?).await
            })
            .buffer_unordered(lanes)
            // Without the box, the compiler cannot prove that these closures are `Send` for every lifetime.
            .boxed();
        let mut outcome = Ok(());
        while let Some(arrived) = sent.next().await {
            let recorded = match arrived {
                Ok(batch) => {
                    watermark.arrive(batch);
                    self.ledger.advance(&item.to, watermark.stage()).await
                }
                Err(fault) => Err(fault),
            };
            if recorded.is_err() {
                failed.store(true, Ordering::Relaxed);
            }
            outcome = outcome.and(recorded);
        }
        outcome
    }

    async fn send(
        &self,
        item: &Item,
        making: &CreatePlan,
        is_capped: bool,
        batch: Batch,
    ) -> Result<Arrived, LoadError> {
        match &self.target.guard {
            Some(guard) if takes_transactions(item) => {
                guard.insert(&making.data, &batch.documents, self.resumed).await?
            }
            _ => self.write(item, making, is_capped, &batch).await?,
        }

        let documents = batch.documents.len() as u64;
        Ok(Arrived {
            number: batch.number,
            last_key: batch.last_key,
            documents,
            bytes: batch.bytes,
            sum: batch.sum,
        })
    }

    async fn write(&self, item: &Item, making: &CreatePlan, is_capped: bool, batch: &Batch) -> Result<(), LoadError> {
        let to = &making.data;
        let name = &to.name;
        let unusable = |e: bson::error::Error| SourceError::malformed(name, e);
        let command = batch::insert(to, &batch.documents).map_err(unusable)?;
        let ours = self.resumed && !is_capped;
        let (mut reply, mut repeated) = self.insert(to, batch, &command, ours).await?;
        if has_mixed_schema(&reply) {
            self.allow_mixed_schema(&making.name).await?;
            // The first attempt inserted the other buckets of the batch.
            (reply, _) = self.insert(to, batch, &command, true).await?;
            repeated = true;
        }
        // A resumed load writes a capped collection from the beginning. So documents that exist already come from another daemon,
        // which does not know yet that it lost this restore, and their order is wrong.
        let duplicates = duplicates(&reply, repeated || ours).map_err(|detail| {
            if self.resumed && is_capped && all_there_already(&reply) {
                return self
                    .target
                    .interrupted(&format!("{name} is restored again from its beginning: {detail}"));
            }
            LoadError::Refused {
                what: format!("documents of {name}"),
                detail: match item.kind {
                    Kind::TimeSeries if !self.target.withholds_messages => {
                        with_bucket(detail, &reply, &batch.documents)
                    }
                    _ => detail,
                },
            }
        })?;
        let inserted = reply.get("n").and_then(number).unwrap_or_default();
        // A load that reads back leaves the verdict to that, so that its report has the collection.
        if !self.settings.reads_back && inserted + duplicates != batch.documents.len() as u64 {
            return Err(LoadError::Count {
                to: name.clone(),
                expected: batch.documents.len() as u64,
                found: inserted,
            });
        }
        let is_changed = |document: &&Bytes| !to.keeps_empty_timestamps && batch::has_empty_timestamp(document);
        for document in batch.documents.iter().filter(is_changed) {
            if let Some(command) = batch::replace(to, document, false).map_err(unusable)? {
                let run = self.target.run_raw(&name.db, &command).await;
                let (reply, _) = run.map_err(|e| self.target.error(&format!("update of {name}"), &e))?;
                if let Some(detail) = first_write_error(&reply) {
                    return Err(LoadError::Refused {
                        what: format!("update of {name}"),
                        detail,
                    });
                }
            }
        }
        Ok(())
    }

    /// Sends a batch. Also returns whether an earlier attempt may have written some of it.
    async fn insert(
        &self,
        to: &DataCollection,
        batch: &Batch,
        command: &RawDocumentBuf,
        ours: bool,
    ) -> Result<(Document, bool), LoadError> {
        match self.target.run_raw(&to.name.db, command).await {
            // The driver cannot read a message with truncated text of the user's. For inserts, only the message about a
            // duplicate key contains such text.
            Err(e) if is_unreadable(&e) && (ours || may_have_had_an_effect(&e)) => {
                Ok((self.found(to, batch).await?, true))
            }
            sent => sent.map_err(|e| self.target.error(&format!("documents of {}", to.name), &e)),
        }
    }

    /// Marks a time series, so that the target takes buckets in which a field has values of several types. Servers
    /// before 5.2 wrote such buckets.
    async fn allow_mixed_schema(&self, series: &Namespace) -> Result<(), LoadError> {
        let command = doc! {
            "collMod": &series.coll, "timeseriesBucketsMayHaveMixedSchemaData": true, "writeConcern": majority(),
        };
        self.target.run(&series.db, &command).await.map(drop)
    }

    /// Counts the documents of a batch that are at the target, and returns the answer of an insert that had written them.
    async fn found(&self, to: &DataCollection, batch: &Batch) -> Result<Document, LoadError> {
        let command = batch::count_there(to, &batch.documents).map_err(|e| SourceError::malformed(&to.name, e))?;
        let counted = self.target.run_raw(&to.name.db, &command).await;
        let (reply, _) = counted.map_err(|e| self.target.error(&format!("aggregate of {}", to.name), &e))?;
        let first = first_batch(&reply).next().and_then(|counted| counted.get("n")).cloned();
        Ok(doc! { "n": first.unwrap_or(Bson::Int32(0)) })
    }

    /// Compares the number of documents with the collection's statistics. If these differ, as they can after a crash of the
    /// target, counts the documents themselves.
    async fn count(&self, to: &DataCollection, expected: u64) -> Result<(), LoadError> {
        let Namespace { db, coll } = &to.name;
        let reply = self.target.run(db, &to.reading(doc! { "count": coll })).await?;
        if reply.get("n").and_then(number) == Some(expected) {
            return Ok(());
        }
        let pipeline = [doc! { "$group": { "_id": null, "n": { "$sum": 1_i64 } } }];
        // With `maxEstimatedScanBytes`, servers from 9.0 on scan a large collection only if a hint asks for that.
        let command = doc! {
            "aggregate": coll, "pipeline": pipeline, "cursor": {}, "allowDiskUse": true, "hint": { "$natural": 1 },
        };
        let reply = self.target.run(db, &to.reading(command)).await?;
        let found = first_batch(&reply).next().and_then(|counted| counted.get("n"));
        let found = found.and_then(number).unwrap_or_default();
        if found == expected {
            Ok(())
        } else {
            Err(LoadError::Count {
                to: to.name.clone(),
                expected,
                found,
            })
        }
    }
}

/// Groups rows into batches.
fn batches<'a>(
    rows: Box<dyn Rows + 'a>,
    batcher: Batcher,
) -> impl stream::Stream<Item = Result<Batch, SourceError>> + 'a {
    let start = (rows, Vec::<Row>::new().into_iter().peekable(), batcher);
    stream::try_unfold(start, |(mut rows, mut waiting, mut batcher)| async move {
        loop {
            if waiting.peek().is_none() {
                waiting = rows.next_batch().await?.into_iter().peekable();
            }
            match waiting.next_if(|row| !batcher.is_full(row.doc.len())) {
                Some(row) => batcher.add(row),
                None => return Ok(batcher.take().map(|batch| (batch, (rows, waiting, batcher)))),
            }
        }
    })
}

pub(super) fn number(value: &Bson) -> Option<u64> {
    match value {
        Bson::Int32(n) => u64::try_from(*n).ok(),
        Bson::Int64(n) => u64::try_from(*n).ok(),
        Bson::Double(n) if *n >= 0.0 => Some(*n as u64),
        _ => None,
    }
}

/// The number of documents that existed already. An error if this load cannot have written them, or if anything else went wrong.
pub(crate) fn duplicates(reply: &Document, ours: bool) -> Result<u64, String> {
    let mut duplicates = 0;
    for error in write_errors(reply) {
        if ours && is_there_already(error) {
            duplicates += 1;
        } else {
            let message = error.get_str("errmsg").unwrap_or("no details");
            return Err(advice::refused(error.get_i32("code").unwrap_or_default(), message));
        }
    }
    Ok(duplicates)
}

fn write_errors(reply: &Document) -> impl Iterator<Item = &Document> {
    let errors = reply.get_array("writeErrors").into_iter().flatten();
    errors.filter_map(Bson::as_document)
}

fn all_there_already(reply: &Document) -> bool {
    write_errors(reply).all(is_there_already)
}

/// Whether the target refused buckets because a field has values of several types.
fn has_mixed_schema(reply: &Document) -> bool {
    write_errors(reply).any(|error| error.get_i32("code").is_ok_and(|c| c == code::MIXED_SCHEMA))
}

/// The message about a refused bucket with its `_id`, which some servers leave out.
fn with_bucket(detail: String, reply: &Document, documents: &[Bytes]) -> String {
    let refused = write_errors(reply).find(|error| error.get_str("errmsg").is_ok_and(|text| text == detail));
    let index = refused.and_then(|error| usize::try_from(error.get_i32("index").ok()?).ok());
    let bucket = index.and_then(|index| RawDocument::from_bytes(documents.get(index)?).ok());
    match bucket.and_then(|bucket| bucket.get_object_id("_id").ok()) {
        Some(id) if !detail.contains(&id.to_hex()) => format!("bucket {id}: {detail}"),
        _ => detail,
    }
}

/// How a message begins that stands for a duplicate key; see [`is_there_already`].
pub(super) const UNDECODABLE_KEY: &str = "KeyString format error";

/// Whether the server refused a document because one with the same `_id` exists.
///
/// For a clustered collection MongoDB 6.0 cannot format some keys, fractions among them, in its message about the duplicate, and
/// answers with that error instead. Nothing else in an insert decodes a key.
fn is_there_already(error: &Document) -> bool {
    let undecodable = |text: &str| text.starts_with(UNDECODABLE_KEY);
    error.get_i32("code").is_ok_and(|c| c == code::DUPLICATE_KEY) || error.get_str("errmsg").is_ok_and(undecodable)
}

pub(super) fn first_write_error(reply: &Document) -> Option<String> {
    duplicates(reply, false).err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_that_is_there_already_is_ours_only_if_the_batch_was_sent_before() {
        let reply =
            doc! { "n": 1, "writeErrors": [{ "code": 11000, "errmsg": "dup" }, { "code": 11000, "errmsg": "dup" }] };
        assert_eq!(duplicates(&reply, true), Ok(2));
        assert_eq!(duplicates(&reply, false), Err("dup".to_owned()));
        let reply = doc! { "n": 1, "writeErrors": [{ "code": 10334, "errmsg": "too large" }] };
        assert_eq!(duplicates(&reply, true), Err("too large".to_owned()));
        assert_eq!(duplicates(&doc! { "n": 1 }, false), Ok(0));
        // What 6.0.5 answers to a second insert of `{ _id: 2.5 }` into a clustered collection.
        let reply =
            doc! { "n": 0, "writeErrors": [{ "code": 50810, "errmsg": "KeyString format error: Unknown type" }] };
        assert_eq!(duplicates(&reply, true), Ok(1));
        assert!(duplicates(&reply, false).is_err());
    }

    /// What 8.0.23 and 6.0.5 answer.
    #[test]
    fn refused_buckets_are_named() {
        let mixed =
            doc! { "n": 1, "writeErrors": [{ "index": 1, "code": 408, "errmsg": "Cannot write time-series bucket" }] };
        let invalid =
            doc! { "n": 1, "writeErrors": [{ "index": 1, "code": 121, "errmsg": "Document failed validation" }] };
        assert!(has_mixed_schema(&mixed) && !has_mixed_schema(&invalid));
        let ids = [1, 2].map(|n| bson::oid::ObjectId::from_bytes([n; 12]));
        let documents = ids.map(|id| Bytes::from(bson::serialize_to_vec(&doc! { "_id": id }).unwrap()));
        let named = |detail: &str| with_bucket(detail.to_owned(), &invalid, &documents);
        assert_eq!(
            named("Document failed validation"),
            format!("bucket {}: Document failed validation", ids[1])
        );
        assert_eq!(named("another one"), "another one");
    }
}
