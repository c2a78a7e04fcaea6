//! A double of 9.0 and later, which conda-forge does not have: a proxy of the wire protocol before a genuine mongod. The mongod
//! stores, replicates and answers; the proxy refuses and rewrites the commands that differ in the release that it stands for.

mod dialect;
mod viewless;

use std::sync::Arc;

use anyhow::Result;
use bson::{Bson, Document, doc};
use headwater_tests::wire::{Wire, answer, receive};
use headwater_tests::{ReplicaSet, TestEnvironment};
use mongodb::Client;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use crate::versions::steps::single;
use dialect::Dialect;

/// Changes the reply to a command.
type Change = Box<dyn FnMut(&Document, &mut Document) + Send>;

/// A running double of a replica set with one member. The proxy ends with the test's runtime.
pub struct Double {
    /// The real server, which shows what was stored.
    pub behind: ReplicaSet,
    pub uri: String,
    pub client: Client,
    state: Arc<Mutex<State>>,
}

struct State {
    dialect: Dialect,
    change: Change,
    rewrite: Box<dyn FnMut(&mut Document) + Send>,
    trap: Option<Trap>,
}

/// Waits for one command.
struct Trap {
    catches: Box<dyn FnMut(&Document) -> bool + Send>,
    caught: oneshot::Sender<HeldCommand>,
}

/// A command that the server gets only when this is dropped.
pub struct HeldCommand {
    pub command: Document,
    _release: oneshot::Sender<()>,
}

impl Double {
    /// Starts a double of this release.
    pub async fn start(env: &TestEnvironment, release: &'static str) -> Result<Double> {
        Double::before(env.replica_set(single("8.0")).await?, Some(release)).await
    }

    /// Starts the proxy before a server that runs. Without a release, the server answers as it is.
    #[expect(
        clippy::disallowed_methods,
        reason = "a proxy of the test's own, beside the processes under test"
    )]
    pub async fn before(behind: ReplicaSet, release: Option<&'static str>) -> Result<Double> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let uri = format!("mongodb://{address}/?replicaSet={}", behind.name());
        let state = Arc::new(Mutex::new(State {
            dialect: Dialect::new(release, address),
            change: Box::new(|_, _| {}),
            rewrite: Box::new(|_| {}),
            trap: None,
        }));
        let (server, shared) = (behind.member(0).address(), state.clone());
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(serve(caller, server.clone(), shared.clone()));
            }
        });
        let client = Client::with_uri_str(&uri).await?;
        Ok(Double {
            behind,
            uri,
            client,
            state,
        })
    }

    /// Stands for another release from now on.
    pub fn set_release(&self, release: &'static str) {
        self.state.lock().dialect.release = Some(release);
    }

    /// Lets `rewrite` change every command from now on, before the server gets it.
    pub fn on_command(&self, rewrite: impl FnMut(&mut Document) + Send + 'static) {
        self.state.lock().rewrite = Box::new(rewrite);
    }

    /// Holds back the first command that `catches` accepts.
    pub fn hold(&self, catches: impl FnMut(&Document) -> bool + Send + 'static) -> oneshot::Receiver<HeldCommand> {
        let (caught, held) = oneshot::channel();
        let catches = Box::new(catches);
        self.state.lock().trap = Some(Trap { catches, caught });
        held
    }

    /// Calls `change` with every command from now on, and with the reply that the double is about to send.
    pub fn on_reply(&self, change: impl FnMut(&Document, &mut Document) + Send + 'static) {
        self.state.lock().change = Box::new(change);
    }
}

/// The reply to a command that fails.
pub fn refusal(code: i32, message: &str) -> Document {
    doc! { "ok": 0.0, "code": code, "codeName": "Refused", "errmsg": message }
}

/// The results in the reply of a cursor.
pub fn batch(reply: &mut Document) -> Option<&mut Vec<Bson>> {
    let cursor = reply.get_document_mut("cursor").ok()?;
    cursor.iter_mut().find_map(|(_, value)| value.as_array_mut())
}

/// The documents in the reply of a cursor; none in any other reply.
pub fn results(reply: &mut Document) -> impl Iterator<Item = &mut Document> {
    batch(reply).into_iter().flatten().filter_map(Bson::as_document_mut)
}

/// A field of text; empty if it is missing.
pub fn text<'a>(document: &'a Document, name: &str) -> &'a str {
    document.get_str(name).unwrap_or_default()
}

/// The name of a command, which is its first field.
pub fn name_of(command: &Document) -> &str {
    command.keys().next().map_or("", String::as_str)
}

/// Answers the commands of one connection until it is closed.
async fn serve(mut caller: TcpStream, server: String, state: Arc<Mutex<State>>) -> Result<()> {
    caller.set_nodelay(true)?;
    let mut server = Wire::connect(&server).await?;
    loop {
        let (id, mut command) = receive(&mut caller).await?;
        (state.lock().rewrite)(&mut command);
        let trap = state.lock().trap.take_if(|trap| (trap.catches)(&command));
        if let Some(trap) = trap {
            let (_release, released) = oneshot::channel();
            let command = command.clone();
            _ = trap.caught.send(HeldCommand { command, _release });
            _ = released.await;
        }

        let translated = state.lock().dialect.request(&command);
        let mut reply = match translated {
            Ok(translated) => server.ask(text(&command, "$db"), &translated).await?,
            Err((code, message)) => refusal(code, message),
        };
        {
            let mut state = state.lock();
            state.dialect.reply(&command, &mut reply);
            (state.change)(&command, &mut reply);
        }
        answer(&mut caller, id, &reply).await?;
    }
}
