//! The emergencies of one server happen one after the other, while `quickstart` runs as a service with an encrypted bucket.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::{S3, TestEnvironment};

use super::Members;
use super::page::{block, section};
use super::service::{Machine, Manager};
use crate::operations::{SECRET, bucket_credentials};

/// The runbook, for a backup with the name that `quickstart` gives it.
fn runbook(machine: &Machine) -> Result<String> {
    let page = machine.read("docs/runbook.md")?.replace("shop/rs0", "default/rs0");
    Ok(page.replace(" shop ", " default ").replace(" shop\n", " default\n"))
}

fn subsection<'a>(section: &'a str, title: &str) -> Result<&'a str> {
    let found = section.split("\n### ").find(|part| part.starts_with(title));
    found.with_context(|| format!("no subsection {title}"))
}

async fn define_alias(machine: &Machine, title: &str) -> Result<()> {
    let page = runbook(machine)?;
    let mut aliases = block(section(&page, "Before you start")?, "sh")?.lines();
    let alias = aliases.find(|line| line.to_lowercase().ends_with(&title.to_lowercase()));
    machine.run(alias.context("no alias")?).await.map(drop)
}

async fn start_empty_server(machine: &mut Machine) -> Result<()> {
    match machine.manager {
        Manager::Systemd => {
            machine
                .follow(section(&runbook(machine)?, "An empty replica set")?)
                .await
        }
        Manager::Compose => machine.start_mongo().await,
    }
}

/// Sets up the service for a server with members as "One server" does, and leaves its kit in `kit`.
async fn set_up(machine: &mut Machine) -> Result<()> {
    let guide = machine.read("docs/guides/one-server.md")?;
    let home = machine.reader.terminal.home().to_owned();
    machine.run("mkdir .aws").await?;
    bucket_credentials(&home.join(".aws"))?;

    start_empty_server(machine).await?;
    Members::of(&machine.client().await?).fill().await?;

    if machine.manager == Manager::Compose {
        let settings = machine.read("packaging/compose/one-server/settings/headwater.yaml")?;
        machine.write("settings/headwater.yaml", &settings)?;
        let commands = block(section(&guide, "With Compose")?, "console")?;
        return machine.follow(&format!("```console{commands}```")).await;
    }

    let of_unit = section(&guide, "With systemd")?;
    let settings = block(of_unit, "yaml")?.split("alerts:").next().unwrap_or_default();
    machine.write("etc/daemon.yaml", settings)?;
    machine.write("etc/quickstart.env", block(of_unit, "ini")?)?;
    machine
        .run("headwater key new --to etc/master.keys && cp .aws/credentials etc/")
        .await?;
    machine.start_quickstart().await?;
    machine
        .reader
        .terminal
        .watch("grep 'first restorable point' quickstart.log", |_| true)
        .await?;
    machine
        .run("headwater key export --config etc/daemon.yaml --to-dir kit")
        .await
        .map(drop)
}

/// Waits until the store alone has this many members.
async fn until_stored(machine: &Machine, members: usize) -> Result<()> {
    let count = "command headwater query default shop.members --config kit/recovery.yaml --at latest --count";
    let has_all = |output: &str| output.lines().any(|line| line == members.to_string());
    machine.reader.terminal.watch(count, has_all).await.map(drop)
}

/// Loses the machine, and returns the one that replaces it.
async fn lose(old: Machine, mut new: Machine, title: &str) -> Result<Machine> {
    let kit = old.reader.terminal.home().join("kit");
    new.run(&format!("cp -r {} .", kit.display())).await?;
    old.remove("mongodb").await?;
    drop(old);

    let page = runbook(&new)?;
    if new.manager == Manager::Systemd {
        start_empty_server(&mut new).await?;
    }
    new.follow(subsection(section(&page, "A lost server")?, title)?).await?;
    define_alias(&new, title).await?;

    let release = "headwater hold release default ";
    let status = new
        .reader
        .terminal
        .watch("headwater status", |status| status.contains(release))
        .await?;
    let command = status.split('`').find(|part| part.starts_with(release));
    new.run(command.context("no release")?).await?;
    let alerts = new.run("headwater alerts list").await?;
    for id in alerts.split_whitespace().filter(|word| word.starts_with("trash:")) {
        new.run(&format!("headwater alerts ack {id}")).await?;
    }
    Ok(new)
}

/// After a reboot, a new write reaches the encrypted backup, and no alert is open.
async fn reboot_and_restore(machine: &Machine) -> Result<()> {
    machine.reboot().await?;
    let members = Members::of(&machine.client().await?);
    members.ensure_intact().await?;
    let newcomer = doc! { "_id": "joined after the reboot" };
    members.0.insert_one(&newcomer).await?;
    until_stored(machine, 501).await?;

    machine
        .reader
        .terminal
        .watch("headwater status --check --unacknowledged", |_| true)
        .await?;
    let keys = machine.run("headwater key list").await?;
    ensure!(keys.lines().count() == 2 && keys.contains("default"), "{keys}");
    machine
        .run("headwater restore default --at latest --to-dir dump")
        .await?;
    let dumped = std::fs::read(machine.reader.terminal.home().join("dump/shop/members.bson"))?;
    let expected = Members::documents()
        .into_iter()
        .chain([newcomer])
        .map(|member| member.to_vec());
    ensure!(
        dumped == expected.collect::<Result<Vec<_>, _>>()?.concat(),
        "the dump differs"
    );
    Ok(())
}

async fn survive_every_emergency(manager: Manager, title: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let bucket = S3::start().await?;
    let mut machine = Machine::new(&env, &bucket, manager, SECRET).await?;
    set_up(&mut machine).await?;
    define_alias(&machine, title).await?;
    let page = runbook(&machine)?;

    let members = Members::of(&machine.client().await?);
    members.downgrade_all().await?;
    machine.follow(section(&page, "A bad write")?).await?;
    members.ensure_intact().await?;

    let (stop, rest) = section(&page, "A lost database")?
        .split_once("Otherwise start")
        .context("no empty server")?;
    machine.follow(stop).await?;
    machine.remove("mongodb").await?;
    start_empty_server(&mut machine).await?;
    machine.follow(rest).await?;
    Members::of(&machine.client().await?).ensure_intact().await?;

    let has_new_source = |ranges: &str| ranges.contains("incarnation 2");
    let from_store = "command headwater timeline default --config kit/recovery.yaml";
    machine.reader.terminal.watch(from_store, has_new_source).await?;
    let new = Machine::new(&env, &bucket, manager, SECRET).await?;
    let new = lose(machine, new, title).await?;
    reboot_and_restore(&new).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_runbook_brings_the_server_of_the_unit_through_every_emergency() -> Result<()> {
    survive_every_emergency(Manager::Systemd, "With systemd").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_runbook_brings_the_server_of_compose_through_every_emergency() -> Result<()> {
    survive_every_emergency(Manager::Compose, "With Compose").await
}

#[tokio::test(flavor = "multi_thread")]
async fn compose_leaves_a_server_without_logins_open_and_drills_its_backup() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let bucket = S3::start().await?;
    let mut machine = Machine::new(&env, &bucket, Manager::Compose, "").await?;
    set_up(&mut machine).await?;
    until_stored(&machine, 500).await?;

    let guide = machine.read("docs/guides/one-server.md")?;
    let (_, drill) = section(&guide, "With Compose")?
        .split_once("a regular drill")
        .context("no drill")?;
    machine.follow(drill).await?;

    define_alias(&machine, "With Compose").await?;
    reboot_and_restore(&machine).await?;
    let log = machine
        .reader
        .terminal
        .watch("cat quickstart.log", |log| log.contains(", newest "))
        .await?;
    ensure!(!log.contains("complete: 0 B"), "{log}");
    Ok(())
}
