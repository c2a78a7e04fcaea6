//! The environment of a test: its folder, and a slot that limits how many tests run mongods at the same time.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tempfile::TempDir;
use xtask::cache::cache_folder;

use crate::daemon_logs;
use crate::headwater::Headwater;
use crate::mongod::{Mongod, MongodSpec};
use crate::replica_set::{ReplicaSet, ReplicaSetSpec};

/// How many tests may run mongods at the same time on a machine, over all processes.
const SEATS: usize = 5;

/// Whether `HEADWATER_LONG` asks the tests that scale for their largest sizes.
pub fn is_long_run() -> bool {
    std::env::var_os("HEADWATER_LONG").is_some()
}

/// The environment of a test. Create it first, so that it is dropped last: everything that the test starts uses its folder.
///
/// When it is dropped, an error or a panic in the log of a daemon or an agent fails the test, unless it was expected.
///
/// Set `HEADWATER_KEEP=1` to keep the folder with all data and logs.
#[derive(Debug)]
pub struct TestEnvironment {
    folder: TempDir,
    next: AtomicUsize,
    expected_errors: Mutex<Vec<&'static str>>,
    _seat: File,
}

impl TestEnvironment {
    /// Waits for a free slot, and creates an empty folder.
    pub async fn new() -> Result<TestEnvironment> {
        let seat = take_seat().await?;
        let mut folder = tempfile::Builder::new().prefix("headwater-bed-").tempdir()?;
        if std::env::var_os("HEADWATER_KEEP").is_some() {
            folder.disable_cleanup(true);
            eprintln!("keeping {}", folder.path().display());
        }
        Ok(TestEnvironment {
            folder,
            next: AtomicUsize::new(0),
            expected_errors: Mutex::default(),
            _seat: seat,
        })
    }

    /// Permits errors with this text in the logs of daemons and agents.
    pub fn expect_error(&self, text: &'static str) {
        self.expected_errors.lock().push(text);
    }

    /// Creates an empty subfolder for one purpose.
    pub fn new_folder(&self, purpose: &str) -> Result<PathBuf> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let folder = self.path().join(format!("{number:02}-{purpose}"));
        std::fs::create_dir_all(&folder)?;
        Ok(folder)
    }

    /// The folder of the test.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Starts one mongod with an empty folder. If `spec` names no replica set, it is a standalone, for restores.
    pub async fn mongod(&self, spec: MongodSpec) -> Result<Mongod> {
        Mongod::start(spec, self.new_folder("mongod")?).await
    }

    /// Starts a replica set and waits for its primary.
    pub async fn replica_set(&self, spec: ReplicaSetSpec) -> Result<ReplicaSet> {
        ReplicaSet::start(spec, &self.new_folder("set")?).await
    }

    /// The `headwater` program, with a subfolder for everything that its processes write.
    pub fn headwater(&self) -> Result<Headwater> {
        Headwater::find(self.new_folder("headwater")?)
    }
}

impl Drop for TestEnvironment {
    fn drop(&mut self) {
        let found = daemon_logs::unexpected(self.folder.path(), self.expected_errors.get_mut());
        let found = found.unwrap_or_else(|error| vec![format!("cannot read the logs: {error:#}")]);
        // A second panic would abort the process.
        if std::thread::panicking() {
            eprintln!("{}", found.join("\n"));
        } else {
            assert!(found.is_empty(), "unexpected in the logs:\n{}", found.join("\n"));
        }
    }
}

async fn take_seat() -> Result<File> {
    let folder = cache_folder()?.join("seats");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
    loop {
        for seat in 0..SEATS {
            let file = File::create(folder.join(format!("{seat}.lock")))?;
            if file.try_lock().is_ok() {
                return Ok(file);
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
