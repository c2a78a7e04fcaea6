//! Requests that read the past. Each is checked before its answer begins; later errors end the answer's stream.
//!
//! Unlike restores they are not in the control state: the daemon that was asked answers from the stores, and the work ends with
//! the connection.
//! The work itself is in `headwater_past_reads`.

use std::sync::Arc;

use headwater_daemon_context::context::NodeContext;
use headwater_model::DeploymentName;
use headwater_past::listing::Listing;
use headwater_past::live::LiveDatabase;
use headwater_past::query::Query;
use headwater_past::scan::Scan;
use headwater_past::selector::Selector;
use headwater_past::{Resumable, namespace, versions};
use headwater_past_reads::answer::{PastReads, answer};
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::admin::{At, Behind};
use headwater_protocol::error::RequestError;
use headwater_protocol::past::{
    ChangesRequest, DefinitionsRequest, DiffRequest, QueryRequest, ReadOptions, ScanRequest, VersionsRequest,
};
use headwater_protocol::redact;
use headwater_restorable::{Names, Subject};
use headwater_restore_jobs::pipe::ArchiveStream;

use crate::identity::SourceIdentity;
use crate::present::Presence;
use crate::restores::Restores;
use crate::snapshots::Snapshots;

/// How long a connection string may take before the members that were last seen are tried too. One that works takes milliseconds.
const LAST_SEEN_AFTER: std::time::Duration = std::time::Duration::from_secs(3);

/// Reads the past, and takes changes back at the source.
pub struct Past {
    pub(crate) ctx: NodeContext,
    /// When this daemon started. Its earlier runs have ended.
    pub(crate) started_ms: i64,
    pub(crate) past_reads: PastReads,
    pub(crate) present: Arc<Presence>,
    pub(crate) identity: Arc<SourceIdentity>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) restores: Arc<Restores>,
}

impl Past {
    /// Finds documents at an instant.
    pub async fn query(&self, name: &DeploymentName, request: QueryRequest) -> Result<ArchiveStream, RequestError> {
        let at = request.at.clone();
        let options = request.options.clone();
        self.read_instant(name, at, &options, Query::new(request)?).await
    }

    /// Reads documents at an instant as BSON.
    pub async fn scan(&self, name: &DeploymentName, request: ScanRequest) -> Result<ArchiveStream, RequestError> {
        let scan = Scan::new(&request)?;
        self.read_instant(name, request.at, &request.options, scan).await
    }

    /// Lists the collections and views at an instant.
    pub async fn definitions(
        &self,
        name: &DeploymentName,
        request: DefinitionsRequest,
    ) -> Result<ArchiveStream, RequestError> {
        let listing = Listing { sizes: request.sizes };
        self.read_instant(name, request.at, &request.options, listing).await
    }

    async fn read_instant(
        &self,
        name: &DeploymentName,
        at: At,
        options: &ReadOptions,
        work: impl Resumable + 'static,
    ) -> Result<ArchiveStream, RequestError> {
        let (subject, behind) = self.subject_until(name, options, &at).await?;
        answer(&self.past_reads, subject, behind, options, |reading, out| async move {
            reading.run(at, work, &out).await
        })
        .await
    }

    /// Searches the oplog for bursts of changes, and for incidents.
    pub async fn changes(
        &self,
        name: &DeploymentName,
        mut request: ChangesRequest,
    ) -> Result<ArchiveStream, RequestError> {
        let selector = Selector::new(&request.selection())?;
        request.since = self.since(name, request.since.as_ref(), &selector)?;
        let runs = self.runs(name).into_iter().map(|(run, _)| run).collect();

        let options = request.options.clone();
        let (subject, behind) = self
            .subject_until(name, &options, request.until.as_ref().unwrap_or(&At::Latest))
            .await?;
        answer(&self.past_reads, subject, behind, &options, |reading, out| async move {
            reading.despite_grooms(|| reading.changes(&request, &runs, &out)).await
        })
        .await
    }

    /// Lists the versions of a document.
    pub async fn versions(
        &self,
        name: &DeploymentName,
        request: VersionsRequest,
    ) -> Result<ArchiveStream, RequestError> {
        let collection = namespace(&request.namespace)?;
        let key = versions::key(&request.id)?;
        let options = request.options.clone();
        let (subject, behind) = self
            .subject_until(name, &options, request.until.as_ref().unwrap_or(&At::Latest))
            .await?;
        answer(&self.past_reads, subject, behind, &options, |reading, out| async move {
            reading
                .despite_grooms(|| reading.versions(&request, &collection, &key, &out))
                .await
        })
        .await
    }

    /// Compares two instants, or one with the live database.
    pub async fn diff(&self, name: &DeploymentName, request: DiffRequest) -> Result<ArchiveStream, RequestError> {
        let names = Namespaces::parse(&request.namespaces).map_err(RequestError::invalid)?;
        // A comparison with the source reads only its first instant from the backup.
        let newer = if request.to_source || request.from == At::Latest {
            &request.from
        } else {
            &request.to
        };
        let (subject, behind) = self.subject_until(name, &request.options, newer).await?;

        let source = self.compared_source(name, &request)?;
        let is_cluster = subject.is_cluster();
        let last_seen = if request.uri.is_none() {
            self.last_seen_members(name)
        } else {
            None
        };

        let name = name.clone();
        let options = request.options.clone();
        answer(&self.past_reads, subject, behind, &options, |reading, out| async move {
            if let Some(uri) = source {
                let live = connect_live(&name, &uri, is_cluster, last_seen).await?;
                return reading.diff_to_source(&request, &names, &live, &out).await;
            }
            reading.diff(request, &names, &out).await
        })
        .await
    }

    /// The connection string by which the agent reads a replica set once its own leads to no member.
    fn last_seen_members(&self, name: &DeploymentName) -> Option<String> {
        let state = self.ctx.control.state();
        let deployment = state.deployments.get(name);
        let deployment =
            deployment.filter(|known| known.sharding.is_none() && !headwater_mongo::is_direct(&known.uri))?;
        let seeds = crate::orders::seeds(&state, name, deployment)?;
        Some(headwater_mongo::member_uri(&deployment.uri, &seeds.set, &seeds.hosts))
    }

    /// The connection string of the live database, if a diff reads it.
    fn compared_source(&self, name: &DeploymentName, request: &DiffRequest) -> Result<Option<String>, RequestError> {
        let state = self.ctx.control.state();
        match (request.to_source, &request.uri) {
            (false, None) => Ok(None),
            (false, Some(_)) => Err(RequestError::invalid("--to-uri needs --to source")),
            _ if request.to != At::Latest => Err(RequestError::invalid("`to_source` needs `to` to be latest")),
            (true, Some(uri)) => Ok(Some(uri.clone())),
            (true, None) => {
                let is_member = request.options.replica_set.is_some() && Names::of(&state, name).is_some();
                let stored_uri = state.deployments.get(name).map(|deployment| deployment.uri.clone());
                let stored_uri = stored_uri.filter(|uri| !is_member && !redact::is_withheld(uri));
                stored_uri.map(Some).ok_or_else(|| {
                    RequestError::invalid("the daemon has no connection string for this source; pass --to-uri")
                })
            }
        }
    }

    /// Opens the backup for a request that reads up to `at`. For `latest`, also returns how far it is behind the source.
    async fn subject_until(
        &self,
        name: &DeploymentName,
        options: &ReadOptions,
        at: &At,
    ) -> Result<(Subject, Option<Behind>), RequestError> {
        let present = self.present.present_for(name, options.replica_set.as_deref(), at).await;
        let subject = self.subject(name, options).await?;

        // If nothing can be read, the request itself says so.
        let latest = match at {
            At::Latest => subject.latest().await.ok(),
            _ => None,
        };
        Ok((subject, latest.and_then(|latest| present.behind(latest))))
    }

    /// The subject of a request that writes to the source.
    pub(super) async fn subject_to_write(
        &self,
        name: &DeploymentName,
        options: &ReadOptions,
    ) -> Result<Subject, RequestError> {
        if options.replica_set.is_some() && Names::of(&self.ctx.control.state(), name).is_some() {
            return Err(RequestError::invalid(format!(
                "{name} is a sharded cluster, and writes to a single member are not supported; omit the replica set"
            )));
        }
        self.subject(name, options).await
    }

    pub(super) async fn subject(&self, name: &DeploymentName, options: &ReadOptions) -> Result<Subject, RequestError> {
        self.restores.subject(name, options.replica_set.as_deref()).await
    }
}

/// Connects to the live database by its connection string, or else by the members that were last seen.
async fn connect_live(
    name: &DeploymentName,
    uri: &str,
    is_cluster: bool,
    last_seen: Option<String>,
) -> Result<LiveDatabase, RequestError> {
    let mut by_uri = std::pin::pin!(LiveDatabase::connect(name, uri, is_cluster, "backup"));
    let Some(last_seen) = last_seen else {
        return by_uri.await;
    };
    let by_members = || LiveDatabase::connect(name, &last_seen, is_cluster, "backup");
    match tokio::time::timeout(LAST_SEEN_AFTER, &mut by_uri).await {
        Ok(Ok(live)) => Ok(live),
        Ok(Err(error)) => by_members().await.or(Err(error)),
        // The connection string is slow, so both ways race. Only its own error is reported.
        Err(_) => tokio::select! {
            biased;
            live = by_uri => live,
            Ok(live) = by_members() => Ok(live),
        },
    }
}
