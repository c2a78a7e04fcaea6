//! Asks the members of a replica set which machines they run on, for `headwater doctor`.

use bson::doc;
use futures::future::join_all;
use headwater_protocol::diagnosis::MachineMarks;

use super::{ANSWERS_WITHIN, Hello, Member, Source};

/// The machine of each member; empty if one of them does not say. `hello` is that of `node`.
pub(crate) async fn of_members(source: &Source, node: &Member, hello: &Hello) -> Vec<MachineMarks> {
    let others = hello
        .members
        .iter()
        .filter(|address| Some(address.to_lowercase()) != hello.me);
    let others: Vec<Member> = others.map(|address| source.member(address)).collect();
    if source.is_direct() && !others.is_empty() {
        return Vec::new();
    }
    let Some(first) = marks(node).await else {
        return Vec::new();
    };

    let answers = tokio::time::timeout(ANSWERS_WITHIN, join_all(others.iter().map(marks))).await;
    let Ok(mut machines) = answers else { return Vec::new() };
    machines.push(Some(first));
    machines.into_iter().collect::<Option<Vec<_>>>().unwrap_or_default()
}

async fn marks(node: &Member) -> Option<MachineMarks> {
    let reply = node.command("admin", doc! { "hostInfo": 1 }).await.ok()?;
    let address = reply.get_document("system").ok()?.get_str("hostname").ok()?;
    let host_name = address.split(':').next()?.to_owned();
    Some(MachineMarks {
        host_name,
        booted_s: booted_s(node).await,
    })
}

async fn booted_s(node: &Member) -> Option<i64> {
    let reply = node.command("admin", doc! { "getDiagnosticData": 1 }).await.ok()?;
    let system = reply.get_document("data").ok()?.get_document("systemMetrics").ok()?;
    let booted = system.get_document("cpu").ok()?.get("btime")?;
    booted.as_i64().or(booted.as_i32().map(i64::from))
}
