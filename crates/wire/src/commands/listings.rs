//! The commands that describe databases and collections.

use std::collections::BTreeMap;

use bson::{Document, RawArrayBuf, RawDocumentBuf, rawdoc};
use futures::TryStreamExt;
use headwater_model::limits;
use headwater_oplog::raw;
use headwater_query::pipeline::Stage;
use headwater_query::{Collation, Filter};
use md5::{Digest, Md5};

use super::{Command, status};
use crate::catalog::{Kind, narrowest};
use crate::error::Result;
use crate::run::stream_of;

fn filter(command: &Command<'_>) -> Result<Filter> {
    Ok(Filter::parse(command.document("filter")?, &Collation::simple())?)
}

pub async fn databases(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let remote = &command.server.remote;
    let filter = filter(command)?;
    let only_names = command.flag("nameOnly");
    let catalog = if only_names {
        &remote.catalog
    } else {
        remote.sizes().await?
    };

    let mut sizes = BTreeMap::<&str, i64>::new();
    for (name, entry) in &catalog.entries {
        *sizes.entry(&name.db).or_default() += entry.size;
    }

    let mut databases = RawArrayBuf::new();
    let mut total = 0;
    for (name, size) in sizes {
        let database = if only_names {
            rawdoc! { "name": name }
        } else {
            rawdoc! { "name": name, "sizeOnDisk": size, "empty": false }
        };
        if filter.matches(database.as_bytes())? {
            databases.push(database);
            total += size;
        }
    }

    Ok(if only_names {
        rawdoc! { "databases": databases }
    } else {
        rawdoc! { "databases": databases, "totalSize": total, "totalSizeMb": total / limits::MIB as i64 }
    })
}

pub async fn collections(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let filter = filter(command)?;
    let mut found = Vec::new();
    for (name, entry) in command.server.remote.catalog.database(command.database) {
        let description = entry.describe(&name.coll);
        if filter.matches(description.as_bytes())? {
            found.push(if command.flag("nameOnly") {
                rawdoc! { "name": name.coll.as_str(), "type": description.get_str("type")? }
            } else {
                description
            });
        }
    }
    command.open_cursor("$cmd.listCollections", stream_of(found)).await
}

pub async fn indexes(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let name = command.namespace()?;
    let indexes = command.server.remote.catalog.require_collection(&name)?.indexes.clone();
    command.open_cursor(&name.coll, stream_of(indexes)).await
}

pub async fn database_statistics(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let mut collections = 0;
    let mut views = 0;
    let mut objects = 0;
    let mut bytes = 0;
    let mut indexes = 0;
    for (_, entry) in command.server.remote.sizes().await?.database(command.database) {
        if let Kind::Collection(_) = entry.kind {
            collections += 1;
            objects += entry.count;
            bytes += entry.size;
            indexes += entry.indexes.len() as i64;
        } else {
            views += 1;
        }
    }

    let size = bytes as f64 / command.scale()? as f64;
    // From 7.0 on, servers send these numbers with 64 bits.
    let is_wide = status::version(command.server)[0] >= 7;
    let number = |value: i64| if is_wide { value.into() } else { narrowest(value) };
    Ok(rawdoc! {
        "db": command.database,
        "collections": number(collections),
        "views": number(views),
        "objects": number(objects),
        "avgObjSize": bytes as f64 / objects.max(1) as f64,
        "dataSize": size,
        "storageSize": size,
        "indexes": number(indexes),
        "indexSize": 0.0,
        "totalSize": size,
        "scaleFactor": number(command.scale()?),
    })
}

/// `dbHash`: the MD5 of each collection's documents in the order of its `_id` index, and the MD5 of those. From 7.0 on,
/// servers read a capped collection in its natural order.
pub async fn hash(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let catalog = &command.server.remote.catalog;
    let mut chosen = Vec::new();
    if command.get("collections").is_some() {
        let names = raw::elements(command.array("collections")?);
        chosen.extend(names.filter_map(|name| name.ok()?.str()));
    }

    let mut hashes = Document::new();
    let mut database_hash = Md5::new();
    for (name, entry) in catalog.database(command.database) {
        let is_chosen = chosen.is_empty() || chosen.contains(&name.coll.as_str());
        if !matches!(entry.kind, Kind::Collection(_)) || !is_chosen {
            continue;
        }

        let executor = command.executor(catalog.collation(name))?;
        let order = if entry.is_capped() && status::version(command.server)[0] >= 7 {
            Vec::new()
        } else {
            vec![Stage::sorting(&rawdoc! { "_id": 1 }, &executor.context)?]
        };

        let mut documents = executor.read(&name.coll, order)?;
        let mut hash = Md5::new();
        while let Some(document) = documents.try_next().await? {
            hash.update(&document);
        }
        let hash = hex::encode(hash.finalize());
        database_hash.update(&hash);
        hashes.insert(&name.coll, hash);
    }
    Ok(rawdoc! { "collections": RawDocumentBuf::try_from(hashes)?, "md5": hex::encode(database_hash.finalize()) })
}
