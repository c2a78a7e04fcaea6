//! `cargo xtask test NAME`: builds and runs only the tests whose names contain NAME.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::chores::{cargo, workspace};

/// What cargo has to build for the selected tests.
#[derive(Debug, Default, PartialEq, Eq)]
struct Targets {
    /// Names of the integration tests, of any crate.
    integration: BTreeSet<String>,
    /// Whether unit tests of a library are among them.
    libraries: bool,
    /// Whether unit tests of the `headwater` program are among them.
    program: bool,
    /// Whether unit tests of the xtask program are among them.
    chores: bool,
}

/// Runs the tests with `name` in their names. They install what they need by themselves.
pub fn run(name: &str) -> Result<()> {
    let mut files = Vec::new();
    collect(&workspace(), &mut files)?;
    let mut texts = BTreeMap::new();
    for file in files {
        let text = fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        texts.insert(file.strip_prefix(workspace()).unwrap_or(&file).to_owned(), text);
    }
    let mut targets = Targets::default();
    for (file, text) in &texts {
        targets.add(file, text, name);
    }
    targets.integration = targets
        .integration
        .iter()
        .map(|target| root_of(target, &texts))
        .collect();
    ensure!(
        targets != Targets::default(),
        "no test has {name:?} in its name; `cargo nextest list --workspace` shows all of them"
    );
    eprintln!("HEADWATER_KEEP=1 keeps data and logs of tests that start servers, and prints the folder.");
    let selection = targets.selection();
    let selection: Vec<&str> = selection.iter().map(String::as_str).collect();
    if !targets.integration.is_empty() {
        // Integration tests start the program, which cargo does not build for tests of another crate.
        cargo(&[&["build", "--workspace", "--bin", "headwater"], &selection[..]].concat()).run()?;
    }
    let every_tier = ["--run-ignored=all", name];
    crate::test::nextest(&[&selection[..], &every_tier].concat())?.run()
}

impl Targets {
    /// Adds what has to be built for the tests in this file whose names contain `name`.
    fn add(&mut self, file: &Path, text: &str, name: &str) {
        let parts: Vec<&str> = file.iter().filter_map(|part| part.to_str()).collect();
        let place = parts.iter().position(|part| matches!(*part, "src" | "tests"));
        // The folder `tests/` of the workspace is a crate, which has a folder `tests/` itself.
        let place = match parts[..] {
            ["tests", ..] => parts
                .iter()
                .skip(1)
                .position(|part| matches!(*part, "src" | "tests"))
                .map(|at| at + 1),
            _ => place,
        };
        let Some((place, within)) = place.and_then(|at| Some((parts[at], parts.get(at + 1..)?))) else {
            return;
        };
        let modules = within
            .iter()
            .map(|part| part.trim_end_matches(".rs"))
            .collect::<Vec<_>>()
            .join("::");
        // The path of the module, as cargo names it: integration tests go without the name of their root file.
        let path = match place {
            "tests" => modules.split_once("::").map_or("", |(_, path)| path),
            _ => &modules,
        };
        // This search finds no modules inside a file, but their names belong to the full name of a test. So the last part of
        // `name` is compared here, and the test runner compares all of it.
        let last = name.rsplit("::").next().unwrap_or(name);
        if !tests(text).any(|test| format!("{path}::{test}").contains(name) || name != last && test.contains(last)) {
            return;
        }
        match (place, parts[0]) {
            ("tests", _) => {
                self.integration.insert(within[0].trim_end_matches(".rs").to_owned());
            }
            (_, "src") => self.program = true,
            (_, "xtask") => (self.libraries, self.chores) = (true, true),
            _ => self.libraries = true,
        }
    }

    /// The arguments that select these targets. Every command gets the same: with others, cargo would compile dependencies
    /// again.
    fn selection(&self) -> Vec<String> {
        let mut selection: Vec<String> = Vec::new();
        for name in &self.integration {
            selection.extend(["--test".to_owned(), name.clone()]);
        }
        if self.libraries {
            selection.push("--lib".to_owned());
        }
        if self.program {
            selection.extend(["--bin".to_owned(), "headwater".to_owned()]);
        }
        if self.chores {
            selection.extend(["--bin".to_owned(), "xtask".to_owned()]);
        }
        selection
    }
}

/// The integration test that a folder in `tests/` belongs to: its own, or the file beside it whose module it is.
fn root_of(target: &str, texts: &BTreeMap<PathBuf, String>) -> String {
    let is_root = |file: &&PathBuf| {
        file.ends_with(format!("tests/{target}.rs")) || file.ends_with(format!("tests/{target}/main.rs"))
    };
    if texts.keys().any(|file| is_root(&file)) {
        return target.to_owned();
    }
    let declared = format!("mod {target};");
    let declares = |file: &Path, text: &str| {
        file.parent().is_some_and(|folder| folder.ends_with("tests")) && text.lines().any(|line| line == declared)
    };
    let root = texts.iter().find(|(file, text)| declares(file, text));
    let name = root.and_then(|(file, _)| file.file_stem()?.to_str());
    name.unwrap_or(target).to_owned()
}

/// The names of the tests in a source text.
fn tests(text: &str) -> impl Iterator<Item = &str> {
    let mut is_test = false;
    text.lines().filter_map(move |line| {
        let line = line.trim();
        if let Some(attribute) = line.strip_prefix("#[") {
            let path = attribute.split(['(', ']', ' ']).next()?;
            is_test |= path == "test" || path.ends_with("::test");
            return None;
        }
        let (_, rest) = line.split_once("fn ")?;
        let name = rest.split(['(', '<']).next()?;
        std::mem::take(&mut is_test).then_some(name)
    })
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            collect(&path, files)?;
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str =
        "#[cfg(test)]\nfn helper() {}\n#[tokio::test]\nasync fn a_daemon_dies() {}\n#[test]\nfn b() {}\n";

    fn of(file: &str, name: &str) -> Targets {
        let mut targets = Targets::default();
        targets.add(Path::new(file), TEXT, name);
        targets
    }

    #[test]
    fn a_folder_of_modules_belongs_to_the_file_that_declares_it() {
        let texts = [
            ("crates/restore/tests/load.rs", "mod oddities;\n"),
            ("crates/restore/tests/oddities/mod.rs", ""),
            ("tests/tests/end_to_end/main.rs", "mod failover;\n"),
        ];
        let texts = texts.map(|(file, text)| (PathBuf::from(file), text.to_owned())).into();
        assert_eq!(root_of("oddities", &texts), "load");
        assert_eq!(root_of("load", &texts), "load");
        assert_eq!(root_of("end_to_end", &texts), "end_to_end");
    }

    #[test]
    fn what_is_built_follows_from_where_a_test_is() {
        let integration = |name: &str| BTreeSet::from([name.to_owned()]);
        assert_eq!(of("tests/tests/tidy.rs", "daemon").integration, integration("tidy"));
        assert_eq!(
            of("tests/tests/end_to_end/failover/storm.rs", "storm::a_d").integration,
            integration("end_to_end")
        );
        assert_eq!(
            of("cluster/tests/state/main.rs", "daemon").integration,
            integration("state")
        );
        assert!(of("cluster/src/raft.rs", "daemon").libraries);
        assert!(of("tests/src/environment.rs", "daemon").libraries);
        assert!(of("src/cli/cluster.rs", "daemon").program);
        assert!(of("xtask/src/named.rs", "daemon").chores);
        assert!(of("src/cli/cluster.rs", "cluster::tests::a_daemon_dies").program);
        assert_eq!(of("src/cli/cluster.rs", "helper"), Targets::default());
        assert_eq!(of("src/cli/cluster.rs", "nothing"), Targets::default());
    }
}
