//! Reading the past, and taking changes back.

use actix_web::HttpResponse;
use headwater_protocol::past::{
    ChangesRequest, DefinitionsRequest, DiffRequest, QueryRequest, RewindRequest, ScanRequest, VersionsRequest,
};
use headwater_protocol::undo::UndoRequest;
use headwater_restore_jobs::pipe::ArchiveStream;

use crate::access::Authorized;
use crate::archive::{Archive, streaming_response};
use crate::audit::Entry;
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

async fn query(request: Authorized, body: QueryRequest) -> Answer<Lines> {
    Ok(Lines(request.api.past.query(&request.deployment()?, body).await?))
}

async fn definitions(request: Authorized, body: DefinitionsRequest) -> Answer<Archive> {
    Ok(Archive(
        request.api.past.definitions(&request.deployment()?, body).await?,
    ))
}

async fn scan(request: Authorized, body: ScanRequest) -> Answer<Archive> {
    Ok(Archive(request.api.past.scan(&request.deployment()?, body).await?))
}

async fn changes(request: Authorized, body: ChangesRequest) -> Answer<Lines> {
    Ok(Lines(request.api.past.changes(&request.deployment()?, body).await?))
}

async fn versions(request: Authorized, body: VersionsRequest) -> Answer<Lines> {
    Ok(Lines(request.api.past.versions(&request.deployment()?, body).await?))
}

async fn diff(request: Authorized, body: DiffRequest) -> Answer<Lines> {
    Ok(Lines(request.api.past.diff(&request.deployment()?, body).await?))
}

async fn rewind(request: Authorized, body: RewindRequest) -> Answer<Lines> {
    let name = request.deployment()?;
    Ok(Lines(request.api.past.rewind(&name, body, request.author()).await?))
}

async fn undo(request: Authorized, body: UndoRequest) -> Answer<Lines> {
    let name = request.deployment()?;
    Ok(Lines(request.api.past.undo(&name, body, request.author()).await?))
}
