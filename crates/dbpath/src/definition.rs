//! A collection as the catalog of a server describes it.

use bson::spec::BinarySubtype;
use bson::{Binary, RawArrayBuf, RawDocument, RawDocumentBuf, rawdoc};
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::raw::{self, BsonError, Element};

use crate::error::Result;

/// A collection. Its definitions stay raw, since servers accept text that is not UTF-8.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    /// Its name; for a time series, that of the buckets.
    pub namespace: Namespace,
    /// Its UUID.
    pub uuid: CollectionUuid,
    /// Its options, as `listCollections` shows them.
    pub options: RawDocumentBuf,
    /// Its indexes, as `listIndexes` shows them, without a clustered one.
    pub indexes: Vec<RawDocumentBuf>,
}

impl Definition {
    /// A collection without options that is made for the directory. Its UUID follows from its name and `salt`.
    pub fn generated(db: &str, collection: &str, salt: &[u8]) -> Definition {
        let namespace = Namespace::new(db, collection);
        Definition {
            uuid: derived_uuid(&namespace.to_string(), salt),
            namespace,
            options: RawDocumentBuf::new(),
            indexes: vec![rawdoc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" }],
        }
    }

    pub(crate) fn encode(&self) -> RawDocumentBuf {
        let indexes: RawArrayBuf = self.indexes.iter().cloned().collect();
        rawdoc! {
            "ns": self.namespace.to_string(), "uuid": binary(self.uuid), "options": self.options.clone(), "indexes": indexes,
        }
    }

    /// Reads a definition of a stream, or of the file [`crate::PENDING_INDEXES`].
    pub fn decode(bytes: &[u8]) -> Result<Definition> {
        let document = RawDocument::from_bytes(bytes)?;
        let uuid = raw::find(bytes, "uuid")?.and_then(|uuid| uuid.uuid());
        let mut indexes = Vec::new();
        for index in raw::elements(document.get_array("indexes")?.as_bytes()) {
            indexes.push(RawDocumentBuf::from_bytes(index?.value.to_vec())?);
        }
        Ok(Definition {
            namespace: Namespace::parse(document.get_str("ns")?).ok_or(BsonError::NoField("ns"))?,
            uuid: CollectionUuid(uuid.ok_or(BsonError::NoField("uuid"))?),
            options: document.get_document("options")?.to_owned(),
            indexes,
        })
    }

    /// Whether the order of its documents is part of the data.
    pub fn is_capped(&self) -> bool {
        field(&self.options, "capped").is_some_and(|capped| capped.is_true())
    }

    pub(crate) fn has_option(&self, name: &str) -> bool {
        field(&self.options, name).is_some()
    }

    pub(crate) fn is_oplog(&self) -> bool {
        self.namespace.db == "local" && self.namespace.coll == "oplog.rs"
    }

    /// Whether users do not count its documents as theirs.
    pub fn is_internal(&self) -> bool {
        let Namespace { db, coll } = &self.namespace;
        matches!(db.as_str(), "local" | "config") || matches!(coll.as_str(), "system.version" | "system.views")
    }
}

/// The value at a dotted path of options or of an index.
pub(crate) fn field<'a>(document: &'a RawDocument, path: &str) -> Option<Element<'a>> {
    let mut names = path.split('.');
    let first = raw::find(document.as_bytes(), names.next()?).ok()??;
    names.try_fold(first, |outer, name| raw::find(outer.document()?, name).ok()?)
}

/// Whether options or an index compare text by other rules than its bytes.
pub(crate) fn is_collated(document: &RawDocument) -> bool {
    field(document, "collation.locale").is_some_and(|locale| locale.str() != Some("simple"))
}

/// Bytes that look random, and that every machine finds again from the same arguments.
pub fn derived_id<const N: usize>(purpose: &str, salt: &[u8]) -> [u8; N] {
    let mut id = [0; N];
    let mut hasher = blake3::Hasher::new();
    hasher.update(purpose.as_bytes()).update(&[0]).update(salt);
    hasher.finalize_xof().fill(&mut id);
    id
}

/// A UUID of version 4, as servers make them.
pub(crate) fn derived_uuid(purpose: &str, salt: &[u8]) -> CollectionUuid {
    let mut uuid: [u8; 16] = derived_id(purpose, salt);
    uuid[6] = uuid[6] & 0x0f | 0x40;
    uuid[8] = uuid[8] & 0x3f | 0x80;
    CollectionUuid(uuid)
}

pub(crate) fn binary(uuid: CollectionUuid) -> Binary {
    Binary {
        subtype: BinarySubtype::Uuid,
        bytes: uuid.0.to_vec(),
    }
}
