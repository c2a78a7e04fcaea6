//! Copies a versioned bucket as it was at a point in time into an empty store, for `store copy`.
//!
//! Write order: a claim that names the time, the objects, the final claim. The same command continues an interrupted copy, and
//! one for another time is rejected, since it would keep objects of equal length. The final claim names no cluster that
//! exists: the state of a surviving daemon is newer than the copy, so only a recovery may take it over.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_protocol::error::RequestErrorKind;

use super::{MoveError, Outcome, conflict, is_unused, with_progress};
use crate::backend::open::{Access, StoreUris, open};
use crate::migration::CopyPlan;
use crate::objects::{Objects, StoreError};
use crate::ownership;

const FIND_TIME: &str = "`headwater store history --store URI` helps to find the time";

/// A copy that was found possible.
pub struct PastCopy {
    from: Arc<dyn Objects>,
    to: Arc<dyn Objects>,
    /// The claim on the new store until it is complete.
    interim_claim: String,
}

impl PastCopy {
    /// Opens the stores, and checks that the new one is empty or has a part of this same copy.
    pub async fn inspect(host: &Host, uris: &StoreUris, target: &StoreUri) -> Outcome<PastCopy> {
        let Some(at) = uris.blocks.as_of() else {
            let message = format!("the URI of {} has no time: add asOf=TIME to it", uris.blocks);
            return Err(MoveError::Rejected(RequestErrorKind::Invalid, message, Some(FIND_TIME)));
        };

        let from = open(uris, Access::Read, host).await?;
        from.require_not_moved(uris).await?;
        let Some(claim) = ownership::owner(from.objects.as_ref()).await? else {
            let message = format!("no cluster kept its backups in {} at {at}", uris.blocks);
            return Err(MoveError::Rejected(
                RequestErrorKind::NotFound,
                message,
                Some(FIND_TIME),
            ));
        };

        let interim_claim = format!("{} (being copied here as of {at})", ownership::cluster_of(&claim));
        let to = open(&StoreUris::one(target.clone()), Access::Write, host)
            .await?
            .objects;
        let is_resumed = ownership::owner(to.as_ref()).await?.as_ref() == Some(&interim_claim);
        if !is_resumed && !is_unused(&to.list("").await?) {
            return Err(conflict(
                format!("{target} is not empty"),
                Some("choose an empty store"),
            ));
        }

        Ok(PastCopy {
            from: from.objects,
            to,
            interim_claim,
        })
    }

    /// What is still to be copied.
    pub async fn plan(&self) -> Outcome<CopyPlan> {
        Ok(CopyPlan::plan(&self.from.list("").await?, &self.to.list("").await?))
    }

    /// Copies it.
    pub async fn carry_out(&self, plan: &CopyPlan) -> Outcome {
        let to = self.to.as_ref();
        let done = AtomicU64::new(0);
        ownership::write_owner(to, &self.interim_claim).await?;
        with_progress(plan.carry_out(self.from.as_ref(), to, &done), &done, plan.bytes()).await?;

        // A lifecycle rule may have removed a version since the listing.
        if let Some(key) = self.plan().await?.first_change() {
            return Err(StoreError::NotFound(key.to_owned()).into());
        }
        let final_claim = format!("copy-of-{}", ownership::cluster_of(&self.interim_claim));
        Ok(ownership::take_over(to, &final_claim).await?)
    }
}
