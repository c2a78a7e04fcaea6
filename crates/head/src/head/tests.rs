//! Tests of the head against a model that applies everything at once to plain maps.

mod coverage;
mod model;
mod newer_servers;
mod part;
mod repairs;
mod scenarios;
mod upgrade;
