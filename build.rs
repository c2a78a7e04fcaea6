//! Tells the linker about `src/arenas.c`, and how to make a smaller program.

use std::env;
use std::path::PathBuf;
use std::process::Command;

/// These fold equal functions (2 MB) and compress relocations (3 MB). GNU ld lacks the first, and glibc before 2.36 the second.
const SMALLER: [&str; 2] = ["-Wl,--icf=all", "-Wl,-z,pack-relative-relocs"];

fn main() {
    println!("cargo::rerun-if-changed=src/arenas.c");
    let var = |name| env::var(name).unwrap_or_default();
    // Settings of glibc that safe Rust cannot reach.
    if var("CARGO_CFG_TARGET_ENV") == "gnu" {
        // As an object, not as a library: nothing refers to it, and a linker would leave it out.
        for object in cc::Build::new().file("src/arenas.c").compile_intermediates() {
            println!("cargo::rustc-link-arg-bins={}", object.display());
        }
    }
    // A profiler could not tell folded functions apart.
    if var("PROFILE") == "release" && var("DEBUG") == "false" && var("HOST") == var("TARGET") {
        for option in SMALLER.into_iter().filter(|option| works(option) == Some(true)) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
}

/// Whether a program that is linked with this option runs here.
fn works(option: &str) -> Option<bool> {
    let program = PathBuf::from(env::var_os("OUT_DIR")?).join("probe");
    let source = program.with_extension("rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.args(flags.split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(["-Wl,--fatal-warnings", option].map(|option| format!("-Clink-arg={option}")));
    let is_linked = rustc
        .arg(source)
        .arg("-o")
        .arg(&program)
        .output()
        .ok()?
        .status
        .success();
    Some(is_linked && Command::new(program).output().ok()?.status.success())
}
