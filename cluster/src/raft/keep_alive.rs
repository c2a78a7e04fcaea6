//! Keeps a leader in touch with its followers while a disk is slow.
//!
//! openraft sends no heartbeat while it waits for its own flush, or for the answer to the last one. The leader then sends
//! *keep-alives*: appends without any content, which every release takes as a heartbeat. A follower that waits for its own disk
//! answers them at once ([`super::serve`]), so the leader can tell it from one that is gone.
//!
//! A leader that gets no answers falls silent. Its calls may still arrive, and would keep the others from electing a successor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use headwater_host::Transport;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::activity::Activity;
use super::elections::is_majority;
use super::network::{CallError, Peer};
use super::node::Metrics;
use super::settings::Settings;
use super::wire::{AppendAnswer, AppendCall, Kind, VoteAnswer, VoteCall};
use super::{Vote, leader_of};
use crate::records::nodes::NodeId;

/// A leader that a majority has not answered for so long counts as none: the others may have elected another one by now.
const PARTITIONED_AFTER: Duration = Duration::from_secs(3);

/// What a keep-alive has shown of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Follower {
    /// It has answered every call that reached it before.
    Idle,
    WaitsForDisk,
    Unknown,
}

/// Sends keep-alives, and remembers who has answered.
pub(crate) struct KeepAlive {
    node: NodeId,
    transport: Arc<dyn Transport>,
    activity: Arc<Activity>,
    heartbeat: Duration,
    is_enabled: AtomicBool,
    /// The followers that have answered within [`PARTITIONED_AFTER`], or shortly before.
    answered: Mutex<BTreeMap<u64, Instant>>,
    /// The vote with which this member leads, while no majority answers it.
    unanswered: Mutex<Option<Vote>>,
}

impl KeepAlive {
    pub(crate) fn new(node: NodeId, activity: Arc<Activity>, settings: &Settings) -> Self {
        KeepAlive {
            node,
            transport: settings.transport.clone(),
            activity,
            heartbeat: settings.heartbeat(),
            is_enabled: AtomicBool::new(true),
            answered: Mutex::default(),
            unanswered: Mutex::default(),
        }
    }

    pub(crate) fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Calls all members while this one leads and any disk is slow. From that, they also learn to extend their time limits.
    pub(crate) async fn run(self: Arc<Self>, metrics: Metrics) {
        let mut votes = self.activity.watch_vote();
        let leads = |vote: &Vote| leader_of(vote) == Some(self.node);

        while let Ok(vote) = votes.wait_for(leads).await.map(|vote| *vote) {
            let mut followers = Vec::new();
            if self.activity.is_slow() {
                let membership = metrics.borrow().membership_config.clone();
                followers.extend(membership.nodes().map(|(id, _)| *id).filter(|id| *id != self.node.0));
            }

            let calls = join_all(followers.into_iter().map(|follower| self.send(follower, vote)));
            tokio::join!(biased; calls, sleep(self.heartbeat));

            let is_unanswered = self.is_partitioned(&metrics) && !self.reaches_majority(&metrics).await;
            *self.unanswered.lock() = is_unanswered.then_some(vote);
        }
    }

    /// Whether this member must send no append with this vote.
    pub(crate) fn is_silent(&self, vote: Vote) -> bool {
        *self.unanswered.lock() == Some(vote)
    }

    /// Probes the voters. Unlike an append, a probe does not postpone their elections.
    async fn reaches_majority(&self, metrics: &Metrics) -> bool {
        let membership = metrics.borrow().membership_config.clone();
        let others = membership.voter_ids().filter(|id| *id != self.node.0);
        let probes = others.map(async |id| {
            let peer = Peer::new(self.transport.clone(), id);
            let answer = peer
                .call::<VoteAnswer>(Kind::Vote, &VoteCall::probe(), 2 * self.heartbeat)
                .await;
            // A follower that still hears this leader refuses the probe, which is an answer too.
            matches!(answer, Ok(_) | Err(CallError::Refused { .. })).then_some(id)
        });

        let reached = BTreeSet::from_iter(join_all(probes).await.into_iter().flatten().chain([self.node.0]));
        is_majority(&reached, membership.membership())
    }

    /// Accompanies an append that this member has sent with `vote`. Returns once its answer is no longer to be expected: the
    /// follower has answered a later call, or this member has lost the lead.
    pub(crate) async fn until_lost(&self, follower: u64, vote: Vote) {
        sleep(self.heartbeat).await;
        while self.activity.vote() == vote {
            let (found, ()) = tokio::join!(biased; self.send(follower, vote), sleep(self.heartbeat));
            if found == Follower::Idle {
                return;
            }
        }
    }

    /// Accompanies an image, which later calls overtake. Returns once this member has lost the lead.
    pub(crate) async fn while_leading(&self, follower: u64, vote: Vote) {
        while self.activity.vote() == vote {
            self.until_lost(follower, vote).await;
        }
    }

    async fn send(&self, follower: u64, vote: Vote) -> Follower {
        if !self.is_enabled.load(Ordering::Relaxed) || self.is_silent(vote) {
            return Follower::Unknown;
        }

        let peer = Peer::new(self.transport.clone(), follower);
        let call = AppendCall::keep_alive(&vote);
        let found = match peer.call(Kind::Append, &call, 2 * self.heartbeat).await {
            Ok(AppendAnswer::WAITS_FOR_DISK) => {
                self.activity.note_slow_disk();
                Follower::WaitsForDisk
            }
            Ok(AppendAnswer::HigherVote(_)) => return Follower::Idle,
            Ok(_) => Follower::Idle,
            Err(_) => return Follower::Unknown,
        };

        let mut answered = self.answered.lock();
        answered.retain(|_, when| when.elapsed() <= PARTITIONED_AFTER);
        answered.insert(follower, Instant::now());
        found
    }

    /// Whether this member leads several, but no majority has answered either its heartbeats or its keep-alives for so long that
    /// it can commit nothing. openraft does not step down by itself.
    pub(crate) fn is_partitioned(&self, metrics: &Metrics) -> bool {
        let metrics = metrics.borrow();
        #[expect(
            deprecated,
            reason = "its successor ages between two metrics, so the lead would end without a notification"
        )]
        let silence = Duration::from_millis(metrics.millis_since_quorum_ack.unwrap_or_default());
        if !metrics.state.is_leader() || silence <= PARTITIONED_AFTER {
            return false;
        }

        let answered = self.answered.lock();
        let recent = answered.iter().filter(|(_, when)| when.elapsed() <= PARTITIONED_AFTER);
        let reached: BTreeSet<u64> = recent.map(|(id, _)| *id).chain([self.node.0]).collect();
        let several = metrics.membership_config.voter_ids().count() > 1;
        several && !is_majority(&reached, metrics.membership_config.membership())
    }
}
