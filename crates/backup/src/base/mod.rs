//! What the rest of the crate builds on: how work runs, how commands are submitted, how errors are reported.

pub mod archive;
pub mod channels;
pub mod context;
pub mod copies;
pub mod encryption;
pub mod eras;
pub mod error;
pub mod machine;
pub mod metrics;
pub mod needs;
pub(crate) mod oplog_gaps;
pub mod readers;
pub mod scratch_space;
pub mod settings;
pub mod source_guard;
pub mod submit;
pub mod work;
