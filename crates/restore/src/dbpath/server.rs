//! The work on a server that has started on a directory.

use bson::{RawDocumentBuf, doc};
use headwater_dbpath::{Definition, Error};
use headwater_oplog::raw::split_document;
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::{Chosen, Selection, choose};
use headwater_point_in_time::source::PointInTimeCollection;

use crate::load::{LoadError, Target};

pub(super) fn collection_of(definition: Definition) -> Result<PointInTimeCollection, Error> {
    let decoded = |raw: &RawDocumentBuf| definitions::decode(raw.as_bytes()).map_err(Error::Bson);
    let options = decoded(&definition.options)?;
    let indexes = definition.indexes.iter().map(decoded).collect::<Result<_, _>>()?;
    Ok(PointInTimeCollection::empty(
        definition.namespace,
        definition.uuid,
        options,
        indexes,
    ))
}

/// Reads the file [`headwater_dbpath::PENDING_INDEXES`], for [`crate::load::build_indexes`].
pub fn pending_indexes(mut file: &[u8]) -> Result<Chosen, Error> {
    let mut collections = Vec::new();
    while !file.is_empty() {
        let (definition, rest) = split_document(file)?;
        collections.push(collection_of(Definition::decode(definition)?)?);
        file = rest;
    }
    choose(collections, Vec::new(), &Selection::default()).map_err(|error| Error::Bson(error.to_string()))
}

/// Creates a user who can read all data and the state of the server, and change nothing. Then the server makes a checkpoint,
/// so that it can be killed.
pub async fn create_reader(target: &Target, user: &str, password: &str) -> Result<(), LoadError> {
    // mongodump also reads accounts and settings. The role `backup` would allow that, and some writes too.
    let reads = doc! { "resource": { "anyResource": true }, "actions": ["find", "listCollections", "listIndexes"] };
    let role =
        doc! { "createRole": "readEverything", "privileges": [reads], "roles": ["readAnyDatabase", "clusterMonitor"] };
    target.run("admin", &role).await?;

    target
        .run(
            "admin",
            &doc! { "createUser": user, "pwd": password, "roles": ["readEverything"] },
        )
        .await?;

    target.run("admin", &doc! { "fsync": 1 }).await.map(drop)
}

/// How many queries the server has begun, and whether one runs.
pub async fn queries(target: &Target) -> Result<(i64, bool), LoadError> {
    const READS: [&str; 6] = ["find", "getMore", "aggregate", "count", "distinct", "mapReduce"];
    let status = target.run("admin", &doc! { "serverStatus": 1 }).await?;
    let commands = status
        .get_document("metrics")
        .and_then(|metrics| metrics.get_document("commands"))
        .ok();
    let total = |name: &&str| commands?.get_document(name).ok()?.get_i64("total").ok();

    let begun = READS.iter().filter_map(total).sum();

    let is_read = READS
        .map(|name| doc! { format!("command.{name}"): { "$exists": true } })
        .to_vec();
    let running = target.run("admin", &doc! { "currentOp": 1, "$or": is_read }).await?;
    let is_running = running
        .get_array("inprog")
        .is_ok_and(|operations| !operations.is_empty());
    Ok((begun, is_running))
}
