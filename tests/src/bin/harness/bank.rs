//! Runs the bank test for some minutes: `cargo xtask bank MINUTES` starts this.

use std::time::Duration;

use anyhow::{Context, Result};
use headwater_tests::bank::{self, Plan};

pub async fn run(arguments: &[String]) -> Result<()> {
    let [minutes, shards, every, points_in_time, seed, kills] = arguments else {
        anyhow::bail!("MINUTES SHARDS SECONDS INSTANTS SEED KILLS; better: `cargo xtask bank --help`");
    };
    let plan = Plan {
        lasts: Duration::from_secs_f64(60.0 * minutes.parse::<f64>().context("minutes")?),
        shards: shards.parse().context("shards")?,
        kills: kills.parse().context("kills: true or false")?,
        every: Duration::from_secs(every.parse().context("seconds")?),
        points_in_time: points_in_time.parse().context("instants")?,
        seed: seed.parse().context("a seed")?,
    };
    let mut report = bank::run(plan).await?;
    println!("{}", report.text());
    Ok(())
}
