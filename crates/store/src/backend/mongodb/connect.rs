//! Opening a database from a URI, and checking that it can keep the promises of a store.

use std::sync::Arc;
use std::time::Duration;

use bson::{Document, doc};
use futures::FutureExt;
use headwater_host::Host;
use headwater_host::real::{Watched, read_text};
use headwater_model::redact;
use headwater_model::store_uri::MongodbStore;
use headwater_mongo::route::{self, ConnectError, Connection};
use headwater_mongo::{ConnectionString, message};
use mongodb::IndexModel;
use mongodb::action::Action;
use mongodb::options::{Acknowledgment, ClientOptions, ReadConcern, SelectionCriteria, WriteConcern};
use mongodb::options::{IndexOptions, ReadPreference};
use parking_lot::Mutex;

use super::renewed::RenewedObjects;
use super::{MongodbObjects, failure};
use crate::backend::open::Access;
use crate::backend::secret_file::first_line;
use crate::objects::{Objects, StoreError};

/// How long a write waits for its majority. It may still be committed afterwards.
const MAJORITY_DEADLINE: Duration = Duration::from_secs(20);
const SELECTION_DEADLINE: Duration = Duration::from_secs(25);
/// The index that covers listings, so that no object is read for them.
const LISTING: &str = "listing";

/// The replica set that is a backing store, so that it can be distinguished from sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackingSet {
    /// Its name.
    pub name: String,
    /// Its members, `host:port`, as named in its own configuration and in the connection string.
    pub hosts: Vec<String>,
    /// Its `replicaSetId` in hexadecimal, if the user of the store may read that.
    pub id: Option<String>,
}

fn refused(shown: &str, detail: impl ToString) -> StoreError {
    StoreError::refused(shown, detail)
}

/// Opens the database, and for writing creates its index; also returns its replica set.
pub async fn connect(
    config: &MongodbStore,
    access: Access,
    host: &Host,
) -> Result<(Arc<dyn Objects>, BackingSet), StoreError> {
    let shown = redact::uri(&config.connection);
    let parsed = ConnectionString::parse(&config.connection).map_err(|message| refused(&shown, message))?;

    // The password is read again when its file changes, or one that the connection string names.
    let file = config.password_file.clone();
    let blocking = host.blocking.clone();
    let watched_files = Vec::from_iter(file.iter().chain(parsed.files()).cloned());
    let read_password = move || {
        let Some(file) = &file else { return Ok(None) };
        let found = read_text(file)
            .map_err(|error| error.to_string())
            .and_then(|text| first_line(&text));
        found
            .map(Some)
            .map_err(|error| format!("passwordFile {}: {error}", file.display()))
    };
    let password = host
        .blocking(move || Watched::open(watched_files, blocking, read_password))
        .await;
    let password = password.map_err(|error| refused(&shown, error))?;

    let first_password = password.current().await;
    let (objects, set) = connect_and_prepare(config, first_password.as_deref(), access, host).await?;
    let renewed = RenewedObjects {
        config: config.clone(),
        host: host.clone(),
        password,
        opened: Mutex::new((first_password, objects)),
    };
    Ok((Arc::new(renewed), set))
}

/// A client of the replica set, and the members that the connection string names.
pub(super) async fn client(
    config: &MongodbStore,
    password: Option<&str>,
    host: &Host,
) -> Result<(MongodbObjects, Vec<String>), StoreError> {
    let shown = redact::uri(&config.connection);
    let options = options(config, password, &shown).await?;
    let seeds = options.hosts.iter().map(ToString::to_string).collect();
    let create = |options| std::future::ready(headwater_mongo::client(options)).boxed();
    let Connection { client, pinned } = route::connect(&options, &create).await.map_err(|error| match error {
        ConnectError::Unusable(message) => refused(&shown, message),
        ConnectError::Unreachable(error) => failure::store_error(&shown, &error),
    })?;

    // A store on one member of several would fail at the next election.
    if let Some(pinned) = pinned.filter(|pinned| pinned.has_peers) {
        let detail = format!("{pinned}: make the members reachable by their own names, or add directConnection=true");
        return Err(StoreError::unavailable(&shown, detail));
    }
    Ok((MongodbObjects::new(client, &config.database, host.clone()), seeds))
}

async fn connect_and_prepare(
    config: &MongodbStore,
    password: Option<&str>,
    access: Access,
    host: &Host,
) -> Result<(MongodbObjects, BackingSet), StoreError> {
    let shown = redact::uri(&config.connection);
    let (opened, seeds) = client(config, password, host).await?;
    let hello = failure::retry(|| opened.database.run_command(doc! { "hello": 1 })).await;
    let hello = hello.map_err(|error| failure::store_error(&shown, &error))?;
    let mut set = backing_set(&hello).map_err(|detail| refused(&shown, detail))?;
    // Also include the names by which this daemon reaches them.
    set.hosts.extend(seeds);
    if access == Access::Read {
        return Ok((opened, set));
    }

    set.id = read_replica_set_id(&opened).await;
    let listing = IndexModel::builder()
        .keys(doc! { "_id": 1, "size": 1 })
        .options(IndexOptions::builder().name(LISTING.to_owned()).build())
        .build();
    failure::retry(|| opened.objects.create_index(listing.clone()))
        .await
        .map_err(|error| failure::store_error(&shown, &error))?;

    // Created now, because older servers create no collection within a transaction. The content of chunks is compressed
    // already.
    let uncompressed = doc! { "wiredTiger": { "configString": "block_compressor=none" } };
    for (name, engine) in [("chunks", Some(uncompressed)), ("pending", None)] {
        let create = || {
            let request = opened.database.create_collection(name);
            request.optional(engine.clone(), |request, engine| request.storage_engine(engine))
        };
        match failure::retry(create).await {
            Err(error) if !failure::exists_already(&error) => return Err(failure::store_error(&shown, &error)),
            _ => {}
        }
    }

    let sweeping = opened.clone();
    host.spawn(async move {
        if let Err(error) = sweeping.remove_leftovers().await {
            tracing::warn!(
                %error,
                "chunks of unfinished writes cannot be removed from the store now; the next start tries again"
            );
        }
    })
    .detach();
    Ok((opened, set))
}

async fn options(config: &MongodbStore, password: Option<&str>, shown: &str) -> Result<ClientOptions, StoreError> {
    let parsed = ConnectionString::parse(&config.connection).map_err(|message| refused(shown, message))?;
    for remark in parsed.warnings() {
        tracing::info!("the store's connection string: {remark}");
    }

    let mut options = parsed
        .options()
        .await
        .map_err(|error| refused(shown, message::plain(&error.kind.to_string())))?;
    if let Some(password) = password {
        let credential = options.credential.as_mut();
        let credential = credential.ok_or_else(|| refused(shown, "passwordFile needs a user name before the @"))?;
        credential.password = Some(password.to_owned());
    }

    options.app_name = Some("headwater store".to_owned());
    options.write_concern = Some(
        WriteConcern::builder()
            .w(Acknowledgment::Majority)
            .journal(true)
            .w_timeout(MAJORITY_DEADLINE)
            .build(),
    );
    options.read_concern = Some(ReadConcern::majority());
    options.selection_criteria = Some(SelectionCriteria::ReadPreference(ReadPreference::Primary));
    options.server_selection_timeout = Some(SELECTION_DEADLINE);
    options.connect_timeout = options.connect_timeout.or(Some(Duration::from_secs(5)));
    Ok(options)
}

async fn read_replica_set_id(opened: &MongodbObjects) -> Option<String> {
    let admin = opened.database.client().database("admin");
    let reply = admin.run_command(doc! { "replSetGetConfig": 1 }).await.ok()?;
    let settings = reply.get_document("config").ok()?.get_document("settings").ok()?;
    Some(settings.get_object_id("replicaSetId").ok()?.to_hex())
}

fn backing_set(hello: &Document) -> Result<BackingSet, String> {
    let name = hello
        .get_str("setName")
        .map_err(|_| "it is not a replica set: start it with --replSet, with three members in production".to_owned())?;
    let hosts = hello.get_array("hosts").into_iter().flatten();
    Ok(BackingSet {
        name: name.to_owned(),
        id: None,
        hosts: hosts.filter_map(|host| host.as_str().map(str::to_owned)).collect(),
    })
}
