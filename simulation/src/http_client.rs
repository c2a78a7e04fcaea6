//! The HTTP clients of agents and daemons, over the simulated network.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_agent::service_client::{Call, HttpTransport};
use headwater_cluster::{Addresses, Network};
use headwater_host::{Host, Transport, TransportError};
use headwater_protocol::internal::{self, ClusterKey, Envelope};

use crate::mutants::{self, Mutant};
use crate::names::DAEMONS;
use crate::network::{Answer, NoReply, Peer, Request, Socket};
use crate::oracle::level::Readable;
use crate::process::KillSwitch;
use crate::trace;

/// The header with an API key.
pub fn bearer(key: &str) -> (&'static str, String) {
    ("authorization", format!("Bearer {key}"))
}

/// The HTTP client of an agent.
pub struct AgentWire {
    /// The agent.
    pub from: Peer,
    /// The network.
    pub socket: Socket,
    /// Daemons, by the host names of their URLs.
    pub daemons: Vec<Peer>,
    /// The timeout for an answer.
    pub patience: Duration,
    /// The agent's process.
    pub life: KillSwitch,
}

#[async_trait]
impl HttpTransport for AgentWire {
    async fn post(&self, call: Call) -> Result<(u16, Bytes), String> {
        if !self.life.is_alive() {
            return std::future::pending().await;
        }
        let rest = call.url.trim_start_matches("http://");
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let to = self.daemons.iter().find(|daemon| **daemon == host).copied();
        let to = to.ok_or_else(|| format!("no such host: {host}"))?;

        let body = match call.body.chunks.as_slice() {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        let request = Request {
            method: "POST",
            path: path.to_owned(),
            headers: vec![bearer(&call.key)],
            body: mutants::without_abilities(Mutant::AgentsHideAbilities, body),
        };

        match tokio::time::timeout(self.patience, self.socket.ask(self.from, to, request)).await {
            Ok(Ok(answer)) => Ok((answer.status, answer.body)),
            Ok(Err(silence)) => Err(format!("{silence:?}")),
            Err(_) => {
                trace::mark("agent: request timed out");
                Err("no answer in time".to_owned())
            }
        }
    }
}

/// The HTTP client of a daemon for calls to others, which are sealed as in `crates/client/src/transport.rs`. Clones share their state.
#[derive(Clone)]
pub struct DaemonWire {
    /// The daemon.
    pub from: Peer,
    /// The network.
    pub socket: Socket,
    /// The daemon's process.
    pub life: KillSwitch,
    /// The addresses of other daemons.
    pub addresses: Addresses,
    /// The key that all daemons share.
    pub key: ClusterKey,
    /// The cluster and the number of this node; unknown until it has joined.
    pub home: Arc<OnceLock<(String, u64)>>,
    /// The source of nonces.
    pub host: Host,
    /// For a daemon with feature level 1: judges what it receives.
    pub old: Option<Readable>,
}

impl DaemonWire {
    async fn send(self, peer: u64, kind: u8, body: Vec<u8>) -> Result<Vec<u8>, TransportError> {
        let address = self.addresses.of(peer);
        let to = address.and_then(|address| DAEMONS.into_iter().find(|name| *name == address));
        let to = to.ok_or(TransportError::UnknownPeer(peer))?;
        if !self.life.is_alive() {
            return std::future::pending().await;
        }
        let mut nonce = [0; 16];
        self.host.entropy.fill(&mut nonce);
        let envelope = Envelope::new(self.home.get(), peer, kind, nonce);
        let request = Request {
            method: "POST",
            path: internal::PATH.to_owned(),
            headers: self.key.headers(&envelope, &body).into(),
            body: body.into(),
        };
        let answer = self.socket.ask(self.from, to, request).await;
        let reason = match answer {
            Ok(Answer {
                seal: Some(seal), body, ..
            }) if self.key.is_answer(&nonce, &body, &seal) => {
                if let Some(readable) = &self.old {
                    readable.sent(self.from, kind, &body);
                }
                return Ok(mutants::without_abilities(Mutant::DaemonsHideAbilities, body).into());
            }
            Ok(Answer { status, .. }) => format!("it answers with status {status}"),
            Err(NoReply::Refused) => return Err(TransportError::Refused(peer)),
            Err(silence) => format!("{silence:?}"),
        };
        Err(TransportError::Unreachable { peer, reason })
    }
}

impl Network for DaemonWire {
    fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    fn set_identity(&self, cluster: &str, node: u64) {
        // This cannot fail: a process starts its daemon once.
        let _ = self.home.set((cluster.to_owned(), node));
    }
}

impl Transport for DaemonWire {
    fn call(&self, peer: u64, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.clone().send(peer, kind, body).boxed()
    }
}
