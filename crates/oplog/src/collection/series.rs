//! Time-series collections. Their documents are buckets, each with the measurements of a span of time.
//!
//! With a feature compatibility version below 9.0, the buckets of the series NAME are in a collection
//! `system.buckets.NAME`, and a view NAME shows them as measurements. From 9.0 on there is only a collection NAME.

use bson::{Document, RawArrayBuf, RawDocument, RawDocumentBuf, doc, rawdoc};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_model::owner::BUCKETS;

use super::fields::Fields;
use crate::raw::{self, BsonError, Element, kind};

/// The mark of a series whose buckets may have values of different types in one field. Releases before 5.2 made such
/// buckets.
pub(super) const MIXED_SCHEMA: &str = "timeseriesBucketsMayHaveMixedSchemaData";

/// Whether these are the options of a time-series collection. Its name does not show it on every version.
pub fn is_time_series(options: &RawDocument) -> bool {
    options.get_document("timeseries").is_ok()
}

/// Whether `db.collection` is a name that only collections with buckets have. For entries of which nothing but the name
/// is known: everywhere else, [`is_time_series`] decides.
pub fn names_buckets(namespace: &[u8]) -> bool {
    let dot = namespace.iter().position(|byte| *byte == b'.');
    dot.is_some_and(|dot| namespace[dot + 1..].starts_with(BUCKETS.as_bytes()))
}

/// Whether the options show the mark of mixed schemas. Late releases of 7.0 and 8.0 list it as a setting of the storage
/// engine; others do not list it.
pub fn shows_mixed_schema(options: &RawDocument) -> bool {
    let engine = options.get_document("storageEngine");
    let engine = engine.and_then(|engine| engine.get_document("wiredTiger"));
    let settings = engine.and_then(|engine| engine.get_str("configString"));
    settings.is_ok_and(|settings| settings.contains(&format!("{MIXED_SCHEMA}=true")))
}

/// How a server stores a time-series collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesForm {
    /// As one collection with the name that users know (from 9.0 on).
    Single,
    /// As `system.buckets.NAME`.
    Buckets {
        /// Whether a view shows it. In a sharded cluster, only the primary shard of the database has the view.
        has_view: bool,
    },
}

/// A time-series collection in its new form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// Its name.
    pub namespace: Namespace,
    /// Its options.
    pub options: Bytes,
    /// The document of `system.views` whose `_id` is the name of the series; `None`: there is none.
    pub view: Option<Bytes>,
}

/// Gives a time-series collection another form, as a change of the feature compatibility version does. A collection
/// that has this form already stays as it is.
pub fn convert_series(options: &[u8], series: &Namespace, form: SeriesForm) -> Result<Converted, BsonError> {
    let mut after = Fields::of(options)?;
    let old = raw::find(options, "timeseries")?.and_then(|series| series.document());
    let old = old.ok_or(BsonError::NoField("timeseries"))?;
    let mut bucketing = Fields::of(old)?;
    for name in ["validator", "validationLevel", "validationAction"] {
        after.remove(name);
    }

    let (namespace, view) = match form {
        SeriesForm::Single => {
            // The buckets may have been made with different spans, so the server promises nothing.
            if bucketing.get(FIXED).is_none() {
                bucketing.set(FIXED, kind::BOOL, &[0][..]);
            }
            (series.clone(), None)
        }
        SeriesForm::Buckets { has_view } => {
            bucketing.remove(FIXED);
            let time_field = raw::find(old, "timeField")?.and_then(|field| field.str());
            let time_field = time_field.ok_or(BsonError::NoField("timeField"))?;
            after.set("validator", kind::DOCUMENT, validator(time_field)?);
            let buckets = Namespace::new(&series.db, format!("{BUCKETS}{}", series.coll));
            let view = has_view.then(|| view(options, old, series, &buckets)).transpose()?;
            (buckets, view)
        }
    };

    let bucketing = bucketing.write()?.to_vec();
    after.set("timeseries", kind::DOCUMENT, bucketing);
    Ok(Converted {
        namespace,
        options: after.write()?,
        view,
    })
}

/// The view that shows buckets as measurements.
fn view(options: &[u8], bucketing: &[u8], series: &Namespace, buckets: &Namespace) -> Result<Bytes, BsonError> {
    const KEPT: [&[u8]; 3] = [b"timeField", b"metaField", b"bucketMaxSpanSeconds"];
    let stage = raw::filtered(bucketing, |field| KEPT.contains(&field.name))?;
    let stage = RawDocumentBuf::from_bytes(stage).map_err(|_| BsonError::NoField("timeseries"))?;
    let mut pipeline = RawArrayBuf::new();
    pipeline.push(rawdoc! { "$_internalUnpackBucket": stage });

    let view = rawdoc! { "_id": series.to_string(), "viewOn": buckets.coll.as_str(), "pipeline": pipeline };
    let mut view = Fields::of(view.as_bytes())?;
    if let Some(collation) = raw::find(options, "collation")? {
        view.set_element(collation);
    }
    view.write()
}

/// The validator that a server gives to the collection with the buckets when it converts a series.
fn validator(time_field: &str) -> Result<Vec<u8>, BsonError> {
    let bound = doc! {
        "bsonType": "object", "required": [time_field], "properties": { time_field: { "bsonType": "date" } },
    };
    let control = doc! {
        "bsonType": "object",
        "required": ["version", "min", "max"],
        "properties": {
            "version": { "bsonType": "number" }, "min": bound.clone(), "max": bound, "closed": { "bsonType": "bool" },
            "count": { "bsonType": "number", "minimum": 1 },
        },
        "additionalProperties": false,
    };
    let schema = doc! {
        "bsonType": "object",
        "required": ["_id", "control", "data"],
        "properties": {
            "_id": { "bsonType": "objectId" }, "control": control, "data": { "bsonType": "object" }, "meta": {},
        },
        "additionalProperties": false,
    };
    let validator: Document = doc! { "$jsonSchema": schema };
    // Only a name with a zero byte cannot be written, and no server accepts one.
    validator.to_vec().map_err(|_| BsonError::NoField("timeField"))
}

/// The option that promises equally divided buckets (from 9.0 on).
const FIXED: &str = "fixedBucketing";

/// Each granularity with its span and its rounding in seconds.
const GRANULARITIES: [(&str, i64, i64); 3] = [
    ("seconds", 3_600, 60),
    ("minutes", 86_400, 3_600),
    ("hours", 2_592_000, 86_400),
];

/// How a series divides time into buckets: each begins at a multiple of `rounding` and lasts `span` at the most.
#[derive(Clone, Copy)]
struct Bucketing<'a> {
    granularity: Option<Element<'a>>,
    span: i64,
    rounding: i64,
}

impl<'a> Bucketing<'a> {
    /// Reads it from the `granularity`, or else from the explicit span and rounding.
    fn of(series: &'a [u8]) -> Result<Option<Self>, BsonError> {
        let granularity = raw::find(series, "granularity")?;
        let text = granularity.and_then(|granularity| granularity.str());
        if let Some(&(_, span, rounding)) = GRANULARITIES.iter().find(|(name, ..)| Some(*name) == text) {
            return Ok(Some(Bucketing {
                granularity,
                span,
                rounding,
            }));
        }

        let number = |name| Ok::<_, BsonError>(raw::find(series, name)?.and_then(|number| number.number()));
        let numbers = number("bucketMaxSpanSeconds")?.zip(number("bucketRoundingSeconds")?);
        Ok(numbers.map(|(span, rounding)| Bucketing {
            granularity: None,
            span,
            rounding,
        }))
    }
}

/// The option `timeseries` after a `collMod` with this `change`; `None` if it stays as it is.
pub(super) fn change_bucketing(series: Option<Element<'_>>, change: &[u8]) -> Result<Option<Bytes>, BsonError> {
    let Some(new) = Bucketing::of(change)? else {
        return Ok(None);
    };
    let series = series
        .and_then(|series| series.document())
        .unwrap_or(&raw::EMPTY_DOCUMENT);
    let old = Bucketing::of(series)?;
    if old.is_some_and(|old| (old.span, old.rounding) == (new.span, new.rounding)) {
        return Ok(None);
    }

    let seconds = |number: i64| (number as i32).to_le_bytes().to_vec();
    let mut after = Fields::of(series)?;
    let had_fixed_bucketing = after.get(FIXED).is_some();
    for name in ["granularity", "bucketRoundingSeconds", "bucketMaxSpanSeconds", FIXED] {
        after.remove(name);
    }
    // A server takes a granularity or both numbers, never a mixture.
    match new.granularity {
        Some(granularity) => after.set_element(granularity),
        None => after.set("bucketRoundingSeconds", kind::INT32, seconds(new.rounding)),
    }
    after.set("bucketMaxSpanSeconds", kind::INT32, seconds(new.span));
    if had_fixed_bucketing {
        after.set(FIXED, kind::BOOL, &[0][..]);
    }
    after.write().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_option_shows_a_time_series() {
        assert!(is_time_series(
            &rawdoc! { "clusteredIndex": true, "timeseries": { "timeField": "t" } }
        ));
        for other in [
            rawdoc! {},
            rawdoc! { "clusteredIndex": true },
            rawdoc! { "timeseries": false },
        ] {
            assert!(!is_time_series(&other), "{other:?}");
        }
    }

    #[test]
    fn the_name_of_buckets_is_recognized_behind_the_database_only() {
        for (name, names) in [
            ("d.system.buckets.ts", true),
            ("d.ts", false),
            ("d.x.system.buckets.ts", false),
            ("", false),
        ] {
            assert_eq!(names_buckets(name.as_bytes()), names, "{name}");
        }
    }

    #[test]
    fn the_mark_of_mixed_schemas_is_read_from_the_settings_of_the_storage_engine() {
        let options = |settings: &str| rawdoc! { "storageEngine": { "wiredTiger": { "configString": settings } } };
        let both = "app_metadata=(timeseriesBucketingParametersHaveChanged=true,\
                    timeseriesBucketsMayHaveMixedSchemaData=true)";
        assert!(shows_mixed_schema(&options(both)));
        assert!(!shows_mixed_schema(&options(
            "app_metadata=(timeseriesBucketsMayHaveMixedSchemaData=false)"
        )));
        assert!(!shows_mixed_schema(&rawdoc! {}));
    }

    /// `timeseries` before, the `collMod`, and `timeseries` after, as a 9.0.4 showed them.
    #[test]
    fn a_series_has_a_granularity_or_numbers_and_never_both() {
        let seconds = doc! { "granularity": "seconds", "bucketMaxSpanSeconds": 3600 };
        let numbers = |n: i32| doc! { "bucketRoundingSeconds": n, "bucketMaxSpanSeconds": n };
        let fixed = |mut series: Document, fixed: bool| {
            series.insert("fixedBucketing", fixed);
            series
        };
        let minutes = doc! { "granularity": "minutes", "bucketMaxSpanSeconds": 86_400 };
        let hours = doc! { "granularity": "hours", "bucketMaxSpanSeconds": 2_592_000 };
        for (before, change, after) in [
            (&seconds, doc! { "granularity": "minutes" }, Some(minutes.clone())),
            (&seconds, numbers(7200), Some(numbers(7200))),
            (&numbers(7200), doc! { "granularity": "hours" }, Some(hours)),
            (&fixed(numbers(100), true), numbers(100), None),
            (
                &fixed(numbers(100), true),
                numbers(200),
                Some(fixed(numbers(200), false)),
            ),
            (
                &fixed(numbers(100), false),
                numbers(200),
                Some(fixed(numbers(200), false)),
            ),
            (&numbers(100), numbers(200), Some(numbers(200))),
            // The same span, but a granularity rounds to an hour.
            (
                &fixed(minutes, true),
                numbers(86_400),
                Some(fixed(numbers(86_400), false)),
            ),
            (&seconds, doc! { "granularity": "seconds" }, None),
            (&seconds, doc! {}, None),
        ] {
            let series = |more: &Document| {
                let mut series = doc! { "timeField": "t", "metaField": "m" };
                series.extend(more.clone());
                series.to_vec().unwrap()
            };
            let before = series(before);
            let option = Element {
                kind: kind::DOCUMENT,
                name: b"timeseries",
                value: &before,
            };
            let found = change_bucketing(Some(option), &change.to_vec().unwrap()).unwrap();
            assert_eq!(found.as_deref(), after.as_ref().map(series).as_deref(), "{change}");
        }
    }
}
