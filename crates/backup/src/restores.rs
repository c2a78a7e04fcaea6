//! What the work on a backup needs to know about the restores that read it.

use headwater_cluster::Restore;
use headwater_protocol::admin::RestoreRequest;
use serde::Deserialize;

/// Whether a client fetches a restore as a stream. `false` if its request cannot be read: the Restore actor ends such a one.
pub fn is_streamed(restore: &Restore) -> bool {
    #[derive(Deserialize)]
    struct Stored {
        request: RestoreRequest,
    }
    serde_json::from_str(&restore.request_json).is_ok_and(|Stored { request }| request.to.is_streamed())
}
