//! Moves the backups of a cluster to other stores, for `store move`. `crate::migration` decides which objects
//! to copy; this module has the order of the steps, after each of which the process may crash:
//!
//! 1. claim the new stores as being moved to; they must be empty
//! 2. copy in rounds, while the daemons work
//! 3. claim the old stores as moved, that of blocks last: their daemons end by themselves within seconds
//! 4. copy in rounds until nothing changes any more
//! 5. record which part left its old store, and which store holds it now
//! 6. claim the new stores for the cluster. Last comes the new store of blocks, or the old one if it still holds another part
//!
//! The same command continues after a crash or an error. The claims on the old and the new store of blocks show how far the
//! move was: the old one names these new stores from step 3 on, and step 6 ends with the last claim. In between no daemon can
//! start with either, so every step can be repeated.
//!
//! [`Move::inspect`] finds out from the claims whether the move may begin or continue. [`Move::copy_beside`] does steps 1 and 2,
//! and [`Move::finish`] the others.
//!
//! A *part* is the oplog slices or the sync slices, each of which can have a store of its own. `crate::ownership` explains
//! claims.

mod past;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headwater_host::{Host, errln};
use headwater_model::StoreUri;
use headwater_protocol::error::RequestErrorKind;
use tokio::time::Instant;

use crate::backend::open;
use crate::backend::open::{OpenedStores, StoreUris};
use crate::layout;
use crate::migration::CopyPlan;
use crate::objects::{ObjectMeta, Objects, Part, StoreError};
use crate::ownership;

pub use past::PastCopy;

/// Copying beside the daemons ends after a round that copied no more than this, or after so many rounds.
const SMALL_ROUND_BYTES: u64 = 32 << 20;
const ROUNDS_MAX: usize = 6;
/// Nothing may change in the old stores for so long. Daemons check every five seconds whether the store is still theirs.
const QUIET: Duration = Duration::from_secs(12);
/// How long daemons may take to end.
const PATIENCE: Duration = Duration::from_secs(120);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// A move that was found possible.
pub struct Move {
    from: MoveEndpoint,
    to: MoveEndpoint,
    /// The cluster whose backups move.
    pub cluster: String,
    /// Whether the old stores are claimed as moved already.
    is_source_retired: bool,
    /// Whether they are claimed as moved to these new stores: this same move was begun before, and may have reached any later
    /// step.
    is_resumed: bool,
}

/// The old or the new stores. One store can be among both, if it keeps some of its objects.
struct MoveEndpoint {
    uris: StoreUris,
    opened: OpenedStores,
}

impl MoveEndpoint {
    async fn open(uris: StoreUris, host: &Host) -> Outcome<MoveEndpoint> {
        let opened = open::open(&uris, open::Access::Write, host).await?;
        Ok(MoveEndpoint { uris, opened })
    }

    fn has(&self, uri: &StoreUri) -> bool {
        self.opened.stores.iter().any(|(own, _)| own == uri)
    }

    /// Claims every store, `last` after all others: its claim proves that theirs were written.
    async fn claim_all(&self, claim: &str, last: &StoreUri) -> Outcome {
        let others = self.opened.stores.iter().filter(|(uri, _)| uri != last);
        for objects in others.map(|(_, objects)| objects).chain([self.opened.at(last)]) {
            ownership::take_over(objects.as_ref(), claim).await?;
        }
        Ok(())
    }
}

/// Why a move cannot begin or go on.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// A store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stores are not in a state that allows it: what is wrong, and the fix.
    #[error("{1}")]
    Rejected(RequestErrorKind, String, Option<&'static str>),
}

type Outcome<T = ()> = Result<T, MoveError>;

/// Whether a store has nothing but what an interrupted probe has left, or could not delete.
fn is_unused(listed: &[ObjectMeta]) -> bool {
    listed.iter().all(|object| layout::is_probe(&object.key))
}

fn conflict(message: String, help: Option<&'static str>) -> MoveError {
    MoveError::Rejected(RequestErrorKind::Conflict, message, help)
}

impl Move {
    /// Opens all stores and checks whether the move is possible.
    pub async fn inspect(host: &Host, from: StoreUris, to: StoreUris) -> Outcome<Move> {
        if from == to {
            let message = "the old and the new store are the same";
            let help = "specify the new store: --to URI, --to-oplog URI, --to-sync URI";
            return Err(MoveError::Rejected(
                RequestErrorKind::Invalid,
                message.to_owned(),
                Some(help),
            ));
        }

        Move::between(
            MoveEndpoint::open(from, host).await?,
            MoveEndpoint::open(to, host).await?,
        )
        .await
    }

    async fn between(from: MoveEndpoint, to: MoveEndpoint) -> Outcome<Move> {
        let claimed = ownership::owner(from.opened.objects.as_ref()).await?;
        let Some(claimed) = claimed else {
            let message = format!("no cluster keeps its backups in {}", from.uris.blocks);
            let help = "pass the same --store and settings file that the daemons use";
            return Err(MoveError::Rejected(RequestErrorKind::NotFound, message, Some(help)));
        };

        let cluster = ownership::cluster_of(&claimed).to_owned();
        let mut found = Move {
            from,
            to,
            is_source_retired: claimed != cluster,
            is_resumed: false,
            cluster,
        };
        found.is_resumed = claimed == found.moved_claim();

        found.require_not_moved().await?;
        found.require_unfinished().await?;
        found.require_empty().await?;
        Ok(found)
    }

    fn all_parts(&self) -> impl Iterator<Item = (&'static str, &StoreUri, &StoreUri)> {
        let both = self.from.uris.parts().into_iter().zip(self.to.uris.parts());
        both.map(|((part, from), (_, to))| (part, from, to))
    }

    /// The parts that move, each with its old and its new store.
    fn moving_parts(&self) -> impl Iterator<Item = (&'static str, &StoreUri, &StoreUri)> {
        self.all_parts().filter(|(_, from, to)| from != to)
    }

    /// The claim on the old stores from step 3 on.
    fn moved_claim(&self) -> String {
        let new: BTreeSet<String> = self.to.opened.stores.iter().map(|(uri, _)| uri.to_string()).collect();
        ownership::moved_to(&self.cluster, &Vec::from_iter(new).join(" and "))
    }

    /// Whether the old store has the record that this same move brought the part to its new store.
    async fn has_left(&self, part: &str, from: &StoreUri, to: &StoreUri) -> Outcome<bool> {
        let left = ownership::moved_away(self.from.opened.at(from).as_ref(), part).await;
        Ok(self.is_resumed && left? == Some(to.to_string()))
    }

    /// Checks that the old stores hold all parts except those that this same move has taken away.
    async fn require_not_moved(&self) -> Outcome {
        let checked = self.from.opened.require_not_moved(&self.from.uris).await;
        let mut is_all_accounted_for = true;
        for (part, from, to) in self.all_parts() {
            let left = ownership::moved_away(self.from.opened.at(from).as_ref(), part).await;
            let stays = left?.is_none();
            is_all_accounted_for &= stays || (from != to && self.has_left(part, from, to).await?);
        }

        if self.is_resumed && is_all_accounted_for {
            return Ok(());
        }
        checked.map_err(MoveError::Store)
    }

    /// Refuses to repeat a finished move: daemons may have written to the new stores since.
    async fn require_unfinished(&self) -> Outcome {
        let blocks = self.to.opened.objects.as_ref();
        let claimed = ownership::owner(blocks).await?;
        // If the old store of blocks still holds another part, it is claimed last. While it is claimed as moved, the move is
        // unfinished.
        let stays = self.to.has(&self.from.uris.blocks);
        if self.is_source_retired && !stays && claimed.as_ref() == Some(&self.cluster) {
            Err(self.already_moved_error(&self.to.uris.blocks.to_string()))
        } else {
            Ok(())
        }
    }

    fn already_moved_error(&self, uri: &str) -> MoveError {
        let message = format!("the backups of cluster {} are already in {uri}", self.cluster);
        conflict(message, Some("start the daemons with that store"))
    }

    /// Checks that the new stores are empty and unclaimed, or that this same move has begun to fill them. A part may also
    /// return to a store that it left.
    async fn require_empty(&self) -> Outcome {
        let begun = ownership::moving_from(&self.cluster);
        // An old store that receives a part must not have slices of it, unless they are known to be outdated.
        for (part, from, to) in self.moving_parts().filter(|(_, _, to)| self.from.has(to)) {
            if self.has_left(part, from, to).await? {
                continue;
            }
            let objects = self.to.opened.at(to);
            let left = ownership::moved_away(objects.as_ref(), part).await?;
            if left.is_none() && !self.list_part_of_backups(objects, part).await?.is_empty() {
                return Err(conflict(format!("{to} already contains {part} slices"), None));
            }
        }

        // All other new stores must be unused, or claimed by this move.
        for (uri, objects) in &self.to.opened.stores {
            if self.from.has(uri) {
                continue;
            }
            match ownership::owner(objects.as_ref()).await? {
                Some(claimed) if claimed == begun => {}
                // Step 6 of this same move claimed it, and was interrupted before the last claim.
                Some(claimed) if self.is_resumed && claimed == self.cluster => {}
                Some(claimed) if self.is_source_retired && claimed == self.cluster => {
                    return Err(self.already_moved_error(&uri.to_string()));
                }
                Some(claimed) => return Err(conflict(format!("{uri} belongs to cluster {claimed}"), None)),
                None if is_unused(&objects.list_part("", Part::Live).await?) => {}
                None => return Err(conflict(format!("{uri} is not empty"), Some("choose an empty store"))),
            }
        }
        Ok(())
    }

    async fn list_part_of_backups(&self, objects: &Arc<dyn Objects>, part: &str) -> Outcome<Vec<ObjectMeta>> {
        let mut all = objects.list_part(layout::REPLICA_SETS, Part::Live).await?;
        all.retain(|object| layout::is_in_part(&object.key, part));
        Ok(all)
    }

    /// What is still to be copied: only parts that move.
    pub async fn plan(&self) -> Outcome<CopyPlan> {
        let moves = |object: &ObjectMeta| self.from.uris.uri_of(&object.key) != self.to.uris.uri_of(&object.key);
        let listed = |objects: Arc<dyn Objects>| async move {
            // A slice that only the source lists would be copied in every round.
            let mut all = layout::oplog::without_merged_slices(objects.list_part("", Part::Live).await?);
            all.retain(moves);
            Ok::<_, MoveError>(all)
        };

        // The target is listed first. Otherwise an object that is removed from both in between would seem to be missing
        // there.
        let in_target = listed(self.to.opened.objects.clone()).await?;
        Ok(CopyPlan::plan(
            &listed(self.from.opened.objects.clone()).await?,
            &in_target,
        ))
    }

    async fn carry_out(&self, plan: &CopyPlan) -> Outcome {
        let done = AtomicU64::new(0);
        let total = plan.bytes();
        let from = self.from.opened.objects.as_ref();
        let to = self.to.opened.objects.as_ref();
        with_progress(plan.carry_out(from, to, &done), &done, total)
            .await
            .map_err(MoveError::Store)
    }

    /// Copies while the daemons work, until little is left.
    pub async fn copy_beside(&self) -> Outcome<u64> {
        for (uri, objects) in &self.to.opened.stores {
            if !self.from.has(uri) {
                let begun = ownership::moving_from(&self.cluster);
                ownership::take_over(objects.as_ref(), &begun).await?;
            }
        }

        // A part may return to a store that it once left, and its outdated objects there are deleted. The record that the part is
        // elsewhere is written first, so that after a crash `require_empty` accepts the objects that this move has copied.
        for (part, from, to) in self.moving_parts().filter(|(_, _, to)| self.from.has(to)) {
            if self.has_left(part, from, to).await? {
                continue;
            }
            let objects = self.to.opened.at(to);
            ownership::mark_moved(objects.as_ref(), part, &from.to_string()).await?;
            for object in self.list_part_of_backups(objects, part).await? {
                objects.delete(&object.key).await?;
            }
        }

        let mut bytes = 0;
        for _ in 0..ROUNDS_MAX {
            let plan = self.plan().await?;
            self.carry_out(&plan).await?;
            bytes += plan.bytes();
            if plan.bytes() <= SMALL_ROUND_BYTES {
                break;
            }
        }
        Ok(bytes)
    }

    /// Ends the daemons, copies the rest, and claims the new stores for the cluster.
    pub async fn finish(&self) -> Outcome<u64> {
        let old = &self.from.uris.blocks;
        let new = &self.to.uris.blocks;
        self.from.claim_all(&self.moved_claim(), old).await?;
        errln!("the daemons stop now; agents wait for them");
        let bytes = self.copy_until_quiet().await?;

        for (part, from, to) in self.moving_parts() {
            ownership::mark_moved(self.from.opened.at(from).as_ref(), part, &to.to_string()).await?;
            ownership::reclaim_part(self.to.opened.at(to).as_ref(), part).await?;
        }
        let last = if self.to.has(old) { old } else { new };
        self.to.claim_all(&self.cluster, last).await?;
        Ok(bytes)
    }

    /// Step 4. Returns the bytes that it has copied.
    async fn copy_until_quiet(&self) -> Outcome<u64> {
        let begin = Instant::now();
        let mut changed = Instant::now();
        let mut bytes = 0;
        loop {
            let plan = self.plan().await?;
            self.carry_out(&plan).await?;
            bytes += plan.bytes();

            match plan.first_change() {
                Some(key) if begin.elapsed() > PATIENCE => {
                    let help = "stop all daemons, then run the same command again; it resumes";
                    return Err(conflict(
                        format!("a daemon still writes to the old store: {key}"),
                        Some(help),
                    ));
                }
                Some(_) => changed = Instant::now(),
                None if changed.elapsed() >= QUIET => return Ok(bytes),
                None => {}
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// The new stores, as daemons need them in their settings.
    pub fn destination(&self) -> &StoreUris {
        &self.to.uris
    }

    /// The old stores whose addresses are not among the new ones, each once.
    fn stores_to_leave(&self) -> Vec<&StoreUri> {
        let old = self.from.opened.stores.iter().map(|(uri, _)| uri);
        let mut stores_to_leave: Vec<_> = old.filter(|uri| !self.to.has(uri)).collect();
        stores_to_leave.dedup();
        stores_to_leave
    }

    /// The stores that the move is expected to leave.
    pub fn planned_to_leave(&self) -> Vec<String> {
        self.stores_to_leave().iter().map(ToString::to_string).collect()
    }

    /// The stores that a finished move has left, and that a user may remove. Their claim proves it: an old address may be another
    /// way to a store that stays in use.
    pub async fn left_behind(&self) -> Vec<String> {
        let mut left = Vec::new();
        for uri in self.stores_to_leave() {
            let claim = ownership::owner(self.from.opened.at(uri).as_ref()).await;
            if claim.is_ok_and(|claim| claim == Some(self.moved_claim())) {
                left.push(uri.to_string());
            }
        }
        left
    }
}

/// Reports the progress of `work` every few seconds.
async fn with_progress(
    work: impl Future<Output = Result<(), StoreError>>,
    done: &AtomicU64,
    total: u64,
) -> Result<(), StoreError> {
    tokio::pin!(work);
    loop {
        match tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
            Ok(result) => return result,
            Err(_) => errln!(
                "{} of {} MB copied",
                done.load(Ordering::Relaxed) / 1_000_000,
                total / 1_000_000
            ),
        }
    }
}

#[cfg(test)]
mod tests;
