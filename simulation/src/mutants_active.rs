//! Mutants that act by themselves: a groom that deletes needed objects, bits that flip in the store, and wrong images.

use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use headwater_head::Image;
use headwater_protocol::frame::{self, Frame, FrameKind};
use headwater_store::layout::{images, prefix};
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
        Mutant::WindowImageStale,
    ];
    let Some(bug) = rogues.into_iter().find(|bug| mutants::is(*bug)) else {
        return;
    };
    let world = world.clone();
    crate::process::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(15)).await;
            if bug != Mutant::WindowImageStale {
                inject(&world, bug).await;
            } else if let Err(error) = set_window_images_back(&world).await {
                trace::line(&format!("planted: {error}"));
            }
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

/// Gives each window image the collections of the first. Its manifest and its blocks stay valid, so no checksum notices.
async fn set_window_images_back(world: &World) -> Result<(), Box<dyn Error>> {
    let objects = world.parts.oracle.store().bare();
    let state = world.parts.oracle.last_state();
    for (set, record) in &state.replica_sets {
        let mut first = None;
        let older = record
            .window_images
            .iter()
            .filter(|image| record.recovery_image.as_ref() != Some(*image));
        for reference in older {
            let key = images::key(&images::directory(&prefix(set), reference.incarnation), &reference.name);
            let stored = Frame::open(FrameKind::Image, objects.get(&key).await?)?;
            let mut image = Image::decode(&stored.payload()?)?;

            let earlier = first.get_or_insert_with(|| image.clone());
            image.catalog.clone_from(&earlier.catalog);
            let header: bson::Document = stored.header()?;
            objects
                .put(&key, frame::seal(FrameKind::Image, &header, &image.encode()?)?)
                .await?;
        }
    }
    Ok(())
}
