//! Running processes follow their files of authorities and keys, and variables may end with a line feed.

use std::fs;

use anyhow::{Result, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use headwater_host::real::TlsAcceptor;
use headwater_tests::certificates::Certificate;
use headwater_tests::until::until_with_backoff;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Authority, Headwater, Hook, ReplicaSetSpec, S3, TestEnvironment, ThreeDaemons, s3, until};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use crate::setup::shop;

#[tokio::test(flavor = "multi_thread")]
async fn agents_daemons_and_channels_follow_a_new_authority() -> Result<()> {
    let env = TestEnvironment::new().await?;
    // For a few seconds, one process has the new files and another the old ones.
    env.expect_error("failed to verify TLS certificate");
    let former = Authority::new(&env.new_folder("former")?)?;
    let next = Authority::new(&env.new_folder("next")?)?;
    let (certificate, renewed) = (former.sign("node")?, next.sign("node")?);
    let hook = Hook::start().await?;
    hook.speak_tls(&renewed)?;
    let headwater = env.headwater()?.with_tls(&former.file(), &certificate);
    let headwater = headwater.with_env("HEADWATER_ALERTS_WEBHOOK", &hook.url("https"));
    let (source, mut pair) = tokio::try_join!(
        env.replica_set(ReplicaSetSpec::single().not_replayable()),
        ThreeDaemons::start(headwater, 2)
    )?;
    let add = ["deployment", "add", "default", "--uri", &source.uri()];
    pair.start_agent(0)?;
    pair.commands().json(&add).await?;
    until_complete(pair.commands()).await?;

    // As in a renewed Secret, all three files change at once.
    fs::copy(next.file(), former.file())?;
    fs::copy(&renewed.key, &certificate.key)?;
    fs::copy(&renewed.cert, &certificate.cert)?;
    until_with_backoff("a notification", || async {
        Ok(pair.commands().json(&["alerts", "test"]).await.ok())
    })
    .await?;
    // Each restart ends the old connections. Two daemons have a majority only if they trust each other.
    for daemon in [0, 1] {
        pair.daemon(daemon)?.kill()?;
        pair.start_daemon(daemon).await?;
        pair.until_whole().await?;
    }
    until_stored(pair.commands(), source.mark("with the new authority").await?).await
}

/// Passes connections with TLS on to a port. Dropping it ends them all.
async fn serve_tls(listener: &TcpListener, certificate: &Certificate, port: u16) -> Result<()> {
    let (tls, mut open) = (
        TlsAcceptor::open(&certificate.cert, &certificate.key)?,
        FuturesUnordered::new(),
    );
    let pass_on = async |stream| {
        let (mut secured, mut plain) = (
            tls.accept(stream).await?,
            TcpStream::connect(("127.0.0.1", port)).await?,
        );
        tokio::io::copy_bidirectional(&mut secured, &mut plain).await
    };
    loop {
        tokio::select! {
            accepted = listener.accept() => open.push(pass_on(accepted?.0)),
            Some(_) = open.next() => {}
        }
    }
}

/// The blocks are in a bucket with `caFile`, a copy in one that the system's authorities vouch for, and the oplog in MongoDB.
#[tokio::test(flavor = "multi_thread")]
async fn stores_follow_a_new_authority() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("failed to verify TLS certificate");
    let former = Authority::new(&env.new_folder("former")?)?;
    let next = Authority::new(&env.new_folder("next")?)?;
    let (certificate, renewed) = (former.sign("store")?, next.sign("store")?);
    let (ca, both) = (
        former.file().display().to_string(),
        certificate.both.display().to_string(),
    );
    let mut spec = ReplicaSetSpec::single().not_replayable();
    let tls = format!(
        "--tlsMode preferTLS --tlsCertificateKeyFile {both} --tlsCAFile {ca} --tlsAllowConnectionsWithoutCertificates"
    );
    spec.mongod.arguments = tls.split(' ').map(str::to_owned).collect();
    let (source, mut database, bucket) = tokio::try_join!(shop::source(&env), env.replica_set(spec), S3::start())?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let uri = |prefix: &str| s3::uri(port, prefix).replace("http:", "https:");
    // This file changes last, so that until then only `caFile` can vouch for the first store.
    let system = env.path().join("system.pem");
    fs::copy(former.file(), &system)?;
    let oplog = format!("{}&tls=true&tlsCAFile={ca}", database.store_uri("oplog"));
    let mut headwater = env
        .headwater()?
        .with_store(&format!("{}&caFile={ca}", uri("first")))
        .with_env("SSL_CERT_FILE", &system.display().to_string())
        .with_env("HEADWATER_STORE_OPLOG_URI", &oplog)
        .with_env(
            "HEADWATER_STORE_COPIES",
            &format!("[{{name: vault, uri: '{}'}}]", uri("copy")),
        );
    let copied = async |headwater: &Headwater, count: u64| {
        let has_them =
            |status: &Value| (status["copies"][0]["replica_sets"][0]["snapshots"].as_u64()? >= count).then_some(());
        headwater.until("the copy", &["status"], has_them).await
    };
    tokio::select! {
        served = serve_tls(&listener, &certificate, bucket.port()) => served?,
        done = async {
            shop::protect(&mut headwater, &source, &[]).await?;
            copied(&headwater, 1).await
        } => done?,
    }

    fs::copy(next.file(), former.file())?;
    fs::copy(&renewed.both, &certificate.both)?;
    tokio::select! {
        served = serve_tls(&listener, &renewed, bucket.port()) => served,
        done = async {
            database.restart_member(0).await?;
            shop::change(&headwater, &source).await?;
            headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
            fs::copy(next.file(), &system)?;
            copied(&headwater, 2).await
        } => done,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_variables_of_a_bucket_may_have_line_ends() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let bucket = S3::start().await?;
    let with_key = |id: &str| {
        anyhow::Ok(
            env.headwater()?
                .with_env("AWS_ACCESS_KEY_ID", id)
                .with_env("AWS_SECRET_ACCESS_KEY", &format!("{}\r\n", s3::SECRET))
                .with_env("AWS_SESSION_TOKEN", "\n")
                .with_env("AWS_REGION", "us-east-1\n")
                .with_env("AWS_ENDPOINT_URL", &format!("http://127.0.0.1:{}\n", bucket.port()))
                // No request may leave this machine, even if the key is overlooked.
                .with_env("AWS_METADATA_ENDPOINT", &format!("http://127.0.0.1:{}", bucket.port())),
        )
    };
    let store = format!("s3://{}/prod?endpoint=http://127.0.0.1:{}", s3::BUCKET, bucket.port());
    let list = ["snapshot", "list", "--store", &store];
    let ended = with_key(&format!("{}\n", s3::KEY_ID))?.run(list).await?;
    ensure!(ended.stderr.contains("contains no backup"), "{ended:?}");
    let ended = with_key("one\ntwo\n")?.run(list).await?;
    ensure!(
        ended.stderr.contains("AWS_ACCESS_KEY_ID has several lines"),
        "{ended:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn supplied_keys_are_followed_and_an_agent_key_can_cover_future_deployments() -> Result<()> {
    let env = TestEnvironment::new().await?;
    // The daemon may see a new key before the agent does.
    env.expect_error("this API key is unknown or revoked");
    let folder = env.new_folder("keys")?;
    let file = |name: &str| folder.join(name).display().to_string();
    let mut headwater = env
        .headwater()?
        .with_env("HEADWATER_CLUSTER_KEY_FILE", &file("cluster"))
        .with_env("HEADWATER_ACCESS_OPERATOR_KEY_FILE", &file("weak"))
        .with_env("HEADWATER_ACCESS_AGENT_KEY_FILE", &file("agent"));
    for (kind, name) in [
        ("cluster", "cluster"),
        ("cluster", "cluster2"),
        ("api", "agent2"),
        ("api", "agent3"),
    ] {
        headwater
            .json(&["key", "new", "--kind", kind, "--to", &file(name)])
            .await?;
    }
    fs::write(file("weak"), "hw_0a1b2c3d_secret\n")?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    headwater.start_daemon().await?;

    let create = [
        "access",
        "create",
        "other",
        "--agent",
        "--deployment=other",
        "--to",
        &file("agent"),
    ];
    headwater.json(&create).await?;
    let narrow = fs::read_to_string(file("agent"))?;
    ensure!(headwater.run(create).await?.code == 5 && fs::read_to_string(file("agent"))? == narrow);
    headwater.start_agent_with_key(&folder.join("agent"))?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    // A key that the cluster knows keeps its scope, although it is in the daemon's file.
    let is_explained = |status: &Value| status.to_string().contains("do not cover default").then_some(());
    headwater.until("the reason", &["status"], is_explained).await?;

    fs::copy(file("agent2"), file("agent"))?;
    until_complete(&headwater).await?;
    fs::copy(file("agent3"), file("agent"))?;
    let id = |name: &str| anyhow::Ok(fs::read_to_string(file(name))?[3..11].to_owned());
    let (former, present) = (id("agent2")?, id("agent3")?);
    let is_listed = |keys: &Value| Some(keys.to_string()).filter(|keys| keys.contains(&present));
    let keys = headwater.until("the new key", &["access", "list"], is_listed).await?;
    ensure!(!keys.contains(&former) && !keys.contains("supplied-operator"), "{keys}");
    until_stored(&headwater, source.mark("with the new key").await?).await?;

    let all = headwater
        .json(&["access", "create", "all", "--agent", "--all-deployments"])
        .await?;
    ensure!(all["deployments"] == json!([]), "{}", all["deployments"]);

    // A daemon that has only seen the new cluster key can join.
    let renewed = fs::read(file("cluster2"))?;
    fs::write(file("cluster"), &renewed)?;
    let kept = headwater.node_folder().join("cluster.key");
    until("the new cluster key", || async {
        Ok((fs::read(&kept)? == renewed).then_some(()))
    })
    .await?;
    let store = format!("file:{}/store", headwater.node_folder().display());
    let mut second = env
        .headwater()?
        .with_store(&store)
        .with_env("HEADWATER_CLUSTER_KEY_FILE", &file("cluster2"))
        .with_env("HEADWATER_CLUSTER_JOIN", &format!("127.0.0.1:{}", headwater.port()));
    second.start_daemon().await?;
    let votes = |view: &Value| (view["nodes"][1]["voter"] == true).then_some(());
    headwater.until("a second voter", &["cluster", "status"], votes).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_starts_with_outdated_key_files_brings_no_key_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let file = env.new_folder("keys")?.join("agents.key");
    let key = |id: &str| format!("hw_{id}_{}", id.repeat(8));
    let mut headwater = env
        .headwater()?
        .with_env("HEADWATER_ACCESS_AGENT_KEY_FILE", &file.display().to_string());
    headwater.start_daemon().await?;

    for id in ["0a1b2c3d", "4e5f6a7b"] {
        fs::write(&file, key(id))?;
        let is_listed = |keys: &Value| keys.to_string().contains(id).then_some(());
        headwater.until("the key", &["access", "list"], is_listed).await?;
    }
    headwater.json(&["access", "revoke", "node-1-agent"]).await?;
    let rotated = headwater.json(&["access", "list"]).await?;

    headwater.daemon()?.kill()?;
    fs::write(&file, key("0a1b2c3d"))?;
    headwater.start_daemon().await?;

    for name in ["node-1-agent", "supplied-agent"] {
        let id = format!("key_file_outdated:node 1:{name}");
        let keys = until("the verdict on the file", || async {
            let has_alert = headwater.json(&["alerts", "list"]).await?.to_string().contains(&id);
            let keys = headwater.json(&["access", "list"]).await?;
            Ok((has_alert || keys != rotated).then_some(keys))
        })
        .await?;
        ensure!(keys == rotated, "{keys}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_with_an_outdated_key_file_brings_no_key_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let store = format!("file:{}/store", env.path().display());
    let file = env.new_folder("keys")?.join("agents.key").display().to_string();
    let key = |id: &str| format!("hw_{id}_{}", id.repeat(8));
    let configured = |headwater: Headwater| {
        headwater
            .with_store(&store)
            .with_env("HEADWATER_ACCESS_AGENT_KEY_FILE", &file)
    };

    let mut lost = configured(env.headwater()?);
    lost.start_daemon().await?;
    for id in ["0a1b2c3d", "4e5f6a7b"] {
        fs::write(&file, key(id))?;
        let is_listed = |keys: &Value| keys.to_string().contains(id).then_some(());
        lost.until("the key", &["access", "list"], is_listed).await?;
    }

    // A catalog that has this deployment was written after the rotation. No agent runs, so it needs no server.
    let later = json!({ "name": "added-later", "uri": format!("mongodb://127.0.0.1:{}", lost.port()) });
    lost.json_by_http("POST /api/v1/deployments", "admin.key", Some(&later))
        .await?;
    let drill = ["cluster", "recover", "--dry-run", "--store", &store];
    let has_it = |report: &Value| report.to_string().contains("added-later").then_some(());
    // The command fails until the first catalog is written.
    until_with_backoff("the catalog", || async {
        Ok(has_it(&lost.json(&drill).await.unwrap_or_default()))
    })
    .await?;
    lost.daemon()?.kill()?;

    fs::write(&file, key("0a1b2c3d"))?;
    let mut new = configured(env.headwater()?);
    let dir = new.node_folder().display().to_string();
    new.json(&[
        "cluster", "recover", "--yes", "--force", "--dir", &dir, "--store", &store,
    ])
    .await?;
    new.start_daemon().await?;

    let is_back = until("the verdict on the file", || async {
        let has_alert = new
            .json(&["alerts", "list"])
            .await?
            .to_string()
            .contains("key_file_outdated");
        let is_back = new.json(&["access", "list"]).await?.to_string().contains("0a1b2c3d");
        Ok((has_alert || is_back).then_some(is_back))
    })
    .await?;
    ensure!(!is_back, "the replaced key is valid again");
    Ok(())
}
