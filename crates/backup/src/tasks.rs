//! What the actors of a deployment do: plain structs with an async step, no actix.

mod clock_watch;
mod ddl_in_progress;
mod expiry_watch;
pub mod groom;
mod head_losses;
pub mod head_store;
pub mod initial_sync;
pub mod initial_sync_merge;
mod moves;
pub mod oplog_apply;
mod replay_backlog;
mod resync_losses;
pub mod retention;
pub mod snapshot;
pub mod source_watch;
mod vanished;
pub mod window_images;
