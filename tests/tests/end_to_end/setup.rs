//! Protected sources that the tests of several subjects start from.

pub mod bank;
pub mod case;
pub mod checks;
pub mod clock_ahead;
pub mod fail_point;
pub mod held_fsync;
pub mod mongot;
pub mod orders;
pub mod shop;
