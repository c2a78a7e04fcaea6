//! What a target shows of its identity. None of it needs a role.

use std::sync::Arc;

use bson::{Bson, Document, doc};
use headwater_protocol::admin::ServerView;
use headwater_protocol::redact;
use mongodb::options::{SelectionCriteria, ServerAddress};

use super::target::first_batch;
use super::{LoadError, Target};

/// The server that answers at a target.
#[derive(Clone, Debug)]
pub struct Server {
    /// The address at which it is reached.
    pub address: String,
    /// The name of its replica set.
    pub set: Option<String>,
    /// The members that it announces.
    pub members: Vec<String>,
    /// Whether commands can reach those members too.
    pub is_whole_set: bool,
    /// Whether it is a mongos.
    pub is_router: bool,
    /// Whether it takes writes.
    pub is_writable: bool,
    /// The terms of its newest majority-committed entry, and of its newest entry.
    pub terms: Option<(i64, i64)>,
    /// Why its members are not followed, although the connection string asks for that.
    pub pinned: Option<String>,
}

impl Server {
    /// The server as users see it.
    pub fn view(&self) -> ServerView {
        let role = match &self.set {
            _ if self.is_router => "mongos".to_owned(),
            Some(set) if self.is_writable => format!("primary of replica set {set}"),
            Some(set) => format!("member of replica set {set}"),
            None => "standalone server".to_owned(),
        };
        ServerView {
            address: self.address.clone(),
            role,
            source_of: None,
        }
    }
}

fn term(hello: &Document, entry: &str) -> Option<i64> {
    let last_write = hello.get_document("lastWrite").ok()?;
    last_write.get_document(entry).ok()?.get_i64("t").ok()
}

impl Target {
    /// Asks who answers.
    pub async fn server(&self) -> Result<Server, LoadError> {
        let hello = self.run("admin", &doc! { "hello": 1 }).await?;
        let pinned = if self.transport.is_some() {
            None
        } else {
            let connection = self.connection.get().await;
            connection.map_err(|error| self.error("hello", &error))?.pinned.as_ref()
        };

        let is_whole_set = pinned.is_none() && !self.connection.is_direct();
        let address = match pinned {
            Some(pinned) => Some(pinned.address.to_string()),
            None if is_whole_set => hello.get_str("me").ok().map(str::to_owned),
            None => None,
        };

        let members = ["hosts", "passives"].into_iter().flat_map(|list| hello.get_array(list));
        Ok(Server {
            address: address.unwrap_or_else(|| redact::hosts(self.shown())),
            set: hello.get_str("setName").ok().map(str::to_owned),
            members: members.flatten().filter_map(Bson::as_str).map(str::to_owned).collect(),
            is_whole_set,
            is_router: hello.get_str("msg").is_ok_and(|msg| msg == "isdbgrid"),
            is_writable: hello.get_bool("isWritablePrimary").unwrap_or(false),
            terms: term(&hello, "majorityOpTime").zip(term(&hello, "opTime")),
            pinned: pinned.map(ToString::to_string),
        })
    }

    /// The id of the cluster behind a mongos, in hexadecimal; `None` if the user may not read it.
    pub async fn cluster_id(&self) -> Result<Option<String>, LoadError> {
        let reply = self.ask("config", &doc! { "find": "version" }).await?;
        let id = reply.and_then(|reply| first_batch(&reply).find_map(|row| row.get_object_id("clusterId").ok()));
        Ok(id.map(|id| id.to_hex()))
    }

    /// Uses a session on the primary or on one `member`, and returns its id in hexadecimal. The server remembers it for up to
    /// five minutes, and writes nothing now. A mongos passes the session on to the primary of every shard.
    pub async fn use_session(&self, member: Option<&str>) -> Option<String> {
        let client = self.client().await.ok()?;
        let admin = client.database("admin");
        let mut session = client.start_session().await.ok()?;

        let mut listing = admin.run_command(doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": true });
        if let Some(member) = member {
            let wanted = ServerAddress::parse(member).ok()?;
            let is_wanted = SelectionCriteria::Predicate(Arc::new(move |server| *server.address() == wanted));
            listing = listing.selection_criteria(is_wanted);
        }
        listing.session(&mut session).await.ok()?;

        match session.id().get("id")? {
            Bson::Binary(id) => Some(hex::encode(&id.bytes)),
            _ => None,
        }
    }
}
