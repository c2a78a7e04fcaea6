//! Reads the tables of a data directory, whether a server or the product wrote it. It shares no code with the writer.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use bson::Document;
use bytes::Buf;

const UNIT: usize = 4096;
/// A value whose time window has an end. A server locks a unique key by inserting and deleting it.
const DELETED: u8 = 0x40;

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

pub struct Files {
    path: PathBuf,
    metadata: BTreeMap<String, String>,
}

fn number(bytes: &mut &[u8]) -> usize {
    match usize::from(bytes.get_u8()) {
        first @ ..0xc0 => first - 0x80,
        first @ ..0xe0 => ((first - 0xc0) << 8 | usize::from(bytes.get_u8())) + 64,
        first => (bytes.get_uint(first & 0x0f) as usize).wrapping_add(8256),
    }
}

/// The number of cells of a block, and its body.
fn block(file: &[u8], mut address: &[u8]) -> Result<(usize, Vec<u8>)> {
    let mut block = file[(number(&mut address) + 1) * UNIT..][..number(&mut address) * UNIT].to_vec();
    if block[25] & 1 != 0 {
        let length = (&block[64..]).get_u64_le() as usize;
        let rest = snap::raw::Decoder::new().decompress_vec(&block[72..][..length])?;
        block.splice(64.., rest);
    }
    let (size, cells) = ((&block[16..]).get_u32_le(), (&block[20..]).get_u32_le());
    Ok((cells as usize, block[40..size as usize].to_vec()))
}

/// Type, length of the shared prefix, and content of the next cell.
fn cell(body: &mut &[u8]) -> (u8, usize, Vec<u8>) {
    let first = body.get_u8();
    let mut kind = [first & 0xf0, 0x50, 0x70, 0x80][usize::from(first & 3)];
    let shared = if kind == 0x70 { body.get_u8() } else { 0 };
    let mut length = usize::from(first >> 2);
    if first & 3 == 0 {
        let window = if first & 8 != 0 { body.get_u8() & 0x7e } else { 0 };
        if kind == 0x80 && window & 0x50 != 0 {
            kind = DELETED;
        }
        for _ in 0..window.count_ones() + u32::from(first & 4 != 0) {
            number(body);
        }
        length = number(body) + if [0x50, 0x70, 0x80].contains(&first) { 64 } else { 0 };
    }
    (kind, shared.into(), body.copy_to_bytes(length).into())
}

fn walk(file: &[u8], address: &[u8], is_leaf: bool, rows: &mut Rows) -> Result<()> {
    let (cells, body) = block(file, address)?;
    let (mut body, mut last) = (&body[..], Vec::new());
    for _ in 0..cells {
        match cell(&mut body) {
            (kind @ (0x10 | 0x20 | 0x30), _, child) => walk(file, &child, kind != 0x10, rows)?,
            _ if !is_leaf => {}
            (0x50 | 0x70, shared, rest) => {
                last.splice(shared.., rest);
                rows.push((last.clone(), Vec::new()));
            }
            (0x60, _, overflow) => rows.push((block(file, &overflow)?.1, Vec::new())),
            (DELETED, ..) => _ = rows.pop(),
            (0x80, _, value) => rows.last_mut().context("a key")?.1 = value,
            (0xa0, _, overflow) => rows.last_mut().context("a key")?.1 = block(file, &overflow)?.1,
            (other, ..) => bail!("a cell of type {other:#x}"),
        }
    }
    Ok(())
}

impl Files {
    /// Opens a directory on which no server has started, or whose server has stopped cleanly.
    pub fn open(path: &Path) -> Result<Files> {
        let [backup, turtle] =
            ["WiredTiger.backup", "WiredTiger.turtle"].map(|name| fs::read_to_string(path.join(name)));
        let lines: Vec<String> = backup.or(turtle)?.lines().map(str::to_owned).collect();
        let metadata = lines.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
        let mut files = Files {
            path: path.to_owned(),
            metadata,
        };
        if files.metadata.contains_key("file:WiredTiger.wt") {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned();
            files.metadata = files
                .rows("WiredTiger")?
                .iter()
                .map(|(key, value)| (text(key), text(value)))
                .collect();
        }
        Ok(files)
    }

    /// What follows the last `start` in the metadata of a table, up to a quote or a parenthesis.
    fn setting(&self, ident: &str, start: &str) -> Option<&str> {
        let (_, rest) = self.metadata[&format!("file:{ident}.wt")].rsplit_once(start)?;
        rest.split(['"', ')']).next()
    }

    fn rows(&self, ident: &str) -> Result<Rows> {
        let (cookie, mut rows) = (
            hex::decode(self.setting(ident, "addr=\"").unwrap_or_default())?,
            Vec::new(),
        );
        if cookie.get(2).is_some_and(|size| *size != 0x80) {
            walk(
                &fs::read(self.path.join(format!("{ident}.wt")))?,
                &cookie[1..],
                false,
                &mut rows,
            )?;
        }
        Ok(rows)
    }

    /// Ident and entry in the catalog of each index of a database, by `collection index`.
    pub fn indexes(&self, db: &str) -> Result<BTreeMap<String, (String, Document)>> {
        let mut found = BTreeMap::new();
        for (_, entry) in self.rows("_mdb_catalog")? {
            let entry = Document::from_reader(&entry[..])?;
            let Some(collection) = entry.get_str("ns")?.strip_prefix(&format!("{db}.")) else {
                continue;
            };
            for index in entry
                .get_document("md")?
                .get_array("indexes")?
                .iter()
                .filter_map(|one| one.as_document())
            {
                let name = index.get_document("spec")?.get_str("name")?;
                let ident = entry.get_document("idxIdent")?.get_str(name)?;
                found.insert(format!("{collection} {name}"), (ident.to_owned(), index.clone()));
            }
        }
        Ok(found)
    }
}

/// Requires the same indexes with the same bytes and marks in a database. Returns the number of their entries.
pub fn compare_indexes(of_server: &Path, written: &Path, db: &str) -> Result<usize> {
    let (theirs, ours) = (Files::open(of_server)?, Files::open(written)?);
    let (our_indexes, mut entries, mut wrong) = (ours.indexes(db)?, 0, Vec::new());
    for (name, (their_ident, wanted)) in theirs.indexes(db)? {
        let (our_ident, found) = our_indexes.get(&name).with_context(|| format!("{name} is missing"))?;
        for field in ["multikey", "multikeyPaths"]
            .into_iter()
            .filter(|field| wanted.get(field) != found.get(field))
        {
            wrong.push(format!("{field} of {name}: {found}, not {wanted}"));
        }
        ensure!(
            theirs.setting(&their_ident, "formatVersion=") == ours.setting(our_ident, "formatVersion="),
            "the format of {name}"
        );
        let (wanted, found) = (theirs.rows(&their_ident)?, ours.rows(our_ident)?);
        ensure!(
            wanted.is_empty() == name.starts_with("keyless i"),
            "{name} has {} entries",
            wanted.len()
        );
        if let Some(at) = (0..=wanted.len()).find(|at| wanted.get(*at) != found.get(*at)) {
            let shown = |rows: &Rows| {
                rows.get(at)
                    .map(|(key, value)| format!("{:.200} {:.80}", hex::encode(key), hex::encode(value)))
            };
            wrong.push(format!(
                "entry {at} of {name}: {:?}, not {:?}",
                shown(&found),
                shown(&wanted)
            ));
        }
        entries += wanted.len();
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(entries)
}

/// Replaces bytes in a table of small pages, as a faulty writer would: the padding is changed so that the checksum holds.
pub fn tamper(directory: &Path, ident: &str, old: &[u8], new: &[u8]) -> Result<()> {
    let path = directory.join(format!("{ident}.wt"));
    let mut file = fs::read(&path)?;
    let at = file
        .windows(old.len())
        .position(|found| found == old)
        .with_context(|| format!("{old:?} in {ident}"))?;
    let (content, padding) = file[at / UNIT * UNIT..][..UNIT].split_at_mut(UNIT - 4);
    let sum = |bytes: &[u8]| crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32;
    let before = sum(content);
    content[at % UNIT..][..new.len()].copy_from_slice(new);
    let balanced = (&padding[..]).get_u32_le() ^ before ^ sum(content);
    padding.copy_from_slice(&balanced.to_le_bytes());
    Ok(fs::write(path, file)?)
}
