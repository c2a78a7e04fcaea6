//! What compression of the source's traffic saves and costs in an initial sync.

use anyhow::Result;
use bson::doc;
use headwater_tests::{ReplicaSet, TestEnvironment};

use super::initial_sync::{ROUNDS, remove, sync_by};
use super::report::{gb, row, spread};

/// Values of the option `compressors`. The others are compared with the first.
const COMPRESSORS: [&str; 3] = ["disabled", "zstd", "snappy"];

const FIGURES: [(&str, &str); 4] = [
    ("time", "s"),
    ("bytes from the source", "GB"),
    ("processor time of the source", "s"),
    ("processor time of daemon and agent", "s"),
];

pub async fn measure(env: &TestEnvironment, source: &ReplicaSet) -> Result<()> {
    // As for the comparison with a dump: no huge first oplog entry, and no checkpoint beside the first sync.
    source.mark("filled").await?;
    source
        .client()
        .database("admin")
        .run_command(doc! { "fsync": 1 })
        .await?;

    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let mut round = Vec::new();
        for compressor in COMPRESSORS {
            round.push(cost(env, source, compressor).await?);
        }
        rounds.push(round);
    }

    for (turn, compressor) in COMPRESSORS.into_iter().enumerate() {
        for (figure, (what, unit)) in FIGURES.into_iter().enumerate() {
            let own = spread(rounds.iter().map(|round| round[turn][figure]).collect(), unit);
            let ratios = rounds.iter().map(|round| round[turn][figure] / round[0][figure]);
            let ratio = spread(ratios.collect(), "× uncompressed");
            row(&format!("compressors={compressor}: {what}"), format!("{own} = {ratio}"));
        }
    }
    Ok(())
}

/// The [`FIGURES`] of one sync.
async fn cost(env: &TestEnvironment, source: &ReplicaSet, compressor: &str) -> Result<[f64; FIGURES.len()]> {
    let uri = format!("{}&compressors={compressor}", source.uri());
    let mut headwater = env.headwater()?;

    let before = sent_bytes(source).await?;
    let (_, [seconds, of_headwater, of_source, _]) = sync_by(&mut headwater, source, &uri).await?;
    let sent = sent_bytes(source).await? - before;

    remove(headwater)?;
    Ok([seconds, gb(sent), of_source, of_headwater])
}

/// The bytes that the server has sent, after compression.
async fn sent_bytes(source: &ReplicaSet) -> Result<u64> {
    let admin = source.client().database("admin");
    let status = admin.run_command(doc! { "serverStatus": 1 }).await?;
    Ok(status
        .get_document("network")?
        .get_i64("physicalBytesOut")?
        .try_into()?)
}
