//! Reads the recordings, whose format `tests/applications/README.md` describes.

use std::path::Path;

use bytes::Bytes;
use headwater_oplog::raw;
use serde::Deserialize;

/// What a history is meant to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Accident,
    Quiet,
    Intended,
}

/// Why an entry was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    Installation,
    Good,
    Accident,
    Incidental,
}

/// The oplog of an application up to a search.
pub struct History {
    pub name: String,
    pub kind: Kind,
    pub server: String,
    pub installed_at: u32,
    pub searched_at: u32,
    pub entries: Vec<(Bytes, Label)>,
}

impl History {
    /// The same history in a backup that begins so many seconds before its accident; `None` without one.
    pub fn begun_before_accident(mut self, seconds: u32) -> Option<History> {
        let second_of = |entry: &Bytes| headwater_oplog::entry::position(entry).unwrap().ts.seconds();
        let (first, _) = self.entries.iter().find(|(_, label)| *label == Label::Accident)?;
        self.installed_at = self.installed_at.max(second_of(first) - seconds);

        for (entry, label) in &mut self.entries {
            if second_of(entry) <= self.installed_at {
                *label = Label::Installation;
            }
        }
        Some(self)
    }
}

#[derive(Deserialize)]
struct Recording {
    server: String,
    installed_at: u32,
    histories: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    name: String,
    kind: Kind,
    /// Where a young backup begins.
    installed_at: Option<u32>,
    searched_at: u32,
    entries: Vec<[usize; 2]>,
    accident: Vec<[usize; 2]>,
    incidental: Vec<[usize; 2]>,
}

/// All histories of a half.
pub fn histories(half: &str) -> Vec<History> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/applications")
        .join(half);
    let mut lists = Vec::from_iter(directory.read_dir().unwrap().map(|file| file.unwrap().path()));
    lists.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    lists.sort();
    lists.iter().flat_map(|list| read(list)).collect()
}

fn read(list: &Path) -> Vec<History> {
    let recording: Recording = serde_json::from_slice(&std::fs::read(list).unwrap()).unwrap();
    let file = std::fs::File::open(list.with_extension("bson.zst")).unwrap();
    let mut rest = Bytes::from(zstd::decode_all(file).unwrap());
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let length = raw::split_document(&rest).unwrap().0.len();
        entries.push(rest.split_to(length));
    }

    let installed_at = |listed: &Listed| listed.installed_at.unwrap_or(recording.installed_at);
    let label = |listed: &Listed, number: usize| {
        let is_in = |ranges: &[[usize; 2]]| ranges.iter().any(|[from, to]| (*from..*to).contains(&number));
        let at = headwater_oplog::entry::position(&entries[number]).unwrap().ts;
        if is_in(&listed.accident) {
            Label::Accident
        } else if is_in(&listed.incidental) {
            Label::Incidental
        } else if at.seconds() <= installed_at(listed) {
            Label::Installation
        } else {
            Label::Good
        }
    };
    let history = |listed: &Listed| {
        let numbers = listed.entries.iter().flat_map(|[from, to]| *from..*to);
        History {
            name: format!("{}/{}", list.file_stem().unwrap().display(), listed.name),
            kind: listed.kind,
            server: recording.server.clone(),
            installed_at: installed_at(listed),
            searched_at: listed.searched_at,
            entries: numbers
                .map(|number| (entries[number].clone(), label(listed, number)))
                .collect(),
        }
    };
    recording.histories.iter().map(history).collect()
}
