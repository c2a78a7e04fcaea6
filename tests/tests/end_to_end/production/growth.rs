//! After the faults, the same day of work is repeated without a restart. Objects and memory must level off.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use headwater_tests::s3::S3;
use headwater_tests::usage::{median, memory_kib};

use super::installation::{DEPLOYMENTS, Installation, PREFIX};
use super::progress;
use crate::setup::shop::opened;

/// The first third fills the caches, and the last is compared with the second.
const ROUNDS: usize = 18;
/// By so much may the memory of the daemons grow from the second third to the last.
const MEMORY_GROWTH_MAX: f64 = 1.15;

/// The most objects that one replica set may have in each of its directories, in the store and in the copy.
const OBJECTS_MAX: [(&str, usize); 3] = [
    // Snapshots of the last two minutes, the one at which the window begins, and recovery images; two objects for each.
    ("images", 30),
    ("blocks", 30),
    // 1024 slices are merged at once, 256 newer ones stay, and 120 arrive between two merges.
    ("oplog", 1500),
];

pub async fn require_bounds(installation: &mut Installation<'_>) -> Result<()> {
    let mut memory = Vec::new();
    for round in 0..ROUNDS {
        let truth = progress::require_progress(installation).await?;
        progress::require_bank_restored(installation, &truth).await?;
        clean_up(installation).await?;

        let of_daemons = memory_of_daemons(installation)?;
        eprintln!("── round {round}: the daemons have {of_daemons:?} KiB");
        memory.push(of_daemons.iter().sum::<u64>() as f64);
    }

    require_few_objects("the store", &installation.store).await?;
    require_few_objects("the copy", &installation.copy).await?;

    // Replica sets move between the daemons, so only the sum can level off.
    let (second, last) = memory[ROUNDS / 3..].split_at_mut(ROUNDS / 3);
    let growth = median(last) / median(second);
    eprintln!("── the memory grew by {growth:.2} ×");
    ensure!(growth <= MEMORY_GROWTH_MAX, "the memory grew by {growth:.2} ×");
    Ok(())
}

/// Asks for the work that would be due within a day.
async fn clean_up(installation: &Installation<'_>) -> Result<()> {
    for name in DEPLOYMENTS {
        for line in [format!("groom run {name}"), format!("verify data {name} --copy vault")] {
            installation.ask(&line).await?;
        }
    }
    Ok(())
}

fn memory_of_daemons(installation: &mut Installation<'_>) -> Result<Vec<u64>> {
    let daemons = &mut installation.daemons;
    // The resident size would also count the pages of the program's file, which come in whenever other code runs.
    let of_daemon = |number| memory_kib(daemons.daemon(number)?.id(), "RssAnon");
    (0..3).map(of_daemon).collect()
}

async fn require_few_objects(which: &str, bucket: &S3) -> Result<()> {
    let objects = opened(&bucket.uri(PREFIX)).await?.list("rs/").await?;
    let mut counts: BTreeMap<[&str; 3], usize> = BTreeMap::new();
    for object in &objects {
        if let ["rs", deployment, set, directory, _, ..] = object.key.split('/').collect::<Vec<_>>()[..] {
            *counts.entry([deployment, set, directory]).or_default() += 1;
        }
    }
    eprintln!("── {which} has {counts:?}");

    for (directory, most) in OBJECTS_MAX {
        let found = counts.iter().filter(|(key, _)| key[2] == directory);
        let largest = found.map(|(_, count)| *count).max();
        ensure!(
            largest.is_some_and(|count| count <= most),
            "{which} has {largest:?} objects in a directory {directory}: {counts:?}"
        );
    }
    Ok(())
}
