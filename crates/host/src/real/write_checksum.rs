//! Two records of what a disk must contain. In the database, written with every batch: the number of batches and a
//! checksum over all pairs. In the file `flushed` beside it, written with every flush: the number of durable batches.
//!
//! Each message of sled's log has a checksum, but sled ignores messages whose checksum does not match: it takes them
//! for the incomplete end of the log, truncates it there, and shows older data without an error. A node that continued
//! with these would have forgotten votes and log entries that it had promised to keep. So everything is counted and
//! summed again when the database is opened.
//!
//! The file `flushed` has two slots of 21 bytes, at offsets 0 and 512. They are written in turn, so that an interrupted
//! write leaves the other one intact:
//!
//! | bytes | content |
//! |---|---|
//! | 4 | `HWFL` |
//! | 1 | version, 1 |
//! | 8 | durable batches, little-endian |
//! | 8 | the first 8 bytes of the BLAKE3 of the 13 bytes before |

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

/// The key of the checksum in the database.
pub(super) const KEY: &[u8] = b"\xffheadwater tally";
/// The name of the file beside the database.
pub(super) const FILE: &str = "flushed";

const MAGIC: &[u8; 4] = b"HWFL";
const VERSION: u8 = 1;
const RECORD_BYTES: usize = 1 + 8 + 16;
const SLOT_BYTES: usize = 4 + 1 + 8 + 8;
const SLOT_AT: [u64; 2] = [0, 512];

/// The number of batches written so far, and a checksum of their result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WriteChecksum {
    /// The number of batches.
    pub(super) batches: u64,
    /// The checksum of all present pairs; their order does not matter.
    pub(super) sum: u128,
}

impl WriteChecksum {
    /// Adds a pair to the checksum.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_add(hash_of_pair(key, value));
    }

    /// Removes a pair from the checksum.
    pub(super) fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_sub(hash_of_pair(key, value));
    }

    /// The value of [`KEY`]: version, batches, sum, little-endian.
    pub(super) fn bytes(&self) -> Vec<u8> {
        [&[VERSION][..], &self.batches.to_le_bytes(), &self.sum.to_le_bytes()].concat()
    }

    /// Reads the value of [`KEY`].
    pub(super) fn read(bytes: &[u8]) -> Option<WriteChecksum> {
        let bytes: &[u8; RECORD_BYTES] = bytes.try_into().ok()?;
        if bytes[0] != VERSION {
            return None;
        }
        Some(WriteChecksum {
            batches: u64::from_le_bytes(bytes[1..9].try_into().ok()?),
            sum: u128::from_le_bytes(bytes[9..].try_into().ok()?),
        })
    }
}

fn hash_of_pair(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(key).update(value);
    let mut first = [0; 16];
    first.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    u128::from_le_bytes(first)
}

/// The file `flushed`, which records how many batches are durable.
pub(super) struct Flushed {
    file: File,
    batches: u64,
    /// The slot to write next.
    slot: usize,
}

impl Flushed {
    /// Opens the file in an existing directory, or creates it; the caller syncs the directory. `None` if neither slot can be
    /// read.
    pub(super) fn open(directory: &Path) -> io::Result<Option<Flushed>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(directory.join(FILE))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;

        // An empty file was created just before a crash, so there was no flush yet either.
        if bytes.is_empty() {
            let mut flushed = Flushed {
                file,
                batches: 0,
                slot: 0,
            };
            flushed.write(0)?;
            return Ok(Some(flushed));
        }

        let slots = SLOT_AT.map(|at| bytes.get(at as usize..).and_then(read_slot));
        let newest = slots.into_iter().flatten().max();
        // The next write must leave the newest slot intact.
        let slot = usize::from(slots[0] == newest);
        Ok(newest.map(|batches| Flushed { file, batches, slot }))
    }

    /// How many batches are durable.
    pub(super) fn batches(&self) -> u64 {
        self.batches
    }

    /// Records that this many batches are durable now.
    pub(super) fn record(&mut self, batches: u64) -> io::Result<()> {
        if batches > self.batches {
            self.write(batches)?;
            self.batches = batches;
        }
        Ok(())
    }

    fn write(&mut self, batches: u64) -> io::Result<()> {
        let mut bytes = [&MAGIC[..], &[VERSION], &batches.to_le_bytes()].concat();
        bytes.extend(&blake3::hash(&bytes).as_bytes()[..8]);
        self.file.seek(SeekFrom::Start(SLOT_AT[self.slot]))?;
        self.file.write_all(&bytes)?;
        self.slot = 1 - self.slot;
        self.file.sync_data()
    }
}

fn read_slot(bytes: &[u8]) -> Option<u64> {
    let (body, sum) = bytes.get(..SLOT_BYTES)?.split_at(SLOT_BYTES - 8);
    let is_intact = body.starts_with(MAGIC) && body[4] == VERSION && blake3::hash(body).as_bytes()[..8] == *sum;
    if !is_intact {
        return None;
    }
    body[5..].try_into().map(u64::from_le_bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_is_of_what_is_there_in_whatever_order_it_came() {
        let mut one = WriteChecksum::default();
        let mut other = WriteChecksum::default();
        one.add(b"a", b"1");
        one.add(b"b", b"2");
        other.add(b"b", b"2");
        other.add(b"a", b"old");
        assert_ne!(one, other);
        other.remove(b"a", b"old");
        other.add(b"a", b"1");
        assert_eq!(one, other);
        let mut shifted = WriteChecksum::default();
        shifted.add(b"a1", b"");
        shifted.add(b"b", b"2");
        assert_ne!(one, shifted, "what is key and what is value matters");
        one.batches = 7;
        assert_eq!(WriteChecksum::read(&one.bytes()), Some(one));
        assert_eq!(WriteChecksum::read(&one.bytes()[1..]), None);
    }

    #[test]
    fn a_record_of_flushes_survives_the_loss_of_one_slot_and_not_of_both() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let mut made = Flushed::open(directory.path()).unwrap().unwrap();
        made.record(4).unwrap();
        made.record(5).unwrap();
        made.record(3).unwrap();
        let whole = std::fs::read(&path).unwrap();
        let golden = "4857464c010500000000000000";
        assert_eq!(hex_of(&whole[..13]), golden);
        let opened = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            Flushed::open(directory.path())
                .unwrap()
                .map(|flushed| flushed.batches())
        };
        assert_eq!(opened(&whole), Some(5));
        for bit in 0..SLOT_BYTES * 8 {
            let mut torn = whole.clone();
            torn[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(opened(&torn), Some(4), "bit {bit}");
            torn[512] ^= 1;
            assert_eq!(opened(&torn), None);
        }
        assert_eq!(opened(&[]), Some(0));
    }

    fn hex_of(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
