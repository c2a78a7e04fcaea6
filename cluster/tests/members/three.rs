//! Three members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use headwater_cluster::history::{HistoryCommand, StoreName};
use headwater_cluster::{Command, Control, NodeId, Settings};
use headwater_host::memory::{MemoryDisk, MemoryNetwork};
use headwater_host::{Kv, Op, Transport, TransportError};
use headwater_model::Feature;

use crate::process::{Trio, add_key, start};

#[tokio::test]
async fn three_members_elect_replicate_lose_the_leader_and_agree_when_it_is_back() {
    let mut trio = Trio::start(|settings| settings).await;
    let mut leader = NodeId(0);
    for n in 0..20 {
        leader = trio.submit(add_key(n)).await.0;
    }
    trio.converge(20).await;
    trio.kill(leader, 1);
    let mut next = leader;
    for n in 20..40 {
        next = trio.submit(add_key(n)).await.0;
    }
    assert_ne!(next, leader);
    trio.converge(40).await;
    trio.boot(leader).await;
    trio.submit(add_key(40)).await;
    trio.converge(41).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_ended_is_replaced_before_any_election_timeout() {
    let mut trio = Trio::start(|settings| settings).await;
    for n in 0..3 {
        let (leader, _) = trio.submit(add_key(n)).await;
        trio.converge(n as usize + 1).await;
        trio.kill(leader, n);
        let left: Vec<NodeId> = trio.members.keys().copied().collect();
        trio.members[&left[1]].control.replace_leader(leader, &left[..1]).await;
        // Virtual time: a fifth of the lease.
        tokio::time::sleep(Duration::from_millis(100)).await;
        for member in trio.members.values() {
            assert_eq!(member.control.leader(), Some(left[1]));
        }
        trio.boot(leader).await;
    }
}

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_all_lose_power_again_and_again() {
    let mut trio = Trio::start(|settings| settings).await;
    for round in 0..4 {
        for n in 0..5 {
            trio.submit(add_key(round * 5 + n)).await;
        }
        for id in [1, 2, 3] {
            trio.kill(NodeId(id), round * 3 + id);
        }
        for id in [1, 2, 3] {
            trio.boot(NodeId(id)).await;
        }
    }
    trio.submit(add_key(1000)).await;
    trio.converge(21).await;
}

#[tokio::test]
async fn a_member_far_behind_gets_the_control_image() {
    fn eager(settings: Settings) -> Settings {
        Settings {
            entries_between_images: 10,
            entries_kept: 2,
            ..settings
        }
    }
    let mut trio = Trio::start(eager).await;
    let (leader, _) = trio.submit(add_key(0)).await;
    trio.converge(1).await;
    let absent = NodeId(leader.0 % 3 + 1);
    trio.kill(absent, 5);
    for n in 1..60 {
        trio.submit(add_key(n)).await;
    }
    trio.boot(absent).await;
    trio.converge(60).await;
}

#[tokio::test]
async fn a_leader_without_a_majority_acknowledges_nothing() {
    let trio = Trio::start(|settings| settings).await;
    let (leader, _) = trio.submit(add_key(0)).await;
    trio.converge(1).await;
    for other in [1, 2, 3].into_iter().filter(|id| *id != leader.0) {
        trio.network.interrupt(leader.0, other);
        trio.network.interrupt(other, leader.0);
    }
    let lonely = trio.members[&leader].control.submit(add_key(1)).await;
    assert!(lonely.is_err(), "{lonely:?}");
    let (next, _) = trio.submit(add_key(2)).await;
    assert_ne!(next, leader);
    trio.network.heal();
    trio.submit(add_key(1)).await;
    trio.converge(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_reached_but_reaches_nobody_does_not_keep_deposing_the_leader() {
    /// Its calls go to an empty network, and it has the shortest election timeout.
    fn mute(settings: Settings) -> Settings {
        Settings {
            transport: Arc::new(MemoryNetwork::new().transport(3)),
            election_max_ms: settings.election_min_ms + 1,
            ..settings
        }
    }
    let mut trio = Trio::start(|settings| settings).await;
    trio.submit(add_key(0)).await;
    trio.converge(1).await;

    // It hears no leader at first, so it stands for election.
    trio.kill(NodeId(3), 1);
    trio.network.interrupt(1, 3);
    trio.network.interrupt(2, 3);
    trio.settings = mute;
    trio.boot(NodeId(3)).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    trio.network.heal();
    tokio::time::sleep(Duration::from_secs(5)).await;

    let (leader, _) = trio.submit(add_key(1)).await;
    for n in 2..20 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        trio.members[&leader].control.submit(add_key(n)).await.unwrap();
    }
    trio.converge(20).await;
}

#[tokio::test(start_paused = true)]
async fn members_that_were_all_isolated_elect_a_leader_once_two_reach_each_other() {
    let mut trio = Trio::start(|settings| settings).await;
    let (leader, _) = trio.submit(add_key(0)).await;
    trio.converge(1).await;
    trio.kill(leader, 1);
    let left: Vec<NodeId> = trio.members.keys().copied().collect();
    trio.network.interrupt(left[0].0, left[1].0);
    tokio::time::sleep(Duration::from_secs(10)).await;

    trio.network.heal();
    trio.submit(add_key(1)).await;
    trio.converge(2).await;
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_leader_that_steps_down_while_it_writes_is_not_elected_again() {
    /// With a fixed timeout, one member is always the first to stand.
    fn with_timeout<const MS: u64>(settings: Settings) -> Settings {
        Settings {
            election_min_ms: MS,
            election_max_ms: MS + 1,
            ..settings
        }
    }
    let quickest = NodeId(3);
    let mut trio = Trio::start(with_timeout::<500>).await;
    trio.kill(quickest, 1);
    trio.settings = with_timeout::<320>;
    trio.boot(quickest).await;

    let (leader, _) = trio.submit(add_key(0)).await;
    trio.converge(1).await;
    if leader != quickest {
        let supporter = NodeId(3 - leader.0);
        trio.members[&quickest]
            .control
            .replace_leader(leader, &[supporter])
            .await;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(trio.submit(add_key(1)).await.0, quickest);

    // Nobody can call it any more, but it still calls the others.
    trio.network.leave(quickest.0);
    let control = &trio.members[&quickest].control;
    let writing = async {
        for _ in 0..200 {
            control.submit(add_key(1)).await.ok();
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    };
    tokio::join!(control.step_down(None), writing);
    assert_ne!(trio.submit(add_key(2)).await.0, quickest);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_learns_of_its_successor_from_a_follower_waits_for_its_call() {
    let trio = Trio::start(|settings| settings).await;
    let (former, _) = trio.submit(add_key(0)).await;
    trio.converge(1).await;
    for other in [1, 2, 3].into_iter().filter(|id| *id != former.0) {
        trio.network.interrupt(former.0, other);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;

    let successor = trio.members.values().find(|member| member.control.is_leader()).unwrap();
    let term = successor.control.led_term();
    trio.network.heal();
    trio.network.interrupt(successor.control.node().0, former.0);
    while trio.members[&former].control.figures().term < term.unwrap() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    // The lease alone lasts longer.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(Some(trio.members[&former].control.figures().term), term);
}

/// A network over which a call and its answer take 100 ms each, as between continents.
struct Far(Arc<dyn Transport>);

impl Transport for Far {
    fn call(&self, peer: u64, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let answer = self.0.call(peer, kind, body);
        async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let answer = answer.await;
            tokio::time::sleep(Duration::from_millis(100)).await;
            answer
        }
        .boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn members_on_several_continents_keep_their_leader_with_a_longer_heartbeat() {
    fn far(settings: Settings) -> Settings {
        Settings {
            transport: Arc::new(Far(settings.transport)),
            heartbeat_ms: 300,
            election_min_ms: 1250,
            election_max_ms: 2000,
            submit_timeout: Duration::from_secs(6),
            ..settings
        }
    }
    let trio = Trio::start(far).await;
    let (leader, _) = trio.submit(add_key(0)).await;
    for n in 1..20 {
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(trio.submit(add_key(n)).await.0, leader, "command {n}");
    }
    trio.converge(20).await;
}

fn marker(token: u64) -> Command {
    Command::History(StoreName::First, HistoryCommand::Issue { token })
}

async fn write_first_marker(control: &Control) {
    let begin = Command::BeginCluster {
        cluster: "one".to_owned(),
        nodes: [(control.node(), "a:1".to_owned())].into(),
    };
    let raise = Command::RaiseLevel {
        level: Feature::HistoryMarkers.level(),
        nodes: [control.node()].into(),
    };
    for command in [begin, raise, marker(1)] {
        assert!(!control.submit(command).await.unwrap().is_refused());
    }
}

async fn copy_of(disk: &MemoryDisk) -> MemoryDisk {
    let copy = MemoryDisk::new();
    let pairs = disk.durable().into_iter().map(|(key, value)| Op::put(key, value));
    copy.open().write(pairs.collect()).unwrap();
    copy.open().flush().await.unwrap();
    copy
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_repairs_a_follower_that_was_set_back() {
    let mut trio = Trio::start(|settings| settings).await;
    let (leader, _) = trio.submit(add_key(0)).await;
    trio.converge(1).await;
    let follower = NodeId(leader.0 % 3 + 1);
    let earlier = copy_of(&trio.disks[&follower]).await;
    for n in 1..10 {
        trio.submit(add_key(n)).await;
    }
    trio.converge(10).await;

    let term = trio.members[&leader].control.led_term();
    trio.kill(follower, 0);
    trio.disks.insert(follower, earlier);
    trio.boot(follower).await;
    trio.converge(10).await;
    assert_eq!(trio.members[&leader].control.led_term(), term);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_set_back_to_when_it_was_alone_follows_those_that_joined_since() {
    let (network, first) = (MemoryNetwork::new(), NodeId(1));
    let boot = async |id: NodeId, disk: &MemoryDisk, stored_marker: u64| {
        let voters = BTreeMap::from_iter((id == first).then(|| (first, String::new())));
        let settings = Settings {
            stored_marker,
            ..Settings::among(voters, Arc::new(network.transport(id.0)))
        };
        let member = start(disk, id, settings).await.unwrap();
        network.join(id.0, member.control.server());
        member
    };

    let disk = MemoryDisk::new();
    let founder = boot(first, &disk, 0).await;
    write_first_marker(&founder.control).await;
    let earlier = copy_of(&disk).await;

    let mut others = Vec::new();
    for id in [NodeId(2), NodeId(3)] {
        others.push(boot(id, &MemoryDisk::new(), 1).await);
        founder.control.add_voter(id, "", &BTreeSet::new()).await.unwrap();
    }
    founder.control.submit(marker(2)).await.unwrap();
    network.leave(first.0);
    founder.kill(&disk, 0);

    let founder = boot(first, &earlier, 2).await;
    assert!(founder.control.submit(add_key(0)).await.is_err(), "it has led alone");
    tokio::time::sleep(Duration::from_secs(30)).await;
    founder.control.submit_to_leader(add_key(1)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(founder.control.voters().len(), 3);
    assert_eq!(founder.control.state(), others[0].control.state());
}

#[tokio::test(start_paused = true)]
async fn the_only_member_leads_at_once_unless_it_was_set_back_and_then_after_a_wait() {
    let (disk, node) = (MemoryDisk::new(), NodeId(1));
    let member = start(&disk, node, Settings::single(node)).await.unwrap();
    write_first_marker(&member.control).await;
    member.kill(&disk, 0);

    for (stored_marker, is_current) in [(1, true), (2, false)] {
        let settings = Settings {
            stored_marker,
            ..Settings::single(node)
        };
        let member = start(&disk, node, settings).await.unwrap();
        assert_eq!(member.control.is_leader(), is_current);
        tokio::time::sleep(Duration::from_secs(15)).await;
        member.control.submit(add_key(stored_marker)).await.unwrap();
        member.kill(&disk, 0);
    }
}
