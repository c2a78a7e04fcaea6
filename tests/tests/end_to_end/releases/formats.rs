//! Checks that `docs/internals/formats.md` describes what released versions stored in the fixtures.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use headwater_host::real::SledKv;
use headwater_host::{Host, Kv};
use headwater_tests::fixtures::Fixture;

/// The releases that wrote the fixtures.
const RELEASES: [&str; 5] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"];
/// Only an upgrade and a long restore in an immutable bucket write these. The fixtures have their layouts under the plain names.
const WITHOUT_FIXTURE: [&str; 2] = [
    "release.<revision>",
    "rs/<deployment>/<set>/restores/<restore>/cursor.json.<token>",
];

/// A row of the page, which describes something with a name.
#[derive(Clone, Debug)]
struct Row {
    name: String,
    layout: String,
    reader: String,
    since: String,
}

/// An item in a fixture.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Found {
    section: &'static str,
    name: String,
    layout: Option<String>,
}

const OBJECTS: &str = "Objects in a store";
const FILES: &str = "Files of a daemon";
const KEYS: &str = "Keys of the control state";
const ELSEWHERE: &str = "Files elsewhere";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The rows of all tables that have names, by section.
fn page() -> Result<BTreeMap<String, Vec<Row>>> {
    let text = std::fs::read_to_string(root().join("docs/internals/formats.md"))?;
    let mut sections: BTreeMap<String, Vec<Row>> = BTreeMap::new();
    let mut section = "";
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            section = title;
        }
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        if let ([name, layout, _, reader, since], true) = (cells.as_slice(), line.starts_with("| `")) {
            sections.entry(section.to_owned()).or_default().push(Row {
                name: name.trim_matches('`').to_owned(),
                layout: (*layout).to_owned(),
                reader: reader.trim_matches('`').to_owned(),
                since: (*since).to_owned(),
            });
        }
    }
    Ok(sections)
}

/// Whether a name matches a pattern, in which `<…>` stands for one or more characters; these include `/` only with `slashes`.
fn fits(pattern: &str, name: &str, slashes: bool) -> bool {
    let Some((literal, rest)) = pattern.split_once('<') else {
        return pattern == name;
    };
    let (Some((_, rest)), Some(name)) = (rest.split_once('>'), name.strip_prefix(literal)) else {
        return false;
    };
    let mut ends = name.char_indices().map(|(at, c)| (at + c.len_utf8(), c));
    ends.by_ref()
        .take_while(|(_, c)| slashes || *c != '/')
        .any(|(end, _)| fits(rest, &name[end..], slashes))
}

/// The layout of an object, as the page describes it.
fn layout(bytes: &[u8]) -> String {
    let first_line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let header = String::from_utf8_lossy(first_line);
    if let Some(kind) = header.strip_prefix("headwater-note 1 ") {
        return format!("record `{}`", kind.split(' ').next().unwrap_or_default());
    }
    // A segment begins like its first frame, so it is recognized by its end: the footer is before a checksum of 32 bytes.
    let closing = bytes.len().checked_sub(40).and_then(|at| bytes.get(at..at + 6));
    match bytes {
        [b'H', b'W', b'S', b'E', b'A', b'L', ..] => "sealed".to_owned(),
        [b'H', b'W', b'P', b'A', b'C', b'K', ..] => "pack".to_owned(),
        _ if closing == Some(b"HWTNES") => "segment".to_owned(),
        [b'H', b'W', b'F', b'1', _, kind, ..] => format!("frame {kind}"),
        [b'{', ..] => "JSON".to_owned(),
        [.., b'\n'] if bytes.is_ascii() => "text".to_owned(),
        _ => "unknown".to_owned(),
    }
}

fn files(folder: &Path, found: &mut Vec<PathBuf>) -> Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files(&path, found)?
        } else {
            found.push(path)
        }
    }
    Ok(())
}

/// The section and name of a file in a fixture; `None` if its format is not ours, as for keys written by a user and
/// unfinished files of a killed process.
fn placed(path: &str) -> Option<(&'static str, &str)> {
    let (top, rest) = path.split_once('/')?;
    match (top, rest.strip_prefix("store/")) {
        (_, _) if path.contains("/.tmp/") => None,
        ("store" | "oplog" | "sync" | "copy", _) => Some((OBJECTS, rest)),
        (".local", _) => Some((ELSEWHERE, path)),
        (_, Some(object)) if top.starts_with("node") => Some((OBJECTS, object)),
        _ if top.starts_with("node") => Some((FILES, rest)),
        _ => None,
    }
}

/// All items in a fixture.
fn held(fixture: &Fixture, host: &Host) -> Result<BTreeSet<Found>> {
    let folder = tempfile::tempdir()?;
    fixture.unpack(folder.path())?;
    let mut paths = Vec::new();
    files(folder.path(), &mut paths)?;
    let mut found = BTreeSet::new();
    for path in &paths {
        let name = path.strip_prefix(folder.path())?.to_string_lossy().into_owned();
        if let Some((section, name)) = placed(&name) {
            let layout = (section == OBJECTS).then(|| std::fs::read(path).map(|bytes| layout(&bytes)));
            found.insert(Found {
                section,
                name: name.to_owned(),
                layout: layout.transpose()?,
            });
        }
        if name.ends_with("control/db") {
            let control = path.parent().context("a file lies in a folder")?;
            let kv = SledKv::open(control, host.blocking.clone())?;
            let keys = kv.range(b"".as_slice()..b"\xff".as_slice(), usize::MAX)?;
            found.extend(keys.into_iter().map(|(key, _)| Found {
                section: KEYS,
                // Keys may contain binary numbers, so each byte becomes a character.
                name: key.iter().map(|byte| char::from(*byte)).collect(),
                layout: None,
            }));
        }
    }
    Ok(found)
}

/// Whether a row describes an item. The layout of an encrypted item is unknown.
fn describes(row: &Row, found: &Found) -> bool {
    let takes_any = row.layout.starts_with("any bytes");
    let as_described = |layout: &String| takes_any || layout == "sealed" || row.layout.starts_with(layout.as_str());
    fits(&row.name, &found.name, found.section == KEYS) && found.layout.as_ref().is_none_or(as_described)
}

#[tokio::test]
async fn the_page_of_formats_lists_what_the_release_stored_and_nothing_else() -> Result<()> {
    let (page, host) = (page()?, Host::real()?);
    let mut all = BTreeSet::new();
    let mut wrong = Vec::new();
    for fixture in Fixture::all() {
        let held = held(&fixture, &host).with_context(|| format!("fixture {}", fixture.name))?;
        for found in &held {
            let rows = page.get(found.section).map(Vec::as_slice).unwrap_or_default();
            let fitting: Vec<&Row> = rows.iter().filter(|row| describes(row, found)).collect();
            // A name that extends another one by a suffix fits both.
            let is_extended = |row: &Row| {
                fitting
                    .iter()
                    .any(|other| other.name != row.name && other.name.starts_with(&row.name))
            };
            let count = fitting.iter().filter(|row| !is_extended(row)).count();
            // Encryption hides which of the layouts of a name an object has.
            if count == 0 || count > 1 && found.layout.as_deref() != Some("sealed") {
                let (name, layout) = (found.name.escape_default(), found.layout.as_deref().unwrap_or("file"));
                wrong.push(format!(
                    "{}: {name} ({layout}) fits {count} rows under {:?}",
                    fixture.name, found.section
                ));
            }
        }
        all.extend(held);
    }
    for (section, rows) in &page {
        for row in rows.iter().filter(|row| RELEASES.contains(&row.since.as_str())) {
            if WITHOUT_FIXTURE.contains(&row.name.as_str()) {
                continue;
            }

            // An unencrypted item, so that its layout is checked as well.
            let shown = |found: &&Found| found.layout.as_deref() != Some("sealed");
            let mut of_section = all.iter().filter(|found| found.section == section);
            if !of_section.any(|found| shown(&found) && describes(row, found)) {
                wrong.push(format!("no fixture holds {} ({section})", row.name));
            }
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

#[test]
fn every_reader_that_the_page_names_exists() -> Result<()> {
    let missing = page()?
        .into_values()
        .flatten()
        .filter(|row| !root().join(&row.reader).is_file());
    let missing: Vec<String> = missing.map(|row| format!("{}: {}", row.name, row.reader)).collect();
    ensure!(missing.is_empty(), "{}", missing.join("\n"));
    Ok(())
}

#[test]
fn a_pattern_fits_names_of_its_form() {
    assert!(fits("a/<x>/b-<y>", "a/1/b-2", false));
    assert!(fits("<x>.pack", "0.pack.pack", false));
    assert!(!fits("a/<x>/b", "a/1/2/b", false));
    assert!(!fits("a/<x>", "a/", false));
    assert!(fits("log/<x>", "log/\0/\0", true));
}
