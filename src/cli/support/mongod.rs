//! A mongod on a private temporary directory, or on a restored one. Neither the server nor its own files outlive the command.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_dbpath::Subdirectories;
use headwater_model::server_version::series;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The id of the line "Waiting for connections" in the log of a mongod.
const READY: &str = r#""id":23016,"#;
/// What WiredTiger logs about a damaged page.
const DAMAGE: [&str; 4] = [
    "checksum error",
    "fatal read error",
    "illegal file format",
    "WT_TRY_SALVAGE",
];
/// A shell script that kills the server and removes the temporary directory when its input ends. That happens when this process
/// ends, even by `kill -9`. The lock file has the process id of a running server. A restored directory is only linked, so it
/// stays, and its owner gets the files that the server has created.
const CLEANER: &str = r#"read -r _ || { kill -9 $(cat "$0/data/mongod.lock") && sleep 1; }
[ -L "$0/data" ] && chown -hR "$(stat -Lc %u:%g "$0/data")" "$0/data/"; rm -rf "$0""#;

/// The server and its directory.
pub struct Mongod {
    program: PathBuf,
    /// Such as `8.0`.
    pub release: String,
    server: Option<Child>,
    directory: TempDir,
    cleaner: Child,
}

impl Mongod {
    /// Asks the program for its version, and creates the directory.
    pub async fn find(program: &Path) -> Outcome<Mongod> {
        let program = if program.is_dir() && program != "mongod" {
            program.join("mongod")
        } else {
            program.to_owned()
        };

        let unusable = |reason: &str| {
            let error = CommandError::new(
                Exit::Usage,
                format!("cannot run {} as mongod: {reason}", program.display()),
            );
            error.help("install the MongoDB server, or write --mongod=PATH")
        };
        let output = Command::new(&program)
            .arg("--version")
            .output()
            .await
            .map_err(|error| unusable(&error.to_string()))?;
        let output = String::from_utf8_lossy(&output.stdout);
        let (major, minor) = output
            .split_once("db version v")
            .and_then(|(_, version)| series(version))
            .ok_or_else(|| unusable("it does not report a MongoDB version"))?;

        let directory = tempfile::Builder::new()
            .prefix("headwater-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        let directory =
            directory.map_err(|error| file_error("create a directory in", &std::env::temp_dir(), &error))?;

        let cleaner = Command::new("sh")
            .args(["-c", CLEANER])
            .arg(directory.path())
            .process_group(0)
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();

        Ok(Mongod {
            cleaner: cleaner.map_err(|error| file_error("run", Path::new("sh"), &error))?,
            release: format!("{major}.{minor}"),
            program,
            server: None,
            directory,
        })
    }

    /// The server's data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn log(&self) -> PathBuf {
        self.directory.path().join("mongod.log")
    }

    /// Makes the data directory an empty one.
    pub fn clear_data(&self) -> Outcome {
        // If it cannot be removed, it cannot be created either.
        _ = fs::remove_dir_all(self.data());
        fs::create_dir(self.data()).map_err(|error| file_error("make", &self.data(), &error))
    }

    /// Makes a restored directory its data directory. [`Mongod::shut_down`] ends that.
    pub fn use_directory(&self, restored: &Path) -> Outcome {
        symlink(restored, self.data()).map_err(|error| file_error("create", &self.data(), &error))
    }

    /// Shuts the server down cleanly, and leaves nothing in a restored directory that its owner cannot open.
    pub async fn shut_down(mut self) -> Outcome {
        let mut is_clean = true;
        if let Some(server) = &mut self.server
            && let Some(process) = server.id().and_then(|id| Pid::from_raw(id as i32))
        {
            // It may have ended already.
            _ = kill_process(process, Signal::TERM);
            is_clean = server.wait().await.is_ok_and(|status| status.success());
        }
        let error = if is_clean {
            None
        } else {
            Some(self.wait_for_exit().await)
        };

        if let Some(mut input) = self.cleaner.stdin.take() {
            // Without this line, the cleaner would kill whatever process has the id of the server by now.
            _ = input.write_all(b"stopped\n").await;
        }
        _ = self.cleaner.wait().await;
        error.map_or(Ok(()), Err)
    }

    /// Starts the server without logins, on a socket that only this user can reach. Returns its connection string.
    pub async fn start_privately(&mut self, subdirectories: Subdirectories) -> Outcome<String> {
        let socket = self.directory.path().join("s.sock");
        let mut arguments = vec![OsString::from("--bind_ip"), socket.clone().into()];
        arguments.extend(subdirectories.arguments().map(OsString::from));
        self.start(&arguments).await?;
        Ok(format!(
            "mongodb://{}.sock",
            utf8_percent_encode(&socket.with_extension("").to_string_lossy(), NON_ALPHANUMERIC)
        ))
    }

    /// Starts the server, and waits until it takes connections. That has no time limit, since it may build indexes first.
    pub async fn start(&mut self, arguments: &[impl AsRef<OsStr>]) -> Outcome {
        let spawn = || {
            let log = File::create(self.log())?;
            Command::new(&self.program)
                .args(["--nounixsocket", "--quiet", "--setParameter", "ttlMonitorEnabled=false"])
                .args(["--setParameter", "diagnosticDataCollectionEnabled=false"])
                // Otherwise the server's own queries would count as those of a user.
                .args(["--setParameter", "disableLogicalSessionCacheRefresh=true"])
                .args(["--wiredTigerEngineConfigString", "log=(prealloc=false)", "--dbpath"])
                .arg(self.data())
                .args(arguments)
                .process_group(0)
                .kill_on_drop(true)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn()
        };
        self.server = Some(spawn().map_err(|error| file_error("run", &self.program, &error))?);

        while !self.read_log().contains(READY) {
            if let Ok(error) = tokio::time::timeout(POLL_INTERVAL, self.wait_for_exit()).await {
                return Err(error);
            }
        }
        Ok(())
    }

    fn read_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log()).unwrap_or_default()).into_owned()
    }

    /// Whether the server has met a page of its files that fails its checksum or is malformed. It stops then.
    pub fn has_met_damage(&self) -> bool {
        let log = self.read_log();
        DAMAGE.iter().any(|words| log.contains(words))
    }

    /// Waits until the server ends, and tells why it did.
    pub async fn wait_for_exit(&mut self) -> CommandError {
        if let Some(server) = &mut self.server {
            _ = server.wait().await;
        }

        let log = self.read_log();
        let is_error =
            |line: &&str| !line.starts_with('{') || line.contains(r#""s":"F""#) || line.contains(r#""s":"E""#);
        let reason = log.lines().find(is_error).unwrap_or("its log has no error");
        CommandError::new(Exit::Failed, format!("mongod exited: {reason:.1000}"))
    }

    /// Ends the server at once.
    pub async fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            // It may have ended already.
            _ = server.kill().await;
        }
    }
}
