//! A daemon with an agent, a source and a target, used as by scripts: by commands with `--output json`, and by HTTP.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::released::{self, List};
use headwater_tests::verification::position;
use headwater_tests::{Ended, Headwater, Hook, Mongod, MongodSpec, ReplicaSet, ReplicaSetSpec, TestEnvironment, until};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpSocket;

use crate::documents;

/// The settings file of the daemon, without the paths of its keys.
const SETTINGS: &str = "
snapshots:
  interval: 2h
encryption:
  deployments: \"on\"
checks:
  pass: 0s
  proofInterval: 0s
alerts:
  agentDown: 10s
";

/// All processes of the test.
pub struct Live {
    /// The daemon, and commands for it.
    pub headwater: Headwater,
    /// The source of the deployment `shop`.
    pub source: ReplicaSet,
    /// The target of restores.
    pub target: Mongod,
    /// The webhook that receives alerts.
    pub hook: Hook,
    /// Reserves an address on which nothing listens.
    pub unused: TcpSocket,
    /// The documents of each release, expanded.
    promised: Vec<(String, List)>,
    /// The output of each command, as a list of fields.
    printed: Mutex<List>,
    /// The last field, so that it is dropped last.
    pub env: TestEnvironment,
}

impl Live {
    /// Starts the servers and the daemon, whose settings `configure` may change.
    pub async fn start(env: TestEnvironment, configure: impl FnOnce(Headwater) -> Headwater) -> Result<Live> {
        let source = ReplicaSetSpec::single().not_replayable();
        let (source, target) = tokio::try_join!(env.replica_set(source), env.mongod(MongodSpec::default()))?;
        fill(&source).await?;
        let hook = Hook::start().await?;
        let unused = TcpSocket::new_v4()?;
        unused.bind("127.0.0.1:0".parse()?)?;

        let headwater = configure(env.headwater()?.with_snapshot_interval(""));
        let made = headwater.run(["key", "new", "first"]).await?;
        ensure!(made.stdout.starts_with("first "), "{made:?}");
        let (keys, settings) = (env.path().join("master.keys"), env.path().join("headwater.yaml"));
        std::fs::write(&keys, made.stdout)?;
        let own = format!("  masterKeyFile: {}\n  deployments:", keys.display());
        let settings_text = SETTINGS.replace("  deployments:", &own) + &format!("  webhook: {}\n", hook.url("http"));
        std::fs::write(&settings, settings_text)?;
        let mut headwater = headwater.with_env("HEADWATER_CONFIG", &settings.display().to_string());
        headwater = headwater.with_agent_flags(&["--limit-rate", "50MB", "--scans", "1", "--memory", "1GiB"]);
        headwater.start_daemon().await?;

        let promised = released::all("documents")?.into_iter();
        let live = Live {
            headwater,
            source,
            target,
            hook,
            unused,
            promised: promised
                .map(|(version, list)| (version, documents::expanded(&list)))
                .collect(),
            printed: Mutex::default(),
            env,
        };
        Ok(live)
    }

    /// Runs a command with `--output json`, whose output must be this document. If `document` is empty, the fields of the
    /// output are listed.
    pub async fn shows(&self, command: &str, arguments: &[&str], document: &str) -> Result<Value> {
        let all: Vec<&str> = command.split(' ').chain(arguments.iter().copied()).collect();
        let value = self.headwater.json(&all).await?;
        let name = format!("headwater {command}");
        if document.is_empty() {
            self.printed(|printed| documents::describe(&name, &value, printed));
        } else {
            self.require(&name, document, &value)?;
            self.printed(|printed| printed.add(&name, [format!("prints {document}")]));
        }
        Ok(value)
    }

    /// The output of all commands so far, to read it or to add to it.
    pub fn printed<T>(&self, change: impl FnOnce(&mut List) -> T) -> T {
        change(&mut self.printed.lock())
    }

    /// Runs a command that must end with this exit code.
    pub async fn ends(&self, code: i32, arguments: &[&str]) -> Result<Ended> {
        self.ends_with(code, arguments, &[]).await
    }

    /// Runs a command line whose arguments have no spaces, and which must end with this exit code.
    pub async fn says(&self, code: i32, line: &str) -> Result<Ended> {
        self.ends(code, &line.split_whitespace().collect::<Vec<_>>()).await
    }

    /// Like [`Live::shows`], for arguments without spaces.
    pub async fn prints(&self, command: &str, arguments: &str, document: &str) -> Result<Value> {
        self.shows(command, &Vec::from_iter(arguments.split_whitespace()), document)
            .await
    }

    /// Like [`Live::ends`], with environment variables.
    pub async fn ends_with(&self, code: i32, arguments: &[&str], variables: &[(&str, &str)]) -> Result<Ended> {
        let mut command = self.headwater.command(arguments);
        command.envs(variables.iter().copied());
        let ended = Headwater::end(command).await?;
        ensure!(ended.code == code, "{arguments:?} was to end with {code}: {ended:?}");
        Ok(ended)
    }

    /// Requires that a document has everything that each release promised: `Status`, `{}` for any document, or a `list of`
    /// documents.
    pub fn require(&self, subject: &str, document: &str, value: &Value) -> Result<()> {
        if let Some(one) = document.strip_prefix("list of ") {
            let items = value
                .as_array()
                .with_context(|| format!("{subject}: no list: {value}"))?;
            return items.iter().try_for_each(|item| self.require(subject, one, item));
        }
        if document == "{}" {
            ensure!(value.is_object(), "{subject}: no document: {value}");
            return Ok(());
        }
        for (version, promised) in &self.promised {
            // An earlier release did not have this document, so it promised nothing.
            let missing = documents::missing(promised, document, value);
            ensure!(
                missing.is_empty(),
                "{subject} is not as in {version}:\n{}",
                missing.join("\n")
            );
        }
        Ok(())
    }

    /// Waits until the initial sync of `shop` is complete.
    pub async fn until_complete(&self) -> Result<()> {
        let complete = |shown: &Value| {
            let set = &shown["replica_sets"][0];
            (set["phase"] == "complete" && !set["restorable"].is_null()).then_some(())
        };
        self.headwater
            .until("an initial sync", &["deployment", "show", "shop"], complete)
            .await
    }

    /// Waits until everything that was written to the source can be restored. Returns the position.
    pub async fn until_stored(&self, mark: &str) -> Result<String> {
        let end = self.source.mark(mark).await?;
        let wanted = (u64::from(end.seconds()), u64::from(end.ordinal()));

        // The status may list another deployment of the same source first, whose stream can be ahead.
        let is_stored = |shown: &Value| {
            let reached = position(&shown["replica_sets"][0]["restorable"]["to"])?;
            (reached >= wanted).then_some(())
        };
        self.headwater
            .until(mark, &["deployment", "show", "shop"], is_stored)
            .await?;
        Ok(end.to_string())
    }

    /// An unused path.
    pub fn new_path(&self, name: &str) -> Result<String> {
        Ok(self.env.new_folder("out")?.join(name).display().to_string())
    }

    /// Creates a key with `access create`, and stores it in a file.
    pub async fn key(&self, name: &str, what: &[&str]) -> Result<PathBuf> {
        let made = self
            .shows("access create", &[&[name], what].concat(), "CreatedKey")
            .await?;
        let file = self.headwater.folder().join(format!("{name}.key"));
        std::fs::write(&file, made["key"].as_str().context("no key")?)?;
        Ok(file)
    }

    /// Sends a request, with the key in a file if one is given. Returns status and body.
    pub async fn ask(&self, route: &str, key: Option<&Path>, body: Option<&Value>) -> Result<(u16, Vec<u8>)> {
        self.headwater.request(route, key, body).await
    }

    /// Sends a request whose answer must be JSON.
    pub async fn answer(&self, route: &str, body: Option<&Value>) -> Result<Value> {
        self.headwater.json_by_http(route, "admin.key", body).await
    }
}

/// Creates two collections, one with an index, and a user.
async fn fill(source: &ReplicaSet) -> Result<()> {
    let shop = source.client().database("shop");
    for (name, count) in [("orders", 200), ("logs", 20)] {
        let documents = (0..count).map(|id| doc! { "_id": id, "n": 0, "text": format!("{id}").repeat(50) });
        shop.collection::<Document>(name).insert_many(documents).await?;
    }
    let index = doc! { "key": { "n": 1 }, "name": "n_1" };
    shop.run_command(doc! { "createIndexes": "orders", "indexes": [index] })
        .await?;
    let user = doc! { "createUser": "clerk", "pwd": "clerk", "roles": ["read"] };
    shop.run_command(user).await?;
    Ok(())
}

/// Waits until a restore is running, and returns its id.
pub async fn until_running(live: &Live) -> Result<String> {
    until("a restore that runs", || async {
        let restores = live.headwater.json(&["restores", "list"]).await?;
        let running = restores
            .as_array()
            .into_iter()
            .flatten()
            .find(|restore| restore["state"] == "running");
        Ok(running.map(|restore| restore["id"].to_string()))
    })
    .await
}
