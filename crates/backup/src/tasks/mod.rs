//! What the children of a deployment do: plain structs with an async step, no actix.

pub mod check;
pub mod cursors;
mod ddl_in_progress;
pub mod groom;
pub mod head_store;
pub mod initial_sync;
pub mod initial_sync_merge;
pub mod loss;
pub mod oplog_apply;
pub mod restore;
pub mod retention;
pub mod snapshot;
pub mod source_watch;
mod window_images;
