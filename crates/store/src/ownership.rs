//! Which cluster a store belongs to: one record, `cluster`, with the name of the cluster that keeps its backups there.
//!
//! That record is the *claim*. Besides a plain name, it can be one of the texts of [`moved_to`], [`moving_from`] and [`copy_of`].
//! These equal no cluster's name, so no daemon takes such a store for its own.
//!
//! Two clusters in one store would each take the other's oplog for their own. A new cluster claims its store first, and
//! every node checks the claim before it works there, so that a wrong address is reported and nothing is written to it.
//!
//! Oplog slices and sync slices can be moved away from a store that goes on to hold everything else. A record
//! `left-oplog` or `left-sync` then says where they went, so that a daemon with outdated settings does not write them
//! here.
//!
//! The claim is the oldest object of a store and never changes, so a lifecycle rule that deletes old objects takes it
//! first. The catalogs then show the owner ([`reclaim`]): they are written only where a claim or an older catalog names
//! the same cluster, never into an empty directory where the volume is not mounted.

use serde::Deserialize;

use crate::catalog;
use crate::json_record;
use crate::layout::{self, CLAIM, REPLICA_SETS};
use crate::objects::{Objects, Part, StoreError, put_unless_same};
use crate::revisions;

const CLAIM_KIND: &str = "cluster";
const MOVED_PART_KIND: &str = "left";

const LIFECYCLE_ADVICE: &str =
    "check whether a lifecycle rule deletes old objects there. Backups need every object, however old";

/// The cluster that the store belongs to; `None` if it has no claim.
pub async fn owner(objects: &dyn Objects) -> Result<Option<String>, StoreError> {
    let bytes = revisions::read(objects, CLAIM).await?;
    bytes
        .map(|bytes| json_record::open(CLAIM_KIND, CLAIM, &bytes))
        .transpose()
}

/// Claims the store for `cluster`; repeating it is harmless. [`StoreError::Refused`] if it belongs to another one.
pub async fn write_owner(objects: &dyn Objects, cluster: &str) -> Result<(), StoreError> {
    let record = json_record::seal(CLAIM_KIND, &cluster)?;
    objects.put_new(CLAIM, record).await?;
    require_owner(objects, cluster).await
}

/// Claims the store for `cluster` although it belongs to another one: for a cluster that is recovered from it. Daemons
/// of the former cluster find that the store is no longer theirs.
pub async fn take_over(objects: &dyn Objects, cluster: &str) -> Result<(), StoreError> {
    revisions::write(objects, CLAIM, json_record::seal(CLAIM_KIND, &cluster)?).await?;
    require_owner(objects, cluster).await
}

async fn require_owner(objects: &dyn Objects, cluster: &str) -> Result<(), StoreError> {
    match owner(objects).await? {
        Some(owner) if owner == cluster => Ok(()),
        owner => Err(other_owner_error(owner.as_deref().unwrap_or_default())),
    }
}

/// What the other objects of a store show of its owner when the claim is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterTraces {
    /// No backups: the volume is not mounted, the address is wrong, or the store is new.
    None,
    /// The newest readable catalog belongs to this cluster.
    Of(String),
    /// There are backups, but no readable catalog.
    Unknown,
}

/// The one field of a catalog that is needed here.
#[derive(Deserialize)]
struct CatalogOwner {
    cluster: String,
}

/// Looks for the owner of a store without a claim.
pub async fn traces(objects: &dyn Objects) -> Result<ClusterTraces, StoreError> {
    for name in catalog::list(objects).await? {
        match catalog::read::<CatalogOwner>(objects, name).await {
            Ok(CatalogOwner { cluster }) => return Ok(ClusterTraces::Of(cluster)),
            Err(StoreError::Damaged { .. } | StoreError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }

    if objects.list_part(REPLICA_SETS, Part::Outline).await?.is_empty() {
        Ok(ClusterTraces::None)
    } else {
        Ok(ClusterTraces::Unknown)
    }
}

/// Writes a missing claim again if the newest readable catalog belongs to `cluster`. Returns what the store shows of
/// its owner.
pub async fn reclaim(objects: &dyn Objects, cluster: &str) -> Result<ClusterTraces, StoreError> {
    let found = traces(objects).await?;
    if found == ClusterTraces::Of(cluster.to_owned()) {
        restore_claim(objects, cluster).await?;
    }
    Ok(found)
}

async fn restore_claim(objects: &dyn Objects, cluster: &str) -> Result<(), StoreError> {
    write_owner(objects, cluster).await?;
    tracing::warn!(
        cluster,
        "the object `{CLAIM}`, which names the cluster that owns the store, was missing, and this daemon has written \
         it again: {LIFECYCLE_ADVICE}"
    );
    Ok(())
}

/// The error for a store that holds backups but neither a claim nor a readable catalog.
pub fn lost_claim_error() -> StoreError {
    StoreError::refused(
        CLAIM,
        "the store has backups, but the object that names their cluster is gone, and there is no catalog either: a lifecycle \
         rule may have deleted old objects. If this is the right store, remove that rule, and start a new cluster from the \
         remaining backups: `headwater cluster recover --store URI --dir DIR` with an empty directory. \
         If not, give the daemon the store that it had",
    )
}

/// Like [`lost_claim_error`], for a store of oplog or sync slices only, which never has a catalog.
pub fn lost_separate_claim_error() -> StoreError {
    StoreError::refused(
        CLAIM,
        "the store has backups, but the object that names their cluster is gone: a lifecycle rule may have deleted old \
         objects. If this is the right store, remove that rule, and copy the object `cluster` there from the store of the \
         snapshots. If not, give the daemon the store that it had",
    )
}

/// Writes the missing claim of a store of oplog or sync slices again if backups are there. Only for a store that
/// belonged to `cluster` when this process checked it before.
pub async fn renew_separate_claim(objects: &dyn Objects, cluster: &str) -> Result<(), StoreError> {
    if owner(objects).await?.is_none() && traces(objects).await? == ClusterTraces::Unknown {
        restore_claim(objects, cluster).await?;
    }
    Ok(())
}

/// The error for a node that would start a new cluster in the store of a lost one.
pub fn abandoned_store_error(cluster: &str) -> StoreError {
    StoreError::refused(
        CLAIM,
        format!(
            "the store has backups of cluster {cluster}, although the object that names their cluster is gone: \
             recover them with `headwater cluster recover --store URI --dir DIR`, or give this cluster a store of its own"
        ),
    )
}

/// The claim on a store whose objects are being moved elsewhere, or were.
pub fn moved_to(cluster: &str, destination: &str) -> String {
    format!("{cluster} (moved to {destination})")
}

/// The claim on a store that is the target of a move.
pub fn moving_from(cluster: &str) -> String {
    format!("{cluster} (being moved here)")
}

/// The claim on a second copy. It names no cluster that exists, so only a recovery takes the store over.
pub fn copy_of(cluster: &str) -> String {
    format!("second-copy-of-{cluster}")
}

/// Whether a claim is that of a second copy.
pub fn is_copy(claim: &str) -> bool {
    claim.starts_with(&copy_of(""))
}

/// The cluster in a claim, without the remark about a move.
pub fn cluster_of(claim: &str) -> &str {
    claim.split_once(" (").map_or(claim, |(cluster, _)| cluster)
}

/// Records that a part, `oplog` or `sync`, is stored at `to` from now on.
pub async fn mark_moved(objects: &dyn Objects, part: &str, to: &str) -> Result<(), StoreError> {
    put_unless_same(
        objects,
        &layout::moved_part(part),
        json_record::seal(MOVED_PART_KIND, &to)?,
    )
    .await
}

/// Where a part was moved, if it is no longer stored here.
pub async fn moved_away(objects: &dyn Objects, part: &str) -> Result<Option<String>, StoreError> {
    let key = layout::moved_part(part);
    match objects.get(&key).await {
        Err(StoreError::NotFound(_)) => Ok(None),
        read => json_record::open(MOVED_PART_KIND, &key, &read?).map(Some),
    }
}

/// Records that the part is stored here again.
pub async fn reclaim_part(objects: &dyn Objects, part: &str) -> Result<(), StoreError> {
    objects.delete(&layout::moved_part(part)).await
}

/// The error for a store that belongs to another cluster, or that is not in use.
pub fn other_owner_error(owner: &str) -> StoreError {
    if is_copy(owner) {
        let detail = "the store is a second copy: read it with --store, or make it a primary store with `headwater \
                      cluster recover --store URI --dir DIR`";
        return StoreError::refused(CLAIM, detail);
    }

    let is_part_of_move = cluster_of(owner) != owner;
    if is_part_of_move {
        return StoreError::refused(
            CLAIM,
            format!(
                "it is not in use: cluster {owner}. See `headwater store move --help`, and give the daemons the other store"
            ),
        );
    }

    StoreError::refused(
        CLAIM,
        format!(
            "the store belongs to another cluster, {owner}, not to this one: join that cluster, or give this one a \
             store of its own"
        ),
    )
}

/// The error for a node that would start a new cluster in a store with this claim, as it does after the loss of its directory.
pub fn taken_store_error(owner: &str) -> StoreError {
    if is_copy(owner) || cluster_of(owner) != owner {
        return other_owner_error(owner);
    }

    StoreError::refused(
        CLAIM,
        format!(
            "the store belongs to another cluster, {owner}, and this node's directory is new. If that cluster has lost its \
             machines or directories, continue its backups with `headwater cluster recover --store URI --dir DIR`, and start \
             this process again. If it still runs, join it, or give this one a store of its own"
        ),
    )
}

/// The error for an empty store, given to the founder that claimed a store before: this one was emptied, or it is another one.
pub fn emptied_store_error(cluster: &str) -> StoreError {
    StoreError::refused(
        CLAIM,
        format!(
            "the store is empty, though cluster {cluster} has used a store before; nothing was written to the empty one. If \
             it is not mounted, mount it. If it is a different store, configure the previous one, or move the backups here with \
             `headwater store move --store OLD_URI --to NEW_URI`. For a new backup in this store, pass another --dir"
        ),
    )
}

/// The error for a node that was given an empty store although its cluster has one already.
pub fn unclaimed_store_error(cluster: &str) -> StoreError {
    StoreError::refused(
        CLAIM,
        format!(
            "the store is empty, but cluster {cluster} already has another one: pass the same --store to all its nodes"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::MemoryObjects;

    #[tokio::test]
    async fn a_store_belongs_to_the_first_cluster_that_claims_it() {
        let objects = MemoryObjects::default();
        assert_eq!(owner(&objects).await.unwrap(), None);
        write_owner(&objects, "a").await.unwrap();
        write_owner(&objects, "a").await.unwrap();
        let refused = write_owner(&objects, "b").await.unwrap_err();
        assert!(refused.to_string().contains("another cluster, a,"), "{refused}");
        assert_eq!(owner(&objects).await.unwrap().as_deref(), Some("a"));
    }

    #[tokio::test]
    async fn a_store_that_is_being_moved_is_refused() {
        let objects = MemoryObjects::default();
        write_owner(&objects, "a").await.unwrap();
        for now in [moved_to("a", "file:/b"), moving_from("a")] {
            assert_eq!(cluster_of(&now), "a");
            take_over(&objects, &now).await.unwrap();
            let refused = write_owner(&objects, "a").await.unwrap_err();
            assert!(refused.to_string().contains("not in use"), "{refused}");
        }
        assert_eq!(cluster_of("a"), "a");
    }

    #[tokio::test]
    async fn a_part_that_left_is_not_looked_for_here_until_it_comes_back() {
        let objects = MemoryObjects::default();
        mark_moved(&objects, "oplog", "file:/b").await.unwrap();
        assert_eq!(moved_away(&objects, "oplog").await.unwrap().as_deref(), Some("file:/b"));
        assert_eq!(moved_away(&objects, "sync").await.unwrap(), None);
        reclaim_part(&objects, "oplog").await.unwrap();
        assert!(objects.contents().is_empty());
    }

    #[tokio::test]
    async fn a_recovery_takes_a_store_over_and_the_former_cluster_is_refused() {
        let objects = MemoryObjects::default();
        write_owner(&objects, "a").await.unwrap();
        take_over(&objects, "b").await.unwrap();
        take_over(&objects, "b").await.unwrap();
        assert_eq!(owner(&objects).await.unwrap().as_deref(), Some("b"));
        assert!(write_owner(&objects, "a").await.is_err());
    }

    #[tokio::test]
    async fn the_claim_of_a_store_without_catalogs_is_written_again_where_backups_are() {
        let objects = MemoryObjects::default();
        renew_separate_claim(&objects, "a").await.unwrap();
        assert_eq!(owner(&objects).await.unwrap(), None, "nothing may be mounted there");
        objects.put_new("rs/shop/rs0/x", "x".into()).await.unwrap();
        renew_separate_claim(&objects, "a").await.unwrap();
        renew_separate_claim(&objects, "b").await.unwrap();
        assert_eq!(owner(&objects).await.unwrap().as_deref(), Some("a"));
    }

    async fn write_catalog(objects: &MemoryObjects, index: u64, cluster: &str) {
        let name = catalog::CatalogName { recoveries: 0, index };
        let says = serde_json::json!({ "cluster": cluster, "pieces": [] });
        catalog::write(objects, name, &says).await.unwrap();
    }

    #[tokio::test]
    async fn a_claim_that_is_gone_is_written_again_only_where_the_newest_catalog_is_the_clusters() {
        let objects = MemoryObjects::default();
        assert_eq!(reclaim(&objects, "a").await.unwrap(), ClusterTraces::None);
        objects.put_new("rs/shop/rs0/x", "x".into()).await.unwrap();
        assert_eq!(reclaim(&objects, "a").await.unwrap(), ClusterTraces::Unknown);
        write_catalog(&objects, 1, "a").await;
        write_catalog(&objects, 2, "b").await;
        assert_eq!(reclaim(&objects, "a").await.unwrap(), ClusterTraces::Of("b".to_owned()));
        assert_eq!(owner(&objects).await.unwrap(), None);
        write_catalog(&objects, 3, "a").await;
        assert_eq!(reclaim(&objects, "a").await.unwrap(), ClusterTraces::Of("a".to_owned()));
        assert_eq!(owner(&objects).await.unwrap().as_deref(), Some("a"));
    }
}
