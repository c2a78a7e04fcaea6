//! How far the backup of a replica set is.

use headwater_model::{Optime, Ts};
use headwater_protocol::error::RequestError;
use serde::{Deserialize, Serialize};

use crate::replica_set::ReplicaSetContext;

/// The progress of the backup of a replica set.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct BackupPosition {
    /// The last stored oplog entry of the current incarnation.
    pub tip: Option<Optime>,
    /// Whether an agent reads the source right now.
    pub is_streamed: bool,
    /// How far the head has looked for losses, and recorded them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watched: Option<Optime>,
    /// The last applied entry in which a user has changed data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_write: Option<Ts>,
}

impl ReplicaSetContext {
    /// How far the backup is, and whether it goes on.
    pub async fn progress(&self) -> Result<BackupPosition, RequestError> {
        let (_, record) = self.record()?;
        Ok(BackupPosition {
            tip: self.tip(record.incarnation).await?,
            is_streamed: self.live_status.last_report().is_streamed(),
            watched: self.live_status.watched(record.incarnation),
            last_write: self.live_status.last_write(record.incarnation),
        })
    }
}
