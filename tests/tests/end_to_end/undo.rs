//! `headwater undo`, and how `changes` leads to it. The cases of a test share its servers, and each has a database.

mod catalog;
mod documents;
mod incidents;
mod random;
mod rows;
mod traffic;

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, RawDocumentBuf, doc};
use futures::TryStreamExt;
use headwater_model::Ts;
use headwater_tests::verification::position;
use headwater_tests::{Cluster, Headwater, ReplicaSetSpec, TestEnvironment, until};
use mongodb::{Client, Collection};
use serde_json::{Value, json};

use crate::setup::case::note;
use crate::setup::orders::{Shop, ask, pick, refused, text};

/// A source, which may be a cluster, and its backup.
struct Site<'a> {
    headwater: &'a Headwater,
    client: Client,
    uri: String,
    is_cluster: bool,
    /// The replica set, or the shards.
    sets: Vec<Client>,
}

impl<'a> Site<'a> {
    fn of(shop: &'a Shop) -> Site<'a> {
        Site {
            headwater: &shop.headwater,
            client: shop.source.client().clone(),
            uri: shop.source.uri(),
            is_cluster: false,
            sets: vec![shop.source.client().clone()],
        }
    }

    async fn of_cluster(cluster: &Cluster, headwater: &'a mut Headwater) -> Result<Site<'a>> {
        let uri = cluster.uri();
        headwater.start_quickstart(&uri, "default").await?;
        let headwater = &*headwater;
        until("a snapshot of the cluster", || async {
            Ok(ask(headwater, "snapshot take default --wait").await.ok())
        })
        .await?;
        Ok(Site {
            headwater,
            client: Client::with_uri_str(&uri).await?,
            uri,
            is_cluster: true,
            sets: cluster.shards().map(|shard| shard.client().clone()).collect(),
        })
    }

    fn collection(&self, name: &str) -> Collection<Document> {
        let (db, collection) = name.split_once('.').unwrap_or_default();
        self.client.database(db).collection(collection)
    }

    /// Runs commands in the syntax of mongosh, one in each line. Their writes have no session.
    async fn run(&self, db: &str, commands: &str) -> Result<()> {
        for line in commands.lines() {
            let reply = self
                .client
                .database(db)
                .run_raw_command(headwater_query::parse_document(line.trim())?)
                .await;
            let reply = reply.with_context(|| line.to_owned())?;
            ensure!(!reply.contains_key("writeErrors"), "{line}: {reply}");
        }
        Ok(())
    }

    /// A position after all writes so far, and before all further ones.
    async fn now(&self) -> Result<Ts> {
        Ok(note(&self.client).await?.into())
    }

    /// Waits until the backup has all writes so far. `changes` does that too, but gives up after a few seconds.
    async fn until_stored(&self) -> Result<()> {
        let now = self.now().await?;
        let wanted = Some((u64::from(now.seconds()), u64::from(now.ordinal())));
        let all_have_it = |status: &Value| {
            let mut sets = status["replica_sets"].as_array()?.iter();
            sets.all(|set| position(&set["restorable"]["to"]) >= wanted)
                .then_some(())
        };
        self.headwater.until("the last write", &["status"], all_have_it).await
    }

    /// Runs commands, and returns the options that select their changes.
    async fn mistake(&self, db: &str, commands: &str) -> Result<String> {
        let since = self.now().await?;
        self.run(db, commands).await?;
        Ok(format!("--since {since} --until {}", self.now().await?))
    }

    /// The bytes of all documents, by `_id`.
    async fn bytes(&self, name: &str) -> Result<Vec<RawDocumentBuf>> {
        let collection = self.collection(name).clone_with_type();
        Ok(collection
            .find(doc! {})
            .sort(doc! { "_id": 1 })
            .await?
            .try_collect()
            .await?)
    }

    /// Requires documents, in the syntax of mongosh and with spaces between them.
    async fn has(&self, name: &str, documents: &str) -> Result<()> {
        let wanted: Vec<_> = documents
            .split_whitespace()
            .map(headwater_query::parse_document)
            .collect::<Result<_, _>>()?;
        let found = self.bytes(name).await?;
        ensure!(found == wanted, "{name} has {}, and not {documents}", json!(found));
        Ok(())
    }

    fn line(&self, options: &str) -> String {
        format!("undo default {options} --to-uri {}", self.uri)
    }

    /// Runs an undo to its end, and checks what holds for every report.
    async fn undo(&self, options: &str) -> Result<Value> {
        let line = self.line(&format!("{options} --yes --output json"));
        let ended = self.headwater.run(line.split_whitespace()).await?;
        let report: Value = serde_json::from_str(&ended.stdout).with_context(|| format!("{line}: {ended:?}"))?;
        let sum = |fields: &[&str]| fields.iter().map(|field| report[field].as_u64()).sum::<Option<u64>>();
        let named = list(&report["conflict_list"]).len() as u64;
        ensure!(
            sum(&["documents"]) == sum(&["written", "already_right", "conflicts"])
                && sum(&["conflicts", "definition_conflicts"]) == Some(named)
                && ended.code == if named == 0 { 0 } else { 12 },
            "{line}: {ended:?}"
        );
        Ok(report)
    }

    /// The options of the undo that `changes` advises, without the rows that it leaves.
    async fn advised(&self, search: &str) -> Result<String> {
        self.until_stored().await?;
        let shown = text(self.headwater, &format!("changes {search}")).await?;
        let options = shown
            .split_once("headwater undo default ")
            .and_then(|(_, rest)| rest.split_once(" --to-uri URI"));
        Ok(options.with_context(|| shown.clone())?.0.replace('\'', "") + &self.except_left(search, &shown).await?)
    }

    /// The options that exclude each row which a search names as left. `shown` is its text.
    async fn except_left(&self, search: &str, shown: &str) -> Result<String> {
        let lines = shown.lines().filter_map(|line| line.strip_prefix("  left"));
        let named = lines.map(|line| line.trim().strip_prefix("row ")?.split(':').next());
        let option = |row: &str| format!(" --except-row {row}");
        if let Some(rows) = named.collect::<Option<Vec<&str>>>() {
            return Ok(rows.into_iter().map(option).collect());
        }

        // The timing of the traffic decides how many rows are left, and the text only counts those beyond its limit.
        let found = ask(self.headwater, &format!("changes {search}")).await?;
        let left = list(&found["incidents"]).iter().flat_map(|one| list(&one["left"]));
        Ok(left.filter_map(|one| one["row"].as_str()).map(option).collect())
    }

    /// Lets the daemon's reads at the source fail, in the mode of a fail point.
    async fn fail_reads(&self, mode: Bson) -> Result<()> {
        let data = doc! { "failCommands": ["find"], "errorCode": 8, "appName": "headwater restore", "failInternalCommands": true };
        for set in &self.sets {
            set.database("admin")
                .run_command(doc! { "configureFailPoint": "failCommand", "mode": &mode, "data": &data })
                .await?;
        }
        Ok(())
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn conflicts(report: &Value) -> Value {
    pick(&report["conflict_list"], &["id", "kind"])
}

fn written_by(report: &Value) -> String {
    format!("--written-by {}", report["run"].as_str().unwrap_or_default())
}
