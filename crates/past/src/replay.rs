//! The changes in a stretch of oplog, one by one, as users made them: transactions when they commit, collections by the
//! names that they had then, and with a mark on what a migration between shards wrote.
//!
//! Begin with [`Replay::next`]. It drains three levels, and refills each from the one before:
//!
//! ```text
//! slice of the oplog -> entries -> effects (a transaction has many) -> at most one event for each
//! ```
//!
//! Effects name collections by UUID. So the replay keeps a head, to which it applies the changes of definitions, and which gives
//! the names and options at each moment. The head gets changes of documents only for the one key that is followed, if any.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use headwater_head::{Collection, Count, Head};
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter, Optime, Ts};
use headwater_oplog::collection::index_name;
use headwater_oplog::effect::Effect;
use headwater_oplog::entry::{Batch, Entry, Op};
use headwater_oplog::interpret::Interpreter;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_oplog::record::{CappedOrder, Record};
use headwater_point_in_time::definitions;
use headwater_point_in_time::expiry::Expiry;
use headwater_point_in_time::materialize::{PointInTimeData, described, limit_memtable};
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::routing::history::Watched;
use headwater_point_in_time::routing::operations;
use headwater_point_in_time::source::PointInTimeCollection;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;
use headwater_store::oplog_store::{Entries, OplogReader, SliceEntries};

use super::dropped_databases::{DroppedDatabase, DroppedDatabases};
use super::errors::unreadable;
use super::lines::Lines;
use super::meter::Meter;
use super::renames::Renames;

/// The documents whose contents a replay follows. It follows them in every collection, since any may be renamed to a
/// name that is searched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Follow {
    /// None: events have no documents.
    Nothing,
    /// Those with this key; changes of other documents are no events.
    Key(DocumentKey),
}

/// What a replay looks for.
#[derive(Clone, Debug)]
pub struct Interest {
    /// The collections.
    pub namespaces: Namespaces,
    /// The operations; empty for all.
    pub operations: Vec<Operation>,
    /// The documents.
    pub follow: Follow,
}

impl Interest {
    /// Every change, without documents.
    pub fn everything() -> Interest {
        Interest {
            namespaces: Namespaces::All,
            operations: Vec::new(),
            follow: Follow::Nothing,
        }
    }
}

/// The session of a retryable write or of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// `lsid.id`.
    pub session: u128,
    /// `txnNumber`, which for an internal transaction is mixed with the rest of its `lsid`.
    pub number: i64,
    /// Whether it is a transaction.
    pub is_transaction: bool,
}

impl Origin {
    fn of(entry: &Entry<'_>) -> Option<Origin> {
        let field = |name| raw::find(entry.lsid?, name).ok()?;
        // A router runs some single writes as transactions of its own. They have the client's session, and may all have
        // one number.
        let internal = field("txnUUID").and_then(|id| id.uuid()).map_or(0, |id| {
            let outer = field("txnNumber").and_then(|number| number.number());
            (u128::from_be_bytes(id) as i64).wrapping_add(outer.unwrap_or_default() << 32)
        });
        Some(Origin {
            session: u128::from_be_bytes(field("id")?.uuid()?),
            number: entry.txn_number?.wrapping_add(internal) & i64::MAX,
            is_transaction: entry.op == Op::Command && entry.batch == Batch::Unmarked,
        })
    }

    /// What all changes of one transaction share.
    pub(super) fn id(self) -> (u128, i64) {
        (self.session, self.number)
    }
}

/// What a change does.
#[derive(Clone, Debug)]
pub enum Detail {
    /// It changes a document. The record keeps its oplog slice in memory.
    Document(DocumentKey, Record),
    /// It changes a collection.
    Definition(Box<Redefined>),
}

/// A change of a collection.
#[derive(Clone, Debug)]
pub struct Redefined {
    /// The collection before, if it existed and its definition can be read.
    pub before: Option<PointInTimeCollection>,
    /// The names of the indexes that are created or dropped.
    pub indexes: Vec<String>,
    /// Whether it sets the time after which the server deletes documents.
    pub sets_expiry: bool,
}

/// One change.
#[derive(Clone, Debug)]
pub struct Event {
    /// The first instant that shows it.
    pub at: Ts,
    /// When it was made within the second of `at`, by the clock of its server.
    pub millisecond: u16,
    /// Its kind.
    pub operation: Operation,
    /// Its collection.
    pub namespace: Namespace,
    /// The new name, after a rename.
    pub renamed_to: Option<Namespace>,
    /// The UUID of its collection.
    pub collection: CollectionUuid,
    /// Its session, if the oplog has one.
    pub origin: Option<Origin>,
    /// Whether a migration wrote it, so that users see no change.
    pub is_migration: bool,
    /// What it does.
    pub detail: Detail,
    /// The document afterwards, if it is followed.
    pub after: Option<Bytes>,
}

impl Event {
    /// Whether its collection has one of these names, before or afterwards.
    pub fn is_in(&self, names: &Namespaces) -> bool {
        names.contains(&self.namespace) || self.renamed_to.as_ref().is_some_and(|to| names.contains(to))
    }

    /// Whether it looks like the deletions that the server makes by itself, for a TTL index or a capped collection.
    pub(super) fn may_be_automatic_deletion(&self) -> bool {
        self.operation == Operation::Delete && self.origin.is_none() && !self.is_migration
    }

    pub(super) fn redefined(&self) -> Option<&Redefined> {
        match &self.detail {
            Detail::Definition(redefined) => Some(redefined),
            Detail::Document(..) => None,
        }
    }

    /// Whether it changes the definition of a collection that a command such as `$out` is building.
    pub(super) fn changes_temporary_collection(&self) -> bool {
        let before = self.redefined().and_then(|redefined| redefined.before.as_ref());
        before.is_some_and(PointInTimeCollection::is_temporary)
    }
}

/// Actions that take several oplog entries. Each of those entries is an [`Event`] too.
#[derive(Clone, Debug, Default)]
pub struct Actions {
    /// The databases that were dropped.
    pub dropped_databases: Vec<DroppedDatabase>,
    /// In a cluster, an instant that shows a rename, by the instant of its event.
    pub ends_of_renames: BTreeMap<Ts, Ts>,
}

impl Actions {
    pub(super) fn extend(&mut self, other: Actions) {
        self.dropped_databases.extend(other.dropped_databases);
        self.ends_of_renames.extend(other.ends_of_renames);
    }
}

/// A replay of one replica set.
pub struct Replay<'a> {
    interest: &'a Interest,
    meter: &'a Meter,
    head: Head,
    interpreter: Interpreter,
    entries: Entries,
    until: Ts,
    /// The entries of the current slice that are not read yet.
    unread: SliceEntries,
    /// The current entry.
    position: Optime,
    /// The instant that shows the current entry.
    visible_at: Ts,
    /// This and the next two fields describe the current entry; see those of [`Event`].
    millisecond: u16,
    origin: Option<Origin>,
    is_migration: bool,
    /// The effects of the current entry that are not applied yet.
    effects: VecDeque<Effect>,
    /// With `renames`, this collects the [`Actions`].
    databases: DroppedDatabases,
    renames: Renames,
    /// The dropped collections whose documents the backup lacked.
    dropped_partial: BTreeSet<CollectionUuid>,
    /// Gets a warning for each filter that has left changes out.
    out: &'a Lines,
    /// Warnings are only about these collections.
    warns_of: &'a Namespaces,
    /// Warnings are only about changes after this position.
    warns_after: Ts,
    /// The filter that was last warned of.
    warned_filter: Option<NamespaceFilter>,
}

impl<'a> Replay<'a> {
    /// Replays the entries after `start`, which must have the documents that are followed. `reader` begins there.
    pub fn new(
        start: PointInTimeData,
        reader: OplogReader,
        until: Ts,
        interest: &'a Interest,
        meter: &'a Meter,
        out: &'a Lines,
    ) -> Self {
        let head = start.into_head();
        Replay {
            interest,
            meter,
            interpreter: head.interpreter(),
            entries: reader.entries(head.applied().ts, until),
            until,
            unread: SliceEntries::default(),
            position: head.applied(),
            visible_at: Ts::ZERO,
            millisecond: 0,
            origin: None,
            is_migration: false,
            effects: VecDeque::new(),
            databases: DroppedDatabases::default(),
            renames: Renames::default(),
            dropped_partial: BTreeSet::new(),
            out,
            warns_of: &interest.namespaces,
            warns_after: Ts::ZERO,
            warned_filter: None,
            head,
        }
    }

    /// Narrows the warnings of changes that a filter has left out.
    pub fn warn_only_of(&mut self, names: &'a Namespaces, after: Ts) {
        self.warns_of = names;
        self.warns_after = after;
    }

    /// About how many documents each collection has where the replay begins.
    pub(crate) fn sizes(&self) -> Vec<(Namespace, u64)> {
        let size = |found: &Collection| self.head.estimate_documents(found.uuid()).unwrap_or_default();
        let all = self.head.collections();
        all.map(|found| (found.namespace().clone(), size(found))).collect()
    }

    /// Whether a collection is capped, after the last event.
    pub(crate) fn is_capped(&self, uuid: CollectionUuid) -> bool {
        self.head.collection(uuid).is_some_and(Collection::is_capped)
    }

    /// Whether the documents of a collection can expire, after the last event.
    pub(crate) fn expires(&self, uuid: CollectionUuid) -> bool {
        let found = self.head.collection(uuid);
        found.is_some_and(|found| has_expiry(found.options()) || found.indexes().iter().any(|spec| has_expiry(spec)))
    }

    /// The rule by which the documents of a collection expire, after the last event.
    pub(crate) fn expiry(&self, uuid: CollectionUuid) -> Expiry {
        let found = self.head.collection(uuid);
        found
            .map(|found| Expiry::of(found.options(), found.indexes()))
            .unwrap_or_default()
    }

    /// The next change of interest.
    pub async fn next(&mut self) -> Result<Option<Event>, RequestError> {
        loop {
            tokio::task::coop::consume_budget().await;
            while let Some(effect) = self.effects.pop_front() {
                if let Some(event) = self.apply(effect).await? {
                    return Ok(Some(event));
                }
            }
            match self.unread.next() {
                Some(entry) => self.read_entry(&entry)?,
                None if self.read_slice().await? => {}
                None => return Ok(None),
            }
        }
    }

    /// Whether the filter of the backup leaves the collection of the last event out, under each of its names.
    pub fn excludes(&self, event: &Event) -> bool {
        let mut names = event.renamed_to.iter().chain([&event.namespace]);
        !names.any(|name| self.head.filter().includes(name))
    }

    /// Whether the backup has lacked the documents of a collection at any time so far.
    pub fn lacks(&self, uuid: CollectionUuid) -> bool {
        self.dropped_partial.contains(&uuid) || self.head.collection(uuid).is_some_and(Collection::is_partial)
    }

    /// The actions among the entries that took several of them.
    pub fn into_actions(self) -> Actions {
        Actions {
            dropped_databases: self.databases.found,
            ends_of_renames: self.renames.ends,
        }
    }

    /// A document that is followed, as the last event left it.
    pub async fn document(&mut self, name: &Namespace, key: &DocumentKey) -> Result<Option<Bytes>, RequestError> {
        let found = self.head.collections().find(|found| found.namespace() == name);
        match found.map(Collection::uuid) {
            Some(uuid) => self.get(uuid, Some(key)).await,
            None => Ok(None),
        }
    }

    /// A document of the head; `None` without a key.
    async fn get(&mut self, uuid: CollectionUuid, key: Option<&DocumentKey>) -> Result<Option<Bytes>, RequestError> {
        let Some(key) = key else { return Ok(None) };
        self.head.get(uuid, key).await.map_err(unreadable)
    }

    /// Returns whether there is another slice.
    async fn read_slice(&mut self) -> Result<bool, RequestError> {
        limit_memtable(&mut self.head).await.map_err(unreadable)?;
        let Some(slice) = self.entries.next().await? else {
            return match self.entries.early_end() {
                Some(tip) => Err(RequestError::internal(format!(
                    "the stored oplog ends at {tip}, before {}",
                    self.until
                ))),
                None => Ok(false),
            };
        };

        self.meter.add(slice.bytes() as u64).await;
        self.unread = slice;
        Ok(true)
    }

    /// Makes an entry the current one, and queues its effects.
    fn read_entry(&mut self, bytes: &Bytes) -> Result<(), RequestError> {
        let entry = Entry::read(bytes).map_err(RequestError::internal)?;
        self.position = entry.position;
        self.visible_at = commit_time(&entry).unwrap_or(entry.position.ts);
        self.millisecond = millisecond(bytes, self.visible_at).unwrap_or_default();
        self.origin = Origin::of(&entry);
        self.is_migration = entry.from_migrate;

        if entry.op == Op::Command && entry.command().is_ok_and(|command| command.name == b"dropDatabase") {
            let name = String::from_utf8_lossy(entry.ns);
            self.databases.end(name.trim_end_matches(".$cmd"), entry.position.ts);
        }
        self.head.follow_filter(&entry).map_err(RequestError::internal)?;

        let mut effects = Vec::new();
        self.interpreter
            .interpret(bytes, &mut effects)
            .map_err(RequestError::internal)?;
        for effect in effects {
            // A collection that a rename replaces is lost like a dropped one.
            if let Effect::Rename {
                collection,
                drop_target: Some(target),
                ..
            } = &effect
                && target != collection
            {
                self.effects.push_back(Effect::Drop { collection: *target });
            }
            self.effects.push_back(effect);
        }
        Ok(())
    }

    /// Returns the event of an effect, if it is of interest. The head gets only changes of definitions and of followed documents.
    async fn apply(&mut self, effect: Effect) -> Result<Option<Event>, RequestError> {
        let (operation, uuid, key) = classify(&effect);
        let drops_partial = operation == Operation::Drop && self.lacks(uuid);
        if drops_partial || matches!(effect, Effect::Omitted { .. }) {
            self.warn_of_omission(uuid).await?;
        }
        self.follow_actions(uuid, &effect);
        if drops_partial {
            self.dropped_partial.insert(uuid);
        }

        // Changes of documents that are not followed never reach the head.
        match (&self.interest.follow, key) {
            (Follow::Nothing, Some(_)) => return Ok(self.event(operation, uuid, &effect)),
            (Follow::Key(wanted), Some(key)) if key != wanted => return Ok(None),
            _ => {}
        }

        let event = self.event(operation, uuid, &effect);
        // Only an event needs the document afterwards, so without one the key is dropped and nothing is read.
        let key = if event.is_some() { key.cloned() } else { None };
        let before = self.get(uuid, key.as_ref()).await?;
        let after = match &effect {
            Effect::Put { doc, .. } if key.is_some() => Some(doc.clone()),
            Effect::Change { change, .. } if key.is_some() => {
                let old = before.as_ref().or(change.upsert.as_ref());
                old.map(|old| change.apply(old))
                    .transpose()
                    .map_err(RequestError::internal)?
            }
            _ => None,
        };

        self.head
            .apply_one(self.position, effect)
            .map_err(RequestError::internal)?;
        Ok(event.map(|event| Event { after, ..event }))
    }

    /// Warns that the backup lacks changes of a collection, unless the last warning was about the same filter.
    async fn warn_of_omission(&mut self, uuid: CollectionUuid) -> Result<(), RequestError> {
        let is_wanted = self
            .head
            .collection(uuid)
            .is_some_and(|found| self.warns_of.contains(found.namespace()) && self.position.ts > self.warns_after);
        if !is_wanted || self.warned_filter.as_ref() == Some(self.head.filter()) {
            return Ok(());
        }

        let filter = self.warned_filter.insert(self.head.filter().clone());
        let reason = match self.head.collection(uuid).map(Collection::namespace) {
            Some(name) if name.is_optional() => format!("the agent was not allowed to read {name}"),
            _ => format!("the filter of the backup kept {filter}"),
        };
        self.out
            .warn(format!("some changed documents are not known, since {reason}"))
            .await
    }

    /// Tracks the [`Actions`]. A shard records each operation that it coordinates as a document, which it deletes at the end.
    fn follow_actions(&mut self, uuid: CollectionUuid, effect: &Effect) {
        let at = self.position.ts;
        let is_operation = |name| Watched::of(name) == Some(Watched::Operations);
        let database = || self.head.collection(uuid).map(|found| &found.namespace().db);

        match effect {
            Effect::Put {
                named,
                doc,
                inserted: true,
                ..
            } if is_operation(named) => {
                let Some(operation) = definitions::decode(doc)
                    .ok()
                    .as_ref()
                    .and_then(operations::Operation::of)
                else {
                    return;
                };
                if let Some(db) = operation.database_to_drop() {
                    self.databases.begin(db, at);
                }
                self.renames.begin(operation);
            }
            Effect::Delete { named, key, .. } if is_operation(named) => self.renames.end(key, at),
            Effect::Drop { .. } => {
                if let Some(db) = database() {
                    self.databases.drop_collection(db, at);
                }
            }
            Effect::Create { namespace, .. } => self.databases.write(&namespace.db),
            Effect::Rename { to, .. } => {
                self.databases.write(&to.db);
                self.renames.rename(to, at);
            }
            _ if self.databases.is_waiting() => {
                if let Some(db) = database() {
                    self.databases.write(db);
                }
            }
            _ => {}
        }
    }

    /// The event of an effect that is not applied yet, if it is of interest.
    fn event(&self, operation: Operation, uuid: CollectionUuid, effect: &Effect) -> Option<Event> {
        let Interest {
            namespaces, operations, ..
        } = self.interest;
        let (namespace, renamed_to) = match effect {
            Effect::Omitted { .. } => return None,
            Effect::Create { namespace, .. } => (namespace, None),
            Effect::Rename { to, .. } => (self.head.collection(uuid)?.namespace(), Some(to)),
            _ => (self.head.collection(uuid)?.namespace(), None),
        };

        let is_wanted_operation = operations.is_empty() || operations.contains(&operation);
        let is_wanted_name = || namespaces.contains(namespace) || renamed_to.is_some_and(|to| namespaces.contains(to));
        if !is_wanted_operation || !is_wanted_name() {
            return None;
        }

        Some(Event {
            at: self.visible_at,
            millisecond: self.millisecond,
            operation,
            namespace: namespace.clone(),
            renamed_to: renamed_to.cloned(),
            collection: uuid,
            origin: self.origin,
            is_migration: self.is_migration,
            detail: self.detail(uuid, effect),
            after: None,
        })
    }

    fn detail(&self, uuid: CollectionUuid, effect: &Effect) -> Detail {
        let indexes = match effect {
            Effect::Put { key, doc, .. } => {
                let record = Record::Document {
                    doc: doc.clone(),
                    place: CappedOrder::None,
                };
                return Detail::Document(key.clone(), record);
            }
            Effect::Change { key, change, .. } => {
                return Detail::Document(key.clone(), Record::Changes(vec![change.clone()]));
            }
            Effect::Delete { key, .. } => return Detail::Document(key.clone(), Record::Deleted),
            Effect::CreateIndexes { specs, .. } => specs.iter().flat_map(|spec| index_name(spec)).collect(),
            Effect::DropIndex { name, .. } => vec![&name[..]],
            _ => Vec::new(),
        };

        Detail::Definition(Box::new(Redefined {
            sets_expiry: match effect {
                Effect::CreateIndexes { specs, .. } => specs.iter().any(|spec| has_expiry(spec)),
                Effect::CollMod { body, .. } => {
                    let index = raw::find(body, "index").ok().and_then(|index| index?.document());
                    has_expiry(body) || index.is_some_and(has_expiry)
                }
                _ => false,
            },
            before: self
                .head
                .collection(uuid)
                .and_then(|found| described(found, Count::default()).ok()),
            indexes: indexes
                .into_iter()
                .map(|name| String::from_utf8_lossy(name).into_owned())
                .collect(),
        }))
    }
}

fn has_expiry(spec: &[u8]) -> bool {
    matches!(raw::find(spec, "expireAfterSeconds"), Ok(Some(_)))
}

/// The millisecond of an entry within the second of a position. If the server's clock is elsewhere, the nearest one.
fn millisecond(entry: &[u8], at: Ts) -> Option<u16> {
    let wall = i64::from_le_bytes(raw::find(entry, "wall").ok()??.value.try_into().ok()?);
    Some(wall.saturating_sub(i64::from(at.seconds()) * 1000).clamp(0, 999) as u16)
}

/// The time at which a transaction over several shards commits on all of them. Its entries come later.
fn commit_time(entry: &Entry<'_>) -> Option<Ts> {
    if entry.op != Op::Command || entry.command().ok()?.name != b"commitTransaction" {
        return None;
    }
    raw::find(entry.o, "commitTimestamp").ok()??.timestamp().map(Ts)
}

fn classify(effect: &Effect) -> (Operation, CollectionUuid, Option<&DocumentKey>) {
    match effect {
        Effect::Put {
            collection,
            key,
            inserted: true,
            ..
        } => (Operation::Insert, *collection, Some(key)),
        Effect::Put { collection, key, .. } | Effect::Change { collection, key, .. } => {
            (Operation::Update, *collection, Some(key))
        }
        Effect::Delete { collection, key, .. } => (Operation::Delete, *collection, Some(key)),
        Effect::Create { collection, .. } => (Operation::Create, *collection, None),
        Effect::Drop { collection } | Effect::Clear { collection } => (Operation::Drop, *collection, None),
        Effect::Rename { collection, .. } => (Operation::Rename, *collection, None),
        Effect::CreateIndexes { collection, .. } => (Operation::CreateIndex, *collection, None),
        Effect::DropIndex { collection, .. } => (Operation::DropIndex, *collection, None),
        Effect::Omitted { collection, .. } => (Operation::Update, *collection, None),
        Effect::CollMod { collection, .. } | Effect::ConvertSeries { collection, .. } => {
            (Operation::Modify, *collection, None)
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::{Timestamp, Uuid, doc};

    use super::*;

    #[test]
    fn the_internal_transactions_of_one_session_differ() {
        let id = |inner: u8, outer: i64| {
            let [session, inner] = [7, inner].map(|byte| Uuid::from_bytes([byte; 16]));
            let entry = doc! {
                "lsid": { "id": session, "txnNumber": outer, "txnUUID": inner }, "txnNumber": 0_i64, "op": "c",
                "ns": "admin.$cmd", "o": { "applyOps": [] }, "ts": Timestamp { time: 1, increment: 1 }, "t": 1_i64, "v": 2,
            };
            Origin::of(&Entry::read(&entry.to_vec().unwrap()).unwrap())
                .unwrap()
                .id()
        };
        assert_eq!(BTreeSet::from([id(1, 1), id(1, 1), id(2, 1), id(1, 2)]).len(), 3);
    }
}
