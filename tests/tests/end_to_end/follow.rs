//! A restore that follows the backup, and its promotion.

mod costs;
mod gaps;
mod obstacles;
mod operating;
mod random;
mod safety;
mod setup;
mod steps;
