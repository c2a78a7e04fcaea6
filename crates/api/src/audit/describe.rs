//! What the audit log says of each request. A route that is audited takes only requests that implement [`Describe`].
//!
//! Details name collections and hosts. They have no filters, ids or rules of documents: those are users' data, and the control
//! state is not encrypted.

use headwater_cluster::times::rfc3339;
use headwater_cluster::{Deployment, State};
use headwater_model::audit::AuditDetails;
use headwater_model::retention::PERIODS;
use headwater_model::{DeploymentName, NamespaceFilter, Ts, redact};
use headwater_protocol::access::CreateKey;
use headwater_protocol::admin::{
    AddDeployment, At, ChangeSource, DeleteSnapshotQuery, Destination, DuplicatesRequest, RestoreOrder, RestoreView,
    TakeSnapshotQuery,
};
use headwater_protocol::copies::ReclaimRequest;
use headwater_protocol::drills::{DrillReport, DrillVerdict};
use headwater_protocol::follow::PromotionRequest;
use headwater_protocol::integrity::{Acknowledge, CheckRequest, VerificationRequest};
use headwater_protocol::past::{
    ChangesRequest, DefinitionsRequest, DiffRequest, QueryRequest, RewindRequest, ScanRequest, VersionsRequest,
};
use headwater_protocol::read_back::{ReadBackReport, ReadBackVerdict};
use headwater_protocol::retention::{ExpectedPurges, GroomRequest, HoldRequest, ScheduleChange, SnapshotChange};
use headwater_protocol::trash::{TrashPurge, TrashRestore};
use headwater_protocol::undo::UndoRequest;

use crate::schedule::reference_text;

/// A request that changes something, or reveals documents.
pub trait Describe {
    /// What it asks for.
    fn describe(&self, present: Present<'_>) -> AuditDetails;

    /// Its deployment, if the path does not name that.
    fn deployment(&self) -> Option<&DeploymentName> {
        None
    }
}

/// The settings of a deployment before a request.
#[derive(Clone, Copy, Default)]
pub struct Present<'a> {
    deployment: Option<&'a Deployment>,
    expected_purges: Option<&'a std::collections::BTreeSet<String>>,
}

impl<'a> Present<'a> {
    pub(super) fn of(state: &'a State, name: Option<&DeploymentName>) -> Present<'a> {
        Present {
            deployment: name.and_then(|name| state.deployments.get(name)),
            expected_purges: name.and_then(|name| state.holds.get(name)).map(|holds| &holds.purges),
        }
    }
}

fn point_in_time(at: &At) -> String {
    match at {
        At::Latest => "latest".to_owned(),
        At::Snapshot(id) => format!("snapshot {id}"),
        At::Position(position) => {
            let ts = Ts::from(*position);
            format!("{} ({ts})", rfc3339(i64::from(ts.seconds()) * 1000))
        }
        At::WallClock(ms) => rfc3339(*ms),
    }
}

fn span(since: Option<&At>, until: Option<&At>) -> String {
    let since = since.map_or_else(|| "the beginning".to_owned(), point_in_time);
    format!("{since} to {}", point_in_time(until.unwrap_or(&At::Latest)))
}

fn listed<T: ToString>(items: impl IntoIterator<Item = T>, none: &str) -> String {
    let texts = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    if texts.is_empty() {
        none.to_owned()
    } else {
        texts.join(", ")
    }
}

/// Without patterns, a request is about all collections.
fn or_all(patterns: &[String]) -> Vec<String> {
    if patterns.is_empty() {
        vec!["*".to_owned()]
    } else {
        patterns.to_vec()
    }
}

/// A read of these collections.
fn read(patterns: &[String], at: String) -> AuditDetails {
    AuditDetails {
        collections: or_all(patterns),
        at: Some(at),
        ..AuditDetails::about(format!("read {}", listed(patterns, "all collections")))
    }
}

fn none() -> AuditDetails {
    AuditDetails::default()
}

impl Describe for AddDeployment {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none()
            .option("source", Some(redact::hosts(&self.uri)))
            .option("interval_seconds", self.snapshot_interval_seconds)
            .option("encrypt", self.encrypt)
            .option("filter", self.filter.as_ref())
            .flag("stop_balancer", self.stop_balancer)
    }

    fn deployment(&self) -> Option<&DeploymentName> {
        Some(&self.name)
    }
}

impl Describe for ChangeSource {
    fn describe(&self, present: Present<'_>) -> AuditDetails {
        let old = present.deployment.map(|deployment| redact::hosts(&deployment.uri));
        none()
            .change("source", old, Some(redact::hosts(&self.uri)))
            .flag("new_source", self.new_source)
    }
}

impl Describe for DuplicatesRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none().option("source", Some(redact::hosts(&self.uri)))
    }
}

impl Describe for NamespaceFilter {
    fn describe(&self, present: Present<'_>) -> AuditDetails {
        let old = present
            .deployment
            .map(|deployment| deployment.filter.clone().unwrap_or_default());
        AuditDetails::about(self.to_string()).change("filter", old, Some(self))
    }
}

impl Describe for ScheduleChange {
    fn describe(&self, present: Present<'_>) -> AuditDetails {
        let schedule = present.deployment.map(|deployment| &deployment.schedule);
        let timetable = schedule.map(|schedule| &schedule.timetable);
        let interval_s = timetable.map(|timetable| timetable.interval_s);
        let (reference, zone) = timetable.map(|timetable| reference_text(&timetable.reference)).unzip();
        let stops_balancer = present.deployment.map(|deployment| deployment.balancer.stop);

        let details = none()
            .change("interval_seconds", interval_s, self.interval_seconds)
            .change("reference", reference, self.reference.as_ref())
            .change("zone", zone, self.zone.as_ref())
            .change("stop_balancer", stops_balancer, self.stop_balancer);
        PERIODS.iter().fold(details, |details, period| {
            let length = |count: u32| format!("{count}{}", period.unit.suffix());
            let old = schedule.map(|schedule| period.of(schedule.retention));
            details.change(period.name, old.map(length), self.retention.get(period).map(length))
        })
    }
}

impl Describe for TakeSnapshotQuery {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none().flag("current", self.current)
    }
}

impl Describe for SnapshotChange {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none()
            .option("keep", self.keep)
            .option("expires", self.expires_ms.map(rfc3339))
    }
}

impl Describe for DeleteSnapshotQuery {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none().flag("force", self.force)
    }
}

impl Describe for HoldRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        AuditDetails {
            at: Some(point_in_time(&self.at)),
            ..none().option("reason", self.reason.as_ref())
        }
    }
}

impl Describe for ExpectedPurges {
    fn describe(&self, present: Present<'_>) -> AuditDetails {
        let old = listed(present.expected_purges.into_iter().flatten(), "none");
        none().change("expected_purges", Some(old), Some(listed(&self.patterns, "none")))
    }
}

impl Describe for TrashRestore {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none().option("name", self.name.as_ref())
    }
}

impl Describe for TrashPurge {
    /// It has only the proof of the cluster's key.
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none()
    }
}

impl Describe for GroomRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none().flag("dry_run", self.dry_run)
    }
}

impl Describe for CheckRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none()
            .flag("data", self.data)
            .flag("source", self.source)
            .flag("dry_run", self.dry_run)
            .option("snapshot", self.snapshot.as_ref())
            .option("copy", self.copy.as_ref())
            .option("replica_set", self.replica_set.as_ref())
    }
}

impl Describe for VerificationRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        AuditDetails {
            at: self.at.as_ref().map(point_in_time),
            ..none().option("replica_set", self.replica_set.as_ref())
        }
    }
}

impl Describe for RestoreOrder {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        let request = &self.request;
        let target = match &request.to {
            Destination::Uri(uri) => redact::hosts(uri),
            Destination::Cluster(members) => listed(members.values().map(|uri| redact::hosts(uri)), "no member"),
            Destination::Archive => "an archive".to_owned(),
            Destination::Dbpath(_) => "a data directory".to_owned(),
        };
        let excluded = (!request.exclude.is_empty()).then(|| request.exclude.join(", "));

        let options = none()
            .option("exclude", excluded)
            .option("replica_set", request.replica_set.as_ref())
            .flag("with_users", request.with_users || request.all_users)
            .flag("with_settings", request.with_settings)
            .flag("skip_collections", request.skip_collections)
            .flag("drop", request.drop)
            .flag("replace_in_source", request.replace_in_source)
            .flag("follow", request.follow.is_some());
        AuditDetails {
            collections: or_all(&request.include),
            at: Some(point_in_time(&request.at)),
            target: Some(target),
            ..options
        }
    }
}

/// A request about a restore that exists is described by that restore.
impl Describe for RestoreView {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        let plan = &self.plan;
        let subject = match &plan.rules {
            Some(rules) => format!("restore {} ({}, rules {})", self.id, rules.kind(), rules.digest),
            None => format!("restore {}", self.id),
        };
        AuditDetails {
            collections: plan.namespaces.iter().map(|planned| planned.from.clone()).collect(),
            collections_left_out: plan.namespaces_left_out,
            at: Some(point_in_time(&At::Position(plan.at))),
            target: Some(plan.to.clone()),
            ..AuditDetails::about(subject).option("rules", plan.rules.as_ref().map(|rules| &rules.digest))
        }
    }

    fn deployment(&self) -> Option<&DeploymentName> {
        Some(self.plan.replica_set.deployment())
    }
}

impl Describe for PromotionRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        AuditDetails {
            at: Some(point_in_time(&self.at)),
            target: self.uri.as_deref().map(redact::hosts),
            ..none()
                .option("restore", self.restore)
                .flag("source_lost", self.source_lost)
        }
    }
}

impl Describe for DrillReport {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        let has_passed = self.verdict.map(|verdict| verdict == DrillVerdict::Passed);
        none().option("restore", self.restore).option("passed", has_passed)
    }
}

impl Describe for ReadBackReport {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none().option("equal", Some(self.verdict == ReadBackVerdict::Equal))
    }
}

impl Describe for QueryRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        read(std::slice::from_ref(&self.namespace), point_in_time(&self.at))
    }
}

impl Describe for DefinitionsRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        AuditDetails {
            at: Some(point_in_time(&self.at)),
            ..AuditDetails::about("read the list of collections")
        }
    }
}

impl Describe for ScanRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        read(std::slice::from_ref(&self.namespace), point_in_time(&self.at))
    }
}

impl Describe for ChangesRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        read(&self.namespaces, span(self.since.as_ref(), self.until.as_ref()))
    }
}

impl Describe for VersionsRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        let span = span(self.since.as_ref(), self.until.as_ref());
        read(std::slice::from_ref(&self.namespace), span)
    }
}

impl Describe for DiffRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        let details = read(&self.namespaces, span(Some(&self.from), Some(&self.to)));
        if !self.to_source {
            return details;
        }

        let hosts = self
            .uri
            .as_deref()
            .map_or_else(|| "the source".to_owned(), redact::hosts);
        let subject = format!("read the live database at {hosts} {}", self.namespaces.join(", "));
        AuditDetails {
            subject: Some(subject.trim_end().to_owned()),
            target: Some(hosts),
            ..details
        }
    }
}

impl Describe for RewindRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        let action = if self.dry_run { "a dry run for" } else { "rewind of" };
        let hosts = redact::hosts(&self.uri);
        let subject = format!("{action} {} on {hosts}", self.namespace);
        AuditDetails {
            collections: vec![self.namespace.clone()],
            at: Some(point_in_time(&self.to)),
            target: Some(hosts),
            ..AuditDetails::about(subject).flag("dry_run", self.dry_run)
        }
    }
}

impl Describe for UndoRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        let selection = &self.selection;
        let action = if self.dry_run { "a dry run for" } else { "undo of" };
        let hosts = redact::hosts(&self.uri);
        let namespaces = listed(&selection.namespaces, "all collections");
        let subject = format!("{action} changes in {namespaces} on {hosts}");

        let options = AuditDetails::about(subject)
            .option("incident", selection.incident.as_ref())
            .flag("dry_run", self.dry_run);
        AuditDetails {
            collections: or_all(&selection.namespaces),
            at: Some(span(selection.since.as_ref(), selection.until.as_ref())),
            target: Some(hosts),
            ..options
        }
    }
}

impl Describe for Acknowledge {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        AuditDetails::about(format!("alert {}", self.id)).option("comment", Some(&self.comment))
    }
}

impl Describe for ReclaimRequest {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        none().option("copy", self.copy.as_ref()).flag("force", self.force)
    }
}

impl Describe for CreateKey {
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        AuditDetails::about(format!("key {}, {}", self.name, self.role))
            .option("role", Some(self.role))
            .option("deployments", Some(listed(&self.deployments, "all")))
            .option("lifetime_seconds", self.lifetime_seconds)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn described<T: Describe + serde::de::DeserializeOwned>(request: Value) -> AuditDetails {
        let request: T = serde_json::from_value(request).unwrap();
        request.describe(Present::default())
    }

    #[test]
    fn a_restore_names_its_hosts_and_collections_but_no_user() {
        let to = json!({ "uri": "mongodb://ann:hunter2@target:27017/?appName=x" });
        let order = json!({ "at": "latest", "to": to, "include": ["shop.*"], "drop": true });
        assert_eq!(
            described::<RestoreOrder>(order).to_string(),
            "shop.*; at latest; to target:27017; drop true"
        );
    }

    #[test]
    fn a_read_names_neither_filter_nor_id() {
        let query = json!({ "namespace": "shop.users", "at": "latest", "filter": "{name: 'Ann'}" });
        let history = json!({ "namespace": "shop.users", "id": "Ann" });
        for details in [described::<QueryRequest>(query), described::<VersionsRequest>(history)] {
            assert_eq!(details.collections, ["shop.users"]);
            assert!(!format!("{details:?}").contains("Ann"));
        }
    }
}
