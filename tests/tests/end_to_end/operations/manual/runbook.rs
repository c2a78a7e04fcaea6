//! Three emergencies happen to a `quickstart` in a terminal, and the runbook's commands repair them.

use anyhow::Result;
use bson::doc;
use headwater_tests::{ReplicaSetSpec, TestEnvironment};

use super::page::{section, steps};
use super::{Members, Reader, free_address, page_with};

const STORE: &str = "file:$HOME/store";

async fn follow_section(reader: &mut Reader, heading: &str, address: &str) -> Result<()> {
    let page = page_with(
        "docs/runbook.md",
        &[
            ("headwater daemon", format!("headwater daemon --listen {address}")),
            ("cluster recover", "cluster recover --yes".to_owned()),
        ],
    )?;

    for step in steps(section(&page, heading)?)? {
        reader.follow(&step).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_runbook_print_what_it_shows() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let replacement = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let members = Members::of(source.client());
    members.fill().await?;

    let address = free_address()?;
    let mut reader = Reader::new(&env)?;
    let set_up = format!(
        "DB='{}' NEW='{}'; SOURCE=$NEW; export HEADWATER_SERVICE=http://{address} HEADWATER_KEY_FILE=lost/admin.key
         HEADWATER_STORE_URI={STORE} headwater quickstart --name shop --uri \"$DB\" --dir lost --listen {address} &> lost.log &",
        source.uri(),
        replacement.uri(),
    );
    reader.terminal.run(&set_up).await?;
    reader.until_restorable().await?;

    members.downgrade_all().await?;
    follow_section(&mut reader, "A bad write", &address).await?;
    members.ensure_intact().await?;

    source.member_mut(0).stop().await?;
    follow_section(&mut reader, "A lost database", &address).await?;
    let restored = Members::of(replacement.client());
    restored.ensure_intact().await?;

    let export = format!("headwater key export --store {STORE} --to-dir kit");
    reader.terminal.run(&export).await?;

    // The store's catalog learns of the new source's initial sync a moment after the daemon.
    let from_store = format!("headwater timeline shop --store {STORE}");
    let has_new_source = |ranges: &str| ranges.contains("shop/rs0, incarnation 2");
    reader.terminal.watch(&from_store, has_new_source).await?;

    reader.terminal.run("kill $!; wait; rm -r lost").await?;
    restored
        .0
        .insert_one(doc! { "_id": "joined during the outage" })
        .await?;
    follow_section(&mut reader, "A lost backup machine", &address).await?;

    let count = "headwater query shop shop.members --at latest --count";
    let has_the_new_member = |output: &str| output.lines().any(|line| line == "501");
    reader.terminal.watch(count, has_the_new_member).await.map(drop)
}
