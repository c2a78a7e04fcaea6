//! Detects which nodes are lost, as seen from this one. Every node pings every other one all the time, so a new leader
//! knows at once which nodes are lost. A node that answers pings but whose own requests do not arrive counts as lost,
//! too: it could not report to the leader what it has done.
//!
//! A node whose port refuses connections is lost at once, if a majority of the voters sees that: a firewall may reject
//! a single caller. So every answer to a ping names the nodes that refuse its sender.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_cluster::alerts::Directory;
use headwater_cluster::placement::NodeHealth;
use headwater_cluster::succession::Candidate;
use headwater_cluster::{NodeId, Program};
use tokio::time::Instant;

use crate::rpc::Pong;

/// What this node knows of another one.
#[derive(Debug)]
struct PeerRecord {
    /// When it last answered a ping.
    last_answer_at: Instant,
    /// When its last request arrived.
    last_request_at: Instant,
    /// Since when it has answered without a pause.
    steady_since: Instant,
    leaving: bool,
    /// The program that it runs; `None` before it answered.
    program: Option<Program>,
    /// Whether its port has refused a connection since its last answer or request.
    refuses: bool,
    /// The nodes that refuse its connections, according to its last answer.
    refused_by: Vec<NodeId>,
    /// The directories that it writes to, according to its last answer.
    directories: Option<Vec<Directory>>,
    /// Its auxiliary actors that keep failing, according to its last answer.
    failing: BTreeMap<String, String>,
    /// When it last told the time on its clock, and that time.
    clock: Option<(Instant, i64)>,
    /// What it can do and whom it reaches, according to its last answer.
    candidate: Candidate,
    /// When it last checked the alerts as the leader.
    alerts_checked_at: Option<Instant>,
}

/// What this node has seen of the others.
#[derive(Debug, Default)]
pub struct Heartbeats {
    nodes: BTreeMap<NodeId, PeerRecord>,
    last_tick: Option<Instant>,
    /// When the last pause of this process began and ended.
    pause: Option<(Instant, Instant)>,
}

/// The failure detector ticks every 250 ms. If more than this passed since the last tick, in milliseconds, *this*
/// process was paused, so the others are not blamed for the silence.
const PAUSED_AFTER_MS: u64 = 1_000;

impl Heartbeats {
    /// Records that this process runs, and which nodes there are. After a pause it cannot know whether they were silent
    /// meanwhile. A new node counts as having answered now.
    pub fn on_tick(&mut self, nodes: impl Iterator<Item = NodeId>) {
        let now = Instant::now();
        if let Some(pause) = self.present_pause(now) {
            self.pause = Some(pause);
            for seen in self.nodes.values_mut() {
                seen.last_answer_at = now;
                seen.last_request_at = now;
            }
        }
        self.last_tick = Some(now);

        for node in nodes {
            self.nodes.entry(node).or_insert(PeerRecord::new(now));
        }
    }

    /// The pause of this process that no tick has ended yet.
    fn present_pause(&self, now: Instant) -> Option<(Instant, Instant)> {
        self.last_tick
            .filter(|last| ms(now - *last) > PAUSED_AFTER_MS)
            .map(|last| (last, now))
    }

    /// The milliseconds since an instant. Right after a pause of this process it is 0, since the silence was its own.
    fn silence_ms(&self, since: Instant) -> u64 {
        let now = Instant::now();
        if self.present_pause(now).is_some() {
            0
        } else {
            ms(now - since)
        }
    }

    /// Records an answer of a node. If the silence before it lasted `pause_ms` or longer, the node counts as steady
    /// only from now on.
    pub fn ping_answered(&mut self, node: NodeId, pong: &Pong, pause_ms: u64) {
        let now = Instant::now();
        let seen = self.nodes.entry(node).or_insert(PeerRecord::new(now));
        if ms(now - seen.last_answer_at) >= pause_ms {
            seen.steady_since = now;
        }

        seen.last_answer_at = now;
        seen.leaving = pong.leaving;
        seen.refuses = false;
        seen.program = Some(pong.program.unwrap_or(Program::FIRST));
        seen.refused_by.clone_from(&pong.refusing);
        seen.directories = Some(pong.directories.clone());
        seen.failing.clone_from(&pong.failing);
        seen.clock = pong.clock_ms.map(|clock_ms| (now, clock_ms));
        seen.candidate = Candidate {
            abilities: pong.abilities.clone(),
            reaches_majority: pong.reaches_majority,
            able_peers: pong.able_peers.clone(),
        };

        let checked_ago = pong.alerts_checked_ms.map(Duration::from_millis);
        let checked_at = checked_ago.and_then(|ago| now.checked_sub(ago));
        seen.alerts_checked_at = seen.alerts_checked_at.max(checked_at);
    }

    /// What a node can do and whom it reaches, according to its last answer.
    pub fn candidate(&self, node: NodeId) -> Option<&Candidate> {
        self.nodes.get(&node).map(|seen| &seen.candidate)
    }

    /// When any other node last checked the alerts as the leader.
    pub fn alerts_checked_at(&self) -> Option<Instant> {
        self.nodes.values().filter_map(|seen| seen.alerts_checked_at).max()
    }

    /// The time on the clock of a node, judging by its last answer.
    pub fn clock_ms(&self, node: NodeId) -> Option<i64> {
        let (received, clock_ms) = self.nodes.get(&node)?.clock?;
        Some(clock_ms.saturating_add_unsigned(ms(received.elapsed())))
    }

    /// Records that the port of a node refused a connection. A node that has never answered this process may be
    /// starting together with it, so it gets as much time as a silent one.
    pub fn ping_refused(&mut self, node: NodeId) {
        if let Some(seen) = self.nodes.get_mut(&node).filter(|seen| seen.program.is_some()) {
            seen.refuses = true;
            seen.steady_since = Instant::now();
        }
    }

    /// The nodes whose ports refuse the connections of this one.
    pub fn refusing(&self) -> Vec<NodeId> {
        let refusing = self.nodes.iter().filter(|(_, seen)| seen.refuses);
        refusing.map(|(node, _)| *node).collect()
    }

    /// The voters whose connections `node` refuses, in ascending order. `None` unless they are a majority, and it also
    /// refuses this node, `own`.
    pub fn refused_majority(&self, node: NodeId, own: NodeId, voters: &BTreeSet<NodeId>) -> Option<Vec<NodeId>> {
        let last_answer = self.nodes.get(&node).filter(|seen| seen.refuses)?.last_answer_at;
        // A report from before the node's last answer is about an earlier outage.
        let confirms = |seen: &PeerRecord| seen.last_answer_at > last_answer && seen.refused_by.contains(&node);
        let is_refused = |voter: &NodeId| *voter == own || self.nodes.get(voter).is_some_and(confirms);
        let refused: Vec<NodeId> = voters.iter().copied().filter(is_refused).collect();
        (refused.len() > voters.len() / 2).then_some(refused)
    }

    /// Records a request of a node. If the silence before it lasted `pause_ms` or longer, the node counts as steady
    /// only from now on.
    pub fn request_received(&mut self, node: NodeId, pause_ms: u64) {
        let now = Instant::now();
        let seen = self.nodes.entry(node).or_insert(PeerRecord::new(now));
        if ms(now - seen.last_request_at) >= pause_ms {
            seen.steady_since = now;
        }
        seen.last_request_at = now;
        seen.refuses = false;
    }

    /// For how many milliseconds no request of `node` has arrived.
    pub fn ms_since_last_request(&self, node: NodeId) -> u64 {
        self.nodes
            .get(&node)
            .map_or(0, |seen| self.silence_ms(seen.last_request_at))
    }

    /// The earliest time at which a request that is read now may have arrived. One that is read right after a
    /// pause of this process may have waited since its beginning.
    pub fn earliest_arrival(&self) -> Instant {
        let now = Instant::now();
        match self.present_pause(now).or(self.pause) {
            Some((began, ended)) if ms(now - ended) < PAUSED_AFTER_MS => began,
            _ => now,
        }
    }

    /// The program of each node, according to its last answer.
    pub fn programs(&self) -> BTreeMap<NodeId, Program> {
        let reported = self
            .nodes
            .iter()
            .filter_map(|(node, seen)| Some((*node, seen.program?)));
        reported.collect()
    }

    /// The directories of each node, according to its last answer.
    pub fn directories(&self) -> BTreeMap<NodeId, Vec<Directory>> {
        let reported = self
            .nodes
            .iter()
            .filter_map(|(node, seen)| Some((*node, seen.directories.clone()?)));
        reported.collect()
    }

    /// The auxiliary actors of each node that keep failing, according to its last answer.
    pub fn failing(&self) -> BTreeMap<NodeId, BTreeMap<String, String>> {
        self.nodes
            .iter()
            .map(|(node, seen)| (*node, seen.failing.clone()))
            .collect()
    }

    /// What this node alone knows of another. One that it has not met yet counts as having answered now.
    pub fn of(&self, node: NodeId) -> NodeHealth {
        self.nodes
            .get(&node)
            .map_or_else(NodeHealth::default, |known| NodeHealth {
                silent_ms: self.silence_ms(known.last_answer_at.min(known.last_request_at)),
                steady_ms: ms(known.steady_since.elapsed()),
                leaving: known.leaving,
                ..NodeHealth::default()
            })
    }
}

impl PeerRecord {
    /// A node that is met for the first time.
    fn new(now: Instant) -> PeerRecord {
        PeerRecord {
            last_answer_at: now,
            last_request_at: now,
            steady_since: now,
            leaving: false,
            program: None,
            refuses: false,
            refused_by: Vec::new(),
            directories: None,
            failing: BTreeMap::new(),
            clock: None,
            candidate: Candidate::default(),
            alerts_checked_at: None,
        }
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answer of a node that no port refuses, and every answer of Headwater 0.1.0.
    const PLAIN: &str = r#"{"leaving": false}"#;
    const REFUSED_BY_3: &str = r#"{"leaving": false, "refusing": [3]}"#;

    fn pong(json: &str) -> Pong {
        serde_json::from_str(json).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_counts_only_if_a_majority_sees_it_now() {
        let (mut sights, [own, other, lost]) = (Heartbeats::default(), [1, 2, 3].map(NodeId));
        let among =
            |sights: &Heartbeats, voters: u64| sights.refused_majority(lost, own, &(1..=voters).map(NodeId).collect());
        let answer = async |sights: &mut Heartbeats, node: NodeId, json: &str| {
            tokio::time::advance(Duration::from_millis(250)).await;
            sights.ping_answered(node, &pong(json), 2000);
        };
        sights.request_received(lost, 2000);
        sights.ping_refused(lost);
        answer(&mut sights, other, REFUSED_BY_3).await;
        assert_eq!((among(&sights, 3), sights.refusing()), (None, vec![]), "it is starting");
        answer(&mut sights, lost, PLAIN).await;
        sights.ping_refused(lost);
        assert_eq!(
            (among(&sights, 3), sights.refusing()),
            (None, vec![lost]),
            "the report is old"
        );
        answer(&mut sights, other, PLAIN).await;
        assert_eq!(among(&sights, 3), None, "only this node is refused");
        answer(&mut sights, other, REFUSED_BY_3).await;
        assert_eq!((among(&sights, 3), among(&sights, 4)), (Some(vec![own, other]), None));
        sights.request_received(lost, 2000);
        assert_eq!(among(&sights, 3), None, "it has started again");
        sights.ping_refused(lost);
        answer(&mut sights, lost, PLAIN).await;
        assert_eq!(sights.of(lost).steady_ms, 250);
        answer(&mut sights, other, REFUSED_BY_3).await;
        assert_eq!(among(&sights, 3), None, "only the other node is refused");
    }

    #[tokio::test(start_paused = true)]
    async fn silence_grows_and_a_pause_ends_steadiness() {
        let (mut sights, node) = (Heartbeats::default(), NodeId(1));
        let health = |sights: &Heartbeats| {
            let health = sights.of(node);
            (health.silent_ms, health.steady_ms, health.leaving)
        };
        assert_eq!((sights.of(node).silent_ms, sights.of(node).steady_ms), (0, 0));
        sights.request_received(node, 1000);
        tokio::time::advance(Duration::from_millis(900)).await;
        assert_eq!(sights.of(node).silent_ms, 900);
        sights.ping_answered(node, &pong(r#"{"leaving": true}"#), 1000);
        assert_eq!(sights.of(node).silent_ms, 900, "it answers, but does not report");
        sights.request_received(node, 1000);
        assert_eq!(health(&sights), (0, 900, true));
        tokio::time::advance(Duration::from_millis(1000)).await;
        assert_eq!(sights.ms_since_last_request(node), 1000);
        let program = Some(Program::OWN);
        sights.ping_answered(node, &Pong { program, ..pong(PLAIN) }, 1000);
        assert_eq!(sights.programs()[&node], Program::OWN);
        sights.request_received(node, 1000);
        assert_eq!(health(&sights), (0, 0, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_stood_still_does_not_blame_the_others() {
        let (mut sights, node) = (Heartbeats::default(), NodeId(1));
        sights.on_tick([node].into_iter());
        assert_eq!(sights.of(node).silent_ms, 0);
        for _ in 0..12 {
            tokio::time::advance(Duration::from_millis(250)).await;
            sights.on_tick([node].into_iter());
        }
        assert_eq!(sights.of(node).silent_ms, 3000, "it ran all the time");
        tokio::time::advance(Duration::from_millis(5000)).await;
        assert_eq!(sights.of(node).silent_ms, 0, "it was paused");
        assert_eq!(sights.earliest_arrival().elapsed().as_secs(), 5);
        sights.on_tick([node].into_iter());
        assert_eq!(sights.earliest_arrival().elapsed().as_secs(), 5);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(sights.earliest_arrival(), Instant::now());
    }
}
