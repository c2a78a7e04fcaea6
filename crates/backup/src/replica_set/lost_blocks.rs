//! Which blocks of a replica set are lost at present.

use std::collections::BTreeSet;

use headwater_head::loss::{Known, Survey};
use headwater_model::BlockId;
use headwater_protocol::error::RequestError;
use headwater_store::blocks::Blocks;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::blocks::blocks;

/// A survey that reads the blocks of the packs with known damage, so that it finds no hole where a read would succeed.
pub async fn survey(set: &ReplicaSetContext) -> Result<Survey<impl Fn(BlockId) -> Known + Send + use<>>, RequestError> {
    let state = set.ctx.control.state();
    let known = state.integrity_of(&set.id).into_iter();
    let damaged: BTreeSet<String> = known.flat_map(|known| known.damage.keys().cloned()).collect();

    let store = set.repository.blocks().clone();
    store.load_new_packs().await?;
    // A block that is in no pack here may still be in a second copy.
    let unknown = if set.copies.exist() {
        Known::Doubtful
    } else {
        Known::Lost
    };

    Ok(Survey::new(blocks(set), move |id| match store.pack_of(&id) {
        Some(pack) if damaged.contains(&pack) => Known::Doubtful,
        None if store.contains(id) => Known::Whole,
        None if store.may_lack_packs() => Known::Doubtful,
        None => unknown,
        Some(_) => Known::Whole,
    }))
}
