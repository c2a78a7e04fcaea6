//! What a target accepts, by its version. Pure.
//!
//! Measured with 6.0.5, 7.0.34, 8.0.23 and 8.3.7. What is said about 9.0 is known from the source of the server.

use bson::{Bson, Document};
use headwater_model::Namespace;
use headwater_model::server_version::{ServerVersion, series};

use super::create::number;
use super::target::TargetInfo;

/// Major and minor version.
pub(crate) type Release = (u32, u32);

/// The newest release with which restores were tested. The plan of a restore into a newer one says so.
const NEWEST_TESTED: Release = (8, 3);

/// Reads the release from a version such as `6.0.5`.
pub(crate) fn release(version: &str) -> Option<Release> {
    series(version)
}

/// What a target accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features {
    /// The release of the program, which decides about commands.
    program: Release,
    /// The feature compatibility version, which decides about options and storage.
    compatibility: Release,
    /// The third number of the program's version.
    patch: u32,
}

impl Features {
    /// The features of a target, by its version and its feature compatibility version.
    pub fn of(target: &TargetInfo) -> Features {
        // Every server reports its version. Without one, only what the oldest servers know is sent.
        let program = release(&target.version).unwrap_or_default();
        let compatibility = release(&target.fcv).unwrap_or(program);
        let patch = ServerVersion::parse(&target.version).and_then(|version| version.patch);
        Features {
            program,
            compatibility,
            patch: patch.unwrap_or(0),
        }
    }

    /// The features of a release.
    pub fn of_release(release: Release) -> Features {
        Features {
            program: release,
            compatibility: release,
            patch: 0,
        }
    }

    /// Whether commands on a time series can ask for its buckets with `rawData`. Servers from 9.0 on reject every
    /// command on `system.buckets.NAME`.
    pub fn has_raw_data(self) -> bool {
        self.program >= (8, 3)
    }

    /// Whether the `drop` of a user's view on the buckets of a series leaves those buckets.
    pub(super) fn drops_views_alone(self) -> bool {
        self.compatibility >= (8, 3)
    }

    /// Whether writes take `bypassEmptyTsReplacement`. Otherwise the server replaces an empty timestamp with its own time.
    pub fn keeps_empty_timestamps(self) -> bool {
        match self.program {
            (5, 0) => self.patch >= 29,
            (6, 0) => self.patch >= 17,
            (7, 0) => self.patch >= 13,
            other => other >= (8, 0),
        }
    }

    /// Whether commands take `collectionUUID`, and the writes of users can be blocked.
    pub fn guards_writes(self) -> bool {
        self.compatibility >= (6, 0)
    }

    /// Whether buckets and encrypted collections can be renamed at all. 6.0.16 is the oldest server on which that was seen.
    pub fn renames_guarded(self) -> bool {
        (self.program, self.patch) >= ((6, 0), 16)
    }

    /// Whether `shardCollection` indexes the key of a series by the fields of its buckets. From 6.3 on, it creates an index that a
    /// user could create too.
    pub(super) fn indexes_bucket_keys_directly(self) -> bool {
        self.compatibility < (6, 3)
    }

    /// Whether a time series is a single collection under the name that its user gave it. Before 9.0, that name is a
    /// view on the collection `system.buckets.NAME`.
    pub fn stores_series_under_own_name(self) -> bool {
        self.compatibility >= (9, 0)
    }

    /// A remark for the plan if the target is newer than what was tested.
    pub fn untested(self) -> Option<String> {
        let (major, minor) = self.program;
        let remark = format!(
            "the target runs MongoDB {major}.{minor}: support for this version is based on the server's source code \
             and is not tested"
        );
        (self.program > NEWEST_TESTED).then_some(remark)
    }

    /// The options of a collection as the target knows them, with remarks about replaced ones. A server rejects the
    /// whole collection for one unknown option.
    pub fn options(self, options: &Document, to: &Namespace) -> (Document, Vec<String>) {
        let mut known = Document::new();
        let mut remarks = Vec::new();
        for (name, value) in options {
            let value = match (name.as_str(), value) {
                // Only the server itself may set the first, and the second is a step on the way to another level.
                ("recordIdsReplicated" | "prepareConstraintValidationLevel", _) => continue,
                ("recordPreImages", _) if self.program >= (7, 0) => continue,
                ("timeseries", Bson::Document(series)) => Bson::Document(self.bucketing(series)),
                _ => match self.replacement(name, value) {
                    Some(substitute) => {
                        remarks.push(format!(
                            "{to} gets {name} {substitute}: the target does not support {value}"
                        ));
                        Bson::from(substitute)
                    }
                    None => value.clone(),
                },
            };
            known.insert(name, value);
        }
        (known, remarks)
    }

    /// The value that an option gets if the target does not know its own.
    fn replacement(self, option: &str, value: &Bson) -> Option<&'static str> {
        let (since, substitute) = match (option, value.as_str()?) {
            ("validationAction", "errorAndLog") => ((8, 1), "error"),
            ("validationLevel", "constraint") => ((9, 0), "strict"),
            _ => return None,
        };
        (self.compatibility < since).then_some(substitute)
    }

    /// The option `timeseries`. From 9.0 on, `fixedBucketing` promises queries that no bucket was made with other
    /// parameters, and is true if it is missing. Of a series from an older server this is not known.
    fn bucketing(self, series: &Document) -> Document {
        const FIXED: &str = "fixedBucketing";
        let mut series = series.clone();
        let fixed = series.remove(FIXED).unwrap_or(Bson::Boolean(false));
        if self.compatibility >= (9, 0) {
            series.insert(FIXED, fixed);
        }
        series
    }

    /// An index as the target can build it.
    pub fn index(self, mut index: Document) -> Document {
        const GEOSPATIAL: &str = "2dsphereIndexVersion";
        // Version 4 exists from 8.3 on. Without the field, an older server builds the newest version that it knows.
        if self.compatibility < (8, 3) && index.get(GEOSPATIAL).and_then(number) > Some(3) {
            index.remove(GEOSPATIAL);
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    fn target(version: &str, fcv: &str) -> TargetInfo {
        TargetInfo {
            version: version.to_owned(),
            fcv: fcv.to_owned(),
            ..TargetInfo::default()
        }
    }

    #[test]
    fn commands_depend_on_the_program_and_storage_on_the_compatibility() {
        for (version, fcv, raw_data, own_name, is_untested) in [
            ("6.0.5", "6.0", false, false, false),
            ("8.0.23", "8.0", false, false, false),
            ("8.3.7", "8.0", true, false, false),
            ("9.0.4", "8.0", true, false, true),
            ("9.0.4", "9.0", true, true, true),
            ("9.0.4", "", true, true, true),
            ("unknown", "", false, false, false),
        ] {
            let features = Features::of(&target(version, fcv));
            assert_eq!(
                (
                    features.has_raw_data(),
                    features.stores_series_under_own_name(),
                    features.untested().is_some()
                ),
                (raw_data, own_name, is_untested),
                "{version} {fcv}"
            );
        }
    }

    #[test]
    fn a_target_gets_the_options_that_it_knows() {
        let action = |action: &str| doc! { "validator": { "a": 1 }, "validationAction": action };
        let level = |level: &str| doc! { "validator": { "a": 1 }, "validationLevel": level };
        let series = |fixed: Option<bool>| {
            let mut series = doc! { "timeField": "t" };
            series.extend(fixed.map(|fixed| ("fixedBucketing".to_owned(), Bson::Boolean(fixed))));
            doc! { "timeseries": series }
        };
        let to = Namespace::new("shop", "c");
        for (release, options, expected, remarks) in [
            ((8, 0), action("errorAndLog"), action("error"), 1),
            ((8, 1), action("errorAndLog"), action("errorAndLog"), 0),
            ((6, 0), action("warn"), action("warn"), 0),
            ((8, 3), level("constraint"), level("strict"), 1),
            ((9, 0), level("constraint"), level("constraint"), 0),
            ((8, 3), series(Some(true)), series(None), 0),
            ((9, 0), series(Some(true)), series(Some(true)), 0),
            ((9, 0), series(None), series(Some(false)), 0),
            (
                (6, 0),
                doc! { "recordPreImages": true },
                doc! { "recordPreImages": true },
                0,
            ),
            ((7, 0), doc! { "recordPreImages": true }, doc! {}, 0),
            ((7, 0), doc! { "recordPreImages": false }, doc! {}, 0),
            ((9, 0), doc! { "recordIdsReplicated": false }, doc! {}, 0),
            ((9, 0), doc! { "prepareConstraintValidationLevel": true }, doc! {}, 0),
        ] {
            let (known, why) = Features::of_release(release).options(&options, &to);
            assert_eq!(
                (known, why.len()),
                (expected, remarks),
                "{release:?} {options}: {why:?}"
            );
        }
    }

    #[test]
    fn an_older_target_chooses_the_version_of_geospatial_indexes() {
        let index = |version: i32| doc! { "key": { "a": "2dsphere" }, "2dsphereIndexVersion": version };
        let without = doc! { "key": { "a": "2dsphere" } };
        for (release, version, expected) in [((8, 0), 4, without), ((8, 0), 3, index(3)), ((8, 3), 4, index(4))] {
            assert_eq!(
                Features::of_release(release).index(index(version)),
                expected,
                "{release:?}"
            );
        }
    }
}
