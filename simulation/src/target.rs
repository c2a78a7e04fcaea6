//! A model of the replica set that a follower writes to. It answers MongoDB's commands, so the loader and the fence that run
//! are those of the product.
//!
//! [`collections`] has the meaning of the commands, and [`server`] that of transactions. This file has the way there.

pub mod collections;
mod documents;
pub mod server;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bson::{Document, RawDocument};
use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_host::TargetTransport;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::sleep;

use crate::obstacles::{Obstacle, OwnObstacles, Service};
use crate::process::KillSwitch;
use crate::trace;
use server::{OUT_OF_THE_BLUE, Server};

/// The connection string of the target.
pub const URI: &str = "mongodb://standby:27017/?replicaSet=standby";

const LATENCY_MS_MAX: u64 = 10;
/// How long the driver looks for a server that does not answer.
const SELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a command looks whether the transaction in its way has ended.
const LOCK_POLL: Duration = Duration::from_millis(100);

/// The target, as all processes share it.
pub type SharedServer = Arc<Mutex<Server>>;

/// The way from one process to the target.
#[derive(Clone, Debug)]
pub struct Link {
    server: SharedServer,
    life: KillSwitch,
    obstacles: OwnObstacles,
    random: Arc<Mutex<SmallRng>>,
}

impl Link {
    /// A link that carries nothing once the process is dead.
    pub fn new(server: SharedServer, life: KillSwitch, obstacles: OwnObstacles, random: SmallRng) -> Link {
        Link {
            server,
            life,
            obstacles,
            random: Arc::new(Mutex::new(random)),
        }
    }

    /// Takes as long as one message, and fails if that is lost.
    async fn travel(&self) -> io::Result<()> {
        let ms = self.random.lock().random_range(1..=LATENCY_MS_MAX);
        sleep(Duration::from_millis(ms)).await;

        if let Some(obstacle) = self.obstacles.before(&Service::Target) {
            if obstacle == Obstacle::Hangs {
                sleep(SELECTION_TIMEOUT).await;
            }
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        let server = self.server.lock();
        let is_lost = self.random.lock().random_ratio(server.lost_per_thousand, 1000);
        if is_lost || server.is_down || !self.life.is_alive() {
            trace::mark("target: message lost");
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }

    fn answer(&self, db: &str, command: &Document, transaction: Option<u64>) -> Option<Document> {
        let mut server = self.server.lock();
        let mut random = self.random.lock();
        if random.random_ratio(server.failed_per_thousand, 1000) {
            let failure = OUT_OF_THE_BLUE[random.random_range(0..OUT_OF_THE_BLUE.len())];
            return Some(server.fail(db, command, transaction, failure));
        }
        server.answer(db, command, transaction)
    }

    async fn exchange(self, db: String, command: Vec<u8>, transaction: Option<u64>) -> io::Result<Vec<u8>> {
        let command = RawDocument::from_bytes(&command).and_then(Document::try_from);
        let command = command.map_err(io::Error::other)?;
        self.travel().await?;

        let reply = loop {
            match self.answer(&db, &command, transaction) {
                Some(reply) => break reply,
                None => sleep(LOCK_POLL).await,
            }
        };

        self.travel().await?;
        reply.to_vec().map_err(io::Error::other)
    }
}

impl TargetTransport for Link {
    fn new_transaction(&self) -> u64 {
        self.server.lock().new_transaction()
    }

    fn send(&self, db: &str, command: &[u8], transaction: Option<u64>) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        self.clone()
            .exchange(db.to_owned(), command.to_vec(), transaction)
            .boxed()
    }
}
