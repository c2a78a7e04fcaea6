//! What is backed up comes back: under load, at the limits of MongoDB, and after kills.

mod data_limits;
mod definitions;
mod kills;
mod round_trip;
