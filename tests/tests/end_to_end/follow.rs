//! A restore that follows the backup, and its promotion.

mod costs;
mod gaps;
mod operating;
mod random;
mod safety;
mod setup;
mod steps;
