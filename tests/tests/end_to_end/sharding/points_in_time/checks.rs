//! Compares the instants of a randomized run with the truth.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use bson::{Timestamp, doc};
use futures::{StreamExt, TryStreamExt, stream};
use headwater_tests::bank::observe::position;
use headwater_tests::bank::restored::instant;
use headwater_tests::wire::first_batch;
use headwater_tests::{Headwater, TestEnvironment};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;

use super::operations::NAMES;
use super::setup::{Data, compatibilities, fill, new_cluster, restored, servers, shown};
use super::truth::{Side, Truth};

/// The kinds of instants of which every run must compare some.
const KINDS: [&str; 11] = [
    "binding",
    "row",
    "critical section",
    "position before",
    "transaction",
    "chunk",
    "other entry",
    "clock",
    "latest",
    "snapshot",
    "advice",
];

pub struct Checks<'a> {
    pub env: &'a TestEnvironment,
    pub headwater: &'a Headwater,
    pub truth: Truth,
    /// The first instant that is compared.
    pub since: Timestamp,
    /// The instants that need not be restorable.
    pub gaps: Vec<Range<Timestamp>>,
}

/// An instant as users write it, with its kind.
type Chosen = (String, &'static str);

impl Checks<'_> {
    fn is_restorable(&self, at: Timestamp) -> bool {
        at > self.since && !self.gaps.iter().any(|gap| gap.contains(&at))
    }

    /// Every step of a command, and the position before it. Of the rest a sample, since those states last.
    fn of_oplogs(&self, rng: &mut SmallRng) -> Vec<Chosen> {
        let mut chosen = BTreeMap::new();
        for (at, kind) in self
            .truth
            .oplogs
            .points_in_time
            .iter()
            .filter(|(at, _)| self.is_restorable(**at))
        {
            let is_step = KINDS[..3].contains(kind);
            let one_of = match *kind {
                _ if is_step && !self.truth.windows[self.truth.window_of(*at)].is_preparation => 1,
                "other entry" => 400,
                "transaction" => 30,
                _ => 15,
            };
            if rng.random_ratio(1, one_of) || !chosen.values().any(|known| known == kind) {
                chosen.insert(*at, *kind);
                let increment = at.increment - 1;
                if is_step {
                    chosen
                        .entry(Timestamp { increment, ..*at })
                        .or_insert("position before");
                }
            }
        }
        chosen.into_iter().map(|(at, kind)| (instant(at), kind)).collect()
    }

    async fn of_users(&self, rng: &mut SmallRng) -> Result<Vec<Chosen>> {
        let mut chosen = vec![("latest".to_owned(), "latest")];
        let end = self.truth.windows.last().context("no command ran")?.end;
        let is_outside_gaps = |second: &u32| {
            self.gaps
                .iter()
                .all(|gap| !(gap.start.time..=gap.end.time + 1).contains(second))
        };
        for second in (self.since.time + 1..end.time).filter(is_outside_gaps).sample(rng, 3) {
            chosen.push((jiff::Timestamp::from_second(second.into())?.to_string(), "clock"));
        }
        let snapshots = self.headwater.json(&["snapshot", "list", "shop"]).await?;
        for snapshot in snapshots.as_array().context("a list")? {
            if snapshot["is_of_member"] != true
                && position(&snapshot["at"]).is_some_and(|at| self.is_restorable(at))
                && snapshot["complete"] == true
            {
                chosen.push((
                    format!("snapshot:{}", snapshot["id"].as_str().context("an id")?),
                    "snapshot",
                ));
            }
        }
        Ok(chosen)
    }

    /// Restores an instant to a directory, and counts a collection with `query`.
    async fn compare(&self, at: &str) -> Result<(Timestamp, Vec<Side>)> {
        let (at, data) = restored(self.env, self.headwater, "shop", at).await?;
        let sides = self.judge(at, &data)?;
        if let Some((name, contents)) = data.iter().nth(at.increment as usize % data.len().max(1)) {
            let query = ["query", "shop", name, "--at", &instant(at), "--count"];
            let counted = self.headwater.json(&query).await?;
            ensure!(counted["count"] == contents.documents.len(), "{query:?}: {counted}");
        }
        Ok((at, sides))
    }

    fn judge(&self, at: Timestamp, data: &Data) -> Result<Vec<Side>> {
        let command = &self.truth.windows[self.truth.window_of(at)].command;
        let sides = self.truth.judge(at, data);
        sides.with_context(|| format!("at {}, during {command}", instant(at)))
    }

    /// Compares instants of all kinds, and returns how many of each.
    pub async fn points_in_time(&self, rng: &mut SmallRng) -> Result<BTreeMap<&'static str, usize>> {
        let chosen = [self.of_oplogs(rng), self.of_users(rng).await?].concat();
        let compared = stream::iter(&chosen)
            .map(|(at, kind)| async move { self.compare(at).await.with_context(|| format!("{kind} {at}")) });
        let mut compared: Vec<_> = compared.buffer_unordered(4).try_collect().await?;
        compared.sort_by_key(|(at, _)| *at);
        let mut switched = BTreeMap::new();
        for (at, sides) in compared {
            for (name, side) in NAMES.iter().zip(sides) {
                let has_switched: &mut bool = switched.entry((self.truth.window_of(at), name)).or_default();
                ensure!(
                    !(*has_switched && side == Side::Before),
                    "{name} switches back at {}",
                    instant(at)
                );
                *has_switched |= side == Side::After;
            }
        }
        let mut counts = BTreeMap::from([("advice", self.advice().await?)]);
        for (_, kind) in chosen {
            *counts.entry(kind).or_default() += 1;
        }
        let lacking = KINDS
            .iter()
            .find(|kind| counts.get(*kind).is_none_or(|count| *count == 0));
        ensure!(lacking.is_none(), "no instant of the kind {lacking:?}");
        Ok(counts)
    }

    /// The instant before each drop that `changes` shows must still have what was dropped.
    async fn advice(&self) -> Result<usize> {
        let since = instant(self.since);
        let changes = ["changes", "shop", "--op", "drop", "--since", &since, "--limit", "1000"];
        let found = self.headwater.json(&changes).await?;
        let mut count = 0;
        for burst in found["bursts"].as_array().context("no bursts")? {
            let pattern = burst["namespace"].as_str().context("a name")?;
            let (_, sides) = self
                .compare(&instant(position(&burst["before"]).context("a position")?))
                .await?;
            for (name, side) in NAMES.iter().zip(sides) {
                let is_dropped = name.starts_with(pattern.trim_end_matches('*'));
                ensure!(!is_dropped || side != Side::After, "{name} is gone before {burst}");
            }
            count += 1;
        }
        Ok(count)
    }

    /// The last step of the first case with this command at which the names are still the old ones, or else its last change of
    /// a row.
    pub async fn inside(&self, command: &str) -> Result<Timestamp> {
        let mut cases = self.truth.windows.iter().filter(|window| !window.is_preparation);
        let case = cases.find(|window| window.command.contains_key(command) && window.begin >= self.since);
        let case = case.with_context(|| format!("no {command}"))?;
        let steps = self.truth.oplogs.points_in_time.range(case.begin..case.end);
        let mut last_row = None;
        for (at, kind) in steps.rev().filter(|(_, kind)| KINDS[..2].contains(kind)) {
            if self.compare(&instant(*at)).await?.1.contains(&Side::Before) {
                return Ok(*at);
            }
            last_row = last_row.or((*kind == "row").then_some(*at));
        }
        last_row.with_context(|| format!("{} has no step", case.command))
    }

    /// Restores an instant into a replica set.
    pub async fn in_replica_set(&self, version: &str, at: Timestamp) -> Result<()> {
        let target = self.env.replica_set(servers(version).not_replayable()).await?;
        let restore = [
            "restore",
            "shop",
            "--at",
            &instant(at),
            "--to-uri",
            &target.uri(),
            "--yes",
        ];
        self.headwater.json(&restore).await?;
        self.judge(at, &shown(&target.uri(), &NAMES).await?).map(drop)
    }

    /// Restores an instant as a new cluster, which must be consistent and go on working.
    pub async fn as_new_cluster(&self, version: &str, at: Timestamp) -> Result<()> {
        let new = new_cluster(self.env, self.headwater, version, &instant(at)).await?;
        let (_, merged) = restored(self.env, self.headwater, "shop", &instant(at)).await?;
        // Inside a rename to another database, the dump also has the temporary copy.
        let names: BTreeSet<&str> = merged.keys().map(String::as_str).chain(NAMES).collect();
        let data = shown(&new.uri(), &Vec::from_iter(names)).await?;
        self.judge(at, &data)?;
        ensure!(
            data == merged,
            "at {}, the new cluster differs from the dump: {:?} against {:?}",
            instant(at),
            outline(&data),
            outline(&merged)
        );
        ensure!(compatibilities(&new).await?.len() == 1);
        let mut router = new.router().await?;
        if version != "6.0" {
            let found = first_batch(&router.run("admin", doc! { "checkMetadataConsistency": 1 }).await?)?;
            ensure!(found.is_empty(), "at {}: {found:#?}", instant(at));
        }
        for (name, contents) in &data {
            fill(&mut router, name, -50..0).await?;
            let renamed = format!("{name}2");
            router.admin(doc! { "renameCollection": name, "to": &renamed }).await?;
            let found = shown(&new.uri(), &[&renamed]).await?;
            ensure!(
                found[&renamed].documents.len() == contents.documents.len() + 50,
                "{name} takes no writes"
            );
        }
        Ok(())
    }
}

/// The name, the number of documents and the indexes of each collection.
fn outline(data: &Data) -> Vec<String> {
    data.iter()
        .map(|(name, contents)| format!("{name} {} {:?}", contents.documents.len(), contents.indexes))
        .collect()
}
