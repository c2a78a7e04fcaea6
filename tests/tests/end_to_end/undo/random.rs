//! A seeded history runs twice on a genuine server: in `real` with its mistakes, and in `clean` without them.
//!
//! 1. After the undo, each document has the bytes that `clean` has, or is named as a conflict and is untouched.
//! 2. No conflict is named without a cause.
//! 3. A further run writes nothing.
//! 4. The undo of the undo gives the bytes before it.
//!
//! An undo merges arrays by element, so a write to a position of an array goes to the same element in `clean`.
//!
//! The seeds of a round have a collection each, and share one undo, which is interrupted once while an application writes.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use mongodb::ClientSession;
use mongodb::options::{CollectionOptions, WriteConcern};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom, index};
use rand::{RngExt, SeedableRng};
use tokio::sync::Mutex;

use super::*;
use crate::setup::shop::succeeds;

const SEEDS_IN_ROUND: u64 = 25;
/// In a cluster, so many collections of a round are sharded. The others have a unique index.
const SHARDED: u64 = 6;
/// The first `PRESENT` of the `IDS` exist at the begin. A round then writes more documents than fit into one batch.
const IDS: usize = 10;
const PRESENT: i32 = 9;
const STEPS: usize = 24;

type Documents = BTreeMap<i32, Document>;

#[tokio::test(flavor = "multi_thread")]
async fn random_mistakes_are_taken_back() -> Result<()> {
    on_a_replica_set(50).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on a sharded cluster"]
async fn random_mistakes_are_taken_back_through_a_mongos() -> Result<()> {
    on_a_cluster(25).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs 500 seeds"]
async fn many_seeds_on_a_replica_set() -> Result<()> {
    on_a_replica_set(500).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs 100 seeds"]
async fn many_seeds_on_a_cluster() -> Result<()> {
    on_a_cluster(100).await
}

async fn on_a_replica_set(seeds: u64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    rounds(&Site::of(&Shop::start(&env, 1).await?), seeds).await
}

async fn on_a_cluster(seeds: u64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (cluster, mut headwater) = (Cluster::start(&env, 2).await?, env.headwater()?);
    let site = Site::of_cluster(&cluster, &mut headwater).await?;
    catalog::a_database_comes_back(&site).await?;
    catalog::shards_are_followed(&site).await?;
    for slot in 0..SHARDED {
        site.run(
            "admin",
            &format!("{{shardCollection: 'real.c{slot}', key: {{k: 'hashed'}}}}"),
        )
        .await?;
    }
    rounds(&site, seeds).await
}

async fn rounds(site: &Site<'_>, seeds: u64) -> Result<()> {
    let first = std::env::var("HEADWATER_SEED").map_or(Ok(0), |seed| seed.parse())? / SEEDS_IN_ROUND;
    let mut tally = BTreeMap::new();
    for number in first..first + seeds / SEEDS_IN_ROUND {
        round(site, number, &mut tally)
            .await
            .with_context(|| format!("HEADWATER_SEED={}", number * SEEDS_IN_ROUND))?;
        println!("up to seed {}: {tally:?}", (number + 1) * SEEDS_IN_ROUND - 1);
        if number % 3 == 2 {
            succeeds(site.headwater, "snapshot take default --wait").await?;
        }
    }
    ensure!(
        ["repaired", "changed_again", "interrupted"]
            .iter()
            .all(|kind| tally.contains_key(*kind))
    );
    Ok(())
}

/// In even rounds the mistakes have one session, and include transactions. In odd rounds they have none, and include drops.
async fn round(site: &Site<'_>, number: u64, tally: &mut BTreeMap<String, usize>) -> Result<()> {
    let seeds = number * SEEDS_IN_ROUND..(number + 1) * SEEDS_IN_ROUND;
    let mut histories = try_join_all(seeds.map(|seed| History::begin(site, seed))).await?;
    let session = site.client.start_session().await?;
    let Some(Bson::Binary(id)) = session.id().get("id").cloned() else {
        anyhow::bail!("no session")
    };
    let (culprit, since) = (number.is_multiple_of(2).then(|| Mutex::new(session)), site.now().await?);
    try_join_all(histories.iter_mut().map(|history| history.run(culprit.as_ref()))).await?;
    let (until, session) = (
        site.now().await?,
        if culprit.is_some() {
            hex::encode(id.bytes)
        } else {
            "none".to_owned()
        },
    );
    let mistakes = format!(
        "--ns real.* --op insert,update,delete,drop --session {session} --since {since} --until {until} --counter n"
    );

    let is_over = Cell::new(false);
    let operator = async {
        // Each batch reads before it writes, with at most one command for each collection.
        site.fail_reads(doc! { "skip": SEEDS_IN_ROUND as i32 + 1 }.into())
            .await?;
        let first = site
            .headwater
            .run(site.line(&format!("{mistakes} --yes")).split(' '))
            .await?;
        site.fail_reads("off".into()).await?;
        let report = site.undo(&mistakes).await?;
        is_over.set(true);
        anyhow::Ok((first, report))
    };
    let application = async {
        while !is_over.get() {
            for history in &mut histories {
                history.beat().await?;
                tokio::time::sleep(std::time::Duration::from_millis(30)).await;
            }
        }
        Ok(())
    };
    let ((first, report), ()) = futures::try_join!(operator, application)?;
    let interrupted = first
        .stderr
        .split_once(" was interrupted, with")
        .and_then(|(before, _)| before.rsplit(' ').next());
    let run = interrupted.or_else(|| first.stdout.split_once("--written-by ")?.1.split(' ').next());
    let runs: Vec<_> = [run.with_context(|| format!("{first:?}"))?]
        .into_iter()
        .chain(report["run"].as_str())
        .collect();
    let mut count = |what: &str| *tally.entry(what.to_owned()).or_default() += 1;
    interrupted.iter().for_each(|_| count("interrupted"));
    for history in &histories {
        history
            .check(&report, &mut count)
            .await
            .with_context(|| format!("seed {}", history.seed))?;
    }

    let again = site.undo(&mistakes).await?;
    ensure!(
        again["written"] == 0 && again["conflicts"] == report["conflicts"],
        "{report}\n{again}"
    );
    let back = site.undo(&format!("--written-by {}", runs.join(","))).await?;
    for history in &histories {
        ensure!(
            encoded(read(&history.real).await?.values()) == encoded(history.damaged.values()),
            "seed {}: {back}",
            history.seed
        );
    }

    // With a preference only the server can reject a document, and those without a conflict come out as before.
    let decided = site
        .undo(&format!(
            "{mistakes} --prefer {}",
            ["earlier", "later"][number as usize / 2 % 2]
        ))
        .await?;
    ensure!(
        list(&decided["conflict_list"])
            .iter()
            .all(|conflict| conflict["kind"] == "rejected"),
        "{decided}"
    );
    for history in &histories {
        let (found, before, now) = (
            read(&history.real).await?,
            history.named(&report)?,
            history.named(&decided)?,
        );
        for id in (0..IDS as i32).filter(|id| !before.contains_key(id) && !now.contains_key(id)) {
            ensure!(
                encoded(found.get(&id)) == encoded(history.wanted.get(&id)),
                "seed {}, _id {id}",
                history.seed
            );
        }
    }
    Ok(())
}

async fn read(collection: &Collection<Document>) -> Result<Documents> {
    let all: Vec<Document> = collection.find(doc! {}).await?.try_collect().await?;
    all.into_iter().map(|one| Ok((one.get_i32("_id")?, one))).collect()
}

/// Documents compare without the order of their fields, and bytes with it.
fn encoded<'a>(documents: impl IntoIterator<Item = &'a Document>) -> Vec<Vec<u8>> {
    documents.into_iter().flat_map(Document::to_vec).collect()
}

enum Edit {
    Insert(Document),
    Delete,
    Update(Document),
    Pipeline(Document),
    /// Reads the document, changes these fields, and writes all of it.
    Replace(Document),
}

impl Edit {
    /// The same edit of `document`, which names an element of the array `l` by its value where this one names a position.
    fn by_element(self, document: &Document) -> Result<Edit> {
        let Edit::Update(operators) = &self else {
            return Ok(self);
        };
        let elements = document.get_array("l")?;
        if operators.contains_key("$pop") {
            return Ok(Edit::Update(doc! { "$pull": { "l": elements.last() } }));
        }

        let new_first = operators.get_document("$set").ok().and_then(|set| set.get("l.0"));
        Ok(match (new_first, elements.first()) {
            (None, _) => self,
            (Some(new), None) => Edit::Update(doc! { "$push": { "l": new } }),
            (Some(new), Some(old)) => {
                let replaced = doc! { "$cond": [{ "$eq": ["$$this", old] }, new, "$$this"] };
                Edit::Pipeline(doc! { "$set": { "l": { "$map": { "input": "$l", "in": replaced } } } })
            }
        })
    }

    /// Returns the document that it met, which is empty for an insert; `None` if it changed nothing. Without a session it is sent as a
    /// command, so the oplog has none either.
    async fn apply(
        &self,
        to: &Collection<Document>,
        id: i32,
        session: Option<&mut ClientSession>,
    ) -> Result<Option<Document>> {
        let met = to.find_one(doc! { "_id": id }).await?.unwrap_or_default();
        if met.is_empty() != matches!(self, Edit::Insert(_)) {
            return Ok(None);
        }

        let mut old = met.clone();
        let query = doc! { "_id": id, "k": old.get("k") };
        if let Edit::Replace(fields) = self {
            old.extend(fields.clone());
        }
        let Some(session) = session else {
            let update = |update: Bson| doc! { "update": to.name(), "updates": [{ "q": &query, "u": update }] };
            let mut command = match self {
                Edit::Insert(new) => doc! { "insert": to.name(), "documents": [new] },
                Edit::Delete => doc! { "delete": to.name(), "deletes": [{ "q": &query, "limit": 1 }] },
                Edit::Update(operators) => update(operators.into()),
                Edit::Pipeline(stage) => update(vec![stage].into()),
                Edit::Replace(_) => update(old.into()),
            };
            command.insert("writeConcern", doc! { "w": 1 });
            let reply = to.client().database(&to.namespace().db).run_command(command).await?;
            ensure!(!reply.contains_key("writeErrors"), "{reply}");
            return Ok((reply.get_i32("nModified").unwrap_or(1) == 1).then_some(met));
        };
        let changed = match self {
            Edit::Insert(new) => to.insert_one(new).session(session).await.map(|_| 1)?,
            Edit::Delete => to.delete_one(query).session(session).await?.deleted_count,
            Edit::Update(operators) => {
                to.update_one(query, operators.clone())
                    .session(session)
                    .await?
                    .modified_count
            }
            Edit::Pipeline(stage) => {
                to.update_one(query, vec![stage.clone()])
                    .session(session)
                    .await?
                    .modified_count
            }
            Edit::Replace(_) => to.replace_one(query, old).session(session).await?.modified_count,
        };
        Ok((changed == 1).then_some(met))
    }
}

struct History {
    seed: u64,
    random: SmallRng,
    /// The last value that was written. Each is new, since the oplog lacks a write that changes nothing.
    fresh: i32,
    is_sharded: bool,
    real: Collection<Document>,
    clean: Collection<Document>,
    /// The paths that mistakes wrote in each document; an empty one is the whole document.
    mistaken: BTreeMap<i32, Vec<&'static str>>,
    /// The documents in which a later write shared such a path.
    contested: BTreeSet<i32>,
    in_transactions: BTreeSet<i32>,
    /// Whether the application took a unique value that a mistake had freed.
    has_taken_value: bool,
    /// The two collections after the history.
    damaged: Documents,
    wanted: Documents,
}

impl History {
    async fn begin(site: &Site<'_>, seed: u64) -> Result<History> {
        let (slot, quick) = (
            seed % SEEDS_IN_ROUND,
            CollectionOptions::builder()
                .write_concern(WriteConcern::nodes(1))
                .build(),
        );
        let [real, clean] = ["real", "clean"].map(|db| {
            site.client
                .database(db)
                .collection_with_options(&format!("c{slot}"), quick.clone())
        });
        let mut history = History {
            seed,
            random: SmallRng::seed_from_u64(seed),
            fresh: 0,
            is_sharded: site.is_cluster && slot < SHARDED,
            real,
            clean,
            mistaken: BTreeMap::new(),
            contested: BTreeSet::new(),
            in_transactions: BTreeSet::new(),
            has_taken_value: false,
            damaged: Documents::new(),
            wanted: Documents::new(),
        };
        if !history.is_sharded {
            site.run(
                "real",
                &format!("{{createIndexes: 'c{slot}', indexes: [{{key: {{u: 1}}, name: 'u', unique: true}}]}}"),
            )
            .await?;
        }
        let documents: Vec<_> = (0..PRESENT).map(|id| history.document(id)).collect();
        for collection in [&history.real, &history.clean] {
            collection.delete_many(doc! {}).await?;
            collection.insert_many(&documents).await?;
        }
        Ok(history)
    }

    fn fresh(&mut self) -> i32 {
        self.fresh += 1;
        self.fresh
    }

    fn document(&mut self, id: i32) -> Document {
        let v = self.fresh();
        doc! { "_id": id, "k": v, "u": v, "a": v, "b": v, "d": { "x": v, "y": v }, "l": [v, -v], "n": 0, "m": 0, "beats": 0 }
    }

    /// An edit, and the path that it writes. Only `n` is declared as a counter.
    fn edit(&mut self, id: i32, has_session: bool) -> (Edit, &'static str) {
        let (v, path) = (
            self.fresh(),
            *["a", "b", "e", "f", "d.x", "d.y", "d.z"]
                .choose(&mut self.random)
                .unwrap_or(&"a"),
        );
        let (operator, path, value) = match self.random.random_range(0..20) {
            0..=2 => return (Edit::Insert(self.document(id)), ""),
            3 => return (Edit::Delete, ""),
            4 => return (Edit::Pipeline(doc! { "$set": { path: v } }), path),
            5 => return (Edit::Replace(doc! { "b": f64::from(v) }), "b"),
            6 | 7 => ("$unset", path, 1),
            8 | 9 => ("$inc", "n", v),
            10 => ("$inc", "m", v),
            11 => ("$push", "l", v),
            12 => ("$addToSet", "l", v),
            13 => ("$pop", "l", 1),
            14 => return (Edit::Update(doc! { "$set": { "l.0": v } }), "l"),
            15 => ("$set", "u", v),
            16 if has_session => ("$set", "k", v),
            _ => ("$set", path, v),
        };
        (Edit::Update(doc! { operator: { path: value } }), path)
    }

    async fn write(
        &mut self,
        id: i32,
        (edit, path): (Edit, &'static str),
        is_mistake: bool,
        session: Option<&mut ClientSession>,
    ) -> Result<()> {
        let Some(met) = edit.apply(&self.real, id, session).await? else {
            return Ok(());
        };
        let mistaken = self.mistaken.entry(id).or_default();
        if is_mistake {
            mistaken.push(path);
            return Ok(());
        }
        if mistaken
            .iter()
            .any(|other| other.starts_with(path) || path.starts_with(other))
        {
            self.contested.insert(id);
        }
        edit.by_element(&met)?.apply(&self.clean, id, None).await.map(drop)
    }

    async fn run(&mut self, culprit: Option<&Mutex<ClientSession>>) -> Result<()> {
        let mut own = self.real.client().start_session().await?;
        let drop_at = (culprit.is_none() && self.seed % 8 == 7 && !self.is_sharded)
            .then(|| self.random.random_range(STEPS / 2..STEPS));
        for step in 0..STEPS {
            if drop_at == Some(step) {
                self.real.drop().await?;
                (0..IDS as i32).for_each(|id| self.mistaken.entry(id).or_default().push(""));
            }
            let is_mistake = self.random.random_ratio(2, 5);
            let mut lent = match culprit {
                Some(culprit) if is_mistake => Some(culprit.lock().await),
                _ => None,
            };
            let session = if is_mistake {
                lent.as_deref_mut()
            } else {
                Some(&mut own)
            };
            let ids = index::sample(&mut self.random, IDS, 2);
            let ids = [0, 1].map(|n| ids.index(n) as i32);
            match (self.random.random_range(0..12), session) {
                (0, Some(session)) if drop_at.is_none() => {
                    session.start_transaction().await?;
                    for id in ids {
                        let edit = self.edit(id, true);
                        self.write(id, edit, is_mistake, Some(session)).await?;
                    }
                    session.commit_transaction().await?;
                    self.in_transactions.extend(ids.iter().filter(|_| is_mistake));
                }
                (1, mut session) if is_mistake => {
                    // A mistake frees a unique value. Then a mistake takes it, two complete a swap, or the application takes it.
                    let all = read(&self.real).await?;
                    let [Some(one), Some(other)] = ids.map(|id| all.get(&id)?.get_i32("u").ok()) else {
                        continue;
                    };
                    let set = |value: i32| (Edit::Update(doc! { "$set": { "u": value } }), "u");
                    let steps = self.random.random_range(1..=3);
                    for (id, value) in [(ids[0], self.fresh()), (ids[1], one), (ids[0], other)]
                        .into_iter()
                        .take(steps)
                    {
                        self.write(id, set(value), true, session.as_deref_mut()).await?;
                    }
                    if steps == 1 && drop_at.is_none() {
                        self.has_taken_value = true;
                        self.write(ids[1], set(one), false, Some(&mut own)).await?;
                    }
                }
                (_, session) => {
                    let edit = self.edit(ids[0], session.is_some());
                    self.write(ids[0], edit, is_mistake, session).await?;
                }
            }
        }
        // An undo knows what a majority has confirmed.
        self.real
            .delete_many(doc! { "_id": -1 })
            .write_concern(WriteConcern::majority())
            .await?;
        (self.damaged, self.wanted) = (read(&self.real).await?, read(&self.clean).await?);
        Ok(())
    }

    /// A write during the undo, to a document that exists before and afterwards, on one shard.
    async fn beat(&mut self) -> Result<()> {
        let stays = |id: &i32| {
            self.wanted
                .get(id)
                .is_some_and(|wanted| wanted.get("k") == self.damaged[id].get("k"))
        };
        let Some(id) = self.damaged.keys().copied().filter(stays).choose(&mut self.random) else {
            return Ok(());
        };
        let query = doc! { "_id": id, "k": self.damaged[&id].get("k") };
        let changed = self
            .real
            .update_one(query, doc! { "$inc": { "beats": 1 } })
            .await?
            .modified_count;
        for document in [&mut self.damaged, &mut self.wanted]
            .into_iter()
            .filter_map(|all| all.get_mut(&id))
        {
            *document.get_i32_mut("beats")? += changed as i32;
        }
        Ok(())
    }

    /// The kind of each conflict in this collection.
    fn named<'a>(&self, report: &'a Value) -> Result<BTreeMap<i32, &'a str>> {
        let name = self.real.namespace().to_string();
        let own = list(&report["conflict_list"])
            .iter()
            .filter(|conflict| conflict["namespace"] == name);
        own.map(|conflict| {
            let (id, kind) = conflict["id"]
                .as_str()
                .zip(conflict["kind"].as_str())
                .with_context(|| conflict.to_string())?;
            Ok((id.parse()?, kind))
        })
        .collect()
    }

    async fn check(&self, report: &Value, count: &mut impl FnMut(&str)) -> Result<()> {
        let (found, named) = (read(&self.real).await?, self.named(report)?);
        let has_contest = named.keys().any(|id| self.contested.contains(id));
        for id in 0..IDS as i32 {
            let (found, damaged, conflict) = (found.get(&id), self.damaged.get(&id), named.get(&id).copied());
            let wanted = if conflict.is_some() {
                damaged
            } else {
                self.wanted.get(&id)
            };
            ensure!(
                encoded(found) == encoded(wanted),
                "_id {id} is {found:?}, and not {wanted:?}; it was {damaged:?}; conflict: {conflict:?}"
            );
            let has_cause = match conflict {
                None => true,
                Some("same_transaction") => has_contest && self.in_transactions.contains(&id),
                Some("rejected") => !self.is_sharded && (has_contest || self.has_taken_value),
                Some(_) => self.contested.contains(&id),
            };
            ensure!(has_cause, "_id {id} has the conflict {conflict:?} without a cause");
            count(conflict.unwrap_or(if found == damaged { "unchanged" } else { "repaired" }));
        }
        Ok(())
    }
}
