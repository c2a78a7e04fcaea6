//! The routes of the API: which roles may use each, what it accepts, and what it returns.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use headwater_tests::released::List;

/// Route, request and answer, by the names of [`crate::documents`]. Tests with a live daemon check them. Parameters of
/// a query begin with `?`.
#[rustfmt::skip]
pub const ROUTES: [(&str, &str, &str); 90] = [
    ("GET /", "", "a page"),
    ("GET /livez", "", "text"),
    ("GET /readyz", "", "text"),
    ("GET /metrics", "", "metrics"),
    ("GET /api/v1/deployments", "", "list of Deployment"),
    ("POST /api/v1/deployments", "AddDeployment", "Deployment"),
    ("GET /api/v1/deployments/{name}", "", "Deployment"),
    ("DELETE /api/v1/deployments/{name}", "", "{}"),
    ("POST /api/v1/deployments/{name}/stop", "", "Deployment"),
    ("POST /api/v1/deployments/{name}/restart", "", "Deployment"),
    ("POST /api/v1/deployments/{name}/resync", "", "Deployment"),
    ("POST /api/v1/deployments/{name}/rewrap", "", "Rewrapped"),
    ("GET /api/v1/deployments/{name}/timeline", "", "Timeline"),
    ("GET /api/v1/deployments/{name}/oplog", "", "list of OplogAmount"),
    ("GET /api/v1/deployments/{name}/snapshots", "", "list of Snapshot"),
    ("POST /api/v1/deployments/{name}/snapshots", "", "Snapshot"),
    ("GET /api/v1/deployments/{name}/snapshots/{id}", "", "Snapshot"),
    ("POST /api/v1/deployments/{name}/snapshots/{id}", "SnapshotChange", "Snapshot"),
    ("DELETE /api/v1/deployments/{name}/snapshots/{id}", "?force", "{}"),
    ("GET /api/v1/deployments/{name}/schedule", "?change", "Schedule"),
    ("POST /api/v1/deployments/{name}/schedule", "ScheduleChange", "Schedule"),
    ("GET /api/v1/deployments/{name}/groom", "", "list of Groom"),
    ("POST /api/v1/deployments/{name}/groom", "GroomRequest", "list of Groom"),
    ("GET /api/v1/deployments/{name}/check", "?replica_set", "CheckStatus"),
    ("POST /api/v1/deployments/{name}/check", "CheckRequest", "Check"),
    ("GET /api/v1/deployments/{name}/check/{number}", "?replica_set", "Check"),
    ("POST /api/v1/deployments/{name}/proof", "ProofRequest", "Check"),
    ("POST /api/v1/deployments/{name}/restores/plan", "RestoreRequest", "RestorePlan"),
    ("POST /api/v1/deployments/{name}/restores", "RestoreOrder", "Restore"),
    ("POST /api/v1/deployments/{name}/promotions/plan", "PromotionRequest", "PromotionPlan"),
    ("POST /api/v1/deployments/{name}/promotions", "PromotionRequest", "Restore"),
    ("GET /api/v1/restores", "", "list of Restore"),
    ("GET /api/v1/restores/{id}", "", "Restore"),
    ("POST /api/v1/restores/{id}/cancel", "", "Restore"),
    ("GET /api/v1/restores/{id}/archive", "", "an archive"),
    ("GET /api/v1/alerts", "", "list of Alert"),
    ("POST /api/v1/alerts/ack", "Acknowledge", "Alert"),
    ("POST /api/v1/alerts/test", "", "list of ChannelTest"),
    ("GET /api/v1/status", "", "Status"),
    ("GET /api/v1/cluster", "", "Cluster"),
    ("DELETE /api/v1/cluster/nodes/{id}", "", "Cluster"),
    ("POST /api/v1/cluster/nodes/{id}/drain", "", "Cluster"),
    ("POST /api/v1/cluster/nodes/{id}/add", "", "Cluster"),
    ("GET /api/v1/access/keys", "", "list of Key"),
    ("POST /api/v1/access/keys", "CreateKey", "CreatedKey"),
    ("DELETE /api/v1/access/keys/{key}", "", "{}"),
    ("GET /api/v1/access/log", "", "list of Deed"),
    ("GET /api/v1/access/stored-log", "?after, ?since", "AuditPage"),
    ("GET /api/v1/sign-in", "", "SignInOffer"),
    ("POST /api/v1/sign-in", "SignInRequest", "SignedIn"),
    ("GET /api/v1/openapi.json", "", "a description of the API"),
    ("GET /api/v1/overview", "?limit, ?offset, ?search", "Overview"),
    ("GET /api/v1/cluster/actors", "?deployment", "list of NodeActors"),
    ("GET /api/v1/doctor", "", "list of Diagnosis"),
    ("GET /api/v1/support", "", "list of NodeReport"),
    ("GET /api/v1/access/caller", "", "Caller"),
    ("POST /api/v1/restores/{id}/resume", "", "Restore"),
    ("POST /api/v1/restores/{id}/verification", "ReadBackReport", "Restore"),
    ("POST /api/v1/deployments/{name}/drills", "DrillReport", "DrillStatus"),
    ("POST /api/v1/deployments/{name}/duplicates", "DuplicatesRequest", "Duplicates"),
    ("POST /api/v1/deployments/{name}/source", "ChangeSource", "SourceChanged"),
    ("GET /api/v1/deployments/{name}/holds", "", "Holds"),
    ("POST /api/v1/deployments/{name}/holds", "HoldRequest", "Holds"),
    ("DELETE /api/v1/deployments/{name}/holds/{number}", "", "Holds"),
    ("POST /api/v1/cluster/accept-clock", "", "Cluster"),
    ("POST /api/v1/store/reclaim", "ReclaimRequest", "Reclaimed"),
    ("GET /api/v1/trash", "", "Trash"),
    ("POST /api/v1/trash/{id}/restore", "TrashRestore", "TrashEntry"),
    ("POST /api/v1/trash/{id}/purge", "TrashPurge", "TrashEntry"),
    ("POST /api/v1/trash/{id}/rewrap", "", "Rewrapped"),
    ("POST /api/v1/deployments/{name}/purges", "ExpectedPurges", "Holds"),
    ("POST /api/v1/deployments/{name}/namespaces", "NamespacesRequest", "Namespaces"),
    ("POST /api/v1/deployments/{name}/query", "QueryRequest", "lines of PastLine"),
    ("POST /api/v1/deployments/{name}/changes", "ChangesRequest", "lines of PastLine"),
    ("POST /api/v1/deployments/{name}/versions", "VersionsRequest", "lines of PastLine"),
    ("POST /api/v1/deployments/{name}/diff", "DiffRequest", "lines of PastLine"),
    ("POST /api/v1/deployments/{name}/rewind", "RewindRequest", "lines of PastLine"),
    ("POST /api/v1/deployments/{name}/filter", "NamespaceFilter", "Deployment"),
    ("POST /api/v1/deployments/{name}/undo", "UndoRequest", "lines of PastLine"),
    ("POST /api/v1/deployments/{name}/definitions", "DefinitionsRequest", "lines of PastLine with BSON"),
    ("POST /api/v1/deployments/{name}/scan", "ScanRequest", "lines of PastLine with BSON"),
    ("POST /agent/v1/orders", "OrdersRequest", "OrdersReply"),
    ("POST /agent/v1/{deployment}/{set}/open", "OpenRequest", "OpenReply"),
    ("POST /agent/v1/{deployment}/{set}/sync/begin", "a frame", "{}"),
    ("POST /agent/v1/{deployment}/{set}/sync/slice", "a frame", "{}"),
    ("POST /agent/v1/{deployment}/{set}/sync/end", "SyncEnd", "{}"),
    ("POST /agent/v1/{deployment}/{set}/oplog", "a frame", "OplogAck"),
    ("POST /agent/v1/{deployment}/{set}/documents", "a frame", "{}"),
    ("POST /agent/v1/{deployment}/{set}/poll", "PollRequest", "PollReply"),
    ("POST /agent/v1/polls", "PollBatch", "PollReplies"),
];

/// The endpoints in `docs/reference/permissions.md`. A test of the service checks that the page is complete.
pub fn list() -> Result<List> {
    let mut list = List::default();
    let guide = std::fs::read_to_string(root().join("docs/reference/permissions.md"))?;
    let rows: Vec<Vec<&str>> = guide
        .lines()
        .filter_map(|line| line.strip_prefix("| "))
        .map(|line| line.trim_end_matches(" |").split(" | ").collect())
        .collect();
    let roles = rows
        .iter()
        .find(|row| row.first() == Some(&"request"))
        .context("no table of requests")?;
    for row in rows
        .iter()
        .filter(|row| row[0].contains(" /") && row.len() == roles.len())
    {
        let allowed = roles
            .iter()
            .zip(row)
            .filter(|(role, cell)| **cell == "yes" && **role != "audit log");
        list.add(row[0].trim_matches('`'), allowed.map(|(role, _)| format!("for {role}")));
    }
    let items = guide.lines().filter_map(|line| line.strip_prefix("- `"));
    for route in items.filter(|item| item.starts_with("GET /") || item.starts_with("POST /")) {
        list.add(route.trim_end_matches('`'), ["without a key"]);
    }
    for (route, takes, gives) in ROUTES {
        // A missing route is found by the comparison of the lists.
        if list.facts(route).is_some() {
            let takes = takes
                .split(", ")
                .filter(|takes| !takes.is_empty())
                .map(|takes| format!("takes {takes}"));
            list.add(route, takes.chain([format!("gives {gives}")]));
        }
    }
    let unknown = list.names().find(|name| ROUTES.iter().all(|(route, ..)| route != name));
    ensure!(unknown.is_none(), "{unknown:?} is missing from ROUTES");
    Ok(list)
}

/// The folder of the workspace.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
