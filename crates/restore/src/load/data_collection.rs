//! The collection at the target that stores an item's documents, and how commands address it. Pure.

use bson::Document;
use headwater_model::Namespace;

use super::features::Features;
use crate::naming::{Item, Kind};

/// A collection that gets documents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DataCollection {
    /// The name that commands use.
    pub name: Namespace,
    /// Whether commands ask for the buckets of a time series. Without `rawData` they would get its measurements.
    pub raw_data: bool,
    /// Whether writes bypass the validator. Documents of the source need not fit it.
    pub bypasses_validation: bool,
}

impl DataCollection {
    /// A collection that takes every document.
    pub fn ordinary(name: Namespace) -> DataCollection {
        DataCollection {
            name,
            raw_data: false,
            bypasses_validation: true,
        }
    }

    /// Where the documents of an item go. `options` are those that the collection gets.
    pub(super) fn of(item: &Item, options: &Document, features: Features) -> DataCollection {
        let is_series = item.kind == Kind::TimeSeries;
        let raw_data = is_series && features.has_raw_data();
        // Servers refuse to bypass the validator of buckets (late releases of 7.0, and 8.3) and of this level. Every
        // document there fits its validator.
        let is_enforced = is_series
            || options
                .get_str("validationLevel")
                .is_ok_and(|level| level == "constraint");
        DataCollection {
            name: if raw_data { item.to.clone() } else { item.to_data() },
            raw_data,
            bypasses_validation: !is_enforced,
        }
    }

    /// A command that reads the collection, with the arguments that it needs.
    pub fn reading(&self, mut command: Document) -> Document {
        if self.raw_data {
            command.insert("rawData", true);
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn buckets_are_never_written_past_their_validator() {
        let series = Namespace::new("shop", "ts");
        let buckets = Namespace::new("shop", "system.buckets.ts");
        let constraint = doc! { "validationLevel": "constraint" };
        for (kind, options, release, name, raw_data, bypasses_validation) in [
            (Kind::TimeSeries, doc! {}, (6, 0), &buckets, false, false),
            (Kind::TimeSeries, doc! {}, (7, 0), &buckets, false, false),
            (Kind::TimeSeries, doc! {}, (8, 3), &series, true, false),
            (Kind::TimeSeries, doc! {}, (9, 0), &series, true, false),
            (Kind::Collection, doc! {}, (6, 0), &series, false, true),
            (Kind::Collection, doc! {}, (9, 0), &series, false, true),
            (Kind::Collection, constraint, (9, 0), &series, false, false),
        ] {
            let item = Item {
                from: series.clone(),
                to: series.clone(),
                kind,
                data: None,
                databases: None,
            };
            let expected = DataCollection {
                name: name.clone(),
                raw_data,
                bypasses_validation,
            };
            let found = DataCollection::of(&item, &options, Features::of_release(release));
            assert_eq!(found, expected, "{:?} {options} {release:?}", item.kind);
        }
    }
}
