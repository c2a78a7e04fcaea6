//! What the oplog shows of the server that writes it.
//!
//! A source is upgraded in place while its oplog continues, and some entries have another meaning afterwards:
//!
//! | what | depends on | where it shows |
//! |---|---|---|
//! | are removals from full capped collections logged | the feature compatibility version | its document is in the oplog |
//! | does a `collMod` turn off `recordPreImages` | the exact release | 5.0: the format of each entry; else the next update |
//! | the order of new fields in `$v: 1` updates | the release | in the update itself ([`crate::diff::v1::detect_name_order`]) |
//! | are updates in a user's `applyOps` upserts | the release: not from 8.1 on | the feature compatibility version |

use headwater_model::CollectionUuid;
use headwater_model::server_version::series;

use crate::entry::{Entry, Op};
use crate::raw;
use crate::version::SourceVersion;

/// The feature compatibility version: the features that all members of a set support, whatever their release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Compatibility {
    /// 5 of 5.0
    pub major: u32,
    /// 0 of 5.0
    pub minor: u32,
}

impl Compatibility {
    /// The `_id` of its document in `admin.system.version`.
    pub const ID: &str = "featureCompatibilityVersion";

    /// The version in this document, if it is that one. While the version is being changed, up or down, `version` is
    /// the lower of both, and servers behave accordingly.
    pub fn of(document: &[u8]) -> Option<Compatibility> {
        let text = |name| raw::find(document, name).ok().flatten().and_then(|field| field.str());
        if text("_id") != Some(Self::ID) {
            return None;
        }
        let (major, minor) = series(text("version")?)?;
        Some(Compatibility { major, minor })
    }
}

/// What is known of the source at the last entry that was read.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// The version that the server reported. It may have been upgraded since.
    reported: SourceVersion,
    compatibility: Option<Compatibility>,
    /// [`Entry::since_5_0`] of the last entry.
    since_5_0: Option<bool>,
    pre_images: Option<(CollectionUuid, bool)>,
}

impl From<SourceVersion> for Source {
    fn from(version: SourceVersion) -> Self {
        Source {
            reported: version,
            compatibility: None,
            since_5_0: None,
            pre_images: None,
        }
    }
}

impl Source {
    /// The same source, with the compatibility that its data show.
    pub fn with_compatibility(self, compatibility: Option<Compatibility>) -> Self {
        Source { compatibility, ..self }
    }

    /// The feature compatibility version, once it is known.
    pub fn compatibility(&self) -> Option<Compatibility> {
        self.compatibility
    }

    /// Records what the entry shows.
    pub fn observe(&mut self, entry: &Entry<'_>) {
        self.since_5_0 = entry.since_5_0;
        if entry.ns == b"admin.system.version" && matches!(entry.op, Op::Insert | Op::Update) {
            self.compatibility = Compatibility::of(entry.o).or(self.compatibility);
        }
        self.pre_images = entry.collection.zip(self.shows_pre_images(entry));
    }

    /// Whether removals from a full capped collection are logged as deletes. With a feature compatibility below 5.0
    /// they are not, whatever the release, and the head has to trim by itself
    /// ([`crate::collection::Capped::overflow`]).
    pub fn logs_capped_overflow(&self) -> bool {
        self.has_features_of_5_0()
    }

    /// Whether updates are logged as deltas.
    pub fn has_deltas(&self) -> bool {
        self.has_features_of_5_0()
    }

    fn has_features_of_5_0(&self) -> bool {
        match self.compatibility {
            Some(compatibility) => compatibility.major >= 5,
            None => self.reported.logs_capped_overflow(),
        }
    }

    /// The lowest release that the source can have, given its reported version and its compatibility. If only the
    /// compatibility shows the release, the patch number is 0.
    pub fn at_least(&self) -> SourceVersion {
        let shown = self.compatibility.map(|shown| SourceVersion {
            major: shown.major,
            minor: shown.minor,
            patch: 0,
        });
        shown.map_or(self.reported, |shown| shown.max(self.reported))
    }

    /// The release that wrote the last entry, as far as can be known.
    pub fn version(&self) -> SourceVersion {
        let release = |major, minor| SourceVersion { major, minor, patch: 0 };
        let known = self.at_least();
        match self.since_5_0 {
            Some(true) if known.major < 5 => release(5, 0),
            // The source was downgraded. That is possible only if the compatibility allows it.
            Some(false) if known.major >= 5 && !self.logs_capped_overflow() => release(4, 4),
            _ => known,
        }
    }

    /// The collection of the last entry, and whether it has `recordPreImages`, if the entry shows that.
    pub fn pre_images(&self) -> Option<(CollectionUuid, bool)> {
        self.pre_images
    }

    fn shows_pre_images(&self, entry: &Entry<'_>) -> Option<bool> {
        if entry.op != Op::Update || entry.from_migrate {
            return None;
        }
        // Up to 5.0, a retryable `findAndModify` refers to a pre-image too.
        let is_for_a_retry = entry.txn_number.is_some() && self.compatibility.is_none_or(|known| known.major < 6);
        if entry.has_pre_image && is_for_a_retry {
            return None;
        }
        Some(entry.has_pre_image)
    }
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    fn source(reported: &str) -> Source {
        reported.parse::<SourceVersion>().unwrap().into()
    }

    fn after(source: Source, entry: Document) -> Source {
        let (mut source, bytes) = (source, entry.to_vec().unwrap());
        source.observe(&Entry::read(&bytes).unwrap());
        source
    }

    fn compatibility(document: Document) -> Document {
        let mut o = doc! { "_id": Compatibility::ID };
        o.extend(document);
        doc! { "op": "u", "ns": "admin.system.version", "o": o, "o2": { "_id": Compatibility::ID } }
    }

    #[test]
    fn capped_collections_log_what_falls_out_from_the_entry_that_ends_the_upgrade() {
        let old = source("4.4.2");
        assert!(!old.logs_capped_overflow());
        let begun = after(old, compatibility(doc! { "version": "4.4", "targetVersion": "5.0" }));
        assert!(!begun.logs_capped_overflow());
        let done = after(begun, compatibility(doc! { "version": "5.0" }));
        assert!(done.logs_capped_overflow());
        let back = doc! { "version": "4.4", "targetVersion": "4.4", "previousVersion": "5.0" };
        assert!(!after(done, compatibility(back)).logs_capped_overflow());
        let other = doc! { "op": "i", "ns": "admin.system.version", "o": { "_id": "authSchema", "currentVersion": 5 } };
        assert!(after(done, other).logs_capped_overflow());
        let low = Some(Compatibility { major: 4, minor: 4 });
        assert!(!source("5.0.4").with_compatibility(low).logs_capped_overflow());
    }

    #[test]
    fn the_release_shows_in_the_order_of_fields() {
        let entry = |fields: &[&str]| {
            let mut entry = doc! { "op": "n", "o": {} };
            entry.extend(fields.iter().map(|name| ((*name).to_owned(), 2i64.into())));
            entry
        };
        let low = Some(Compatibility { major: 4, minor: 4 });
        for (reported, fields, found) in [
            ("4.4.2", &["wall", "v"][..], "4.4.2"),
            ("4.4.2", &["v", "wall"], "5.0.0"),
            ("4.2.6", &["h", "v", "wall"], "4.4.0"),
            ("5.0.4", &["v", "wall"], "5.0.4"),
            ("5.0.4", &["wall", "v"], "4.4.0"),
            ("5.0.4", &[], "5.0.4"),
        ] {
            let seen = after(source(reported).with_compatibility(low), entry(fields));
            assert_eq!(seen.version().to_string(), found, "{reported} {fields:?}");
        }
        let six = source("4.4.2").with_compatibility(Some(Compatibility { major: 6, minor: 0 }));
        assert_eq!(six.version().to_string(), "6.0.0");
    }

    #[test]
    fn an_update_shows_whether_its_collection_records_pre_images() {
        let ui = bson::Binary {
            subtype: bson::spec::BinarySubtype::Uuid,
            bytes: vec![7; 16],
        };
        let update = |more: Document| {
            let mut entry = doc! { "op": "u", "ns": "a.b", "ui": ui.clone(), "o": { "_id": 1 }, "o2": { "_id": 1 } };
            entry.extend(more);
            entry
        };
        let image = doc! { "preImageOpTime": {} };
        let retried = doc! { "preImageOpTime": {}, "txnNumber": 1i64 };
        for (reported, more, shown) in [
            ("5.0", doc! {}, Some(false)),
            ("5.0", image, Some(true)),
            ("5.0", retried.clone(), None),
            ("6.0", retried, Some(true)),
            ("6.0", doc! { "fromMigrate": true }, None),
        ] {
            let compatibility = compatibility(doc! { "version": reported });
            let seen = after(after(source("5.0.4"), compatibility), update(more.clone()));
            let shown = shown.map(|shown| (CollectionUuid([7; 16]), shown));
            assert_eq!(seen.pre_images(), shown, "{reported} {more}");
        }
    }
}
