//! What the work on a backup needs to know about the restores that read it.

use headwater_cluster::Restore;
use headwater_protocol::admin::RestoreRequest;
use serde::Deserialize;

/// Whether a client fetches a restore. One whose request cannot be read is ended by the actor for restores.
pub fn is_streamed(restore: &Restore) -> bool {
    #[derive(Deserialize)]
    struct Stored {
        request: RestoreRequest,
    }
    serde_json::from_str(&restore.request_json).is_ok_and(|Stored { request }| request.to.is_streamed())
}
