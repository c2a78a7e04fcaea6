//! The request of a restore, as the control state stores it.

use headwater_cluster::restores::stored_warnings;
use headwater_cluster::{Level, Restore};
use headwater_model::{Feature, limits};
use headwater_protocol::access::OrderingKey;
use headwater_protocol::admin::{RestorePlanView, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use serde::{Deserialize, Serialize};

/// How many bytes of names a stored view may list.
const VIEW_KEPT_BYTES: usize = limits::RESTORE_TEXT_MAX_BYTES / 2;
/// How many bytes of search indexes it may list, beside these and the request. Escaping may double them.
const SEARCH_KEPT_BYTES: usize = limits::RESTORE_TEXT_MAX_BYTES / 16;

/// A restore in the control state: the request with its instant fixed, and the plan that the user saw.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredRequest {
    /// The request; `at` is a position, or a snapshot.
    pub request: RestoreRequest,
    /// What users see of the plan.
    pub view: RestorePlanView,
    /// Whether it restores a whole sharded cluster.
    #[serde(default)]
    pub whole: bool,
    /// Whether its cursor may follow the order of `_id` over all shards. A node before feature level 3 would misread that.
    #[serde(default)]
    pub merges_by_key: bool,
    /// The object with its rules, if they are long. The request then has only their secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_object: Option<String>,
    /// How many pieces of the control state have them instead, because the store was full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_pieces: Option<usize>,
    /// Whether it ignores `drop`, because it filters or masks, and its target may be a source. The plan found nothing to replace
    /// there, but the application can create a collection before the restore ends or is resumed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spares_source: bool,
    /// The key that ordered it. Older daemons ignore that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered_by: Option<OrderingKey>,
}

impl StoredRequest {
    pub(super) fn new(request: RestoreRequest, view: RestorePlanView, whole: bool) -> Self {
        let rules = request.rules.as_ref().filter(|rules| rules.fit_into_record());
        let rules_bytes = rules.map_or(0, |rules| rules.encoded().len());
        let view = shorten_view(view, VIEW_KEPT_BYTES.saturating_sub(rules_bytes));
        StoredRequest {
            request,
            view,
            whole,
            merges_by_key: false,
            rules_object: None,
            rules_pieces: None,
            spares_source: false,
            ordered_by: None,
        }
    }

    pub(crate) fn rules_digest(&self) -> Option<&String> {
        self.view.rules.as_ref().map(|rules| &rules.digest)
    }
}

/// The view with as many namespaces as fit into `budget` bytes; the others are only counted.
fn shorten_view(mut view: RestorePlanView, budget: usize) -> RestorePlanView {
    const NUMBERS_AND_FIELDS: usize = 100;
    let mut used = 0;
    let fits = view.namespaces.iter().take_while(|namespace| {
        // Escaping may double the key.
        let key_bytes = namespace.shard_key.as_ref().map_or(0, |key| 2 * key.len());
        used += namespace.from.len() + namespace.to.len() + key_bytes + NUMBERS_AND_FIELDS;
        used <= budget
    });
    let left_out = view.namespaces.split_off(fits.count());
    view.namespaces_left_out += left_out.len() as u64;
    view.bytes_left_out += left_out.iter().map(|namespace| namespace.bytes).sum::<u64>();

    view.backup_filter = first_lines(view.backup_filter.as_slice()).pop();
    // Viewers and support bundles see this view, and a filter or the bounds of a zone may quote personal data.
    view.sharding_commands.clear();
    if let Some(rules) = &mut view.rules {
        rules.collections.clear();
        rules.trial = None;
    }

    let mut used = 0;
    view.search_indexes.retain(|index| {
        used += index.namespace.len() + index.name.len() + index.command.len();
        used <= SEARCH_KEPT_BYTES
    });

    for list in [
        &mut view.accounts,
        &mut view.expiring,
        &mut view.remarks,
        &mut view.lost,
        &mut view.left_out,
        &mut view.unchecked,
    ] {
        *list = first_lines(list);
    }

    let surplus = view.after_losses.len().saturating_sub(limits::RESTORE_LOSSES_KEPT);
    view.after_losses.drain(..surplus);
    view
}

/// The first lines of a list, shortened, and the number of the others.
fn first_lines(list: &[String]) -> Vec<String> {
    const LINES: usize = 8;
    const CHARACTERS: usize = 120;
    let shortened = |line: &String| line.chars().take(CHARACTERS).collect();
    let mut lines: Vec<String> = list.iter().take(LINES).map(shortened).collect();
    if let more @ 1.. = list.len().saturating_sub(LINES) {
        lines.push(format!("and {more} more"));
    }
    lines
}

/// What an ended restore has left out, and its remarks, as the control state stores them.
pub fn stored_lists(level: Level, left_out: &[String], remarks: &[String]) -> (Vec<String>, Vec<String>) {
    if !level.has(Feature::RestoreOmissions) {
        // Nodes of the first release have no field for what was left out, so it is added to the remarks.
        stored_warnings(&[], &[left_out, remarks].concat())
    } else {
        stored_warnings(left_out, remarks)
    }
}

/// Reads the stored request of a restore.
pub fn stored_request(id: u64, restore: &Restore) -> Result<StoredRequest, RequestError> {
    serde_json::from_str(&restore.request_json).map_err(|error| {
        RequestError::new(
            RequestErrorKind::Internal,
            format!("restore {id} cannot be read: {error}"),
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use headwater_cluster::RestoreState;
    use headwater_model::{Incarnation, Ts};
    use headwater_protocol::admin::{At, PlannedNamespace};

    use super::*;
    use headwater_protocol::admin::Destination;

    fn view(namespaces: Vec<PlannedNamespace>) -> RestorePlanView {
        RestorePlanView {
            replica_set: "a/b".parse().unwrap(),
            incarnation: Incarnation(1),
            at: Ts::ZERO.into(),
            base: String::new(),
            base_at: Ts::ZERO.into(),
            oplog_slices: 0,
            oplog_bytes: 0,
            namespaces,
            namespaces_left_out: 0,
            bytes_left_out: 0,
            backup_filter: None,
            accounts: vec!["user shop.app".to_owned(); 1000],
            not_requested: Default::default(),
            search_indexes: Vec::new(),
            sharding_commands: Vec::new(),
            expiring: Vec::new(),
            behind: None,
            after_losses: Vec::new(),
            time_doubt: None,
            left_out: Vec::new(),
            remarks: Vec::new(),
            lost: Vec::new(),
            dropped: Vec::new(),
            unreachable: None,
            unchecked: Vec::new(),
            to: String::new(),
            server: None,
            feature_compatibility: None,
            members: Vec::new(),
            rules: None,
            verify: None,
        }
    }

    #[test]
    fn only_the_request_says_whether_a_restore_goes_to_an_archive() {
        let is_archive = |to: Destination, shown: &str| {
            let shown = RestorePlanView {
                to: shown.to_owned(),
                ..view(Vec::new())
            };
            let request = RestoreRequest::everything(At::Latest, to);
            let restore = Restore {
                token: 1,
                request_json: serde_json::to_string_pretty(&StoredRequest::new(request, shown, false)).unwrap(),
                replica_set: "a/b".parse().unwrap(),
                state: RestoreState::Running,
                step: String::new(),
                done_documents: 0,
                done_bytes: 0,
                total_bytes: 0,
                error: None,
                remarks: Vec::new(),
                left_out: Vec::new(),
                created_ms: 0,
                ended_ms: None,
                cursor_json: String::new(),
                text_pieces: BTreeMap::new(),
                uses: BTreeMap::new(),
                read_back_json: None,
                following: None,
            };
            headwater_backup::restores::is_streamed(&restore)
        };
        assert!(is_archive(Destination::Archive, "archive"));
        assert!(!is_archive(Destination::Uri("mongodb://h:1".to_owned()), "archive"));
    }

    #[test]
    fn a_view_of_thousands_of_namespaces_is_kept_short() {
        let namespaces = (0..10_000).map(|n| PlannedNamespace {
            from: format!("shop.c{n}"),
            to: format!("shop.c{n}"),
            documents: 1,
            bytes: 7,
            is_estimate: false,
            shard_key: None,
        });
        let short = shorten_view(view(namespaces.collect()), VIEW_KEPT_BYTES);
        assert_eq!(short.namespaces.len() as u64 + short.namespaces_left_out, 10_000);
        assert_eq!(short.bytes_left_out, 7 * short.namespaces_left_out);
        let text = serde_json::to_string(&short).unwrap();
        assert!(
            (5_000..limits::RESTORE_TEXT_MAX_BYTES).contains(&text.len()),
            "{}",
            text.len()
        );
        let whole = shorten_view(short.clone(), usize::MAX);
        assert_eq!(whole.namespaces.len(), short.namespaces.len());
    }
}
