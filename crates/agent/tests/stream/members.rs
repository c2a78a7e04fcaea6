//! From which member of a replica set the agent reads.

use std::time::Duration;

use bson::{Bson, doc};
use headwater_agent::source::Source;
use headwater_agent::source::driver::Driver;

use crate::mongod::{ReplicaSet, until};

async fn reader(uri: &str) -> (String, bool) {
    let source = Source::connect(&Driver, uri, Duration::from_secs(20)).await.unwrap();
    let (node, hello) = source.reader().await.unwrap();
    (node.address().to_owned(), hello.secondary)
}

#[tokio::test]
async fn the_member_with_the_tags_is_read_from_and_without_one_any_secondary() {
    let set = ReplicaSet::start(3, &[]).await;
    let admin = set.client().database("admin");
    let hello = admin.run_command(doc! { "hello": 1 }).await.unwrap();
    let primary = hello.get_str("primary").unwrap();
    let tagged = set
        .members()
        .iter()
        .rposition(|member| member.address() != primary)
        .unwrap();
    let found = admin.run_command(doc! { "replSetGetConfig": 1 }).await.unwrap();
    let mut config = found.get_document("config").unwrap().clone();
    config.insert("version", config.get_i32("version").unwrap() + 1);
    let members = config.get_array_mut("members").unwrap();
    if let Bson::Document(member) = &mut members[tagged] {
        member.insert("tags", doc! { "use": "backup" });
    }
    admin.run_command(doc! { "replSetReconfig": config }).await.unwrap();
    let member = &set.member(tagged);
    let itself = member.client().database("admin");
    until("the member knows its tags", || async {
        let hello = itself.run_command(doc! { "hello": 1 }).await.unwrap();
        hello.contains_key("tags") && hello.get_bool("secondary").unwrap()
    })
    .await;

    let asking = |tags: &str| format!("{}&readPreference=secondary&readPreferenceTags={tags}", set.uri());
    for _ in 0..4 {
        assert_eq!(reader(&asking("use:backup")).await, (member.address(), true));
    }
    let (_, is_secondary) = reader(&asking("use:reports")).await;
    assert!(is_secondary);
    let (address, _) = reader(&format!("{}&readPreference=primary", set.uri())).await;
    assert_eq!(address, primary);
}
