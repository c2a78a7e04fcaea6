//! Which keys a listing may skip; see [`Part`].
//!
//! A versioned bucket keeps a marker for each deleted object, and most of these lie among oplog slices, packs and images. This
//! module chooses the requests that avoid them, and a backend only answers these.

use futures::{StreamExt, TryStreamExt, stream};

use super::replica_set::LISTINGS;
use super::{REPLICA_SETS, images, oplog, saved_listing};
use crate::objects::{ObjectMeta, Part, StoreError};

/// Directories of a bucket that are listed at once: those of 1000 deployments then take a quarter of a minute on a distant one.
const LISTINGS_AT_ONCE: usize = 16;

/// What a listing has found in one directory.
pub struct Level {
    pub objects: Vec<ObjectMeta>,
    /// The directories that are still to be listed.
    pub below: Vec<String>,
}

/// The two ways in which a bucket lists.
#[async_trait::async_trait]
pub trait Lister: Sync {
    /// All objects with a prefix, sorted; with `start`, only those that sort after it.
    async fn all_levels(&self, prefix: &str, start: Option<&str>) -> Result<Vec<ObjectMeta>, StoreError>;
    /// What lies right in a directory.
    async fn one_level(&self, directory: &str) -> Result<Level, StoreError>;
}

/// Lists a part of the objects with a prefix.
pub async fn list(lister: &dyn Lister, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
    match part {
        Part::All => lister.all_levels(prefix, None).await,
        Part::After(start) => lister.all_levels(prefix, Some(start)).await,
        Part::Outline | Part::Live => descend(lister, prefix, part).await,
    }
}

async fn descend(lister: &dyn Lister, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
    let mut all = Vec::new();
    let mut directories = vec![prefix.to_owned()];
    while !directories.is_empty() {
        let levels = stream::iter(std::mem::take(&mut directories)).map(|directory| level(lister, directory, part));
        let mut levels = levels.buffered(LISTINGS_AT_ONCE);
        while let Some(level) = levels.try_next().await? {
            all.extend(level.objects);
            directories.extend(level.below);
        }
    }

    all.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(all)
}

/// How a directory relates to the oplogs.
enum Directory {
    /// It is that of a replica set.
    ReplicaSet,
    /// It is another one on the way to oplogs.
    AboveOplogs,
    /// It has the oplog of one incarnation.
    Oplog,
    Other,
}

impl Directory {
    fn of(prefix: &str) -> Directory {
        let words = prefix
            .strip_prefix(REPLICA_SETS)
            .map(|rest| Vec::from_iter(rest.split('/')));
        match words.as_deref() {
            None if prefix.is_empty() => Directory::AboveOplogs,
            Some([""] | [_, ""] | [_, _, oplog::NAME, ""]) => Directory::AboveOplogs,
            Some([_deployment, _set, ""]) => Directory::ReplicaSet,
            Some([_deployment, _set, oplog::NAME, _incarnation, ""]) => Directory::Oplog,
            _ => Directory::Other,
        }
    }
}

async fn level(lister: &dyn Lister, directory: String, part: Part<'_>) -> Result<Level, StoreError> {
    let objects = match Directory::of(&directory) {
        Directory::ReplicaSet if part == Part::Outline => return outline_of_replica_set(lister, &directory).await,
        Directory::ReplicaSet | Directory::AboveOplogs => return lister.one_level(&directory).await,
        Directory::Oplog => list_oplog(lister, &directory, part).await?,
        Directory::Other => lister.all_levels(&directory, None).await?,
    };
    Ok(Level {
        objects,
        below: Vec::new(),
    })
}

/// Manifests and segments sort after all slices, and their names show which slices were merged and deleted.
async fn list_oplog(lister: &dyn Lister, directory: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
    let merged = lister
        .all_levels(directory, Some(&oplog::after_all_slices(directory)))
        .await?;
    if merged.is_empty() {
        return lister.all_levels(directory, None).await;
    }
    if part == Part::Outline {
        return Ok(merged);
    }

    let start = oplog::before_live_slices(directory, merged.iter().map(|object| object.key.as_str()));
    lister.all_levels(directory, Some(&start)).await
}

/// The level of a replica set, with each saved listing in place of its directory.
async fn outline_of_replica_set(lister: &dyn Lister, prefix: &str) -> Result<Level, StoreError> {
    let mut level = lister.one_level(prefix).await?;
    let listings = format!("{prefix}{LISTINGS}/");
    if !level.below.contains(&listings) {
        return Ok(level);
    }

    // The images have a saved listing for each incarnation, so their directories are one level further down.
    let images = format!("{prefix}{}/", images::NAME);
    let incarnations = lister.one_level(&images).await?;
    level
        .below
        .retain(|directory| *directory != listings && *directory != images);
    level.below.extend(incarnations.below);
    level.objects.extend(incarnations.objects);

    let saved = lister.all_levels(&listings, None).await?;
    level.below.retain(|directory| {
        let key = saved_listing(prefix, directory);
        saved.iter().all(|object| object.key != key)
    });
    level.objects.extend(saved);
    Ok(level)
}

/// For an object in a *queue*: the directory of that queue, and the rank of the object in it. The objects of a queue sort
/// by their ranks, and are deleted in that order. The slices of an oplog are one, ranked by their seconds.
pub fn rank_in_queue(key: &str) -> Option<(&str, u32)> {
    oplog::second_of_slice(key)
}

/// A name that sorts before the objects of a queue from this rank on, and after all earlier ones.
pub fn queue_from(directory: &str, rank: u32) -> String {
    oplog::slices_from(directory, rank)
}
