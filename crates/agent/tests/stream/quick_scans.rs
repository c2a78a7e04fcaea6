//! Collections of many small documents, whose first scan asks for no resume tokens.

use std::time::Duration;

use bson::{Document, doc};
use headwater_host::Host;

use crate::agent::{Agent, protect};
use crate::check;
use crate::mongod::{ReplicaSet, until};
use crate::receiver::Receiver;

/// The fewest that get a quick scan.
const DOCUMENTS: i32 = 100_000;
/// Of documents with 150 bytes, so many slices reach into the second batch of the cursor, but not to the end.
const SLICES: u32 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_quick_scan_is_repeated_with_resume_tokens() {
    let host = Host::real().unwrap();
    let set = ReplicaSet::start(1, &[]).await;
    let events = set.client().database("shop").collection::<Document>("events");
    let documents = (0..DOCUMENTS).map(|id| doc! { "_id": id, "text": "y".repeat(125) });
    events.insert_many(documents).await.unwrap();

    let receiver = Receiver::start(&host).await;
    receiver.kept().slices_at_most = Some(SLICES);
    protect(&receiver, &set.uri());
    let start_agent = || {
        Agent::start_with(&host, &receiver, |settings| {
            settings.slice_bytes = 512 << 10;
            settings.split_over_bytes = 1 << 30;
            // Otherwise a slow machine would make the agent give the quick scan up by itself.
            settings.quick_scan_warm_up = Duration::MAX;
        })
    };
    let has_token = || {
        let kept = receiver.kept();
        kept.parts[&(kept.collection("events").uuid, 0)]
            .resume
            .contains_key("token")
    };

    let agent = start_agent();
    until("the service rejects more slices", async || {
        receiver.kept().slices_refused > 0
    })
    .await;
    agent.kill();
    assert!(!has_token());

    receiver.kept().slices_at_most = None;
    let agent = start_agent();
    check::caught_up(&receiver, set.client()).await;
    check::every_document_is_there(&receiver, set.client()).await;
    assert!(has_token());
    agent.stop().await;
}
