//! Names a test for each entry of the lists: `tests/interfaces/proofs.txt`.
//!
//! A line in brackets names a file and a function; below it are the entries that the function tests. Fields of answers and
//! metrics need no line, since every answer that [`crate::live`] gets is checked for them.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use headwater_tests::released::{self, List};

use crate::routes::root;

/// Every entry that needs a test, as the table names it, with keywords, of which the test must contain one.
fn entries() -> Result<BTreeMap<String, Vec<String>>> {
    let mut entries = BTreeMap::new();
    let mut add = |kind: &str, list: &List| {
        for name in list.names() {
            let keyword = match kind {
                "command" => name.rsplit(' ').next().filter(|keyword| !keyword.starts_with('<')),
                "setting" => name.rsplit('.').next(),
                "field" => name.split(['.', '[']).nth(1),
                "route" => name.rsplit('/').find(|part| !part.is_empty() && !part.contains('{')),
                _ => Some(name),
            };
            let mut keywords = vec![keyword.unwrap_or_default().to_owned()];
            if kind == "setting" {
                keywords.extend(list.facts_after(name, "variable").map(str::to_owned));
                // The test may iterate over all settings instead.
                keywords.push("KEYS.into_iter()".to_owned());
            }
            entries.insert(format!("{kind} {name}"), keywords);
        }
    };
    for (kind, file) in [
        ("command", "commands"),
        ("exit", "exits"),
        ("setting", "settings"),
        ("variable", "variables"),
        ("route", "routes"),
    ] {
        for (_, list) in released::all(file)? {
            add(kind, &list);
        }
    }
    for (_, commands) in released::all("commands")? {
        let mut variables = List::default();
        for name in commands.names() {
            commands
                .facts_after(name, "variable")
                .for_each(|variable| variables.add(variable, [""]));
        }
        add("variable", &variables);
    }
    let routes = released::all("routes")?;
    for (version, documents) in released::all("documents")? {
        let routes = routes.iter().filter(|(of, _)| *of == version);
        let taken = routes.flat_map(|(_, routes)| routes.names().flat_map(|route| routes.facts_after(route, "takes")));
        let taken: Vec<&str> = taken.collect();
        let mut fields = List::default();
        for field in documents.names() {
            // Nested fields are tested with the field that contains them.
            if matches!(field.split_once('.'), Some((of, rest)) if taken.contains(&of) && !rest.contains(['.', '['])) {
                fields.add(field, [""]);
            }
        }
        add("field", &fields);
    }
    Ok(entries)
}

/// Entries without a test, and tests that do not exist, one each line.
pub fn faults() -> Result<Vec<String>> {
    let mut missing = entries()?;
    let mut faults = Vec::new();
    let (mut place, mut text) = (String::new(), String::new());
    for line in std::fs::read_to_string(released::folder().join("proofs.txt"))?.lines() {
        if let Some(header) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            let (file, function) = header
                .split_once(' ')
                .with_context(|| format!("{header}: no function"))?;
            text = std::fs::read_to_string(root().join(file)).with_context(|| file.to_owned())?;
            if !text.contains(&format!("fn {function}(")) {
                faults.push(format!("{file} has no function {function}"));
            }
            header.clone_into(&mut place);
        } else if !line.is_empty() && !line.starts_with('#') {
            ensure!(!place.is_empty(), "{line} stands before the first [file function]");
            match missing.remove(line) {
                Some(keywords) if keywords.iter().any(|keyword| text.contains(keyword)) => {}
                Some(keywords) => faults.push(format!("{line}: there is none of {keywords:?} in {place}")),
                None => faults.push(format!("{line}: it is in no list, or has a test already")),
            }
        }
    }
    faults.extend(missing.into_keys().map(|entry| format!("{entry}: no test uses it")));
    Ok(faults)
}
