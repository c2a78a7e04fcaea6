//! `headwater key export`: saves a recovery kit, after testing that its keys open the store.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_config::Settings;
use headwater_host::real::read_pem;
use headwater_model::{MasterKeyId, StoreUri};
use headwater_store::backend::open::Access;
use headwater_store::layout;
use serde::Serialize;

use super::record;
use crate::cli::commands::daemon;
use crate::cli::support::typed;
use crate::output::{Format, remark};
use crate::recover::Recovery;
use crate::recovery_kit::{self, Kit};
use crate::{keys, master_keys};

/// The options of `key export`.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater key export --config /etc/headwater/daemon.yaml --to-dir /media/safe/kit
  headwater key export --store s3://backups/prod --master-key-file master.keys --to-dir kit --dry-run\n")]
pub struct Export {
    /// Directory to create
    #[arg(long, value_name = "DIR", value_parser = typed::path())]
    to_dir: PathBuf,
    /// Settings file of the daemon
    #[arg(long, value_name = "FILE", env = "HEADWATER_CONFIG", value_parser = typed::path())]
    config: Option<PathBuf>,
    /// Backup store, if the daemon is started with --store
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// File with master keys, if the daemon is started with --master-key-file
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<String>,
    /// Test the keys and list the files, but write nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Exported {
    done: bool,
    recorded: bool,
    files: Vec<String>,
    deployments: Vec<String>,
    not_included: Vec<String>,
}

impl Export {
    /// Runs the command.
    pub async fn run(self, format: Format) -> Outcome {
        let directory = &self.to_dir;
        if directory.exists() {
            let error = CommandError::new(Exit::Conflict, format!("{} already exists", directory.display()));
            return Err(error.help("choose another name: an older kit may have keys that this one lacks"));
        }

        let flags = daemon::store_flags(self.store, self.master_key_file);
        let config = self.config.as_deref();
        let settings = daemon::settings(flags.clone(), config)?;
        let (deployments, mut master_keys) = recoverable_deployments(&settings).await?;
        let has_encrypted = !master_keys.is_empty();
        let kit = daemon::resolve_from_sources(flags, config, |sources| Kit::plan(sources, has_encrypted))?;

        let mut files = vec![(recovery_kit::SETTINGS.to_owned(), kit.settings.clone())];
        files.extend(kit.second_settings.clone());
        for copied in &kit.copies {
            let content = read_pem(&copied.path).map_err(|error| file_error("read", &copied.path, &error))?;
            files.push((
                copied.name.clone(),
                copied.needed_part(&String::from_utf8_lossy(&content)),
            ));
        }

        files.insert(0, ("README.txt".to_owned(), kit.instructions(&deployments)));
        let mut recorded = false;
        if !self.dry_run {
            write(directory, &files)?;
            master_keys.extend(master_keys::held(&settings));
            match record::write(&settings, master_keys).await {
                Ok(()) => recorded = true,
                Err(error) => remark(&format!(
                    "warning: the kit is complete, but the store could not record it, so the daemons do not know of it: {}",
                    error.message
                )),
            }
        }

        let exported = Exported {
            done: !self.dry_run,
            recorded,
            files: files.into_iter().map(|(name, _)| name).collect(),
            deployments,
            not_included: kit.not_included,
        };
        format.print(&exported, |exported| exported_text(exported, directory))
    }
}

/// The deployments that a recovery with these settings finds, and the master keys that open them. Fails if a key is missing.
async fn recoverable_deployments(settings: &Settings) -> Outcome<(Vec<String>, BTreeSet<MasterKeyId>)> {
    let help = "pass the settings of a daemon that has run: --config, or --store and --master-key-file";
    let empty = || CommandError::new(Exit::NotFound, format!("{} contains no backups", settings.store)).help(help);

    // Opening a directory as a store would create subdirectories in it, which the daemon's user may not be able to use.
    if matches!(&settings.store, StoreUri::File(directory) if matches!(directory.join(layout::CLAIM).try_exists(), Ok(false)))
    {
        return Err(empty());
    }

    let recovery = Recovery::open(settings, Access::Read, None)
        .await
        .map_err(|error| error.help(help))?;
    let plan = recovery.plan().map_err(|_| empty())?;
    let names = plan.report.deployments.iter().map(|found| found.name.to_string());
    Ok((names.collect(), recovery.master_keys()))
}

fn write(directory: &Path, files: &[(String, String)]) -> Outcome {
    std::fs::create_dir(directory).map_err(|error| file_error("create the directory", directory, &error))?;

    // The instructions are written last, so a kit that has them is complete.
    for (name, text) in files.iter().rev() {
        keys::write_private(&directory.join(name), text)?;
    }

    std::fs::File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| file_error("write", directory, &error))
}

fn exported_text(exported: &Exported, directory: &Path) -> String {
    let backups = match exported.deployments.as_slice() {
        [] => "no backup yet".to_owned(),
        [only] => format!("one backup, named {only}"),
        several => format!("backups named {}", several.join(", ")),
    };
    format!(
        "{} {}: {}.\nThese settings and keys open the store. It has {backups}.\n\nNot in the kit:\n- {}\n\n\
         Keep the kit in a safe place, and export again after changing the master key, the stores or their credentials.",
        if exported.done { "Wrote" } else { "Would write" },
        directory.display(),
        exported.files.join(", "),
        exported.not_included.join("\n- "),
    )
}
