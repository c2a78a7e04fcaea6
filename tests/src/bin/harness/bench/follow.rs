//! Whether a follower keeps up with one client, and how soon its target takes a write after the loss of the source.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use futures::TryStreamExt;
use headwater_model::Ts;
use headwater_tests::corpus::Shape;
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, Scope, TestEnvironment, contents, until};
use mongodb::Collection;
use mongodb::options::WriteConcern;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::report::{memory, now, row, timed, ts};
use super::{CACHE_MIB, initial_sync, largest, until_stored, written_source};

/// How long the client updates at the scale 1, and at least. Even the shorter time has a dozen steps.
const UPDATE_SECONDS: f64 = 60.0;
const UPDATE_SECONDS_MIN: f64 = 12.0;
/// The client updates for this long again, right until the source is lost.
const LAST_UPDATES: Duration = Duration::from_secs(2);

/// Measures at a tenth of the scale and at the scale, each with a local store and with a distant bucket.
pub async fn measure(scale: f64) -> Result<()> {
    let duration = Duration::from_secs_f64((UPDATE_SECONDS * scale).clamp(UPDATE_SECONDS_MIN, UPDATE_SECONDS));
    for size in [scale / 10.0, scale] {
        let env = TestEnvironment::new().await?;
        let mut source = written_source::start(&env, Shape::Company, size).await?;

        row("**store**", "a local directory".to_owned());
        follow_and_promote(&env, &mut source, env.headwater()?, duration).await?;

        row("**store**", format!("a bucket behind {LATENCY:?}"));
        let bucket = DistantBucket::start(LATENCY).await?;
        let headwater = env.headwater()?.with_store(&bucket.uri());
        follow_and_promote(&env, &mut source, headwater, duration).await?;
    }
    Ok(())
}

async fn follow_and_promote(
    env: &TestEnvironment,
    source: &mut ReplicaSet,
    mut headwater: Headwater,
    duration: Duration,
) -> Result<()> {
    let spec = ReplicaSetSpec::single().not_replayable().cache_mib(CACHE_MIB);
    let (target, _) = tokio::try_join!(env.replica_set(spec), initial_sync::sync(&mut headwater, source))?;
    let line = format!(
        "restore bench --at latest --to-uri {} --follow --every 1s --yes",
        target.uri()
    );
    let (_, seconds) = timed(&headwater, &line).await?;
    row("first load", format!("{seconds:.1} s"));

    let mut updater = Updater::of(source).await?;
    keep_up(source, &headwater, &mut updater, duration).await?;

    updater.run(LAST_UPDATES).await?;
    until_stored(&headwater, source.mark("last").await?).await?;
    let lost = now();
    source.member_mut(0).kill()?;
    timed(&headwater, "promote bench --at latest --source-lost --yes").await?;
    let application = target.client().database("application");
    application.collection("writes").insert_one(doc! {}).await?;
    row(
        "**from the loss of the source to a write at the target**",
        format!("{:.2} s", lost.elapsed().as_secs_f64()),
    );
    memory(&mut headwater, "peak of the run")?;

    application.drop().await?;
    source.member_mut(0).start_again().await?;
    source.primary().await?;
    let wanted = contents::hashes(source.client(), Scope::Users).await?;
    let found = contents::hashes(target.client(), Scope::Users).await?;
    ensure!(wanted == found, "dbHash of source and target differ");
    row("dbHash of source and target", "equal".to_owned());
    Ok(())
}

/// Compares the lag in the middle of the updates with that at their end. It grows if the follower is the slower one.
async fn keep_up(source: &ReplicaSet, headwater: &Headwater, updater: &mut Updater, duration: Duration) -> Result<()> {
    let in_the_middle = async {
        tokio::time::sleep(duration / 2).await;
        lag_seconds(source, headwater).await
    };
    let at_the_end = async {
        let updates = updater.run(duration).await?;
        anyhow::Ok((updates as f64, lag_seconds(source, headwater).await?))
    };
    let (middle_lag, (updates, end_lag)) = tokio::try_join!(in_the_middle, at_the_end)?;

    let seconds = duration.as_secs_f64();
    row(
        "scattered updates of one client",
        format!("{:.0}/s for {seconds:.0} s", updates / seconds),
    );
    row(
        "**until the target has a write**",
        format!("{middle_lag:.1} s in the middle, {end_lag:.1} s at the end"),
    );
    row(
        "updates of the follower, with the time until it has the last",
        format!(
            "{:.0}/s = {:.2} × the client's",
            updates / (seconds + end_lag),
            seconds / (seconds + end_lag)
        ),
    );
    Ok(())
}

/// How long the follower takes to reach the present position of the source.
async fn lag_seconds(source: &ReplicaSet, headwater: &Headwater) -> Result<f64> {
    let written: Ts = source.mark("lag").await?;
    let began = now();
    until("the follower to catch up", || async {
        let restore = headwater
            .json_by_http("GET /api/v1/restores/1", "admin.key", None)
            .await?;
        Ok(ts(&restore["follower"]["at"]).filter(|at| *at >= written))
    })
    .await?;
    Ok(began.elapsed().as_secs_f64())
}

/// A client that updates random documents of the largest collection, one after another.
struct Updater {
    collection: Collection<Document>,
    ids: Vec<Bson>,
    random: SmallRng,
}

impl Updater {
    async fn of(source: &ReplicaSet) -> Result<Updater> {
        let collection = largest(source).await?;
        let found = collection.find(doc! {}).projection(doc! { "_id": 1 }).await?;
        let ids = found.map_ok(|mut document| document.remove("_id").unwrap_or_default());
        Ok(Updater {
            ids: ids.try_collect().await?,
            collection,
            random: SmallRng::seed_from_u64(1),
        })
    }

    /// Returns the number of updates. None waits for the journal, which would make the client slower.
    async fn run(&mut self, duration: Duration) -> Result<u64> {
        let began = now();
        let mut updates = 0;
        while began.elapsed() < duration {
            let id = self.ids.choose(&mut self.random).context("no documents")?;
            let update = self
                .collection
                .update_one(doc! { "_id": id }, doc! { "$inc": { "changes": 1 } });
            update.write_concern(WriteConcern::nodes(1)).await?;
            updates += 1;
        }
        Ok(updates)
    }
}
