//! A library that the tests preload into their servers, so that these keep their pace beside other tests.
//!
//! conda-forge's MongoDB 8.0 is a debug build, whose storage engine yields the processor eight times for each updated document, to
//! provoke its own races. Each yield waits for every busy process, so a statement would take hundreds of times as long as in
//! production. The benchmarks and the demo run alone, and do without the library.

use std::fs;

use anyhow::{Context, Result};

use crate::chores::{program, target, workspace};

/// Compiles the library, and returns its path.
pub fn library() -> Result<String> {
    let code = workspace().join("xtask/src/rare_yields.c").display().to_string();
    let library = target().join("rare_yields.so").display().to_string();

    // The servers of another run may have the library mapped, so it is replaced as a whole.
    let new = format!("{library}.{}", std::process::id());
    let compiled = program("cc", &["-O2", "-shared", "-fPIC", &code, "-o", &new]).run();
    compiled.context("the tests need a C compiler as `cc` on the PATH")?;
    fs::rename(&new, &library)?;
    Ok(library)
}
