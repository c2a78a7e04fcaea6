//! Decides when this member stands for election. Every candidacy begins here, but for the one that founds a cluster, and the one
//! with which a restarted leader [resumes](super::node).
//!
//! openraft's own timer is off, since it knows nothing of disks: it starts elections faster than slow ones store the votes. Its
//! pre-vote is a call that older releases lack. If the others can call a member that cannot call them, as behind a one-sided firewall,
//! that member would raise its term at every timeout, and its answers would depose every leader that they elect.
//!
//! So no member stands while another voter is storing a vote, hears a leader, or awaits its successor. A follower stands once when its leader falls silent, and after that
//! only if a majority answers it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use headwater_host::{Entropy, Host, Transport};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

use super::activity::Activity;
use super::network::{CallError, Peer};
use super::settings::Settings;
use super::wire::{HEARS_LEADER, KNOWS_OF_ELECTION, Kind, VoteAnswer, VoteCall};
use super::{Fatal, LogId, Membership, Raft, Vote, leader_of};
use crate::records::nodes::NodeId;

/// A member whose log is behind waits so many of the longest timeouts more. Within a term, the higher number wins over the longer
/// log, so the two would defeat each other for ever if they stood together.
const TIMEOUTS_IF_BEHIND: u32 = 2;

/// What a probe has shown of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Voter {
    Ready { last: Option<LogId> },
    Objecting,
    Silent,
}

/// What a member can expect of a candidacy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prospect {
    /// It would reach no majority, or disturb a leader or an election that is under way.
    Futile,
    /// Another voter has a longer log.
    Behind,
    Good,
}

/// The election timer of a member.
pub(crate) struct Elections {
    raft: Raft,
    node: NodeId,
    transport: Arc<dyn Transport>,
    entropy: Arc<dyn Entropy>,
    activity: Arc<Activity>,
    heartbeat: Duration,
    shortest_timeout: Duration,
    /// This is also the lease of a leader: for so long after its last call, a follower refuses its vote to others.
    longest_timeout: Duration,
    /// When a leader last called.
    last_heard: Mutex<Instant>,
    /// Until then, the others have the first chance.
    yields_until: Mutex<Instant>,
    is_handing_over: AtomicBool,
    awaits_successor: AtomicBool,
    /// The vote that this member had when it last stood. The candidacy may still wait for the disk.
    stood_after: Mutex<Option<Vote>>,
}

impl Elections {
    pub(crate) fn new(raft: Raft, host: &Host, node: NodeId, activity: Arc<Activity>, settings: &Settings) -> Self {
        Elections {
            raft,
            node,
            transport: settings.transport.clone(),
            entropy: host.entropy.clone(),
            activity,
            heartbeat: settings.heartbeat(),
            shortest_timeout: Duration::from_millis(settings.election_min_ms),
            longest_timeout: Duration::from_millis(settings.election_max_ms),
            last_heard: Mutex::new(Instant::now()),
            yields_until: Mutex::new(Instant::now()),
            is_handing_over: AtomicBool::new(false),
            awaits_successor: AtomicBool::new(false),
            stood_after: Mutex::default(),
        }
    }

    /// Records the call of a leader when it arrives, since Raft may not get to it for seconds.
    pub(crate) fn hear(&self, leader: Vote) {
        if leader >= self.activity.vote() {
            *self.last_heard.lock() = Instant::now();
        }
    }

    /// While this member hands its leadership over, its timer starts no election.
    pub(crate) fn set_handing_over(&self, is_handing_over: bool) {
        self.is_handing_over.store(is_handing_over, Ordering::Relaxed);
    }

    /// Leaves the next election to the others, for so many of the longest election timeouts.
    pub(crate) fn yield_for(&self, timeouts: u32) {
        *self.yields_until.lock() = Instant::now() + timeouts * self.longest_timeout;
    }

    /// Stands without waiting for the timer, if this member still follows the leader of `followed`. Otherwise an election is
    /// under way or over, and another would only disturb it.
    pub(crate) async fn stand_against(&self, followed: Vote) -> Result<(), Fatal> {
        let is_new = *self.stood_after.lock() != Some(followed);
        if is_new && followed.is_committed() {
            self.stand(followed).await?;
        }
        Ok(())
    }

    /// Returns once Raft has ended its present flush, and has handled the calls that arrived meanwhile.
    pub(crate) async fn until_calls_are_handled(&self) -> Result<(), Fatal> {
        // The first question waits for the flush, and the second one is behind those calls.
        self.may_stand().await?;
        self.may_stand().await?;
        Ok(())
    }

    /// Why another member should put its candidacy off, if it should. That member may be cut off from the candidate or the leader
    /// that it would defeat.
    pub(crate) fn objection(&self) -> Option<String> {
        if self.is_voting() || self.awaits_successor.load(Ordering::Relaxed) {
            return Some(KNOWS_OF_ELECTION.to_owned());
        }
        self.heard_leader().map(|leader| format!("{HEARS_LEADER}{leader}"))
    }

    /// Whether this member stores a vote, or has a candidacy that waits for an earlier flush.
    fn is_voting(&self) -> bool {
        let has_stood = *self.stood_after.lock() == Some(self.activity.vote());
        self.activity.is_storing_vote() || (has_stood && self.activity.waits_for_disk())
    }

    /// Its leader, if that has called lately. Raft's own lease does not suffice, since it runs out during a slow flush.
    fn heard_leader(&self) -> Option<NodeId> {
        let leader = leader_of(&self.activity.vote())?;
        (self.last_heard.lock().elapsed() < self.longest_timeout).then_some(leader)
    }

    /// While this member waits for the successor that it has named, the others start no election.
    pub(crate) fn set_awaiting_successor(&self, awaits: bool) {
        self.awaits_successor.store(awaits, Ordering::Relaxed);
    }

    /// Stands, unless the vote is no longer `vote`.
    async fn stand(&self, vote: Vote) -> Result<(), Fatal> {
        if self.activity.vote() == vote {
            *self.stood_after.lock() = Some(vote);
            let with_pre_vote = false;
            self.raft.trigger().elect(with_pre_vote).await?;
        }
        Ok(())
    }

    /// Runs the timer until Raft ends. Each new vote starts it again.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut votes = self.activity.watch_vote();
        loop {
            let vote = *votes.borrow_and_update();
            let turn = tokio::select! {
                biased;
                _ = votes.changed() => continue,
                turn = self.until_turn(vote) => turn,
            };
            if turn.is_err() || self.stand(vote).await.is_err() {
                return;
            }
        }
    }

    /// Returns when a member with this vote should stand.
    async fn until_turn(&self, vote: Vote) -> Result<(), Fatal> {
        match leader_of(&vote) {
            Some(leader) if leader == self.node => std::future::pending().await,
            Some(_) => self.until_leader_is_silent().await,
            None => self.until_election_has_failed().await,
        }
    }

    async fn until_leader_is_silent(&self) -> Result<(), Fatal> {
        let silence = self.longest_timeout + self.random_timeout();
        // A former leader may know of its successor from another member, before that one has called.
        let mut earliest = Instant::now() + silence;
        loop {
            let heard = *self.last_heard.lock();
            let deadline = earliest.max(heard + silence);
            if deadline > Instant::now() {
                sleep_until(deadline).await;
            } else if !self.may_stand().await? {
                sleep(self.heartbeat).await;
            } else if self.does_any_voter_object().await {
                self.until_no_voter_objects().await;
                // The winner needs a moment to call.
                earliest = Instant::now() + self.random_timeout();
            } else if *self.last_heard.lock() == heard {
                return Ok(());
            }
        }
    }

    /// Waits while another voter objects to candidacies.
    pub(crate) async fn until_no_voter_objects(&self) {
        while self.does_any_voter_object().await {
            sleep(self.heartbeat).await;
        }
    }

    async fn does_any_voter_object(&self) -> bool {
        // The silent leader takes all of this time, so it is no more than the longest round trip that is supported.
        let others = self.probe_voters(self.heartbeat * 2 / 3).await;
        others.values().any(|voter| *voter == Voter::Objecting)
    }

    /// An election has failed if a timeout passes in which it could have ended.
    async fn until_election_has_failed(&self) -> Result<(), Fatal> {
        loop {
            let may_stand = self.may_stand().await?;
            let began = Instant::now();
            let prospect = if may_stand {
                self.present_prospect().await
            } else {
                Prospect::Futile
            };

            let timeout = match prospect {
                Prospect::Futile => {
                    sleep(self.heartbeat).await;
                    continue;
                }
                Prospect::Behind => self.random_timeout() + TIMEOUTS_IF_BEHIND * self.longest_timeout,
                Prospect::Good => self.random_timeout(),
            };
            sleep_until(began + timeout).await;

            if self.present_prospect().await != Prospect::Futile && self.may_stand().await? {
                return Ok(());
            }
        }
    }

    /// Whether this member votes, and does not yield. Raft answers once it has stored all that came before.
    ///
    /// It votes until its removal is committed: a leader that has removed itself may be the only one with that entry, and the others
    /// may still need its vote, which it refuses to shorter logs.
    async fn may_stand(&self) -> Result<bool, Fatal> {
        let node = self.node.0;
        // `with_raft_state` would log an error whenever a new vote ends this wait.
        let (answer, answered) = oneshot::channel();
        let ask = self.raft.external_request(move |state| {
            let memberships = &state.membership_state;
            let mut voters = memberships
                .effective()
                .voter_ids()
                .chain(memberships.committed().voter_ids());
            let _ = answer.send(voters.any(|id| id == node));
        });
        ask.await?;
        let is_voter = answered.await.map_err(|_| Fatal::Stopped)?;

        let yields = self.is_handing_over.load(Ordering::Relaxed) || Instant::now() < *self.yields_until.lock();
        Ok(is_voter && !yields)
    }

    fn random_timeout(&self) -> Duration {
        let span_ms = (self.longest_timeout - self.shortest_timeout).as_millis() as u64;
        self.shortest_timeout + Duration::from_millis(self.entropy.number() % span_ms)
    }

    async fn present_prospect(&self) -> Prospect {
        // Ample, since a voter that seems silent may keep this member from standing.
        let others = self.probe_voters(2 * self.heartbeat).await;
        let own_last = self.raft.data_metrics().borrow().last_log;
        let membership = self.raft.server_metrics().borrow().membership_config.clone();
        prospect(self.node, own_last, &others, membership.membership())
    }

    async fn probe_voters(&self, patience: Duration) -> BTreeMap<u64, Voter> {
        let membership = self.raft.server_metrics().borrow().membership_config.clone();
        let voters = membership.voter_ids().filter(|id| *id != self.node.0);
        let mut found = self.probe_each(voters.collect(), patience).await;

        // While a silent voter was waited for, another may have begun to stand.
        if found.values().any(|voter| *voter == Voter::Silent) {
            found.retain(|_, voter| *voter != Voter::Silent);
            found = self.probe_each(found.into_keys().collect(), patience).await;
        }
        found
    }

    async fn probe_each(&self, voters: Vec<u64>, patience: Duration) -> BTreeMap<u64, Voter> {
        let probes = voters.into_iter().map(async |id| (id, self.probe(id, patience).await));
        join_all(probes).await.into_iter().collect()
    }

    async fn probe(&self, voter: u64, patience: Duration) -> Voter {
        let peer = Peer::new(self.transport.clone(), voter);
        match peer.call(Kind::Vote, &VoteCall::probe(), patience).await {
            Ok(VoteAnswer { last, .. }) => Voter::Ready {
                last: last.map(LogId::from),
            },
            Err(CallError::Refused { reason, .. }) => match reason.strip_prefix(HEARS_LEADER) {
                // This member has just lost the lead, so no follower has a longer log.
                Some(leader) if leader == self.node.to_string() => Voter::Ready { last: None },
                Some(_) => Voter::Objecting,
                None if reason == KNOWS_OF_ELECTION => Voter::Objecting,
                None => Voter::Silent,
            },
            Err(_) => Voter::Silent,
        }
    }
}

fn prospect(own: NodeId, own_last: Option<LogId>, others: &BTreeMap<u64, Voter>, membership: &Membership) -> Prospect {
    let mut ready = BTreeSet::from([own.0]);
    let mut is_behind = false;
    for (id, voter) in others {
        match voter {
            Voter::Ready { last } => {
                ready.insert(*id);
                is_behind |= *last > own_last;
            }
            Voter::Objecting => return Prospect::Futile,
            Voter::Silent => {}
        }
    }

    if !is_majority(&ready, membership) {
        Prospect::Futile
    } else if is_behind {
        Prospect::Behind
    } else {
        Prospect::Good
    }
}

/// While the membership changes, there are two sets of voters, and a leader needs a majority of each.
pub(crate) fn is_majority(members: &BTreeSet<u64>, membership: &Membership) -> bool {
    let voter_sets = membership.get_joint_config();
    voter_sets
        .iter()
        .all(|voters| 2 * voters.intersection(members).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;
    use crate::raft::TypeConfig;

    fn last(index: u64) -> Option<LogId> {
        Some(log_id::<TypeConfig>(1, 1, index))
    }

    #[test]
    fn a_member_stands_only_with_a_majority_and_while_nobody_stores_a_vote() {
        let three = Membership::new_with_defaults(vec![BTreeSet::from([1, 2, 3])], []);
        let with = |second, third| prospect(NodeId(1), last(5), &[(2, second), (3, third)].into(), &three);
        let ready = |index| Voter::Ready { last: last(index) };

        assert_eq!(with(ready(5), Voter::Silent), Prospect::Good);
        assert_eq!(with(ready(4), ready(6)), Prospect::Behind);
        assert_eq!(with(Voter::Silent, Voter::Silent), Prospect::Futile);
        assert_eq!(with(ready(5), Voter::Objecting), Prospect::Futile);
    }

    #[test]
    fn a_change_of_the_members_needs_a_majority_of_both_sets() {
        let changing = Membership::new_with_defaults(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 3, 4])], []);
        assert!(!is_majority(&[1, 2].into(), &changing));
        assert!(is_majority(&[1, 2, 4].into(), &changing));
    }
}
