//! One server of the source, and commands to it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bson::raw::cstr;
use bson::{Bson, Document, RawDocumentBuf, doc};
use headwater_model::Namespace;
use headwater_model::ids::CONFIG_SHARD;
use headwater_model::server_version::series;
use headwater_mongo::shard_identity;

use super::batch::Batches;
use super::connect::{Servers, Target};
use super::error::SourceError;
use super::hello::Hello;

/// One server. Cheap to clone.
#[derive(Clone)]
pub struct Member {
    servers: Arc<dyn Servers>,
    to: Target,
    address: Arc<str>,
    pub(super) timeout: Duration,
}

impl Member {
    pub(super) fn new(servers: Arc<dyn Servers>, to: Target, address: &str, timeout: Duration) -> Self {
        Member {
            servers,
            to,
            address: address.into(),
            timeout,
        }
    }

    /// `host:port`, for messages.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Runs a command whose reply is small.
    pub async fn command(&self, db: &str, command: Document) -> Result<Document, SourceError> {
        let running = self.servers.command(&self.to, db, without_time_limit(command));
        match tokio::time::timeout(self.timeout, running).await {
            Ok(result) => result,
            Err(_) => Err(self.timeout_error()),
        }
    }

    /// Runs a query whose small result comes in a single batch, and returns that.
    pub async fn single_batch(&self, db: &str, find: Document) -> Result<Vec<Bson>, SourceError> {
        let reply = self.command(db, find).await?;
        let batch = reply
            .get_document("cursor")
            .and_then(|cursor| cursor.get_array("firstBatch"));
        batch.cloned().map_err(SourceError::answer)
    }

    /// Runs a command that returns a cursor. `wait` is how long the server may hold back an empty batch of an awaitData cursor.
    pub async fn batches(
        &self,
        db: &str,
        command: RawDocumentBuf,
        wait: Option<Duration>,
    ) -> Result<Batches, SourceError> {
        let running = self
            .servers
            .cursor(&self.to, db, cursor_without_time_limit(command), wait);
        match tokio::time::timeout(self.timeout, running).await {
            Ok(Ok(replies)) => Ok(Batches::new(replies, self.clone())),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(self.timeout_error()),
        }
    }

    /// Like [`Member::batches`], for commands that read documents or indexes as they are stored: a time series is a
    /// collection of buckets then, not of measurements. Before MongoDB 8.3 such a collection always had a name of its
    /// own; since then a command needs an option for it.
    pub async fn stored_batches(
        &self,
        db: &str,
        command: RawDocumentBuf,
        server_version: &str,
    ) -> Result<Batches, SourceError> {
        if major_minor(server_version) >= RAW_DATA_SINCE {
            let mut raw = command.clone();
            raw.append(cstr!("rawData"), true);
            match self.batches(db, raw, None).await {
                // While a replica set is upgraded, this member may still have an older version, and then no collection
                // that needs the option.
                Err(error) if error.is_unknown_option() => {}
                answered => return answered,
            }
        }
        self.batches(db, command, None).await
    }

    pub(super) fn timeout_error(&self) -> SourceError {
        SourceError::Lost(format!(
            "{} did not answer within {} s",
            self.address,
            self.timeout.as_secs()
        ))
    }

    /// What the server reports about itself.
    pub async fn hello(&self) -> Result<Hello, SourceError> {
        Ok(Hello::of(&self.command("admin", doc! { "hello": 1 }).await?))
    }

    /// `buildInfo.version`.
    pub async fn version(&self) -> Result<String, SourceError> {
        let reply = self.command("admin", doc! { "buildInfo": 1 }).await?;
        reply.get_str("version").map(str::to_owned).map_err(SourceError::answer)
    }

    /// The databases that belong in a backup.
    pub async fn databases(&self) -> Result<Vec<String>, SourceError> {
        // By default a server silently omits the databases on which the user has no privilege.
        let reply = self
            .command(
                "admin",
                doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": false },
            )
            .await?;

        let databases = reply.get_array("databases").map_err(SourceError::answer)?;
        let names = databases
            .iter()
            .filter_map(|db| db.as_document()?.get_str("name").ok().map(str::to_owned));
        Ok(names.filter(|name| Namespace::is_backed_up_database(name)).collect())
    }

    /// The configuration of its replica set; empty if the server does not tell this user.
    async fn configuration(&self) -> Result<Document, SourceError> {
        match self.command("admin", doc! { "replSetGetConfig": 1 }).await {
            Err(error @ SourceError::Server { .. }) if !error.is_server_gone() => Ok(Document::new()),
            reply => Ok(reply?.get_document("config").cloned().unwrap_or_default()),
        }
    }

    /// The `replicaSetId` in hexadecimal; `None` if the server does not tell this user.
    pub async fn set_id(&self) -> Result<Option<String>, SourceError> {
        let configuration = self.configuration().await?;
        let settings = configuration.get_document("settings");
        let id = settings.and_then(|settings| settings.get_object_id("replicaSetId"));
        Ok(id.ok().map(|id| id.to_hex()))
    }

    /// The addresses of the other members with data. Only the configuration names the hidden ones.
    pub async fn peers(&self, hello: &Hello) -> Result<BTreeSet<String>, SourceError> {
        let configuration = self.configuration().await?;
        let members = configuration.get_array("members").into_iter().flatten();
        let configured = members
            .filter_map(Bson::as_document)
            .filter(|member| !member.get_bool("arbiterOnly").unwrap_or(false))
            .filter_map(|member| member.get_str("host").ok());
        let announced = hello.members.iter().map(String::as_str);

        let mut peers: BTreeSet<String> = configured.chain(announced).map(str::to_lowercase).collect();
        peers.remove(self.address());
        Ok(peers)
    }

    /// Whichever server answers at another address. The caller must prove what that is.
    pub async fn connect_beside(&self, address: &str) -> Result<Member, SourceError> {
        let servers = self.servers.connect_beside(address).await?;
        Ok(Member::new(servers, Target::Only, address, self.timeout))
    }

    /// Whether a client has lately used the session with this id on this server. The role `clusterMonitor` may ask.
    pub async fn has_session(&self, id: &str) -> Result<bool, SourceError> {
        let id = bson::Uuid::parse_str(id).map_err(SourceError::answer)?;
        let pipeline = [
            doc! { "$listLocalSessions": { "allUsers": true } },
            doc! { "$match": { "_id.id": id } },
        ];
        let search = doc! { "aggregate": 1, "pipeline": &pipeline[..], "cursor": {} };
        Ok(!self.single_batch("admin", search).await?.is_empty())
    }

    /// The shard that the server reports to belong to; `None` for a plain replica set.
    pub async fn shard(&self) -> Result<Option<String>, SourceError> {
        let name = match self.command("admin", shard_identity::command()).await {
            Err(error) if error.is_unauthorized() => match self.command("admin", doc! { "shardingState": 1 }).await {
                // A server may reject this too. One that does not answer may still be a shard.
                Err(SourceError::Server { .. }) => None,
                state => state?.get_str("shardName").ok().map(str::to_owned),
            },
            reply => shard_identity::name(&reply?),
        };
        Ok(name.filter(|shard| shard != CONFIG_SHARD))
    }
}

/// The first version that stores time series under the name that their users gave them, and reads them with `rawData`.
const RAW_DATA_SINCE: (u32, u32) = (8, 3);

/// The first two numbers of a server version. Text that is no version counts as older than all.
pub fn major_minor(server_version: &str) -> (u32, u32) {
    series(server_version).unwrap_or_default()
}

/// Commands to which MongoDB 8.0 and later apply the cluster parameter `defaultMaxTimeMS`, if they name no limit. It is
/// meant for queries of users: a scan that it interrupts again and again would never end. The limit of the command that
/// opens a cursor holds for all its batches; `getMore` accepts none.
const READS: [&str; 3] = ["find", "aggregate", "count"];
const TIME_LIMIT: &str = "maxTimeMS";

fn without_time_limit(mut command: Document) -> Document {
    if READS.iter().any(|read| command.contains_key(read)) && !command.contains_key(TIME_LIMIT) {
        command.insert(TIME_LIMIT, 0);
    }
    command
}

fn cursor_without_time_limit(mut command: RawDocumentBuf) -> RawDocumentBuf {
    let has = |name: &str| matches!(command.get(name), Ok(Some(_)));
    if READS.iter().any(|read| has(read)) && !has(TIME_LIMIT) {
        command.append(cstr!("maxTimeMS"), 0);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::rawdoc;

    #[test]
    fn reads_have_no_time_limit_unless_they_name_one() {
        for (given, sent) in [
            (doc! { "find": "c" }, doc! { "find": "c", "maxTimeMS": 0 }),
            (doc! { "aggregate": "c" }, doc! { "aggregate": "c", "maxTimeMS": 0 }),
            (
                doc! { "find": "c", "maxTimeMS": 9 },
                doc! { "find": "c", "maxTimeMS": 9 },
            ),
            (doc! { "hello": 1 }, doc! { "hello": 1 }),
        ] {
            let raw = |command: &Document| RawDocumentBuf::try_from(command).unwrap();
            assert_eq!(cursor_without_time_limit(raw(&given)), raw(&sent));
            assert_eq!(without_time_limit(given), sent);
        }
        let listing = rawdoc! { "listCollections": 1 };
        assert_eq!(cursor_without_time_limit(listing.clone()), listing);
    }

    #[test]
    fn versions_are_compared_by_their_numbers() {
        assert!(major_minor("8.3.0-rc1") >= RAW_DATA_SINCE && major_minor("9.0.4") >= RAW_DATA_SINCE);
        assert!(
            major_minor("8.2.11") < RAW_DATA_SINCE
                && major_minor("8.0.30") < RAW_DATA_SINCE
                && major_minor("") < (4, 0)
        );
    }
}
