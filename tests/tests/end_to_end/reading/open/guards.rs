//! Logins, rights, the audit log, limits and the end of the command.

use headwater_model::limits;
use headwater_tests::Authority;
use headwater_tests::until::PATIENCE;
use mongodb::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_opened_instant_has_a_login_the_rights_of_its_key_and_limits() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 3000).await?;
    logins(&env, &shop.headwater).await?;
    rights(&env, &shop).await?;
    let opened = Opened::start(&shop.headwater, "default").await?;
    cursors(&mut opened.wire().await?).await?;
    memory_and_stack(&mut opened.wire().await?).await?;

    let mut browser = tokio::net::TcpStream::connect(opened.address()).await?;
    browser.write_all(b"GET / HTTP/1.0\r\n").await?;
    let mut reply = Vec::new();
    browser.read_to_end(&mut reply).await?;
    assert!(String::from_utf8_lossy(&reply).contains("neither OP_MSG"));

    let mut idle = Opened::start(&shop.headwater, "default --idle-timeout 1s").await?;
    let _heartbeats = Client::with_uri_str(format!("{}?heartbeatFrequencyMS=500", idle.uri)).await?;
    assert!(tokio::time::timeout(PATIENCE, idle.process.wait()).await??.success());
    Ok(())
}

async fn logins(env: &TestEnvironment, headwater: &Headwater) -> Result<()> {
    let authority = Authority::new(&env.new_folder("tls")?)?;
    let (certificate, password) = (authority.sign("open")?, env.path().join("password"));
    // SASLprep turns the Roman numeral into two letters.
    std::fs::write(&password, "secret\u{2168}\n")?;
    let login = format!("--user a@b --password-file {}", password.display());
    let tls = format!(
        "--tls-cert {} --tls-key {}",
        certificate.cert.display(),
        certificate.key.display()
    );
    for half in ["", &login, &tls] {
        refused(
            headwater,
            &format!("open --listen 0.0.0.0:0 {half}"),
            2,
            "authentication and TLS",
        )
        .await?;
    }
    let opened = Opened::start(headwater, &format!("{login} {tls}")).await?;
    let count = async |account: &str| {
        let uri = format!(
            "{}&tlsCAFile={}",
            opened.uri.replace("a%40b@", account),
            authority.file().display()
        );
        Client::with_uri_str(uri)
            .await?
            .database("shop")
            .collection::<Document>("orders")
            .count_documents(doc! {})
            .await
    };
    assert_eq!(count("a%40b:secretIX@").await?, 3000);
    for (account, reason) in [
        ("", "requires authentication"),
        ("a%40b:secret@", "Authentication failed"),
        ("c:secretIX@", "Authentication failed"),
    ] {
        let answer = count(account).await;
        ensure!(
            answer.as_ref().is_err_and(|error| error.to_string().contains(reason)),
            "{account}: {answer:?}"
        );
    }
    assert!(opened.wire().await?.ask("admin", &doc! { "ping": 1 }).await.is_err());

    let plain = Opened::start(headwater, &login).await?;
    let mut wire = plain.wire().await?;
    fails(&mut wire, "saslContinue: 1, payload: BinData(0, '')", 18, "failed").await?;
    fails(&mut wire, "listCollections: 1", 13, "requires authentication").await
}

async fn rights(env: &TestEnvironment, shop: &Shop) -> Result<()> {
    let headwater = &shop.headwater;
    ask(headwater, &format!("deployment add other --uri {}", shop.source.uri())).await?;
    ask(headwater, "deployment stop other").await?;
    let file = env.path().join("key");
    let with_key = format!("default --max-read 1MB --key-file {}", file.display());
    for (key, reason) in [
        ("a --role operator", "not allowed to restore"),
        ("b --role restorer --deployment other", "for other deployments"),
    ] {
        std::fs::write(&file, text(headwater, &format!("access create {key}")).await?)?;
        refused(headwater, &format!("open --listen 127.0.0.1:0 {with_key}"), 6, reason).await?;
    }
    std::fs::write(&file, text(headwater, "access create reader --role restorer").await?)?;
    let opened = Opened::start(headwater, &with_key).await?;
    let mut wire = opened.wire().await?;
    for id in 0..20 {
        assert_eq!(wire.find("shop", "orders", doc! { "_id": id }).await?.len(), 1);
    }
    let log = pick(&ask(headwater, "access log").await?, &["what", "outcome"]);
    assert_eq!(log[0][1], "done: read shop.orders");
    assert_eq!([&log[0][0], &log[1][0], &log[2][0]], ["open", "open", "access create"]);
    fails(
        &mut wire,
        "count: 'orders', query: {customer: 1}",
        2,
        "raise --max-read",
    )
    .await?;
    text(headwater, "access revoke reader").await?;
    fails(&mut wire, "find: 'orders'", 13, "key").await
}

async fn cursors(wire: &mut Wire) -> Result<()> {
    let mut opened = Vec::new();
    for _ in 0..=limits::OPEN_CURSORS_MAX {
        let session = wire.command("admin", &doc! { "startSession": 1 }).await?.remove("id");
        let reply = wire
            .command(
                "shop",
                &doc! { "listIndexes": "orders", "cursor": { "batchSize": 0 }, "lsid": &session },
            )
            .await?;
        opened.push((reply.get_document("cursor")?.get_i64("id")?, session));
    }
    wire.command("shop", &doc! { "killCursors": "orders", "cursors": [opened[1].0] })
        .await?;
    wire.command("admin", &doc! { "endSessions": [&opened[2].1] }).await?;
    for ((id, _), is_open) in opened.iter().zip([false, false, false, true]) {
        assert_eq!(
            is_done(
                &wire
                    .ask("shop", &doc! { "getMore": id, "collection": "orders" })
                    .await?
            ),
            is_open
        );
    }
    Ok(())
}

async fn memory_and_stack(wire: &mut Wire) -> Result<()> {
    let longest = |count| {
        format!(
            "aggregate: 'orders', pipeline: [{{$limit: 1}}, {}]",
            "{$sort: {a: 1}},".repeat(count)
        )
    };
    wire.command("shop", &written(&longest(limits::PIPELINE_MAX_STAGES - 1))?)
        .await?;
    fails(wire, &longest(limits::PIPELINE_MAX_STAGES), 2, "stages").await?;

    // Each of these sorts holds 97 MB.
    let sort = format!(
        "aggregate: 'orders', pipeline: [{{$set: {{text: '{}'}}}}, {{$sort: {{a: 1}}}}], cursor: {{batchSize: 1}}",
        "x".repeat(32_000)
    );
    let mut ids = Vec::new();
    for _ in 0..limits::OPEN_MEMORY_MAX_BYTES / 97_000_000 {
        ids.push(
            wire.command("shop", &written(&sort)?)
                .await?
                .get_document("cursor")?
                .get_i64("id")?,
        );
    }
    fails(wire, &sort, 146, "close other cursors").await?;
    wire.command("shop", &doc! { "killCursors": "orders", "cursors": ids })
        .await?;
    wire.command("shop", &written(&sort)?).await.map(drop)
}
