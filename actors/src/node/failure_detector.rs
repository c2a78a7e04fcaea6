//! Detects which nodes are lost, as seen from this one. Every node pings every other one all the time, so a new leader
//! knows at once which nodes are lost. A node that answers pings but whose own requests do not arrive counts as lost,
//! too: it could not report to the leader what it has done.
//!
//! A node whose port refuses connections is lost at once, if a majority of the voters sees that: a firewall may reject
//! a single caller. So every answer to a ping names the nodes that refuse its sender.

use std::collections::{BTreeMap, BTreeSet};

use headwater_cluster::placement::NodeHealth;
use headwater_cluster::{NodeId, Program};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::node::rpc::Pong;

/// What this node knows of another one.
#[derive(Debug)]
struct Seen {
    last: Instant,
    /// When its last request arrived.
    heard: Instant,
    /// Since when it has answered without a pause.
    since: Instant,
    leaving: bool,
    /// The program that it runs; `None` before it answered.
    program: Option<Program>,
    /// Whether its port has refused a connection since its last answer or request.
    refuses: bool,
    /// The nodes that refuse its connections, according to its last answer.
    refused_by: Vec<NodeId>,
}

#[derive(Debug, Default)]
struct Inner {
    nodes: BTreeMap<NodeId, Seen>,
    beat: Option<Instant>,
    /// When the last pause of this process began and ended.
    pause: Option<(Instant, Instant)>,
}

/// The failure detector of this node.
#[derive(Debug, Default)]
pub struct FailureDetector(Mutex<Inner>);

/// The failure detector ticks every 250 ms. If more than this passed since the last tick, in milliseconds, *this*
/// process was paused, so the others are not blamed for the silence.
const STOOD_STILL_MS: u64 = 1_000;

impl FailureDetector {
    /// Records that this process runs. After a pause it cannot know whether the others were silent meanwhile.
    pub fn on_tick(&self) {
        self.lock().on_tick(Instant::now());
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Records an answer of a node. If the silence before it lasted `pause_ms` or longer, the node counts as steady
    /// only from now on.
    pub fn ping_answered(&self, node: NodeId, pong: &Pong, pause_ms: u64) {
        let now = Instant::now();
        let mut inner = self.lock();
        let seen = inner.nodes.entry(node).or_insert(Seen::now(now));
        if ms(now - seen.last) >= pause_ms {
            seen.since = now;
        }
        (seen.last, seen.leaving, seen.refuses) = (now, pong.leaving, false);
        seen.program = Some(pong.program.unwrap_or(Program::FIRST));
        seen.refused_by.clone_from(&pong.refusing);
    }

    /// Records that the port of a node refused a connection. A node that has never answered this process may be
    /// starting together with it, so it gets as much time as a silent one.
    pub fn ping_refused(&self, node: NodeId) {
        if let Some(seen) = self.lock().nodes.get_mut(&node).filter(|seen| seen.program.is_some()) {
            (seen.refuses, seen.since) = (true, Instant::now());
        }
    }

    /// The nodes whose ports refuse the connections of this one.
    pub fn refusing(&self) -> Vec<NodeId> {
        let inner = self.lock();
        let refusing = inner.nodes.iter().filter(|(_, seen)| seen.refuses);
        refusing.map(|(node, _)| *node).collect()
    }

    /// The voters whose connections `node` refuses, in ascending order. `None` unless they are a majority, and it also
    /// refuses this node, `own`.
    pub fn refused_majority(&self, node: NodeId, own: NodeId, voters: &BTreeSet<NodeId>) -> Option<Vec<NodeId>> {
        let inner = self.lock();
        let last_answer = inner.nodes.get(&node).filter(|seen| seen.refuses)?.last;
        // A report from before the node's last answer is about an earlier outage.
        let confirms = |seen: &Seen| seen.last > last_answer && seen.refused_by.contains(&node);
        let is_refused = |voter: &NodeId| *voter == own || inner.nodes.get(voter).is_some_and(confirms);
        let refused: Vec<NodeId> = voters.iter().copied().filter(is_refused).collect();
        (refused.len() > voters.len() / 2).then_some(refused)
    }

    /// Records a request of a node. If the silence before it lasted `pause_ms` or longer, the node counts as steady
    /// only from now on.
    pub fn request_received(&self, node: NodeId, pause_ms: u64) {
        let now = Instant::now();
        let mut inner = self.lock();
        let seen = inner.nodes.entry(node).or_insert(Seen::now(now));
        if ms(now - seen.heard) >= pause_ms {
            seen.since = now;
        }
        (seen.heard, seen.refuses) = (now, false);
    }

    /// For how many milliseconds no request of `node` has arrived.
    pub fn ms_since_last_request(&self, node: NodeId) -> u64 {
        let now = Instant::now();
        let mut inner = self.lock();
        if inner.beat.is_some() {
            inner.on_tick(now);
        }
        inner.nodes.get(&node).map_or(0, |seen| ms(now - seen.heard))
    }

    /// The earliest time at which a request that was read at `read` may have arrived. One that is read right after a
    /// pause of this process may have waited since its beginning.
    pub fn earliest_arrival(&self, read: Instant) -> Instant {
        let mut inner = self.lock();
        if inner.beat.is_some() {
            inner.on_tick(Instant::now());
        }
        match inner.pause {
            Some((began, ended)) if ms(read.saturating_duration_since(ended)) < STOOD_STILL_MS => read.min(began),
            _ => read,
        }
    }

    /// The program of each node, according to its last answer.
    pub fn programs(&self) -> BTreeMap<NodeId, Program> {
        let inner = self.lock();
        let said = inner
            .nodes
            .iter()
            .filter_map(|(node, seen)| Some((*node, seen.program?)));
        said.collect()
    }

    /// What this node alone knows of `nodes`. A node that is asked about for the first time counts as having answered now.
    pub fn of(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, NodeHealth> {
        let now = Instant::now();
        let mut inner = self.lock();
        if inner.beat.is_some() {
            inner.on_tick(now);
        }
        let seen = &mut inner.nodes;
        nodes
            .map(|node| {
                let known = seen.entry(node).or_insert(Seen::now(now));
                let sight = NodeHealth {
                    silent_ms: ms(now - known.last.min(known.heard)),
                    steady_ms: ms(now - known.since),
                    leaving: known.leaving,
                    ..NodeHealth::default()
                };
                (node, sight)
            })
            .collect()
    }
}

impl Seen {
    /// A node that is met for the first time.
    fn now(now: Instant) -> Seen {
        Seen {
            last: now,
            heard: now,
            since: now,
            leaving: false,
            program: None,
            refuses: false,
            refused_by: Vec::new(),
        }
    }
}

impl Inner {
    fn on_tick(&mut self, now: Instant) {
        if let Some(last) = self.beat.filter(|last| ms(now - *last) > STOOD_STILL_MS) {
            self.pause = Some((last, now));
            self.nodes
                .values_mut()
                .for_each(|seen| (seen.last, seen.heard) = (now, now));
        }
        self.beat = Some(now);
    }
}

fn ms(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The answer of a node that no port refuses, and every answer of Headwater 0.1.0.
    const PLAIN: &str = r#"{"leaving": false}"#;
    const REFUSED_BY_3: &str = r#"{"leaving": false, "refusing": [3]}"#;

    fn pong(json: &str) -> Pong {
        serde_json::from_str(json).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_counts_only_if_a_majority_sees_it_now() {
        let (sights, [own, other, lost]) = (FailureDetector::default(), [1, 2, 3].map(NodeId));
        let among = |voters: u64| sights.refused_majority(lost, own, &(1..=voters).map(NodeId).collect());
        let answer = async |node: NodeId, json: &str| {
            tokio::time::advance(Duration::from_millis(250)).await;
            sights.ping_answered(node, &pong(json), 2000);
        };
        sights.request_received(lost, 2000);
        sights.ping_refused(lost);
        answer(other, REFUSED_BY_3).await;
        assert_eq!((among(3), sights.refusing()), (None, vec![]), "it is starting");
        answer(lost, PLAIN).await;
        sights.ping_refused(lost);
        assert_eq!((among(3), sights.refusing()), (None, vec![lost]), "the report is old");
        answer(other, PLAIN).await;
        assert_eq!(among(3), None, "only this node is refused");
        answer(other, REFUSED_BY_3).await;
        assert_eq!((among(3), among(4)), (Some(vec![own, other]), None));
        sights.request_received(lost, 2000);
        assert_eq!(among(3), None, "it has started again");
        sights.ping_refused(lost);
        answer(lost, PLAIN).await;
        assert_eq!(sights.of([lost].into_iter())[&lost].steady_ms, 250);
        answer(other, REFUSED_BY_3).await;
        assert_eq!(among(3), None, "only the other node is refused");
    }

    #[tokio::test(start_paused = true)]
    async fn silence_grows_and_a_pause_ends_steadiness() {
        let (sights, node) = (FailureDetector::default(), NodeId(1));
        let look = || sights.of([node].into_iter())[&node];
        assert_eq!((look().silent_ms, look().steady_ms), (0, 0));
        tokio::time::advance(Duration::from_millis(900)).await;
        assert_eq!(look().silent_ms, 900);
        sights.ping_answered(node, &pong(r#"{"leaving": true}"#), 1000);
        assert_eq!(look().silent_ms, 900, "it answers, but does not report");
        sights.request_received(node, 1000);
        assert_eq!((look().silent_ms, look().steady_ms, look().leaving), (0, 900, true));
        tokio::time::advance(Duration::from_millis(1000)).await;
        assert_eq!(sights.ms_since_last_request(node), 1000);
        let program = Some(Program::OWN);
        sights.ping_answered(node, &Pong { program, ..pong(PLAIN) }, 1000);
        assert_eq!(sights.programs()[&node], Program::OWN);
        sights.request_received(node, 1000);
        assert_eq!((look().silent_ms, look().steady_ms, look().leaving), (0, 0, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_stood_still_does_not_blame_the_others() {
        let (sights, node) = (FailureDetector::default(), NodeId(1));
        let silent = || sights.of([node].into_iter())[&node].silent_ms;
        sights.on_tick();
        assert_eq!(silent(), 0);
        for _ in 0..12 {
            tokio::time::advance(Duration::from_millis(250)).await;
            sights.on_tick();
        }
        assert_eq!(silent(), 3000, "it ran all the time");
        tokio::time::advance(Duration::from_millis(5000)).await;
        assert_eq!(silent(), 0, "it was paused");
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        assert_eq!(sights.earliest_arrival(now), now - 5 * second);
        assert_eq!(sights.earliest_arrival(now + second), now + second);
    }
}
