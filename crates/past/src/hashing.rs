//! The hash behind ids and records of runs. Pure.

use crc::{CRC_64_NVME, Crc};
use headwater_protocol::past::Operation;

/// A hash that no release may change.
pub(crate) fn hash(parts: &[&[u8]]) -> u64 {
    static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_NVME);
    let mut digest = CRC.digest();
    for part in parts {
        digest.update(part);
        digest.update(&[0]);
    }
    // A checksum is linear, so similar names would differ in only a few of the bits that are kept.
    digest.finalize().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24
}

/// The bytes that stand for an operation in a hash.
pub(crate) fn operation_code(operation: Operation) -> &'static [u8] {
    match operation {
        Operation::Insert => b"i",
        Operation::Update => b"u",
        Operation::Delete => b"d",
        Operation::Create => b"C",
        Operation::Drop => b"D",
        Operation::Rename => b"R",
        Operation::CreateIndex => b"I",
        Operation::DropIndex => b"X",
        Operation::Modify => b"M",
    }
}
