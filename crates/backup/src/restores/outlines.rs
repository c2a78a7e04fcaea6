//! Outlines of instants: names, definitions and counts. Making one may mean reading hours of oplog, so it runs in a
//! task of its own. A node keeps its last eight outlines for five minutes, because a plan is asked for again when its
//! restore is ordered, and once more when it runs.

use std::sync::Arc;
use std::time::Duration;

use headwater_head::LostRange;
use headwater_model::limits;
use headwater_protocol::agent::Refusal;
use headwater_restore::materialize::Extent;
use headwater_restore::plan::Plan;
use headwater_restore::source::Source;

use super::materialize::{head_refusal, materialize};
use crate::base::outlines::{Key, Outline};
use crate::replica_set::scratch::scratch_in_memory;
use crate::replica_set::{ReplicaSetContext, lost_blocks};

/// How long an outline is kept. A user who reads a plan decides within this time, or has it made again.
const KEPT_FOR: Duration = Duration::from_secs(300);
/// An outline with more bytes of definitions is not kept. That happens with the routing tables of a large cluster.
const MOST_BYTES: u64 = 32 * limits::MIB as u64;

/// The outline of a plan's instant, from the cache or new.
pub(super) async fn outline(set: &Arc<ReplicaSetContext>, plan: &Plan) -> Result<Outline, Refusal> {
    let state = set.ctx.control.state();
    let known = state.integrity_of(&set.id).filter(|_| plan.base.is_damaged());
    let key = Key {
        set: set.id.clone(),
        incarnation: plan.incarnation(),
        image: plan.base.name.clone(),
        until: plan.until,
        as_it_is: plan.verbatim,
        lost_blocks: known.map(|known| known.damage.values().map(|damage| damage.blocks).sum()),
    };
    let (set, plan) = (set.clone(), plan.clone());
    let host = set.ctx.host.clone();
    // In a task, so that the work goes on if the caller stops waiting and asks again.
    let making = host.spawn(async move {
        let outlines = set.ctx.outlines.clone();
        let place = outlines.place(&key);
        let (mut is_new, mut is_small) = (false, true);
        let outline = place.get_or_try_init(async || {
            is_new = true;
            let (outline, small) = made(&set, &plan).await?;
            is_small = small;
            Ok::<_, Refusal>(outline)
        });
        let outline = outline.await.cloned();
        if !is_small || outline.is_err() {
            outlines.forget(&key);
        } else if is_new {
            set.ctx.host.spawn(async move {
                tokio::time::sleep(KEPT_FOR).await;
                outlines.forget(&key);
            });
        }
        outline
    });
    let ended = making.await;
    ended.map_err(|e| Refusal::internal(format!("planning the restore was interrupted: {e}")))?
}

/// Makes an outline; also returns whether it is small enough to be kept.
async fn made(set: &ReplicaSetContext, plan: &Plan) -> Result<(Outline, bool), Refusal> {
    let scratch = scratch_in_memory(set).await?;
    let made = materialize(set, plan, scratch, Extent::outline()).await?;
    let version = made.source_version().to_owned();
    let mut lost = Vec::new();
    if plan.base.is_damaged() {
        let mut survey = lost_blocks::survey(set).await?;
        for collection in made.head().collections() {
            let holes = survey.layers(collection.layers()).await.map_err(head_refusal)?;
            let range = |hole| LostRange::of(collection.uuid(), collection.namespace(), hole);
            lost.extend(LostRange::joined(holes.iter().map(range).collect()));
        }
    }
    let definitions = made.definitions(MOST_BYTES).await?;
    let is_small = definitions.is_some();
    let source: Arc<dyn Source> = match definitions {
        Some(definitions) => Arc::new(definitions),
        None => Arc::new(made),
    };
    Ok((Outline { source, version, lost }, is_small))
}
