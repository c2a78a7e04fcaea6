//! The collection at the target that stores an item's documents, and how commands address it. Pure.

use bson::Document;
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Item, Kind};

use super::features::Features;

/// A collection that gets documents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataCollection {
    /// The name that commands use.
    pub name: Namespace,
    /// Whether commands ask for the buckets of a time series. Without `rawData` they would get its measurements.
    pub raw_data: bool,
    /// Whether writes bypass the validator. Documents of the source need not fit it.
    pub bypasses_validation: bool,
    /// Whether writes ask the server to keep empty timestamps. Otherwise an update has to put them back.
    pub keeps_empty_timestamps: bool,
}

impl DataCollection {
    /// A collection that takes every document.
    pub fn ordinary(name: Namespace) -> DataCollection {
        DataCollection {
            name,
            raw_data: false,
            bypasses_validation: true,
            keeps_empty_timestamps: false,
        }
    }

    /// Where the documents of an item go that is created under `name`, with `options`.
    pub(super) fn of(item: &Item, name: &Namespace, options: &Document, features: Features) -> DataCollection {
        let is_series = item.kind == Kind::TimeSeries;
        let raw_data = is_series && features.has_raw_data();
        // Servers refuse to bypass the validator of buckets (late releases of 7.0, and 8.3) and of the level `constraint`. Every
        // document there fits its validator.
        let is_enforced = options
            .get_str("validationLevel")
            .is_ok_and(|level| level == "constraint");
        DataCollection {
            name: if raw_data { name.clone() } else { item.data_of(name) },
            raw_data,
            // The option needs a right of its own, so it is sent only where it matters.
            bypasses_validation: item.is_validated() && !is_enforced,
            keeps_empty_timestamps: features.keeps_empty_timestamps(),
        }
    }

    /// The same once the item has another name.
    pub(super) fn renamed(&self, item: &Item, name: &Namespace) -> DataCollection {
        DataCollection {
            name: if self.raw_data {
                name.clone()
            } else {
                item.data_of(name)
            },
            ..self.clone()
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
        let constraint = doc! { "validator": { "a": 1 }, "validationLevel": "constraint" };
        for (kind, options, release, name, raw_data, bypasses_validation) in [
            (Kind::TimeSeries, doc! {}, (6, 0), &buckets, false, false),
            (Kind::TimeSeries, doc! {}, (7, 0), &buckets, false, false),
            (Kind::TimeSeries, doc! {}, (8, 3), &series, true, false),
            (Kind::TimeSeries, doc! {}, (9, 0), &series, true, false),
            (Kind::Collection, doc! {}, (6, 0), &series, false, false),
            (
                Kind::Collection,
                doc! { "validator": { "a": 1 } },
                (9, 0),
                &series,
                false,
                true,
            ),
            (Kind::Collection, constraint, (9, 0), &series, false, false),
        ] {
            let item = crate::examples::item("shop.ts", kind, options.clone(), Vec::new());
            let expected = DataCollection {
                name: name.clone(),
                raw_data,
                bypasses_validation,
                keeps_empty_timestamps: release >= (8, 0),
            };
            let found = DataCollection::of(&item, &series, &options, Features::of_release(release));
            assert_eq!(found, expected, "{:?} {options} {release:?}", item.kind);
        }
    }
}
