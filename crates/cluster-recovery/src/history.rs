//! The catalogs that a versioned bucket has had. They show when backups began to disappear.

use std::collections::BTreeSet;

use headwater_cluster::catalog::{CatalogEntry, Directories};
use headwater_model::DeploymentName;
use headwater_store::backend::bucket::{S3Bucket, Version};
use headwater_store::catalog::{self, CatalogName};
use headwater_store::layout;
use headwater_store::objects::StoreError;
use headwater_store::sealed::Keyring;
use jiff::Timestamp;
use serde::Serialize;

use crate::catalog::format::StoredCatalog;

/// A catalog as it was written.
#[derive(Debug, Serialize)]
pub struct PastCatalog {
    /// Its key.
    pub catalog: String,
    /// When it was written, by the clock of the bucket.
    pub written: Timestamp,
    /// When it was first deleted or overwritten. Daemons delete all but the newest [`catalog::KEPT`].
    pub removed: Option<Timestamp>,
    /// Deployments outside of the trash; `None` with a `problem`.
    pub deployments: Option<usize>,
    /// Their snapshots, of which that of a sharded cluster counts once; `None` with a `problem`.
    pub snapshots: Option<usize>,
    /// Why it cannot be read.
    pub problem: Option<String>,
}

/// The last `limit` catalogs that were written up to `until`, the newest first. A daemon writes a name once, so only its first
/// version counts.
pub async fn catalogs(
    bucket: &S3Bucket,
    keyring: &Keyring,
    until: Timestamp,
    limit: usize,
) -> Result<Vec<PastCatalog>, StoreError> {
    bucket.require_versions().await?;

    let mut listing = bucket.versions(layout::CATALOGS, until);
    let mut newest = Vec::new();
    while let Some(histories) = listing.next_page().await? {
        newest.extend(histories.into_values().filter_map(|history| {
            // A version without a size is a delete marker.
            let mut versions = history.into_iter().rev().skip_while(|version| version.size.is_none());
            let first = versions.next().filter(|first| first.last_modified <= until)?;
            let order = (first.last_modified, CatalogName::parse(&first.key)?);
            Some((order, first, versions.next().map(|next| next.last_modified)))
        }));
        newest.sort_by_key(|(order, ..)| std::cmp::Reverse(*order));
        newest.truncate(limit);
    }

    let mut found = Vec::new();
    for (_, version, removed) in newest {
        let counts = count_backups(&version, &bucket.read(&version).await?, keyring).await;
        let (deployments, snapshots) = counts.as_ref().ok().copied().unzip();
        found.push(PastCatalog {
            catalog: version.key,
            written: version.last_modified,
            removed,
            deployments,
            snapshots,
            problem: counts.err().map(|error| match error {
                StoreError::Damaged { detail, .. } => format!("a catalog is damaged: {detail}"),
                other => other.to_string(),
            }),
        });
    }
    Ok(found)
}

/// The numbers of deployments and of snapshots in a catalog, without the deployments in the trash.
async fn count_backups(version: &Version, bytes: &[u8], keyring: &Keyring) -> Result<(usize, usize), StoreError> {
    let StoredCatalog { plain, sealed } = catalog::open(&version.key, bytes)?;
    let mut pieces = plain.pieces;
    for (name, part) in sealed {
        let opened = part.open(&name, &*keyring.open(&name, &part.key).await?);
        pieces.extend(opened.map_err(|detail| StoreError::damaged(&version.key, detail))?);
    }

    let directories = Directories::of(&pieces);
    let is_listed = |directory: &DeploymentName| directories.in_trash(directory).is_none();
    let mut deployments = 0;
    let mut snapshots = BTreeSet::new();
    for piece in pieces.iter().filter(|piece| piece.deployment().is_some_and(is_listed)) {
        match piece {
            CatalogEntry::Deployment { .. } => deployments += 1,
            CatalogEntry::Snapshot { set, id, .. } => _ = snapshots.insert((set.deployment(), id)),
            _ => {}
        }
    }
    Ok((deployments, snapshots.len()))
}
