//! The package for Debian and Ubuntu.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::Result;

use super::files::{copy, normalize, output, write};
use super::tree::DOCS;
use super::{Build, VERSION, source};

pub(super) fn make(build: &Build) -> Result<()> {
    let root = build.scratch.join("deb");
    let (docs, control) = (root.join(DOCS), root.join("DEBIAN"));
    let within = |program: &str, arguments: &[&str]| output(Command::new(program).args(arguments).current_dir(&root));
    let template = |name: &str| fs::read_to_string(source(name)).map(|text| text.replace("@VERSION@", VERSION));
    copy(&build.tree, &root)?;
    within(
        "mv",
        &["usr/share/zsh/site-functions", "usr/share/zsh/vendor-completions"],
    )?;
    fs::remove_file(docs.join("LICENSE"))?;
    copy(&source("deb/copyright"), &docs.join("copyright"))?;
    copy(
        &source("deb/lintian-overrides"),
        &root.join("usr/share/lintian/overrides/headwater"),
    )?;
    write(
        &docs.join("changelog"),
        &template("deb/changelog")?.replace("@DATE@", &build.date("--rfc-email")?),
    )?;
    within("gzip", &["-9n", &format!("{DOCS}/changelog")])?;

    let size = within("du", &["-sk", "--apparent-size", "."])?;
    let fields = template("deb/control")?
        .replace("@ARCHITECTURE@", &build.architecture)
        .replace("@KIB@", size.trim_end_matches(['\t', '.']))
        .replace("@LIBRARIES@", &libraries(build)?);
    write(&control.join("control"), &fields)?;
    let found = within("find", &["usr", "-type", "f"])?;
    let mut files: Vec<&str> = found.lines().collect();
    files.sort_unstable();
    write(&control.join("md5sums"), &(within("md5sum", &files)? + "\n"))?;
    for (name, mode) in [
        ("conffiles", 0o644),
        ("templates", 0o644),
        ("postinst", 0o755),
        ("prerm", 0o755),
        ("postrm", 0o755),
    ] {
        copy(&source("deb").join(name), &control.join(name))?;
        fs::set_permissions(control.join(name), Permissions::from_mode(mode))?;
    }
    normalize(&root)?;
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(if build.fast { ["-Zgzip", "-z1"] } else { ["-Zxz", "-z6"] });
    dpkg.args(["--root-owner-group", "--build"]).args([&root, &build.dist]);
    output(dpkg.env("SOURCE_DATE_EPOCH", &build.epoch)).map(drop)
}

/// The packages of the libraries that the program needs, with their least versions.
fn libraries(build: &Build) -> Result<String> {
    // The tool runs only within what looks like a source package.
    write(&build.scratch.join("debian/control"), "")?;
    let line = output(
        Command::new("dpkg-shlibdeps")
            .arg("-O")
            .arg(build.program())
            .current_dir(&build.scratch),
    )?;
    Ok(line.trim_start_matches("shlibs:Depends=").to_owned())
}
