//! Requests of users to a daemon, with the paths and types of `protocol::admin`.

use bytes::Bytes;
use headwater_model::{DeploymentName, NamespaceFilter, SnapshotId};
use headwater_protocol::admin::{AddDeployment, At, Destination, RestoreOrder, RestoreRequest};
use headwater_protocol::copies::ReclaimRequest;
use headwater_protocol::follow::{FollowOptions, PromotionRequest};
use headwater_protocol::integrity::{CheckRequest, VerificationRequest};
use headwater_protocol::retention::{GroomRequest, ScheduleChange, SnapshotChange};
use headwater_protocol::trash::TrashRestore;
use serde::Serialize;

use crate::http_client::bearer;
use crate::names::USER_KEY;
use crate::network::Request;

/// A request.
#[derive(Clone, Debug)]
pub enum UserRequest {
    /// Adds a deployment.
    Add(AddDeployment),
    /// Gets the status.
    Status,
    /// Gets the timeline.
    Timeline(DeploymentName),
    /// Takes a snapshot.
    Snapshot(DeploymentName),
    /// Deletes a snapshot.
    DeleteSnapshot(DeploymentName, SnapshotId),
    /// Keeps a snapshot, or lets it expire.
    ChangeSnapshot(DeploymentName, SnapshotId, SnapshotChange),
    /// Changes the schedule and the retention.
    Schedule(DeploymentName, ScheduleChange),
    /// Changes the filter.
    Filter(DeploymentName, NamespaceFilter),
    /// Lists holds.
    Holds(DeploymentName),
    /// Releases a hold.
    ReleaseHold(DeploymentName, u64),
    /// Removes a deployment.
    RemoveDeployment(DeploymentName),
    /// Lists the trash.
    Trash,
    /// Takes a deletion back.
    TakeBack(u64),
    /// Starts a groom.
    Groom(DeploymentName, GroomRequest),
    /// Starts a check.
    Check(DeploymentName, CheckRequest),
    /// Starts a replay check.
    RestoreVerification(DeploymentName, VerificationRequest),
    /// Gets the state of a check or replay check of a replica set.
    CheckAt(DeploymentName, Option<String>, u64),
    /// Starts a resync.
    Resync(DeploymentName),
    /// Stops or restarts the backup.
    Active(DeploymentName, bool),
    /// Lists the nodes.
    Cluster,
    /// Drains a node, or ends that.
    Drain(u64, bool),
    /// Removes a node.
    Remove(u64),
    /// Continues with the first store or a copy as it is.
    Reclaim(ReclaimRequest),
    /// Lets backups expire by the leader's clock.
    AcceptClock,
    /// Restores a replica set into an archive.
    Restore(DeploymentName, Option<String>, At),
    /// Lists the restores.
    Restores,
    /// Lets the target follow a deployment.
    Follow(DeploymentName),
    /// Lets a paused follower go on.
    Resume(u64),
    /// Promotes a follower.
    Promote(DeploymentName, PromotionRequest),
}

impl UserRequest {
    /// The request in HTTP. A restore needs a second one, which gets the archive.
    pub fn to_http(&self) -> Request {
        let one = |name: &DeploymentName, place: &str| format!("/api/v1/deployments/{name}{place}");
        let snapshot = |name: &DeploymentName, id: &SnapshotId| one(name, &format!("/snapshots/{id}"));
        let node = |id: &u64, place: &str| format!("/api/v1/cluster/nodes/{id}{place}");
        match self {
            UserRequest::Add(deployment) => post("/api/v1/deployments".to_owned(), deployment),
            UserRequest::Status => get("/api/v1/status".to_owned()),
            UserRequest::Timeline(name) => get(one(name, "/timeline")),
            UserRequest::Snapshot(name) => order(one(name, "/snapshots")),
            UserRequest::DeleteSnapshot(name, id) => delete(snapshot(name, id)),
            UserRequest::ChangeSnapshot(name, id, change) => post(snapshot(name, id), change),
            UserRequest::Schedule(name, change) => post(one(name, "/schedule"), change),
            UserRequest::Filter(name, filter) => post(one(name, "/filter"), filter),
            UserRequest::Holds(name) => get(one(name, "/holds")),
            UserRequest::ReleaseHold(name, number) => delete(one(name, &format!("/holds/{number}"))),
            UserRequest::RemoveDeployment(name) => delete(one(name, "")),
            UserRequest::Trash => get("/api/v1/trash".to_owned()),
            UserRequest::TakeBack(id) => post(format!("/api/v1/trash/{id}/restore"), &TrashRestore::default()),
            UserRequest::Groom(name, groom) => post(one(name, "/groom"), groom),
            UserRequest::Check(name, check) => post(one(name, "/check"), check),
            UserRequest::RestoreVerification(name, verification) => post(one(name, "/proof"), verification),
            UserRequest::CheckAt(name, None, number) => get(one(name, &format!("/check/{number}"))),
            UserRequest::CheckAt(name, Some(set), number) => {
                get(one(name, &format!("/check/{number}?replica_set={set}")))
            }
            UserRequest::Resync(name) => order(one(name, "/resync")),
            UserRequest::Active(name, true) => order(one(name, "/restart")),
            UserRequest::Active(name, false) => order(one(name, "/stop")),
            UserRequest::Cluster => get("/api/v1/cluster".to_owned()),
            UserRequest::Drain(id, true) => order(node(id, "/drain")),
            UserRequest::Drain(id, false) => order(node(id, "/add")),
            UserRequest::Remove(id) => delete(node(id, "")),
            UserRequest::AcceptClock => order("/api/v1/cluster/accept-clock".to_owned()),
            UserRequest::Reclaim(request) => post("/api/v1/store/reclaim".to_owned(), request),
            UserRequest::Restore(name, set, at) => post(one(name, "/restores"), &archive(set.clone(), at.clone())),
            UserRequest::Restores => get("/api/v1/restores".to_owned()),
            UserRequest::Follow(name) => post(one(name, "/restores"), &follower()),
            UserRequest::Resume(id) => order(format!("/api/v1/restores/{id}/resume")),
            UserRequest::Promote(name, promotion) => post(one(name, "/promotions"), promotion),
        }
    }
}

fn archive(replica_set: Option<String>, at: At) -> RestoreOrder {
    let request = RestoreRequest {
        replica_set,
        with_settings: true,
        ..RestoreRequest::everything(at, Destination::Archive)
    };
    RestoreOrder {
        request,
        token: None,
        by: None,
    }
}

fn follower() -> RestoreOrder {
    let options = FollowOptions {
        every_seconds: 2,
        delay_seconds: 0,
        block_writes: false,
    };
    let request = RestoreRequest {
        follow: Some(options),
        ..RestoreRequest::everything(At::Latest, Destination::Uri(crate::target::URI.to_owned()))
    };
    RestoreOrder {
        request,
        token: None,
        by: None,
    }
}

/// A GET request.
pub fn get(path: String) -> Request {
    request("GET", path, Bytes::new())
}

fn delete(path: String) -> Request {
    request("DELETE", path, Bytes::new())
}

/// A POST request without a body.
fn order(path: String) -> Request {
    request("POST", path, Bytes::new())
}

fn post(path: String, body: &impl Serialize) -> Request {
    // A body that cannot be serialized becomes empty, which the daemon refuses.
    request("POST", path, serde_json::to_vec(body).unwrap_or_default().into())
}

fn request(method: &'static str, path: String, body: Bytes) -> Request {
    Request {
        method,
        path,
        headers: vec![bearer(USER_KEY)],
        body,
    }
}
