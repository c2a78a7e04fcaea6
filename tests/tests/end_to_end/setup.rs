//! Protected sources that the tests of several subjects start from.

pub mod bank;
pub mod case;
pub mod mongot;
pub mod orders;
pub mod shop;
