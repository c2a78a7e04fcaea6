//! `collMod`, which differs by server version (`docs/internals/oplog.md`, "Versions").

use bytes::Bytes;

use super::fields::Fields;
use super::series::{MIXED_SCHEMA, change_bucketing};
use crate::raw::{self, BsonError, EMPTY_DOCUMENT, Element, kind};
use crate::version::SourceVersion;

/// Fields of the command that are known, but are not options of the collection.
const IGNORED_FIELDS: [&str; 13] = [
    MIXED_SCHEMA,
    "_removeLegacyTimeseriesBucketingParametersHaveChanged",
    "timeseriesBucketingParametersHaveChanged",
    "isTimeseriesNamespace",
    "recordIdsReplicated",
    "prepareConstraintValidationLevel",
    "collectionUUID",
    "dryRun",
    "usePowerOf2Sizes",
    "noPadding",
    "comment",
    "maxTimeMS",
    "writeConcern",
];

/// A collection's catalog entry after a `collMod`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Modified {
    /// The options.
    pub options: Bytes,
    /// The index specs, in their old order.
    pub indexes: Vec<Bytes>,
    /// Whether the command says that buckets may have values of different types in one field. The server keeps this
    /// beside the options.
    pub mixed_schema: bool,
    /// The fields of the command that this release does not know, and ignores.
    pub unknown: Vec<String>,
}

/// Applies the command `body` to options and indexes, as a server of this version does.
pub fn apply_coll_mod(
    version: SourceVersion,
    options: &[u8],
    indexes: &[Bytes],
    body: &[u8],
) -> Result<Modified, BsonError> {
    let mut indexes = indexes.to_vec();
    let mut after = Fields::of(options)?;

    match raw::find(body, "recordPreImages")? {
        Some(record) if record.is_true() => {
            after.set_element(record);
            after.remove("changeStreamPreAndPostImages");
        }
        None if !version.coll_mod_resets_pre_images() => {}
        _ => after.remove("recordPreImages"),
    }

    let mut unknown = Vec::new();
    for change in raw::elements(body).skip(1) {
        let change = change?;
        match change.name {
            b"index" => modify_index(&mut indexes, change.document().unwrap_or(&EMPTY_DOCUMENT))?,
            b"recordPreImages" => {}
            b"cappedSize" if version.rounds_capped_size() => {
                let size = change.number().unwrap_or(0).saturating_add(255) & !255;
                after.set("size", kind::INT64, size.to_le_bytes().to_vec());
            }
            _ => modify_option(&mut after, change, &mut unknown)?,
        }
    }

    let says_mixed = raw::find(body, MIXED_SCHEMA)?.is_some_and(|mixed| mixed.is_true());
    Ok(Modified {
        options: after.write()?,
        indexes,
        mixed_schema: says_mixed,
        unknown,
    })
}

/// The options with `recordPreImages` as an entry shows it ([`crate::source::Source::pre_images`]); `None` if they
/// agree already.
pub fn with_pre_images(options: &[u8], recorded: bool) -> Result<Option<Bytes>, BsonError> {
    const NAME: &str = "recordPreImages";
    if raw::find(options, NAME)?.is_some_and(|option| option.is_true()) == recorded {
        return Ok(None);
    }

    let mut after = Fields::of(options)?;
    if recorded {
        after.set(NAME, kind::BOOL, &[1][..])
    } else {
        after.remove(NAME)
    }
    after.write().map(Some)
}

/// Applies one field of the command to the options. Newer servers log internal fields too, such as `isTimeseriesNamespace`. Only
/// known options are kept, since a restore could not create a collection with any other.
fn modify_option<'a>(
    options: &mut Fields<'a>,
    change: Element<'a>,
    unknown: &mut Vec<String>,
) -> Result<(), BsonError> {
    match change.name {
        b"cappedSize" => options.set("size", change.kind, change.value),
        b"cappedMax" => options.set("max", change.kind, change.value),
        b"validator" | b"validationLevel" | b"validationAction" => {
            if change.name == b"validator" && change.value == EMPTY_DOCUMENT {
                options.remove("validator");
            } else {
                options.set_element(change);
            }
            // With any of these three options, the server also writes the defaults of the other two.
            for (name, text) in [("validationLevel", "strict"), ("validationAction", "error")] {
                if options.get(name).is_none() {
                    options.set(name, kind::STRING, bson_text(text));
                }
            }
        }
        b"changeStreamPreAndPostImages" => {
            let enabled = raw::find(change.document().unwrap_or(&EMPTY_DOCUMENT), "enabled")?;
            if enabled.is_some_and(|enabled| enabled.is_true()) {
                options.set_element(change);
                options.remove("recordPreImages");
            } else {
                options.remove("changeStreamPreAndPostImages");
            }
        }
        b"expireAfterSeconds" if change.str() == Some("off") => options.remove("expireAfterSeconds"),
        b"timeseries" => {
            let change = change.document().unwrap_or(&EMPTY_DOCUMENT);
            if let Some(series) = change_bucketing(options.get("timeseries"), change)? {
                options.set("timeseries", kind::DOCUMENT, series.to_vec());
            }
        }
        b"size" | b"max" | b"expireAfterSeconds" | b"viewOn" | b"pipeline" => options.set_element(change),
        name if name.starts_with(b"$") || IGNORED_FIELDS.iter().any(|known| known.as_bytes() == name) => {}
        name => unknown.push(String::from_utf8_lossy(name).into_owned()),
    }
    Ok(())
}

fn bson_text(text: &str) -> Vec<u8> {
    let mut value = (text.len() as u32 + 1).to_le_bytes().to_vec();
    value.extend_from_slice(text.as_bytes());
    value.push(0);
    value
}

fn modify_index(indexes: &mut [Bytes], change: &[u8]) -> Result<(), BsonError> {
    let name = raw::find(change, "name")?;
    let key = raw::find(change, "keyPattern")?;
    for spec in indexes {
        let is_target = match (name, key) {
            (Some(name), _) => raw::find(spec, "name")?.is_some_and(|own| own.value == name.value),
            (None, Some(key)) => raw::find(spec, "key")?.is_some_and(|own| own.value == key.value),
            (None, None) => false,
        };
        if is_target {
            let after = modified_index(spec, change)?;
            *spec = after;
        }
    }
    Ok(())
}

fn modified_index(spec: &[u8], change: &[u8]) -> Result<Bytes, BsonError> {
    let mut after = Fields::of(spec)?;
    for part in raw::elements(change) {
        let part = part?;
        match part.name {
            b"expireAfterSeconds" => after.set_element(part),
            b"hidden" if part.is_true() => after.set_element(part),
            b"hidden" => after.remove("hidden"),
            b"prepareUnique" if part.is_true() => after.set_element(part),
            b"prepareUnique" => after.remove("prepareUnique"),
            b"forceNonUnique" if part.is_true() => {
                after.remove("unique");
                after.remove("prepareUnique");
            }
            b"unique" => {
                after.set_element(part);
                after.remove("prepareUnique");
            }
            _ => {}
        }
    }
    after.write()
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    /// Options before, `collMod`, and options after, as four servers from 4.4.2 to 6.0.27 showed them.
    fn validation() -> Vec<(Document, Document, Document)> {
        vec![
            (
                doc! {},
                doc! { "validationLevel": "moderate" },
                doc! { "validationLevel": "moderate", "validationAction": "error" },
            ),
            (
                doc! {},
                doc! { "validationAction": "warn" },
                doc! { "validationAction": "warn", "validationLevel": "strict" },
            ),
            (
                doc! { "validationLevel": "off", "validationAction": "error" },
                doc! { "validator": {} },
                doc! { "validationLevel": "off", "validationAction": "error" },
            ),
            (
                doc! { "validator": { "a": 1 } },
                doc! { "validationLevel": "moderate" },
                doc! { "validator": { "a": 1 }, "validationLevel": "moderate", "validationAction": "error" },
            ),
            (
                doc! { "validator": { "a": 1 } },
                doc! { "validator": {}, "validationLevel": "moderate" },
                doc! { "validationLevel": "moderate", "validationAction": "error" },
            ),
        ]
    }

    #[test]
    fn any_change_of_validation_writes_the_defaults_of_the_rest() {
        for (before, change, after) in validation() {
            assert_eq!(
                sorted(changed("6.0.5", &before, &change)),
                sorted(after),
                "{before} after {change}"
            );
        }
    }

    /// The options after a `collMod` on a server of this version.
    fn changed(version: &str, before: &Document, change: &Document) -> Document {
        let mut body = doc! { "collMod": "c" };
        body.extend(change.clone());
        let bytes = |document: &Document| document.to_vec().unwrap();
        let modified = apply_coll_mod(version.parse().unwrap(), &bytes(before), &[], &bytes(&body)).unwrap();
        Document::from_reader(&*modified.options).unwrap()
    }

    #[test]
    fn an_index_becomes_unique_and_ceases_to_be_so() {
        let index = |more: Document| {
            let mut index = doc! { "v": 2, "key": { "a": 1 }, "name": "a_1" };
            index.extend(more);
            index
        };
        for (before, change, after) in [
            (doc! {}, doc! { "prepareUnique": true }, doc! { "prepareUnique": true }),
            (doc! { "prepareUnique": true }, doc! { "prepareUnique": false }, doc! {}),
            (
                doc! { "prepareUnique": true },
                doc! { "unique": true },
                doc! { "unique": true },
            ),
            (doc! { "unique": true }, doc! { "forceNonUnique": true }, doc! {}),
            (
                doc! { "unique": true },
                doc! { "hidden": true },
                doc! { "unique": true, "hidden": true },
            ),
            (doc! { "hidden": true }, doc! { "hidden": false }, doc! {}),
            (
                doc! { "expireAfterSeconds": 1 },
                doc! { "expireAfterSeconds": 2 },
                doc! { "expireAfterSeconds": 2 },
            ),
        ] {
            let mut named = doc! { "name": "a_1" };
            named.extend(change.clone());
            let body = doc! { "collMod": "c", "index": named }.to_vec().unwrap();
            let indexes = [Bytes::from(index(before.clone()).to_vec().unwrap())];
            let modified = apply_coll_mod("6.0.27".parse().unwrap(), &EMPTY_DOCUMENT, &indexes, &body).unwrap();
            let found = Document::from_reader(&*modified.indexes[0]).unwrap();
            assert_eq!(found, index(after), "{before} after {change}");
        }
    }

    fn sorted(document: Document) -> std::collections::BTreeMap<String, bson::Bson> {
        document.into_iter().collect()
    }

    #[test]
    fn what_an_update_shows_of_pre_images_comes_into_the_options() {
        let bytes = |document: Document| document.to_vec().unwrap();
        let (on, off) = (doc! { "recordPreImages": true }, doc! {});
        for (before, recorded, after) in [
            (&on, false, Some(&off)),
            (&off, true, Some(&on)),
            (&on, true, None),
            (&off, false, None),
        ] {
            let found = with_pre_images(&bytes(before.clone()), recorded).unwrap();
            assert_eq!(
                found.as_deref(),
                after.map(|after| bytes(after.clone())).as_deref(),
                "{before} {recorded}"
            );
        }
    }

    #[test]
    fn a_collection_has_one_kind_of_pre_images_at_the_most() {
        let old = doc! { "recordPreImages": true };
        let new = doc! { "changeStreamPreAndPostImages": { "enabled": true } };
        for version in ["6.0.5", "6.0.27"] {
            assert_eq!(changed(version, &old, &new), new, "{version}");
            assert_eq!(changed(version, &new, &old), old, "{version}");
        }
    }
}
