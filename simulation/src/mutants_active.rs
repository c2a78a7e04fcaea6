//! Mutants that act by themselves: a groom that deletes needed objects, and bits that flip in the store.

use std::rc::Rc;
use std::time::Duration;

use headwater_store::objects::Objects;

use crate::mutants::{self, Mutant};
use crate::trace;
use crate::world::World;

/// Starts the active mutant, if it is of this kind.
pub fn start_mutants(world: &Rc<World>) {
    let rogues = [
        Mutant::GroomDeletesPack,
        Mutant::GroomDeletesImage,
        Mutant::TrimTakesNeeded,
        Mutant::OplogRots,
    ];
    let Some(bug) = rogues.into_iter().find(|bug| mutants::is(*bug)) else {
        return;
    };
    let world = world.clone();
    crate::process::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(15)).await;
            inject(&world, bug).await;
        }
    });
}

async fn inject(world: &World, bug: Mutant) {
    let objects = world.parts.oracle.store().bare();
    let keys: Vec<String> = objects.contents().into_keys().collect();
    let pick = |wanted: &dyn Fn(&str) -> bool| keys.iter().rfind(|key| wanted(key)).cloned();
    let key = match bug {
        Mutant::GroomDeletesPack => pick(&|key| key.ends_with(".pack")),
        Mutant::GroomDeletesImage => pick(&|key| key.contains("/images/")),
        _ => pick(&|key| key.contains("/oplog/") && !key.contains("/manifest/")),
    };
    let Some(key) = key else { return };
    trace::line(&format!("planted: {bug:?} strikes {key}"));
    let done = match bug {
        Mutant::OplogRots => match objects.get(&key).await {
            Ok(bytes) => {
                let mut rotten = bytes.to_vec();
                let middle = rotten.len() / 2;
                rotten[middle] ^= 0x10;
                objects.put(&key, rotten.into()).await
            }
            Err(error) => Err(error),
        },
        _ => objects.delete(&key).await,
    };
    if let Err(error) = done {
        trace::line(&format!("planted: {error}"));
    }
}
