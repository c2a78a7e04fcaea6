//! The head itself: its collections, the interpreter of oplog entries, and the last entry applied.

mod count;
mod coverage;
mod derived;
mod doubts;
mod effects;
mod erasure;
mod fork;
mod jobs;
mod repairs;
mod sample;
mod stepwise;
#[cfg(test)]
mod tests;
mod trim;
mod unknown;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter, Optime, Ts};
use headwater_oplog::effect::Effect;
use headwater_oplog::entry::{self, Entry};
use headwater_oplog::interpret::{Interpreter, Lookahead};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::Record;
use headwater_oplog::version::SourceVersion;
use headwater_protocol::agent::CollectionMeta;
use headwater_store::blocks::Blocks;
use parking_lot::Mutex;

use crate::audit::{self, Audited, Sample};
use crate::build::Built;
use crate::catalog;
use crate::collection::{Collection, Definition, Tally};
use crate::error::{ApplyError, HeadError};
use crate::image::{self, Image};
use crate::live::{Counts, Live};
use crate::ranges::Ranges;
use crate::repair::Corrections;
use crate::scan::{self, Digest, Scan};
use crate::stack;
use crate::tree::Expected;

use doubts::UncertainDocuments;
use unknown::UnknownCollections;

pub use count::Count;
pub use coverage::NextPage;
pub use unknown::UnknownCollection;

/// Decides whether a head keeps the documents of a collection.
pub type Keep = Box<dyn Fn(CollectionUuid, &Namespace) -> bool + Send + Sync>;

/// Decides whether users empty a collection on purpose.
pub type Purges = Box<dyn Fn(&Namespace) -> bool + Send + Sync>;

/// The present copy of a replica set, at one optime.
///
/// Applying an entry is synchronous and reads only memory. Everything slow is a job: the head hands it out, it runs
/// beside the head, and its result is handed back. If the result no longer fits the head by then, it is dropped.
///
/// Sources with a feature compatibility below 5.0 do not log which documents a full capped collection loses.
/// [`Head::trim_capped`] removes them here.
pub struct Head {
    blocks: Arc<dyn Blocks>,
    /// As reported by the source or, after an upgrade, as its feature compatibility shows.
    source_version: String,
    interpreter: Interpreter,
    /// See [`Begin::begin_applying`].
    begin_applying: Optime,
    applied: Optime,
    /// See [`Image::consistent_from`].
    consistent_from: Option<Optime>,
    collections: BTreeMap<CollectionUuid, Collection>,
    /// See [`Head::filter`].
    filter: NamespaceFilter,
    /// Whether any collection was partial since the head was opened. Otherwise no change needs to look for that.
    had_partial: bool,
    /// See [`Head::take_coverage_change`].
    coverage_change: Counts,
    /// `None`: documents of all collections are kept. See [`Head::open_part`].
    keep_documents: Option<Keep>,
    /// `None`: all documents are changed. See [`Head::follow_only`].
    followed: Option<BTreeSet<DocumentKey>>,
    /// Counts of users' data; see [`Head::live`].
    live: Live,
    /// See [`Head::is_derived`].
    derived: BTreeSet<CollectionUuid>,
    /// See [`Image::notes`].
    notes: Option<String>,
    erasure: erasure::Turns,
    /// Which collections users empty on purpose; see [`Head::expect_purges`].
    purges: Option<Purges>,
    /// The memory of all tables together; see [`Head::memtable_bytes`].
    memory: usize,
    /// The last generation that was given to a collection.
    last_generation: u64,
    /// Whether an entry failed half-way; see [`HeadError::Broken`].
    broken: bool,
    /// See [`Head::count_for_images`].
    stores_amounts: bool,
    /// Collections that entries changed and that are not here; see [`Head::take_unknown`].
    unknown: UnknownCollections,
    /// See [`Head::take_unknown_options`].
    unknown_options: BTreeSet<String>,
    /// See [`Head::take_doubtful`].
    doubts: UncertainDocuments,
    /// The repair that follows the entries; see [`Head::begin_repair`].
    repair: Weak<Mutex<Corrections>>,
    /// The effects of the current entry. The vector is kept to reuse its allocation.
    effects: Vec<Effect>,
}

/// Where the oplog of a head begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begin {
    /// The tail starts with the first entry after this one.
    pub tail_after: Optime,
    /// Entries up to here are in the data that the scan reads. Of these, only transactions that commit later still
    /// matter.
    pub begin_applying: Optime,
}

impl Head {
    /// A head without collections. They come from an initial sync, by [`Head::add_collection`], or from the oplog.
    pub fn new(blocks: Arc<dyn Blocks>, source_version: &str, begin: Begin) -> Result<Head, HeadError> {
        let version: SourceVersion = source_version.parse()?;
        Ok(Head {
            blocks,
            source_version: source_version.to_owned(),
            interpreter: Interpreter::new(version),
            begin_applying: begin.begin_applying,
            applied: begin.tail_after,
            consistent_from: None,
            collections: BTreeMap::new(),
            filter: NamespaceFilter::default(),
            had_partial: false,
            coverage_change: Counts::default(),
            keep_documents: None,
            followed: None,
            live: Live::default(),
            derived: BTreeSet::new(),
            notes: None,
            erasure: erasure::Turns::default(),
            purges: None,
            memory: 0,
            last_generation: 0,
            broken: false,
            stores_amounts: false,
            unknown: UnknownCollections::default(),
            unknown_options: BTreeSet::new(),
            doubts: UncertainDocuments::default(),
            repair: Weak::new(),
            effects: Vec::new(),
        })
    }

    /// Opens the head of an image; the next entry to apply is the first after `image.applied`.
    pub async fn open(blocks: Arc<dyn Blocks>, image: Image) -> Result<Head, HeadError> {
        Head::open_with(blocks, image, None).await
    }

    /// Opens a head that keeps the documents of some collections only. Of the others it has the definitions and the
    /// number of documents; their documents cannot be read, and no image can be made of this head.
    pub async fn open_part(blocks: Arc<dyn Blocks>, image: Image, keep: Keep) -> Result<Head, HeadError> {
        Head::open_with(blocks, image, Some(keep)).await
    }

    async fn open_with(blocks: Arc<dyn Blocks>, image: Image, keep: Option<Keep>) -> Result<Head, HeadError> {
        let begin = Begin {
            tail_after: image.applied,
            begin_applying: image.begin_applying,
        };
        let mut head = Head::new(blocks, &image.source_version, begin)?;
        head.consistent_from = image.consistent_from;
        head.keep_documents = keep;
        head.filter = image.filter;

        for definition in catalog::read(&head.blocks, image.catalog.as_ref()).await? {
            head.insert(definition);
        }
        head.derived = image.derived;
        head.notes = image.notes;
        head.erasure = erasure::Turns::done_until(image.erased_until_ms);
        let open_entries = image::read_entries(&head.blocks, image.open_transactions.as_ref()).await?;
        head.interpreter = Interpreter::resume(head.interpreter.version(), open_entries)?;

        let was_unlogged = !head.interpreter.source().logs_capped_overflow();
        head.learn_compatibility().await?;
        if was_unlogged && head.interpreter.source().logs_capped_overflow() {
            // Capped collections were not trimmed yet when the source was upgraded.
            head.save_untrimmed_states();
        }
        Ok(head)
    }

    /// Adds a collection of an initial sync.
    pub fn add_collection(&mut self, meta: &CollectionMeta, built: Built) {
        self.insert(Definition {
            next_place: built.next_place,
            layers: built.layer.into_iter().collect(),
            ..Definition::empty(meta)
        });
    }

    /// Adds a collection, in place of any with its UUID, and decides whether its documents are kept, only counted or left out.
    fn insert(&mut self, definition: Definition) {
        let generation = self.new_generation();
        self.drop_collection(definition.uuid);

        let mut collection = Collection::new(definition, generation);
        if collection.is_partial || !self.filter.includes(collection.namespace()) {
            // An image keeps the layers of an unfinished copy only for the head that writes them.
            collection.clear(generation);
            collection.is_partial = true;
            self.had_partial = true;
        }
        let is_kept = |keep: &Keep| keep(collection.uuid(), collection.namespace());
        if !self.keep_documents.as_ref().is_none_or(is_kept) {
            collection.tally = Some(Tally::default());
        }

        collection.is_live = self.is_live(&collection);
        self.live.add(&collection);
        self.collections.insert(collection.uuid(), collection);
    }

    /// A collection gets a new *generation* when it is created or cleared. The results of jobs for an older one are dropped.
    fn new_generation(&mut self) -> u64 {
        self.last_generation += 1;
        self.last_generation
    }

    /// Removes a collection, for example one that was dropped while it was scanned.
    pub fn drop_collection(&mut self, collection: CollectionUuid) {
        if let Some(removed) = self.collections.remove(&collection) {
            self.memory -= removed.memory();
            self.live.remove(&removed);
        }
    }

    /// Whether a collection counts in [`Head::live`].
    fn is_live(&self, collection: &Collection) -> bool {
        let is_purged = |purges: &Purges| purges(collection.namespace());
        // MongoDB itself empties and drops the state collections of an encrypted collection when it compacts them.
        let is_state = collection.namespace().encrypted_owner().is_some();
        collection.is_user_collection()
            && !is_state
            && !collection.namespace().is_transient()
            && !collection.is_partial
            && !self.purges.as_ref().is_some_and(is_purged)
    }

    /// Counts of the users' data at the source, without collections that they empty on purpose.
    pub fn live(&self) -> &Live {
        &self.live
    }

    /// The notes of the image from which the head was opened.
    pub fn take_notes(&mut self) -> Option<String> {
        self.notes.take()
    }

    /// Sets the notes of the next images.
    pub fn set_notes(&mut self, notes: Option<String>) {
        self.notes = notes;
    }

    /// Whether the source can be read as it was at an earlier cluster time. Servers can from 5.0 on.
    pub fn source_reads_the_past(&self) -> bool {
        self.interpreter.source().logs_capped_overflow()
    }

    /// Whether the head may have documents of this collection that the source has removed without an entry; see
    /// [`Head::trim_capped`].
    pub fn awaits_trim(&self, collection: &Collection) -> bool {
        collection.is_capped()
            && (!self.interpreter.source().logs_capped_overflow() || !collection.untrimmed_states.is_empty())
    }

    /// The collections whose documents were changed since the last call, although the head does not have them. Such
    /// changes have no effect. If the source lists such a collection and a backup keeps it, the backup is incomplete.
    pub fn take_unknown(&mut self) -> BTreeMap<CollectionUuid, UnknownCollection> {
        self.unknown.take()
    }

    /// The unknown fields of `collMod` entries since the last call. They have no effect.
    pub fn take_unknown_options(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.unknown_options)
    }

    /// Sets which collections users empty on purpose. Their documents no longer count in [`Head::live`].
    pub fn expect_purges(&mut self, purges: Purges) {
        self.purges = Some(purges);
        self.live = Live::default();

        let mut collections = std::mem::take(&mut self.collections);
        for collection in collections.values_mut() {
            collection.is_live = self.is_live(collection);
            self.live.add(collection);
        }
        self.collections = collections;
    }

    /// Applies the next entry of the oplog. Entries at or before [`Head::applied`] are ignored, so a stream may begin
    /// early. A gap is not detected here.
    pub fn apply(&mut self, entry: Bytes) -> Result<Optime, ApplyError> {
        if self.broken {
            return Err(ApplyError::Broken);
        }

        // One pass reads position and fields. An entry that is skipped needs only its position.
        let parsed = Entry::read(&entry).ok().filter(|parsed| parsed.position.ts != Ts::ZERO);
        let at = match &parsed {
            Some(parsed) => parsed.position,
            None => entry::position(&entry).map_err(ApplyError::Unreadable)?,
        };

        if at.ts <= self.applied.ts {
            let is_same_incarnation = at.ts != self.applied.ts || at.term == self.applied.term;
            return if is_same_incarnation {
                Ok(at)
            } else {
                Err(ApplyError::OtherIncarnation {
                    applied: self.applied,
                    found: at,
                })
            };
        }

        if let Some(parsed) = &parsed {
            self.follow_filter(parsed)?;
        }
        if at.ts <= self.begin_applying.ts {
            // The scan has this entry's effects already. It matters only as a part of a transaction that commits later.
            self.interpreter.remember(&entry)?;
        } else {
            let before = self.interpreter.source();
            let mut effects = std::mem::take(&mut self.effects);
            let interpreted = match &parsed {
                Some(parsed) => self.interpreter.interpret_read(&entry, parsed, &mut effects),
                None => self.interpreter.interpret(&entry, &mut effects),
            };
            let applied = interpreted
                .map_err(ApplyError::from)
                .and_then(|_| self.apply_effects(at, &mut effects));
            effects.clear();
            self.effects = effects;
            applied?;
            self.follow_source(at, before)?;
        }

        self.applied = at;
        Ok(at)
    }

    /// What to look for in the entries after this cluster time, to know which of the transactions that are prepared now
    /// committed by then. The head must have applied everything up to `until`.
    pub fn lookahead(&self, until: Ts) -> Lookahead {
        self.interpreter.lookahead(until)
    }

    /// Applies commits early: their entries come after [`Head::applied`], but they belong to the checkpoint to be
    /// shown. When the head reaches these entries, they do nothing. Until then, [`Head::is_ahead`] is true.
    pub fn commit_early(&mut self, commits: &[Bytes]) -> Result<(), ApplyError> {
        if self.broken {
            return Err(ApplyError::Broken);
        }

        for entry in commits {
            let mut effects = Vec::new();
            self.interpreter.commit_early(entry, &mut effects)?;
            self.apply_effects(self.applied, &mut effects)?;
        }
        Ok(())
    }

    /// Whether commits were applied before their entries were reached. The head then shows a time after
    /// [`Head::applied`].
    pub fn is_ahead(&self) -> bool {
        self.interpreter.is_ahead()
    }

    /// The last entry applied.
    pub fn applied(&self) -> Optime {
        self.applied
    }

    /// The oldest entry of an undecided transaction, or the last entry applied.
    pub fn replay_from(&self) -> Optime {
        self.interpreter.oldest_open().unwrap_or(self.applied)
    }

    /// Sets the optime from which images are consistent; see [`Image::consistent_from`].
    pub fn set_consistent_from(&mut self, at: Optime) {
        self.consistent_from = Some(at);
    }

    /// About how many bytes of memory [`Head::begin_flush`] could free: active and frozen tables.
    pub fn memtable_bytes(&self) -> usize {
        self.memory
    }

    /// All collections, by UUID.
    pub fn collections(&self) -> impl Iterator<Item = &Collection> {
        self.collections.values()
    }

    /// One collection.
    pub fn collection(&self, uuid: CollectionUuid) -> Option<&Collection> {
        self.collections.get(&uuid)
    }

    /// A collection whose documents can be read.
    fn readable(&self, uuid: CollectionUuid) -> Result<&Collection, HeadError> {
        let collection = self.collections.get(&uuid).ok_or(HeadError::UnknownCollection(uuid))?;
        if collection.is_partial {
            return Err(HeadError::Partial(collection.namespace().clone()));
        }
        if !collection.keeps_documents() {
            return Err(HeadError::OnlyCounted(collection.namespace().clone()));
        }
        Ok(collection)
    }

    /// Reads the present state of a collection, in the order of keys, starting at `from`.
    pub fn scan(&self, uuid: CollectionUuid, from: Option<DocumentKey>) -> Result<Scan, HeadError> {
        Ok(Scan::new(&self.blocks, self.readable(uuid)?, from, Expected::Some))
    }

    /// Like [`Head::scan`], for a caller that reads to the end, so that many blocks are requested from the start.
    pub fn scan_to_end(&self, uuid: CollectionUuid, from: Option<DocumentKey>) -> Result<Scan, HeadError> {
        Ok(Scan::new(&self.blocks, self.readable(uuid)?, from, Expected::All))
    }

    /// Like [`Head::scan`], but in ranges of about so many bytes, which can be decoded on any thread.
    pub fn ranges(&self, uuid: CollectionUuid, from: Option<DocumentKey>, bytes: u64) -> Result<Ranges, HeadError> {
        Ok(Ranges::new(&self.blocks, self.readable(uuid)?, from, bytes))
    }

    /// Counts and hashes a collection.
    pub async fn digest(&self, uuid: CollectionUuid) -> Result<Digest, HeadError> {
        self.scan(uuid, None)?.digest().await
    }

    /// Verifies that the collection's layers are complete in the blockstore: reads every interior node, checks that
    /// every leaf exists, and reads a sample of the leaves. Tables in memory are not checked.
    pub async fn audit(&self, uuid: CollectionUuid, sample: Sample) -> Result<Audited, HeadError> {
        let mut audited = Audited::default();
        for layer in self.readable(uuid)?.layers() {
            audited += audit::audit_layer(&self.blocks, layer, sample).await?;
        }
        Ok(audited)
    }

    /// One document.
    pub async fn get(&self, uuid: CollectionUuid, key: &DocumentKey) -> Result<Option<Bytes>, HeadError> {
        scan::document(&self.blocks, self.readable(uuid)?, key).await
    }

    /// Stores a missing or doubtful document that was fetched from the source. Returns whether it was needed.
    ///
    /// Newer oplog entries win: changes since the compaction that reported it missing are applied to it, and a later
    /// document or delete replaces it. The head is consistent once it has applied `observed`, the last entry that the
    /// document may contain. If the collection was dropped, there is nothing to do.
    pub async fn put_document(
        &mut self,
        uuid: CollectionUuid,
        doc: Bytes,
        observed: Optime,
    ) -> Result<bool, HeadError> {
        let key = DocumentKey::of_document(&doc).map_err(|error| HeadError::document(uuid, error))?;
        let Some(collection) = self.collections.get_mut(&uuid) else {
            return Ok(false);
        };

        let pending = match scan::record_of(&self.blocks, collection, &key).await? {
            Some(Record::Document { .. }) if self.doubts.take_requested(uuid, &key) => None,
            Some(Record::Document { .. } | Record::Deleted) => return Ok(false),
            pending => pending,
        };
        self.doubts.record_fetch(uuid, key.clone(), observed);

        let mut record = Record::Document {
            doc,
            place: collection.take_place(),
        };
        if let Some(changes) = pending {
            record = stack::compose(uuid, &key.0, record, changes)?;
        }

        let put = collection.put(key.0.clone(), record, None);
        let grown = put.map_err(|error| HeadError::change(uuid, &key.0, error))?;
        self.memory = self.memory.saturating_add_signed(grown);
        Ok(true)
    }
}
