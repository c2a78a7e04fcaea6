//! Upgrades real daemons from an earlier build to the present one: `cargo xtask upgrade` runs this.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use headwater_tests::TestEnvironment;
use headwater_tests::upgrade::{self, Builds};

pub async fn run(arguments: &[String]) -> Result<()> {
    let [old, case, seed] = arguments else {
        bail!("OLD-BINARY CASE SEED; better: `cargo xtask upgrade --help`");
    };
    let env = TestEnvironment::new().await?;
    let binaries = Builds {
        old: PathBuf::from(old),
        new: env.headwater()?.binary().to_owned(),
    };
    match case.as_str() {
        "rolling" => {
            let seed: u64 = seed.parse().context("a seed")?;
            println!("seed {seed}: --seed {seed} draws the same upgrade again");
            let tally = upgrade::rolling(&env, &binaries, seed).await?;
            println!("\n{tally}\n");
        }
        "one" => {
            upgrade::one_daemon(&env, &binaries).await?;
            println!("one daemon: upgraded; everything from before was restored, and the backup goes on");
        }
        "silent" => {
            upgrade::with_a_silent_daemon(&env, &binaries).await?;
            println!("a silent daemon: it came back as old as it was; the cluster's level rose when it was removed");
        }
        other => bail!("no case {other}"),
    }
    Ok(())
}
