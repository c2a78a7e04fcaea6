//! Rights, the audit log, limits, and readers that go away.

use headwater_model::limits;
use headwater_tests::until;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::*;

/// Asks for orders, and reads no more than the status.
async fn stalled_reader(headwater: &Headwater, filter: &str, max_seconds: u64) -> Result<TcpStream> {
    let options = json!({ "max_seconds": max_seconds });
    let body = json!({ "namespace": "shop.orders", "at": "latest", "filter": filter, "options": options }).to_string();
    let request = format!(
        "POST /api/v1/deployments/default/query HTTP/1.0\r\nAuthorization: Bearer {}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        headwater.admin_key()?.trim(),
        body.len()
    );
    let socket = TcpSocket::new_v4()?;
    // A buffer that grows could take the whole answer.
    socket.set_recv_buffer_size(1 << 17)?;
    let mut stream = socket.connect(([127, 0, 0, 1], headwater.port()).into()).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    ensure!(status.ends_with(b"200"), "{}", String::from_utf8_lossy(&status));
    Ok(stream)
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_needs_the_right_to_restore_is_audited_and_has_limits() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 40_000).await?;
    let (headwater, uri) = (&shop.headwater, shop.source.uri());
    ask(headwater, &format!("deployment add other --uri {uri}")).await?;
    ask(headwater, "deployment stop other").await?;
    let key = async |name: &str, rights: &str| -> Result<String> {
        let file = env.path().join(name);
        std::fs::write(&file, text(headwater, &format!("access create {name} {rights}")).await?)?;
        Ok(format!("--key-file {}", file.display()))
    };
    let operator = key("operator", "--role operator").await?;
    let stranger = key("stranger", "--role restorer --deployment other").await?;
    let restorer = key("restorer", "--role restorer --deployment default").await?;
    for line in [
        "query default shop.orders --filter {_id:'confidential'}",
        "changes default --ns shop.orders",
        "history default shop.orders --id 'confidential'",
        "diff default --ns shop.orders --from latest",
        &format!("rewind default --ns shop.orders --to latest --to-uri {uri}"),
    ] {
        refused(headwater, &format!("{line} {operator}"), 6, "not allowed to restore").await?;
        refused(headwater, &format!("{line} {stranger}"), 6, "for other deployments").await?;
        ask(headwater, &format!("{line} {restorer}")).await?;
        let entry = ask(headwater, "access log").await?[0].take();
        assert_eq!(entry["what"].as_str(), line.split(' ').next());
        let entry = entry.to_string();
        assert!(
            entry.contains("restorer") && entry.contains("shop.orders") && !entry.contains("confidential"),
            "{entry}"
        );
    }

    let one = "query default shop.orders --limit 1";
    refused(
        headwater,
        "query default shop.orders --count --max-read 1MB",
        2,
        "raise --max-read",
    )
    .await?;
    refused(headwater, &format!("{one} --max-time 2d"), 2, "--max-time must be").await?;
    let until_free = || until("a free place", || async { Ok(text(headwater, one).await.ok()) });
    let mut readers = Vec::new();
    for _ in 0..limits::PAST_READS_MAX {
        readers.push(stalled_reader(headwater, "{}", 3600).await?);
    }
    refused(headwater, one, 75, "too many point-in-time requests").await?;
    readers.pop();
    until_free().await?;
    let is_logged = |log: &Value| log.to_string().contains("stopped by its reader").then_some(());
    headwater.until("the outcome", &["access", "log"], is_logged).await?;
    let mut late = stalled_reader(headwater, "{}", 1).await?;
    until_free().await?;
    let mut answer = String::new();
    late.read_to_string(&mut answer).await?;
    assert!(answer.contains("raise --max-time") && !answer.contains("{\"end\""));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_queries_hold_up_no_snapshot_and_stop_within_a_document() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let headwater = &shop.headwater;
    // The pattern needs about half an hour for this text, and stays below PCRE's limit at each position.
    let slow = r"{essay:/(\w+\s?)+\d/}";
    shop.orders
        .insert_one(doc! { "essay": "abcdefghijklmnopqrst.".repeat(100_000) })
        .await?;
    shop.mark().await?;
    let mut readers = Vec::new();
    for _ in 0..limits::PAST_READS_MAX {
        readers.push(stalled_reader(headwater, slow, 3600).await?);
    }
    ask(headwater, "snapshot take default --wait").await?;
    let count = "query default shop.orders --count";
    refused(headwater, count, 75, "too many point-in-time requests").await?;
    let until_free = || until("a free place", || async { Ok(text(headwater, count).await.ok()) });
    readers.pop();
    until_free().await?;
    refused(
        headwater,
        &format!("{count} --filter {slow} --max-time 1s"),
        2,
        "raise --max-time",
    )
    .await?;
    until_free().await.map(drop)
}
