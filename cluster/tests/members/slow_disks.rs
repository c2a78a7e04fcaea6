//! Members with slow disks and default settings, in virtual time. A seed fixes the disks and the election timeouts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use headwater_cluster::{Command, Control, NodeId, Settings, codec};
use headwater_host::memory::{MemoryDisk, MemoryNetwork};
use headwater_model::Level;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use crate::process::{DelayedKv, Member, add_key, start_on};

/// A flush has two fsyncs, so the last one is the slowest that is supported.
const FLUSHES_MS: [u64; 8] = [0, 100, 300, 500, 600, 1000, 2500, 4000];
const SEEDS: u64 = 16;
/// An election on the slowest disks takes two flushes, or five if the vote is split. This leaves room for one of each.
const ELECTION_WITHIN: Duration = Duration::from_secs(30);
/// The failure detector of a daemon repeats its request so often.
const PING_EVERY: Duration = Duration::from_millis(250);

struct Machine {
    disk: MemoryDisk,
    flush_ms: Arc<AtomicU64>,
    member: Option<Member>,
}

impl Machine {
    fn with(flush_ms: u64) -> Machine {
        Machine {
            disk: MemoryDisk::new(),
            flush_ms: Arc::new(AtomicU64::new(flush_ms)),
            member: None,
        }
    }
}

struct Cluster {
    /// Describes the case, for failures.
    case: String,
    rng: StdRng,
    network: MemoryNetwork,
    machines: BTreeMap<NodeId, Machine>,
    keys: u64,
}

impl Cluster {
    /// Three or five members. Their disks are all equally slow, or each has its own speed.
    async fn drawn(seed: u64) -> Cluster {
        let mut rng = StdRng::seed_from_u64(seed);
        let size = if rng.random_bool(0.25) { 5 } else { 3 };
        let mut flushes_ms: Vec<u64> = (0..size).map(|_| *FLUSHES_MS.choose(&mut rng).unwrap()).collect();
        if let Some(common) = FLUSHES_MS.get(seed as usize) {
            flushes_ms.fill(*common);
        }
        Cluster::with(seed, &flushes_ms).await
    }

    /// The first member begins the cluster, and the others join it.
    async fn with(seed: u64, flushes_ms: &[u64]) -> Cluster {
        let mut cluster = Cluster {
            case: format!("seed {seed}, flushes of {flushes_ms:?} ms"),
            rng: StdRng::seed_from_u64(seed),
            network: MemoryNetwork::new(),
            machines: (1..)
                .map(NodeId)
                .zip(flushes_ms.iter().copied().map(Machine::with))
                .collect(),
            keys: 0,
        };

        for id in (1..=flushes_ms.len() as u64).map(NodeId) {
            cluster.boot(id).await;
            let added = cluster.control(NodeId(1)).add_voter(id, "", &BTreeSet::new()).await;
            assert!(added.is_ok(), "{}: {added:?}", cluster.case);

            // Like a daemon, a member is ready once it has learned of its vote.
            let began = Instant::now();
            while !cluster.control(id).voters().contains(&id) {
                assert!(began.elapsed() < ELECTION_WITHIN, "{}: member {id} lags", cluster.case);
                sleep(PING_EVERY).await;
            }
        }
        cluster
    }

    async fn boot(&mut self, id: NodeId) {
        let founder = (id == NodeId(1)).then(|| (id, String::new()));
        let settings = Settings {
            heartbeat_ms: 120,
            election_min_ms: 500,
            election_max_ms: 800,
            submit_timeout: Duration::from_secs(6),
            // So that images are written and sent.
            entries_between_images: 12,
            entries_kept: 2,
            ..Settings::among(founder.into_iter().collect(), Arc::new(self.network.transport(id.0)))
        };

        let machine = self.machines.get_mut(&id).unwrap();
        let kv = Arc::new(DelayedKv {
            kv: machine.disk.open(),
            flush_ms: machine.flush_ms.clone(),
        });
        let member = start_on(kv, id, settings, self.rng.random()).await.unwrap();
        self.network.join(id.0, member.control.server());
        machine.member = Some(member);
    }

    fn kill(&mut self, id: NodeId) {
        self.network.leave(id.0);
        let machine = self.machines.get_mut(&id).unwrap();
        machine.member.take().unwrap().kill(&machine.disk, self.rng.random());
    }

    fn control(&self, id: NodeId) -> &Control {
        &self.machines[&id].member.as_ref().unwrap().control
    }

    fn running(&self) -> Vec<NodeId> {
        let running = self.machines.iter().filter(|(_, machine)| machine.member.is_some());
        running.map(|(id, _)| *id).collect()
    }

    fn leader(&self) -> Option<NodeId> {
        self.running().into_iter().find(|id| self.control(*id).is_leader())
    }

    /// Waits until a member other than `former` leads, and returns it.
    async fn successor(&self, former: Option<NodeId>) -> NodeId {
        let began = Instant::now();
        loop {
            let mut others = self.running().into_iter().filter(|id| Some(*id) != former);
            if let Some(leader) = others.find(|id| self.control(*id).is_leader()) {
                return leader;
            }
            assert!(began.elapsed() < ELECTION_WITHIN, "{}: no leader", self.case);
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Asks for a replacement of a lost leader like a failure detector, for as long as that is shown.
    async fn replace(&self, lost: NodeId) {
        let running = self.running();
        let control = self.control(*running.last().unwrap());
        while control.leader() == Some(lost) {
            control.replace_leader(lost, &running[..self.machines.len() / 2]).await;
            sleep(PING_EVERY).await;
        }
    }

    /// Checks that every member gets a command through at its first attempt, and that `leader` leads all the while.
    async fn assert_stable(&mut self, leader: NodeId) {
        let keys = self.keys..self.keys + self.running().len() as u64;
        self.keys = keys.end;
        let term = self.control(leader).led_term();

        let work = async {
            for (id, key) in self.running().into_iter().zip(keys) {
                let answer = self.control(id).submit_to_leader(add_key(key)).await;
                assert!(answer.is_ok(), "{}: member {id} got {answer:?}", self.case);
                assert_eq!(self.control(id).state().keys.len() as u64, key + 1, "{}", self.case);
            }
            // Twice as long as a follower waits for its leader.
            sleep(Duration::from_secs(3)).await;
        };
        tokio::select! {
            biased;
            _ = self.control(leader).led_term_after(term) => panic!("{}: member {leader} has lost the lead", self.case),
            () = work => {}
        }
    }

    fn end(mut self) {
        for id in self.running() {
            self.kill(id);
        }
    }
}

async fn lose_leaders(seed: u64) {
    let mut cluster = Cluster::drawn(seed).await;
    let mut leader = NodeId(1);
    cluster.assert_stable(leader).await;

    for is_port_closed in [true, false] {
        // The leader dies at any step of a command, so the logs of the others may differ.
        let lifetime = Duration::from_millis(cluster.rng.random_range(0..8000));
        let repeated = cluster.control(leader).submit(add_key(0));
        let _ = tokio::time::timeout(lifetime, repeated).await;

        let lost = leader;
        cluster.kill(lost);
        if is_port_closed {
            cluster.replace(lost).await;
        }
        leader = cluster.successor(None).await;
        cluster.assert_stable(leader).await;

        cluster.boot(lost).await;
        cluster.assert_stable(leader).await;
    }
    cluster.end();
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_gets_a_successor_that_stays_and_commits() {
    for seed in 0..SEEDS {
        lose_leaders(seed).await;
    }
}

async fn hand_over_and_restart(seed: u64) {
    let mut cluster = Cluster::drawn(seed).await;
    cluster.assert_stable(NodeId(1)).await;

    cluster.control(NodeId(1)).step_down(None).await;
    let leader = cluster.successor(Some(NodeId(1))).await;
    cluster.assert_stable(leader).await;

    let all = cluster.running();
    all.iter().for_each(|id| cluster.kill(*id));
    for id in all {
        cluster.boot(id).await;
    }
    let leader = cluster.successor(None).await;
    cluster.assert_stable(leader).await;
    cluster.end();
}

#[tokio::test(start_paused = true)]
async fn a_leader_hands_over_and_all_members_restart() {
    for seed in 0..SEEDS {
        hand_over_and_restart(seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_leader_hands_over_to_the_slow_member_that_it_names() {
    let named = NodeId(2);
    for (seed, flushes_ms) in (0..).zip([[0, 4000, 0], [3500, 3800, 0], [0, 600, 100], [0, 0, 0]]) {
        let cluster = Cluster::with(seed, &flushes_ms).await;
        let leader = cluster.control(NodeId(1));

        let work = async {
            for key in 0..u64::MAX {
                let _ = leader.submit(add_key(key)).await;
                sleep(Duration::from_millis(200)).await;
            }
        };
        let hand_over = async {
            sleep(Duration::from_secs(10)).await;
            leader.step_down(Some(named)).await;
            cluster.successor(Some(NodeId(1))).await
        };
        tokio::select! {
            biased;
            successor = hand_over => assert_eq!(successor, named, "{}", cluster.case),
            () = work => {}
        }
        cluster.end();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes two minutes"]
async fn elections_end_with_many_more_seeds() {
    for seed in SEEDS..10 * SEEDS {
        lose_leaders(seed).await;
        hand_over_and_restart(seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_when_disks_become_slow_without_warning() {
    for slow in [&[1][..], &[2], &[2, 3], &[1, 2, 3]] {
        let mut cluster = Cluster::with(0, &[0; 3]).await;
        cluster.assert_stable(NodeId(1)).await;
        for id in slow {
            cluster.machines[&NodeId(*id)].flush_ms.store(4000, Ordering::Relaxed);
        }
        cluster.assert_stable(NodeId(1)).await;
        cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_member_counts_as_a_voter_only_once_it_has_stored_the_first_step() {
    let mut cluster = Cluster::with(0, &[0]).await;
    let joining = NodeId(2);
    cluster.machines.insert(joining, Machine::with(1000));
    cluster.boot(joining).await;

    let (leader, former) = (cluster.control(NodeId(1)), BTreeSet::new());
    let counted = async {
        while !leader.voters().contains(&joining) {
            sleep(Duration::from_millis(10)).await;
        }
        Instant::now()
    };
    let began = Instant::now();
    let (added, counted) = tokio::join!(leader.add_voter(joining, "", &former), counted);
    added.unwrap();

    // It flushes the leader's vote, the log so far, and the first step.
    assert!(counted - began >= Duration::from_secs(3), "{:?}", counted - began);
    cluster.end();
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_crashes_while_it_removes_itself_completes_that_when_it_is_back() {
    let (leaving, staying) = (NodeId(1), NodeId(2));
    for seed in 0..SEEDS {
        let mut cluster = Cluster::with(seed, &[0, 1000]).await;
        cluster.assert_stable(leaving).await;

        // Only the leader has flushed the second step by then.
        let removal = cluster.control(leaving).remove_voter(leaving);
        assert!(
            tokio::time::timeout(Duration::from_millis(1600), removal)
                .await
                .is_err()
        );
        cluster.kill(staying);
        cluster.kill(leaving);

        cluster.boot(leaving).await;
        sleep(Duration::from_secs(5)).await;
        cluster.boot(staying).await;
        assert_eq!(cluster.successor(Some(leaving)).await, staying, "{}", cluster.case);
        assert!(!cluster.control(staying).members().contains_key(&leaving));
        cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_hangs_is_replaced() {
    let mut cluster = Cluster::with(0, &[0; 3]).await;
    let hung = NodeId(1);
    cluster.machines[&hung].flush_ms.store(3_600_000, Ordering::Relaxed);
    assert!(cluster.control(hung).submit(add_key(0)).await.is_err());

    let leader = cluster.successor(Some(hung)).await;
    cluster.kill(hung);
    cluster.assert_stable(leader).await;
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_gives_up_although_its_disk_is_slow() {
    let cluster = Cluster::with(0, &[4000; 3]).await;
    for other in [2, 3] {
        cluster.network.interrupt(1, other);
        cluster.network.interrupt(other, 1);
    }
    assert!(cluster.control(NodeId(1)).submit_to_leader(add_key(0)).await.is_err());

    let successor = cluster.successor(Some(NodeId(1))).await;
    assert_eq!(cluster.leader(), Some(successor));
}

#[tokio::test(start_paused = true)]
async fn on_fast_disks_a_silent_leader_is_replaced_within_its_lease_and_one_timeout() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::with(seed, &[1; 3]).await;
        cluster.assert_stable(NodeId(1)).await;

        let killed = Instant::now();
        cluster.kill(NodeId(1));
        cluster.successor(None).await;
        assert!(killed.elapsed() < Duration::from_millis(1700), "{}", cluster.case);
        cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_cut_off_from_the_successor_leaves_the_lead_to_it() {
    let (named, cut_off) = (NodeId(2), NodeId(3));
    let disks = [
        [3800, 1400, 900],
        [2000, 2000, 0],
        [0, 2000, 0],
        [2000, 0, 0],
        [0, 0, 0],
    ];
    for (seed, flushes_ms) in (0..SEEDS).zip(disks.into_iter().cycle()) {
        let cluster = Cluster::with(seed, &flushes_ms).await;
        cluster.network.interrupt(named.0, cut_off.0);
        cluster.network.interrupt(cut_off.0, named.0);

        cluster.control(NodeId(1)).step_down(Some(named)).await;
        assert_eq!(cluster.successor(Some(NodeId(1))).await, named, "{}", cluster.case);
        sleep(ELECTION_WITHIN).await;
        assert_eq!(cluster.leader(), Some(named), "{}", cluster.case);
        cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_calls_arrive_but_who_gets_no_answers_is_replaced() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::drawn(seed).await;
        let deaf = NodeId(1);
        cluster.assert_stable(deaf).await;

        for other in cluster.running().into_iter().filter(|id| *id != deaf) {
            cluster.network.interrupt(other.0, deaf.0);
        }
        let leader = cluster.successor(Some(deaf)).await;

        cluster.network.heal();
        cluster.assert_stable(leader).await;
        cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_commands_of_both_formats_share_a_flush() {
    let cluster = Cluster::with(0, &[4000; 3]).await;
    let follower = cluster.control(NodeId(2));
    let begin = Command::BeginCluster {
        cluster: "c".to_owned(),
        nodes: [(NodeId(1), "h1:1".to_owned())].into(),
    };
    let raise = Command::RaiseLevel {
        level: Level::OWN,
        nodes: [NodeId(1)].into(),
    };
    for command in [begin, raise] {
        assert!(!follower.submit_to_leader(command).await.unwrap().is_refused());
    }

    let newer = || Command::DropWindowImages {
        set: "shop/rs0".parse().unwrap(),
        epoch: Default::default(),
        only: None,
    };
    let formats = [add_key(0), newer()].map(|command| codec::format_of(&codec::encode(&command).unwrap()));
    assert_eq!(formats, [1, 2]);

    let commands = (0..10).flat_map(|key| [add_key(key), newer()]);
    for answer in join_all(commands.map(|command| follower.submit_to_leader(command))).await {
        assert!(answer.is_ok(), "{answer:?}");
    }
    cluster.end();
}
