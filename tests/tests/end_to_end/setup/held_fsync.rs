//! Keeps work from ending before a test has interrupted it, by holding the fsync of its result. Or makes a disk slow.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use headwater_tests::{Headwater, TestEnvironment};

use super::shop::text;

/// A library for `LD_PRELOAD`, and the file that switches it on.
pub struct HeldFsync {
    library: PathBuf,
    switch: PathBuf,
}

impl HeldFsync {
    /// Compiles the library. It holds nothing yet.
    pub fn new(env: &TestEnvironment) -> Result<HeldFsync> {
        let library = env.path().join("held_fsync.so");
        let code = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/setup/held_fsync.c");
        xtask::preload::compile(code.as_ref(), &[], &library)?;

        let switch = env.path().join("hold-fsync");
        Ok(HeldFsync { library, switch })
    }

    /// Applies to the processes that start from now on, and to the paths that contain `part`.
    pub fn apply_to(&self, headwater: Headwater, part: &str) -> Result<Headwater> {
        Ok(headwater
            .with_env("LD_PRELOAD", text(&self.library)?)
            .with_env("HELD_PATH", part)
            .with_env("HELD_WHILE", text(&self.switch)?))
    }

    /// Like [`HeldFsync::apply_to`], but each fsync is held only for `delay`.
    pub fn slow_down(&self, headwater: Headwater, part: &str, delay: Duration) -> Result<Headwater> {
        let headwater = headwater.with_env("HELD_MS", &delay.as_millis().to_string());
        self.apply_to(headwater, part)
    }

    pub fn hold(&self) -> Result<()> {
        Ok(std::fs::write(&self.switch, "")?)
    }

    pub fn release(&self) -> Result<()> {
        Ok(std::fs::remove_file(&self.switch)?)
    }
}
