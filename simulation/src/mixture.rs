//! The features that an ordinary seed has beside its backup. Some faults need several of them at once, so half of the seeds draw a
//! random set: a second copy, a follower, a deployment that visits the trash, clocks that all jump, and set-backs.

use std::rc::Rc;

use futures::future::{OptionFuture, join4};
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::follow::Standby;
use crate::oracle::Violation;
use crate::scenario::{self, Draw};
use crate::set_back::EarlierState;
use crate::world::World;
use crate::{copy, follow, run, trace};

/// The share of seeds that mix. The others keep the plain backup tested, and older daemons with it.
const MIXED: f64 = 0.5;
/// The chance of each feature in such a seed. One in thirteen then has all five.
const EACH: f64 = 0.6;
/// So many saved states of the copy are restored from, since each takes as long as a tenth of a seed.
const JUDGED_COPIES: usize = 2;

/// The random numbers that choose the features of a seed; `None` if it does not mix.
pub fn of(seed: u64) -> Option<SmallRng> {
    let mut rng = scenario::own(seed, "mixture");
    rng.random_bool(MIXED).then_some(rng)
}

/// Adds the features of this seed.
pub fn adapt(draw: &mut Draw) {
    let Some(mut rng) = of(draw.seed) else { return };
    if rng.random_bool(EACH) {
        copy::add(draw);
    }
    if rng.random_bool(EACH) {
        follow::add(draw);
    }
    if rng.random_bool(EACH) {
        draw.chaos.trash = Some(rng.random_range(20..80));
        draw.deletion_delay_s = None;
    }
    if rng.random_bool(EACH) {
        draw.chaos.time_server = Some(rng.random_range(15..80));
    }
    draw.has_set_backs = rng.random_bool(EACH);
}

/// Runs the faults of the seed with all its features, and then brings each of these to its end. The world is idle afterwards.
pub async fn through_faults(world: &Rc<World>) -> Result<(), Violation> {
    let standby = Standby::of(world);
    let second_copy = world.parts.copy.as_ref();

    let (violation, _, saved_copies, earlier) = join4(
        run::through_faults(world),
        OptionFuture::from(standby.as_ref().map(Standby::through_faults)),
        OptionFuture::from(second_copy.map(|store| copy::disturb(world, store))),
        EarlierState::remember(world),
    )
    .await;
    violation.or(world.parts.oracle.violation()).map_or(Ok(()), Err)?;

    for saved in saved_copies.into_iter().flatten().rev().take(JUDGED_COPIES) {
        copy::judge(world, saved).await?;
    }
    if let Some(store) = second_copy {
        copy::catch_up(world, store).await?;
    }
    if let Some(earlier) = earlier {
        earlier.set_back(world).await?;
    }
    if let Some(standby) = standby {
        standby.promote().await?;
    }

    if has_everything(&world.parts.draw) {
        trace::mark("mixture: all features");
    }
    Ok(())
}

fn has_everything(draw: &Draw) -> bool {
    let has_faults = draw.chaos.trash.is_some() && draw.chaos.time_server.is_some();
    has_faults && draw.has_copy && draw.has_target && draw.has_set_backs
}
