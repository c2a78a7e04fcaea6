//! What restores, `open`, alerts, `doctor` and a recovery print works when it is pasted, with a bucket, TLS, encryption and a source
//! with access control. The shell has no settings but the address of the service and the credentials of the bucket.

mod limits;
mod rare_states;
mod states;

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::certificates::Authority;
use headwater_tests::opened::{Opened, output_of};
use headwater_tests::ports::free_port;
use headwater_tests::verification::until_complete;
use headwater_tests::{Ended, Headwater, Process, S3, TestEnvironment, s3, until};

use crate::dbpath::replicated::{Started, address, text};
use crate::dbpath::shop::commands;
use crate::setup::case::{Case, count, fill, json, login, run, says};
use crate::setup::shop::{ask, encrypting, succeeds, until_catalogued};

const ORDERS: i32 = 5000;

/// A shell whose commands talk to a daemon.
struct Shell(Vec<(String, String)>);

impl Shell {
    fn of(headwater: &Headwater) -> Result<Shell> {
        let mut variables = vec![
            ("AWS_ACCESS_KEY_ID", s3::KEY_ID.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", s3::SECRET.to_owned()),
        ];
        let own = headwater.command(["status"]);
        for name in ["HEADWATER_SERVICE", "HEADWATER_KEY_FILE", "HEADWATER_CA_FILE"] {
            let value = own
                .get_envs()
                .find(|(own, _)| *own == name)
                .and_then(|(_, value)| value);
            variables.push((name, value.context(name)?.to_string_lossy().into_owned()));
        }
        variables.push((
            "PATH",
            headwater
                .binary()
                .parent()
                .context("a directory")?
                .display()
                .to_string(),
        ));
        Ok(Shell(
            variables
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        ))
    }

    fn command(&self, line: &str) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell
            .envs(self.0.iter().cloned())
            .stdin(Stdio::null())
            .args(["-c", &format!("exec {line}")]);
        shell
    }

    async fn run(&self, line: &str) -> Result<Ended> {
        let ended = Headwater::end(self.command(line)).await?;
        ensure!(ended.code == 0, "{line}: {ended:?}");
        Ok(ended)
    }
}

/// The commands that a text has between backticks.
fn named(text: &str) -> Vec<&str> {
    let quoted = text.split('`').skip(1).step_by(2);
    quoted.filter(|command| command.starts_with("headwater ")).collect()
}

/// Waits for an alert that names at least these commands, and returns all that it names.
async fn advised(headwater: &Headwater, kind: &str, commands: &[&str]) -> Result<Vec<String>> {
    let alert = headwater.alert(kind).await?;
    for command in commands {
        ensure!(alert.contains(&format!("`headwater {command} ")), "{alert}");
    }
    Ok(named(&alert).into_iter().map(str::to_owned).collect())
}

/// `with_mongosh` also tries that shell on the address of `open`.
async fn advice_works(with_mongosh: bool) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (bucket, authority) = (S3::start().await?, Authority::new(&env.new_folder("authority")?)?);
    let (certificate, ca, keys) = (
        authority.sign("node")?,
        authority.file(),
        env.path().join("master.keys"),
    );
    let headwater = encrypting(&env)
        .await?
        .with_deletion_delay("")
        .with_tls(&ca, &certificate)
        .with_store(&bucket.uri("p"));
    let source = env.replica_set(crate::setup::case::server("8.0")).await?;
    let mut case = Case { source, headwater, env };
    let (source, root) = case.guarded_set().await?;
    commands(
        &root,
        "admin",
        "{createUser: 'backup', pwd: 'x', roles: ['backup', 'clusterMonitor']}",
    )
    .await?;
    fill(&root, "orders", 0..ORDERS).await?;
    let words = "{insert: 'posts', documents: [{about: 'words'}]}, {createIndexes: 'posts', indexes: [{key: {about: 'text'}, name: 'words'}]}";
    commands(&root, "shop", words).await?;
    let (headwater, uri) = (&mut case.headwater, login(source.member(0), "admin", "backup"));
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    headwater.json(&["deployment", "add", "default", "--uri", &uri]).await?;
    until_complete(headwater).await?;
    let (headwater, shell) = (&case.headwater, Shell::of(&case.headwater)?);

    for command in named(&headwater.run(["doctor"]).await?.stdout) {
        shell.run(&format!("{command} --help")).await?;
    }
    for mongod in [
        String::new(),
        format!("--mongod {}", xtask::mongod::install("8.0")?.display()),
    ] {
        let opened = Opened::start(headwater, &format!("default {mongod}")).await?;
        let dump = Command::new(xtask::tools::program("mongodump")?);
        output_of(dump, &["--uri", &opened.uri, "--out", &case.path("dump")?]).await?;
        if with_mongosh {
            let script = "db.getSiblingDB('shop').orders.countDocuments()";
            let printed = output_of(
                xtask::tools::mongosh(case.env.path())?,
                &[&opened.uri, "--quiet", "--eval", script],
            )
            .await?;
            assert_eq!(printed.trim(), ORDERS.to_string());
        }
    }

    run(&root, "shop", doc! { "drop": "orders" }).await?;
    let target = format!(
        "'{}' --ns-include shop.orders --yes",
        login(source.member(0), "admin", "root")
    );
    let of_loss = advised(headwater, "loss", &["restore", "hold release"]).await?;
    for command in of_loss.iter().rev() {
        shell.run(&command.replace("URI", &target)).await?;
    }
    assert_eq!(count(&root, "shop", "orders").await?, ORDERS as u64);
    ask(headwater, "deployment stop default").await?;
    for command in advised(headwater, "stopped", &["deployment restart"]).await? {
        shell.run(&command).await?;
    }
    let spare = succeeds(headwater, "snapshot take default --wait").await?;
    succeeds(headwater, "snapshot take default --wait").await?;
    ask(
        headwater,
        &format!("snapshot delete default {} --yes", text(&spare, "/id")?),
    )
    .await?;
    for command in advised(headwater, "trash", &["trash restore"]).await? {
        shell.run(&command).await?;
    }
    until_catalogued(headwater, &bucket.uri("p")).await?;
    case.headwater.agent()?.kill()?;
    case.headwater.daemon()?.kill()?;

    let store = bucket.uri("p").replace(&format!("{}:{}@", s3::KEY_ID, s3::SECRET), "");
    let from = format!("--store '{store}' --master-key-file {}", keys.display());
    let (data, hosts) = (case.path("host-0")?, [address()?, address()?]);
    let restore = format!(
        "headwater restore default --at snapshot:latest {from} --to-dbpath {data} --replica-set new --member {} --output json",
        hosts.join(",")
    );
    let done = json(&shell.run(&restore).await?)?;
    shell
        .run(&text(&done, "/repeat/0")?.replace("host-0", "host-1"))
        .await?;
    let start = |number: usize| {
        let line = text(&done, &format!("/start/{number}/command"))?.replace("host-0", &format!("host-{number}"));
        Started::new(&case.headwater, "8.0", &line)
    };
    let members = [start(0)?, start(1)?];
    says(&shell.run(text(&done, "/build_indexes")?).await?, 0, &["All indexes"])?;
    drop(members);

    let (conf, directory, port) = (case.path("daemon.yaml")?, case.path("new daemon")?, free_port()?);
    let [cert, key, ca] = [&certificate.cert, &certificate.key, &ca].map(|path| path.display());
    std::fs::write(
        &conf,
        format!("net:\n  tls:\n    certFile: {cert}\n    keyFile: {key}\n    caFile: {ca}\n"),
    )?;
    let recover = format!(
        "headwater cluster recover --config {conf} {from} --dir '{directory}' --listen 127.0.0.1:{port} --yes --force"
    );
    let printed = shell.run(&recover).await?.stderr;
    let mut shell = shell;
    shell.0.retain(|(name, _)| !name.starts_with("HEADWATER_"));
    let mut started = Vec::new();
    for line in printed.lines().filter(|line| line.starts_with("  headwater ")) {
        let log = case.env.path().join(format!("pasted-{}.txt", started.len()));
        let mut process = Process::start(line, shell.command(line).stderr(std::fs::File::create(&log)?))?;
        process.until_it_listens(port, &log).await?;
        started.push(process);
    }
    assert_eq!(started.len(), 2, "{printed}");
    shell.0.extend([
        ("HEADWATER_SERVICE".to_owned(), format!("https://127.0.0.1:{port}")),
        ("HEADWATER_KEY_FILE".to_owned(), format!("{directory}/admin.key")),
        ("HEADWATER_CA_FILE".to_owned(), ca.to_string()),
    ]);
    let (_, add) = printed
        .split_once("keeps no passwords: ")
        .context("no advice on the password")?;
    let add = format!(
        "/usr/bin/env {}",
        add.trim().replace("mongodb://…", &format!("'{uri}'"))
    );
    for line in [&add, "headwater snapshot take default --wait"] {
        until(line, || async { Ok(shell.run(line).await.ok()) }).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_work_with_a_bucket_tls_encryption_and_access_control() -> Result<()> {
    advice_works(false).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs mongosh"]
async fn the_printed_address_also_works_in_mongosh() -> Result<()> {
    advice_works(true).await
}
