//! `headwater doctor`: tests everything that backups need, and says what to do.

use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_protocol::diagnosis::{Diagnosis, Severity};

use crate::cli::commands::daemon;
use crate::cli::support::global::Global;
use crate::cli::support::typed;
use crate::diagnosis::{self, HERE};
use crate::output::{advice, aligned, counted, terminal, wrapped, zoned};

/// On a narrower terminal, each text goes below the name of its test.
const WIDE_TERMINAL: usize = 120;
const INDENT: &str = "         ";
/// With the columns before it, a text of this width fits a wide terminal.
const TEXT_WIDTH: usize = 80;

/// Test sources, rights, clocks, stores, space, keys, certificates and cluster links.
///
/// Every daemon tests its machine, and an agent logs in at each source again. The exit code is 11 if a test fails.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater doctor
  # Before the first start, or if the daemon does not start
  headwater doctor --config /etc/headwater/daemon.yaml\n")]
pub struct Doctor {
    /// Test this settings file on this machine, without a daemon; run it as the daemon's user
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// Exit with code 11 for warnings too
    #[arg(long)]
    strict: bool,
}

impl Doctor {
    /// Runs the command.
    pub async fn run(self, global: Global) -> Outcome {
        let diagnoses = match &self.config {
            Some(file) => diagnose_settings(file).await?,
            None => global
                .client()?
                .get_patiently("/api/v1/doctor")
                .await
                .map_err(suggest_local_test)?,
        };
        global
            .output
            .print(&diagnoses, |diagnoses| report_text(diagnoses, terminal::width()))?;

        let warnings = if self.strict {
            count(&diagnoses, Severity::Warning)
        } else {
            0
        };
        match count(&diagnoses, Severity::Failed) + warnings {
            0 => Ok(()),
            failed => Err(CommandError::new(
                Exit::Alert,
                format!("{} did not succeed", counted(failed, "test")),
            )),
        }
    }
}

fn suggest_local_test(mut error: CommandError) -> CommandError {
    if let (Exit::Unreachable, Some(help)) = (error.exit, &mut error.help) {
        help.push_str(". If the daemon does not start, run `headwater doctor --config FILE` on its machine");
    }
    error
}

/// Tests a settings file on this machine.
pub async fn diagnose_settings(file: &Path) -> Outcome<Vec<Diagnosis>> {
    Ok(match daemon::settings([], Some(file)) {
        Ok(settings) => {
            let host = crate::cores::host(crate::cores::of_settings(&settings))?;
            let valid = Diagnosis::new("settings", HERE, format!("{} is valid", file.display()));
            [vec![valid], diagnosis::before_start(settings, host).await].concat()
        }
        Err(error) => {
            vec![Diagnosis::new("settings", HERE, error.message).failed("see `headwater explain settings`")]
        }
    })
}

fn count(diagnoses: &[Diagnosis], severity: Severity) -> usize {
    diagnoses
        .iter()
        .filter(|diagnosis| diagnosis.severity == severity)
        .count()
}

/// The worst results come last, where the terminal still shows them.
fn report_text(diagnoses: &[Diagnosis], width: Option<usize>) -> String {
    let narrow = width.filter(|width| *width < WIDE_TERMINAL);
    let mut rows = Vec::new();
    for (severity, label) in [
        (Severity::Ok, "ok"),
        (Severity::Warning, "WARNING"),
        (Severity::Failed, "FAILED"),
    ] {
        for diagnosis in diagnoses.iter().filter(|diagnosis| diagnosis.severity == severity) {
            let text = zoned(&advice::completed(&diagnosis.text));
            // The help stays on one line, since it may have a command to copy.
            let help = diagnosis
                .help
                .iter()
                .map(|help| format!("help: {}", advice::completed(help)));
            if let Some(width) = narrow {
                rows.push(vec![format!("{label:7}  {}: {}", diagnosis.subject, diagnosis.test)]);
                let lines = wrapped(&text, width.saturating_sub(INDENT.len()))
                    .into_iter()
                    .chain(help);
                rows.extend(lines.map(|line| vec![format!("{INDENT}{line}")]));
                continue;
            }

            // Only the first line of a text has these columns: `take` leaves them empty for the others.
            let mut first = [label.to_owned(), diagnosis.subject.clone(), diagnosis.test.clone()];
            for line in wrapped(&text, TEXT_WIDTH).into_iter().chain(help) {
                rows.push(std::mem::take(&mut first).into_iter().chain([line]).collect());
            }
        }
    }

    let warnings = counted(count(diagnoses, Severity::Warning), "warning");
    let ok = count(diagnoses, Severity::Ok);
    let failed = count(diagnoses, Severity::Failed);
    format!("{}\n\n{ok} ok, {warnings}, {failed} failed", aligned(&rows))
}
