//! A single member, which is what a fresh installation is.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headwater_cluster::levels::Level;
use headwater_cluster::trash::{Requester, TrashCommand};
use headwater_cluster::{Command, Control, ControlError, NodeId, Response, Retention, Settings, State, codec};
use headwater_host::memory::MemoryDisk;
use headwater_host::real::SledKv;
use headwater_host::{ExitReason, FlushLimit, Host, Kv, KvError};
use headwater_model::Feature;

use crate::process::{DelayedKv, ExitReasons, add_key, key, start};

const NODE: NodeId = NodeId(1);

fn eager() -> Settings {
    Settings {
        entries_between_images: 10,
        entries_kept: 3,
        ..Settings::single(NODE)
    }
}

#[tokio::test]
async fn a_fresh_member_leads_at_once_and_shows_what_it_acknowledged() {
    let member = start(&MemoryDisk::new(), NODE, Settings::single(NODE)).await.unwrap();
    assert!(member.control.is_leader());
    assert_eq!(member.control.leader(), Some(NODE));
    assert_eq!(*member.control.state(), State::default());
    let mut watch = member.control.watch();
    assert_eq!(member.control.submit(add_key(7)).await, Ok(Response::Done));
    assert!(
        member.control.state().keys.contains_key(&key(7)),
        "shown when it is acknowledged"
    );
    watch.changed().await.unwrap();
    let refused = member.control.submit(Command::RemoveKey { id: key(8) }).await.unwrap();
    assert!(refused.is_refused(), "a refusal is an answer");
}

#[tokio::test]
async fn a_raise_of_the_level_that_a_joining_node_overtook_stays_out_of_the_log() {
    let disk = MemoryDisk::new();
    let member = start(&disk, NODE, Settings::single(NODE)).await.unwrap();
    let submit = async |command| member.control.submit(command).await.unwrap();
    let (cluster, nodes) = ("c".to_owned(), [(NODE, "h1:1".to_owned())].into());
    submit(Command::BeginCluster { cluster, nodes }).await;
    let entries = disk.durable().len();
    let (address, level, nodes) = ("h2:1".to_owned(), Level::OWN, [NODE].into());
    let (added, raised) = tokio::join!(
        submit(Command::AddNode { token: 7, address }),
        submit(Command::RaiseLevel { level, nodes })
    );
    assert!(!added.is_refused() && raised.is_refused());
    assert_eq!(disk.durable().len(), entries + 1);
}

#[tokio::test]
async fn what_was_acknowledged_survives_every_crash() {
    for seed in 0..30 {
        let disk = MemoryDisk::new();
        for round in 0..4 {
            let member = start(&disk, NODE, eager()).await.unwrap();
            assert_eq!(
                member.control.state().keys.len() as u64,
                round * 7,
                "seed {seed}, round {round}"
            );
            for n in 0..7 {
                member.control.submit(add_key(round * 7 + n)).await.unwrap();
            }
            assert_eq!(*member.exits.0.lock().unwrap(), []);
            member.kill(&disk, seed * 10 + round);
        }
    }
}

#[tokio::test]
async fn a_member_killed_while_it_began_begins_or_goes_on() {
    for seed in 0..20 {
        let disk = MemoryDisk::new();
        for round in 0..3 {
            start(&disk, NODE, Settings::single(NODE))
                .await
                .unwrap()
                .kill(&disk, seed * 3 + round);
        }
        let member = start(&disk, NODE, Settings::single(NODE)).await.unwrap();
        assert_eq!(
            member.control.submit(add_key(1)).await,
            Ok(Response::Done),
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn what_peers_send_is_never_trusted() {
    let member = start(&MemoryDisk::new(), NODE, Settings::single(NODE)).await.unwrap();
    member.control.submit(add_key(1)).await.unwrap();
    let server = member.control.server();
    let framed = |kind: u8, payload: &[u8]| codec::frame(&[kind], payload);
    for kind in 0..=4 {
        for body in [
            vec![],
            vec![0; 100],
            vec![255; 100],
            framed(kind, &[]),
            framed(kind, &[253; 64]),
        ] {
            assert!(server.serve(kind, body).await.is_empty(), "kind {kind}");
        }
    }
    // A well-formed image (vote, meta, data) of a greater term, whose data are no state.
    let vote = [9, 2, 1];
    let meta = b"\x01\x09\x02\x32\x00\x01\x01\x02\x01\x02\x01b\x05image";
    let image = [&vote[..], meta, &[40], &[250; 40]].concat();
    let answer = server.serve(3, framed(3, &image)).await;
    let answer = String::from_utf8_lossy(codec::unframe("answer", &[3], &answer).unwrap()).into_owned();
    assert!(answer.contains("control state"), "{answer}");
    assert!(member.control.is_leader());
    assert_eq!(member.control.submit(add_key(2)).await, Ok(Response::Done));
    assert_eq!(*member.exits.0.lock().unwrap(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_submitted_together_are_batched_and_each_gets_its_own_answer() {
    let disk = MemoryDisk::new();
    let member = start(&disk, NODE, eager()).await.unwrap();
    let submitters = (0..500).map(|n| {
        let control = member.control.clone();
        async move {
            let added = control.submit(add_key(n)).await.unwrap();
            let missing = control
                .submit(Command::RemoveKey { id: key(n + 10_000) })
                .await
                .unwrap();
            (added, missing.is_refused())
        }
    });
    for answer in futures::future::join_all(submitters).await {
        assert_eq!(answer, (Response::Done, true));
    }
    assert_eq!(member.control.state().keys.len(), 500);
}

#[test]
fn the_handle_works_from_a_thread_of_another_runtime() {
    let ours = tokio::runtime::Runtime::new().unwrap();
    let member = ours
        .block_on(start(&MemoryDisk::new(), NODE, Settings::single(NODE)))
        .unwrap();
    let control = member.control.clone();
    let submit = move || {
        let theirs = tokio::runtime::Builder::new_current_thread().build().unwrap();
        theirs.block_on(control.submit(add_key(1)))
    };
    let answer = std::thread::scope(|scope| scope.spawn(submit).join());
    assert_eq!(answer.unwrap(), Ok(Response::Done));
}

#[tokio::test]
async fn a_command_too_large_is_refused_before_anything_is_done() {
    let member = start(&MemoryDisk::new(), NODE, Settings::single(NODE)).await.unwrap();
    let answer = member.control.submit(Command::RemoveKey { id: "a".repeat(40_000) });
    assert!(matches!(answer.await, Err(ControlError::TooLarge { .. })));
}

#[tokio::test]
async fn a_failing_disk_ends_the_process_and_acknowledges_nothing() {
    let disk = MemoryDisk::new();
    let member = start(&disk, NODE, Settings::single(NODE)).await.unwrap();
    member.control.submit(add_key(1)).await.unwrap();
    disk.fail_flushes(u32::MAX);
    assert_eq!(member.control.submit(add_key(2)).await, Err(ControlError::Unknown));
    assert!(!member.exits.0.lock().unwrap().is_empty());
    assert!(member.control.submit(add_key(3)).await.is_err());
}

#[tokio::test]
async fn another_nodes_disk_is_not_started_with() {
    let disk = MemoryDisk::new();
    start(&disk, NODE, Settings::single(NODE)).await.unwrap().kill(&disk, 1);
    let other = start(&disk, NodeId(2), Settings::single(NodeId(2))).await;
    assert!(matches!(other, Err(ControlError::Start(_))));
}

#[tokio::test]
async fn a_member_on_sled_that_was_shut_down_or_dropped_comes_back_as_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let host = Host::real().unwrap();
    for round in 0..3 {
        let control = Control::start(&host, open(&folder, &host).await, NODE, eager())
            .await
            .unwrap();
        assert_eq!(control.state().keys.len() as u64, round * 15);
        for n in 0..15 {
            control.submit(add_key(round * 15 + n)).await.unwrap();
        }
        if round == 1 {
            control.shutdown().await;
            assert_eq!(control.submit(add_key(9999)).await, Err(ControlError::Stopped));
        }
    }
}

/// Waits until the former member has released the folder.
async fn open(folder: &tempfile::TempDir, host: &Host) -> Arc<dyn Kv> {
    let mut last: Option<KvError> = None;
    for _ in 0..500 {
        match SledKv::open(folder.path(), host.blocking.clone()) {
            Ok(kv) => return Arc::new(kv),
            Err(error) => last = Some(error),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("the folder is still in use: {last:?}");
}

#[tokio::test(start_paused = true)]
async fn a_flush_that_never_ends_ends_the_process() {
    let (exits, flush_ms) = (Arc::new(ExitReasons::default()), Arc::new(AtomicU64::new(0)));
    let host = Host {
        exit: exits.clone(),
        ..Host::real().unwrap()
    };
    let kv = Arc::new(DelayedKv {
        kv: MemoryDisk::new().open(),
        flush_ms: flush_ms.clone(),
    });
    let kv = Arc::new(FlushLimit::new(kv, host.exit.clone()));
    let control = Control::start(&host, kv, NODE, Settings::single(NODE)).await.unwrap();
    control.submit(add_key(1)).await.unwrap();
    assert_eq!(*exits.0.lock().unwrap(), []);
    flush_ms.store(u64::MAX, Ordering::SeqCst);
    assert!(control.submit(add_key(2)).await.is_err(), "nothing is acknowledged");
    tokio::time::sleep(Duration::from_secs(60)).await;
    let reasons = exits.0.lock().unwrap().clone();
    let Some(ExitReason::Storage(text)) = reasons.first() else {
        panic!("{reasons:?}");
    };
    assert!(text.contains("did not end within 60 seconds"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_cannot_be_written_is_not_called_damaged() {
    let exits = Arc::new(ExitReasons::default());
    let host = Host {
        exit: exits.clone(),
        ..Host::real().unwrap()
    };
    let disk = MemoryDisk::new();
    let control = Control::start(&host, Arc::new(disk.open()), NODE, Settings::single(NODE))
        .await
        .unwrap();
    control.submit(add_key(1)).await.unwrap();

    disk.fail_flushes(1);
    assert!(control.submit(add_key(2)).await.is_err());

    let text = exits.0.lock().unwrap()[0].text().to_owned();
    assert!(!text.contains("damaged"), "{text}");
    assert!(
        text.contains("failed at flush") && text.contains("free space"),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_command_needs_its_feature_also_when_it_names_its_user() {
    let host = Host::real().unwrap();
    let disk = Arc::new(MemoryDisk::new().open());
    let control = Control::start(&host, disk, NODE, Settings::single(NODE)).await.unwrap();
    let begin = Command::BeginCluster {
        cluster: "c".to_owned(),
        nodes: [(NODE, "h1:1".to_owned())].into(),
    };
    assert!(!control.submit(begin).await.unwrap().is_refused());

    let raise = Command::RaiseLevel {
        level: Feature::Trash.level(),
        nodes: [NODE].into(),
    };
    assert_eq!(control.submit(raise).await, Ok(Response::Done));

    let command = Box::new(Command::SetSchedule {
        name: "shop".parse().unwrap(),
        interval_s: 3600,
        reference: Default::default(),
        retention: Retention {
            yearly_snapshot_retention_years: 7,
            ..Retention::default()
        },
        now_ms: 0,
    });
    let by = Requester {
        key: "admin".into(),
        at_ms: 0,
    };
    let answer = control
        .submit(Command::Trash(TrashCommand::Requested { by, command }))
        .await;
    assert_eq!(answer, Err(ControlError::TooNew(Feature::YearlySnapshots)));
}
