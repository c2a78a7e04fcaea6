//! Runs the commands of the README and the tutorial. The tests add only what the pages leave to the reader: addresses,
//! oplog positions, confirmations and waiting.

mod lost_server;
mod one_server;
mod page;
mod production;
mod runbook;
pub mod service;
mod terminal;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_testkit::ports::free_port;
use headwater_tests::{ReplicaSetSpec, TestEnvironment};
use mongodb::{Client, Collection};

use self::page::{Step, steps, value_of};
use self::terminal::Terminal;
use crate::operations::{with_access_control, workspace};

/// Follows a page.
pub struct Reader {
    terminal: Terminal,
    /// The last output of `headwater changes`, from which ids and oplog positions are copied.
    changes: String,
}

impl Reader {
    fn new(env: &TestEnvironment) -> Result<Reader> {
        Ok(Reader {
            terminal: Terminal::open(env)?,
            changes: String::new(),
        })
    }

    async fn follow(&mut self, step: &Step) -> Result<()> {
        let command = self.completed(&step.command)?;
        if command.ends_with(" status") {
            self.terminal.watch(&command, |output| step.is_shown_in(output)).await?;
            return Ok(());
        }
        if command.starts_with("headwater changes") {
            // The command waits only a few seconds for the last writes.
            self.changes = self.terminal.watch(&command, |output| step.is_shown_in(output)).await?;
            return Ok(());
        }
        let output = self.terminal.run(&command).await?;
        ensure!(step.is_shown_in(&output), "{step:#?} printed:\n{output}");
        if let Some(address) = value_of("--listen", &command).or(value_of("--port", &command)) {
            let port = address.trim_start_matches("127.0.0.1:");
            self.terminal
                .watch(&format!("(: < /dev/tcp/127.0.0.1/{port})"), |_| true)
                .await?;
        }
        Ok(())
    }

    /// The command with real ids and oplog positions in place of the examples, and with its question answered.
    fn completed(&self, example: &str) -> Result<String> {
        let mut command = example.to_owned();
        for flag in ["--incident", "--at"] {
            if let Some(position) = value_of(flag, example).filter(|value| flag == "--incident" || value.contains(','))
            {
                let printed = value_of(flag, &self.changes).with_context(|| format!("`changes` printed no {flag}"))?;
                command = command.replace(position, printed);
            }
        }
        let asks = [" undo ", " restore "]
            .iter()
            .any(|verb| example.contains(&format!("headwater{verb}")));
        if asks && !example.contains("--yes") {
            command += " --yes";
        }
        Ok(command)
    }

    async fn until_restorable(&self) -> Result<()> {
        let is_restorable = |output: &str| {
            serde_json::from_str::<serde_json::Value>(output)
                .is_ok_and(|status| !status["replica_sets"][0]["restorable"].is_null())
        };
        self.terminal
            .watch("headwater status --output json", is_restorable)
            .await
            .map(drop)
    }
}

/// The collection `shop.members`, as the README and the runbook show it.
struct Members(Collection<Document>);

impl Members {
    fn of(client: &Client) -> Members {
        Members(client.database("shop").collection("members"))
    }

    fn documents() -> Vec<Document> {
        let tiers = ["gold", "silver"].into_iter().cycle();
        let member = |(id, tier): (i32, &str)| doc! { "_id": id, "tier": tier };
        (0..500).zip(tiers).map(member).collect()
    }

    async fn fill(&self) -> Result<()> {
        self.0.insert_many(Members::documents()).await?;
        Ok(())
    }

    /// The mistake: an update without its filter.
    async fn downgrade_all(&self) -> Result<()> {
        self.0.update_many(doc! {}, doc! { "$set": { "tier": "none" } }).await?;
        Ok(())
    }

    async fn ensure_intact(&self) -> Result<()> {
        let cursor = self.0.find(doc! {}).sort(doc! { "_id": 1 }).await?;
        let found: Vec<Document> = cursor.try_collect().await?;
        ensure!(found == Members::documents(), "the members differ");
        Ok(())
    }
}

/// A page in which each example has been replaced.
fn page_with(name: &str, replacements: &[(&str, String)]) -> Result<String> {
    let mut page = std::fs::read_to_string(workspace().join(name))?;
    for (example, real) in replacements {
        ensure!(page.contains(example), "{name} no longer has {example}");
        page = page.replace(example, real);
    }
    Ok(page)
}

fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_port()?))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_readme_work() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let admin = with_access_control(&env, &mut source).await?;
    let reading = doc! { "createUser": "backup", "pwd": "PASSWORD", "roles": ["backup", "clusterMonitor"] };
    let writing = doc! { "createUser": "dba", "pwd": "typed", "roles": [{ "role": "readWrite", "db": "shop" }] };
    admin.run_command(reading).await?;
    admin.run_command(writing).await?;
    let members = Members::of(admin.client());
    members.fill().await?;

    let page = page_with(
        "README.md",
        &[
            ("db1,db2,db3/?replicaSet=rs0", source.uri().replace("mongodb://", "")),
            // These commands would ask for the password.
            ("//backup@", "//backup:PASSWORD@".to_owned()),
            ("//dba@", "//dba:typed@".to_owned()),
            ("quickstart", format!("quickstart --listen {}", free_address()?)),
            ("10.0.0.1:7480", free_address()?),
            ("10.0.0.2:7480", free_address()?),
            ("10.0.0.3:7480", free_address()?),
            ("/mnt/backups", "$HOME/store".to_owned()),
            ("/var/lib/headwater", "backup1".to_owned()),
        ],
    )?;

    let mut reader = Reader::new(&env)?;
    // `cargo xtask check-package git` tests the installation.
    for mut step in steps(&page)?
        .into_iter()
        .filter(|step| !step.command.starts_with("cargo install"))
    {
        let (host, command) = (&step.host, step.command.clone());
        match value_of("headwater", &command) {
            Some("daemon") => step.command += &format!(" --dir {host} &> {host}.log &"),
            Some("agent") => step.command += " &> agent.log &",
            Some("status") => {
                reader
                    .terminal
                    .watch("test -s .local/state/headwater/local.json", |_| true)
                    .await?;
                reader.until_restorable().await?;
            }
            Some("changes") => members.downgrade_all().await?,
            _ => {}
        }
        reader.follow(&step).await?;
        if command.contains("--init") {
            reader
                .terminal
                .watch("cp backup1/{cluster,agent}.key .", |_| true)
                .await?;
        }
    }

    let has_joined = |nodes: &str| nodes.matches(" voter ").count() == 2;
    reader.terminal.watch("headwater cluster status", has_joined).await?;
    reader.until_restorable().await?;

    let dumped = std::fs::read(reader.terminal.home().join("dump/shop/members.bson"))?;
    let encoded: Result<Vec<_>, _> = Members::documents().iter().map(Document::to_vec).collect();
    ensure!(dumped == encoded?.concat(), "the dump differs");
    ensure!(!reader.changes.is_empty(), "the README looks for no mistake");
    members.ensure_intact().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs mongosh"]
async fn the_commands_of_the_tutorial_print_what_it_shows() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let nodes = [free_address()?, free_address()?, free_address()?];
    let page = page_with(
        "docs/tutorial.md",
        &[
            ("27117", free_port()?.to_string()),
            ("127.0.0.1:7481", nodes[0].clone()),
            ("127.0.0.1:7482", nodes[1].clone()),
            ("127.0.0.1:7483", nodes[2].clone()),
        ],
    )?;
    let mut reader = Reader::new(&env)?;
    // A command is formatted in the syntax of a shell, with its variables.
    let mongosh = xtask::tools::mongosh(reader.terminal.home())?;
    reader
        .terminal
        .run(&format!("mongosh() {{ {mongosh:?} \"$@\"; }}"))
        .await?;

    let mut has_killed = false;
    for mut step in steps(&page)? {
        if step.command == "kill -9 $pid1" {
            let status = reader
                .terminal
                .watch("headwater cluster status", |rows| leader(rows, &nodes).is_some())
                .await?;
            step.command = format!("kill -9 $pid{}", leader(&status, &nodes).context("no leader")?);
            has_killed = true;
        }
        reader.follow(&step).await?;
    }
    ensure!(has_killed, "the tutorial kills no leader");
    Ok(())
}

/// Which of the addresses leads according to `cluster status`, counted from 1.
fn leader(status: &str, nodes: &[String]) -> Option<usize> {
    let leads = |node: &String| status.lines().any(|row| row.contains(node) && row.contains(" leader "));
    nodes.iter().position(leads).map(|index| index + 1)
}
