//! Decides whether this cluster may write a copy, and takes it over from a cluster that has ended.
//!
//! Three kinds of objects in the copy decide that:
//!
//! - The *claim* names the cluster whose copy it is.
//! - *Markers* are random, and the control state records them too. An unknown one reveals another writer with the same claim.
//! - The *fence* has the highest epoch of any writer, and stops former leaders. Its prefix is `""`, the root of the store.
//!
//! If the copy and the control state disagree, the copy is *disputed*, and is not written. A user can *reclaim* it, which
//! overrides that. Begin with `claim`, at the end of this file.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_cluster::catalog::CatalogEntry;
use headwater_cluster::codec::Version;
use headwater_cluster::history::{DisagreementKind, EPOCH_GAP, StoreName, describe};
use headwater_cluster::{Level, State};
use headwater_cluster_recovery::catalog::format::{Part, StoredCatalog};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::history::marking::Marking;
use headwater_model::{Epoch, Feature};
use headwater_store::fence::Fence;
use headwater_store::layout;
use headwater_store::markers::{self, KNOCK_ANSWERED_WITHIN};
use headwater_store::objects::{self, Objects, StoreError};
use headwater_store::{ownership, release};

use super::catalog::{claim_error, newest, unless_full};

/// Daemons whose first store was recovered end within five seconds, and their last requests within as many more.
const FENCED_WITHIN: Duration = Duration::from_secs(10);

/// What the claim and the catalog of a store allow.
#[derive(Debug, PartialEq, Eq)]
enum CopyStatus {
    /// It is this cluster's copy.
    Own,
    /// It is new, or only its claim was deleted.
    Unclaimed,
    /// It is the copy of the cluster from which this one was recovered.
    OfPredecessor,
    /// It is the copy of another cluster with the same deployments, such as one that was recovered from this one.
    OfRelative,
}

/// Whether a catalog has a deployment of this cluster.
fn is_related(state: &State, stored: &StoredCatalog) -> bool {
    let known = |directory| state.deployments.get(state.deployment_in(directory)?);
    let has_key = |(directory, part): (_, &Part)| {
        known(directory)
            .and_then(|known| known.key.as_ref())
            .is_some_and(|own| own.key == part.key.key)
    };
    let has_deployment = stored.plain.pieces.iter().any(|piece| match piece {
        CatalogEntry::Deployment { name, deployment } => {
            known(name).is_some_and(|own| own.created_ms == deployment.created_ms)
        }
        _ => false,
    });
    has_deployment || stored.sealed.iter().any(has_key)
}

/// Rejects a store in which backups would come to harm, or their loss would go unnoticed.
async fn inspect(objects: &dyn Objects, state: &State, had_backups: bool) -> Result<CopyStatus, StoreError> {
    release::check(objects, Level::OWN.0, &Version::OWN.to_string()).await?;
    let own = ownership::copy_of(&state.cluster);
    let stored = newest(objects).await?;
    let owner = ownership::owner(objects).await?;

    if stored.is_none() {
        if owner.is_none() && had_backups {
            return Err(claim_error(
                "the copy is empty, although it had backups: check its uri and its volume. To start it again, give it another name",
            ));
        }
        if has_backups(objects).await? {
            return Err(claim_error(
                "the store has backups but no readable catalog: give the copy an empty store",
            ));
        }
    }

    match (owner, stored) {
        (None, None) => Ok(CopyStatus::Unclaimed),
        // Only a copy has a fence of its own, so this is not a first store that has lost its claim.
        (None, Some(stored)) if stored.plain.cluster == state.cluster => match Fence::highest(objects, "").await? {
            Epoch(0) => Err(foreign_store_error()),
            _ => Ok(CopyStatus::Unclaimed),
        },
        (Some(owner), _) if owner == own => Ok(CopyStatus::Own),
        (Some(owner), Some(stored)) if is_related(state, &stored) => status_of_related(state, &owner, &stored),
        _ => Err(foreign_store_error()),
    }
}

async fn has_backups(objects: &dyn Objects) -> Result<bool, StoreError> {
    let listed = objects.list_part(layout::REPLICA_SETS, objects::Part::Outline).await?;
    Ok(!listed.is_empty())
}

/// Judges a store that has deployments of this cluster, and is the copy or the first store of another one.
fn status_of_related(state: &State, owner: &str, stored: &StoredCatalog) -> Result<CopyStatus, StoreError> {
    let is_copy = ownership::is_copy(owner);
    if is_copy && state.recoveries > stored.plain.recoveries {
        Ok(CopyStatus::OfPredecessor)
    } else if is_copy {
        Ok(CopyStatus::OfRelative)
    } else if stored.plain.recoveries > state.recoveries {
        Err(claim_error(&format!(
            "cluster {owner} was recovered from this copy, and has all its backups there. Leave that store as it is: \
             stop this cluster if the other one replaces it, or give this one another copy"
        )))
    } else {
        Err(foreign_store_error())
    }
}

fn foreign_store_error() -> StoreError {
    claim_error("the store is not a copy of this cluster: give the copy an empty store")
}

/// Whether another cluster writes to a copy. It is asked by a *knock*: an object in the store, which a writer answers with a
/// marker. A leader of release 0.3.0 answers no knock, so its transfers are watched.
pub async fn has_writer(ctx: &NodeContext, target: &CopyTarget) -> Result<bool, StoreError> {
    let objects = target.objects(&ctx.host).await?;
    if !markers::list(objects.as_ref()).await?.is_empty() {
        return markers::has_writer(objects.as_ref(), ctx.host.entropy.number(), KNOCK_ANSWERED_WITHIN).await;
    }

    let keys = async || {
        let listed = objects.list_part("", objects::Part::Live).await?;
        Ok::<_, StoreError>(BTreeSet::from_iter(listed.into_iter().map(|object| object.key)))
    };
    let before = keys().await?;
    tokio::time::sleep(target.interval + KNOCK_ANSWERED_WITHIN).await;
    Ok(!keys().await?.is_subset(&before))
}

/// Makes a clone of this cluster show itself, since it has the same claim and knows the same markers. A clone that runs answers
/// the knock with a new marker, which the next [`Marking::check`] finds to be unknown.
async fn knock_for_clones(ctx: &NodeContext, target: &CopyTarget) -> Result<(), StoreError> {
    has_writer(ctx, target).await.map(drop)
}

/// Records a disagreement with a copy, and returns it as the error that ends its writer.
pub(super) async fn dispute(ctx: &NodeContext, marking: &Marking, kind: DisagreementKind) -> StoreError {
    let state = ctx.control.state();
    if state.has(Feature::HistoryMarkers)
        && let Err(error) = marking.dispute(ctx, kind, Epoch::default()).await
    {
        return error;
    }
    claim_error(&describe(&state, marking.store(), kind))
}

/// Makes the copy this cluster's, with a new marker, or fails with the reason.
pub(super) async fn claim(ctx: &NodeContext, target: &CopyTarget, had_backups: bool) -> Result<Marking, StoreError> {
    let state = ctx.control.state();
    let objects = target.objects(&ctx.host).await?;
    let objects = objects.as_ref();
    let store = StoreName::Copy(target.name.clone());
    let own = ownership::copy_of(&state.cluster);
    let mut marking = Marking::new(store.clone());
    let is_reclaimed = state.history.is_reclaimed(&store);
    let is_disputed = state.history.disagreement(&store).is_some();

    let status = inspect(objects, &state, had_backups).await?;
    if !is_reclaimed {
        match status {
            CopyStatus::Unclaimed => ownership::write_owner(objects, &own).await?,
            CopyStatus::Own if !is_disputed && state.history.written(&store) > 0 => {
                knock_for_clones(ctx, target).await?
            }
            CopyStatus::Own => {}
            // Once the predecessor was seen writing, the copy is disputed, and a later silence is not taken for its end.
            CopyStatus::OfPredecessor if !is_disputed => {
                tokio::time::sleep(FENCED_WITHIN).await;
                if has_writer(ctx, target).await? {
                    return Err(dispute(ctx, &marking, DisagreementKind::OtherWriter).await);
                }
            }
            CopyStatus::OfPredecessor | CopyStatus::OfRelative => {
                return Err(dispute(ctx, &marking, DisagreementKind::OtherWriter).await);
            }
        }
    }

    if is_reclaimed || status == CopyStatus::OfPredecessor {
        ownership::take_over(objects, &own).await?;
        let epoch = Fence::highest(objects, "").await?.0.saturating_add(EPOCH_GAP);
        marking.accept(ctx, objects, Epoch(epoch)).await?;
    }

    let finding = marking.check(ctx, objects).await?;
    if let Some(kind) = finding.difference {
        return Err(dispute(ctx, &marking, kind).await);
    }
    marking.settle(ctx).await?;
    unless_full(marking.write(ctx, objects, &finding).await)?;
    Ok(marking)
}
