//! Follows the page "One server". Each machine is a terminal with a home of its own. The test restarts mongod and starts the unit's
//! command in place of systemd, and sends the command of mongosh through the driver.

use std::fs;
use std::os::unix::net::UnixDatagram;

use anyhow::{Context, Result, ensure};
use headwater_tests::verification::compare;
use headwater_tests::{Headwater, Hook, Mongod, MongodSpec, S3, TestEnvironment};

use super::page::{block, section, steps, value_of};
use super::terminal::Terminal;
use super::{free_address, page_with};
use crate::operations::standalone::{as_root, continues, initiate, origin, with_root_password};
use crate::operations::systemd::receive;
use crate::operations::{SECRET, bucket_credentials, private_file, workspace};

#[tokio::test(flavor = "multi_thread")]
async fn five_commands_lead_from_a_standalone_to_a_verified_restore() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (mut server, bucket, hook) = tokio::try_join!(with_root_password(&env), S3::start(), Hook::start())?;
    let db1 = Terminal::open(&env)?;
    let spare = Terminal::open(&env)?;
    let mut headwater = env.headwater()?;
    let page = page_with(
        "docs/guides/one-server.md",
        &[
            ("localhost:27017", server.address()),
            (
                "region=eu-central-1",
                format!("endpoint=http://127.0.0.1:{}", bucket.port()),
            ),
            ("https://ops.example.com/headwater", hook.url("http")),
            ("ROOT_PASSWORD", SECRET.to_owned()),
            ("/var/lib/mongodb", server.data().display().to_string()),
            ("/var/lib/headwater", headwater.node_folder().display().to_string()),
            ("/etc/headwater", format!("{}/etc", db1.home().display())),
            ("scp -r kit spare:", format!("cp -r kit {}", spare.home().display())),
            ("sudo ", String::new()),
            (" -o mongodb", String::new()),
            (" -g headwater", String::new()),
            ("-R headwater:", "-R $(id -u)".to_owned()),
        ],
    )?;
    let listen = format!("HEADWATER_NET_LISTEN=127.0.0.1:{}", headwater.port());
    db1.run(&format!(
        "mkdir .aws etc; export HEADWATER_ALERTS_FREE_SPACE=0% {listen}"
    ))
    .await?;
    bucket_credentials(&db1.home().join(".aws"))?;

    convert(section(&page, "Convert")?, &db1, &mut server).await?;
    back_up_and_restore(&page, &db1, &spare).await?;
    let restored = Mongod::start(MongodSpec::default().arguments(&["--auth"]), spare.home().to_owned()).await?;
    compare(
        &as_root(&server).await?,
        &as_root(&restored).await?,
        "the spare machine",
    )
    .await?;
    drop(restored);

    run_as_unit(section(&page, "With systemd")?, &db1).await?;
    ensure!(!hook.received().is_empty(), "the webhook got no test");
    continues(&headwater, &server).await?;
    let before = origin(&headwater).await?;
    assert_eq!(before[0], 1);

    add_daemons(&db1, &mut headwater).await?;
    continues(&headwater, &server).await?;
    assert_eq!(origin(&headwater).await?, before);
    Ok(())
}

async fn convert(section: &str, db1: &Terminal, server: &mut Mongod) -> Result<()> {
    for step in steps(section)? {
        if step.command == "systemctl restart mongod" {
            let settings = private_file(db1.home(), "mongod.conf", block(section, "yaml")?)?;
            server.stop().await?;
            server.spec_mut().arguments.push(format!("--config={settings}"));
            server.start_again().await?;
        } else if step.command.starts_with("mongosh") {
            initiate(server, &step.command).await?;
        } else {
            db1.run(&step.command).await?;
        }
    }
    Ok(())
}

/// Leaves the quickstart stopped, so that the spare machine has nobody to ask.
async fn back_up_and_restore(page: &str, db1: &Terminal, spare: &Terminal) -> Result<()> {
    let backup = steps(section(page, "Back up")?)?;
    let restore = steps(section(page, "Restore")?)?;
    ensure!(backup.len() + restore.len() <= 5, "the page takes over five commands");

    for step in backup {
        if value_of("headwater", &step.command) != Some("quickstart") {
            ensure!(step.is_shown_in(&db1.run(&step.command).await?), "{step:?}");
            continue;
        }
        db1.run(&format!(
            "HEADWATER_SOURCE_PASSWORD={SECRET} {} &> quickstart.log &",
            step.command
        ))
        .await?;
        let is_over = |log: &str| log.contains("Ctrl-C stops") || log.lines().any(|line| line.starts_with("error:"));
        let log = db1.watch("cat quickstart.log", is_over).await?;
        ensure!(step.is_shown_in(&log) && !log.contains(SECRET), "{log}");

        // The store's catalog lags the daemon by a moment, which a reader never notices.
        let printed = log
            .lines()
            .find(|line| line.contains("key export"))
            .context("no word of the kit")?;
        let from_store = printed.replace("key export", "restore default --at latest --dry-run");
        db1.watch(&from_store, |_| true).await?;
        db1.run(&format!("{printed}-as-printed")).await?;
    }
    db1.run("diff -r kit kit-as-printed && kill $! && wait $! && mkdir lost && mv master.keys .aws lost")
        .await?;

    for step in restore {
        ensure!(
            step.is_shown_in(&spare.run(&format!("{} --yes", step.command)).await?),
            "{step:?}"
        );
    }
    db1.run("mv lost/master.keys lost/.aws .").await.map(drop)
}

async fn run_as_unit(section: &str, db1: &Terminal) -> Result<()> {
    let unit = fs::read_to_string(workspace().join("packaging/systemd/headwater-quickstart.service"))?;
    let unit = unit.replace("/etc/headwater", "etc").replace("/usr/bin/", "");
    let setting = |name: &str| {
        unit.lines()
            .find_map(|line| line.strip_prefix(name))
            .context("the unit lacks a setting")
    };
    let systemd = UnixDatagram::bind(db1.home().join("notify"))?;

    for step in steps(section)? {
        if step.command != "systemctl enable --now headwater-quickstart" {
            ensure!(step.is_shown_in(&db1.run(&step.command).await?), "{step:?}");
            continue;
        }
        fs::write(db1.home().join("etc/quickstart.env"), block(section, "ini")?)?;
        fs::write(db1.home().join("etc/daemon.yaml"), block(section, "yaml")?)?;
        let variables = setting("EnvironmentFile=")?;
        let command = setting("ExecStart=")?;
        db1.run(&format!(
            "(set -a; . {variables}; NOTIFY_SOCKET=~/notify; exec {command}) &> unit.log &"
        ))
        .await?;
        receive(&systemd, "READY=1").await?;
        receive(&systemd, "WATCHDOG=1").await?;
        db1.watch("grep 'first restorable point' unit.log", |_| true).await?;
    }
    Ok(())
}

/// The first daemon gets another address, as it does when it begins to listen on the network.
async fn add_daemons(db1: &Terminal, headwater: &mut Headwater) -> Result<()> {
    let first = free_address()?;
    let daemon = "headwater daemon --config etc/daemon.yaml";
    db1.run("kill $! && wait $!").await?;
    db1.run(&format!("{daemon} --listen {first} &> node1.log &")).await?;

    let directory = headwater.node_folder().display().to_string();
    let status = format!("headwater cluster status --service http://{first} --key-file {directory}/admin.key");
    db1.watch(&status, |nodes| nodes.contains(&first)).await?;
    for node in ["node2", "node3"] {
        let join = format!("--join {first} --cluster-key {directory}/cluster.key");
        db1.run(&format!(
            "{daemon} --dir {node} --listen {} {join} &> {node}.log &",
            free_address()?
        ))
        .await?;
    }
    db1.watch(&status, |nodes| nodes.matches(" voter ").count() == 2)
        .await?;

    headwater.talk_to(&format!("http://{first}"));
    headwater.start_agent().await
}
