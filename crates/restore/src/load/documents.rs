//! Writes the documents of a collection that exists, and counts them or reads them back.
//!
//! Several batches are in flight at once, and may be acknowledged in any order. The cursor records only the end of those without
//! a gap, the [`Watermark`]: if batches 0, 1 and 3 have arrived, a resumed load sends 2 and 3 again.
//!
//! A batch may be sent twice: by a retry after a lost reply, or by a resumed load. Only then is a duplicate key harmless.

use std::sync::atomic::{AtomicBool, Ordering};

use bson::{Bson, Document, RawDocument, RawDocumentBuf, doc};
use bytes::Bytes;
use futures::{StreamExt, future, stream};
use headwater_model::Namespace;
use headwater_point_in_time::census::{self, Census};
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::source::{PointInTimeCollection, Row, Rows, SourceError};
use headwater_protocol::comparison::ContentDigest;
use tokio::time::Instant;

use super::batch::{self, Batch, Batcher};
use super::create::CreatePlan;
use super::cursor::{Arrived, ReadBack, Watermark};
use super::data_collection::DataCollection;
use super::target::{code, first_batch, has_unusable_reply, majority, may_have_had_an_effect};
use super::{ErrorClass, Load, LoadError, Stage, advice, takes_transactions};
use crate::read_back::{self, Caveat, Digest, SentDocuments};

impl Load<'_> {
    /// Writes the remaining documents of an item, and compares their number with the backup's and the target's.
    pub(super) async fn load_documents(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        // All collections were created before, so one in any other stage is already counted.
        let (Some(data), Some(Stage::Documents { after, .. })) = (&item.data, self.progress.stage(&item.to)) else {
            return Ok(());
        };
        self.progress.forget_findings(&item.to);

        let is_resumed = after.is_some();
        let after = after.map(hex::decode).transpose();
        let after = after.map_err(|error| LoadError::ProgressNotSaved(format!("the cursor is damaged: {error}")))?;
        let after = after.map(Bytes::from);
        let mut rows = self.source.rows(data.uuid, after.clone()).await?;
        self.copy(item, data, plan, &mut *rows, after).await?;

        let Some(Stage::Documents {
            documents, bytes, uuid, ..
        }) = self.progress.stage(&item.to)
        else {
            return Ok(());
        };
        let census = if is_resumed {
            census::compare_resumed(self.source, data, documents).await?
        } else {
            census::compare(self.source, data, documents, rows.passed_over()).await?
        };

        if self.settings.reads_back {
            if census == Census::Uncounted {
                self.progress.add_caveat(&item.to, Caveat::Uncounted);
            }
            // The others are read after their index builds, so that the verdict covers those hours too.
            return if plan.can_expire() {
                self.read_back(item, plan).await
            } else {
                Ok(())
            };
        }

        let found = self.count(&plan.data, documents).await?;
        if found != documents {
            return Err(LoadError::Count {
                to: plan.data.name.clone(),
                expected: documents,
                found,
            });
        }
        let counted = Stage::Counted { documents, bytes, uuid };
        self.progress.advance(&item.to, counted).await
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

    /// Compares a collection with what was sent, unless that is done or not wanted.
    pub(super) async fn read_back(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let (
            Some(data),
            Some(Stage::Documents {
                documents,
                bytes,
                sum,
                uuid,
                ..
            }),
        ) = (&item.data, self.progress.stage(&item.to))
        else {
            return Ok(());
        };
        let Some(sent) = self.digest(data, documents, sum) else {
            return Ok(());
        };

        let began = Instant::now();
        let sent_documents = SentDocuments::Of(self.source, data.uuid);
        let difference = read_back::compare(self.target, &plan.data, sent, Some(sent_documents)).await?;
        let found = ReadBack {
            documents,
            ms: began.elapsed().as_millis() as u64,
            difference: difference.clone(),
        };
        self.progress
            .record_read_back(&item.to, found, &self.survey.about.version);

        if let Some(difference) = difference {
            let to = item.to.clone();
            return Err(LoadError::Differs { to, difference });
        }
        let counted = Stage::Counted { documents, bytes, uuid };
        self.progress.advance(&item.to, counted).await
    }

    /// Sends the `rows` after the saved position, several batches at once, and advances that position.
    async fn copy(
        &self,
        item: &Item,
        data: &PointInTimeCollection,
        plan: &CreatePlan,
        rows: &mut dyn Rows,
        after: Option<Bytes>,
    ) -> Result<(), LoadError> {
        let Some(Stage::Documents {
            documents,
            bytes,
            sum,
            uuid,
            ..
        }) = self.progress.stage(&item.to)
        else {
            return Ok(());
        };

        let mut watermark = Watermark::new(after, documents, bytes, sum, uuid);
        let batcher = Batcher::new(self.digest(data, documents, sum));

        // The order of a capped collection is part of its data.
        let batches_at_once = if data.is_capped() {
            1
        } else {
            self.survey.writers(self.settings)
        };

        // After a failure no new batch is sent, but those in progress are awaited: an abandoned write could arrive in the middle
        // of the next attempt.
        let failed = AtomicBool::new(false);
        let mut results = batches(rows, batcher)
            // Collections share the writers, so only one batch of each waits in memory. The semaphore is never closed.
            .then(|batch| async { (batch, self.writers.acquire().await) })
            .take_while(|_| future::ready(!failed.load(Ordering::Relaxed)))
            .map(|(batch, permit)| async move {
                let _permit = permit;
                self.send(item, plan, data.is_capped(), batch?).await
            })
            .buffer_unordered(batches_at_once)
            // Without the box, the compiler cannot prove that these closures are `Send` for every lifetime.
            .boxed();

        let mut outcome = Ok(());
        while let Some(arrived) = results.next().await {
            let recorded = match arrived {
                Ok(batch) => {
                    watermark.arrive(batch);
                    self.progress.advance(&item.to, watermark.stage()).await
                }
                Err(error) => Err(error),
            };
            if recorded.is_err() {
                failed.store(true, Ordering::Relaxed);
            }
            outcome = outcome.and(recorded);
        }
        outcome
    }

    /// Writes one batch, through the guard if the target has one that can write this item.
    async fn send(&self, item: &Item, plan: &CreatePlan, is_capped: bool, batch: Batch) -> Result<Arrived, LoadError> {
        match &self.target.guard {
            Some(guard) if takes_transactions(item) => guard.insert(&plan.data, &batch.documents, self.resumed).await?,
            _ => self.write(item, plan, is_capped, &batch).await?,
        }

        if batch.has_late_id() {
            self.progress.add_warning_once(format!(
                "{} has documents with other fields before _id, and the target stores _id first",
                item.to
            ));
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

    /// Inserts a batch, and checks that each of its documents was inserted or is there from an earlier attempt.
    async fn write(&self, item: &Item, plan: &CreatePlan, is_capped: bool, batch: &Batch) -> Result<(), LoadError> {
        let to = &plan.data;
        let command = batch::insert(to, &batch.documents).map_err(|error| SourceError::malformed(&to.name, error))?;
        let may_exist = self.resumed && !is_capped;

        let (mut reply, mut was_retried) = self.insert(to, batch, &command, may_exist).await?;

        // An interrupted insert can skip documents and write later ones, and no reply shows in which order they arrived. A resumed
        // load writes a capped collection from its beginning, so its duplicates come from a daemon that lost this restore.
        let has_rival = self.resumed && has_only_duplicates(&reply);
        if is_capped && (was_retried || has_rival) {
            let detail = format!("{} is restored again from its beginning, to keep its order", to.name);
            return Err(self.target.interrupted(&detail));
        }

        if has_mixed_schema(&reply) {
            self.allow_mixed_schema(&plan.name).await?;
            // The first attempt inserted the other buckets of the batch.
            (reply, _) = self.insert(to, batch, &command, true).await?;
            was_retried = true;
        }

        let duplicates = duplicates(&reply, was_retried || may_exist)
            .map_err(|detail| self.insert_error(item, &to.name, batch, &reply, detail))?;
        let inserted = reply.get("n").and_then(number).unwrap_or_default();
        let expected = batch.documents.len() as u64;
        // A load that reads back finds missing documents then, and lists the collection in its report.
        if !self.settings.reads_back && inserted + duplicates != expected {
            return Err(LoadError::Count {
                to: to.name.clone(),
                expected,
                found: inserted,
            });
        }

        if !to.keeps_empty_timestamps {
            self.restore_empty_timestamps(to, batch).await?;
        }
        Ok(())
    }

    /// The error for a reply that rejects documents of a batch. `detail` is the message about the first of them.
    fn insert_error(
        &self,
        item: &Item,
        name: &Namespace,
        batch: &Batch,
        reply: &Document,
        detail: String,
    ) -> LoadError {
        let detail = if item.kind == Kind::TimeSeries && !self.target.withholds_messages {
            add_bucket_id(detail, reply, &batch.documents)
        } else {
            detail
        };
        LoadError::Refused {
            class: class_of_rejection(reply),
            what: format!("documents of {name}"),
            detail,
        }
    }

    /// An older server replaces an empty timestamp with its own time when it inserts a document. An update puts it back.
    async fn restore_empty_timestamps(&self, to: &DataCollection, batch: &Batch) -> Result<(), LoadError> {
        let name = &to.name;
        for document in &batch.documents {
            if !batch::has_empty_timestamp(document) {
                continue;
            }
            let command = batch::replace(to, document, false).map_err(|error| SourceError::malformed(name, error))?;
            let Some(command) = command else { continue };

            let what = format!("update of {name}");
            let result = self.target.run_raw(&name.db, &command).await;
            let (reply, _) = result.map_err(|error| self.target.error(&what, &error))?;
            if let Some(detail) = first_write_error(&reply) {
                let class = class_of_rejection(&reply);
                return Err(LoadError::Refused { class, what, detail });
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
        may_exist: bool,
    ) -> Result<(Document, bool), LoadError> {
        match self.target.run_raw(&to.name.db, command).await {
            // The server truncates the key that it quotes, perhaps within a character, and the driver cannot read such a reply.
            // Long keys can also make the reply too large. An insert quotes only duplicate keys, so a count shows whether the
            // batch is complete.
            Err(error) if has_unusable_reply(&error) && (may_exist || may_have_had_an_effect(&error)) => {
                Ok((self.reply_by_counting(to, batch).await?, true))
            }
            sent => sent.map_err(|error| self.target.error(&format!("documents of {}", to.name), &error)),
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
    async fn reply_by_counting(&self, to: &DataCollection, batch: &Batch) -> Result<Document, LoadError> {
        let command =
            batch::count_existing(to, &batch.documents).map_err(|error| SourceError::malformed(&to.name, error))?;
        let counted = self.target.run_raw(&to.name.db, &command).await;
        let (reply, _) = counted.map_err(|error| self.target.error(&format!("aggregate of {}", to.name), &error))?;
        let first = first_batch(&reply).next().and_then(|counted| counted.get("n")).cloned();
        Ok(doc! { "n": first.unwrap_or(Bson::Int32(0)) })
    }

    /// The number of documents by the collection's statistics. If that is not the `expected` one, as it can be after a crash of
    /// the target, counts the documents themselves.
    pub(super) async fn count(&self, to: &DataCollection, expected: u64) -> Result<u64, LoadError> {
        let Namespace { db, coll } = &to.name;
        let reply = self.target.run(db, &to.reading(doc! { "count": coll })).await?;
        if reply.get("n").and_then(number) == Some(expected) {
            return Ok(expected);
        }

        let pipeline = [doc! { "$group": { "_id": null, "n": { "$sum": 1_i64 } } }];
        // With `maxEstimatedScanBytes`, servers from 9.0 on scan a large collection only if a hint asks for that.
        let command = doc! {
            "aggregate": coll, "pipeline": pipeline, "cursor": {}, "allowDiskUse": true, "hint": { "$natural": 1 },
        };
        let reply = self.target.run(db, &to.reading(command)).await?;
        let found = first_batch(&reply).next().and_then(|counted| counted.get("n"));
        Ok(found.and_then(number).unwrap_or_default())
    }
}

/// Groups rows into batches.
fn batches<'a>(
    rows: &'a mut dyn Rows,
    batcher: Batcher,
) -> impl stream::Stream<Item = Result<Batch, SourceError>> + 'a {
    let start = (rows, Vec::<Row>::new().into_iter().peekable(), batcher);
    stream::try_unfold(start, |(rows, mut waiting, mut batcher)| async move {
        loop {
            if waiting.peek().is_none() {
                waiting = rows.next_batch().await?.into_iter().peekable();
            }
            // No row comes if the batch is full, or the collection has ended. An empty batch ends the stream.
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

/// The number of documents that existed already. `Err` has the first write error; a duplicate is one unless `may_exist`.
pub(crate) fn duplicates(reply: &Document, may_exist: bool) -> Result<u64, String> {
    let mut duplicates = 0;
    for error in write_errors(reply) {
        if may_exist && is_duplicate(error) {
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

/// The class of the first write error that is no duplicate.
fn class_of_rejection(reply: &Document) -> ErrorClass {
    let first = write_errors(reply).find(|error| !is_duplicate(error));
    first.map_or(ErrorClass::Content, |error| ErrorClass::of_write_error(reply, error))
}

/// Whether the target rejected documents, and each because it existed already.
fn has_only_duplicates(reply: &Document) -> bool {
    duplicates(reply, true).is_ok_and(|count| count > 0)
}

/// Whether the target rejected buckets because a field has values of several types.
fn has_mixed_schema(reply: &Document) -> bool {
    write_errors(reply).any(|error| error.get_i32("code").is_ok_and(|c| c == code::MIXED_SCHEMA))
}

/// The message about a rejected bucket with its `_id`, which some servers leave out.
fn add_bucket_id(detail: String, reply: &Document, documents: &[Bytes]) -> String {
    let refused = write_errors(reply).find(|error| error.get_str("errmsg").is_ok_and(|text| text == detail));
    let index = refused.and_then(|error| usize::try_from(error.get_i32("index").ok()?).ok());
    let bucket = index.and_then(|index| RawDocument::from_bytes(documents.get(index)?).ok());
    match bucket.and_then(|bucket| bucket.get_object_id("_id").ok()) {
        Some(id) if !detail.contains(&id.to_hex()) => format!("bucket {id}: {detail}"),
        _ => detail,
    }
}

/// How a message begins that stands for a duplicate key; see [`is_duplicate`].
pub(super) const UNDECODABLE_KEY: &str = "KeyString format error";

/// Whether the server rejected a document because one with the same `_id` exists.
///
/// For a clustered collection MongoDB 6.0 cannot format some keys, fractions among them, in its message about the duplicate, and
/// answers with that error instead. Nothing else in an insert decodes a key.
fn is_duplicate(error: &Document) -> bool {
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
        let named = |detail: &str| add_bucket_id(detail.to_owned(), &invalid, &documents);
        assert_eq!(
            named("Document failed validation"),
            format!("bucket {}: Document failed validation", ids[1])
        );
        assert_eq!(named("another one"), "another one");
    }
}
