//! Libraries for `LD_PRELOAD`, with which tests and benchmarks change what the system does for a process.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Compiles a file of C code. Each of the `definitions` has the form `NAME=VALUE`.
pub fn compile(code: &Path, definitions: &[&str], library: &Path) -> Result<()> {
    let mut compiler = Command::new("cc");
    compiler
        .args(["-O2", "-shared", "-fPIC"])
        .arg(code)
        .arg("-o")
        .arg(library);
    compiler.args(definitions.iter().map(|definition| format!("-D{definition}")));

    let status = compiler.status().context("a C compiler must be on the PATH as `cc`")?;
    ensure!(status.success(), "cannot compile {}", code.display());
    Ok(())
}
