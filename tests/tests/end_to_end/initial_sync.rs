//! Initial syncs that miss documents or make no progress.

mod missing_documents;
mod stalls;
