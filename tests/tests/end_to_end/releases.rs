//! What earlier releases stored still opens, and their daemons can be upgraded.

mod fixtures;
mod formats;
mod older_daemons;
mod upgrade;
