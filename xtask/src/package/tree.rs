//! The files that every package installs.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::files::{copy, normalize, output, write};
use super::{Build, VERSION, components, source};
use crate::chores::workspace;

/// Files of `packaging/`, and where they are installed.
const FILES: [(&str, &str); 13] = [
    ("daemon.yaml", "etc/headwater/daemon.yaml"),
    ("agent.env", "etc/headwater/agent.env"),
    ("drill.env", "etc/headwater/drill.env"),
    ("systemd/headwater.service", "usr/lib/systemd/system/headwater.service"),
    (
        "systemd/headwater-agent.service",
        "usr/lib/systemd/system/headwater-agent.service",
    ),
    (
        "systemd/headwater-drill@.service",
        "usr/lib/systemd/system/headwater-drill@.service",
    ),
    (
        "systemd/headwater-drill@.timer",
        "usr/lib/systemd/system/headwater-drill@.timer",
    ),
    (
        "systemd/headwater-quickstart.service",
        "usr/lib/systemd/system/headwater-quickstart.service",
    ),
    ("systemd/sysusers.conf", "usr/lib/sysusers.d/headwater.conf"),
    ("helm/headwater", "usr/share/headwater/helm/headwater"),
    ("kubernetes", "usr/share/headwater/kubernetes"),
    ("compose", "usr/share/headwater/compose"),
    ("monitoring", "usr/share/headwater/monitoring"),
];

const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/headwater"),
    ("fish", "usr/share/fish/vendor_completions.d/headwater.fish"),
    ("zsh", "usr/share/zsh/site-functions/_headwater"),
];

/// The folder of the documentation.
pub const DOCS: &str = "usr/share/doc/headwater";

pub(super) fn make(build: &Build, binary: &Path) -> Result<()> {
    let (tree, program) = (&build.tree, build.program());
    fs::create_dir_all(tree.join("usr/bin"))?;
    output(
        Command::new("strip")
            .args(["--remove-section=.comment", "-o"])
            .arg(&program)
            .arg(binary),
    )?;
    let version = output(Command::new(&program).arg("--version"))?;
    ensure!(
        version == format!("headwater {VERSION}"),
        "{} is {version}, but these sources are {VERSION}",
        binary.display()
    );
    for (from, to) in FILES {
        copy(&source(from), &tree.join(to))?;
    }
    for (shell, to) in COMPLETIONS {
        write(
            &tree.join(to),
            &(output(Command::new(&program).args(["completions", shell]))? + "\n"),
        )?;
    }
    let pages = tree.join("usr/share/man/man1");
    fs::create_dir_all(&pages)?;
    output(Command::new(&program).arg("man-pages").arg(&pages))?;
    output(Command::new("gzip").arg("-9nr").arg(&pages))?;
    let docs = tree.join(DOCS);
    for name in [
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "LICENSE",
        "docs",
    ] {
        copy(&workspace().join(name), &docs.join(name))?;
    }
    components::write_lists(build, &docs)?;
    normalize(tree)
}
