//! The plan and the result of a restore, as text.

use std::time::Duration;

use headwater_protocol::admin::{At, Destination, RestorePlanView, RestoreView, WARNING};

use super::{Restore, addition, rules, search_commands, source_text, verdict};
use crate::cli::commands::past::printable;
use crate::cli::support::follower;
use crate::output::{bytes, pairs, seconds, table, warning};
use crate::restore_point;

/// How many namespaces of a plan are shown to people; `--output json` has them all.
const NAMESPACES_SHOWN: usize = 200;

/// How many accounts, remarks and similar lines of a plan are shown to people.
const LINES_SHOWN: usize = 20;

impl Restore {
    /// What was restored, as text. It is "everything" only if nothing of the backup is missing.
    fn restored_part(&self, done: &RestoreView) -> String {
        if self.skip_collections {
            let kinds = addition::kinds(self.with_users || self.all_users, self.with_settings);
            return format!("the {}", kinds.unwrap_or_default());
        }

        let whole = if !self.ns_include.is_empty() {
            self.ns_include.join(", ")
        } else if !done.left_out.is_empty() {
            "a part of the backup".to_owned()
        } else {
            backup_filter(&done.plan).unwrap_or("everything").to_owned()
        };

        let mut without = Vec::from_iter(self.ns_exclude.iter().map(String::as_str));
        if self.ns_include.is_empty() {
            let missing = done.plan.not_requested;
            without.extend(addition::kinds(missing.accounts, missing.settings));
        }

        if without.is_empty() {
            whole
        } else {
            format!("{whole} without {}", without.join(", "))
        }
    }

    /// The plan, as text.
    pub(super) fn plan_text(&self, plan: &RestorePlanView) -> String {
        let mut facts = Vec::from_iter(warnings(plan).into_iter().map(|text| ("warning", text)));
        facts.extend([("restore", source_text(plan)), ("at", restore_point::position(plan.at))]);
        if let At::WallClock(ms) = &self.at.at
            && ms / 1000 != i64::from(plan.at.t)
        {
            facts.push(("", format!("the last change before {}", restore_point::wall_clock(*ms))));
        }
        facts.extend(plan.behind.iter().map(|behind| ("warning", behind.to_string())));

        facts.extend([
            ("base", base(plan)),
            ("plus", oplog(plan)),
            ("to", self.destination_text(&plan.to)),
        ]);
        facts.extend(
            plan.server
                .iter()
                .map(|server| ("server", printable(&server.to_string()))),
        );
        if let Some(reason) = &plan.unreachable {
            facts.push(("waits", format!("{reason}; the restore begins when it answers")));
        }

        let search_indexes = plan
            .search_indexes
            .iter()
            .map(|index| printable(&format!("{} of {}", index.name, index.namespace)));
        facts.extend(plan.rules.iter().map(|rules| ("documents", rules.kind().to_owned())));
        facts.extend(
            self.following
                .options()
                .map(|options| ("follows", follower::pace(options))),
        );
        if plan.verify.is_some() {
            facts.push(("verify", "every document is read back from the target".to_owned()));
        }

        let lists = [
            ("warning", &rules::doubts(plan)),
            ("accounts", &plan.accounts),
            ("search index", &search_indexes.collect()),
            ("expires", &plan.expiring),
            ("drops", &plan.dropped),
            ("leaves out", &plan.lost),
            ("leaves out", &plan.left_out),
            ("note", &plan.remarks),
            (
                "afterwards",
                &plan.sharding_commands.iter().map(|line| printable(line)).collect(),
            ),
            ("unchecked", &plan.unchecked),
        ];
        for (name, lines) in lists {
            let shown = lines.iter().take(LINES_SHOWN).map(|line| (name, line.clone()));
            facts.extend(shown);
            if let more @ 1.. = lines.len().saturating_sub(LINES_SHOWN) {
                facts.push((name, format!("and {more} more")));
            }
            if name == "expires" && !lines.is_empty() {
                facts.push(("", "--no-expiry keeps them".to_owned()));
            }
        }
        // A follower that continues lists no collections, and a new one gets those that appear later.
        if self.following.options().is_some() && plan.namespaces.is_empty() {
            return pairs(&facts);
        }

        let namespaces = namespaces_text(plan);
        let rules = rules::text(plan, NAMESPACES_SHOWN);
        let namespaces = if rules.is_empty() {
            &namespaces
        } else {
            namespaces.trim_end()
        };
        format!("{}\n{namespaces}{rules}", pairs(&facts))
    }

    /// The destination of the data, as text.
    fn destination_text(&self, planned_destination: &str) -> String {
        if let Some(path) = &self.to_dbpath {
            return format!("the data directory {}", path.display());
        }
        match (&self.to_dir, &self.to_archive) {
            (Some(path), _) => format!("the directory {}", path.display()),
            (_, Some(path)) if path.as_os_str() == "-" => "standard output".to_owned(),
            (_, Some(path)) => format!("the archive {}", path.display()),
            _ => planned_destination.to_owned(),
        }
    }

    pub(super) fn done_text(&self, done: &RestoreView, took: Duration) -> String {
        if follower::is_standing_by(done) {
            return follower::started_text(done);
        }
        if verdict::differs(done) {
            return crate::cli::commands::restores::text(done);
        }

        let mut text = String::new();
        for line in warnings(&done.plan) {
            text.push_str(&format!("warning: {line}\n"));
        }
        text.push_str(&warning(done.plan.behind.as_ref()));
        for remark in &done.remarks {
            let label = if remark.starts_with(WARNING) { "" } else { "note: " };
            text.push_str(&format!("{label}{remark}\n"));
        }
        for left_out in &done.left_out {
            text.push_str(&format!("left out: {left_out}\n"));
        }
        for command in search_commands(done) {
            text.push_str(&format!("in mongosh: {command}\n"));
        }
        if !done.plan.sharding_commands.is_empty() {
            let lack = match self.destination() {
                Destination::Archive => {
                    "a dump has no shard keys; after mongorestore, these statements add the sharding"
                }
                _ => "zones and settings of the balancer are not restored; these statements add them",
            };
            text.push_str(&format!("note: {lack}\n"));
        }
        for command in &done.plan.sharding_commands {
            text.push_str(&format!("in mongosh: {}\n", printable(command)));
        }
        if let Some(advice) = self.addition(&done.plan) {
            text.push_str(&format!("{advice}\n"));
        }

        let chosen = self.restored_part(done);
        let chosen = match &done.plan.rules {
            Some(rules) => format!("{chosen}, {},", rules.kind()),
            None => chosen,
        };
        let amount = match done.documents_done {
            _ if self.skip_collections => chosen,
            // Documents in an archive are counted by the program that reads it.
            0 if self.destination() == Destination::Archive => chosen,
            documents => format!("{documents} documents ({}) of {chosen}", bytes(done.bytes_done)),
        };

        let missing = match (done.left_out.as_slice(), self.destination()) {
            ([], to) if to.is_streamed() => String::new(),
            ([], _) => "; the target rejected nothing".to_owned(),
            (parts, _) => {
                let mut names: Vec<String> = parts
                    .iter()
                    .filter_map(|part| part.split(": ").next())
                    .map(str::to_owned)
                    .collect();
                names.dedup();
                format!("; missing or incomplete: {}", abbreviate_list(&names))
            }
        };

        let instant = restore_point::position(done.plan.at);
        let to = self.destination_text(&done.plan.to);
        text + &format!(
            "Restored {amount} as of {instant} to {to} in {}{missing}.",
            duration_text(took)
        ) + &verdict::closing_lines(done)
    }
}

/// What the filter of the backup kept. A daemon before 0.5.0 says that only in a remark.
fn backup_filter(plan: &RestorePlanView) -> Option<&str> {
    let mut remarked = plan
        .remarks
        .iter()
        .filter_map(|remark| remark.strip_prefix(headwater_point_in_time::naming::FILTERED));
    plan.backup_filter.as_deref().or(remarked.next().map(str::trim))
}

/// Why the point in time may not be the one that the user wants. A plan and a result begin with these lines.
pub fn warnings(plan: &RestorePlanView) -> Vec<String> {
    let losses = plan.after_losses.iter().map(|loss| printable(&loss.to_string()));
    losses.chain(plan.time_doubt.clone()).collect()
}

/// The image that the restore starts from, as text.
fn base(plan: &RestorePlanView) -> String {
    let describe = |name: &str| match name {
        // Such an image lies between two snapshots, and is kept for restores and restarts.
        "waypoint" => "internal snapshot".to_owned(),
        id => format!("snapshot {id}"),
    };
    // Each replica set of a sharded cluster may start from another image.
    let bases: Vec<String> = plan.base.split(", ").map(describe).collect();
    format!("{} of {}", bases.join(" and "), restore_point::position(plan.base_at))
}

/// The oplog that is applied to that image, as text.
fn oplog(plan: &RestorePlanView) -> String {
    let length = u64::from(plan.at.t.saturating_sub(plan.base_at.t));
    match plan.oplog_slices {
        0 => "no oplog".to_owned(),
        _ => format!("{} of oplog ({})", seconds(length), bytes(plan.oplog_bytes)),
    }
}

fn duration_text(took: Duration) -> String {
    match took.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// The first of several names, and how many more there are.
pub(super) fn abbreviate_list(names: &[String]) -> String {
    const FEW: usize = 10;
    let shown = names.iter().take(FEW).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(FEW) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// The restored namespaces, one a line.
fn namespaces_text(plan: &RestorePlanView) -> String {
    let mut columns = vec!["in the backup", "at the target", "documents", "data"];
    let has_keys = plan.namespaces.iter().any(|ns| ns.shard_key.is_some());
    if has_keys {
        columns.push("shard key");
    }

    let rows = plan
        .namespaces
        .iter()
        .take(NAMESPACES_SHOWN)
        .map(|ns| {
            let mut row = vec![
                ns.from.clone(),
                ns.to.clone(),
                if ns.is_estimate {
                    format!("about {}", ns.documents)
                } else {
                    ns.documents.to_string()
                },
                bytes(ns.bytes),
            ];
            if has_keys {
                row.push(printable(ns.shard_key.as_deref().unwrap_or("-")));
            }
            row
        })
        .collect();
    let namespaces = table(&columns, rows, "No namespace is selected.");
    let hidden = plan.namespaces.len().saturating_sub(NAMESPACES_SHOWN) as u64 + plan.namespaces_left_out;
    match hidden {
        0 => namespaces,
        more => format!("{namespaces}\nand {more} namespaces more"),
    }
}
