//! Kills daemons, agents, shards and config servers, one at a time, under load.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::money::Business;
use crate::sharded::Shared;
use crate::three_daemons::ThreeDaemons;

/// Number of kills, by the kind of process.
pub type Kills = BTreeMap<&'static str, usize>;

/// Kills processes and starts them again until the load ends; then all are running.
pub async fn kill(
    business: &Business,
    trio: &mut ThreeDaemons,
    cluster: &Shared,
    shards: usize,
    seed: u64,
) -> Result<Kills> {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut kills = Kills::new();
    while business.is_open() {
        sleep(Duration::from_millis(random.random_range(2_000..10_000))).await;
        let gone = Duration::from_millis(random.random_range(200..4_000));
        let what = match random.random_range(0..10) {
            0..4 => {
                let daemon = random.random_range(0..trio.daemons());
                trio.daemon(daemon)?.kill()?;
                sleep(gone).await;
                trio.start_daemon(daemon).await?;
                trio.until_whole().await?;
                "daemon"
            }
            4..7 => {
                let agent = random.random_range(0..trio.agents());
                trio.agent(agent)?.kill()?;
                sleep(gone).await;
                trio.start_agent(agent)?;
                "agent"
            }
            7 => {
                cluster.restart_config().await?;
                "config server"
            }
            _ => {
                cluster.restart_shard(random.random_range(0..shards)).await?;
                "shard"
            }
        };
        *kills.entry(what).or_default() += 1;
    }
    Ok(kills)
}
