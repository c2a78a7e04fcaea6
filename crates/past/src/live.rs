//! The connection to the live database, which a diff reads, and undo and rewind write to.

use std::collections::BTreeMap;

use bson::{Bson, Document, RawDocumentBuf, doc};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use headwater_head::live::is_users;
use headwater_model::{CollectionUuid, DeploymentName, Namespace, Ts};
use headwater_oplog::collection::Canonical;
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::data_collection::DataCollection;
use headwater_restore::load::{LoadError, Server, Target};

use super::diff::ComparableDefinition;
use super::meter::Meter;

/// A replica set, or a sharded cluster behind its router. Commands are not retried, since the request can be repeated.
pub struct LiveDatabase {
    pub(super) target: Target,
    /// The built-in role that the request needs.
    role: &'static str,
    is_cluster: bool,
}

/// A collection of the live database.
pub(super) struct LiveCollection {
    pub uuid: CollectionUuid,
    data: DataCollection,
    options: RawDocumentBuf,
}

impl LiveCollection {
    /// `None` for a view, which has no UUID.
    pub fn read(db: &str, listed: &Document) -> Option<LiveCollection> {
        let Bson::Binary(uuid) = listed.get_document("info").ok()?.get("uuid")? else {
            return None;
        };
        Some(LiveCollection {
            uuid: CollectionUuid(uuid.bytes[..].try_into().ok()?),
            data: DataCollection {
                // A time series with a UUID has no view, and keeps its buckets under its own name.
                raw_data: listed.get_str("type").is_ok_and(|kind| kind == "timeseries"),
                ..DataCollection::ordinary(Namespace::new(db, listed.get_str("name").ok()?))
            },
            options: definitions::encode(listed.get_document("options").ok()?).ok()?,
        })
    }
}

impl LiveDatabase {
    /// Connects. A sharded cluster must be reached through a router: a shard shows orphans and a part of the documents.
    pub async fn connect(
        deployment: &DeploymentName,
        uri: &str,
        is_cluster: bool,
        role: &'static str,
    ) -> Result<LiveDatabase, RequestError> {
        let target = Target::connect_to_inspect(deployment, uri)
            .await
            .map_err(RequestError::invalid)?;
        let live = LiveDatabase {
            target,
            role,
            is_cluster,
        };

        let is_router = live.hello().await?.get_str("msg").is_ok_and(|msg| msg == "isdbgrid");
        let advice = match (is_cluster, is_router) {
            (true, false) => "is not a router of a sharded cluster; pass a mongos in --to-uri",
            (false, true) => "is a router, and one replica set is read; pass its address in --to-uri",
            _ => return Ok(live),
        };
        Err(RequestError::new(
            RequestErrorKind::Conflict,
            format!("{} {advice}", live.target.shown()),
        ))
    }

    /// The connection.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Asks who answers.
    pub async fn server(&self) -> Result<Server, RequestError> {
        self.target.server().await.map_err(|error| self.with_advice(error))
    }

    pub(super) async fn hello(&self) -> Result<Document, RequestError> {
        let reply = self.target.try_run("admin", &doc! { "hello": 1 }).await;
        reply.map_err(|error| self.error("a connection", &error))
    }

    /// The UUID of a collection; `None` if it does not exist.
    pub async fn uuid(&self, Namespace { db, coll }: &Namespace) -> Result<Option<CollectionUuid>, RequestError> {
        let listed = self
            .list(db, doc! { "listCollections": 1, "filter": { "name": coll } })
            .await?;
        Ok(listed
            .iter()
            .find_map(|collection| LiveCollection::read(db, collection))
            .map(|collection| collection.uuid))
    }

    /// The position of the last write of the replica sets that have the documents of a collection.
    pub async fn last_write(&self, name: &Namespace) -> Result<Ts, RequestError> {
        let last = if self.is_cluster {
            // A router asks every shard with a chunk for the count, and answers with the latest of their positions.
            let reply = self.target.try_run(&name.db, &doc! { "count": &name.coll }).await;
            reply
                .map_err(|error| self.error(&format!("reading {name}"), &error))?
                .get_timestamp("operationTime")
        } else {
            let hello = self.hello().await?;
            hello
                .get_document("lastWrite")
                .and_then(|last| last.get_document("opTime")?.get_timestamp("ts"))
        };

        last.map(Ts::from).map_err(|_| {
            let message = "the server at --to-uri is not a member of a replica set; pass the address of the source";
            RequestError::new(RequestErrorKind::Conflict, message)
        })
    }

    /// The collections of users that have these names.
    pub(super) async fn collections(
        &self,
        names: &Namespaces,
    ) -> Result<BTreeMap<Namespace, LiveCollection>, RequestError> {
        // Without the last field, a database that the user may not read would look like a dropped one.
        let command = doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": false };
        let reply = self.target.try_run("admin", &command).await;
        let reply = reply.map_err(|error| self.error("listDatabases", &error))?;

        let mut found = BTreeMap::new();
        for database in reply.get_array("databases").map_err(RequestError::internal)? {
            let name = database
                .as_document()
                .and_then(|database| database.get_str("name").ok());
            let Some(db) = name.filter(|db| Namespace::is_backed_up_database(db) && !["admin", "config"].contains(db))
            else {
                continue;
            };

            let listed = self.list(db, doc! { "listCollections": 1 }).await?;
            let collections = listed
                .iter()
                .filter_map(|collection| LiveCollection::read(db, collection));
            let chosen = collections
                .filter(|collection| is_users(&collection.data.name) && names.contains(&collection.data.name));
            found.extend(chosen.map(|collection| (collection.data.name.clone(), collection)));
        }
        Ok(found)
    }

    pub(super) async fn comparable_definition(
        &self,
        collection: &LiveCollection,
    ) -> Result<ComparableDefinition, RequestError> {
        let LiveCollection { uuid, data, options } = collection;
        let indexes = self
            .list(&data.name.db, data.reading(doc! { "listIndexes": &data.name.coll }))
            .await?;
        let indexes: Result<Vec<RawDocumentBuf>, String> = indexes.iter().map(definitions::encode).collect();
        let indexes = indexes.map_err(RequestError::internal)?;
        Ok((
            *uuid,
            Canonical::of(options.as_bytes(), indexes.iter().map(|index| index.as_bytes())),
        ))
    }

    /// The documents in the order of their keys. The server has to sort them if the collection has a collation.
    pub(super) async fn documents<'a>(
        &'a self,
        collection: &'a LiveCollection,
        meter: &'a Meter,
    ) -> Result<BoxStream<'a, Result<Bytes, RequestError>>, RequestError> {
        let name = &collection.data.name;
        let find = doc! {
            "find": &name.coll, "sort": { "_id": 1 }, "collation": { "locale": "simple" }, "allowDiskUse": true,
            "maxTimeMS": 0,
        };

        let read_error = move |error| self.error(&format!("reading {name}"), &error);
        let cursor = self
            .target
            .cursor(&name.db, collection.data.reading(find))
            .await
            .map_err(read_error)?;

        let documents = cursor.map(move |document| {
            let document = Bytes::from(document.map_err(read_error)?.into_bytes());
            meter.count(document.len() as u64);
            Ok(document)
        });
        Ok(documents.boxed())
    }

    pub(super) async fn list(&self, db: &str, command: Document) -> Result<Vec<Document>, RequestError> {
        let listed = self.target.listed(db, &command).await;
        listed.map_err(|error| self.error(&format!("a listing of {db}"), &error))
    }

    pub(super) fn error(&self, what: &str, error: &mongodb::error::Error) -> RequestError {
        self.with_advice(self.target.error(what, error))
    }

    /// Turns an error of the connection into one with advice for undo, rewind and diff.
    pub(super) fn with_advice(&self, error: LoadError) -> RequestError {
        match error {
            LoadError::Unreachable { target, detail } => {
                let message =
                    format!("{target} cannot be reached: {detail}; the daemon must reach the address in --to-uri");
                RequestError::new(RequestErrorKind::Unavailable, message)
            }
            LoadError::Unauthorized { what, detail, .. } if what == LoadError::LOGIN => {
                let message = format!(
                    "the server rejects the login: {detail}; check the user name, the password and authSource in --to-uri"
                );
                RequestError::new(RequestErrorKind::Conflict, message)
            }
            // The advice of a load names roles that a reader does not need.
            LoadError::Unauthorized { what, detail, .. } => {
                let role = self.role;
                let message = format!(
                    "the server does not allow {what}: {detail}; specify a user with the role {role} in --to-uri"
                );
                RequestError::new(RequestErrorKind::Conflict, message)
            }
            other => RequestError::new(RequestErrorKind::Conflict, other.to_string()),
        }
    }
}
