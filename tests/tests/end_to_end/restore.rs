//! Restores of a replica set: their plans, points in time, targets and options.

mod advice;
mod after_a_loss;
mod clocks;
mod definitions;
mod dependencies;
mod disturbed;
mod drills;
mod dumps;
mod encrypted_fields;
mod every_target;
mod from_store;
mod latest;
mod mongorestore;
mod options;
mod plans;
mod read_back;
mod replacing;
mod rule_doubts;
pub mod rules;
mod search_indexes;
mod settings;
