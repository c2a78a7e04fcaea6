//! Derives the `collMod` commands that turn a definition at the target into the wanted one. Pure.
//!
//! They are derived from what the target lists, so an interrupted step needs no record of how far it has come. A change that could
//! reject or evict documents comes after them, and one that makes room for them comes before.

use bson::{Bson, Document, doc};
use headwater_restore::load::compare::differing_fields;

use crate::owned::CHANGEABLE;
use crate::point::PREPARE_UNIQUE;

/// The bounds of a capped collection, each with its name in `collMod`.
const CAPS: [(&str, &str); 2] = [("size", "cappedSize"), ("max", "cappedMax")];
/// The fields of `timeseries` that can grow, and a promise that follows from them.
const BUCKETING: [&str; 4] = [
    "granularity",
    "bucketMaxSpanSeconds",
    "bucketRoundingSeconds",
    "fixedBucketing",
];

/// The fields of each `collMod`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Refit {
    pub before_documents: Vec<Document>,
    pub after_documents: Vec<Document>,
}

impl Refit {
    /// For the options of a collection, apart from the `CHANGEABLE` ones. `None` if no `collMod` can do it.
    pub fn of_options(mut wanted: Document, mut found: Document) -> Option<Refit> {
        let mut refit = Refit::default();
        for (option, field) in CAPS {
            let [new, old] = [&mut wanted, &mut found].map(|options| bound(option, options.remove(option)));
            let change = doc! { field: new.unwrap_or(0) };
            match new.unwrap_or(i64::MAX).cmp(&old.unwrap_or(i64::MAX)) {
                std::cmp::Ordering::Greater => refit.before_documents.push(change),
                std::cmp::Ordering::Less => refit.after_documents.push(change),
                std::cmp::Ordering::Equal => {}
            }
        }

        let [new, old] = [&mut wanted, &mut found].map(take_bucketing);
        if let Some(new) = new.filter(|new| old.is_some_and(|old| !differing_fields(new, &old).is_empty())) {
            refit.before_documents.push(doc! { "timeseries": new });
        }

        for option in differing_fields(&wanted, &found) {
            match option.as_str() {
                "recordPreImages" => refit.before_documents.push(doc! { &option: is_on(&wanted, &option) }),
                changeable if CHANGEABLE.contains(&changeable) => {}
                _ => return None,
            }
        }
        Some(refit)
    }

    /// For a view. `None` if its collation differs.
    pub fn of_view(mut wanted: Document, found: &Document) -> Option<Refit> {
        let collation = wanted.remove("collation");
        (collation.as_ref() == found.get("collation")).then(|| Refit {
            before_documents: vec![wanted],
            after_documents: Vec::new(),
        })
    }

    /// For an index. `None` if it must be built again.
    pub fn of_index(wanted: &Document, found: &Document) -> Option<Refit> {
        let name = wanted.get("name")?;
        let change = |option: &str, value: bool| doc! { "index": { "name": name, option: value } };

        let mut refit = Refit::default();
        for option in differing_fields(wanted, found) {
            match (option.as_str(), is_on(wanted, &option)) {
                ("hidden" | PREPARE_UNIQUE, value) => refit.before_documents.push(change(&option, value)),
                ("unique", false) => refit.before_documents.push(change("forceNonUnique", true)),
                ("unique", true) => refit.after_documents = vec![change(PREPARE_UNIQUE, true), change("unique", true)],
                _ => return None,
            }
        }
        Some(refit)
    }
}

fn integer(value: &Bson) -> Option<i64> {
    let whole = value.as_i64().or(value.as_i32().map(i64::from));
    whole.or(value.as_f64().map(|number| number as i64))
}

fn is_on(definition: &Document, option: &str) -> bool {
    let value = definition.get(option);
    value.is_some_and(|value| {
        value
            .as_bool()
            .unwrap_or_else(|| integer(value).is_some_and(|number| number != 0))
    })
}

/// `None` for no bound, which servers spell in several ways.
fn bound(option: &str, value: Option<Bson>) -> Option<i64> {
    let is_bound = |number: &i64| *number > 0 && (option == "size" || *number < i32::MAX.into());
    integer(&value?).filter(is_bound)
}

/// Removes the size of buckets from the options of a series, and returns it as `collMod` takes it.
fn take_bucketing(options: &mut Document) -> Option<Document> {
    let series = options.get_document_mut("timeseries").ok()?;
    let [granularity, span, rounding, _] = BUCKETING.map(|field| series.remove(field));
    Some(match (granularity, span.zip(rounding)) {
        (None, Some((span, rounding))) => doc! { "bucketMaxSpanSeconds": span, "bucketRoundingSeconds": rounding },
        (granularity, _) => doc! { "granularity": granularity.unwrap_or("seconds".into()) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refit(before: &[Document], after: &[Document]) -> Option<Refit> {
        Some(Refit {
            before_documents: before.to_vec(),
            after_documents: after.to_vec(),
        })
    }

    #[test]
    fn options_make_room_before_the_documents_and_take_it_away_after_them() {
        let capped = |size: i32, max: i32| doc! { "capped": true, "size": size, "max": max };
        let series = |more: Document| doc! { "timeseries": Document::from_iter(doc! { "timeField": "t" }.into_iter().chain(more)) };
        let seconds = doc! { "granularity": "seconds", "bucketMaxSpanSeconds": 3600 };
        let own_span = doc! { "bucketMaxSpanSeconds": 7200, "bucketRoundingSeconds": 7200 };

        for (wanted, found, expected) in [
            (doc! { "validator": { "a": 1 } }, doc! {}, refit(&[], &[])),
            (
                capped(8192, 5),
                capped(4096, 9),
                refit(&[doc! { "cappedSize": 8192_i64 }], &[doc! { "cappedMax": 5_i64 }]),
            ),
            (
                capped(4096, 0),
                capped(4096, 9),
                refit(&[doc! { "cappedMax": 0_i64 }], &[]),
            ),
            (capped(4096, 0), capped(4096, i32::MAX), refit(&[], &[])),
            (capped(4096, 0), doc! {}, None),
            (series(doc! {}), series(seconds.clone()), refit(&[], &[])),
            (
                series(own_span.clone()),
                series(seconds),
                refit(&[doc! { "timeseries": own_span }], &[]),
            ),
            (series(doc! {}), series(doc! { "metaField": "of" }), None),
            (doc! {}, doc! { "collation": { "locale": "de" } }, None),
        ] {
            assert_eq!(Refit::of_options(wanted.clone(), found), expected, "{wanted}");
        }
    }

    #[test]
    fn an_index_is_built_again_only_for_what_no_command_changes() {
        let index =
            |more: Document| Document::from_iter(doc! { "key": { "a": 1 }, "name": "a" }.into_iter().chain(more));
        let change = |option: &str, value: bool| doc! { "index": { "name": "a", option: value } };
        let unique = [change(PREPARE_UNIQUE, true), change("unique", true)];

        for (wanted, found, expected) in [
            (doc! {}, doc! { "v": 2 }, refit(&[], &[])),
            (doc! { "hidden": true }, doc! {}, refit(&[change("hidden", true)], &[])),
            (
                doc! { "unique": 1 },
                doc! { "hidden": true },
                refit(&[change("hidden", false)], &unique),
            ),
            (
                doc! {},
                doc! { "unique": true },
                refit(&[change("forceNonUnique", true)], &[]),
            ),
            (
                doc! {},
                doc! { "prepareUnique": true },
                refit(&[change(PREPARE_UNIQUE, false)], &[]),
            ),
            (doc! {}, doc! { "sparse": true }, None),
        ] {
            assert_eq!(
                Refit::of_index(&index(wanted.clone()), &index(found)),
                expected,
                "{wanted}"
            );
        }
    }
}
