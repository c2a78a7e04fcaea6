//! MongoDB from 7.0 on, as source and as target. Every run tests doubles of these servers; the long run
//! (`HEADWATER_LONG=1`) also installs and tests genuine ones.

mod clusters;
mod double;
mod doubled;
mod replica_sets;
mod steps;
