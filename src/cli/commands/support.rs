//! `headwater support bundle`: one file with what a person needs to investigate a problem.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use futures::future::join_all;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_host::WallClock;
use headwater_host::errln;
use headwater_host::real::SystemClock;
use headwater_model::limits::SUPPORT_LOG_FILE_MAX_BYTES;
use serde_json::{Map, Value, json};

use crate::cli::commands::{daemon, doctor};
use crate::cli::support::global::Global;
use crate::cli::support::typed;
use crate::diagnosis::{self, recent_log};
use crate::{confirm, output};

/// The sections that the service provides: name, route, content.
const SECTIONS: [(&str, &str, &str); 6] = [
    (
        "status",
        "/api/v1/status",
        "states, alerts, versions of agents and sources",
    ),
    ("cluster", "/api/v1/cluster", "nodes with addresses and versions"),
    (
        "deployments",
        "/api/v1/deployments",
        "sources without their credentials",
    ),
    ("restores", "/api/v1/restores", "recent restores with their collections"),
    ("doctor", "/api/v1/doctor", "results of `headwater doctor`"),
    (
        "nodes",
        "/api/v1/support",
        "settings, recent log and metrics of each daemon",
    ),
];

/// Collect information for a bug report.
#[derive(Debug, Subcommand)]
pub enum Support {
    /// Write versions, settings, status, recent logs and metrics to one file, without secrets
    Bundle(Bundle),
}

/// The options of `support bundle`.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater support bundle --dry-run | less
  headwater support bundle --to case-17.json --log-file agent.log
  # If no daemon runs
  headwater support bundle --config /etc/headwater/daemon.yaml --log-file daemon.log\n")]
pub struct Bundle {
    /// File to create
    #[arg(long = "to", alias = "to-file")]
    #[arg(value_name = "FILE", default_value = "headwater-support.json", value_parser = typed::path())]
    to_file: PathBuf,
    /// Include the tail of this log file, such as an agent's; may be repeated
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    log_file: Vec<PathBuf>,
    /// Include this settings file and the result of checking it on this machine
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// Print the whole bundle, and write no file
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A part of the bundle, or why it is missing.
struct Section {
    name: String,
    about: &'static str,
    content: Outcome<Value>,
}

impl Bundle {
    /// Runs the command.
    pub async fn run(self, global: Global) -> Outcome {
        let file = &self.to_file;
        if !self.dry_run && file.exists() {
            let error = CommandError::new(Exit::Conflict, format!("{} already exists", file.display()));
            return Err(error.help("choose another name with --to, or remove it"));
        }

        let sections = self.collect(&global).await?;
        let text = format!("{:#}", document(&sections));
        if self.dry_run {
            return output::print(&text);
        }

        errln!("{}\n", overview(&sections));
        confirm::typed(
            &format!("{} will be written; nothing is sent anywhere.", file.display()),
            "yes",
            self.yes,
        )?;

        let written = File::create_new(file).and_then(|mut new| new.write_all(text.as_bytes()));
        written.map_err(|error| file_error("write", file, &error))?;
        let result = json!({ "file": file.to_string_lossy(), "bytes": text.len() });
        global.output.print(&result, |_| {
            format!("Wrote {} ({}).", file.display(), output::bytes(text.len() as u64))
        })
    }

    /// Fails only if nothing can be collected: a bundle is needed most when something does not answer.
    async fn collect(&self, global: &Global) -> Outcome<Vec<Section>> {
        let mut sections = Vec::new();
        for file in &self.log_file {
            let lines = end_of(file).map_err(|error| file_error("read", file, &error))?;
            sections.push(Section {
                name: format!("log {}", file.display()),
                about: "the end of this file",
                content: Ok(json!(lines)),
            });
        }

        if let Some(file) = &self.config {
            // The error may quote a secret from the file.
            let content = match daemon::settings([], Some(file)) {
                Ok(settings) => {
                    json!({ "settings": diagnosis::without_secrets(&settings), "doctor": doctor::diagnose_settings(file).await? })
                }
                Err(_) => json!({ "error": "the settings cannot be used; `headwater doctor --config FILE` says why" }),
            };
            sections.push(Section {
                name: "local".to_owned(),
                about: "the settings file and its test",
                content: Ok(content),
            });
        }

        let client = &global.client();
        let requests = SECTIONS.map(|(name, route, about)| async move {
            let content = match client {
                Ok(client) => client.get_patiently(route).await,
                Err(error) => Err(error.clone()),
            };
            Section {
                name: name.to_owned(),
                about,
                content,
            }
        });
        sections.extend(join_all(requests).await);

        match sections.first().map(|first| &first.content) {
            Some(Err(error)) if sections.iter().all(|section| section.content.is_err()) => Err(error.clone()),
            _ => Ok(sections),
        }
    }
}

fn document(sections: &[Section]) -> Value {
    let created = jiff::Timestamp::from_millisecond(SystemClock.now_ms()).ok();
    let mut all = Map::new();
    all.insert(
        "about".to_owned(),
        json!({ "created": created, "by": diagnosis::system() }),
    );
    for section in sections {
        all.insert(
            section.name.clone(),
            section.content.clone().unwrap_or_else(|error| error.json()),
        );
    }

    let mut all = Value::Object(all);
    redact(&mut all);
    all
}

fn redact(value: &mut Value) {
    match value {
        Value::String(text) => *text = recent_log::redacted(text),
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => fields.values_mut().for_each(redact),
        _ => {}
    }
}

fn overview(sections: &[Section]) -> String {
    let row = |section: &Section| match &section.content {
        Ok(content) => vec![
            section.name.clone(),
            output::bytes(format!("{content:#}").len() as u64),
            section.about.to_owned(),
        ],
        Err(error) => vec![section.name.clone(), "missing".to_owned(), error.message.clone()],
    };
    format!(
        "{}\n\nPasswords and keys are removed. Names of hosts, users and collections stay, and logs may quote an _id or a \
         filter.\n--dry-run prints everything.",
        output::table(&["section", "size", "content"], sections.iter().map(row).collect(), "")
    )
}

/// The last lines of a file; the first ones of a pipe. A partial line is dropped, since half of a secret would not be
/// recognised as one.
fn end_of(path: &Path) -> io::Result<Vec<String>> {
    let mut file = File::open(path)?;
    let skipped = file.metadata()?.len().saturating_sub(SUPPORT_LOG_FILE_MAX_BYTES);
    if skipped > 0 {
        file.seek(SeekFrom::Start(skipped))?;
    }

    let mut bytes = Vec::new();
    let is_full = file.take(SUPPORT_LOG_FILE_MAX_BYTES).read_to_end(&mut bytes)? as u64 == SUPPORT_LOG_FILE_MAX_BYTES;
    let text = String::from_utf8_lossy(&bytes);
    let whole = text
        .split_inclusive('\n')
        .skip(usize::from(skipped > 0))
        .filter(|line| !is_full || line.ends_with('\n'));
    Ok(whole.map(|line| line.trim_end().to_owned()).collect())
}
