//! Receives the stream of a restore, and writes data directories from it on other threads.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_client::client::{Client, next_piece};
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_dbpath::stream::Reader;
use headwater_dbpath::{Claim, Error, Options, Unfinished, Watch, Written, servers_for};
use headwater_host::real::{TokioTasks, disk_space};
use headwater_protocol::admin::{RestorePlanView, RestoreView};
use headwater_restore::dbpath::Sent;
use tokio::sync::mpsc;

use crate::cli::commands::restore::archive::{broken_stream_error, final_state};
use crate::cli::support::progress::Progress;
use crate::output::bytes;
use crate::signals;

/// Pieces of up to 400 KiB that may wait, so that the stream goes on while the writer begins a collection.
const WAITING_PIECES: usize = 64;
const SHOW_EVERY: Duration = Duration::from_millis(200);
/// About what a document takes in three indexes and in their sort.
const INDEX_BYTES: u64 = 100;
/// A server allocates three files for its journal at its start.
const JOURNAL_BYTES: u64 = 300 << 20;

/// The data directories of one restore.
pub struct Directories {
    /// The path that the user gave.
    pub root: PathBuf,
    /// By the name of the replica set, which is empty for a standalone server.
    pub paths: BTreeMap<String, PathBuf>,
    /// How they are written.
    pub options: Options,
    /// Whether a lack of space rejects the restore.
    pub checks_space: bool,
    /// With `--if-empty`: what each directory records of the request.
    pub stamp: Option<String>,
}

/// What a restore with or without `--if-empty` does about an unfinished one.
pub fn unfinished_policy(if_empty: bool) -> Unfinished {
    if if_empty {
        Unfinished::Erase
    } else {
        Unfinished::Reject
    }
}

/// The free bytes of the file system that has a path, or will have it.
pub fn free_bytes(path: &Path) -> Option<u64> {
    let (free, _) = std::path::absolute(path).ok()?.ancestors().find_map(disk_space)?;
    Some(free)
}

/// Checks that the data of a plan fit even if they do not compress.
pub fn check_space(path: &Path, plan: &RestorePlanView) -> Outcome {
    let data = plan
        .namespaces
        .iter()
        .map(|namespace| namespace.bytes + namespace.documents * INDEX_BYTES);
    let needed = data.sum::<u64>() + plan.bytes_left_out + JOURNAL_BYTES;
    match free_bytes(path) {
        Some(free) if free < needed => {
            let path = path.display();
            let free = bytes(free);
            let needed = bytes(needed);
            Err(CommandError::new(
                Exit::Conflict,
                format!("{path} has {free} free, and the restore needs about {needed} before compression"),
            ))
        }
        _ => Ok(()),
    }
}

/// An error of the writer, with its fix.
pub fn writer_error(path: &Path, error: Error) -> CommandError {
    let with_exit = |exit| CommandError::new(exit, error.to_string());
    match &error {
        Error::Occupied { .. } => with_exit(Exit::Conflict),
        Error::Version { .. } => with_exit(Exit::Conflict).help("restore through a server, with --to-uri"),
        Error::Collection { .. } => with_exit(Exit::Conflict)
            .help("leave it out with --ns-exclude, and add it to the started server with --to-uri"),
        Error::File(error)
            if matches!(
                error.kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
            ) =>
        {
            file_error("write", path, error)
                .help("no server starts on the unfinished directory; free some space, and run the command again")
        }
        Error::File(error) => file_error("write", path, error),
        _ => with_exit(Exit::Failed).help("no server starts on the unfinished directory; run the command again"),
    }
}

impl Directories {
    /// Rejects a plan that cannot succeed on this machine.
    pub fn check(&self, plan: &RestorePlanView) -> Outcome {
        servers_for(plan.feature_compatibility.as_deref().unwrap_or("unknown"))
            .map_err(|error| writer_error(&self.root, error))?;

        let mut databases = plan
            .namespaces
            .iter()
            .filter_map(|namespace| namespace.to.split('.').next());
        if let Some(db) = databases.find(|db| !self.options.subdirectories.allows(db)) {
            let message =
                format!("a server with directoryPerDB cannot have a database {db}, since it uses that name itself");
            return Err(CommandError::new(Exit::Conflict, message).help(format!("add --ns-rename '{db}.*=restored.*'")));
        }

        let help = "free some space or choose another disk; --skip-space-check tries anyway";
        // A retry skips the check: the first attempt has passed it, and its files, which take space now, will be erased.
        let has_unfinished_restore =
            |path: &PathBuf| Claim::check(path, Unfinished::Erase).is_ok_and(|files| !files.is_empty());
        if self.checks_space && !self.paths.values().any(has_unfinished_restore) {
            check_space(&self.root, plan).map_err(|error| error.help(help))
        } else {
            Ok(())
        }
    }

    /// Writes the directories. Servers start on them only if the service reports the restore as finished.
    /// The digests of what was sent are taken only if the restore is verified.
    pub async fn receive(self, client: &Client, started: &RestoreView) -> Outcome<(RestoreView, Vec<Written>, Sent)> {
        let Directories {
            root,
            paths,
            options,
            stamp,
            ..
        } = self;
        let is_verified = started.plan.verify.is_some();
        let write = move |pieces: &mut dyn Iterator<Item = Bytes>, watch: &Watch| {
            let claims = paths.into_iter().map(|(name, path)| {
                let claim = Claim::take(&path, unfinished_policy(stamp.is_some()))?;
                if let Some(stamp) = &stamp {
                    claim.stamp(stamp)?;
                }
                Ok((name, claim))
            });
            let claims = claims.collect::<Result<BTreeMap<_, _>, Error>>()?;

            let mut sent = Sent::default();
            let mut reader = Reader::new(pieces);
            if is_verified {
                reader.show_to(&mut sent);
            }
            let written = headwater_dbpath::write(reader, &claims, options, watch)?;
            Ok((written, sent, claims))
        };

        let (done, (written, sent, claims)) = consume(client, started, &root, write).await?;
        let committed = blocking(move || {
            claims
                .into_values()
                .try_for_each(|claim| claim.commit(options.subdirectories))
        })
        .await;
        committed.map_err(|error| writer_error(&root, error))?;
        Ok((done, written, sent))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    headwater_host::blocking::run(&TokioTasks::on(tokio::runtime::Handle::current()), work).await
}

/// Feeds the stream of a restore to `work`, which runs on a blocking thread and writes below `path`. Even after Ctrl-C or a broken
/// stream it waits for `work` to end, so that it can remove its files.
pub async fn consume<T: Send + 'static>(
    client: &Client,
    started: &RestoreView,
    path: &Path,
    work: impl FnOnce(&mut dyn Iterator<Item = Bytes>, &Watch) -> Result<T, Error> + Send + 'static,
) -> Outcome<(RestoreView, T)> {
    let mut stream = client
        .stream(&format!("/api/v1/restores/{}/archive", started.id))
        .await?;

    let (sender, mut pieces) = mpsc::channel(WAITING_PIECES);
    let watch = Arc::new(Watch::default());
    let watched = watch.clone();
    let mut worker = std::pin::pin!(blocking(move || work(
        &mut std::iter::from_fn(|| pieces.blocking_recv()),
        &watched
    )));

    // This future ends only if the stream breaks. At the regular end it closes the channel, and the worker has the result.
    let feed = async move {
        while let Ok(piece) = next_piece(&mut stream).await {
            let Some(piece) = piece else {
                drop(sender);
                return std::future::pending().await;
            };
            // Sending fails only if the worker has ended, which reports its own error.
            _ = sender.send(piece).await;
        }
        broken_stream_error(client, started.id).await
    };

    let mut progress = Progress::start();
    let show = async {
        loop {
            progress.show("writing", watch.bytes(), started.bytes_total);
            tokio::time::sleep(SHOW_EVERY).await;
        }
    };

    let outcome = tokio::select! {
        // The signal handlers must be installed before the first file is created.
        biased;
        () = signals::stop_or_hangup() => Err(CommandError::new(Exit::Interrupted, "interrupted; none of the data were kept")),
        outcome = &mut worker => Ok(outcome),
        never = show => never,
        error = feed => Err(error),
    };
    progress.end();

    if outcome.is_err() {
        watch.cancel();
        drop(worker.await);
    }
    let value = outcome?.map_err(|error| writer_error(path, error))?;
    Ok((final_state(client, started.id).await?, value))
}
