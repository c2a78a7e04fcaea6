//! The house rules that a machine can check.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// Which crate may use which, according to `[dependencies]`. Dependencies of tests are not checked.
#[rustfmt::skip] // It would give each name a line.
const CRATES: [(&str, &[&str]); 38] = [
    ("model", &[]),
    ("host", &["model"]),
    ("oplog", &["model"]),
    ("protocol", &["model"]),
    ("block", &["model", "oplog", "protocol"]),
    ("query", &["model", "oplog"]),
    ("dbpath", &["model", "oplog", "query"]),
    ("wire", &["model", "host", "oplog", "protocol", "query"]),
    ("config", &["model"]),
    ("mongo", &["model", "host"]),
    ("store", &["model", "block", "host", "mongo", "protocol"]),
    ("head", &["model", "block", "oplog", "protocol", "store"]),
    ("point-in-time", &["head", "host", "model", "oplog", "protocol", "query", "store"]),
    ("restore", &["dbpath", "host", "model", "mongo", "oplog", "point-in-time", "protocol"]),
    ("cluster", &["model", "host"]),
    ("agent", &["model", "block", "host", "mongo", "oplog", "protocol"]),
    ("past", &["head", "model", "mongo", "oplog", "point-in-time", "protocol", "query", "restore", "store"]),
    ("daemon-context", &["cluster", "head", "host", "model", "point-in-time", "protocol", "store"]),
    ("backup", &[
        "block", "cluster", "daemon-context", "head", "host", "model", "oplog", "point-in-time", "protocol", "store",
    ]),
    ("peers", &["backup", "cluster", "daemon-context", "host", "model", "protocol", "store"]),
    ("restorable", &[
        "backup", "cluster", "daemon-context", "head", "model", "oplog", "point-in-time", "protocol", "store",
    ]),
    ("restore-jobs", &[
        "backup", "cluster", "daemon-context", "head", "host", "model", "mongo", "oplog", "point-in-time", "protocol",
        "restorable", "restore", "store",
    ]),
    ("follow", &[
        "backup", "cluster", "daemon-context", "head", "host", "model", "oplog", "past", "point-in-time", "protocol",
        "restorable", "restore", "restore-jobs", "store",
    ]),
    ("past-reads", &[
        "backup", "daemon-context", "host", "model", "oplog", "past", "point-in-time", "protocol", "restorable",
        "restore-jobs", "store",
    ]),
    ("verify", &[
        "backup", "cluster", "daemon-context", "head", "host", "model", "oplog", "point-in-time", "protocol",
        "restorable", "store",
    ]),
    ("cluster-recovery", &["backup", "cluster", "daemon-context", "head", "host", "model", "peers", "store"]),
    ("second-copy", &[
        "backup", "cluster", "cluster-recovery", "daemon-context", "head", "model", "oplog", "peers", "point-in-time",
        "restorable", "store",
    ]),
    ("actors", &[
        "backup", "cluster", "cluster-recovery", "daemon-context", "follow", "host", "model", "peers", "protocol",
        "restore-jobs", "second-copy", "store", "verify",
    ]),
    ("api", &[
        "actors", "backup", "cluster", "config", "daemon-context", "follow", "host", "model", "mongo", "past",
        "past-reads", "peers", "point-in-time", "protocol", "restorable", "restore", "restore-jobs", "second-copy",
        "store",
    ]),
    ("service", &["api", "cluster", "host", "model", "peers", "protocol", "restore-jobs"]),
    ("client", &["model", "cluster", "config", "host", "protocol"]),
    ("oidc", &["client", "config", "daemon-context", "host", "model", "protocol"]),
    ("notify", &["client", "config", "daemon-context", "host", "model", "protocol"]),
    ("simulation", &[
        "agent", "api", "block", "cluster", "cluster-recovery", "config", "daemon-context", "head", "host", "model",
        "protocol", "restore", "service", "store",
    ]),
    ("headwater", &[
        "agent", "api", "client", "cluster", "cluster-recovery", "config", "daemon-context", "dbpath", "follow", "host",
        "model", "mongo", "notify", "oidc", "point-in-time", "protocol", "restore", "service", "store", "wire",
    ]),
    ("testkit", &["model", "store", "xtask"]),
    ("tests", &["block", "dbpath", "host", "model", "oplog", "protocol", "query", "store", "testkit", "xtask"]),
    ("xtask", &[]),
];

/// Names, each with those it may use.
type Layers = &'static [(&'static str, &'static [&'static str])];

/// Within large crates: which folder, or file beside the folders, may name which others. From the ground up, so that there is no
/// loop. `lib.rs` may name all.
const FOLDERS: [(&str, Layers); 2] = [
    (
        "cluster/src/",
        &[
            ("text", &[]),
            ("times", &[]),
            ("codec", &[]),
            ("persistent_map", &[]),
            ("records", &["codec", "persistent_map", "text", "times"]),
            ("command", &["codec", "records"]),
            ("state", &["codec", "persistent_map", "records"]),
            ("queries", &["records", "state", "times"]),
            (
                "plan",
                &["codec", "command", "queries", "records", "state", "text", "times"],
            ),
            ("apply", &["command", "plan", "queries", "records", "state", "text"]),
            ("raft", &["apply", "codec", "command", "records", "state"]),
            ("identity", &["codec", "records"]),
            ("control", &["apply", "command", "plan", "raft", "records", "state"]),
            ("addresses", &["control"]),
        ],
    ),
    (
        "crates/backup/src/",
        &[
            ("oplog_gaps", &[]),
            ("restores", &[]),
            ("loss", &[]),
            ("replica_set", &["loss"]),
            ("tasks", &["loss", "oplog_gaps", "replica_set", "restores"]),
        ],
    ),
];

/// The modules of `past` from the ground up, a layer in each text. A module may name all those of lower layers.
const LAYERS_OF_PAST: [&str; 11] = [
    "errors hashing json lines meter renames stretches time",
    "dataset dropped_databases",
    "diff resumable replay",
    "backup journal listing live query scan sessions user_data",
    "kind source_diff versions",
    "runs",
    "activity writer",
    "change_set rewind",
    "incidents selector",
    "rows undo",
    "search",
];

/// Frameworks, and the only crates that may use them.
const FRAMEWORKS: [(&str, &[&str]); 18] = [
    ("actix", &["actors"]),
    ("actix-rt", &["headwater"]),
    ("actix-web", &["service", "headwater", "simulation"]),
    ("actix-http", &["service"]),
    ("actix-server", &["service"]),
    ("actix-service", &["service"]),
    ("openraft", &["cluster"]),
    ("openraft-rt-tokio", &["cluster"]),
    ("bincode", &["cluster"]),
    ("sled", &["host"]),
    (
        "mongodb",
        &[
            "agent", "follow", "mongo", "past", "restore", "store", "testkit", "tests",
        ],
    ),
    ("object_store", &["store", "simulation"]),
    ("aws-lc-rs", &["oidc", "restore", "store", "tests", "wire"]),
    ("rustls", &["host"]),
    ("tokio-rustls", &["host"]),
    ("clap", &["headwater", "simulation", "xtask"]),
    ("anyhow", &["headwater", "notify", "testkit", "tests", "xtask"]),
    ("indicatif", &["headwater"]),
];

/// Crates without a runtime and files.
const WITHOUT_TOKIO: [&str; 6] = ["model", "block", "oplog", "protocol", "query", "config"];

/// The simulation pauses the time of tokio, and proptest needs the Unicode tables of regular expressions.
const MORE_FEATURES_IN_TESTS: [&str; 2] = ["tokio ", "regex-syntax "];

const LONGEST_FILE: usize = 700;

const SUMMARY: &str = "docs/SUMMARY.md";

#[test]
fn crates_use_only_the_crates_below_them() -> Result<()> {
    let allowed: BTreeMap<_, _> = CRATES.into_iter().collect();
    let mut wrong = Vec::new();
    for (name, uses) in dependencies()? {
        let allowed = allowed
            .get(name.as_str())
            .with_context(|| format!("{name} is not in the table of crates"))?;
        let crates = uses
            .iter()
            .filter(|used| CRATES.iter().any(|(listed, _)| listed == used));
        wrong.extend(
            crates
                .filter(|used| !allowed.contains(&used.as_str()))
                .map(|used| format!("{name} uses {used}")),
        );
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

#[test]
fn folders_name_only_the_folders_below_them() -> Result<()> {
    let mut wrong = Vec::new();
    for (source, table) in FOLDERS {
        for (layer, (folder, below)) in table.iter().enumerate() {
            let is_below = |name: &str| table[..layer].iter().any(|(lower, _)| *lower == name);
            let above = below.iter().filter(|name| !is_below(name));
            wrong.extend(above.map(|name| format!("{source}: the table has {name} above {folder}")));
        }
        let below = |name: &str| Some(table.iter().find(|(folder, _)| *folder == name)?.1.to_vec());
        wrong.extend(names_beyond(source, below)?);
    }

    let below = |name: &str| {
        let layers = LAYERS_OF_PAST.map(|layer| Vec::from_iter(layer.split(' ')));
        let own = layers.iter().position(|layer| layer.contains(&name))?;
        Some(layers[..own].concat())
    };
    wrong.extend(names_beyond("crates/past/src/", below)?);
    none(wrong)
}

/// What the files of a crate name beside their own folder, and those that `below` lists for it.
fn names_beyond(source: &str, below: impl Fn(&str) -> Option<Vec<&'static str>>) -> Result<Vec<String>> {
    let mut wrong = Vec::new();
    for (path, text) in files(&["rs"])? {
        let Some(file) = path.strip_prefix(source).and_then(|file| file.strip_suffix(".rs")) else {
            continue;
        };
        let module: Vec<&str> = file.split('/').collect();
        if module == ["lib"] || module.contains(&"tests") {
            continue;
        }

        let below = below(module[0]).with_context(|| format!("{path} is in no folder of the table"))?;
        let named = named_at_the_root(&without_tests(&text), module.len());
        let named = named
            .iter()
            .filter(|name| *name != module[0] && !below.contains(&name.as_str()));
        wrong.extend(named.map(|name| format!("{path} names crate::{name}")));
    }
    Ok(wrong)
}

#[test]
fn every_framework_is_named_in_its_own_crates_only() -> Result<()> {
    let mut wrong = Vec::new();
    for (name, uses) in dependencies()? {
        for (framework, crates) in FRAMEWORKS {
            if uses.contains(framework) && !crates.contains(&name.as_str()) {
                wrong.push(format!("{name} uses {framework}"));
            }
        }
        if uses.contains("tokio") && WITHOUT_TOKIO.contains(&name.as_str()) {
            wrong.push(format!("{name} uses tokio"));
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

/// Cargo gives a dependency the features that any selected crate asks for, so a test can change the program that it tests.
#[test]
fn tests_run_the_program_with_the_features_that_users_get() -> Result<()> {
    let features = |selection: &[&str]| -> Result<BTreeSet<String>> {
        let tree = ["tree", "--offline", "--prefix=none", "--format={p} {f}"];
        let listed = cargo(&[&tree, selection].concat())?;
        Ok(listed
            .lines()
            .map(|line| line.trim_end_matches(" (*)").to_owned())
            .collect())
    };
    let installed = features(&["--package=headwater", "--edges=normal,no-proc-macro"])?;
    let tested = features(&["--workspace", "--edges=normal,dev,no-proc-macro"])?;
    let differing = installed.difference(&tested);
    let differing = differing.filter(|line| !MORE_FEATURES_IN_TESTS.iter().any(|name| line.starts_with(name)));
    none(differing.map(|line| format!("tests have more features than {line}")))
}

#[test]
fn only_the_layout_spells_the_keys_of_the_store() -> Result<()> {
    let pieces = [
        "\"rs/",
        "}images/",
        "}oplog/",
        "}blocks/",
        "}sync/",
        "}fence/",
        "\"/images/",
        "\"/manifest/",
    ];
    let mut wrong = Vec::new();
    for (path, text) in files(&["rs"])? {
        let exempt = ["store/src/layout", "test", "golden", "examples/", "simulation/"];
        if !exempt.iter().any(|part| path.contains(part)) {
            let code = without_tests(&text);
            let spelt = pieces.iter().filter(|piece| code.contains(**piece));
            wrong.extend(spelt.map(|piece| format!("{path} has {piece}: ask headwater_store::layout")));
        }
    }
    none(wrong)
}

#[test]
fn no_file_is_longer_than_one_can_read() -> Result<()> {
    let long = files(&["rs"])?.into_iter().filter_map(|(path, text)| {
        let lines = text.lines().count();
        (lines > LONGEST_FILE).then(|| format!("{path}: {lines} lines, {LONGEST_FILE} at most: split it by idea"))
    });
    none(long)
}

#[test]
fn no_file_has_a_name_that_says_nothing() -> Result<()> {
    let empty_names = ["util", "utils", "common", "helper", "helpers", "manager", "misc"];
    let named = files(&["rs"])?.into_iter().filter_map(|(path, _)| {
        let bad = Path::new(&path).components().any(|part| {
            let part = part.as_os_str().to_string_lossy();
            part.trim_end_matches(".rs")
                .split('_')
                .any(|piece| empty_names.contains(&piece))
        });
        bad.then(|| format!("{path}: say what it is about"))
    });
    none(named)
}

#[test]
fn a_module_has_a_file_of_its_name() -> Result<()> {
    // Cargo would take a file in a crate's `tests/` for a program of its own.
    let is_beside_test_programs = |path: &str| path.rsplit('/').nth(2) == Some("tests") && !path.contains("src/");

    let paths = files(&["rs"])?.into_iter().map(|(path, _)| path);
    let wrong = paths.filter(|path| path.ends_with("/mod.rs") && !is_beside_test_programs(path));
    none(wrong.map(|path| format!("{path}: move it to {}", path.replace("/mod.rs", ".rs"))))
}

#[test]
fn product_code_binds_one_thing_at_a_time_and_writes_conditions_as_if() -> Result<()> {
    let is_product = |path: &str| {
        !["test", "golden", "examples/", "simulation/", "xtask/"]
            .iter()
            .any(|part| path.contains(part))
    };

    let mut wrong = Vec::new();
    for (path, text) in files(&["rs"])?.into_iter().filter(|(path, _)| is_product(path)) {
        let code = without_tests(&text);
        let dense = code
            .lines()
            .map(str::trim)
            .filter(|line| binds_a_tuple(line) || line.contains(".filter(|_|"));
        wrong.extend(dense.map(|line| format!("{path}: {line}")));
    }
    none(wrong)
}

/// Whether a line begins `let (a, b) = (x, y)`. A pattern that can fail, such as `(Some(a), None)`, is a condition instead.
fn binds_a_tuple(line: &str) -> bool {
    let binding = line.strip_prefix("let (").and_then(|rest| rest.split_once(") = ("));
    binding.is_some_and(|(pattern, _)| !pattern.contains(|c: char| c.is_uppercase() || c == '['))
}

#[test]
fn nothing_is_left_to_be_done_in_the_code() -> Result<()> {
    // Joined here, so that this file does not contain the markers.
    let markers = [["TO", "DO"].concat(), ["FIX", "ME"].concat(), ["XX", "X"].concat()];
    none(lines_with(&["rs", "md", "toml"], |line| {
        line.split(|c: char| !c.is_alphanumeric())
            .any(|token| markers.iter().any(|marker| marker == token))
    })?)
}

#[test]
fn a_test_is_ignored_only_with_a_reason_and_never_retried() -> Result<()> {
    none(lines_with(&["rs", "toml"], |line| {
        line.trim() == ["#[ig", "nore]"].concat() || line.starts_with("retries")
    })?)
}

#[test]
fn nothing_names_a_place_of_one_machine() -> Result<()> {
    let places = ["work", "root", "home"].map(|place| format!("/{place}/"));
    none(lines_with(&["rs", "md", "toml", "yaml", "json"], |line| {
        places.iter().any(|place| {
            line.match_indices(place.as_str()).any(|(at, _)| {
                // In a relative path such as `src/work/`, the path began further left.
                !line[..at].ends_with(|c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '*' | '}'))
            })
        })
    })?)
}

#[test]
fn only_the_table_of_features_names_levels() -> Result<()> {
    let levels = ["SECOND", "THIRD", "FOURTH", "FIFTH", "SIXTH"].map(|level| format!("Level::{level}"));
    let is_exempt = |path: &str| path.contains("test") || path.ends_with("model/src/feature.rs");

    let mut wrong = Vec::new();
    for (path, text) in files(&["rs"])? {
        let code = without_tests(&text);
        if !is_exempt(&path) && levels.iter().any(|level| code.contains(level)) {
            wrong.push(format!("{path}: ask for a `Feature` instead of a level"));
        }
    }
    none(wrong)
}

#[test]
fn a_page_has_one_title() -> Result<()> {
    let wrong = files(&["md"])?.into_iter().filter_map(|(path, text)| {
        let titles = prose(&text).filter(|line| line.starts_with("# ")).count();
        // mdBook takes further titles for the parts of the book.
        (titles != 1 && path != SUMMARY).then(|| format!("{path}: {titles} titles"))
    });
    none(wrong)
}

#[test]
fn every_link_between_pages_resolves() -> Result<()> {
    let manual = root().join("docs").canonicalize()?;
    let mut wrong = Vec::new();
    for (path, text) in files(&["md"])? {
        let page = root().join(&path);
        for link in links(&text).filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.with_file_name(file)
            };
            let Ok(target) = target.canonicalize() else {
                wrong.push(format!("{path}: {link} does not exist"));
                continue;
            };
            if path.starts_with("docs/") && !target.starts_with(&manual) {
                wrong.push(format!("{path}: {link} is outside the site that mdBook builds"));
            }
            if !anchor.is_empty() && !anchors(&std::fs::read_to_string(target)?).any(|known| known == anchor) {
                wrong.push(format!("{path}: {link} names no heading"));
            }
        }
    }
    none(wrong)
}

#[test]
fn the_summary_lists_every_page_of_the_manual() -> Result<()> {
    let summary = std::fs::read_to_string(root().join(SUMMARY))?;
    none(files(&["md"])?.into_iter().filter_map(|(path, _)| {
        let page = path.strip_prefix("docs/")?;
        let is_listed = path == SUMMARY || links(&summary).any(|link| link == page);
        (!is_listed).then(|| format!("{SUMMARY} lacks {page}"))
    }))
}

/// The lines of a page outside its blocks of code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

fn links(page: &str) -> impl Iterator<Item = &str> {
    let rests = prose(page).flat_map(|line| line.split("](").skip(1));
    rests.filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// The anchors that GitHub and mdBook give to the headings of a page.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    prose(page).filter(|line| line.starts_with('#')).map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
    })
}

/// Code without comments and without what is for tests only.
fn without_tests(text: &str) -> String {
    let mut code = String::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let trimmed = line.trim_start();
        if trimmed == "#[cfg(test)]" {
            let indent = &line[..line.len() - trimmed.len()];
            let ends = |line: &str| {
                let rest = line.strip_prefix(indent).unwrap_or_default();
                !rest.starts_with(' ') && rest.ends_with(['}', ';'])
            };
            lines.find(|line| ends(line));
        } else if !trimmed.starts_with("//") {
            code.extend([line, "\n"]);
        }
    }
    code
}

/// What code names right below its crate, by `crate::` or by as many `super::` as its module is deep.
fn named_at_the_root(code: &str, depth: usize) -> BTreeSet<String> {
    let is_identifier = |c: char| c.is_alphanumeric() || c == '_';
    let mut named = BTreeSet::new();
    for root in ["crate::".to_owned(), "super::".repeat(depth)] {
        for (at, _) in code.match_indices(&root) {
            if code[..at].ends_with(|c: char| is_identifier(c) || c == ':') {
                continue;
            }
            // Of `{a::b, c::{d, e}}` the names are a and c.
            let (mut name, mut braces, mut is_first) = (String::new(), 0, true);
            for c in code[at + root.len()..].chars() {
                match c {
                    '{' => braces += 1,
                    '}' => braces -= 1,
                    ',' if braces == 1 => {
                        named.insert(std::mem::take(&mut name));
                        is_first = true;
                    }
                    _ if !is_identifier(c) => is_first &= name.is_empty(),
                    _ if is_first => name.push(c),
                    _ => {}
                }
                if braces == 0 && !is_identifier(c) {
                    break;
                }
            }
            named.insert(name);
        }
    }
    named.remove("");
    named
}

#[test]
fn names_are_found_however_they_are_imported() {
    let code = "// crate::a\nuse crate::{b::B, c::{d, e}, f};\nfn g() { crate::h(super::super::i::I, super::j) }\n\
                #[cfg(test)]\nmod tests {\n    use crate::k;\n}\nuse super::super::l;\n";
    let named = named_at_the_root(&without_tests(code), 2);
    assert_eq!(named.into_iter().collect::<String>(), "bcfhil");
}

fn none(found: impl IntoIterator<Item = String>) -> Result<()> {
    let found: Vec<String> = found.into_iter().collect();
    ensure!(found.is_empty(), "{}", found.join("\n"));
    Ok(())
}

fn lines_with(extensions: &[&str], is_wrong: impl Fn(&str) -> bool) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for (path, text) in files(extensions)? {
        let wrong = text.lines().enumerate().filter(|(_, line)| is_wrong(line));
        found.extend(wrong.map(|(number, line)| format!("{path}:{}: {}", number + 1, line.trim())));
    }
    Ok(found)
}

/// All files of the workspace with these extensions that git knows, with their text.
fn files(extensions: &[&str]) -> Result<Vec<(String, String)>> {
    let listed = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output()
        .context("cannot run git")?;
    ensure!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    let names = String::from_utf8(listed.stdout)?;
    let wanted = names.lines().filter(|name| {
        Path::new(name)
            .extension()
            .is_some_and(|found| extensions.iter().any(|extension| found == *extension))
    });
    // A file that was deleted without a commit is still listed.
    let present = wanted.filter(|name| root().join(name).is_file());
    present
        .map(|name| Ok((name.to_owned(), std::fs::read_to_string(root().join(name))?)))
        .collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The output of a command of cargo.
fn cargo(arguments: &[&str]) -> Result<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(arguments)
        .current_dir(root())
        .output()
        .context("cannot run cargo")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The `[dependencies]` of every crate. Crates have their short names.
fn dependencies() -> Result<BTreeMap<String, BTreeSet<String>>> {
    let metadata = cargo(&["metadata", "--format-version", "1", "--no-deps", "--offline"])?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().context("no packages")?;
    Ok(packages
        .iter()
        .map(|package| {
            let uses = package["dependencies"].as_array().into_iter().flatten();
            let uses = uses.filter(|dependency| dependency["kind"].is_null());
            (
                short(&package["name"]),
                uses.map(|dependency| short(&dependency["name"])).collect(),
            )
        })
        .collect())
}

fn short(name: &Value) -> String {
    let name = name.as_str().unwrap_or_default();
    name.strip_prefix("headwater-").unwrap_or(name).to_owned()
}
