//! Keeps commands from writing into the directories of a daemon as another user: only its creator can read a new file.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::Settings;
use headwater_model::StoreUri;
use headwater_store::backend::open::StoreUris;
use headwater_store::layout;

use crate::node::{control_directory, store_uris};

/// Checks the directory of a node, and its stores.
pub fn require_of_node(settings: &Settings) -> Outcome {
    require_same_user(&settings.dir, &control_directory(&settings.dir))?;
    require_of_stores(&store_uris(settings))
}

/// Checks the stores that are directories.
pub fn require_of_stores(stores: &StoreUris) -> Outcome {
    [&stores.blocks]
        .into_iter()
        .chain(&stores.oplog)
        .chain(&stores.sync)
        .try_for_each(require_of_store)
}

/// Checks a store, if it is a directory.
pub fn require_of_store(store: &StoreUri) -> Outcome {
    match store {
        StoreUri::File(dir) => require_same_user(dir, &dir.join(layout::CLAIM)),
        _ => Ok(()),
    }
}

/// Fails unless the daemon could read what this process writes to `dir`. The daemon's user is taken to be the owner of
/// `daemon_file`, which only a daemon creates, or else the owner of the directory.
fn require_same_user(dir: &Path, daemon_file: &Path) -> Outcome {
    let daemon = daemon_file
        .metadata()
        .or_else(|_| dir.metadata())
        .map(|found| found.uid());
    // A network file system may map users, so a new file shows who this process is there.
    let own = tempfile::tempfile_in(dir).and_then(|file| Ok(file.metadata()?.uid()));
    match (daemon, own) {
        // Root reads every file.
        (Ok(daemon), Ok(own)) if daemon != own && daemon != 0 => {
            let dir = dir.display();
            let message = format!("{dir} belongs to user {daemon}, who could not read what user {own} writes there");
            Err(CommandError::new(Exit::Conflict, message).help(format!(
                "run the command as that user: sudo -u '#{daemon}' headwater …; if the daemon runs as user {own}, run chown -R {own} {dir}"
            )))
        }
        // The command itself creates a missing directory, and reports one that it cannot write to.
        _ => Ok(()),
    }
}
