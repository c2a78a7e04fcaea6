//! Situations that users of backup tools report: restores over live data, stale successes, single members, settings.

mod advice;
mod case;
mod counts;
mod definitions;
mod dumps;
mod initial_sync;
mod left_out;
mod members;
mod needs;
mod present;
mod replacing;
mod settings;
