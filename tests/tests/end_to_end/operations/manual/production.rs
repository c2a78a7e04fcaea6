//! Follows the page on production, and then runs the first examples of the guides against that cluster. All its machines are
//! this one, so addresses and paths are replaced, and shell functions stand in for `sudo`, `ssh` and `systemctl`.

use std::fs;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::verification::compare;
use headwater_tests::{Cluster, Hook, ReplicaSetSpec, S3, TestEnvironment, s3};

use super::free_address;
use super::page::{Step, steps};
use super::terminal::Terminal;
use crate::operations::{SECRET, workspace};

/// In the order in which they run, each with the number of its blocks with output that are run.
const GUIDES: [(&str, usize); 15] = [
    ("cluster", 1),
    ("upgrade", 1),
    ("storage", 1),
    ("access", 1),
    ("encryption", 1),
    ("query", 1),
    ("masking", 2),
    ("migrating", 1),
    ("verification", 1),
    ("retention", 2),
    ("disaster-recovery", 1),
    ("filters", 1),
    ("monitoring", 1),
    ("sources", 1),
    ("protection", 1),
];

/// `systemctl` starts the command of the unit, with its file of variables. Like `Type=notify`, it waits for a daemon's port.
/// With the default heartbeat, a leader that stalls for a second causes an election, which `status` reports as a problem.
const MACHINES: &str = r#"
sudo() { [ "$1" = -u ] && shift 2; HEADWATER_ALERTS_FREE_SPACE=0% HEADWATER_NODE_DIR=~/$host "$@"; }
ssh() { shift; "$@"; }
systemctl() {
    setting() { sed -n "s/^$1=-\?//p" "$units/$unit.service" | sed "s|/etc/headwater|$HOME/etc|; s|/var/lib/[a-z-]*|$HOME/$host|; s|/usr/bin/||"; }
    unit=$3 variables=$(unit=$3 setting EnvironmentFile) && mkdir -p ~/$host
    env -i PATH="$PATH" HEADWATER_ALERTS_FREE_SPACE=0% HEADWATER_SNAPSHOTS_INTERVAL=52w HEADWATER_NODE_DIR=~/$host $(cat "$variables") \
        HEADWATER_CLUSTER_HEARTBEAT=500ms $(sed -n 's/_ADVERTISE=/_LISTEN=/p' "$variables") $(setting ExecStart) &> ~/$host.log &
    for port in $(sed -n 's/.*_ADVERTISE=.*://p' "$variables"); do
        until (: < /dev/tcp/127.0.0.1/$port) 2> /dev/null; do kill -0 $! || { cat ~/$host.log; return 1; }; sleep 0.1; done
    done
}"#;

/// The examples of the manual, each with what stands in for it.
struct Site(Vec<(&'static str, String)>);

impl Site {
    fn local(&self, text: &str) -> String {
        self.0
            .iter()
            .fold(text.to_owned(), |text, (example, real)| text.replace(example, real))
    }

    /// Runs a step, and compares its output. A command that only reads is repeated until the cluster has caught up.
    async fn follow(&self, terminal: &Terminal, step: Step) -> Result<()> {
        let step = Step {
            command: self.local(&step.command),
            shown: step.shown.iter().map(|line| self.local(line)).collect(),
            ..step
        };
        let command = format!("host={}; {}", step.host, step.command);
        let reads = [" status", " list", " doctor", " timeline"];
        if reads.iter().any(|word| command.contains(word)) {
            return terminal
                .watch(&command, |output| step.resembles(output))
                .await
                .map(drop);
        }
        let output = terminal.run(&command).await?;
        ensure!(step.resembles(&output), "{step:#?} printed:\n{output}");
        Ok(())
    }

    /// Runs the first `count` blocks of a guide that show output.
    async fn read(&self, terminal: &Terminal, guide: &str, count: usize) -> Result<()> {
        let page = page(guide)?;
        let shows = |block: &Vec<Step>| block.iter().any(|step| !step.shown.is_empty());
        let blocks = page
            .split("```")
            .map(steps)
            .filter(|block| block.as_ref().map_or(true, shows));
        let blocks = blocks.take(count).collect::<Result<Vec<_>>>()?;
        ensure!(blocks.len() == count, "{guide}.md shows too little output");
        for step in blocks.into_iter().flatten() {
            self.follow(terminal, step)
                .await
                .with_context(|| format!("in {guide}.md"))?;
        }
        Ok(())
    }
}

fn page(guide: &str) -> Result<String> {
    Ok(fs::read_to_string(workspace().join(format!("docs/guides/{guide}.md")))?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_path_to_production_works_and_the_guides_show_real_output() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let server = || env.replica_set(ReplicaSetSpec::single().not_replayable());
    let (source, spare, bucket, hook) = tokio::try_join!(server(), server(), S3::start_versioned(), Hook::start())?;
    let shop = source.client().database("shop");
    let orders = (1..=1200).map(|n| doc! { "_id": n, "customer": n % 500, "total": n * 3 });
    shop.collection::<Document>("orders").insert_many(orders).await?;
    let customer = |n: i32| {
        let cards = [doc! { "number": n }];
        doc! { "_id": n, "email": format!("{n}@example.com"), "name": "A", "cards": &cards[..], "born": 1970 }
    };
    let customers = shop.collection::<Document>("customers");
    customers.insert_many((0..500).map(customer)).await?;
    shop.collection("logs").insert_one(doc! { "text": "opened" }).await?;
    let user = doc! { "createUser": "backup", "pwd": SECRET, "roles": ["backup", "clusterMonitor"] };
    source.client().database("admin").run_command(user).await?;

    let terminal = Terminal::open(&env)?;
    let home = terminal.home().display().to_string();
    let source_host = source.uri().split('/').nth(2).context("no host")?.to_owned();
    let spare_host = spare.uri().split('/').nth(2).context("no host")?.to_owned();
    let site = Site(vec![
        ("backup1:7480", free_address()?),
        ("backup2:7480", free_address()?),
        ("backup3:7480", free_address()?),
        ("0.0.0.0:7480", free_address()?),
        ("DNS:backup1,DNS:backup2,DNS:backup3", "IP:127.0.0.1".to_owned()),
        ("db1,db2,db3", source_host),
        ("spare:27017", spare_host),
        (
            "region=eu-central-1",
            format!("endpoint=http://127.0.0.1:{}", bucket.port()),
        ),
        ("KEY_ID", s3::KEY_ID.to_owned()),
        ("SECRET_KEY", s3::SECRET.to_owned()),
        ("https://ops.example.com/headwater", hook.url("http")),
        ("/etc/headwater", format!("{home}/etc")),
        ("/var/lib/headwater", format!("{home}/backup1")),
        ("/media/safe", home.clone()),
        (" -g headwater-agent ", " ".to_owned()),
        (" -g headwater ", " ".to_owned()),
        ("--at 15:20", "--at latest".to_owned()),
    ]);
    let units = workspace().join("packaging/systemd");
    terminal
        .run(&format!(
            "units={units:?}; mkdir etc; echo {SECRET} | tee shop.password backup.password {MACHINES}"
        ))
        .await?;

    let production = page("production")?;
    let mut files = ["daemon/daemon.yaml", "daemon/credentials", "agent/agent.env"].into_iter();
    for block in production.split("```").skip(1).step_by(2) {
        if let Some((_, text)) = block.split_once('\n').filter(|(kind, _)| *kind != "console") {
            let name = files
                .next()
                .filter(|name| production.contains(name))
                .context("a file has no name")?;
            fs::write(terminal.home().join(name), site.local(text))?;
        }
        for step in steps(block)? {
            if step.command.contains("key export") {
                // The store's catalog lags the daemons by a moment, which a reader never notices.
                let dry_run = "headwater restore shop --config etc/daemon.yaml --at latest --to-dir dump --dry-run";
                terminal.watch(dry_run, |_| true).await?;
            }
            site.follow(&terminal, step).await?;
        }
    }
    compare(source.client(), spare.client(), "the drill").await?;
    ensure!(!hook.received().is_empty(), "the webhook got no test");

    terminal.run("cd ~ && mv kit first-kit").await?;
    let masking = page("masking")?;
    let rules = masking.split("```").find_map(|block| block.strip_prefix("yaml\n"));
    fs::write(terminal.home().join("staging.yaml"), rules.context("no rules")?)?;
    for (guide, count) in GUIDES {
        site.read(&terminal, guide, count).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts a sharded cluster for one example"]
async fn the_guide_to_sharded_clusters_shows_real_output() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut headwater = env.headwater()?;
    let (cluster, ()) = tokio::try_join!(Cluster::start(&env, 2), headwater.start_daemon())?;
    headwater.start_agent().await?;
    let terminal = Terminal::open(&env)?;
    let (service, key) = (headwater.service(), headwater.node_folder().join("admin.key"));
    terminal
        .run(&format!(
            "export HEADWATER_SERVICE={service} HEADWATER_KEY_FILE={key:?}"
        ))
        .await?;
    let site = Site(vec![(
        "mongos1,mongos2",
        format!("127.0.0.1:{}", cluster.mongos_port()?),
    )]);
    site.read(&terminal, "sharded-clusters", 1).await
}
