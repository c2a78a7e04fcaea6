//! What only the program around a node can examine: its files, settings and log.

use std::fmt::Debug;

use async_trait::async_trait;
use headwater_model::{DeploymentName, StoreUri, WrappedKey};
use headwater_protocol::diagnosis::{Diagnosis, MachineMarks, NodeReport};

/// The machine of a node.
#[async_trait]
pub trait Machine: Debug + Send + Sync {
    /// Tests stores, space and certificates, and whether the master keys still open these data keys.
    async fn diagnose(&self, subject: &str, data_keys: &[(DeploymentName, WrappedKey)]) -> Vec<Diagnosis>;

    /// A store that shares this machine with all these members of a source, and has no second copy elsewhere.
    async fn store_beside(&self, members: Vec<MachineMarks>) -> Option<StoreUri>;

    /// Why this process may not know of a master key that the user has made the current one.
    async fn unseen_key_change(&self) -> Option<String>;

    /// System, settings and log, without secrets.
    fn report(&self) -> NodeReport;
}
