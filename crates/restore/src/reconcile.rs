//! Compares what a target got with the plan. Pure.
//!
//! The plan, the writer and each member of a cluster select their items independently, and could disagree. So every restore ends
//! with [`reconcile`]: each namespace, index and account of the plan was written, or is listed as left out.

use std::collections::BTreeSet;

use headwater_point_in_time::naming::{Chosen, Item, Kind};

use crate::load::index_label;

/// The namespaces, indexes and accounts that a target got, by the names that lists of omissions use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written(BTreeSet<String>);

/// The indexes or the accounts of an item.
fn parts(item: &Item, plan: &Chosen) -> Vec<String> {
    let accounts = |kind: &str| {
        plan.accounts
            .iter()
            .filter(|name| name.starts_with(kind))
            .cloned()
            .collect()
    };
    match item.kind {
        Kind::Users => accounts("user "),
        Kind::Roles => accounts("role "),
        Kind::Collection | Kind::TimeSeries => {
            let indexes = item.data.iter().flat_map(|data| data.indexes.iter());
            indexes.map(|index| index_label(index, &item.to)).collect()
        }
        Kind::View(_) | Kind::Settings | Kind::AuthSchema => Vec::new(),
    }
}

impl Written {
    /// Adds a namespace or a search index.
    pub(crate) fn add(&mut self, what: &impl ToString) {
        self.0.insert(what.to_string());
    }

    /// Adds an item with its indexes or accounts.
    pub(crate) fn add_item(&mut self, item: &Item, plan: &Chosen) {
        self.add(&item.to);
        self.0.extend(parts(item, plan));
    }

    /// Adds what another member of the cluster got.
    pub(crate) fn join(&mut self, other: Written) {
        self.0.extend(other.0);
    }
}

/// The complete list of omissions, each once and as `what: why`: those of the plan, those that the writer has `reported`, and
/// whatever else the target lacks.
pub fn reconcile(plan: &Chosen, written: &Written, reported: Vec<String>) -> Vec<String> {
    let mut left_out = [plan.left_out.clone(), reported].concat();
    let mut seen = BTreeSet::new();
    left_out.retain(|line| seen.insert(line.clone()));

    // A name may contain ": " too, so whatever precedes any such separator counts as listed.
    let listed: BTreeSet<&str> = seen
        .iter()
        .flat_map(|line| line.match_indices(": ").map(|(end, _)| &line[..end]))
        .collect();

    let mut missing = Vec::new();
    for item in &plan.items {
        let name = item.to.to_string();
        if written.0.contains(&name) {
            missing.extend(parts(item, plan));
        } else {
            missing.push(name);
        }
    }
    missing.extend(plan.search_indexes.iter().map(ToString::to_string));
    missing.retain(|what| !written.0.contains(what) && !listed.contains(what.as_str()));

    let reason = "the plan has it, but the target does not; unless a client has dropped it, report this as a bug";
    left_out.extend(missing.iter().map(|what| format!("{what}: {reason}")));
    left_out
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn whatever_is_neither_written_nor_listed_is_named() {
        let item = |name: &str, kind, indexes: &[&str]| {
            crate::examples::item(
                name,
                kind,
                doc! {},
                indexes.iter().map(|name| doc! { "name": name }).collect(),
            )
        };
        let chosen = |items, accounts: &[&str]| Chosen {
            items,
            accounts: accounts.iter().map(ToString::to_string).collect(),
            ..Chosen::default()
        };
        let users = item("admin.system.users", Kind::Users, &["user_1"]);
        let plan = chosen(
            vec![
                item("admin.datakeys", Kind::Collection, &["k"]),
                users.clone(),
                item("shop.a: b", Kind::Collection, &["x"]),
                item("shop.orders", Kind::Collection, &["x", "y", "z"]),
            ],
            &["user shop.ann", "user shop.bob"],
        );
        let member = chosen(
            vec![users, item("shop.orders", Kind::Collection, &["x"])],
            &["user shop.ann"],
        );
        let mut written = Written::default();
        member.items.iter().for_each(|item| written.add_item(item, &member));
        let reported = [
            "shop.a: b: rejected",
            "index y of shop.orders: rejected",
            "shop.a: b: rejected",
        ];
        let left_out = reconcile(&plan, &written, reported.map(str::to_owned).into());
        assert_eq!(
            Vec::from_iter(left_out.iter().map(|line| line.rsplit_once(": ").unwrap().0)),
            [
                "shop.a: b",
                "index y of shop.orders",
                "admin.datakeys",
                "user shop.bob",
                "index z of shop.orders"
            ]
        );
        plan.items.iter().for_each(|item| written.add_item(item, &plan));
        assert_eq!(reconcile(&plan, &written, Vec::new()), [""; 0]);
    }
}
