//! Damage in the store and differences from the source are found, and never restored silently.

mod checks;
mod comparison;
mod damage;
mod met_by_readers;
mod prepared;
mod window_images;
