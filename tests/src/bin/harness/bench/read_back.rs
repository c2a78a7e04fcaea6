//! The time of a restore into a server with `--verify`, against that without it.

use anyhow::{Result, ensure};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};

use super::report::{row, spread, timed};
use super::{CACHE_MIB, until_stored};

const ROUNDS: usize = 3;

pub async fn measure(env: &TestEnvironment, source: &ReplicaSet, headwater: &Headwater) -> Result<()> {
    let end = source.mark("end").await?;
    until_stored(headwater, end).await?;

    let restore = async |verifies: bool| {
        let target = env
            .replica_set(ReplicaSetSpec::single().not_replayable().cache_mib(CACHE_MIB))
            .await?;
        let option = if verifies { " --verify" } else { "" };
        let line = format!("restore bench --at {end} --to-uri {} --yes{option}", target.uri());
        let (done, seconds) = timed(headwater, &line).await?;
        ensure!(
            !verifies || done["verification"]["documents"] == done["documents_done"],
            "{done}"
        );

        let data = target.member(0).data();
        drop(target);
        std::fs::remove_dir_all(data)?;
        Ok(seconds)
    };

    let mut plain = Vec::new();
    let mut verified = Vec::new();
    for round in 0..ROUNDS {
        // They take turns at going first, since the first of all reads the store from the disk.
        if round % 2 == 0 {
            verified.push(restore(true).await?);
            plain.push(restore(false).await?);
        } else {
            plain.push(restore(false).await?);
            verified.push(restore(true).await?);
        }
    }

    let ratios = verified
        .iter()
        .zip(&plain)
        .map(|(with, without)| with / without)
        .collect();
    row("restore to a server", spread(plain, "s"));
    row("the same with --verify", spread(verified, "s"));
    row("**--verify**, against the time without", spread(ratios, "×"));
    Ok(())
}
