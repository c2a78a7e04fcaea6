//! Commands that create, change and drop collections and indexes.
//!
//! The command is the first field of `o`; other fields may be irrelevant. An unknown command stops the head, because
//! skipping it could lose data.

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};

use super::EntryProblem;
use crate::collection::SeriesForm;
use crate::effect::Effect;
use crate::entry::Entry;
use crate::raw::{self, Element, kind};

/// Appends the effects of any command that does not belong to a transaction. They are slices of `bytes`.
pub fn interpret(bytes: &Bytes, entry: &Entry<'_>, effects: &mut Vec<Effect>) -> Result<(), EntryProblem> {
    let name = entry.command()?;
    let command = Command { entry, name };
    match name.name {
        b"create" => effects.push(command.create()?),
        b"drop" => effects.push(Effect::Drop {
            collection: command.uuid()?,
        }),
        b"renameCollection" => effects.push(command.rename()?),
        b"createIndexes" => effects.push(command.create_indexes()?),
        b"commitIndexBuild" => effects.push(command.commit_index_build()?),
        b"dropIndexes" | b"deleteIndexes" | b"deleteIndex" | b"dropIndex" => {
            let index = command
                .field("index")?
                .text()
                .ok_or_else(|| command.bad_field("index"))?;
            effects.push(Effect::DropIndex {
                collection: command.uuid()?,
                name: bytes.slice_ref(index),
            });
        }
        b"collMod" => effects.push(Effect::CollMod {
            collection: command.uuid()?,
            body: bytes.slice_ref(entry.o),
        }),
        b"emptycapped" => effects.push(Effect::Clear {
            collection: command.uuid()?,
        }),
        b"upgradeDowngradeViewlessTimeseries" => effects.push(command.convert_series()?),
        b"truncateRange" => command.truncate_range()?,
        // These have no effect here. A `dropDatabase` follows the drops of its collections. An index build counts when
        // it commits. The others concern things that a logical backup does not have.
        b"dropDatabase"
        | b"startIndexBuild"
        | b"abortIndexBuild"
        | b"dbCheck"
        | b"modifyCollectionShardingIndexCatalog"
        | b"createDatabaseMetadata"
        | b"dropDatabaseMetadata" => {}
        // These concern the server's own storage and its caches of routing tables (from 8.2 on).
        b"dropIdent"
        | b"setMultikeyMetadata"
        | b"initReplicatedFastCount"
        | b"invalidateAllCollectionMetadata"
        | b"invalidateAllDatabaseMetadata"
        | b"invalidateCollectionMetadata"
        | b"setAllowChunkOperations"
        | b"updateCollectionMetadata" => {}
        b"importCollection" | b"convertToCapped" => return Err(EntryProblem::OutsideData(command.text())),
        // This includes a commit or abort without a session, which no server writes.
        _ => return Err(EntryProblem::UnknownCommand(command.text())),
    }
    Ok(())
}

struct Command<'a> {
    entry: &'a Entry<'a>,
    name: Element<'a>,
}

impl<'a> Command<'a> {
    fn text(&self) -> String {
        String::from_utf8_lossy(self.name.name).into_owned()
    }

    fn bad_field(&self, field: &'static str) -> EntryProblem {
        EntryProblem::Shape {
            command: self.text(),
            field,
        }
    }

    fn field(&self, name: &'static str) -> Result<Element<'a>, EntryProblem> {
        raw::find(self.entry.o, name)?.ok_or_else(|| self.bad_field(name))
    }

    fn uuid(&self) -> Result<CollectionUuid, EntryProblem> {
        self.entry.collection.ok_or(EntryProblem::NoUuid)
    }

    /// The collection that the first field names, in the database of the entry.
    fn namespace(&self) -> Result<Namespace, EntryProblem> {
        let db = std::str::from_utf8(self.entry.ns)
            .ok()
            .and_then(|ns| ns.split_once('.'))
            .map(|(db, _)| db);
        let db = db.ok_or_else(|| self.bad_field("ns"))?;
        let collection = self.name.str().ok_or_else(|| self.bad_field("name"))?;
        Ok(Namespace::new(db, collection))
    }

    /// A copy of the command without its first field, which is its name, and without the field `excluded`.
    fn arguments_without(&self, excluded: &[u8]) -> Result<Vec<u8>, raw::BsonError> {
        let mut count = 0;
        raw::filtered(self.entry.o, |field| {
            count += 1;
            count > 1 && field.name != excluded
        })
    }

    fn create(&self) -> Result<Effect, EntryProblem> {
        let id_index = raw::find(self.entry.o, "idIndex")?.and_then(|spec| spec.document());
        let options = self.arguments_without(b"idIndex")?;
        Ok(Effect::Create {
            collection: self.uuid()?,
            namespace: self.namespace()?,
            options: options.into(),
            id_index: id_index.map(without_ns).transpose()?,
        })
    }

    fn convert_series(&self) -> Result<Effect, EntryProblem> {
        let is_upgrade = self.field("isUpgrade")?.bool();
        let form = if is_upgrade.ok_or_else(|| self.bad_field("isUpgrade"))? {
            SeriesForm::Single
        } else {
            SeriesForm::Buckets {
                has_view: !raw::find(self.entry.o, "skipViewCreation")?.is_some_and(|skips| skips.is_true()),
            }
        };
        Ok(Effect::ConvertSeries {
            collection: self.uuid()?,
            series: self.namespace()?,
            form,
        })
    }

    /// This command deletes documents by their record ids, which a backup does not know. So it is an error, unless backups leave
    /// that collection out.
    fn truncate_range(&self) -> Result<(), EntryProblem> {
        let namespace = self.name.str().and_then(Namespace::parse);
        let namespace = namespace.ok_or_else(|| self.bad_field("truncateRange"))?;
        if namespace.is_backed_up() {
            Err(EntryProblem::DeletedByPlace(namespace))
        } else {
            Ok(())
        }
    }

    fn rename(&self) -> Result<Effect, EntryProblem> {
        let to = self
            .field("to")?
            .str()
            .and_then(Namespace::parse)
            .ok_or_else(|| self.bad_field("to"))?;
        let drop_target = match raw::find(self.entry.o, "dropTarget")? {
            Some(target) if target.kind == kind::BINARY => Some(CollectionUuid(
                target.uuid().ok_or_else(|| self.bad_field("dropTarget"))?,
            )),
            // A drop by name, which no supported server writes.
            Some(target) if target.is_true() => return Err(self.bad_field("dropTarget")),
            _ => None,
        };
        let stay_temp = raw::find(self.entry.o, "stayTemp")?.is_some_and(|stay| stay.is_true());
        Ok(Effect::Rename {
            collection: self.uuid()?,
            to,
            drop_target,
            stay_temp,
        })
    }

    /// The spec consists of the fields of the command itself.
    fn create_indexes(&self) -> Result<Effect, EntryProblem> {
        self.field("key")?;
        self.field("name")?;
        let spec = self.arguments_without(b"ns")?;
        Ok(Effect::CreateIndexes {
            collection: self.uuid()?,
            specs: vec![spec.into()],
        })
    }

    fn commit_index_build(&self) -> Result<Effect, EntryProblem> {
        let indexes = self
            .field("indexes")?
            .array()
            .ok_or_else(|| self.bad_field("indexes"))?;
        let mut specs = Vec::new();
        for spec in raw::elements(indexes) {
            specs.push(without_ns(spec?.document().ok_or_else(|| self.bad_field("indexes"))?)?);
        }
        Ok(Effect::CreateIndexes {
            collection: self.uuid()?,
            specs,
        })
    }
}

/// The spec without its namespace, which servers up to 4.2 write into it.
fn without_ns(spec: &[u8]) -> Result<Bytes, raw::BsonError> {
    Ok(raw::filtered(spec, |field| field.name != b"ns")?.into())
}
