//! Keeps a target at a recent point in time of a backup, and promotes it to an ordinary database. Begin with [`Follower`].
//!
//! A *step* moves the target from one point in time to another. It is *open* from its first write until its last. The *mark* is a
//! document at the target that says where it stands. The *ledger* is the mark, the list of what the follower has created, and the
//! cursor of a load. A process *claims* the mark before it writes, which locks out every earlier process.
//!
//! * `mark`: where a target stands; `owned`: what the follower has created there; `plan`: what a step does with each name;
//!   `refit`: how a definition changes in place. All pure.
//! * `point`: a point in time as the target should have it; `points` opens one, or derives it from the one before.
//! * `step` moves the target: `documents` writes what has changed, and `loading` hands whole collections to the loader.
//! * `judge` keeps a step from repeating a loss, and `renames` from unmasking a renamed collection.
//! * `promotion` ends the following, unless `later_writes` finds any. [`as_is`] ends it without a backup, by what is `withheld`.
//! * `standby`: the commands for the target, and the fence before them.
//! * [`daemon`] runs followers: their orders, their actor, and their state for users.

pub mod as_is;
pub mod daemon;
mod documents;
mod error;
mod follower;
mod judge;
mod later_writes;
mod loading;
mod mark;
mod owned;
mod plan;
mod point;
mod points;
mod promotion;
mod refit;
mod renames;
mod standby;
mod step;
mod withheld;

pub use error::FollowError;
pub use follower::{Follower, Watcher, check_request};
pub use judge::Judge;
pub use mark::{Claim, Lineage, Mark, Order, Phase, Position};
pub use promotion::{Confirmation, Promoted};
pub use standby::Standby;
