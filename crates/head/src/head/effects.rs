//! Applying effects: catalog changes take effect at once, document changes go to the active table.
//!
//! Effects on an unknown collection are ignored: it was dropped later, or never was part of the backup.

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, Optime};
use headwater_oplog::collection as definitions;
use headwater_oplog::diff::DiffError;
use headwater_oplog::effect::Effect;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{CappedOrder, Record};
use headwater_oplog::source::Source;

use super::Head;
use crate::collection::{Amount, Collection, Definition};
use crate::error::ApplyError;

impl Head {
    /// Applies the effects of one entry. After an error the head is broken, because part of the entry may be applied.
    pub(super) fn apply_effects(&mut self, at: Optime, effects: &mut Vec<Effect>) -> Result<(), ApplyError> {
        for effect in effects.drain(..) {
            let collection = collection_of(&effect);
            self.apply_effect(at, effect).map_err(|error| {
                self.broken = true;
                ApplyError::Effect {
                    at,
                    collection,
                    fault: error,
                }
            })?;
        }
        Ok(())
    }

    /// Adapts to changes of the source that an entry reveals, such as an upgrade; `before` is the source before the
    /// entry.
    pub(super) fn follow_source(&mut self, at: Optime, before: Source) -> Result<(), ApplyError> {
        let source = self.interpreter.source();
        if source.logs_capped_overflow() && !before.logs_capped_overflow() {
            self.save_untrimmed_states();
        }

        // The entry may also show whether the source records pre-images for a collection, which is one of its options.
        let Some((uuid, recorded)) = source.pre_images() else {
            return Ok(());
        };
        // The server's own changes of a capped collection need not follow the option.
        let Some(collection) = self
            .collections
            .get_mut(&uuid)
            .filter(|collection| !collection.is_capped())
        else {
            return Ok(());
        };

        match definitions::with_pre_images(&collection.options, recorded) {
            Ok(Some(options)) => collection.options = options,
            Ok(None) => {}
            Err(error) => {
                self.broken = true;
                return Err(ApplyError::Effect {
                    at,
                    collection: uuid,
                    fault: error.into(),
                });
            }
        }
        Ok(())
    }

    fn apply_effect(&mut self, at: Optime, effect: Effect) -> Result<(), DiffError> {
        if let Effect::Omitted { collection, inserted } = effect {
            self.leave_out(collection);
            if let Some(collection) = self.collections.get_mut(&collection) {
                collection.omitted_inserts += u64::from(inserted);
            }
            return Ok(());
        }

        self.follow_derived(&effect);
        if let Some(repair) = self.repair.upgrade() {
            repair.lock().follow(collection_of(&effect), &effect);
        }
        if self.ignores(&effect) || self.is_outside_backup(&effect) || self.add_to_tally(&effect) {
            return Ok(());
        }

        // The running count of documents stays valid only for a new entry of a consistent head. Before that, an entry may repeat
        // what the scan has read; and the effects of a repair have no entry of their own.
        let is_exact = self.consistent_from.is_some_and(|from| at > from) && at > self.applied;
        let amount_before = |collection: &Collection| if is_exact { collection.amount() } else { None };

        match effect {
            Effect::Put {
                collection: uuid,
                named,
                key,
                doc,
                moves_to_capped_end,
                inserted,
            } => {
                if let Some(collection) = self.collections.get_mut(&uuid) {
                    let place = collection.take_place();
                    // A document that the source removed without logging may still be here. An insert must not inherit
                    // its place.
                    let moves_to_capped_end =
                        moves_to_capped_end || (inserted && !collection.untrimmed_states.is_empty());
                    let amount_after =
                        amount_before(collection).map(|before| if inserted { before.plus(doc.len()) } else { before });
                    let record = Record::Document {
                        doc,
                        place: if moves_to_capped_end { place.fresh() } else { place },
                    };

                    let grown = collection.put(key.0, record, amount_after)?;
                    self.memory = self.memory.saturating_add_signed(grown);
                    if inserted {
                        self.live.count(collection, true);
                    }
                } else {
                    self.unknown.record(uuid, &named, at);
                }
            }
            Effect::Change {
                collection: uuid,
                named,
                key,
                mut change,
            } => {
                if let Some(collection) = self.collections.get_mut(&uuid) {
                    self.doubts.follow(at, uuid, &key, &change, self.interpreter.source());
                    change.place = if change.upsert.is_some() {
                        collection.take_place()
                    } else {
                        CappedOrder::None
                    };
                    // An upsert may or may not add a document.
                    let amount_after = if change.upsert.is_some() {
                        None
                    } else {
                        amount_before(collection)
                    };
                    let grown = collection.put(key.0, Record::Changes(vec![change]), amount_after)?;
                    self.memory = self.memory.saturating_add_signed(grown);
                } else {
                    self.unknown.record(uuid, &named, at);
                }
            }
            Effect::Delete {
                collection: uuid,
                named,
                key,
            } => {
                if let Some(collection) = self.collections.get_mut(&uuid) {
                    let grown =
                        collection.put(key.0, Record::Deleted, amount_before(collection).map(Amount::minus_one))?;
                    self.memory = self.memory.saturating_add_signed(grown);
                    self.live.count(collection, false);
                } else {
                    self.unknown.record(uuid, &named, at);
                }
            }
            Effect::Drop { collection } => self.drop_collection(collection),
            Effect::Clear { collection } => self.clear(collection),
            Effect::ConvertSeries {
                collection,
                series,
                form,
            } => {
                if let Some(known) = self.collections.get(&collection) {
                    let after = definitions::convert_series(&known.options, &series, form)?;
                    self.redefine(collection, after.namespace, after.options);
                    self.put_view(at, &series, after.view.as_ref())?;
                }
            }
            other => self.apply_definition(other)?,
        }
        Ok(())
    }

    /// Removes all documents of a collection.
    pub(super) fn clear(&mut self, uuid: CollectionUuid) {
        let generation = self.new_generation();
        if let Some(collection) = self.collections.get_mut(&uuid) {
            self.memory -= collection.memory();
            self.live.remove(collection);
            collection.clear(generation);
            self.live.add(collection);
        }
    }

    /// Counts a change if the documents of its collection are only counted. Returns whether that is so.
    fn add_to_tally(&mut self, effect: &Effect) -> bool {
        if self.keep_documents.is_none() {
            return false;
        }

        let (documents, written) = match effect {
            Effect::Put { doc, inserted, .. } => (i64::from(*inserted), Some(doc.len() as u64)),
            Effect::Change { .. } => (0, None),
            Effect::Delete { .. } => (-1, None),
            _ => return false,
        };
        let Some(tally) = self
            .collections
            .get_mut(&collection_of(effect))
            .and_then(|collection| collection.tally.as_mut())
        else {
            return false;
        };

        tally.documents += documents;
        tally.written_bytes += written.unwrap_or(0);
        tally.written_documents += u64::from(written.is_some());
        true
    }

    /// Gives a collection another name and other options.
    pub(super) fn redefine(&mut self, uuid: CollectionUuid, namespace: Namespace, options: Bytes) {
        let is_included = self.filter.includes(&namespace);
        self.reclassify(uuid, |collection| {
            collection.namespace = namespace;
            collection.options = options;
        });
        if !is_included && self.collections.contains_key(&uuid) {
            self.leave_out(uuid);
        }
    }

    /// Makes a change that decides whether and where a collection counts in [`Head::live`].
    pub(super) fn reclassify(&mut self, uuid: CollectionUuid, change: impl FnOnce(&mut Collection)) {
        let Some(mut changed) = self.collections.remove(&uuid) else {
            return;
        };
        self.live.remove(&changed);
        change(&mut changed);
        changed.is_live = self.is_live(&changed);
        self.live.add(&changed);
        self.collections.insert(uuid, changed);
    }

    /// Puts the definition of a view into `system.views`, or removes it. Only for changes of views that the source does
    /// not log as documents. If that collection is new, its own entry comes before.
    fn put_view(&mut self, at: Optime, view: &Namespace, definition: Option<&Bytes>) -> Result<(), DiffError> {
        let id = bson::rawdoc! { "_id": view.to_string() };
        let key = DocumentKey::of_document(id.as_bytes())?;
        let views = Namespace::new(&view.db, "system.views");

        let holders = self
            .collections
            .values()
            .filter(|collection| *collection.namespace() == views);
        for collection in holders.map(Collection::uuid).collect::<Vec<_>>() {
            let named = Bytes::new();
            let key = key.clone();
            let effect = match definition {
                Some(definition) => Effect::Put {
                    collection,
                    named,
                    key,
                    doc: definition.clone(),
                    moves_to_capped_end: false,
                    inserted: true,
                },
                None => Effect::Delete { collection, named, key },
            };
            self.apply_effect(at, effect)?;
        }
        Ok(())
    }

    /// Applies an effect that creates a collection or changes its definition. `apply_effect` handles all others.
    fn apply_definition(&mut self, effect: Effect) -> Result<(), DiffError> {
        match effect {
            Effect::Create {
                collection,
                namespace,
                options,
                id_index,
            } => {
                if !self.collections.contains_key(&collection) {
                    let indexes = definitions::initial_indexes(&options, id_index.as_deref())?;
                    let options = Bytes::copy_from_slice(&options);
                    self.insert(Definition {
                        uuid: collection,
                        namespace,
                        options,
                        indexes,
                        mixed_schema: false,
                        next_place: 0,
                        layers: Vec::new(),
                        amount: None,
                        is_partial: false,
                    });
                }
            }
            Effect::Rename {
                collection,
                to,
                drop_target,
                stay_temp,
            } => {
                if let Some(target) = drop_target.filter(|target| *target != collection) {
                    self.drop_replaced(target, collection);
                }
                if let Some(known) = self.collections.get(&collection) {
                    let options = definitions::renamed(&known.options, stay_temp)?;
                    self.redefine(collection, to, options);
                }
            }
            Effect::CreateIndexes { collection, specs } => {
                if let Some(collection) = self.collections.get_mut(&collection) {
                    definitions::add_indexes(&mut collection.indexes, &specs)?;
                }
            }
            Effect::DropIndex { collection, name } => {
                if let Some(collection) = self.collections.get_mut(&collection) {
                    definitions::drop_index(&mut collection.indexes, &name)?;
                }
            }
            Effect::CollMod { collection, body } => {
                let version = self.interpreter.version();
                if let Some(collection) = self.collections.get_mut(&collection) {
                    let after = definitions::apply_coll_mod(version, &collection.options, &collection.indexes, &body)?;
                    collection.options = after.options;
                    collection.indexes = after.indexes;
                    collection.mixed_schema |= after.mixed_schema;
                    self.unknown_options.extend(after.unknown);
                }
            }
            Effect::Put { .. }
            | Effect::Change { .. }
            | Effect::Delete { .. }
            | Effect::Drop { .. }
            | Effect::ConvertSeries { .. }
            | Effect::Omitted { .. }
            | Effect::Clear { .. } => {}
        }
        Ok(())
    }
}

fn collection_of(effect: &Effect) -> CollectionUuid {
    match effect {
        Effect::Put { collection, .. }
        | Effect::Change { collection, .. }
        | Effect::Delete { collection, .. }
        | Effect::Create { collection, .. }
        | Effect::Drop { collection }
        | Effect::Rename { collection, .. }
        | Effect::ConvertSeries { collection, .. }
        | Effect::CreateIndexes { collection, .. }
        | Effect::DropIndex { collection, .. }
        | Effect::CollMod { collection, .. }
        | Effect::Omitted { collection, .. }
        | Effect::Clear { collection } => *collection,
    }
}
