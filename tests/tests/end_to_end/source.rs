//! A source changes, fails or loses data while it is backed up.

pub mod changes;
mod hosted;
mod losses;
mod members;
mod memory;
mod outages;
