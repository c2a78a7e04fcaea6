//! `headwater key export`: saves a recovery kit, after testing that its keys open the store.

use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_config::Settings;
use headwater_host::real::read_pem;
use headwater_model::StoreUri;
use headwater_store::backend::open::Access;
use headwater_store::layout;
use serde::Serialize;

use crate::cli::{daemon, typed};
use crate::keys;
use crate::output::Format;
use crate::recover::Recovery;
use crate::recovery_kit::{self, Kit};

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
        let (deployments, has_encrypted) = recoverable_deployments(&settings).await?;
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
        if !self.dry_run {
            write(directory, &files)?;
        }

        let exported = Exported {
            done: !self.dry_run,
            files: files.into_iter().map(|(name, _)| name).collect(),
            deployments,
            not_included: kit.not_included,
        };
        format.print(&exported, |exported| exported_text(exported, directory))
    }
}

/// The deployments that a recovery with these settings finds, and whether any is encrypted. Fails if a key is missing.
async fn recoverable_deployments(settings: &Settings) -> Outcome<(Vec<String>, bool)> {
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
    Ok((names.collect(), recovery.has_encrypted_deployments()))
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
    let opened = if exported.deployments.is_empty() {
        "no deployment yet".to_owned()
    } else {
        exported.deployments.join(", ")
    };
    format!(
        "{} {}: {}.\nThese settings and keys open the store, which has {opened}.\n\nNot in the kit:\n- {}\n\n\
         Keep the kit in a safe place, and export again after changing the master key or the store's credentials.",
        if exported.done { "Wrote" } else { "Would write" },
        directory.display(),
        exported.files.join(", "),
        exported.not_included.join("\n- "),
    )
}
