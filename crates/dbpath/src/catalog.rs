//! The files through which a server finds the tables: its catalog, the sizes of collections, and the metadata of WiredTiger.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};

use bson::{RawArrayBuf, RawDocumentBuf, cstr, rawdoc};
use headwater_oplog::raw::{self, Element, Writer, kind};

use crate::collection::Stored;
use crate::definition::{Definition, binary, field};
use crate::error::Result;
use crate::index::{IndexKeyError, Multikey, Spec};
use crate::report::{Builder, UnwrittenIndex, Written};
use crate::seed::{Builds, build_id};
use crate::table::{Compressor, Finished, Layout, Table, metadata, pack};
use crate::writer::DirectoryContext;

/// The file with the indexes that were not written: a [`Definition`] for each collection. Servers ignore it. It also has those
/// that the members build, since a server forgets all indexes of a build that fails.
pub const PENDING_INDEXES: &str = "headwater-indexes.bson";
/// The file with the search and vector indexes, in JSON.
pub const SEARCH_INDEXES: &str = "headwater-search-indexes.json";

/// An index as the catalog entry of its collection lists it.
struct ListedIndex<'a> {
    name: &'a [u8],
    /// The name of its table.
    ident: String,
    entry: RawDocumentBuf,
}

/// The catalog of a directory that is being written.
pub(crate) struct Catalog<'a> {
    context: &'a DirectoryContext<'a>,
    entries: Table,
    entry_bytes: u64,
    metadata: BufWriter<File>,
    tables: u64,
    /// Documents and bytes by ident, which is the name of a table. Without them, `count` answers 0.
    sizes: BTreeMap<String, (u64, u64)>,
    pending: Option<File>,
    pub builds: Builds,
    written: Written,
}

impl<'a> Catalog<'a> {
    pub fn begin(context: &'a DirectoryContext<'a>) -> Result<Self> {
        Ok(Catalog {
            context,
            entries: Table::create(context.claim, "_mdb_catalog", Layout::Records(Compressor::Snappy))?,
            entry_bytes: 0,
            metadata: BufWriter::new(context.claim.create("WiredTiger.backup")?),
            tables: 0,
            sizes: BTreeMap::new(),
            pending: None,
            builds: Builds::default(),
            written: Written::default(),
        })
    }

    /// Adds a table to the metadata. `is_logged` says whether WiredTiger journals its writes.
    fn register(&mut self, table: &Finished, is_logged: bool) -> Result<()> {
        self.tables += 1;
        self.written.file_bytes += table.file_bytes;
        let text = metadata(table, self.tables, is_logged, self.context.directory.ts().seconds());
        Ok(self.metadata.write_all(text.as_bytes())?)
    }

    /// Registers a collection with its indexes.
    pub fn add(&mut self, stored: Stored) -> Result<()> {
        let definition = &stored.definition;
        let is_seeded = self.context.directory.seed.is_some();
        // A member of a replica set recovers the other tables from its oplog.
        let is_logged = !is_seeded || definition.namespace.db == "local";
        let members_can_build = is_seeded && !self.context.options.builds_indexes && self.builds.has_room(stored.bytes);

        let mut listed = Vec::new();
        let mut building = Vec::new();
        let mut pending = Vec::new();
        for ((index, outcome), ident) in definition.indexes.iter().zip(stored.indexes).zip(&stored.index_idents) {
            let spec = Spec(index);
            if outcome.is_err() && !spec.is_on_id() {
                pending.push(index.clone());
            }
            let (table, entry) = match outcome {
                Ok((table, multikey)) => (table, index_entry(spec, &multikey, true)?),
                Err(error) => match self.delegate_index(definition, spec, &error, members_can_build) {
                    Builder::Members => {
                        // The catalog lists an unfinished build with an empty table, which each member restarts.
                        building.push(spec);
                        let mut entry = index_entry(spec, &spec.without_arrays(), false)?;
                        entry.append(cstr!("buildUUID"), build_id(definition));
                        let mut empty = Table::create(self.context.claim, ident, spec.layout())?;
                        (empty.finish()?, entry)
                    }
                    Builder::Command | Builder::Start | Builder::Nobody => continue,
                },
            };
            self.register(&table, is_logged)?;
            listed.push(ListedIndex {
                name: spec.name(),
                ident: table.ident,
                entry,
            });
        }

        self.builds.add(definition, &building, stored.bytes);
        self.add_pending(definition, pending)?;
        self.register(&stored.table, is_logged)?;

        let entry = collection_entry(definition, &stored.table.ident, listed)?;
        let mut key = Vec::new();
        self.sizes.insert(stored.table.ident, (stored.documents, stored.bytes));
        pack(&mut key, self.sizes.len() as u64);
        self.entries.push(&key, entry.as_bytes())?;
        self.entry_bytes += entry.as_bytes().len() as u64;

        let definitions = definition.indexes.iter().chain([&definition.options]);
        let versions = definitions.filter_map(|spec| field(spec, "collation.version")?.str());
        self.written.collation_versions.extend(versions.map(str::to_owned));
        if !definition.is_internal() {
            self.written.documents += stored.documents;
            self.written.bytes += stored.bytes;
        }
        Ok(())
    }

    /// Decides who builds an index that was not written, and reports it.
    fn delegate_index(
        &mut self,
        definition: &Definition,
        spec: Spec<'_>,
        error: &IndexKeyError,
        members_can_build: bool,
    ) -> Builder {
        let built_by = match error {
            _ if spec.is_on_id() => Builder::Start,
            IndexKeyError::Duplicate => Builder::Nobody,
            // The build may fail, and only a command would tell the user.
            IndexKeyError::Malformed => Builder::Command,
            _ if members_can_build && str::from_utf8(spec.name()).is_ok() => Builder::Members,
            _ => Builder::Command,
        };
        self.written.unwritten_indexes.push(UnwrittenIndex {
            namespace: definition.namespace.to_string(),
            name: String::from_utf8_lossy(spec.name()).into_owned(),
            unique: spec.is_unique(),
            reason: error.to_string(),
            built_by,
        });
        built_by
    }

    fn add_pending(&mut self, definition: &Definition, indexes: Vec<RawDocumentBuf>) -> Result<()> {
        if indexes.is_empty() {
            return Ok(());
        }
        let file = match &mut self.pending {
            Some(file) => file,
            none => none.insert(self.context.claim.create(PENDING_INDEXES)?),
        };
        let pending = Definition {
            indexes,
            ..definition.clone()
        };
        Ok(file.write_all(pending.encode().as_bytes())?)
    }

    pub fn finish(mut self) -> Result<Written> {
        let claim = self.context.claim;
        // Without this empty table, a server makes no checkpoint at its first start, and a crash then loses everything.
        let history = Table::create(claim, "WiredTigerHS", Layout::History)?.finish()?;
        let entries = self.entries.finish()?;

        self.sizes
            .insert(entries.ident.clone(), (self.sizes.len() as u64, self.entry_bytes));
        let mut sizes = Table::create(claim, "sizeStorer", Layout::Sizes)?;
        for (ident, (documents, bytes)) in &self.sizes {
            let size = rawdoc! { "numRecords": *documents as i64, "dataSize": *bytes as i64 };
            sizes.push(format!("table:{ident}").as_bytes(), size.as_bytes())?;
        }

        self.register(&history, false)?;
        self.register(&entries, self.context.directory.seed.is_none())?;
        self.register(&sizes.finish()?, true)?;
        self.metadata.flush()?;

        if let Some(text) = &self.context.directory.search_indexes {
            claim.create(SEARCH_INDEXES)?.write_all(text.as_bytes())?;
        }
        claim
            .create("WiredTiger")?
            .write_all(b"WiredTiger\nWiredTiger 11.2.0: (November 10, 2022)\n")?;
        Ok(self.written)
    }
}

/// A document with names that need not be UTF-8. Each field is its type, its name and its value.
fn build_document<'a>(fields: impl IntoIterator<Item = (u8, &'a [u8], Vec<u8>)>) -> Result<RawDocumentBuf> {
    let mut bytes = Vec::new();
    let writer = Writer::begin(&mut bytes);
    for (kind, name, value) in fields {
        let value = &value;
        raw::element(&mut bytes, Element { kind, name, value });
    }
    writer.end(&mut bytes)?;
    Ok(RawDocumentBuf::from_bytes(bytes)?)
}

fn index_entry(spec: Spec<'_>, multikey: &Multikey, is_ready: bool) -> Result<RawDocumentBuf> {
    let is_multikey = multikey.iter().flatten().any(|mark| *mark != 0);
    let mut entry = rawdoc! { "spec": spec.0.to_owned(), "ready": is_ready, "multikey": is_multikey };
    if spec.tracks_arrays() {
        let bson_binary = |marks: &[u8]| [&(marks.len() as u32).to_le_bytes()[..], &[0], marks].concat();
        let paths = spec
            .fields()
            .zip(multikey)
            .map(|(field, of_path)| (kind::BINARY, field.name, bson_binary(of_path)));
        entry.append(cstr!("multikeyPaths"), build_document(paths)?);
    }
    entry.append(cstr!("head"), 0_i64);
    entry.append(cstr!("backgroundSecondary"), false);
    Ok(entry)
}

/// The options in the order in which a server stores them. `checkMetadataConsistency` reports any other.
fn options(definition: &Definition) -> Result<RawDocumentBuf> {
    const ORDER: &str = "uuid capped size max autoIndexId changeStreamPreAndPostImages storageEngine indexOptionDefaults \
        validator validationLevel validationAction collation clusteredIndex expireAfterSeconds timeseries";
    let mut all = definition.options.clone();
    all.append(cstr!("uuid"), binary(definition.uuid));
    let mut all = raw::elements(all.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    all.sort_by_key(|option| {
        ORDER
            .split(' ')
            .take_while(|name| name.as_bytes() != option.name)
            .count()
    });
    build_document(
        all.iter()
            .map(|option| (option.kind, option.name, option.value.to_vec())),
    )
}

/// The document that describes a collection in `_mdb_catalog`.
fn collection_entry(definition: &Definition, ident: &str, indexes: Vec<ListedIndex<'_>>) -> Result<RawDocumentBuf> {
    let bson_string = |text: &str| [&(text.len() as u32 + 1).to_le_bytes(), text.as_bytes(), &[0]].concat();
    let idents = build_document(
        indexes
            .iter()
            .map(|index| (kind::STRING, index.name, bson_string(&index.ident))),
    )?;

    let indexes: RawArrayBuf = indexes.into_iter().map(|index| index.entry).collect();
    let name = definition.namespace.to_string();
    let options = options(definition)?;
    let mut description = rawdoc! { "ns": name.as_str(), "options": options, "indexes": indexes };
    if definition.has_option("timeseries") {
        // Not every server shows this mark. If it is set without need, some queries are slower; the other mistake loses results.
        description.append(cstr!("timeseriesBucketsMayHaveMixedSchemaData"), true);
    }
    Ok(rawdoc! { "md": description, "idxIdent": idents, "ns": name, "ident": ident })
}
