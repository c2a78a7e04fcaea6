//! Renames by patterns.

use headwater_model::Namespace;
use headwater_model::pattern::{Glob, Pattern};
use headwater_protocol::admin::Rename;

use super::NamingError;

/// One rename; a star stands for the same text on both sides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renaming {
    from: Pattern,
    to: Glob,
}

impl Renaming {
    /// Reads a pair of patterns.
    pub fn new(rename: &Rename) -> Result<Self, NamingError> {
        let from = Pattern::new(&rename.from)?;
        Pattern::new(&rename.to)?;
        let to = Glob::new(&rename.to);
        if from.stars() == to.stars() {
            Ok(Renaming { from, to })
        } else {
            Err(NamingError::StarsDiffer {
                from: rename.from.clone(),
                to: rename.to.clone(),
            })
        }
    }

    /// The pattern of the names that it changes.
    pub fn from(&self) -> &Pattern {
        &self.from
    }

    /// The new name; `None` if this rename does not match `namespace`.
    pub fn apply(&self, namespace: &Namespace) -> Option<Result<Namespace, NamingError>> {
        let to = self.from.with_captures(namespace, |captures| self.to.fill(captures))?;
        let malformed = || NamingError::Target {
            to: to.clone(),
            why: "it is not of the form database.collection",
        };
        Some(Namespace::parse(&to).ok_or_else(malformed))
    }

    /// The name that this rename would change into `renamed`.
    pub fn origin(&self, renamed: &Namespace) -> Option<Namespace> {
        let renamed = renamed.to_string();
        Namespace::parse(&Glob::new(self.from.text()).fill(&self.to.captures(&renamed)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ns(text: &str) -> Namespace {
        Namespace::parse(text).unwrap()
    }

    #[test]
    fn patterns_match_databases_and_collections_apart() {
        for (pattern, name, matches) in [
            ("shop.orders", "shop.orders", true),
            ("shop.orders", "shop.orders.old", false),
            ("shop.*", "shop.orders", true),
            ("shop.*", "shop.orders.2024", true),
            ("shop.*", "shop2.orders", false),
            ("shop*.*", "shop2.orders", true),
            ("*", "shop.orders", true),
            ("*.orders", "shop.orders", true),
            ("*.orders", "shop.old.orders", false),
            ("shop.*.old", "shop.orders.old", true),
            ("shop.or*s", "shop.orders", true),
            ("shop.order*", "shop.order", true),
            ("shop.a*b*c", "shop.axxbyyc", true),
            ("shop.a*b*c", "shop.axxbyy", false),
            ("*orders", "shop.orders", true),
        ] {
            assert_eq!(
                Pattern::new(pattern).unwrap().matches(&ns(name)),
                matches,
                "{pattern} {name}"
            );
        }
    }

    #[test]
    fn what_is_no_pattern_is_refused() {
        for wrong in ["", "shop", ".orders", "shop."] {
            assert!(Pattern::new(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_star_stands_for_the_same_text_on_both_sides() {
        for (from, to, name, renamed) in [
            ("shop.*", "shop2.*", "shop.orders", Some("shop2.orders")),
            ("shop.*", "shop2.*", "crm.people", None),
            ("shop.orders", "shop.orders_old", "shop.orders", Some("shop.orders_old")),
            ("*.orders", "*.bills", "shop.orders", Some("shop.bills")),
            ("shop.*.*", "old.*_*", "shop.a.b", Some("old.a_b")),
            ("*", "copy_*", "shop.a.b", Some("copy_shop.a.b")),
        ] {
            let rename = Renaming::new(&Rename {
                from: from.into(),
                to: to.into(),
            })
            .unwrap();
            let got = rename.apply(&ns(name)).map(|r| r.unwrap().to_string());
            assert_eq!(got.as_deref(), renamed, "{from}={to} on {name}");
        }
    }

    #[test]
    fn a_rename_with_unequal_stars_is_refused() {
        let rename = Rename {
            from: "shop.*".into(),
            to: "shop2.orders".into(),
        };
        assert!(matches!(Renaming::new(&rename), Err(NamingError::StarsDiffer { .. })));
    }
}
