//! What a stream has sent to each directory, and whether a server on that directory finds it.

use bson::{Bson, Document, doc};
use headwater_dbpath::Error;
use headwater_dbpath::stream::{Frame, Witness};
use headwater_model::{Namespace, limits};
use headwater_oplog::raw::split_document;
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::BUCKETS;

use crate::load::data_collection::DataCollection;
use crate::load::withheld::WITHHELD;
use crate::load::{LoadError, Target};
use crate::read_back::{self, Digest, Fingerprints, SentDocuments};

/// How a server warns of a table that was too busy to be checked.
const SKIPPED_TABLE: &str = "Could not complete validation";
/// The memory for the `_id`s of all collections, from which a difference is named. It holds about a million ObjectIds.
const KEPT_IDS_BYTES: usize = 32 * limits::MIB;

/// The digests of a stream. They are taken before the writer sees a document, so that they reveal its bugs.
#[derive(Debug, Default)]
pub struct Sent {
    /// The collections of each directory, in the order of the stream.
    pub directories: Vec<Vec<SentCollection>>,
    kept_bytes: usize,
}

/// A collection of a stream.
#[derive(Debug)]
pub struct SentCollection {
    stored_as: Namespace,
    digest: Digest,
    /// `None` if they did not fit into the memory.
    fingerprints: Option<Fingerprints>,
    /// Whether servers keep it for themselves, as they do views and routing tables.
    pub is_internal: bool,
}

impl Witness for Sent {
    fn see(&mut self, frame: &Frame) -> Result<(), Error> {
        match frame {
            Frame::Directory(_) => self.directories.push(Vec::new()),
            Frame::Collection(definition) => {
                let directory = self.directories.last_mut().ok_or(Error::Stream("names no directory"))?;
                directory.push(SentCollection {
                    stored_as: definition.namespace.clone(),
                    digest: Digest::new(definition.is_capped()),
                    fingerprints: Some(Fingerprints::default()),
                    is_internal: definition.is_internal(),
                });
            }
            Frame::Documents(batch) => {
                let collection = self.directories.last_mut().and_then(|directory| directory.last_mut());
                let collection = collection.ok_or(Error::Stream("names no collection"))?;

                let mut unread = &batch.bytes[..];
                while !unread.is_empty() {
                    let (document, rest) = split_document(unread)?;
                    collection.digest.add(document);
                    if let Some(fingerprints) = &mut collection.fingerprints {
                        self.kept_bytes += fingerprints.add(document);
                    }
                    unread = rest;
                }

                if let Some(too_many) = collection.fingerprints.take_if(|_| self.kept_bytes > KEPT_IDS_BYTES) {
                    self.kept_bytes -= too_many.bytes();
                }
            }
            Frame::End => {}
        }
        Ok(())
    }
}

impl SentCollection {
    /// The name that users know, which for buckets is that of their time series.
    pub fn name(&self) -> String {
        let Namespace { db, coll } = &self.stored_as;
        format!("{db}.{}", coll.strip_prefix(BUCKETS).unwrap_or(coll))
    }

    /// The number of its documents.
    pub fn documents(&self) -> u64 {
        self.digest.content.documents
    }

    /// Reads its documents from a server on its directory, and has that server validate its tables and indexes. Returns how it
    /// differs, and adds to `unchecked` what the server has skipped.
    pub async fn compare(&self, target: &Target, unchecked: &mut Vec<String>) -> Result<Option<String>, LoadError> {
        let data = DataCollection::ordinary(self.stored_as.clone());
        let documents = self.fingerprints.as_ref().map(SentDocuments::Kept);
        if let Some(difference) = read_back::compare(target, &data, self.digest, documents).await? {
            return Ok(Some(difference));
        }

        let mut reply = self.validate(target).await?;
        if target.withholds_messages {
            reply.insert("errors", vec![WITHHELD]);
        }
        if texts(&reply, "warnings").any(|warning| warning.contains(SKIPPED_TABLE)) {
            unchecked.push(format!(
                "the structure of a file of {}, which the server was using",
                self.name()
            ));
        }
        Ok(validation_problem(&reply))
    }

    async fn validate(&self, target: &Target) -> Result<Document, LoadError> {
        let command = doc! { "validate": &self.stored_as.coll, "full": true };
        let reply = target.try_run(&self.stored_as.db, &command).await;
        reply.map_err(|error| target.error(&format!("validate of {}", self.stored_as), &error))
    }
}

fn texts(reply: &Document, list: &str) -> impl Iterator<Item = String> {
    reply.get_array(list).into_iter().flatten().map(definitions::shown)
}

/// What a reply of `validate` finds wrong, for people.
fn validation_problem(reply: &Document) -> Option<String> {
    let is_valid = |result: &Document| result.get("valid") == Some(&Bson::Boolean(true));
    if is_valid(reply) {
        // A standalone server corrects the marks of multikey indexes. Without them, queries would have missed documents.
        let is_repaired = reply.get_bool("repaired").unwrap_or(false);
        return is_repaired.then(|| "the server had to repair the description of an index".to_owned());
    }

    let mut indexes = reply.get_document("indexDetails").into_iter().flatten();
    if let Some((name, _)) = indexes.find(|(_, result)| !result.as_document().is_some_and(is_valid)) {
        return Some(format!("its index {name} is damaged, or does not match its documents"));
    }
    let cause = texts(reply, "errors").next().unwrap_or_default();
    Some(format!("the server finds it invalid: {cause}"))
}
