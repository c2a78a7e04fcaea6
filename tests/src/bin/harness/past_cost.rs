//! Measures the commands that read the past: `cargo xtask past-cost [SCALE]` runs this in release, and so does `bench`.
//!
//! Every time includes the start of the command line, and every answer is checked.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_model::Ts;
use headwater_tests::corpus::{self, CorpusSpec};
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, usage};
use mongodb::{Collection, Database};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::{SliceRandom, index};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

/// Seconds of steady writes at scale 1. By then, the slices of the first five minutes or so are merged into a segment.
const STEADY_SECONDS: f64 = 480.0;
/// Steady writes come in ten batches a second, each of so many.
const BATCH: usize = 100;
/// Instants that are looked at. Each needs a restart of the daemon.
const INSTANTS: usize = 11;

/// A source with the generated data, and its backup.
struct Bench {
    headwater: Headwater,
    source: ReplicaSet,
    customers: Collection<Document>,
    count: u64,
}

pub async fn run(arguments: &[String]) -> Result<()> {
    let scale: f64 = arguments.first().context("a scale, such as 0.1")?.parse()?;
    let env = TestEnvironment::new().await?;
    let spec = ReplicaSetSpec::single()
        .not_replayable()
        .oplog_mib(4096)
        .cache_mib(2048);
    let source = env.replica_set(spec).await?;
    let made = corpus::fill(&source.uri(), CorpusSpec { seed: 1, scale }).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    until_complete(&headwater).await?;
    let customers = source.client().database(corpus::DATABASE).collection("customers");
    let count = customers.estimated_document_count().await?;
    let mut bench = Bench {
        headwater,
        source,
        customers,
        count,
    };
    println!("| the past of {:.2} GB | figure |\n|---|---|", made.bytes as f64 / 1e9);
    bench.lookups((STEADY_SECONDS * scale * 10.0) as usize).await?;
    bench.searches().await?;
    headwater_tests::open_cost::measure(&bench.headwater, &bench.source.uri(), "company.orders").await?;
    bench.diffs().await?;
    bench.rewind().await
}

/// Updates customers at random, 1000 a second.
struct Writer {
    database: Database,
    customers: u64,
    random: SmallRng,
    /// The position of each batch, with the customers in which it set `batch` to its own number.
    batches: Vec<(Ts, Vec<i64>)>,
}

impl Writer {
    async fn write(&mut self, batches: usize) -> Result<()> {
        let mut ticks = interval(Duration::from_millis(100));
        for _ in 0..batches {
            ticks.tick().await;
            let ids = index::sample(&mut self.random, self.customers as usize, BATCH);
            let ids: Vec<i64> = ids.iter().map(|id| id as i64).collect();
            let set = doc! { "$set": { "batch": self.batches.len() as i64 } };
            let update = doc! { "q": { "_id": { "$in": &ids } }, "u": set, "multi": true };
            let reply = self
                .database
                .run_command(doc! { "update": "customers", "updates": [update] })
                .await?;
            self.batches.push((reply.get_timestamp("operationTime")?.into(), ids));
        }
        Ok(())
    }
}

impl Bench {
    async fn lookups(&mut self, batches: usize) -> Result<()> {
        let mut writer = Writer {
            database: self.source.client().database(corpus::DATABASE),
            customers: self.count,
            random: SmallRng::seed_from_u64(1),
            batches: Vec::new(),
        };
        writer.write(batches).await?;
        let mut chosen: Vec<_> = writer.batches.iter().cloned().enumerate().collect();
        chosen.shuffle(&mut writer.random);
        let mut writing = JoinSet::new();
        writing.spawn(async move { writer.write(usize::MAX).await });
        let (mut cold, mut warm) = (Vec::new(), Vec::new());
        for (number, (at, ids)) in chosen.iter().take(INSTANTS) {
            self.headwater.daemon()?.kill()?;
            self.headwater.start_daemon().await?;
            self.mark().await?;
            for (id, times) in ids.iter().zip([&mut cold, &mut warm]) {
                let (found, took) = self
                    .timed(&format!("query company.customers --at {at} --filter {{_id:{id}}}"))
                    .await?;
                ensure!(
                    found["documents"][0]["batch"] == *number,
                    "batch {number} is not in {found}"
                );
                times.push(took * 1000.0);
            }
        }
        let ended = writing.try_join_next();
        ensure!(ended.is_none(), "the writes have failed: {ended:?}");
        for (what, mut times) in [("after a restart of the daemon", cold), ("another _id there", warm)] {
            let (median, most) = (usage::median(&mut times), times[times.len() - 1]);
            println!("| lookup by _id at a random instant, {what} | p50 {median:.0} ms, at most {most:.0} ms |");
        }
        Ok(())
    }

    /// Searches the steady writes, and then those together with an update of every customer.
    async fn searches(&self) -> Result<()> {
        self.row("versions of a document", "history company.customers --id 7")
            .await?;
        self.customers
            .update_many(doc! {}, doc! { "$inc": { "version": 1 } })
            .await?;
        self.mark().await?;
        for (line, least) in [("changes", self.count), ("changes --filter {'address.city':'mill'}", 1)] {
            let (found, took) = self.timed(line).await?;
            let bursts = found["bursts"].as_array().into_iter().flatten();
            let count: u64 = bursts.filter_map(|burst| burst["count"].as_u64()).sum();
            ensure!(count >= least, "{found}");
            println!("| {line} | {took:.2} s, {count} changes |");
        }
        Ok(())
    }

    async fn diffs(&self) -> Result<()> {
        self.timed("snapshot take default --wait").await?;
        for (name, filter) in [("orders", "{customer:7}"), ("customers", "{newsletter:true}")] {
            self.row(
                &format!("scan of {name}"),
                &format!("query company.{name} --filter {filter} --count"),
            )
            .await?;
        }
        for (what, ids) in [
            ("adjacent", doc! { "$lt": self.count as i64 / 100 }),
            ("scattered", doc! { "$mod": [100, 7] }),
        ] {
            let from = self.mark().await?;
            let updated = self
                .customers
                .update_many(doc! { "_id": ids }, doc! { "$inc": { "version": 1 } })
                .await?;
            let diff = format!("diff --from {from} --to {}", self.mark().await?);
            let found = self
                .row(&format!("diff of everything, 1 % of customers changed, {what}"), &diff)
                .await?;
            ensure!(found["collections"][0]["changed"] == updated.modified_count, "{found}");
        }
        Ok(())
    }

    async fn rewind(&self) -> Result<()> {
        let (before, uri) = (self.mark().await?, self.source.uri());
        let deleted = self
            .customers
            .delete_many(doc! { "_id": { "$lt": 50_000 } })
            .await?
            .deleted_count;
        self.mark().await?;
        let rewind = format!("rewind default --ns company.customers --to {before} --yes --to-uri {uri}");
        self.row(&format!("rewind of {deleted} deletions"), &rewind).await?;
        ensure!(
            self.customers.count_documents(doc! {}).await? == self.count,
            "the rewind is incomplete"
        );
        let names = "--ns-include company.customers --ns-rename company.*=copy.*";
        let restore = format!("restore default --at {before} {names} --yes --to-uri {uri}");
        self.row(&format!("restore of all {} customers", self.count), &restore)
            .await
            .map(drop)
    }

    /// The present instant, once it is stored.
    async fn mark(&self) -> Result<Ts> {
        let at = self.source.mark("mark").await?;
        until_stored(&self.headwater, at).await.map(|()| at)
    }

    /// The answer to a command whose arguments have no spaces, and its seconds.
    async fn timed(&self, line: &str) -> Result<(Value, f64)> {
        let began = Instant::now();
        let answer = self.headwater.json(&line.split(' ').collect::<Vec<_>>()).await?;
        Ok((answer, began.elapsed().as_secs_f64()))
    }

    async fn row(&self, what: &str, line: &str) -> Result<Value> {
        let (answer, took) = self.timed(line).await?;
        let read = answer["bytes_read"].as_f64().map(|bytes| bytes / 1e6);
        let read = read.map(|megabytes| format!(", {megabytes:.1} MB read, {:.0} MB/s", megabytes / took));
        println!("| {what} | {took:.2} s{} |", read.unwrap_or_default());
        Ok(answer)
    }
}
