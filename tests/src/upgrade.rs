//! Upgrades from an earlier build to the present one, with real processes: `cargo xtask upgrade` runs this.

mod alone;
pub mod builds;
mod level;
mod orders;
mod ownership;
pub mod plan;
mod refusal;
mod restoring;
mod rolling;
mod silent;
pub mod tally;

use anyhow::{Result, ensure};

pub use alone::run as one_daemon;
pub use builds::Builds;
pub use rolling::run as rolling;
pub use silent::run as with_a_silent_daemon;

use crate::headwater::Headwater;
use crate::replica_set::ReplicaSet;

/// Adds the source as the deployment `default`.
async fn protect(headwater: &Headwater, source: &ReplicaSet, encrypted: bool) -> Result<()> {
    let uri = source.uri();
    let mut add = vec!["deployment", "add", "default", "--uri", &uri];
    add.extend(encrypted.then_some("--encrypt"));
    let added = headwater.json(&add).await?;
    let is_encrypted = !added["encryption"].is_null();
    ensure!(is_encrypted == encrypted, "{added}");
    Ok(())
}
