//! A library that the tests preload into their servers, so that these keep their pace beside other tests.
//!
//! conda-forge's MongoDB 8.0 is a debug build, whose storage engine yields the processor eight times for each updated document, to
//! provoke its own races. Each yield waits for every busy process, so a statement would take hundreds of times as long as in
//! production. The benchmarks and the demo run alone, and do without the library.

use std::fs;

use anyhow::Result;
use xtask::preload;

use crate::chores::{target, workspace};

/// Compiles the library, and returns its path.
pub fn library() -> Result<String> {
    let library = target().join("rare_yields.so");

    // The servers of another run may have the library mapped, so it is replaced as a whole.
    let new = library.with_added_extension(std::process::id().to_string());
    preload::compile(&workspace().join("xtask/src/rare_yields.c"), &[], &new)?;
    fs::rename(&new, &library)?;
    Ok(library.display().to_string())
}
