//! Receives the archive of a restore: to standard output, a file, or a directory in mongodump's format.
//!
//! A file or directory gets its name only when the stream arrived completely *and* the service reports the restore as
//! finished. Until then it has a temporary name beside the final one, and it is removed if the command fails.

use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use headwater_client::client::{Client, next_piece};
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_host::Host;
use headwater_model::Parallelism;
use headwater_point_in_time::rules::FAILED_BY_DOUBT;
use headwater_protocol::admin::RestoreView;
use headwater_restore::dump::{ArchiveToDirectory, DumpFile, check_root, file_mode, partial_of};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

use crate::cli::commands::{restore, restores};
use crate::cli::support::progress::Progress;
use crate::{cores, signals};

/// How long after the stream's end the service may take to report the restore as finished.
const LAST_REPORT_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Where the archive is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sink {
    /// Standard output.
    Stdout,
    /// A file that does not exist yet.
    File(PathBuf),
    /// A directory that does not exist yet, or is empty.
    Directory(PathBuf),
}

impl Sink {
    /// Rejects before the restore starts what would fail at its end.
    pub fn check(&self) -> Outcome {
        match self {
            Sink::File(path) if path.symlink_metadata().is_ok() => {
                let error = CommandError::new(Exit::Conflict, format!("{} already exists", path.display()));
                Err(error.help("choose another name, or remove it"))
            }
            Sink::Stdout | Sink::File(_) => Ok(()),
            Sink::Directory(path) => {
                check_root(path).map_err(|error| CommandError::new(Exit::Conflict, error.to_string()))
            }
        }
    }

    /// A warning if the name of the file promises another format, which its reader would then fail on.
    pub fn misleading_name(&self) -> Option<String> {
        let Sink::File(path) = self else { return None };
        let format = match path.extension()?.to_ascii_lowercase().to_str()? {
            "gz" | "gzip" | "tgz" | "agz" => "gzip",
            "zst" | "zstd" => "zstd",
            "bz2" => "bzip2",
            "xz" => "xz",
            "zip" => "zip",
            "tar" => "tar",
            _ => return None,
        };
        Some(format!(
            "{} is not {format} despite its name, so run mongorestore without --gzip; `--to-archive - | gzip` compresses an archive",
            path.display()
        ))
    }

    /// Starts the stream of a restore and writes it.
    pub async fn receive(
        &self,
        client: &Client,
        started: &RestoreView,
        parallelism: Parallelism,
    ) -> Outcome<RestoreView> {
        let host = cores::host(parallelism)?;
        let mut progress = Progress::start();
        let outcome = tokio::select! {
            // The signal handlers must be installed before the first file is created.
            biased;
            () = signals::stop_or_hangup() => Err(CommandError::new(Exit::Interrupted, "interrupted; the partial archive was discarded")),
            outcome = self.download(client, started, &host, &mut progress) => outcome,
        };
        progress.end();
        outcome
    }

    async fn download(
        &self,
        client: &Client,
        started: &RestoreView,
        host: &Host,
        progress: &mut Progress,
    ) -> Outcome<RestoreView> {
        let mut stream = client
            .stream(&format!("/api/v1/restores/{}/archive", started.id))
            .await?;
        let mut writer = ArchiveWriter::begin(self, !started.plan.accounts.is_empty(), host)?;

        // The connection reads only one piece ahead, so a task empties it while this thread checks the earlier pieces.
        let (arrived, mut pieces) = mpsc::channel(2 * host.parallelism().queue_length());
        let receiving = host.spawn(async move {
            while let Some(piece) = next_piece(&mut stream).await? {
                // Sending fails only if the download has been given up, which also ends this task.
                _ = arrived.send(piece).await;
            }
            Outcome::Ok(())
        });

        let mut received = 0;
        while let Some(piece) = pieces.recv().await {
            received += piece.len() as u64;
            writer.write(piece).await?;
            // With a slow disk the next piece is always there, and Ctrl-C would never be seen.
            tokio::task::yield_now().await;
            progress.show("receiving", received, started.bytes_total);
        }
        if !matches!(receiving.await, Ok(Ok(()))) {
            return Err(broken_stream_error(client, started.id).await);
        }

        writer.make_durable().await?;
        let done = final_state(client, started.id).await?;
        writer.keep().await?;
        Ok(done)
    }
}

/// The error of a stream that broke off. The daemon is asked for it, since it knows why.
pub async fn broken_stream_error(client: &Client, id: u64) -> CommandError {
    let reason = restores::of(client, id).await.ok().and_then(|view| view.error);
    interruption(reason.as_deref().unwrap_or("the connection was lost"))
}

fn interruption(reason: &str) -> CommandError {
    let help = if reason.contains(FAILED_BY_DOUBT) {
        "fix the rules, and restore again"
    } else if reason.contains("--skip-damaged") {
        "the incomplete archive was discarded; add --skip-damaged, or choose another point in time"
    } else {
        "the incomplete archive was discarded; run the command again"
    };
    CommandError::new(Exit::Failed, format!("the archive stream was interrupted: {reason}")).help(help)
}

/// Waits until the service reports the end of a restore whose stream has ended.
pub async fn final_state(client: &Client, id: u64) -> Outcome<RestoreView> {
    let reported = async {
        loop {
            if let Some(end) = restore::ended(restores::of(client, id).await?) {
                return end;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    let timed_out = || {
        CommandError::new(
            Exit::Failed,
            "the stream ended, but the service does not report the restore as finished",
        )
    };
    tokio::time::timeout(LAST_REPORT_WITHIN, reported)
        .await
        .unwrap_or_else(|_| Err(timed_out().help("run the command again")))
}

enum ArchiveWriter {
    Stdout(tokio::io::Stdout),
    File {
        file: DumpFile,
        temporary: TempFile,
    },
    Directory {
        extraction: Box<ArchiveToDirectory>,
        path: PathBuf,
        _partial: TempDirectory,
    },
}

impl ArchiveWriter {
    /// Creates the file or directory together with the guard that removes it. It is not async, so Ctrl-C cannot come in between.
    fn begin(sink: &Sink, has_accounts: bool, host: &Host) -> Outcome<Self> {
        match sink {
            Sink::Stdout => Ok(ArchiveWriter::Stdout(tokio::io::stdout())),
            Sink::File(path) => {
                let temporary = TempFile::of(path);
                let made = std::fs::OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(file_mode(has_accounts))
                    .open(&temporary.path);
                let made = made.and_then(|file| DumpFile::new(file, host));
                let file = made.map_err(|error| file_error("make", &temporary.path, &error))?;
                Ok(ArchiveWriter::File { file, temporary })
            }
            Sink::Directory(path) => {
                let extraction =
                    ArchiveToDirectory::create(path, host).map_err(|error| extraction_error(path, &error))?;
                Ok(ArchiveWriter::Directory {
                    extraction: Box::new(extraction),
                    path: path.clone(),
                    _partial: TempDirectory(partial_of(path)),
                })
            }
        }
    }

    async fn write(&mut self, piece: Bytes) -> Outcome {
        match self {
            ArchiveWriter::Stdout(out) => out.write_all(&piece).await.map_err(|error| stdout_error(&error)),
            ArchiveWriter::File { file, temporary } => file
                .append(piece)
                .await
                .map_err(|error| file_error("write", &temporary.path, &error)),
            ArchiveWriter::Directory { extraction, path, .. } => extraction
                .write(&piece)
                .await
                .map_err(|error| extraction_error(path, &error)),
        }
    }

    async fn make_durable(&mut self) -> Outcome {
        match self {
            ArchiveWriter::Stdout(out) => out.flush().await.map_err(|error| stdout_error(&error)),
            ArchiveWriter::File { file, temporary } => file
                .sync()
                .await
                .map_err(|error| file_error("write", &temporary.path, &error)),
            ArchiveWriter::Directory { .. } => Ok(()),
        }
    }

    async fn keep(self) -> Outcome {
        match self {
            ArchiveWriter::Stdout(_) => Ok(()),
            ArchiveWriter::File { temporary, .. } => temporary.keep(),
            ArchiveWriter::Directory { extraction, path, .. } => extraction
                .finish()
                .await
                .map(drop)
                .map_err(|error| extraction_error(&path, &error)),
        }
    }
}

fn stdout_error(error: &std::io::Error) -> CommandError {
    CommandError::new(
        Exit::Failed,
        format!("cannot write the archive to standard output: {error}"),
    )
}

fn extraction_error(path: &Path, error: &dyn std::fmt::Display) -> CommandError {
    CommandError::new(
        Exit::Failed,
        format!("cannot create the dump {}: {error}", path.display()),
    )
}

/// A file with a temporary name. It is removed unless `keep` gives it its final name.
struct TempFile {
    path: PathBuf,
    target: PathBuf,
}

impl TempFile {
    fn of(target: &Path) -> Self {
        let mut name = target.file_name().unwrap_or_default().to_owned();
        name.push(format!(".part-{}", std::process::id()));
        TempFile {
            path: target.with_file_name(name),
            target: target.to_owned(),
        }
    }

    fn keep(self) -> Outcome {
        // Unlike a rename, a link never replaces a file that appeared meanwhile.
        let named = match std::fs::hard_link(&self.path, &self.target) {
            // Some file systems have no hard links, such as those of removable disks and many network shares.
            Err(_) if self.target.symlink_metadata().is_err() => std::fs::rename(&self.path, &self.target),
            named => named,
        };
        named.map_err(|error| file_error("name", &self.target, &error))?;

        let directory = self
            .target
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        let synced = std::fs::File::open(directory).and_then(|directory| directory.sync_all());
        synced.map_err(|error| file_error("sync", directory, &error))
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // An error is ignored: nothing better can be done with a file that cannot be removed.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// The temporary directory of an extraction. Whatever is left of it at the end is removed.
struct TempDirectory(PathBuf);

impl Drop for TempDirectory {
    fn drop(&mut self) {
        // After a complete extraction it has been renamed already.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_a_doubt_has_ended_needs_other_rules() {
        let doubt = format!("{FAILED_BY_DOUBT}: no document has autor");
        for (why, advice) in [
            (doubt.as_str(), "fix the rules"),
            ("`restore --skip-damaged` restores the rest", "add --skip-damaged"),
            ("the connection was lost", "run the command again"),
        ] {
            assert!(interruption(why).help.unwrap().contains(advice), "{why}");
        }
    }

    #[test]
    fn nothing_that_exists_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.archive");
        assert_eq!(Sink::File(file.clone()).check(), Ok(()));
        assert_eq!(Sink::Directory(dir.path().to_owned()).check(), Ok(()));
        assert_eq!(Sink::Directory(".".into()).check().unwrap_err().exit, Exit::Conflict);
        std::fs::write(&file, "x").unwrap();
        assert_eq!(Sink::File(file).check().unwrap_err().exit, Exit::Conflict);
        assert_eq!(
            Sink::Directory(dir.path().to_owned()).check().unwrap_err().exit,
            Exit::Conflict
        );
    }

    #[tokio::test]
    async fn a_file_gets_its_name_only_when_it_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("a.archive");
        let names = || std::fs::read_dir(dir.path()).unwrap().count();
        let mut writing = ArchiveWriter::begin(&Sink::File(target.clone()), false, &Host::real().unwrap()).unwrap();
        writing.write("half".into()).await.unwrap();
        drop(writing);
        assert_eq!(names(), 0);
        let mut writing = ArchiveWriter::begin(&Sink::File(target.clone()), false, &Host::real().unwrap()).unwrap();
        writing.write("whole".into()).await.unwrap();
        writing.make_durable().await.unwrap();
        writing.keep().await.unwrap();
        assert_eq!(names(), 1);
        assert_eq!(std::fs::read(&target).unwrap(), b"whole");
    }
}
