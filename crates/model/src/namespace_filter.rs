//! Which collections of a deployment are backed up.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::pattern::Pattern;
use crate::{Namespace, limits};

/// The collections whose documents are backed up. The databases `admin` and `config` always are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct NamespaceFilter {
    /// Patterns such as `db.coll` or `db.*`. If there are any, only the collections that match one are backed up.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub include: Vec<Pattern>,
    /// Patterns of collections that are not backed up, even if they are included.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub exclude: Vec<Pattern>,
}

impl NamespaceFilter {
    /// Whether it leaves nothing out.
    pub fn is_empty(&self) -> bool {
        self.include.is_empty() && self.exclude.is_empty()
    }

    /// Rejects a filter that is too large, or that excludes everything or a database that restores need.
    pub fn check(&self) -> Result<(), String> {
        let max_count = limits::FILTER_PATTERNS_MAX;
        let max_bytes = limits::FILTER_PATTERN_MAX_BYTES;
        let mut patterns = self.include.iter().chain(&self.exclude);
        if patterns.clone().count() > max_count || patterns.any(|pattern| pattern.text().len() > max_bytes) {
            return Err(format!(
                "a filter has at most {max_count} patterns of {max_bytes} bytes each; combine names with *"
            ));
        }

        for text in self.exclude.iter().map(Pattern::text) {
            if matches!(text, "*" | "*.*") {
                return Err(
                    "this filter excludes everything; `headwater deployment stop NAME` stops a backup".to_owned(),
                );
            }
            if let Some((db @ ("admin" | "config"), _)) = text.split_once('.') {
                return Err(format!(
                    "{text} cannot be excluded, since restores need the database {db}; remove that pattern"
                ));
            }
        }
        Ok(())
    }

    /// Whether the documents under this name are backed up.
    pub fn includes(&self, name: &Namespace) -> bool {
        if self.is_empty() || name.db == "admin" || name.coll == "system.views" || name.is_search_catalog() {
            return true;
        }
        if name.db == "config" {
            // A resharding passes the documents of any collection through these.
            let buffers = ["localReshardingOplogBuffer.", "localReshardingConflictStash."];
            return !buffers.iter().any(|prefix| name.coll.starts_with(prefix));
        }

        let included = |test: &dyn Fn(&Pattern) -> bool| self.include.is_empty() || self.include.iter().any(test);
        if name.is_transient() {
            // The final name is unknown, so the collection is included only if every name in its database is.
            return included(&|pattern| pattern.covers(&name.db))
                && !self.exclude.iter().any(|pattern| pattern.reaches_into(&name.db));
        }

        let name = name.as_users_see();
        let matches = |pattern: &Pattern| pattern.matches(&name);
        included(&matches) && !self.exclude.iter().any(matches)
    }

    /// The include patterns that match none of these collections.
    pub fn unmatched<'a>(&'a self, names: &'a [Namespace]) -> impl Iterator<Item = &'a Pattern> {
        let is_matched = |pattern: &Pattern| names.iter().any(|name| pattern.matches(&name.as_users_see()));
        self.include.iter().filter(move |pattern| !is_matched(pattern))
    }

    /// Those of the collections that this filter keeps and the `next` one does not, under the names that users see.
    pub fn leaving(&self, next: &NamespaceFilter, names: &[Namespace]) -> BTreeSet<String> {
        let permanent = names
            .iter()
            .filter(|name| name.is_backed_up() && name.db != "config" && !name.is_transient());
        let leaving = permanent.filter(|name| self.includes(name) && !next.includes(name));
        leaving.map(|name| name.as_users_see().to_string()).collect()
    }
}

impl fmt::Display for NamespaceFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = |patterns: &[Pattern]| Vec::from_iter(patterns.iter().map(Pattern::text)).join(", ");
        if self.include.is_empty() {
            f.write_str("everything")?
        } else {
            write!(f, "only {}", listed(&self.include))?
        }
        if self.exclude.is_empty() {
            Ok(())
        } else {
            write!(f, " except {}", listed(&self.exclude))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(include: &str, exclude: &str) -> NamespaceFilter {
        let [include, exclude] =
            [include, exclude].map(|all| all.split_whitespace().map(|text| Pattern::new(text).unwrap()).collect());
        NamespaceFilter { include, exclude }
    }

    #[test]
    fn internal_collections_follow_those_of_users() {
        let filter = filter("shop.* crm.* hr.people", "shop.log*");
        for (name, is_included) in [
            ("shop.orders", true),
            ("shop.logins", false),
            ("other.orders", false),
            ("other.system.views", true),
            ("admin.system.users", true),
            ("__mdb_internal_search.indexCatalog", true),
            ("config.chunks", true),
            ("config.localReshardingOplogBuffer.1.sh0", false),
            ("shop.system.buckets.log", false),
            ("hr.system.buckets.people", true),
            ("hr.enxcol_.people.esc", true),
            ("hr.enxcol_.people.ecoc.compact", true),
            ("crm.tmp.agg_out.1", true),
            ("shop.tmp.agg_out.1", false),
            ("shop.tmpAb3xY.renameCollection", false),
            ("hr.system.resharding.1", false),
        ] {
            assert_eq!(filter.includes(&Namespace::parse(name).unwrap()), is_included, "{name}");
        }
    }

    #[test]
    fn patterns_and_changes_are_judged_by_the_names_that_users_see() {
        let names = [
            "shop.orders",
            "shop.system.buckets.prices",
            "shop.tmp.agg_out.1",
            "admin.system.users",
        ];
        let names = names.map(|name| Namespace::parse(name).unwrap());
        let misspelt = filter("shop.orders shop.prices shop.custmers", "");
        let unmatched = Vec::from_iter(misspelt.unmatched(&names).map(Pattern::text));
        assert_eq!(unmatched, ["shop.custmers"]);
        let (all, narrow) = (filter("", ""), filter("shop.orders", ""));
        assert_eq!(Vec::from_iter(all.leaving(&narrow, &names)), ["shop.prices"]);
        assert!(narrow.leaving(&all, &names).is_empty() && all.leaving(&filter("", "*.cache"), &names).is_empty());
    }

    #[test]
    fn a_filter_that_cannot_be_meant_is_rejected() {
        for exclude in ["*", "admin.*", "config.chunks", &"a.b ".repeat(101), &"a.".repeat(200)] {
            assert!(filter("", exclude).check().is_err(), "{exclude}");
        }
        assert_eq!(filter("*", "*.cache").check(), Ok(()));
    }
}
