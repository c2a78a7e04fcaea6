//! Explains a server that answers, but belongs to no replica set: a standalone, one whose set is not initiated, and one that its
//! set lists under another address.

use std::time::Duration;

use bson::doc;
use headwater_mongo::conversion::{self, Conversion};
use headwater_mongo::{ConnectionString, lookalikes, topology};

use super::{Connect, Hello, Member, Source, SourceError};
use crate::context::StreamError;

/// The problem for a connection string that led to no member. The driver ignores such servers, so a lone one is asked directly.
pub(crate) async fn explain(error: SourceError, connect: &dyn Connect, uri: &str, timeout: Duration) -> StreamError {
    let ask_directly = async {
        let parsed = ConnectionString::parse(uri).ok().filter(|parsed| !parsed.is_srv())?;
        let [host] = parsed.hosts() else { return None };
        let direct = headwater_mongo::direct_uri(uri, host);
        let source = Source::connect(connect, &direct, timeout).await.ok()?;
        source.reader().await.ok()
    };

    if topology::names_outsider(&error.to_string())
        && let Some((node, hello)) = ask_directly.await
        && hello.set.is_none()
        && !hello.router
    {
        return diagnose(&node, &hello, uri).await;
    }
    error.into()
}

/// The problem for a server whose `hello` names no set.
pub(crate) async fn diagnose(node: &Member, hello: &Hello, uri: &str) -> StreamError {
    // Other products often answer like a standalone server, but cannot be converted.
    let build = node.command("admin", doc! { "buildInfo": 1 }).await;
    if let Some(reason) = build.as_ref().ok().and_then(lookalikes::by_build) {
        return StreamError::refused(reason, lookalikes::FIX);
    }

    let parsed = match ConnectionString::parse(uri) {
        Ok(parsed) => parsed,
        Err(error) => return SourceError::Uri(error).into(),
    };
    let reply = node.command("admin", doc! { "getCmdLineOpts": 1 }).await.ok();
    let options = reply.as_ref().and_then(|reply| reply.get_document("parsed").ok());
    let host = parsed.hosts().first().map_or("localhost", String::as_str);
    let steps = Conversion::new(host, parsed.replica_set(), options);
    if !hello.awaits_set {
        return StreamError::refused(conversion::STANDALONE, &steps.restart_and_initiate());
    }

    let listed = match node.command("admin", doc! { "replSetGetStatus": 1 }).await {
        Err(error) if error.is_not_initiated() => {
            // This often passes by itself, so it is not reported as `Refused`, which would reject a new connection string.
            let steps = steps.initiate();
            let text = format!("the server's replica set is not initiated; if it is to be the only member, {steps}");
            return SourceError::Lost(text).into();
        }
        Err(error) if error.is_not_listed() => listed_members(node).await.unwrap_or_default(),
        _ => return SourceError::Lost(format!("{host}: {}", topology::WITHOUT_SET)).into(),
    };

    // Forcing a configuration on a member that was removed would make a second primary.
    let otherwise = "specify a current member in the deployment's connection string";
    match listed.as_slice() {
        [only] => StreamError::refused(
            format!("the server's replica set lists only {only}, which is not this server's address"),
            &format!(
                "if it was, as before a container got a new host name, {}; if that is another server, {otherwise}",
                steps.readdress()
            ),
        ),
        _ => StreamError::refused(
            "the server's replica set does not list its address",
            &format!("correct that address with rs.reconfig(), or {otherwise}"),
        ),
    }
}

async fn listed_members(node: &Member) -> Option<Vec<String>> {
    let reply = node.command("admin", doc! { "replSetGetConfig": 1 }).await.ok()?;
    let members = reply.get_document("config").ok()?.get_array("members").ok()?;
    members
        .iter()
        .map(|member| Some(member.as_document()?.get_str("host").ok()?.to_owned()))
        .collect()
}
