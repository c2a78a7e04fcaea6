//! A machine on which MongoDB and `quickstart` run as services, of systemd or of Compose.
//!
//! The services are jobs of a terminal, with the command lines and variables of the packaged files. The driver stands in for mongosh,
//! and for the entry point of MongoDB's image.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use bson::{Document, doc};
use headwater_testkit::ports::free_port;
use headwater_tests::{S3, TestEnvironment, s3, until};
use mongodb::Client;
use serde_json::Value;

use super::page::{Step, block, steps};
use super::{Reader, page_with};
use crate::operations::standalone::initiation;
use crate::operations::{SECRET, workspace};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Manager {
    Systemd,
    Compose,
}

pub struct Machine {
    pub reader: Reader,
    pub manager: Manager,
    /// The password of root; empty for a server without logins.
    password: &'static str,
    mongo_port: u16,
    /// What stands in place of the addresses, paths and owners of the manual.
    replacements: Vec<(&'static str, String)>,
}

impl Machine {
    /// A machine that has the programs, and no data.
    pub async fn new(env: &TestEnvironment, bucket: &S3, manager: Manager, password: &'static str) -> Result<Machine> {
        let reader = Reader::new(env)?;
        let home = reader.terminal.home().display().to_string();
        let mongo_port = free_port()?;
        let etc = if manager == Manager::Compose { "settings" } else { "etc" };
        let replacements = vec![
            ("localhost:27017", format!("127.0.0.1:{mongo_port}")),
            ("mongo:27017", format!("127.0.0.1:{mongo_port}")),
            ("drill:27017", format!("127.0.0.1:{}", free_port()?)),
            ("BUCKET", s3::BUCKET.to_owned()),
            (
                "region=eu-central-1",
                format!("endpoint=http://127.0.0.1:{}", bucket.port()),
            ),
            ("'ROOT_PASSWORD'", password.to_owned()),
            ("/var/lib/mongodb", format!("{home}/mongodb")),
            ("/data/db", format!("{home}/mongodb")),
            ("/var/lib/headwater", format!("{home}/state")),
            ("/etc/headwater", format!("{home}/{etc}")),
            ("/usr/bin/headwater", "headwater".to_owned()),
            (" -o mongodb", String::new()),
            (" -o headwater", String::new()),
            (" -g headwater", String::new()),
            ("chgrp 65532", "chgrp $(id -g)".to_owned()),
            ("cluster recover", "cluster recover --yes".to_owned()),
        ];
        let machine = Machine {
            reader,
            manager,
            password,
            mongo_port,
            replacements,
        };

        let port = free_port()?;
        let uri = machine.uri();
        machine
            .run(&format!(
                "mkdir {etc} mongodb; shopt -s expand_aliases; DB='{uri}' NEW='{uri}' SOURCE='{uri}'
                 export HEADWATER_ALERTS_FREE_SPACE=0% HEADWATER_NET_LISTEN=127.0.0.1:{port} HEADWATER_SERVICE=http://127.0.0.1:{port}
                 sudo() {{ if [ \"$1\" = -u ]; then shift 2; fi; \"$@\"; }}"
            ))
            .await?;
        if manager == Manager::Compose {
            machine.define_containers(port).await?;
        }
        Ok(machine)
    }

    pub async fn run(&self, command: &str) -> Result<String> {
        self.reader.terminal.run(command).await
    }

    /// A file of the project, as it reads on this machine.
    pub fn read(&self, path: &str) -> Result<String> {
        let text = page_with(path, &[])?;
        Ok(self
            .replacements
            .iter()
            .fold(text, |text, (example, real)| text.replace(example, real)))
    }

    pub fn write(&self, path: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.reader.terminal.home().join(path), text)?)
    }

    /// The connection string of root, or one without a login.
    fn uri(&self) -> String {
        let login = if self.password.is_empty() {
            String::new()
        } else {
            format!("root:{}@", self.password)
        };
        format!("mongodb://{login}127.0.0.1:{}/", self.mongo_port)
    }

    /// The application's client, once MongoDB takes writes.
    pub async fn client(&self) -> Result<Client> {
        self.until_writable(self.mongo_port).await?;
        Ok(Client::with_uri_str(self.uri()).await?)
    }

    async fn until_writable(&self, port: u16) -> Result<()> {
        let admin = without_login(port).await?;
        until("a writable server", || async {
            let hello = admin.run_command(doc! { "hello": 1 }).await;
            Ok(hello
                .is_ok_and(|hello| matches!(hello.get_bool("isWritablePrimary"), Ok(true)))
                .then_some(()))
        })
        .await
    }

    /// Types the commands of a section. A file that it shows is written before the service that reads it starts.
    pub async fn follow(&mut self, section: &str) -> Result<()> {
        for step in steps(section)? {
            self.follow_step(&step, section).await?;
        }
        Ok(())
    }

    async fn follow_step(&mut self, step: &Step, section: &str) -> Result<()> {
        match step.command.as_str() {
            "sudo systemctl enable mongod && sudo systemctl restart mongod" => {
                self.write("mongod.conf", block(section, "yaml")?)?;
                self.start_mongo().await
            }
            "sudo systemctl enable --now headwater-quickstart" => {
                self.write("etc/quickstart.env", block(section, "ini")?)?;
                self.start_quickstart().await
            }
            "docker compose up -d mongo initiate" => self.start_mongo().await,
            "docker compose up -d" => {
                self.start_mongo().await?;
                self.start_quickstart().await
            }
            "docker compose up -d --wait --renew-anon-volumes drill" => self.start_drill_server().await,
            "docker compose rm --stop --force --volumes drill" => self.remove("drill").await,
            command if command.starts_with("mongosh --eval 'rs.initiate") => self.initiate(command).await,
            command if command.starts_with("mongosh admin --eval 'db.createUser({user: \"root\"") => {
                self.create_root().await
            }
            command if command.starts_with("mongosh") || command.contains("systemctl") => bail!("unknown: {command}"),
            _ => self.reader.follow(step).await,
        }
    }

    /// Starts a service, unless it runs. Returns whether it did.
    async fn start(&self, name: &str, command: &str) -> Result<bool> {
        if self.reader.terminal.home().join(format!("{name}.pid")).exists() {
            return Ok(false);
        }
        self.run(&format!("({command}) &>> {name}.log & echo $! > {name}.pid"))
            .await?;
        Ok(true)
    }

    async fn kill(&self, name: &str) -> Result<()> {
        self.run(&format!("kill -9 $(< {name}.pid); wait $(< {name}.pid); rm {name}.pid"))
            .await
            .map(drop)
    }

    /// Kills a server, and empties its data directory.
    pub async fn remove(&self, name: &str) -> Result<()> {
        self.kill(name).await?;
        self.run(&format!("rm -r {name} && mkdir {name}")).await.map(drop)
    }

    /// Cuts the power, and starts the services again.
    pub async fn reboot(&self) -> Result<()> {
        self.kill("quickstart").await?;
        self.kill("mongodb").await?;
        self.start_mongo().await?;
        self.start_quickstart().await
    }

    fn mongod(&self, directory: &str, port: u16) -> String {
        let data = self.reader.terminal.home().join(directory);
        format!(
            "mongod --dbpath {} --port {port} --nounixsocket --wiredTigerCacheSizeGB 0.25",
            data.display()
        )
    }

    pub async fn start_mongo(&self) -> Result<()> {
        let is_empty = !self.reader.terminal.home().join("mongodb/WiredTiger").exists();
        if self.manager == Manager::Systemd {
            let command = format!("exec {} --config mongod.conf", self.mongod("mongodb", self.mongo_port));
            return self.start("mongodb", &command).await.map(drop);
        }

        if self
            .start("mongodb", &format!("exec {}", self.command_line("mongo")?))
            .await?
            && is_empty
        {
            self.initiate(&self.service("initiate")?["command"].to_string().replace("\\\"", "\""))
                .await?;
            if !self.password.is_empty() {
                self.create_root().await?;
            }
        }
        Ok(())
    }

    async fn start_drill_server(&self) -> Result<()> {
        ensure!(
            self.service("drill")?["command"].is_null(),
            "the drill's server is no plain one"
        );
        let address = self.replacements.iter().find(|(example, _)| *example == "drill:27017");
        let port = address
            .and_then(|(_, real)| real.split_once(':'))
            .context("no port")?
            .1
            .parse()?;
        self.run("mkdir drill").await?;
        self.start("drill", &format!("exec {}", self.mongod("drill", port)))
            .await?;
        self.until_writable(port).await
    }

    pub async fn start_quickstart(&self) -> Result<()> {
        let command = match self.manager {
            Manager::Compose => format!("exec {}", self.command_line("headwater")?),
            Manager::Systemd => {
                let unit = self.read("packaging/systemd/headwater-quickstart.service")?;
                let setting = |name| {
                    unit.lines()
                        .find_map(|line| line.strip_prefix(name))
                        .context("the unit lacks a setting")
                };
                format!(
                    "set -a; . {}; exec {}",
                    setting("EnvironmentFile=")?,
                    setting("ExecStart=")?
                )
            }
        };
        self.start("quickstart", &command).await.map(drop)
    }

    async fn initiate(&self, text: &str) -> Result<()> {
        without_login(self.mongo_port)
            .await?
            .run_command(initiation(text)?)
            .await?;
        self.until_writable(self.mongo_port).await
    }

    async fn create_root(&self) -> Result<()> {
        let user = doc! { "createUser": "root", "pwd": SECRET, "roles": ["root"] };
        let _: Document = without_login(self.mongo_port).await?.run_command(user).await?;
        Ok(())
    }

    fn service(&self, name: &str) -> Result<Value> {
        let text = interpolated(&self.read("packaging/compose/one-server/compose.yaml")?, self.password)?;
        let text = text.replace("docker-entrypoint.sh mongod", &self.mongod("mongodb", self.mongo_port));
        let file: Value = serde_saphyr::from_str(&text)?;
        Ok(file["services"][name].clone())
    }

    /// The `env` command that gives a program the variables of a service.
    fn environment(&self, name: &str) -> Result<String> {
        let service = self.service(name)?;
        let variables = service["environment"].as_object().context("no variables")?.iter();
        let words = variables.map(|(name, value)| quoted(&format!("{name}={}", value.as_str().unwrap_or_default())));
        Ok(format!("env {}", Vec::from_iter(words).join(" ")))
    }

    fn command_line(&self, name: &str) -> Result<String> {
        let command: Vec<String> = serde_json::from_value(self.service(name)?["command"].clone())?;
        let arguments = Vec::from_iter(command.iter().map(|word| quoted(word))).join(" ");
        let entry_point = if name == "headwater" {
            "$IMAGE_DEFAULTS headwater"
        } else {
            ""
        };
        Ok(format!("{} {entry_point} {arguments}", self.environment(name)?))
    }

    /// Lets `docker compose run` and `exec` run the program with the variables of its service and its image.
    async fn define_containers(&self, port: u16) -> Result<()> {
        let image = fs::read_to_string(workspace().join("xtask/src/package/image.rs"))?;
        ensure!(
            image.contains("\"TMPDIR=/var/lib/headwater\""),
            "the image has other defaults"
        );

        let program = format!("{} $IMAGE_DEFAULTS headwater", self.environment("headwater")?);
        self.run(&format!(
            "mkdir state; IMAGE_DEFAULTS=\"TMPDIR=$HOME/state HEADWATER_KEY_FILE=$HOME/state/admin.key HEADWATER_NET_LISTEN=0.0.0.0:{port}\"
             docker() {{
                 case \"$*\" in
                     'compose exec -T headwater headwater '*) shift 5 ;;
                     'compose exec headwater headwater '* | 'compose run --rm headwater '*) shift 4 ;;
                     *) return 1 ;;
                 esac
                 {program} \"$@\"
             }}"
        ))
        .await
        .map(drop)
    }
}

async fn without_login(port: u16) -> Result<mongodb::Database> {
    let uri = format!("mongodb://127.0.0.1:{port}/?directConnection=true&serverSelectionTimeoutMS=120000");
    Ok(Client::with_uri_str(uri).await?.database("admin"))
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', "'\\''"))
}

/// The Compose file as Compose reads it with this `MONGO_PASSWORD`.
pub fn interpolated(mut text: &str, password: &str) -> Result<String> {
    let mut result = String::new();
    while let Some((before, rest)) = text.split_once("${MONGO_PASSWORD") {
        let (modifier, rest) = rest.split_once('}').context("no closing brace")?;
        let value = match modifier.strip_prefix(":+") {
            _ if password.is_empty() && modifier.starts_with(":?") => bail!("the file needs a password"),
            Some(alternative) if !password.is_empty() => alternative,
            _ => password,
        };
        result += &format!("{before}{value:?}");
        text = rest;
    }
    Ok((result + text).replace("$$", "$"))
}
