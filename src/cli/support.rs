//! What several commands share: options, typed values, help, progress and previews.

pub(super) mod advice;
pub(super) mod complete;
pub(super) mod deployment_name;
pub(super) mod examples;
pub(super) mod follower;
pub(super) mod from_store;
pub(super) mod global;
pub(super) mod groups;
pub(super) mod guesses;
pub(super) mod losses;
pub(super) mod man_pages;
pub(super) mod mongod;
pub(super) mod options;
pub(super) mod preview;
pub(super) mod progress;
pub(super) mod runbook;
pub(super) mod snapshot_id;
pub(crate) mod typed;
pub(super) mod typed_time;
pub(super) mod uri;
pub(super) mod usage_error;
pub(super) mod waiting;
pub(super) mod weakening;
