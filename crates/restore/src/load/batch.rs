//! Raw write commands for restores, undos and rewinds, built without decoding a document. Pure.

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use bytes::Bytes;
use headwater_model::limits;
use headwater_oplog::raw::{self, kind};
use headwater_point_in_time::source::Row;

use super::data_collection::DataCollection;
use super::target::MAJORITY_WITHIN;
use crate::read_back::{Digest, has_late_id};

/// A batch is sent once it has this many bytes: a server works on it for much longer than a round trip takes. Each writer
/// holds several copies of it: the rows, the command and those of the driver.
const TARGET_BYTES: usize = 2 * limits::MIB;
/// A batch that is sent again gets an error of up to 1 KB for each document, and a reply has at most 16 MiB.
const MAX_DOCUMENTS: usize = 10_000;
/// The most fields in one `$set`. A server searches the document for each of them, so that a pipeline is cheaper for many.
const ASSIGNED_FIELDS: usize = 8;

/// Documents that are sent together, in their order.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub number: u64,
    pub last_key: Bytes,
    pub bytes: u64,
    pub documents: Vec<Bytes>,
    /// The sum of the collection's digest up to the end of this batch, if it is read back.
    pub sum: Option<u64>,
}

impl Batch {
    /// Whether a server will move the `_id` of one of its documents to the front.
    pub fn has_late_id(&self) -> bool {
        self.documents.iter().any(|document| has_late_id(document))
    }
}

/// Groups rows into batches.
#[derive(Debug, Default)]
pub(super) struct Batcher {
    number: u64,
    documents: Vec<Bytes>,
    bytes: usize,
    last_key: Bytes,
    digest: Option<Digest>,
}

impl Batcher {
    /// Adds every document to this digest, if there is one.
    pub fn new(digest: Option<Digest>) -> Batcher {
        Batcher {
            digest,
            ..Batcher::default()
        }
    }

    /// Whether a document of `next` bytes must wait until [`Batcher::take`] was called.
    pub fn is_full(&self, next: usize) -> bool {
        !self.documents.is_empty() && (self.bytes + next > TARGET_BYTES || self.documents.len() >= MAX_DOCUMENTS)
    }

    pub fn add(&mut self, row: Row) {
        if let Some(digest) = &mut self.digest {
            digest.add(&row.doc);
        }
        self.bytes += row.doc.len();
        self.last_key = row.key;
        self.documents.push(row.doc);
    }

    /// The batch so far; `None` if it is empty.
    pub fn take(&mut self) -> Option<Batch> {
        if self.documents.is_empty() {
            return None;
        }

        let batch = Batch {
            number: self.number,
            last_key: self.last_key.clone(),
            bytes: std::mem::take(&mut self.bytes) as u64,
            documents: std::mem::take(&mut self.documents),
            sum: self.digest.map(|digest| digest.content.sum),
        };
        self.number += 1;
        Some(batch)
    }
}

/// Writes BSON from front to back. The length of a document or array is filled in when it ends.
struct Writer {
    out: Vec<u8>,
    /// The offsets of the documents and arrays that have not ended yet.
    open: Vec<usize>,
}

impl Writer {
    fn new(capacity: usize) -> Self {
        let mut writer = Writer {
            out: Vec::with_capacity(capacity),
            open: Vec::new(),
        };
        writer.begin();
        writer
    }

    fn begin(&mut self) {
        self.open.push(self.out.len());
        self.out.extend_from_slice(&[0; 4]);
    }

    fn name(&mut self, kind: u8, name: &str) {
        raw::name(&mut self.out, kind, name.as_bytes());
    }

    /// Begins a document or array within the current one.
    fn nest(&mut self, kind: u8, name: &str) {
        self.name(kind, name);
        self.begin();
    }

    fn text(&mut self, name: &str, value: &str) {
        self.name(kind::STRING, name);
        self.out.extend_from_slice(&(value.len() as u32 + 1).to_le_bytes());
        self.out.extend_from_slice(value.as_bytes());
        self.out.push(0);
    }

    fn boolean(&mut self, name: &str, value: bool) {
        self.name(kind::BOOL, name);
        self.out.push(u8::from(value));
    }

    fn document(&mut self, name: &str, raw: &[u8]) {
        self.name(kind::DOCUMENT, name);
        self.out.extend_from_slice(raw);
    }

    fn value(&mut self, name: &str, value: raw::Element<'_>) {
        self.name(value.kind, name);
        self.out.extend_from_slice(value.value);
    }

    /// An array of the `_id`s of documents.
    fn ids<'a>(&mut self, name: &str, documents: impl Iterator<Item = &'a [u8]>) {
        self.nest(kind::ARRAY, name);
        for (n, id) in documents.flat_map(raw::id_of).enumerate() {
            self.value(&n.to_string(), id);
        }
        self.end();
    }

    fn end(&mut self) {
        self.out.push(0);
        if let Some(start) = self.open.pop() {
            let len = (self.out.len() - start) as u32;
            self.out[start..start + 4].copy_from_slice(&len.to_le_bytes());
        }
    }

    /// The arguments that writes into a collection need.
    fn write_options(&mut self, to: &DataCollection) {
        if to.bypasses_validation {
            self.boolean("bypassDocumentValidation", true);
        }
        if to.raw_data {
            self.boolean("rawData", true);
        }
        if to.keeps_empty_timestamps {
            self.boolean("bypassEmptyTsReplacement", true);
        }
    }

    fn majority(&mut self) {
        let concern = rawdoc! { "w": "majority", "wtimeout": MAJORITY_WITHIN.as_millis() as i32 };
        self.document("writeConcern", concern.as_bytes());
    }

    fn statement(mut self) -> Bytes {
        self.end();
        self.out.into()
    }

    fn finish(mut self) -> bson::error::Result<RawDocumentBuf> {
        self.end();
        RawDocumentBuf::from_bytes(self.out)
    }
}

/// The kind of a write command. Run in the order of these variants, writes free a unique value before another one takes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// `delete`.
    Delete,
    /// `update`.
    Update,
    /// `insert`.
    Insert,
}

/// Begins a write command. The caller may add arguments before it finishes the document.
fn command(to: &DataCollection, verb: Verb, statements: &[Bytes]) -> Writer {
    let (name, list) = match verb {
        Verb::Delete => ("delete", "deletes"),
        Verb::Update => ("update", "updates"),
        Verb::Insert => ("insert", "documents"),
    };

    let bytes: usize = statements.iter().map(|statement| statement.len() + 8).sum();
    let mut writer = Writer::new(bytes + 512);
    writer.text(name, &to.name.coll);
    if verb != Verb::Delete {
        writer.write_options(to);
    }

    writer.nest(kind::ARRAY, list);
    for (n, statement) in statements.iter().enumerate() {
        writer.document(&n.to_string(), statement);
    }
    writer.end();
    writer
}

/// The command that runs statements in their order, within a transaction.
pub fn in_transaction(to: &DataCollection, verb: Verb, statements: &[Bytes]) -> bson::error::Result<RawDocumentBuf> {
    command(to, verb, statements).finish()
}

/// The command that inserts documents unchanged, and waits until a majority has them.
pub fn insert(to: &DataCollection, documents: &[Bytes]) -> bson::error::Result<RawDocumentBuf> {
    let mut writer = command(to, Verb::Insert, documents);
    // A document that fails does not stop the others. The server still inserts them in this order.
    writer.boolean("ordered", false);
    writer.majority();
    writer.finish()
}

/// The command that counts how many of these documents exist, by their `_id`.
pub(super) fn count_existing(to: &DataCollection, documents: &[Bytes]) -> bson::error::Result<RawDocumentBuf> {
    let mut writer = Writer::new(256);
    writer.text("aggregate", &to.name.coll);
    if to.raw_data {
        writer.boolean("rawData", true);
    }

    // pipeline: [{ $match: { _id: { $in: IDS } } }, { $count: "n" }]
    writer.nest(kind::ARRAY, "pipeline");
    for name in ["0", "$match", "_id"] {
        writer.nest(kind::DOCUMENT, name);
    }
    writer.ids("$in", documents.iter().map(|document| &document[..]));
    for _ in 0..3 {
        writer.end();
    }
    writer.document("1", rawdoc! { "$count": "n" }.as_bytes());
    writer.end();

    writer.document("cursor", &raw::EMPTY_DOCUMENT);
    writer.finish()
}

/// The command that reads the documents with the `_id`s of these in one batch, as far as a reply holds them.
pub fn find_by_ids(collection: &str, documents: &[&[u8]]) -> bson::error::Result<RawDocumentBuf> {
    let mut writer = Writer::new(32 * documents.len() + 128);
    writer.text("find", collection);
    writer.name(kind::INT32, "batchSize");
    writer
        .out
        .extend_from_slice(&(documents.len() as i32 + 1).to_le_bytes());

    writer.nest(kind::DOCUMENT, "filter");
    writer.nest(kind::DOCUMENT, "_id");
    writer.ids("$in", documents.iter().copied());
    writer.end();
    writer.end();
    writer.finish()
}

/// Whether an insert of this document would make the server replace an empty timestamp with its own time.
pub fn has_empty_timestamp(document: &[u8]) -> bool {
    raw::elements(document)
        .flatten()
        .any(|field| field.timestamp() == Some(0) && field.name != b"_id")
}

/// The statement that deletes the document that a query finds.
pub fn deletion(query: &RawDocument) -> Bytes {
    rawdoc! { "q": query.to_owned(), "limit": 1 }.into_bytes().into()
}

/// The statement that gives a document exactly these bytes. An update by pipeline keeps empty timestamps, and a literal allows
/// field names of any kind.
pub fn replacement(query: &RawDocument, document: &[u8], upsert: bool) -> Bytes {
    let mut writer = Writer::new(document.len() + 256);
    writer.document("q", query.as_bytes());

    // u: [{ $replaceWith: { $literal: DOCUMENT } }]
    for (kind, name) in [
        (kind::ARRAY, "u"),
        (kind::DOCUMENT, "0"),
        (kind::DOCUMENT, "$replaceWith"),
    ] {
        writer.nest(kind, name);
    }
    writer.document("$literal", document);
    for _ in 0..3 {
        writer.end();
    }

    writer.boolean("upsert", upsert);
    writer.statement()
}

/// Like [`replacement`], by `$set`, which takes a server two thirds of the time of a pipeline. `None` unless the documents have the
/// same fields in the same order, and differ only in a few values that `$set` writes byte for byte.
pub fn assignment(present: &[u8], wanted: &[u8]) -> Option<Bytes> {
    let id = raw::id_of(present).ok()?;
    let mut values = Vec::new();
    differing_values(present, wanted, "", &mut values)?;
    // The server's fast path for queries by `_id` takes only a scalar, and an update may not change the type of `_id`.
    if !is_scalar(id.kind) || id != raw::id_of(wanted).ok()? || values.is_empty() || has_empty_timestamp(wanted) {
        return None;
    }

    let mut writer = Writer::new(128);
    writer.nest(kind::DOCUMENT, "q");
    writer.value("_id", id);
    writer.end();

    writer.nest(kind::DOCUMENT, "u");
    writer.nest(kind::DOCUMENT, "$set");
    values.iter().for_each(|(path, value)| writer.value(path, *value));
    writer.end();
    writer.end();
    Some(writer.statement())
}

/// Whether a value of this type means itself in a query and in an update.
fn is_scalar(value_kind: u8) -> bool {
    use kind::{BINARY, BOOL, DATE, DECIMAL128, DOUBLE, INT32, INT64, NULL, OBJECT_ID, STRING};
    matches!(
        value_kind,
        DOUBLE | STRING | BINARY | OBJECT_ID | BOOL | DATE | NULL | INT32 | INT64 | DECIMAL128
    )
}

/// Collects the paths whose values differ, with the wanted ones. `None` if a path could not name them, or anything else differs.
fn differing_values<'a>(
    present: &[u8],
    wanted: &'a [u8],
    prefix: &str,
    values: &mut Vec<(String, raw::Element<'a>)>,
) -> Option<()> {
    let mut old = raw::elements(present);
    for new in raw::elements(wanted) {
        let old = old.next()?.ok()?;
        let new = new.ok()?;
        if old.name != new.name || new.name.starts_with(b"$") {
            return None;
        }
        if old == new {
            continue;
        }

        let name = std::str::from_utf8(new.name).ok()?;
        let namesakes = raw::elements(wanted).flatten().filter(|other| other.name == new.name);
        if name.is_empty() || name.contains('.') || namesakes.count() > 1 || values.len() == ASSIGNED_FIELDS {
            return None;
        }

        match (old.document(), new.document()) {
            (Some(old), Some(new)) => differing_values(old, new, &format!("{prefix}{name}."), values)?,
            _ if is_scalar(new.kind) => values.push(([prefix, name].concat(), new)),
            _ => return None,
        }
    }
    old.next().is_none().then_some(())
}

/// Like [`replacement`] for several documents, in any order. The server parses and plans one statement, and finds each `_id` in a
/// hash table.
pub fn replacements(documents: &[&[u8]]) -> Bytes {
    let mut writer = Writer::new(2 * documents.iter().map(|document| document.len()).sum::<usize>() + 256);
    let nest = |writer: &mut Writer, path: &[(u8, &str)]| path.iter().for_each(|(kind, name)| writer.nest(*kind, name));
    let end = |writer: &mut Writer, levels: usize| (0..levels).for_each(|_| writer.end());

    // q: { _id: { $in: IDS } }
    nest(&mut writer, &[(kind::DOCUMENT, "q"), (kind::DOCUMENT, "_id")]);
    writer.ids("$in", documents.iter().copied());
    end(&mut writer, 2);

    // u: [{ $replaceWith: { $arrayElemAt: [{ $literal: DOCUMENTS }, { $indexOfArray: [{ $literal: IDS }, "$_id"] }] } }]
    nest(
        &mut writer,
        &[
            (kind::ARRAY, "u"),
            (kind::DOCUMENT, "0"),
            (kind::DOCUMENT, "$replaceWith"),
        ],
    );
    nest(
        &mut writer,
        &[
            (kind::ARRAY, "$arrayElemAt"),
            (kind::DOCUMENT, "0"),
            (kind::ARRAY, "$literal"),
        ],
    );
    for (n, document) in documents.iter().enumerate() {
        writer.document(&n.to_string(), document);
    }
    end(&mut writer, 2);
    nest(
        &mut writer,
        &[
            (kind::DOCUMENT, "1"),
            (kind::ARRAY, "$indexOfArray"),
            (kind::DOCUMENT, "0"),
        ],
    );
    writer.ids("$literal", documents.iter().copied());
    writer.end();
    writer.text("1", "$_id");
    end(&mut writer, 6);

    writer.boolean("multi", true);
    writer.statement()
}

/// The command that replaces the document with the same `_id`, or inserts it with `upsert`. `None` if the document has no `_id`.
pub(super) fn replace(
    to: &DataCollection,
    document: &[u8],
    upsert: bool,
) -> bson::error::Result<Option<RawDocumentBuf>> {
    let Ok(id) = raw::id_of(document) else { return Ok(None) };
    let mut query = Writer::new(64);
    query.nest(kind::DOCUMENT, "_id");
    query.value("$eq", id);
    query.end();

    let mut writer = command(to, Verb::Update, &[replacement(&query.finish()?, document, upsert)]);
    writer.majority();
    writer.finish().map(Some)
}

#[cfg(test)]
mod tests {
    use bson::{Document, Timestamp, doc};
    use headwater_model::Namespace;

    use super::super::target::majority;
    use super::*;

    fn ordinary() -> DataCollection {
        DataCollection::ordinary(Namespace::new("d", "c"))
    }

    fn series() -> DataCollection {
        DataCollection {
            raw_data: true,
            bypasses_validation: false,
            ..ordinary()
        }
    }

    fn raw(document: Document) -> Bytes {
        bson::serialize_to_vec(&document).unwrap().into()
    }

    fn decoded(command: &RawDocumentBuf) -> Document {
        bson::deserialize_from_slice(command.as_bytes()).unwrap()
    }

    #[test]
    fn an_insert_carries_its_documents_unchanged() {
        let documents: Vec<_> = (0..12).map(|n| doc! { "_id": n, "a.$b": "x" }).collect();
        let raws: Vec<_> = documents.iter().cloned().map(raw).collect();
        assert_eq!(
            decoded(&insert(&ordinary(), &raws).unwrap()),
            doc! {
                "insert": "c", "ordered": false, "bypassDocumentValidation": true,
                "writeConcern": majority(), "documents": documents.clone(),
            }
        );
        assert_eq!(
            decoded(&insert(&series(), &raws).unwrap()),
            doc! {
                "insert": "c", "ordered": false, "rawData": true, "writeConcern": majority(), "documents": documents,
            }
        );
    }

    #[test]
    fn a_replacement_names_the_id_and_the_whole_document() {
        let document = doc! { "_id": { "a": 1 }, "t": Timestamp { time: 0, increment: 0 } };
        assert_eq!(
            decoded(&replace(&ordinary(), &raw(document.clone()), true).unwrap().unwrap()),
            doc! {
                "update": "c", "bypassDocumentValidation": true, "writeConcern": majority(),
                "updates": [{ "q": { "_id": { "$eq": { "a": 1 } } }, "u": [{ "$replaceWith": { "$literal": document } }], "upsert": true }],
            }
        );
        assert_eq!(replace(&ordinary(), &raw(doc! { "a": 1 }), false).unwrap(), None);
    }

    #[test]
    fn documents_are_counted_by_their_ids() {
        let documents = [raw(doc! { "a": 1, "_id": "x" }), raw(doc! { "_id": { "b": 2 } })];
        let matched = doc! { "$match": { "_id": { "$in": ["x", { "b": 2 }] } } };
        assert_eq!(
            decoded(&count_existing(&ordinary(), &documents).unwrap()),
            doc! { "aggregate": "c", "pipeline": [matched.clone(), { "$count": "n" }], "cursor": {} }
        );
        assert_eq!(
            decoded(&count_existing(&series(), &documents).unwrap()),
            doc! { "aggregate": "c", "rawData": true, "pipeline": [matched, { "$count": "n" }], "cursor": {} }
        );
    }

    #[test]
    fn empty_timestamps_matter_at_the_top_only_and_not_in_the_id() {
        let empty = Timestamp { time: 0, increment: 0 };
        for (document, matters) in [
            (doc! { "_id": 1, "t": empty }, true),
            (doc! { "_id": empty, "t": 1 }, false),
            (doc! { "_id": 1, "t": { "t": empty }, "a": [empty] }, false),
            (doc! { "_id": 1, "t": Timestamp { time: 0, increment: 1 } }, false),
        ] {
            assert_eq!(has_empty_timestamp(&raw(document.clone())), matters, "{document}");
        }
    }

    #[test]
    fn batches_close_by_bytes_and_a_large_document_goes_alone() {
        let row = |n: u8, len: usize| Row {
            key: Bytes::from(vec![n]),
            doc: Bytes::from(vec![0; len]),
        };
        let mut batcher = Batcher::default();
        assert!(!batcher.is_full(20 << 20));
        batcher.add(row(1, 1 << 20));
        assert!(batcher.is_full(2 << 20));
        assert!(!batcher.is_full(1 << 20));
        batcher.add(row(2, 1 << 20));
        assert!(batcher.is_full(1));
        let batch = batcher.take().unwrap();
        assert_eq!(
            (batch.number, batch.documents.len(), batch.bytes, &batch.last_key[..]),
            (0, 2, 2 << 20, &[2][..])
        );
        assert!(batcher.take().is_none());
        batcher.add(row(3, 1));
        assert_eq!(batcher.take().unwrap().number, 1);
    }

    #[test]
    fn set_is_used_only_where_it_gives_exactly_the_wanted_bytes() {
        let assigned = |present: RawDocumentBuf, wanted: RawDocumentBuf| {
            let statement = assignment(present.as_bytes(), wanted.as_bytes())?;
            Some(RawDocumentBuf::from_bytes(statement.to_vec()).unwrap())
        };
        assert_eq!(
            assigned(
                rawdoc! { "_id": 7, "a": 1, "same": [1], "d": { "x": [2], "y": 3 } },
                rawdoc! { "_id": 7, "a": 1.0, "same": [1], "d": { "x": "two", "y": 3 } },
            ),
            Some(rawdoc! { "q": { "_id": 7 }, "u": { "$set": { "a": 1.0, "d.x": "two" } } })
        );
        let empty = bson::Timestamp { time: 0, increment: 0 };
        for (present, wanted) in [
            (rawdoc! { "_id": 7, "a": 1 }, rawdoc! { "_id": 7, "a": 1 }),
            (rawdoc! { "_id": 7, "a": 1 }, rawdoc! { "_id": 7.0, "a": 2 }),
            (rawdoc! { "_id": 7, "a": 1 }, rawdoc! { "_id": 7, "a": 2, "b": 1 }),
            (rawdoc! { "_id": 7, "a": 1, "b": 1 }, rawdoc! { "_id": 7, "a": 2 }),
            (
                rawdoc! { "_id": 7, "a": 1, "b": 1 },
                rawdoc! { "_id": 7, "b": 1, "a": 2 },
            ),
            (
                rawdoc! { "_id": 7, "a": 1, "a": 1 },
                rawdoc! { "_id": 7, "a": 1, "a": 2 },
            ),
            (rawdoc! { "_id": 7, "a": [1] }, rawdoc! { "_id": 7, "a": [2] }),
            (rawdoc! { "_id": 7, "a.b": 1 }, rawdoc! { "_id": 7, "a.b": 2 }),
            (rawdoc! { "_id": 7, "": 1 }, rawdoc! { "_id": 7, "": 2 }),
            (
                rawdoc! { "_id": 7, "$a": 1, "b": 1 },
                rawdoc! { "_id": 7, "$a": 1, "b": 2 },
            ),
            (
                rawdoc! { "_id": { "k": 7 }, "a": 1 },
                rawdoc! { "_id": { "k": 7 }, "a": 2 },
            ),
            (
                rawdoc! { "_id": 7, "t": empty, "a": 1 },
                rawdoc! { "_id": 7, "t": empty, "a": 2 },
            ),
        ] {
            assert_eq!(assigned(present, wanted.clone()), None, "{wanted:?}");
        }
    }
}
