//! A double of mongot, which neither conda-forge nor Debian has. A genuine mongod asks it to manage search indexes, and it stores
//! their definitions in that server, as the source code of mongot does. It indexes nothing.
//!
//! In the database [`LIKE_ATLAS`] it follows the manual of Atlas instead, by which an index must be deleted and created again after
//! a rename over its collection. Until then the index keeps its name, and is not queryable.

use anyhow::{Context, Result};
use bson::{Bson, Document, doc};
use futures::TryStreamExt;
use headwater_tests::wire::{answer, receive};
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment};
use mongodb::{Client, Collection};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The database whose indexes belong to the name of a collection, instead of its UUID.
pub const LIKE_ATLAS: &str = "atlas";
/// The collection there on which every index fails after it was accepted.
pub const FAILING: &str = "failing";

/// A replica set with its mongot, which ends when this is dropped.
pub struct Searching {
    pub set: ReplicaSet,
    pub mongot: JoinSet<()>,
}

pub async fn searching(env: &TestEnvironment, spec: ReplicaSetSpec) -> Result<Searching> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let spec = spec
        .parameter("mongotHost", address)
        .parameter("searchIndexManagementHostAndPort", address)
        .parameter("skipAuthenticationToSearchIndexManagementServer", true);
    let (set, mut mongot) = (env.replica_set(spec).await?, JoinSet::new());
    let client = set.client().clone();
    mongot.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((caller, _)) = listener.accept().await {
            connections.spawn(serve(caller, client.clone()));
        }
    });
    Ok(Searching { set, mongot })
}

async fn serve(mut caller: TcpStream, client: Client) -> Result<()> {
    let catalog = client.database("__mdb_internal_search").collection("indexCatalog");
    loop {
        let (id, command) = receive(&mut caller).await?;
        let reply = match command.get_document("userCommand") {
            Ok(asked) if command.get_str("$db")? == LIKE_ATLAS => manage_by_name(&client, &command, asked).await?,
            Ok(asked) => manage(&catalog, command.get("collectionUUID").context("no UUID")?, asked).await?,
            Err(_) => {
                doc! { "ok": 1.0, "ismaster": true, "isWritablePrimary": true, "minWireVersion": 0, "maxWireVersion": 99 }
            }
        };
        answer(&mut caller, id, &reply).await?;
    }
}

async fn manage(catalog: &Collection<Document>, uuid: &Bson, asked: &Document) -> Result<Document> {
    let key = |name: &str| doc! { "_id": { "collectionUuid": uuid, "indexName": name } };
    if asked.contains_key("dropSearchIndex") {
        catalog.delete_one(key(asked.get_str("name")?)).await?;
        return Ok(doc! { "ok": 1.0 });
    }
    if let Ok(indexes) = asked.get_array("indexes") {
        for index in indexes.iter().filter_map(Bson::as_document) {
            let (mut row, definition) = (key(index.get_str("name")?), index.get_document("definition")?);
            match catalog.find_one(row.clone()).await? {
                Some(there) if there.get_document("customerDefinition")? == definition => {}
                Some(_) => {
                    return Ok(doc! { "ok": 0.0, "code": 68, "errmsg": "it exists with a different definition" });
                }
                None => {
                    let internal = doc! { "type": index.get_str("type").unwrap_or("search") };
                    row.extend(doc! { "indexId": bson::oid::ObjectId::new(), "definition": internal, "customerDefinition": definition });
                    catalog.insert_one(row).await?;
                }
            }
        }
        return Ok(doc! { "ok": 1.0, "indexesCreated": [] });
    }
    let rows: Vec<Document> = catalog
        .find(doc! { "_id.collectionUuid": uuid })
        .await?
        .try_collect()
        .await?;
    let listed = |row: &Document| {
        anyhow::Ok(doc! {
            "id": row.get_object_id("indexId")?.to_hex(), "name": row.get_document("_id")?.get_str("indexName")?,
            "type": row.get_document("definition")?.get_str("type")?, "latestDefinition": row.get("customerDefinition"),
        })
    };
    let batch = rows.iter().map(listed).collect::<Result<Vec<_>>>()?;
    Ok(doc! { "ok": 1.0, "cursor": { "id": 0_i64, "ns": "search.indexes", "firstBatch": batch } })
}

async fn manage_by_name(client: &Client, command: &Document, asked: &Document) -> Result<Document> {
    let collection = command.get_str("manageSearchIndex")?;
    let uuid = command.get("collectionUUID");
    let catalog = client
        .database("__mdb_internal_atlas")
        .collection::<Document>(collection);

    if asked.contains_key("dropSearchIndex") {
        let deleting = doc! { "$set": { "status": "DELETING", "uuid": uuid } };
        catalog.update_one(doc! { "name": asked.get("name") }, deleting).await?;
        return Ok(doc! { "ok": 1.0 });
    }

    if let Ok(indexes) = asked.get_array("indexes") {
        for index in indexes.iter().filter_map(Bson::as_document) {
            let mut row = doc! { "name": index.get("name") };
            if catalog.find_one(row.clone()).await?.is_some() {
                return Ok(doc! { "ok": 0.0, "code": 68, "errmsg": "Duplicate Index" });
            }
            let status = if collection == FAILING { "FAILED" } else { "READY" };
            row.extend(doc! { "uuid": uuid, "status": status, "type": index.get("type"), "latestDefinition": index.get("definition") });
            catalog.insert_one(row).await?;
        }
        return Ok(doc! { "ok": 1.0, "indexesCreated": [] });
    }

    let orphaned = doc! { "$set": { "status": "DOES_NOT_EXIST" } };
    catalog.update_many(doc! { "uuid": { "$ne": uuid } }, orphaned).await?;
    let rows: Vec<Document> = catalog.find(doc! {}).await?.try_collect().await?;
    // A deletion takes time, so one listing still shows the index.
    catalog.delete_many(doc! { "status": "DELETING" }).await?;
    Ok(doc! { "ok": 1.0, "cursor": { "id": 0_i64, "ns": "search.indexes", "firstBatch": rows } })
}
