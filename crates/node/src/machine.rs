//! What only the program around a node can examine: its files, settings and log.

use std::fmt::Debug;

use async_trait::async_trait;
use headwater_model::{DeploymentName, WrappedKey};
use headwater_protocol::diagnosis::{Diagnosis, NodeReport};

/// The machine of a node.
#[async_trait]
pub trait Machine: Debug + Send + Sync {
    /// Tests stores, space and certificates, and whether the master keys still open these data keys.
    async fn diagnose(&self, subject: &str, data_keys: &[(DeploymentName, WrappedKey)]) -> Vec<Diagnosis>;

    /// System, settings and log, without secrets.
    fn report(&self) -> NodeReport;
}
