//! A restore that follows the backup, and its promotion.

mod costs;
mod gaps;
mod in_place;
mod losses;
mod obstacles;
mod operating;
mod promotions;
mod random;
mod safety;
pub mod setup;
mod steps;
mod weak_targets;
