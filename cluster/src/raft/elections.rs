//! Decides when this member may stand for election.
//!
//! This version of openraft has no pre-vote: a member that hears no leader raises its term at every timeout. If the others can
//! call it although it cannot call them, as behind a one-sided firewall, its answers then depose every leader that they elect.
//! So a member that has stood once stands again only after a majority has answered it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use headwater_host::Transport;
use openraft::ServerState;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::network::Peer;
use super::settings::Settings;
use super::wire::{Kind, VoteAnswer, VoteCall};
use super::{Raft, Vote};
use crate::records::nodes::NodeId;

/// A reason not to stand for election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pause {
    /// This member led until a moment ago, and another shall have the first chance.
    Yielding,
    /// It hands its leadership over.
    HandingOver,
    /// No majority has answered it since it last stood.
    NoMajority,
}

/// Switches Raft's election timer off while there is any [`Pause`].
pub(crate) struct Elections {
    raft: Raft,
    node: NodeId,
    transport: Arc<dyn Transport>,
    heartbeat: Duration,
    /// The longest election timeout.
    timeout: Duration,
    pauses: Mutex<BTreeSet<Pause>>,
    /// The end of [`Pause::Yielding`].
    yields_until: Mutex<Instant>,
    has_yielded: Notify,
}

impl Elections {
    pub(crate) fn new(raft: Raft, node: NodeId, settings: &Settings) -> Self {
        Elections {
            raft,
            node,
            transport: settings.transport.clone(),
            heartbeat: Duration::from_millis(settings.heartbeat_ms),
            timeout: Duration::from_millis(settings.election_max_ms),
            pauses: Mutex::default(),
            yields_until: Mutex::new(Instant::now()),
            has_yielded: Notify::new(),
        }
    }

    pub(crate) fn pause(&self, reason: Pause) {
        let mut pauses = self.pauses.lock();
        pauses.insert(reason);
        self.raft.runtime_config().elect(false);
    }

    pub(crate) fn resume(&self, reason: Pause) {
        let mut pauses = self.pauses.lock();
        pauses.remove(&reason);
        self.raft.runtime_config().elect(pauses.is_empty());
    }

    /// Leaves the next election to the others, for so many of the longest election timeouts.
    pub(crate) fn yield_for(&self, timeouts: u32) {
        *self.yields_until.lock() = Instant::now() + timeouts * self.timeout;
        self.pause(Pause::Yielding);
        self.has_yielded.notify_one();
    }

    /// Begins and ends the pauses that depend on time and on other members, until Raft ends.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.pause_after_candidacies() => {}
            () = self.end_yielding() => {}
        }
    }

    async fn end_yielding(&self) {
        loop {
            self.has_yielded.notified().await;
            let deadline = *self.yields_until.lock();
            sleep_until(deadline).await;

            // If it has yielded again meanwhile, a notification is waiting.
            let latest = self.yields_until.lock();
            if *latest == deadline {
                self.resume(Pause::Yielding);
            }
        }
    }

    async fn pause_after_candidacies(&self) {
        let mut metrics = self.raft.server_metrics();
        let mut last_candidacy = None;
        loop {
            let candidacy =
                metrics.wait_for(|now| now.state == ServerState::Candidate && Some(now.vote) != last_candidacy);
            let Ok(vote) = candidacy.await.map(|now| now.vote) else {
                return;
            };
            last_candidacy = Some(vote);

            self.pause(Pause::NoMajority);
            while !self.reaches_majority().await {
                sleep(self.heartbeat).await;
            }
            self.resume(Pause::NoMajority);
        }
    }

    /// Calls the other voters, and returns as soon as a majority has answered.
    async fn reaches_majority(&self) -> bool {
        let membership = self.raft.server_metrics().borrow().membership_config.clone();
        let others = membership.voter_ids().filter(|voter| *voter != self.node.0);
        let mut probes: FuturesUnordered<_> = others.map(|voter| self.probe(voter)).collect();

        let mut reached = BTreeSet::from([self.node.0]);
        while !is_majority(&reached, membership.membership().get_joint_config()) {
            let Some(answered) = probes.next().await else {
                return false;
            };
            reached.extend(answered);
        }
        true
    }

    /// Returns `voter` if it answers. The call asks for a vote in term 0, which changes nothing and which every release knows.
    async fn probe(&self, voter: u64) -> Option<u64> {
        let call = VoteCall {
            vote: (&Vote::default()).into(),
            last: None,
        };
        let peer = Peer::new(self.transport.clone(), voter);
        let answer = peer.call::<VoteAnswer>(Kind::Vote, &call, self.timeout).await;
        answer.is_ok().then_some(voter)
    }
}

/// While the membership changes, there are two sets of voters, and a leader needs a majority of each.
fn is_majority(members: &BTreeSet<u64>, voter_sets: &[BTreeSet<u64>]) -> bool {
    voter_sets
        .iter()
        .all(|voters| 2 * voters.intersection(members).count() > voters.len())
}
