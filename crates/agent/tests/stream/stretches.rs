//! Large collections of small documents, which several cursors read in natural order.

use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_host::Host;
use headwater_testkit::ReplicaSetSpec;
use mongodb::Collection;

use crate::agent::{Agent, protect};
use crate::check;
use crate::mongod::{ReplicaSet, until};
use crate::receiver::Receiver;

/// Of 2 KB each, so that every stretch takes more than one batch.
const DOCUMENTS: i32 = 20_000;
const STRETCHES: usize = 4;

/// A scan of a collection with ids in random order, whose agent was killed when three stretches had begun.
struct Interrupted {
    host: Host,
    set: ReplicaSet,
    receiver: Receiver,
}

impl Interrupted {
    async fn on(spec: ReplicaSetSpec) -> Interrupted {
        let (host, set) = (
            Host::real().unwrap(),
            ReplicaSet::start_with(spec.not_replayable()).await,
        );
        let receiver = Receiver::start(&host).await;
        let scan = Interrupted { host, set, receiver };
        let documents = (0..DOCUMENTS).map(|n| doc! { "_id": n * 7919 % DOCUMENTS, "n": n, "text": "y".repeat(2000) });
        scan.collection().insert_many(documents).await.unwrap();
        scan.receiver.kept().slices_at_most = Some(1);
        protect(&scan.receiver, &scan.set.uri());
        let agent = scan.agent();
        until("three stretches begin", async || {
            let kept = scan.receiver.kept();
            kept.begun.is_some() && kept.parts_of("large") >= 3
        })
        .await;
        agent.kill();
        scan
    }

    fn collection(&self) -> Collection<Document> {
        self.set.client().database("shop").collection("large")
    }

    fn agent(&self) -> Agent {
        Agent::start_with(&self.host, &self.receiver, |settings| settings.slice_bytes = 1 << 20)
    }

    /// Completes the scan, requires every document, and returns the number of parts.
    async fn complete(&self) -> usize {
        self.receiver.kept().slices_at_most = None;
        let agent = self.agent();
        check::caught_up(&self.receiver, self.set.client()).await;
        check::every_document_is_there(&self.receiver, self.set.client()).await;
        agent.stop().await;
        self.receiver.kept().parts_of("large")
    }

    /// Deletes the documents at which the stretches end.
    async fn delete_ends(&self) {
        let resumes = Vec::from_iter(self.receiver.kept().parts.values().map(|part| part.resume.clone()));
        let plan = resumes.iter().find_map(|resume| resume.get_str("stretches").ok());
        let plan = Document::from_reader(&hex::decode(plan.unwrap()).unwrap()[..]).unwrap();
        let (ends, collection) = (plan.get_array("ends").unwrap(), self.collection());
        let all = collection
            .find(doc! {})
            .projection(doc! { "_id": 1 })
            .show_record_id(true);
        let all: Vec<Document> = all.await.unwrap().try_collect().await.unwrap();
        let found = all.iter().filter(|one| ends.contains(one.get("$recordId").unwrap()));
        let ids = Vec::from_iter(found.map(|one| one.get_i32("_id").unwrap()));
        assert_eq!(ids.len(), STRETCHES - 1);
        collection.delete_many(doc! { "_id": { "$in": ids } }).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stretches_continue_without_the_index_although_their_ends_were_deleted() {
    let scan = Interrupted::on(ReplicaSetSpec::single()).await;
    scan.delete_ends().await;
    assert_eq!(scan.complete().await, STRETCHES);
    let status = scan
        .set
        .client()
        .database("admin")
        .run_command(doc! { "serverStatus": 1 })
        .await
        .unwrap();
    let executor = status.get_document("metrics").unwrap().get_document("queryExecutor");
    let keys = executor.unwrap().get_i64("scanned").unwrap();
    assert!(keys < i64::from(DOCUMENTS / 10), "{keys} keys of indexes were read");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_of_the_server_the_collection_is_read_by_ranges() {
    let mut scan = Interrupted::on(ReplicaSetSpec::single()).await;
    scan.set.crash(0).await;
    assert_eq!(scan.complete().await, 2 * STRETCHES);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_new_agent_returns_to_the_secondary_of_the_stretches() {
    let scan = Interrupted::on(ReplicaSetSpec::three()).await;
    for _ in 0..2 {
        let agent = scan.agent();
        let stored = || {
            scan.receiver
                .kept()
                .parts
                .values()
                .map(|part| part.checksums.len())
                .max()
        };
        let before = stored();
        scan.receiver.kept().slices_at_most = before.map(|most| most as u32 + 1);
        until("the scan advances", async || stored() > before).await;
        agent.kill();
    }
    assert_eq!(scan.complete().await, STRETCHES);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts every supported release twice"]
async fn stretches_are_whole_on_other_releases() {
    for release in ["5.0", "6.0", "7.0", "8.3"] {
        let spec = || ReplicaSetSpec::single().release(release);
        assert_eq!(Interrupted::on(spec()).await.complete().await, STRETCHES, "{release}");
        let scan = Interrupted::on(spec()).await;
        scan.delete_ends().await;
        let parts = if release < "8.0" { 2 * STRETCHES } else { STRETCHES };
        assert_eq!(scan.complete().await, parts, "{release}");
    }
}
