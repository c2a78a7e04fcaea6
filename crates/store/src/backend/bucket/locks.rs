//! Object locks of S3.
//!
//! The bucket's default retention locks each version as it is written, and the daemons' key cannot change that rule. A pack
//! is needed for longer than any such period, so its lock has to be extended.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use md5::{Digest, Md5};
use object_store::signer::{HeaderName, HeaderValue, Method, SignedUrlOptions};
use serde::Deserialize;

use super::s3::{S3Bucket, add_permission_hint};
use super::versions::{Version, VersionListing};
use crate::objects::StoreError;

/// Requests in flight. At 50 ms each, the packs of a TiB take seven minutes.
const AT_ONCE: usize = 8;

/// The default retention of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockRule {
    /// `compliance` or `governance`.
    pub mode: String,
    /// For how long a new version is locked.
    pub days: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    rule: Option<Rule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Rule {
    default_retention: DefaultRetention,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DefaultRetention {
    mode: String,
    #[serde(default)]
    days: u16,
    #[serde(default)]
    years: u16,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Retention {
    mode: String,
    retain_until_date: Timestamp,
}

impl S3Bucket {
    /// The bucket's default retention. [`StoreError::Refused`] if it has none.
    pub async fn lock_rule(&self) -> Result<LockRule, StoreError> {
        let rule = match self.get_xml::<Configuration>(None, &[("object-lock", "")]).await {
            Err(StoreError::NotFound(_)) => None,
            found => {
                found
                    .map_err(add_permission_hint("s3:GetBucketObjectLockConfiguration"))?
                    .rule
            }
        };
        let rule = rule.map(|rule| {
            let retention = rule.default_retention;
            LockRule {
                mode: retention.mode.to_lowercase(),
                days: u32::from(retention.days) + 365 * u32::from(retention.years),
            }
        });

        let detail = "the bucket does not lock new objects: enable object lock with a default retention there";
        rule.filter(|rule| rule.days > 0)
            .ok_or_else(|| StoreError::refused(&self.shown, detail))
    }

    /// Begins to lock everything that the store has at `now`, up to `until`. A wrong clock cannot lock for longer, since the
    /// service rejects its signatures.
    pub fn extend_locks(&self, mode: &str, now: Timestamp, until: Timestamp) -> Extension {
        Extension {
            listing: self.versions("", now),
            wanted: Retention {
                mode: mode.to_uppercase(),
                retain_until_date: until,
            },
            listed: Vec::new(),
        }
    }

    async fn extend_lock(&self, version: &Version, wanted: &Retention) -> Result<(), StoreError> {
        let query = [("retention", ""), ("versionId", version.version_id.as_str())];
        let key = &version.key;
        let until = wanted.retain_until_date;
        let rejection = match self.put_retention(key, query, &wanted.mode, until).await {
            Err(rejection @ StoreError::Refused { .. }) => rejection,
            outcome => return outcome,
        };

        // The version may be locked by an earlier rule, for longer or in the other mode.
        match self.get_xml::<Retention>(Some(key), &query).await {
            Ok(held) if held.retain_until_date >= until => Ok(()),
            Ok(held) if held.mode != wanted.mode => self.put_retention(key, query, &held.mode, until).await,
            _ => Err(rejection),
        }
    }

    async fn put_retention(
        &self,
        key: &str,
        query: [(&str, &str); 2],
        mode: &str,
        until: Timestamp,
    ) -> Result<(), StoreError> {
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{mode}</Mode>\
             <RetainUntilDate>{until}</RetainUntilDate></Retention>"
        );
        let checksum = HeaderValue::try_from(STANDARD.encode(Md5::digest(&body)))
            .map_err(|error| StoreError::refused(key, error))?;
        let options = SignedUrlOptions::new()
            .with_query(query)
            .with_signed_header(HeaderName::from_static("content-md5"), checksum);

        match self.send(Method::PUT, Some(key), &options, &body).await {
            // The version has expired since the listing. A scrub reports it if a backup needs it.
            Ok(_) | Err(StoreError::NotFound(_)) => Ok(()),
            Err(error) => Err(add_permission_hint("s3:PutObjectRetention")(error)),
        }
    }
}

/// One pass that extends the locks of a store.
pub struct Extension {
    listing: VersionListing,
    wanted: Retention,
    listed: Vec<Version>,
}

impl Extension {
    /// Extends the locks of one page of versions, and returns whether the pass is complete. After an error it can be called
    /// again.
    pub async fn step(&mut self) -> Result<bool, StoreError> {
        if self.listed.is_empty() {
            let Some(histories) = self.listing.next_page().await? else {
                return Ok(true);
            };
            let at = self.listing.at;
            // Lock all versions since the last deletion: if an intruder has overwritten an object, the daemon's version is an
            // earlier one.
            for history in histories.into_values() {
                let earlier = history.into_iter().filter(|version| version.last_modified <= at);
                self.listed.extend(earlier.take_while(|version| version.size.is_some()));
            }
        }

        let requests: Vec<_> = self
            .listed
            .iter()
            .map(|version| self.listing.bucket.extend_lock(version, &self.wanted))
            .collect();
        stream::iter(requests)
            .buffer_unordered(AT_ONCE)
            .try_collect::<()>()
            .await?;
        self.listed.clear();
        Ok(false)
    }
}
