//! Reading the past, and taking changes back. The audit log names collections, but no filters or ids: those are users' data,
//! and the control state is not encrypted.

use actix_web::HttpResponse;
use headwater_api::runs::Author;
use headwater_protocol::past::{
    ChangesRequest, DefinitionsRequest, DiffRequest, QueryRequest, RewindRequest, ScanRequest, VersionsRequest,
};
use headwater_protocol::redact;
use headwater_protocol::undo::UndoRequest;
use headwater_restorer::pipe::ArchiveStream;

use crate::access::Authorized;
use crate::archive::{Archive, streaming_response};
use crate::audit::{Details, Entry};
use crate::endpoint::{Answer, Content, Endpoint, Output, post};
use crate::permissions::Permission::Restore;

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        post("/api/v1/deployments/{name}/query", Restore, "query", "Finds documents at a point in time. Each line of the answer is a `PastLine`.", query),
        post("/api/v1/deployments/{name}/definitions", Restore, "open", "Lists collections and views at a point in time. The answer has `PastLine`s, and BSON after each `batch`.", definitions),
        post("/api/v1/deployments/{name}/scan", Restore, "open", "Reads documents at a point in time. The answer has `PastLine`s, and BSON after each `batch`.", scan),
        post("/api/v1/deployments/{name}/changes", Restore, "changes", "Searches the stored oplog for bursts of changes. Each line of the answer is a `PastLine`.", changes),
        post("/api/v1/deployments/{name}/versions", Restore, "history", "Lists the versions of a document. Each line of the answer is a `PastLine`.", versions),
        post("/api/v1/deployments/{name}/diff", Restore, "diff", "Compares two points in time, or one with the live database. Each line of the answer is a `PastLine`.", diff),
        post("/api/v1/deployments/{name}/rewind", Restore, "rewind", "Returns a collection at the source to an earlier state. Each line of the answer is a `PastLine`.", rewind),
        post("/api/v1/deployments/{name}/undo", Restore, "undo", "Reverts selected changes at the source, and keeps all others. Each line of the answer is a `PastLine`.", undo),
    ]
}

const JSON_LINES: &str = "application/x-ndjson";

/// An answer with one JSON document in each line.
struct Lines(ArchiveStream);

impl Output for Lines {
    fn content() -> Content {
        Content::Bytes(JSON_LINES)
    }

    fn into_response(self, entry: &mut Option<Entry>) -> HttpResponse {
        streaming_response(JSON_LINES, self.0, entry.take())
    }
}

fn or_all(namespaces: &str) -> &str {
    if namespaces.is_empty() {
        "all collections"
    } else {
        namespaces
    }
}

fn audit_read(request: &Authorized, namespaces: &str) {
    request.audit_about(format!("read {}", or_all(namespaces)));
}

async fn query(request: Authorized, body: QueryRequest) -> Answer<Lines> {
    audit_read(&request, &body.namespace);
    Ok(Lines(request.api.past.query(&request.deployment()?, body).await?))
}

async fn definitions(request: Authorized, body: DefinitionsRequest) -> Answer<Archive> {
    audit_read(&request, "the list of collections");
    Ok(Archive(
        request.api.past.definitions(&request.deployment()?, body).await?,
    ))
}

async fn scan(request: Authorized, body: ScanRequest) -> Answer<Archive> {
    audit_read(&request, &body.namespace);
    Ok(Archive(request.api.past.scan(&request.deployment()?, body).await?))
}

async fn changes(request: Authorized, body: ChangesRequest) -> Answer<Lines> {
    audit_read(&request, &body.namespaces.join(", "));
    Ok(Lines(request.api.past.changes(&request.deployment()?, body).await?))
}

async fn versions(request: Authorized, body: VersionsRequest) -> Answer<Lines> {
    audit_read(&request, &body.namespace);
    Ok(Lines(request.api.past.versions(&request.deployment()?, body).await?))
}

async fn diff(request: Authorized, body: DiffRequest) -> Answer<Lines> {
    let namespaces = body.namespaces.join(", ");
    if body.to_source {
        let hosts = body
            .uri
            .as_deref()
            .map_or_else(|| "the source".to_owned(), redact::hosts);
        audit_read(
            &request,
            format!("the live database at {hosts} {namespaces}").trim_end(),
        );
    } else {
        audit_read(&request, &namespaces);
    }

    Ok(Lines(request.api.past.diff(&request.deployment()?, body).await?))
}

async fn rewind(request: Authorized, body: RewindRequest) -> Answer<Lines> {
    let action = if body.dry_run { "a dry run for" } else { "rewind of" };
    let about = format!("{action} {} on {}", body.namespace, redact::hosts(&body.uri));

    let name = request.deployment()?;
    let author = audit_run(&request, about);
    Ok(Lines(request.api.past.rewind(&name, body, author).await?))
}

async fn undo(request: Authorized, body: UndoRequest) -> Answer<Lines> {
    let action = if body.dry_run { "a dry run for" } else { "undo of" };
    let namespaces = body.selection.namespaces.join(", ");
    let hosts = redact::hosts(&body.uri);
    let about = format!("{action} changes in {} on {hosts}", or_all(&namespaces));

    let name = request.deployment()?;
    let author = audit_run(&request, about);
    Ok(Lines(request.api.past.undo(&name, body, author).await?))
}

/// Describes an undo or a rewind in the audit entry. The run later puts its outcome there through the returned author.
fn audit_run(request: &Authorized, about: String) -> Author {
    let details = Details {
        about: Some(about),
        ..Details::default()
    };
    request.add_to_audit(details.clone());
    Author {
        access: request.api.access.clone(),
        caller: request.caller.clone(),
        outcome: details.run,
    }
}
