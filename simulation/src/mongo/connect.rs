//! The agent's connections to a replica set, in place of MongoDB's driver.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bson::{Bson, Document, RawDocumentBuf, doc};
use headwater_agent::source::connect::Reply;
use headwater_agent::source::{Connect, Replies, Servers, SourceError, Target};
use headwater_model::Ts;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use super::oplog::Count;
use super::scan::Scan;
use super::server::{Refused, reply};
use super::set::{Shared, lock};
use crate::mutants::{self, Mutant};
use crate::obstacles::{Obstacle, OwnObstacles, Service};
use crate::process::KillSwitch;
use crate::trace;

/// The replica sets of a world, as one process reaches them.
pub struct Sources {
    /// All of them.
    pub sets: Vec<Shared>,
    /// The process.
    pub life: KillSwitch,
    /// What keeps its machine from single replica sets.
    pub obstacles: OwnObstacles,
    /// Draws how long commands take.
    pub rng: Mutex<SmallRng>,
}

/// How long the driver looks for a server.
const SELECTION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Deployment {
    set: Shared,
    obstacles: OwnObstacles,
    life: KillSwitch,
    rng: Arc<Mutex<SmallRng>>,
}

#[async_trait]
impl Connect for Sources {
    async fn connect(&self, uri: &str) -> Result<Arc<dyn Servers>, SourceError> {
        let is_meant = |set: &&Shared| {
            let set = lock(set);
            uri.ends_with(&format!("replicaSet={}", set.name)) && uri.contains(&set.members[0].address)
        };
        let set = self.sets.iter().find(is_meant);
        let set = set.ok_or_else(|| SourceError::Uri(format!("nothing at {uri}")))?;
        let seed = self.rng.lock().next_u64();
        Ok(Arc::new(Deployment {
            set: set.clone(),
            obstacles: self.obstacles.clone(),
            life: self.life.clone(),
            rng: Arc::new(Mutex::new(SmallRng::seed_from_u64(seed))),
        }))
    }
}

pub(super) fn of_server(refused: Refused) -> SourceError {
    SourceError::Server {
        code: refused.code.0,
        name: refused.code.1.to_owned(),
        message: refused.message,
    }
}

impl Deployment {
    /// Waits as long as one message takes. In a dead process it never returns.
    async fn travel(&self) -> Result<(), SourceError> {
        let most = lock(&self.set).draw.latency_ms;
        let ms = self.rng.lock().random_range(0..=most);
        tokio::time::sleep(Duration::from_millis(ms)).await;
        if !self.life.is_alive() {
            std::future::pending::<()>().await;
        }

        let service = Service::Source(lock(&self.set).name.clone());
        match self.obstacles.before(&service) {
            None => Ok(()),
            Some(Obstacle::Hangs) => std::future::pending().await,
            Some(_) => {
                tokio::time::sleep(SELECTION_TIMEOUT).await;
                Err(SourceError::Lost("no server answers".to_owned()))
            }
        }
    }

    fn choose(&self, to: &Target) -> Result<usize, SourceError> {
        let mongo = lock(&self.set);
        let up = |at: &usize| mongo.is_up(*at);
        let secondary = (0..mongo.members.len()).filter(|at| *at != mongo.primary).find(up);
        let chosen = match to {
            Target::Primary => Some(mongo.primary).filter(up),
            Target::Secondary | Target::Only => secondary.or(Some(mongo.primary).filter(up)),
            Target::Member(address) => mongo
                .members
                .iter()
                .position(|member| member.address == *address)
                .filter(up),
        };
        chosen.ok_or_else(|| SourceError::Lost(format!("no server for {to:?}")))
    }

    /// Writes a no-op entry into the oplog, and answers once a majority has it, or after a timeout.
    async fn write_noop(&self, at: usize, command: &Document) -> Result<Document, SourceError> {
        let failed = |code, name, message: &str| {
            of_server(Refused {
                code: (code, name),
                message: message.to_owned(),
            })
        };
        let written = {
            let mut mongo = lock(&self.set);
            if mongo.primary != at {
                return Err(failed(10107, "NotWritablePrimary", "not primary"));
            }
            let data = command.get_document("data").cloned().unwrap_or_default();
            let count = mongo.write(doc! { "op": "n", "ns": "", "o": data }, Vec::new());
            (count, mongo.oplog.position(count))
        };
        trace::mark("source: note written");
        let concern = command.get_document("writeConcern");
        let within = concern.and_then(|concern| concern.get_i32("wtimeout")).unwrap_or(5000);
        let began = tokio::time::Instant::now();
        let time = bson::Timestamp::from(written.1.ts);
        loop {
            match lock(&self.set).is_durable(written) {
                Some(true) => return Ok(doc! { "ok": 1.0, "operationTime": time }),
                Some(false) => {}
                None => {
                    return Err(failed(
                        11602,
                        "InterruptedDueToReplStateChange",
                        "operation was interrupted",
                    ));
                }
            }
            if began.elapsed() >= Duration::from_millis(within.unsigned_abs().into()) {
                trace::line("source: a note is not committed in time");
                let error = doc! { "code": 64, "codeName": "WriteConcernFailed" };
                return Ok(doc! { "ok": 1.0, "operationTime": time, "writeConcernError": error });
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

#[async_trait]
impl Servers for Deployment {
    fn is_direct(&self) -> bool {
        false
    }

    async fn command(&self, to: &Target, db: &str, command: Document) -> Result<Document, SourceError> {
        self.travel().await?;
        let at = self.choose(to)?;
        let answer = match command.contains_key("appendOplogNote") {
            true => self.write_noop(at, &command).await,
            false => lock(&self.set).answer(at, db, &command).map_err(of_server),
        };
        self.travel().await?;
        answer
    }

    async fn cursor(
        &self,
        to: &Target,
        db: &str,
        command: RawDocumentBuf,
        wait: Option<Duration>,
    ) -> Result<Box<dyn Replies>, SourceError> {
        self.travel().await?;
        let at = self.choose(to)?;
        let command = Document::try_from(&command).map_err(|e| SourceError::Answer(e.to_string()))?;
        let mut mongo = lock(&self.set);
        if command.contains_key("listCollections") && !command.contains_key("filter") {
            mongo.listed = mongo.oplog.count();
        }
        let kind = match (command.get_bool("tailable"), command.get("find")) {
            (Ok(true), _) => {
                let from = command
                    .get_document("filter")
                    .and_then(|f| f.get_document("ts")?.get_timestamp("$gte"));
                let from = from.map_or(Ts::ZERO, Ts::from);
                let first = mongo
                    .oplog
                    .count_at(Ts(from.0.saturating_sub(1)))
                    .max(mongo.oplog.truncated);
                Kind::Tail { sent: first, wait }
            }
            (_, Some(Bson::Binary(_))) if !command.contains_key("filter") => {
                Kind::Scan(Box::new(Scan::open(&mongo, at, &command)?))
            }
            _ => Kind::Once(Some(mongo.answer(at, db, &command).map_err(of_server)?)),
        };
        let boot = mongo.members[at].boot;
        drop(mongo);
        Ok(Box::new(Cursor {
            deployment: self.clone(),
            at,
            boot,
            command,
            kind,
        }))
    }
}

enum Kind {
    /// A single answer.
    Once(Option<Document>),
    /// A tailing cursor, with the newest count that it sent.
    Tail { sent: Count, wait: Option<Duration> },
    /// A scan of a collection.
    Scan(Box<Scan>),
}

struct Cursor {
    deployment: Deployment,
    at: usize,
    boot: u64,
    command: Document,
    kind: Kind,
}

/// How often a tailing cursor looks for new entries.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

#[async_trait]
impl Replies for Cursor {
    async fn next(&mut self) -> Option<Result<Reply, SourceError>> {
        if let Err(error) = self.deployment.travel().await {
            return Some(Err(error));
        }
        let began = tokio::time::Instant::now();
        loop {
            match self.step() {
                Ok(Some(Some(reply))) => return Some(Ok(Reply::Made(reply))),
                Ok(Some(None)) => return None,
                Err(error) => return Some(Err(error)),
                Ok(None) => {}
            }
            if let Kind::Tail { wait, .. } = &self.kind
                && began.elapsed() >= wait.unwrap_or_default()
            {
                return Some(Ok(Reply::Made(reply(Vec::new(), None))));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Cursor {
    /// `None` if there is nothing yet; `Some(None)` at the end.
    fn step(&mut self) -> Result<Option<Option<RawDocumentBuf>>, SourceError> {
        let mongo = lock(&self.deployment.set);
        if !mongo.is_up(self.at) || mongo.members[self.at].boot != self.boot {
            return Err(SourceError::Lost(format!("the connection to m{} broke", self.at)));
        }
        let view = mongo.view(self.at, &self.command);
        let most = mongo.draw.batch;
        match &mut self.kind {
            Kind::Once(answer) => Ok(Some(
                answer.take().and_then(|answer| RawDocumentBuf::try_from(&answer).ok()),
            )),
            Kind::Tail { sent, .. } => {
                if *sent < mongo.oplog.truncated {
                    return Err(of_server(Refused {
                        code: (136, "CappedPositionLost"),
                        message: "the oplog was truncated under the cursor".to_owned(),
                    }));
                }
                if view <= *sent {
                    return Ok(None);
                }
                let upto = view.min(*sent + most);
                let entries = (*sent + 1..=upto).filter_map(|count| mongo.oplog.entry(count));
                let mut entries: Vec<RawDocumentBuf> = entries.map(|entry| entry.bytes.clone()).collect();
                if mutants::is(Mutant::TailSkipsMigrated) {
                    entries.retain(|entry| !entry.get_bool("fromMigrate").unwrap_or(false));
                }
                if entries.len() > 3 && mutants::strikes(Mutant::TailSkipsEntry, 5) {
                    entries.remove(1);
                }
                if mutants::strikes(Mutant::TailAltersEntry, 7) {
                    alter(&mut entries);
                }
                *sent = upto;
                Ok(Some(Some(reply(entries, None))))
            }
            Kind::Scan(scan) => scan.step(&mongo, view).map(Some),
        }
    }
}

/// Changes one inserted document on its way to the agent.
fn alter(entries: &mut [RawDocumentBuf]) {
    for entry in entries {
        let Ok(mut document) = Document::try_from(&*entry) else {
            continue;
        };
        if document.get_str("op").is_ok_and(|op| op == "i")
            && let Ok(o) = document.get_document_mut("o")
        {
            o.insert("a", "altered");
            if let Ok(altered) = RawDocumentBuf::try_from(&document) {
                *entry = altered;
                return;
            }
        }
    }
}
