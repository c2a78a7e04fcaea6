//! The features that each request needs. A daemon ignores most fields that it does not know, so a client must not send a
//! request to one that lacks them.
//!
//! Every implementation names all fields of its request. So a new field does not compile before someone has decided what an
//! older daemon would do with it.

use headwater_model::retention::PERIODS;
use headwater_model::{Feature, KeyRole, Level, NamespaceFilter};

use crate::access::CreateKey;
use crate::admin::{
    AddDeployment, ChangeSource, ClusterView, Destination, DuplicatesRequest, RestoreOrder, RestoreRequest, Topology,
};
use crate::copies::ReclaimRequest;
use crate::drills::DrillReport;
use crate::follow::PromotionRequest;
use crate::integrity::{Acknowledge, CheckRequest, VerificationRequest};
use crate::past::{ChangesRequest, DefinitionsRequest, DiffRequest, QueryRequest, RewindRequest, VersionsRequest};
use crate::read_back::ReadBackReport;
use crate::retention::{ExpectedPurges, GroomRequest, HoldRequest, ScheduleChange, SnapshotChange};
use crate::sign_in::SignInRequest;
use crate::trash::{TrashPurge, TrashRestore};
use crate::undo::{Selection, UndoRequest};

/// The body of a request of the user's API.
pub trait Request: serde::Serialize {
    /// The features without which a daemon would ignore or reject a part of it.
    fn needs(&self) -> Needs;
}

/// Features, each with the option that asks for it, as users know that option.
#[derive(Clone, Debug, Default)]
pub struct Needs(Vec<(String, Feature)>);

impl Needs {
    /// Adds the feature of an option, if that option is used.
    pub fn when(mut self, is_used: bool, option: &str, feature: Feature) -> Needs {
        if is_used {
            self.0.push((option.to_owned(), feature));
        }
        self
    }

    /// Whether every release will do.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The newest feature that a level lacks, with its option. An upgrade to its release brings the others too.
    pub fn unmet(&self, level: Level) -> Option<&(String, Feature)> {
        let unmet = self.0.iter().filter(|(_, feature)| !level.has(*feature));
        unmet.max_by_key(|(_, feature)| feature.level())
    }
}

impl FromIterator<Needs> for Needs {
    fn from_iter<I: IntoIterator<Item = Needs>>(all: I) -> Needs {
        Needs(all.into_iter().flat_map(|needs| needs.0).collect())
    }
}

impl ClusterView {
    /// The level of the oldest daemon that runs, since a load balancer may give a request to any of them. It is above the
    /// cluster's level while an upgrade waits for a daemon that is down.
    pub fn running_level(&self) -> Level {
        let running = self.nodes.iter().filter(|node| node.answers);
        let levels = running.map(|node| {
            let reported = node.version.as_deref().and_then(Level::of_release);
            reported.unwrap_or(Level(self.level))
        });
        levels.min().unwrap_or(Level(self.level)).max(Level::FIRST)
    }

    /// The level that a request can rely on.
    pub fn level_for(&self, needs: &Needs) -> Level {
        let running = self.running_level();
        if needs.0.iter().any(|(_, feature)| HARMFUL_IF_UNKNOWN.contains(feature)) {
            Level(self.level).clamp(Level::FIRST, running)
        } else {
            running
        }
    }
}

/// The features that every daemon must have, even one that seems to be down. It may still get the request, ignore the option, and
/// restore unmasked or unchecked data, or replace collections. Yearly retention is here because daemons of 0.4.0 store it at once,
/// and an older daemon could not read it when it returns.
const HARMFUL_IF_UNKNOWN: [Feature; 6] = [
    Feature::Followers,
    Feature::NoExpiry,
    Feature::RestoreRules,
    Feature::ReadBack,
    Feature::SkippedCollections,
    Feature::YearlySnapshots,
];

/// Requests that have not changed since their route exists. A daemon without the route rejects them by itself.
macro_rules! unchanged {
    ($($request:ident { $($field:ident),* })*) => {$(
        impl Request for $request {
            fn needs(&self) -> Needs {
                let $request { $($field: _),* } = self;
                Needs::default()
            }
        }
    )*};
}

unchanged! {
    Acknowledge { id, comment }
    ChangeSource { uri, new_source }
    DefinitionsRequest { at, sizes, options }
    DiffRequest { namespaces, from, to, to_source, uri, show, options }
    DuplicatesRequest { uri }
    ExpectedPurges { patterns }
    GroomRequest { dry_run }
    HoldRequest { at, reason }
    PromotionRequest { at, uri, restore, source_lost, verify, rules }
    QueryRequest { namespace, at, filter, projection, sort, collation, limit, count, canonical, options }
    ReadBackReport { verdict, target_version, read_ms, documents, collections_read, collections_differing, collections, unchecked }
    ReclaimRequest { copy, force }
    SignInRequest { code, verifier, nonce, redirect_uri, role }
    SnapshotChange { keep, expires_ms }
    TrashPurge { seal }
    TrashRestore { name }
    VerificationRequest { at, replica_set }
    VersionsRequest { namespace, id, since, until, options }
}

impl Request for DrillReport {
    fn needs(&self) -> Needs {
        let DrillReport {
            restore: _,
            verdict: _,
            reason: _,
        } = self;
        Needs::default().when(true, "--drill", Feature::Drills)
    }
}

impl Request for NamespaceFilter {
    fn needs(&self) -> Needs {
        let NamespaceFilter { include: _, exclude: _ } = self;
        Needs::default().when(true, "a filter of collections", Feature::Filters)
    }
}

impl Request for AddDeployment {
    fn needs(&self) -> Needs {
        let AddDeployment {
            name: _,
            uri: _,
            snapshot_interval_seconds: _,
            encrypt: _,
            stop_balancer: _,
            filter,
        } = self;

        filter
            .iter()
            .filter(|filter| !filter.is_empty())
            .map(Request::needs)
            .collect()
    }
}

impl Request for CreateKey {
    fn needs(&self) -> Needs {
        let CreateKey {
            name: _,
            role,
            deployments: _,
            all_deployments,
            lifetime_seconds,
        } = self;

        // A key of another role has always covered all deployments unless it names some.
        let is_for_all_agents = *role == KeyRole::Agent && *all_deployments;
        Needs::default()
            .when(*role == KeyRole::Auditor, "--role auditor", Feature::StoredAudit)
            .when(is_for_all_agents, "--all-deployments", Feature::AgentKeysForAll)
            .when(lifetime_seconds.is_some(), "--expires", Feature::KeyLifetimes)
    }
}

impl Request for ScheduleChange {
    fn needs(&self) -> Needs {
        let ScheduleChange {
            interval_seconds: _,
            reference: _,
            zone: _,
            retention,
            stop_balancer: _,
        } = self;

        let mut needs = Needs::default();
        for period in PERIODS {
            if let Some(feature) = period.feature {
                let is_on = retention.get(period).is_some_and(|count| count > 0);
                needs = needs.when(is_on, &format!("{} retention", period.name), feature);
            }
        }
        needs
    }
}

impl Request for CheckRequest {
    fn needs(&self) -> Needs {
        let CheckRequest {
            data: _,
            source,
            dry_run,
            snapshot: _,
            copy,
            replica_set: _,
        } = self;

        Needs::default()
            .when(*source || *dry_run, "`verify source`", Feature::SourceComparison)
            .when(copy.is_some(), "--copy", Feature::CopyChecks)
    }
}

impl Request for RestoreRequest {
    fn needs(&self) -> Needs {
        let RestoreRequest {
            at: _,
            to,
            replica_set: _,
            include,
            exclude: _,
            rename: _,
            with_users,
            all_users,
            with_settings,
            skip_collections,
            no_expiry,
            drop: _,
            allow_older_target,
            skip_damaged,
            rules,
            replace_in_source: _,
            verify,
            follow,
        } = self;

        let renames_sets = matches!(to, Destination::Dbpath(Topology::Cluster(hosts)) if !hosts.sets.is_empty());
        // Daemons of 0.2.0 restore the settings whenever the patterns match them.
        let adds_settings = *with_settings && !include.is_empty();
        let selects_accounts = *with_users && !all_users && !include.is_empty();
        let newer_rules = rules.as_ref().and_then(|rules| rules.newer_part());

        // A daemon that does not know `all_users` always restores all accounts, and `replace_in_source` needs `rules`.
        Needs::default()
            .when(*no_expiry, "--no-expiry", Feature::NoExpiry)
            .when(
                selects_accounts,
                "--with-users with --ns-include",
                Feature::AccountsByDatabase,
            )
            .when(*allow_older_target, "--allow-older-target", Feature::OlderTarget)
            .when(
                matches!(to, Destination::Dbpath(_)),
                "--to-dbpath",
                Feature::DataDirectories,
            )
            .when(*skip_damaged, "--skip-damaged", Feature::DamagedRanges)
            .when(*with_settings, "--with-settings", Feature::ServerSettings)
            .when(adds_settings, "--with-settings", Feature::SettingsOnRequest)
            .when(rules.is_some(), "--filter or --rules", Feature::RestoreRules)
            .when(
                newer_rules.is_some(),
                newer_rules.unwrap_or_default(),
                Feature::RulesVersion2,
            )
            .when(*verify, "--verify", Feature::ReadBack)
            .when(follow.is_some(), "--follow", Feature::Followers)
            .when(*skip_collections, "--skip-collections", Feature::SkippedCollections)
            .when(
                renames_sets,
                "a new name for a replica set",
                Feature::RenamedReplicaSets,
            )
    }
}

impl Request for RestoreOrder {
    fn needs(&self) -> Needs {
        let RestoreOrder {
            request,
            token: _,
            by: _,
        } = self;

        request.needs()
    }
}

impl Request for Selection {
    fn needs(&self) -> Needs {
        let Selection {
            namespaces: _,
            operations: _,
            since: _,
            until: _,
            fields,
            session,
            transaction,
            filter: _,
            filter_before,
            filter_after,
            written_by,
            incident,
            rows,
            except_rows,
        } = self;

        Needs::default()
            .when(!fields.is_empty(), "--fields", Feature::ChangeSelection)
            .when(session.is_some(), "--session", Feature::ChangeSelection)
            .when(transaction.is_some(), "--transaction", Feature::ChangeSelection)
            .when(filter_before.is_some(), "--filter-before", Feature::ChangeSelection)
            .when(filter_after.is_some(), "--filter-after", Feature::ChangeSelection)
            .when(!written_by.is_empty(), "--written-by", Feature::ChangeSelection)
            .when(incident.is_some(), "--incident", Feature::Incidents)
            .when(!rows.is_empty(), "--row", Feature::Rows)
            .when(!except_rows.is_empty(), "--except-row", Feature::Rows)
    }
}

impl Request for ChangesRequest {
    fn needs(&self) -> Needs {
        let ChangesRequest {
            namespaces: _,
            operations: _,
            since: _,
            until: _,
            filter: _,
            filter_before: _,
            filter_after: _,
            fields: _,
            session: _,
            transaction: _,
            written_by: _,
            incident: _,
            rows: _,
            except_rows: _,
            fold,
            find_incidents,
            example,
            limit: _,
            options: _,
        } = self;

        self.selection()
            .needs()
            .when(*example, "an example of a change", Feature::ChangeSelection)
            .when(*find_incidents, "a search for incidents", Feature::Incidents)
            .when(*fold, "folded rows", Feature::Rows)
    }
}

impl Request for UndoRequest {
    fn needs(&self) -> Needs {
        let UndoRequest {
            selection,
            uri: _,
            allow_other_server,
            counters: _,
            keep_fields: _,
            prefer: _,
            ids: _,
            dry_run: _,
            record_decision,
            options: _,
        } = self;

        selection
            .needs()
            .when(*allow_other_server, "--allow-other-server", Feature::SourceIdentity)
            .when(*record_decision, "recording a decision", Feature::RecordedDecisions)
    }
}

impl Request for RewindRequest {
    fn needs(&self) -> Needs {
        let RewindRequest {
            namespace: _,
            to: _,
            uri: _,
            allow_other_server,
            only: _,
            keep_newer: _,
            dry_run: _,
            options: _,
        } = self;

        Needs::default().when(*allow_other_server, "--allow-other-server", Feature::SourceIdentity)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    /// Checks the first level that takes `plain` with each of these fields.
    fn assert_levels<T: Request + DeserializeOwned>(plain: &Value, fields: &[(&str, Value, u32)]) {
        let needs = |request: &Value| T::deserialize(request).unwrap().needs();
        assert!(needs(plain).is_empty(), "{plain}");

        for (field, value, level) in fields {
            let mut request = plain.clone();
            request[field] = value.clone();
            let first = (1..=Level::OWN.0).find(|level| needs(&request).unmet(Level(*level)).is_none());
            assert_eq!(first, Some(*level), "{request}");
        }
    }

    #[test]
    fn a_field_needs_the_release_that_brought_it() {
        let renamed = json!({ "dbpath": { "cluster": { "hosts": {}, "sets": { "a": "b" } } } });
        assert_levels::<RestoreOrder>(
            &json!({ "at": "latest", "to": "archive", "include": ["a.*"], "drop": true }),
            &[
                ("no_expiry", json!(true), 2),
                ("with_users", json!(true), 2),
                ("allow_older_target", json!(true), 2),
                ("with_settings", json!(true), 3),
                ("skip_damaged", json!(true), 3),
                ("to", json!({ "dbpath": "standalone" }), 3),
                ("to", renamed, 4),
                ("rules", json!({ "rules": [] }), 4),
                ("rules", json!({ "version": 2, "rules": [] }), 5),
                (
                    "rules",
                    json!({ "rules": [{ "ns": "*", "filter": "{a: DaysAgo(1)}" }] }),
                    5,
                ),
                (
                    "rules",
                    json!({ "rules": [{ "ns": "*", "filter": " ".repeat(20_000) }] }),
                    5,
                ),
                ("verify", json!(true), 5),
                ("skip_collections", json!(true), 5),
            ],
        );
        assert_levels::<AddDeployment>(
            &json!({ "name": "a", "uri": "", "filter": {} }),
            &[("filter", json!({ "exclude": ["a.b"] }), 3)],
        );
        assert_levels::<CreateKey>(
            &json!({ "name": "a", "role": "agent" }),
            &[("all_deployments", json!(true), 4), ("lifetime_seconds", json!(60), 6)],
        );
        assert_levels::<CheckRequest>(&json!({}), &[("source", json!(true), 2), ("copy", json!("a"), 4)]);
        assert_levels::<ScheduleChange>(
            &json!({ "yearly_snapshot_retention_years": 0 }),
            &[("yearly_snapshot_retention_years", json!(7), 4)],
        );
        assert_levels::<ChangesRequest>(
            &json!({ "filter": "{}" }),
            &[
                ("filter_before", json!("{}"), 3),
                ("filter_after", json!("{}"), 3),
                ("fields", json!(["a"]), 3),
                ("session", json!("any"), 3),
                ("transaction", json!("a:1"), 3),
                ("written_by", json!(["a"]), 3),
                ("example", json!(true), 3),
                ("incident", json!("a"), 4),
                ("find_incidents", json!(true), 4),
                ("rows", json!(["a"]), 5),
                ("except_rows", json!(["a"]), 5),
                ("fold", json!(true), 5),
            ],
        );
        assert_levels::<UndoRequest>(
            &json!({ "selection": {}, "uri": "", "dry_run": true }),
            &[
                ("selection", json!({ "incident": "a" }), 4),
                ("allow_other_server", json!(true), 4),
            ],
        );
        assert_levels::<RewindRequest>(
            &json!({ "namespace": "a.b", "to": "latest", "uri": "", "dry_run": true }),
            &[("allow_other_server", json!(true), 4)],
        );
    }

    #[test]
    fn the_oldest_daemon_counts_while_it_runs() {
        let node = |version: &str, answers: bool| {
            json!({
                "id": 1, "address": "", "answers": answers, "silent_ms": 0, "voter": true, "leader": false,
                "draining": false, "leaving": false, "replica_sets": [], "version": version,
            })
        };
        for (answers, level) in [(true, 3), (false, 5)] {
            let nodes = [node("0.5.0", true), node("0.3.0", answers)];
            let view = json!({ "cluster": "a", "node": 1, "level": 3, "nodes": nodes });
            let view: ClusterView = serde_json::from_value(view).unwrap();
            assert_eq!(view.running_level(), Level(level));

            let yearly = Needs::default().when(true, "--yearly", Feature::YearlySnapshots);
            assert_eq!(view.level_for(&yearly), Level(3));
        }
    }
}
