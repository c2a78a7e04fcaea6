//! `cargo xtask verify`: the gate, which installs no system packages on a contributor's machine.

use anyhow::Result;

use crate::chores;

/// Runs `.ci/run`.
pub fn run() -> Result<()> {
    let is_in_ci = std::env::var("CI").is_ok_and(|value| !matches!(value.as_str(), "" | "0" | "false"));
    chores::program("bash", arguments(is_in_ci)).run()
}

fn arguments(may_install: bool) -> &'static [&'static str] {
    if may_install {
        &[".ci/run"]
    } else {
        &[".ci/run", "--no-install"]
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Output};

    use super::*;

    /// Runs the gate on a machine without Chromium. Shell functions stand for its programs, so nothing is installed.
    fn without_chromium(may_install: bool) -> Output {
        let machine = r#"PATH=/nonexistent
            dirname() { echo .ci; }; node() { :; }; npm() { :; }; cargo() { :; }; openssl() { :; }; script() { :; }
            sudo() { "$@"; }; env() { "${@:2}"; }; apt-get() { echo "ran apt-get $*" >&2; }
            source "$0""#;
        let mut bash = Command::new("bash");
        bash.args(["-c", machine]).args(arguments(may_install));
        bash.current_dir(chores::workspace()).env_remove("CI").output().unwrap()
    }

    #[test]
    fn a_missing_package_is_named_to_a_contributor_and_installed_by_the_plain_script() {
        let named = without_chromium(false);
        let said = String::from_utf8_lossy(&named.stderr);
        assert!(!named.status.success() && said.contains("need chromium."), "{said}");
        assert!(!said.contains("ran apt-get"), "{said}");

        let installed = without_chromium(true);
        let said = String::from_utf8_lossy(&installed.stderr);
        assert!(
            installed.status.success() && said.contains("ran apt-get install"),
            "{said}"
        );
    }
}
