//! Shows a time-series collection as its user defined it, from the collection of buckets that stores it. Pure.

use bson::{Document, doc};

/// Whether a collection with these options stores a time series. Its name does not decide that: from 9.0 on it is the
/// one that its user gave it.
pub fn is_time_series(options: &Document) -> bool {
    options.contains_key("timeseries")
}

/// Options for creating the collection, from the options of its buckets. What the server derives by itself is left out.
pub fn seen_options(buckets: &Document) -> Document {
    buckets
        .iter()
        .filter(|(name, _)| {
            !matches!(
                name.as_str(),
                "validator" | "clusteredIndex" | "validationLevel" | "validationAction"
            )
        })
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// An index as the user defined it, from an index on the buckets; `None` if no user can have created it.
pub fn seen_index(buckets: &Document, index: &Document) -> Option<Document> {
    if let Ok(original) = index.get_document("originalSpec") {
        // `collMod` changes these in the stored index only.
        let mut translated = original.clone();
        for option in ["hidden", "expireAfterSeconds"] {
            match index.get(option) {
                Some(value) => translated.insert(option, value),
                None => translated.remove(option),
            };
        }
        return Some(translated);
    }

    let meta_field = buckets.get_document("timeseries").ok()?.get_str("metaField").ok();
    let key = user_key(meta_field, index.get_document("key").ok()?)?;
    let mut translated = index.clone();
    translated.insert("key", key);
    Some(translated)
}

/// The index on the buckets that servers from 6.3 on create together with a series; `None` if it has no meta field.
pub fn automatic_index(buckets: &Document) -> Option<Document> {
    let series = buckets.get_document("timeseries").ok()?;
    let meta = series.get_str("metaField").ok()?;
    let time = series.get_str("timeField").ok()?;

    let key = doc! { "meta": 1, format!("control.min.{time}"): 1, format!("control.max.{time}"): 1 };
    let mut index = doc! { "v": 2, "key": key, "name": format!("{meta}_1_{time}_1") };
    if let Some(collation) = buckets.get("collation") {
        index.insert("collation", collation.clone());
    }
    Some(index)
}

/// Translates the key of an index on buckets. `meta.x` is a field of the user's meta field. A field `t` is indexed as a pair:
/// `control.min.t, control.max.t` when ascending, the other way round when descending. A geospatial field is
/// `data.t: "2dsphere_bucket"`.
fn user_key(meta_field: Option<&str>, key: &Document) -> Option<Document> {
    let mut translated = Document::new();
    let mut parts = key.iter();
    while let Some((name, value)) = parts.next() {
        if name == "meta" || name.starts_with("meta.") {
            translated.insert(format!("{}{}", meta_field?, &name["meta".len()..]), value.clone());
        } else if let Some(field) = name.strip_prefix("data.") {
            if value.as_str() != Some("2dsphere_bucket") {
                return None;
            }
            translated.insert(field, "2dsphere");
        } else {
            let (field, partner) = match (name.strip_prefix("control.min."), name.strip_prefix("control.max.")) {
                (Some(field), _) => (field, format!("control.max.{field}")),
                (_, Some(field)) => (field, format!("control.min.{field}")),
                _ => return None,
            };
            if *parts.next()?.0 != partner {
                return None;
            }
            translated.insert(field, value.clone());
        }
    }
    Some(translated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::doc;

    fn buckets() -> Document {
        doc! {
            "validator": {}, "clusteredIndex": true, "expireAfterSeconds": 3600_i64,
            "timeseries": { "timeField": "t", "metaField": "m", "granularity": "minutes", "bucketMaxSpanSeconds": 86400 },
        }
    }

    #[test]
    fn what_the_server_derives_is_left_out_of_the_options() {
        let names: Vec<_> = seen_options(&buckets()).keys().cloned().collect();
        assert_eq!(names, ["expireAfterSeconds", "timeseries"]);
    }

    #[test]
    fn indexes_of_buckets_are_seen_as_their_user_defined_them() {
        for (stored, seen) in [
            (doc! { "meta": 1 }, Some(doc! { "m": 1 })),
            (doc! { "meta.a.b": -1 }, Some(doc! { "m.a.b": -1 })),
            (doc! { "control.min.t": 1, "control.max.t": 1 }, Some(doc! { "t": 1 })),
            (
                doc! { "meta": 1, "control.max.t": -1, "control.min.t": -1, "meta.z": 1 },
                Some(doc! { "m": 1, "t": -1, "m.z": 1 }),
            ),
            (doc! { "data.loc": "2dsphere_bucket" }, Some(doc! { "loc": "2dsphere" })),
            (doc! { "meta": "hashed" }, Some(doc! { "m": "hashed" })),
            (doc! { "control.min.t": 1 }, None),
            (doc! { "data.loc": 1 }, None),
            (doc! { "other": 1 }, None),
        ] {
            let index = doc! { "v": 2, "key": stored.clone(), "name": "i" };
            let expected = seen.map(|key| doc! { "v": 2, "key": key, "name": "i" });
            assert_eq!(seen_index(&buckets(), &index), expected, "{stored}");
        }
    }

    #[test]
    fn an_index_that_carries_its_original_is_seen_as_that() {
        let original = doc! { "key": { "a": 1 }, "name": "i", "partialFilterExpression": { "a": { "$gt": 1 } } };
        let index =
            doc! { "v": 2, "key": { "control.min.a": 1, "control.max.a": 1 }, "originalSpec": original.clone() };
        assert_eq!(seen_index(&buckets(), &index), Some(original));
    }
}
