//! A protected source, and the steps that many tests share.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::replica_set::{Role, wait_for_role};
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Ended, Headwater, Mongod, ReplicaSet, ReplicaSetSpec, TestEnvironment, until};
use mongodb::Client;
use serde_json::Value;

pub struct Case {
    pub source: ReplicaSet,
    pub headwater: Headwater,
    /// Dropped last.
    pub env: TestEnvironment,
}

impl Case {
    /// An empty source, a daemon and an agent.
    pub async fn new() -> Result<Case> {
        Case::on(&xtask::mongod::default_release()).await
    }

    pub async fn on(release: &str) -> Result<Case> {
        let env = TestEnvironment::new().await?;
        let source = env.replica_set(server(release)).await?;
        let mut headwater = env.headwater()?;
        headwater.start_daemon().await?;
        headwater.start_agent().await?;
        Ok(Case { source, headwater, env })
    }

    /// Adds the source as the deployment `default`, and waits until it can be restored.
    pub async fn protect(&self) -> Result<()> {
        self.protect_at(&self.source.uri()).await
    }

    pub async fn protect_at(&self, uri: &str) -> Result<()> {
        self.add(uri).await?;
        until_complete(&self.headwater).await
    }

    pub async fn add(&self, uri: &str) -> Result<Ended> {
        self.headwater.run(["deployment", "add", "default", "--uri", uri]).await
    }

    /// Runs a command at the source.
    pub async fn run(&self, db: &str, command: Document) -> Result<Document> {
        run(self.source.client(), db, command).await
    }

    /// An empty server of the source's release.
    pub async fn target(&self) -> Result<ReplicaSet> {
        self.env.replica_set(server(self.source.release())).await
    }

    /// A standalone server with access control, and a client of its user `root`.
    pub async fn guarded_target(&self) -> Result<(Mongod, Client)> {
        let spec = server(self.source.release()).mongod.arguments(&["--auth"]);
        let target = self.env.mongod(spec).await?;
        let root = doc! { "createUser": "root", "pwd": "x", "roles": ["root"] };
        run(target.client(), "admin", root).await?;
        let client = Client::with_uri_str(login(&target, "admin", "root")).await?;
        Ok((target, client))
    }

    /// The same as a replica set, for what a standalone server does not support.
    pub async fn guarded_set(&self) -> Result<(ReplicaSet, Client)> {
        let mut target = self.target().await?;
        let root = doc! { "createUser": "root", "pwd": "x", "roles": ["root"] };
        run(target.client(), "admin", root).await?;
        let key = self.path("members.key")?;
        std::fs::write(&key, "abcdefgh")?;
        std::fs::set_permissions(&key, PermissionsExt::from_mode(0o600))?;
        let member = target.member_mut(0);
        member.stop().await?;
        member.spec_mut().arguments.push(format!("--keyFile={key}"));
        member.start_again().await?;
        wait_for_role(member, Role::Primary).await?;
        let client = Client::with_uri_str(login(member, "admin", "root")).await?;
        // With access control, a reply has no position until the server has loaded the keys that sign its time.
        until("the server to tell its time", || async {
            let reply = run(&client, "admin", doc! { "ping": 1 }).await?;
            Ok(reply.contains_key("operationTime").then_some(()))
        })
        .await?;
        Ok((target, client))
    }

    /// The present position of the source, once it is stored.
    pub async fn stored(&self) -> Result<String> {
        let at = self.source.mark("now").await?;
        until_stored(&self.headwater, at).await?;
        Ok(at.to_string())
    }

    /// Restores the present state.
    pub async fn restore(&self, options: &[&str]) -> Result<Ended> {
        self.restore_at(&self.stored().await?, options).await
    }

    pub async fn restore_at(&self, at: &str, options: &[&str]) -> Result<Ended> {
        let command = ["restore", "default", "--yes", "--at", at];
        self.headwater.run(command.iter().chain(options)).await
    }

    /// A path that does not exist yet.
    pub fn path(&self, name: &str) -> Result<String> {
        let path = self.env.new_folder("out")?.join(name);
        Ok(path.to_str().context("a path that is no text")?.to_owned())
    }

    /// Adds a member with these settings to the source, and waits until it is a secondary.
    pub async fn add_member(&self, settings: Document) -> Result<Mongod> {
        let member = self.env.mongod(self.source.spec().mongod.clone()).await?;
        let mut row = doc! { "_id": i32::from(member.port() % 200) + 1, "host": member.address() };
        row.extend(settings);
        reconfigure(self.source.client(), |members| members.push(row.clone().into())).await?;
        wait_for_role(&member, Role::Secondary).await?;
        Ok(member)
    }

    /// Waits until the status of the replica set shows something.
    pub async fn until_status(&self, what: &str, shows: impl Fn(&Value) -> bool) -> Result<Value> {
        let found = |status: &Value| Some(status["replica_sets"][0].clone()).filter(&shows);
        self.headwater.until(what, &["status"], found).await
    }
}

pub fn server(release: &str) -> ReplicaSetSpec {
    let spec = ReplicaSetSpec::single().not_replayable().release(release);
    spec.parameter("ttlMonitorEnabled", false)
}

/// The settings of a member that neither votes nor serves clients.
pub fn hidden() -> Document {
    doc! { "hidden": true, "priority": 0, "votes": 0 }
}

pub async fn reconfigure(primary: &Client, change: impl Fn(&mut Vec<bson::Bson>)) -> Result<()> {
    until("the set to take another configuration", || async {
        let mut reply = run(primary, "admin", doc! { "replSetGetConfig": 1 }).await?;
        let config = reply.get_document_mut("config")?;
        config.insert("version", config.get_i32("version")? + 1);
        change(config.get_array_mut("members")?);
        // The server rejects it until the last change is committed.
        Ok(run(primary, "admin", doc! { "replSetReconfig": config.clone() })
            .await
            .ok()
            .map(drop))
    })
    .await
}

/// The connection string of a user whose password is `x`.
pub fn login(server: &Mongod, db: &str, user: &str) -> String {
    format!("mongodb://{user}:x@{}/?authSource={db}", server.address())
}

pub async fn run(client: &Client, db: &str, command: Document) -> Result<Document> {
    let reply = client.database(db).run_command(command.clone()).await;
    let reply = reply.with_context(|| format!("{:.300}", command.to_string()))?;
    ensure!(!reply.contains_key("writeErrors"), "{reply}");
    Ok(reply)
}

/// Writes a no-op entry, and returns its position. The server fails at once if it cannot get its global lock.
pub async fn note(client: &Client) -> Result<bson::Timestamp> {
    let reply = until("the lock for a no-op entry", || async {
        match run(client, "admin", doc! { "appendOplogNote": 1, "data": { "test": 1 } }).await {
            Err(error) if format!("{error:#}").contains("LockFailed") => Ok(None),
            reply => reply.map(Some),
        }
    })
    .await?;
    Ok(reply.get_timestamp("operationTime")?)
}

/// Inserts documents with these `_id`s into a collection of `shop`, with majority write concern.
pub async fn fill(client: &Client, collection: &str, ids: std::ops::Range<i32>) -> Result<()> {
    let documents: Vec<_> = ids.map(|id| doc! { "_id": id, "n": id }).collect();
    let insert = doc! { "insert": collection, "documents": documents, "writeConcern": { "w": "majority" } };
    run(client, "shop", insert).await.map(drop)
}

pub async fn count(client: &Client, db: &str, collection: &str) -> Result<u64> {
    let collection = client.database(db).collection::<Document>(collection);
    Ok(collection.count_documents(doc! {}).await?)
}

pub async fn names(client: &Client, db: &str) -> Result<Vec<String>> {
    let mut names = client.database(db).list_collection_names().await?;
    names.sort();
    Ok(names)
}

/// Requires an exit code, and that the output has all these parts.
pub fn says(ended: &Ended, code: i32, parts: &[&str]) -> Result<()> {
    let output = format!("{}\n{}", ended.stdout, ended.stderr);
    let has_all = parts.iter().all(|part| output.contains(part));
    ensure!(
        ended.code == code && has_all,
        "expected {code} and {parts:?}, found {}:\n{output}",
        ended.code
    );
    Ok(())
}

/// Whether a command that began then may have stopped waiting for the last writes, as it does on a stalled machine.
pub fn may_have_given_up(began: tokio::time::Instant) -> bool {
    began.elapsed().as_secs() >= headwater_model::limits::PRESENT_WAIT_SECONDS
}

pub fn json(ended: &Ended) -> Result<Value> {
    serde_json::from_str(&ended.stdout).with_context(|| format!("{ended:?}"))
}

/// Runs the genuine mongorestore, which must succeed.
pub async fn mongorestore(uri: &str, archive: &str, options: &[&str]) -> Result<()> {
    let mut command = std::process::Command::new(xtask::tools::program("mongorestore")?);
    command.args([format!("--uri={uri}"), format!("--archive={archive}")]);
    command.args(options);
    says(&Headwater::end(command).await?, 0, &[" 0 document(s) failed"])
}

pub fn mode(path: impl AsRef<Path>) -> Result<u32> {
    Ok(std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(path)?.permissions()) & 0o777)
}
