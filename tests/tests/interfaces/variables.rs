//! Environment variables that belong to no flag and no setting. The program reads them, or sets them for other programs.

use std::path::Path;

use anyhow::Result;
use headwater_tests::released::List;

use crate::routes::root;

const NOTHING: [&str; 0] = [];
/// Crates that read the environment.
const CRATES: [&str; 4] = ["src", "crates/host/src", "crates/mongo/src", "crates/store/src"];
/// Pages that name variables of libraries, such as credentials of stores and authorities.
const GUIDES: [&str; 3] = [
    "docs/guides/access.md",
    "docs/guides/sources.md",
    "docs/guides/storage.md",
];

/// Variables that are named in the sources or on these pages.
pub fn list() -> Result<List> {
    let mut list = List::default();
    for folder in CRATES {
        in_sources(&root().join(folder), &mut list)?;
    }
    for guide in GUIDES {
        let text = std::fs::read_to_string(root().join(guide))?;
        // Variables of Headwater itself are found in the sources. Names that begin with `O_` are flags of `open(2)`.
        let is_foreign = |name: &&str| is_variable(name) && !name.starts_with("HEADWATER_") && !name.starts_with("O_");
        for name in text.split('`').filter(is_foreign) {
            list.add(name, NOTHING);
        }
    }
    Ok(list)
}

fn in_sources(folder: &Path, list: &mut List) -> Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            in_sources(&path, list)?;
            continue;
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let text = std::fs::read_to_string(&path)?;
        let product = text.split("#[cfg(test)]\nmod").next().unwrap_or_default();
        let is_other = |line: &&str| !line.contains("env!(") && !line.contains("env = ");
        for line in product.lines().filter(is_other) {
            for name in line.split('"').skip(1).step_by(2).filter(|text| is_variable(text)) {
                list.add(name, NOTHING);
            }
        }
    }
    Ok(())
}

fn is_variable(text: &str) -> bool {
    // A property of connection strings, an error of WiredTiger and a prefix such as `AWS_` only look like variables.
    if matches!(text, "TOKEN_RESOURCE" | "WT_TRY_SALVAGE") || text.ends_with('_') {
        return false;
    }

    let is_name = text
        .chars()
        .all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    text == "HOME" || (is_name && text.contains('_') && text.starts_with(|c: char| c.is_ascii_uppercase()))
}
