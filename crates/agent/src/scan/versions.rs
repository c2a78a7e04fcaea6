//! Reads the feature compatibility version, and rebuilds `admin.system.version` for a login that may not read it.

use bson::{Bson, Document, RawDocumentBuf, doc, rawdoc};
use headwater_model::Ts;

use super::listing::Listing;
use crate::source::member::major_minor;
use crate::source::{Member, SourceError};

/// The schema of users and roles since MongoDB 3.0.
const AUTH_SCHEMA: i32 = 5;
/// Servers from this series on no longer record that schema.
const NO_AUTH_SCHEMA_SINCE: (u32, u32) = (8, 1);
/// A read that waits for a cluster time can be blocked by a prepared document, so it stops after this time.
pub(super) const BARRIER_TIMEOUT_MS: i64 = 10_000;

/// The feature compatibility version.
pub struct Compatibility {
    /// The version in force.
    pub version: String,
    /// Whether it is being changed at this moment.
    pub changing: bool,
}

/// Reads the feature compatibility version. The read sees everything up to `after`, unless waiting for that times out:
/// then it is repeated without waiting.
pub async fn compatibility(node: &Member, after: Option<Ts>) -> Result<Compatibility, SourceError> {
    let find = |after: Option<Ts>| {
        let mut concern = doc! { "level": "majority" };
        if let Some(ts) = after {
            concern.insert("afterClusterTime", bson::Timestamp::from(ts));
        }
        doc! {
            "find": "system.version", "filter": { "_id": "featureCompatibilityVersion" }, "limit": 1,
            "singleBatch": true, "readConcern": concern, "maxTimeMS": BARRIER_TIMEOUT_MS,
        }
    };

    let batch = match node.single_batch("admin", find(after)).await {
        Err(error) if error.is_time_limit() && after.is_some() => node.single_batch("admin", find(None)).await?,
        Err(error) if error.is_unauthorized() => vec![Bson::Document(from_parameter(node).await?)],
        other => other?,
    };

    let document = batch.first().and_then(Bson::as_document);
    let document = document.ok_or_else(|| SourceError::answer("there is no featureCompatibilityVersion"))?;
    let version = document.get_str("version").map_err(SourceError::answer)?.to_owned();
    Ok(Compatibility {
        version,
        changing: document.contains_key("targetVersion"),
    })
}

/// The document with the feature compatibility version. The server's parameter has the same fields.
async fn from_parameter(node: &Member) -> Result<Document, SourceError> {
    let reply = node
        .command("admin", doc! { "getParameter": 1, "featureCompatibilityVersion": 1 })
        .await?;
    let fields = reply
        .get_document("featureCompatibilityVersion")
        .map_err(SourceError::answer)?;

    let mut document = doc! { "_id": "featureCompatibilityVersion" };
    document.extend(fields.clone());
    Ok(document)
}

/// The documents of `admin.system.version` that a restore needs. The oplog keeps them current.
pub(super) async fn rebuild(node: &Member, listing: &Listing) -> Result<Vec<RawDocumentBuf>, SourceError> {
    let compatibility = RawDocumentBuf::try_from(&from_parameter(node).await?).map_err(SourceError::answer)?;
    let has_accounts = listing
        .collections
        .values()
        .any(|found| found.namespace.holds_accounts());
    let has_schema = has_accounts && major_minor(&node.version().await?) < NO_AUTH_SCHEMA_SINCE;
    let schema = has_schema.then(|| rawdoc! { "_id": "authSchema", "currentVersion": AUTH_SCHEMA });
    Ok(schema.into_iter().chain([compatibility]).collect())
}
