//! The crates in the program: an SBOM in CycloneDX, and the texts of their licences.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::files::{list, output, sha256, write};
use super::{Build, FEATURES, VERSION};
use crate::chores::workspace;

/// Writes both lists to the documentation, and the SBOM beside the packages too.
pub(super) fn write_lists(build: &Build, docs: &Path) -> Result<()> {
    let cargo = |line: &str| {
        output(
            Command::new("cargo")
                .args(line.split(' '))
                .args(["--features", FEATURES])
                .current_dir(workspace()),
        )
    };
    // The metadata alone would include what only tests and other features use.
    let uses = graph(&cargo(
        "tree --locked --package headwater --edges normal --prefix depth --format |{p}",
    )?)?;
    let metadata: Value = serde_json::from_str(&cargo(
        "metadata --locked --format-version 1 --filter-platform host-tuple",
    )?)?;
    let own = purl("headwater", VERSION);
    let (mut components, mut licences) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
    for package in metadata["packages"].as_array().context("cargo lists no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let id = purl(field("name"), field("version"));
        if id == own || !uses.contains_key(&id) {
            continue;
        }
        let mut component =
            json!({ "type": "library", "bom-ref": id, "purl": id, "name": field("name"), "version": field("version") });
        if let Some(licence) = package["license"].as_str() {
            component["licenses"] =
                json!([{ "expression": licence.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ") }]);
        }
        components.push(component);
        for text in licence_texts(&Path::new(field("manifest_path")).with_file_name(""))? {
            licences
                .entry(text)
                .or_default()
                .push(format!("{} {}", field("name"), field("version")));
        }
    }
    let sbom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": build.date("--iso-8601=seconds")?,
            "component": {
                "type": "application", "bom-ref": own, "name": "headwater", "version": VERSION,
                "hashes": [{ "alg": "SHA-256", "content": sha256(&build.program())? }],
            },
        },
        "components": components,
        "dependencies": uses.iter().map(|(id, used)| json!({ "ref": id, "dependsOn": used })).collect::<Vec<_>>(),
    });
    for file in [docs.join("sbom.cdx.json"), build.result(".cdx.json")] {
        write(&file, &format!("{sbom:#}\n"))?;
    }
    let sections = licences
        .iter()
        .map(|(text, crates)| format!("==== {}\n\n{text}", crates.join("\n==== ")));
    write(&docs.join("THIRD-PARTY.txt"), &sections.collect::<Vec<_>>().join("\n"))
}

fn purl(name: &str, version: &str) -> String {
    format!("pkg:cargo/{name}@{}", version.replace('+', "%2B"))
}

/// What each crate uses, from lines of the form `DEPTH|NAME vVERSION`.
fn graph(tree: &str) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let (mut uses, mut path) = (BTreeMap::<String, BTreeSet<String>>::new(), Vec::<String>::new());
    for line in tree.lines() {
        let mut parts = line.split(['|', ' ']);
        let mut next = || parts.next().with_context(|| format!("cannot read {line:?}"));
        path.truncate(next()?.parse()?);
        let id = purl(next()?, next()?.trim_start_matches('v'));
        if let Some(user) = path.last() {
            uses.entry(user.clone()).or_default().insert(id.clone());
        }
        uses.entry(id.clone()).or_default();
        path.push(id);
    }
    Ok(uses)
}

/// The licences in a folder and below it, where crates keep the C libraries that they compile.
fn licence_texts(folder: &Path) -> Result<BTreeSet<String>> {
    let mut texts = BTreeSet::new();
    for (name, path) in list(folder)? {
        if path.is_dir() {
            texts.extend(licence_texts(&path)?);
        } else if ["LICEN", "NOTICE", "COPYRIGHT"]
            .iter()
            .any(|start| name.to_uppercase().starts_with(start))
        {
            texts.insert(String::from_utf8_lossy(&fs::read(path)?).into_owned());
        }
    }
    Ok(texts)
}
