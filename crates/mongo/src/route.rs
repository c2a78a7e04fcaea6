//! Decides which server a connection string reaches: the one that it names, or the replica set to which that provably belongs.
//!
//! The driver drops the hosts of a string, and follows the names that their `hello` announces. Behind a published port or a
//! tunnel, such a name can lead to another server, even one with the same set name. So the names are followed only if the one
//! that a named server calls its own leads to the same process. `hello` shows the process, and needs no login.
//!
//! For example, the string names `localhost:27018`, and that server calls itself `db1:27017`. If `db1:27017` answers with the same
//! process id, that is the *proof*, and the driver may use the whole set. Otherwise the client is *pinned* to `localhost:27018`.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use mongodb::Client;
use mongodb::bson::{Bson, Document, doc};
use mongodb::error::Error;
use mongodb::event::EventHandler;
use mongodb::event::sdam::SdamEvent;
use mongodb::options::{ClientOptions, SelectionCriteria, ServerAddress, ServerMonitoringMode};
use tokio::sync::watch;

/// How often a server is asked until it answers: the driver's minimum.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// One failed proof may be a restart between two questions, or a lost packet of DNS.
const ATTEMPTS: usize = 3;

/// Creates a client, usually by [`crate::client`].
pub type CreateClient<'a> = &'a (dyn Fn(ClientOptions) -> BoxFuture<'a, Result<Client, String>> + Sync);

/// A client that reaches what its connection string names.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The client.
    pub client: Client,
    /// Set if the client stays on a named server, although the string does not ask for a direct connection.
    pub pinned: Option<Pinned>,
}

/// A member of a replica set whose announced names cannot be followed from here.
#[derive(Clone, Debug)]
pub struct Pinned {
    /// Its address in the connection string.
    pub address: ServerAddress,
    /// Whether its set has other members, so that another one may become the primary.
    pub has_peers: bool,
    is_primary: bool,
    reason: String,
}

impl fmt::Display for Pinned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.address, self.reason)
    }
}

/// Why there is no connection.
#[derive(Debug)]
pub enum ConnectError {
    /// A file of the connection string cannot be used.
    Unusable(String),
    /// No named server gave a usable answer within the timeout for server selection.
    Unreachable(Error),
}

/// Connects to the servers that `options` name. It waits until one of them answers, since a server that starts later could
/// announce any names.
pub async fn connect(options: &ClientOptions, create: CreateClient<'_>) -> Result<Connection, ConnectError> {
    let client = create(options.clone()).await.map_err(ConnectError::Unusable)?;
    if options.direct_connection == Some(true) || options.load_balanced == Some(true) {
        return Ok(Connection { client, pinned: None });
    }

    let prober = Prober {
        options,
        create,
        unproven: watch::Sender::default(),
    };

    // One proof suffices. Otherwise this ends when all proofs have failed, or when the driver's timeout has passed.
    let timeout_error = {
        let mut proofs: FuturesUnordered<_> = options.hosts.iter().map(|host| prober.prove(host)).collect();
        let mut timeout = pin!(describe_after_timeout(&client));
        loop {
            tokio::select! {
                biased;
                proof = proofs.next() => match proof.transpose()? {
                    Some(true) => return Ok(Connection { client: client.clone(), pinned: None }),
                    Some(false) => {}
                    None => break None,
                },
                error = &mut timeout => break Some(error),
            }
        }
    };

    // Without a proof, the client stays on a named member that has answered, if possible the primary.
    let unproven = prober.unproven.send_replace(Vec::new());
    let Some(pinned) = unproven.into_iter().max_by_key(|member| member.is_primary) else {
        let error = timeout_error.unwrap_or_else(|| std::io::Error::other("the connection string has no host").into());
        return Err(ConnectError::Unreachable(error));
    };
    let client = create(direct_options(options, &pinned.address)).await;
    Ok(Connection {
        client: client.map_err(ConnectError::Unusable)?,
        pinned: Some(pinned),
    })
}

/// The driver's own account of all hosts, after its timeout for server selection. No command and no login is sent.
async fn describe_after_timeout(client: &Client) -> Error {
    let admin = client.database("admin");
    let nobody = SelectionCriteria::Predicate(Arc::new(|_| false));
    match admin.run_command(doc! { "ping": 1 }).selection_criteria(nobody).await {
        Err(error) => error,
        // The driver ignores the criteria for a standalone server, whose proof arrives in a moment.
        Ok(_) => std::future::pending().await,
    }
}

fn direct_options(options: &ClientOptions, address: &ServerAddress) -> ClientOptions {
    let mut options = options.clone();
    options.hosts = vec![address.clone()];
    options.direct_connection = Some(true);
    options
}

/// A reply to `hello`.
#[derive(Clone)]
struct Hello(Document);

impl Hello {
    fn set(&self) -> Option<&str> {
        self.0.get_str("setName").ok()
    }

    fn flag(&self, name: &str) -> bool {
        self.0.get_bool(name).unwrap_or(false)
    }

    fn address(&self, field: &str) -> Option<ServerAddress> {
        ServerAddress::parse(self.0.get_str(field).ok()?).ok()
    }

    /// The members that are not hidden.
    fn members(&self) -> Vec<ServerAddress> {
        let listed = ["hosts", "passives", "arbiters"].into_iter();
        let names = listed.flat_map(|list| self.0.get_array(list)).flatten();
        names
            .filter_map(|name| ServerAddress::parse(name.as_str()?).ok())
            .collect()
    }

    /// The unique id of the process. Servers that only imitate MongoDB may have none, and then nothing contradicts them.
    fn process(&self) -> Option<&Bson> {
        self.0.get_document("topologyVersion").ok()?.get("processId")
    }

    /// Whether the driver would use this server. It ignores a retired member, and one of another set than the string names.
    fn is_usable_with(&self, options: &ClientOptions) -> bool {
        match (self.set(), &options.repl_set_name) {
            (set, Some(wanted)) => set == Some(wanted),
            (Some(_), None) => true,
            (None, None) => {
                let is_router = self.0.contains_key("msg");
                // A server with `isreplicaset` runs with `--replSet`, but is no member.
                let is_sole_standalone = options.hosts.len() == 1 && !self.flag("isreplicaset");
                is_router || is_sole_standalone
            }
        }
    }
}

/// The heartbeats of one server.
struct Heartbeats {
    replies: watch::Receiver<Option<Hello>>,
    _client: Client,
}

impl Heartbeats {
    /// The next reply; `None` if the heartbeat failed.
    async fn next(&mut self) -> Option<Hello> {
        match self.replies.changed().await {
            Ok(()) => self.replies.borrow_and_update().clone(),
            Err(_) => std::future::pending().await,
        }
    }
}

struct Prober<'a, 'b> {
    options: &'a ClientOptions,
    create: CreateClient<'b>,
    /// The named members that have answered without a proof so far.
    unproven: watch::Sender<Vec<Pinned>>,
}

impl Prober<'_, '_> {
    /// Heartbeats show a refused connection at once, which a command shows only after its timeout.
    async fn listen(&self, address: &ServerAddress) -> Result<Heartbeats, ConnectError> {
        let (sender, replies) = watch::channel(None);
        let mut options = direct_options(self.options, address);
        options.credential = None;
        options.min_pool_size = None;
        options.heartbeat_freq = Some(ASK_EVERY);
        options.server_monitoring_mode = Some(ServerMonitoringMode::Poll);
        options.sdam_event_handler = Some(EventHandler::callback(move |event| match event {
            SdamEvent::ServerHeartbeatSucceeded(event) => _ = sender.send(Some(Hello(event.reply))),
            SdamEvent::ServerHeartbeatFailed(_) => _ = sender.send(None),
            _ => {}
        }));

        let client = (self.create)(options).await.map_err(ConnectError::Unusable)?;
        Ok(Heartbeats {
            replies,
            _client: client,
        })
    }

    async fn hello(&self, address: &ServerAddress) -> Result<Option<Hello>, ConnectError> {
        Ok(self.listen(address).await?.next().await)
    }

    /// Whether the driver may follow what a named host announces. It never ends for a host without a usable answer.
    async fn prove(&self, named: &ServerAddress) -> Result<bool, ConnectError> {
        let mut heartbeats = self.listen(named).await?;
        let mut attempts = 0;
        while attempts < ATTEMPTS {
            let Some(hello) = heartbeats
                .next()
                .await
                .filter(|hello| hello.is_usable_with(self.options))
            else {
                continue;
            };
            // A router and a standalone server announce no names.
            let (Some(own), Some(_)) = (hello.address("me"), hello.set()) else {
                return Ok(true);
            };

            if attempts == 0 {
                // The timeout in `connect` may pass during the first attempt, so the member is recorded before it.
                self.record_unproven(
                    named,
                    &hello,
                    "announces members that do not answer from here".to_owned(),
                );
            }
            match self.find_mismatch(named, &own, &hello).await? {
                Some(reason) => self.record_unproven(named, &hello, reason),
                None => return Ok(true),
            }
            attempts += 1;
        }
        Ok(false)
    }

    /// Why the names in a member's reply may lead to another set; `None` if they can be followed. `named` is the member's address
    /// in the connection string, and `own` the one that it announces.
    async fn find_mismatch(
        &self,
        named: &ServerAddress,
        own: &ServerAddress,
        hello: &Hello,
    ) -> Result<Option<String>, ConnectError> {
        if own != named {
            let problem = match self.hello(own).await? {
                None => Some("does not answer from here"),
                Some(other) if other.process() != hello.process() => Some("is another server from here"),
                Some(_) => None,
            };
            if let Some(problem) = problem {
                return Ok(Some(format!("calls itself {own}, which {problem}")));
            }
        }

        if hello.flag("hidden") {
            // The driver would leave a hidden member for members that do not list it.
            let members = hello.members();
            let replies = join_all(members.iter().map(|member| self.hello(member))).await;
            let mut replies = replies.into_iter().flatten().flatten();
            let is_joined = replies.any(|other| other.set() == hello.set());
            if is_joined {
                return Ok(None);
            }
            return Ok(Some("announces members that do not answer from here".to_owned()));
        }

        let Some(primary) = hello.address("primary").filter(|primary| primary != own) else {
            return Ok(None);
        };
        // A primary that does not answer is no mismatch: it may have died just now.
        let reply = tokio::time::timeout(ASK_EVERY * 4, self.hello(&primary)).await;
        let is_stranger = |other: Hello| other.set().is_some() && !other.members().contains(own);
        let is_stranger = reply.ok().transpose()?.flatten().is_some_and(is_stranger);
        Ok(is_stranger.then(|| format!("calls its primary {primary}, which is of another replica set from here")))
    }

    fn record_unproven(&self, named: &ServerAddress, hello: &Hello, reason: String) {
        self.unproven.send_modify(|all| {
            all.retain(|other| other.address != *named);
            all.push(Pinned {
                address: named.clone(),
                has_peers: hello.members().len() > 1,
                is_primary: hello.flag("isWritablePrimary") || hello.flag("ismaster"),
                reason,
            });
        });
    }
}
