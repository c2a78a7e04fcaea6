//! The answer to an agent that opens a stream, depending on what was durable when a former owner ended.

use std::sync::Arc;

use bson::rawdoc;
use headwater_block::leaves::LeafWriter;
use headwater_block::sort::Window;
use headwater_cluster::{Control, Level, NodeId, Settings};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::settings::Tuning;
use headwater_host::Host;
use headwater_host::memory::MemoryDisk;
use headwater_model::{CollectionUuid, ReplicaSetId, Ts};
use headwater_protocol::agent::CollectionMeta;
use headwater_protocol::frame;
use headwater_store::backend::memory::MemoryObjects;

use super::*;

pub(crate) const COLLECTION: CollectionUuid = CollectionUuid([7; 16]);

pub(crate) fn at(n: u32) -> Optime {
    Optime::new(Ts::new(n, 1), 1)
}

/// A replica set that was registered just now, on a node in memory.
pub(crate) async fn registered() -> Arc<ReplicaSetContext> {
    registered_with(Tuning::default()).await
}

pub(crate) async fn registered_with(tuning: Tuning) -> Arc<ReplicaSetContext> {
    let host = Host::real().unwrap();
    let node = NodeId(1);
    let kv = Arc::new(MemoryDisk::new().open());
    let control = Control::start(&host, kv, node, Settings::single(node)).await.unwrap();
    let id: ReplicaSetId = "shop/rs0".parse().unwrap();
    register(&control, &id).await;
    let epoch = control.state().replica_sets[&id].epoch;
    let ctx = NodeContext::new(host, control, Arc::new(MemoryObjects::new()), tuning);
    ReplicaSetContext::open(ctx, id, epoch).await.unwrap()
}

/// The commands that add a deployment, and register its replica set.
fn registration(id: &ReplicaSetId, node: NodeId) -> [Command; 2] {
    let add = Command::AddDeployment {
        name: id.deployment().clone(),
        uri: "mongodb://h".into(),
        snapshot_interval_s: 3600,
        created_ms: 0,
        key: None,
        directory: None,
        filter: None,
    };
    let register = Command::RegisterReplicaSet {
        set: id.clone(),
        node,
        source_version: "6.0.5".into(),
    };
    [add, register]
}

pub(crate) async fn register(control: &Control, id: &ReplicaSetId) {
    for command in registration(id, control.node()) {
        submit(control, command).await.unwrap();
    }
}

async fn opened(set: &ReplicaSetContext) -> OpenReply {
    let request = OpenRequest {
        agent: "agent-1".into(),
        server_version: "6.0.5".into(),
        fcv: "6.0".into(),
        oplog_first: at(1),
        oplog_last: at(9),
        members: Vec::new(),
        shard: None,
        can_filter: true,
        source_id: None,
    };
    set.open_stream(request).await.unwrap()
}

fn phase(set: &ReplicaSetContext) -> Phase {
    set.record().unwrap().1.phase
}

pub(crate) fn begin(set: &ReplicaSetContext) -> Frame {
    let header = SyncBeginHeader {
        replica_set: set.id.clone(),
        incarnation: set.record().unwrap().1.incarnation,
        server_version: "6.0.5".into(),
        fcv: "6.0".into(),
        tail_after: at(5),
        begin_applying: at(5),
        filter: Default::default(),
    };
    let meta = CollectionMeta {
        db: "shop".into(),
        name: "c".into(),
        uuid: COLLECTION,
        options: rawdoc! {},
        indexes: vec![rawdoc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" }],
    };
    let payload = bson::serialize_to_vec(&meta).unwrap();
    let bytes = frame::seal(FrameKind::SyncBegin, &header, &payload).unwrap();
    Frame::open(FrameKind::SyncBegin, bytes).unwrap()
}

/// The header of the only slice of the collection.
pub(crate) fn header(set: &ReplicaSetContext) -> SyncSliceHeader {
    SyncSliceHeader {
        replica_set: set.id.clone(),
        incarnation: set.record().unwrap().1.incarnation,
        collection: COLLECTION,
        part: 0,
        plan: "natural".into(),
        number: 0,
        count: 1,
        resume: bson::doc! { "documents": 1_i64 },
        last: true,
        attempt: None,
    }
}

pub(crate) fn slice(set: &ReplicaSetContext) -> Bytes {
    frame::seal(FrameKind::SyncSlice, &header(set), rawdoc! { "_id": 1 }.as_bytes()).unwrap()
}

/// A slice of leaves with as many documents of the collection as the header says.
pub(crate) fn leaves(header: SyncSliceHeader) -> Bytes {
    let mut window = Window::default();
    let mut writer = LeafWriter::default();
    let documents = (0..header.count).flat_map(|n| rawdoc! { "_id": n.to_string() }.into_bytes());
    window.push(documents.collect()).unwrap();
    writer.add(&window.take_all());
    let leaves = vec![(COLLECTION, writer.finish().leaves)];
    LeafSlice { header, leaves }.seal().unwrap().concat().into()
}

pub(crate) async fn raise_level(set: &ReplicaSetContext, level: Level) {
    let cluster = "test".to_owned();
    let nodes = Default::default();
    submit(&set.ctx.control, Command::BeginCluster { cluster, nodes })
        .await
        .unwrap();
    let nodes = set.ctx.control.state().nodes.keys().copied().collect();
    submit(&set.ctx.control, Command::RaiseLevel { level, nodes })
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn leaves_are_taken_once_every_daemon_can_read_them_and_stored_once() {
    let set = registered().await;
    set.sync_begin(begin(&set).bytes().clone()).await.unwrap();
    let slice = leaves(header(&set));
    let packs = || set.repository.blocks().stats().packs;
    let refusal = set.sync_slice(slice.clone()).await.unwrap_err();
    assert_eq!((refusal.kind, packs()), (RequestErrorKind::Conflict, 0));
    raise_level(&set, Level::SECOND).await;
    for _ in 0..2 {
        set.sync_slice(slice.clone()).await.unwrap();
        assert_eq!(packs(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_initial_sync_whose_start_is_stored_continues_though_its_phase_was_never_recorded() {
    let set = registered().await;
    let nothing = opened(&set).await;
    assert!(nothing.sync.is_some_and(|order| order.begun.is_none()));
    assert_eq!((nothing.tail, phase(&set)), (None, Phase::Starting));

    // The state that an owner leaves that ends in the middle of `sync_begin`: first the start of the oplog…
    let stores = set.stores(nothing.incarnation).await.unwrap();
    stores.oplog.begin(at(5)).await.unwrap();
    let half = opened(&set).await;
    assert!(half.sync.is_some_and(|order| order.begun.is_none()));
    assert_eq!((half.tail, phase(&set)), (None, Phase::Starting));

    // … then that of the scan. No agent sends either again.
    stores.sync.begin(begin(&set)).await.unwrap();
    assert_eq!(phase(&set), Phase::Starting);
    for _ in 0..2 {
        let whole = opened(&set).await;
        let begun = whole.sync.and_then(|order| order.begun).unwrap();
        assert_eq!((begun.collections, begun.ended), (vec![COLLECTION], false));
        assert_eq!(whole.tail.map(|tail| tail.after), Some(at(5)));
        assert_eq!(phase(&set), Phase::Transferring);
    }
    set.sync_slice(slice(&set)).await.unwrap();
    assert!(opened(&set).await.sync.unwrap().begun.unwrap().parts[0].done);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_that_waited_is_as_old_as_its_arrival() {
    let set = registered().await;
    let report = serde_json::json!({
        "agent": "agent-1", "incarnation": opened(&set).await.incarnation,
        "source_last": Optime::new(Ts::new(7, 1), 1), "source_silent_ms": 2000,
    });
    let arrived = Instant::now() - Duration::from_secs(25);
    set.poll(serde_json::from_value(report).unwrap(), arrived)
        .await
        .unwrap();
    let known = set.live_status.last_report();
    assert_eq!(known.received, Some(arrived));
    assert_eq!(known.source_heard, Some(arrived - Duration::from_secs(2)));
}

/// `deployment add` returns once the report shows, and needs the id for its warning about a second backup of one source.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_report_shows_only_after_the_id_of_its_source() {
    let set = registered().await;
    raise_level(&set, Level::OWN).await;
    let report = serde_json::json!({
        "agent": "agent-1", "incarnation": opened(&set).await.incarnation, "source_id": "the id",
    });
    let mut request = std::pin::pin!(set.poll(serde_json::from_value(report).unwrap(), Instant::now()));

    let watched = std::future::poll_fn(|context| {
        let progress = request.as_mut().poll(context);
        if set.live_status.last_report().received.is_some() {
            assert_eq!(set.record().unwrap().1.source_id.as_deref(), Some("the id"));
        }
        progress
    });
    watched.await.unwrap();
    assert!(set.live_status.last_report().received.is_some());
}

/// If an agent slept while another one streamed, its own lost place in the oplog does not end the incarnation.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_streaming_agent_can_end_an_incarnation() {
    let set = registered().await;
    let begun = opened(&set).await.incarnation;
    let report = |agent: &str| PollRequest {
        fault: Some(StreamProblem::OplogLost {
            detail: "it is not there".to_owned(),
        }),
        ..serde_json::from_value(serde_json::json!({ "agent": agent, "incarnation": begun })).unwrap()
    };
    let lease = Command::GrantLease {
        deployment: set.id.deployment().clone(),
        agent: "agent-2".to_owned(),
        expected: 0,
    };
    submit(&set.ctx.control, lease).await.unwrap();
    assert!(set.poll(report("agent-1"), Instant::now()).await.unwrap().reopen);
    assert_eq!(set.record().unwrap().1.incarnation, begun);
    assert!(set.poll(report("agent-2"), Instant::now()).await.unwrap().reopen);
    assert_eq!(set.record().unwrap().1.incarnation, Incarnation(begun.0 + 1));
}
