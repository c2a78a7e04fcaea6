//! A restore that follows the backup, and its promotion.

mod costs;
mod gaps;
mod random;
mod safety;
mod setup;
mod steps;
