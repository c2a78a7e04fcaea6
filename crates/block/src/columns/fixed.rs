//! Columns of values with a fixed width. They are split into *planes*: all first bytes, all second bytes, and so on.
//!
//! ```text
//! column := values (u32), one byte for each plane that names its encoding, the planes that are not random
//! ```
//!
//! Adjacent random planes stay together, value after value, in the stream `random`. One instruction then copies all of them, and
//! zstd finds a value that repeats.

use bytes::BufMut;

use super::field::{SHORT, Streams, load_short, mask, put};
use crate::section::take_length;

/// Every value has the same byte here, which is stored once.
const CONSTANT: u8 = 0;
/// The bytes as they are.
const PLAIN: u8 = 1;
/// The difference of each byte to the one before, as for counters and clocks. The first is against 0.
const DIFFERENCES: u8 = 2;
/// The bytes are in the stream `random`.
const RANDOM: u8 = 3;

/// So many bytes of a plane decide its encoding: of 32 random bytes about 30 differ.
const SAMPLE: usize = 32;

/// Appends the column of the values that begin at these offsets of `raw`.
pub fn encode(out: &mut Streams<Vec<u8>>, raw: &[u8], offsets: &[u32], width: usize) {
    let values = |from: usize| offsets.iter().map(move |at| load_short(&raw[*at as usize + from..]));
    let plane = |from: usize| offsets.iter().map(move |at| raw[*at as usize + from]);

    let first = values(0).next().unwrap_or(0);
    let changed = values(0).fold(0, |all, value| all | (value ^ first)).to_le_bytes();
    let mut encodings = [CONSTANT; SHORT];
    for at in (0..width).filter(|at| changed[*at] != 0) {
        encodings[at] = choose_encoding(plane(at));
    }

    out.regular.put_u32_le(offsets.len() as u32);
    out.regular.put_slice(&encodings[..width]);
    for (at, encoding, planes) in runs(&encodings[..width]) {
        match encoding {
            CONSTANT => out.regular.push(first.to_le_bytes()[at]),
            PLAIN => out.regular.extend(plane(at)),
            DIFFERENCES => out.regular.extend(differences(plane(at))),
            _ => {
                // Each write has `SHORT` bytes, and the next one overwrites the excess.
                let mut end = out.random.len();
                out.random.resize(end + offsets.len() * planes + SHORT, 0);
                for value in values(at) {
                    put(&mut out.random, end, value.to_le_bytes());
                    end += planes;
                }
                out.random.truncate(end);
            }
        }
    }
}

/// Takes a column, and returns its values padded with zeros. It takes their memory from the front of `scratch`.
pub fn decode<'a>(
    from: &mut Streams<&[u8]>,
    width: usize,
    scratch: &mut &'a mut [[u8; SHORT]],
) -> Option<&'a [[u8; SHORT]]> {
    let count = take_length(&mut from.regular)?;
    let values = scratch.split_off_mut(..count)?;
    let encodings = from.regular.split_off(..width)?;

    values.fill(constant_bytes(from.regular, encodings, count)?);
    for (at, encoding, planes) in runs(encodings) {
        match encoding {
            CONSTANT => from.regular = from.regular.get(1..)?,
            PLAIN => {
                for (value, byte) in values.iter_mut().zip(from.regular.split_off(..count)?) {
                    value[at] = *byte;
                }
            }
            DIFFERENCES => {
                let mut sum = 0u8;
                for (value, difference) in values.iter_mut().zip(from.regular.split_off(..count)?) {
                    sum = sum.wrapping_add(*difference);
                    value[at] = sum;
                }
            }
            RANDOM => {
                let bytes = from.random;
                from.random = bytes.get(count * planes..)?;
                // The random bytes of numbers are mostly the lowest. With a constant 0, the loop needs no shift of 128 bits.
                match at {
                    0 => set_random_planes(values, bytes, 0, planes),
                    _ => set_random_planes(values, bytes, at, planes),
                }
            }
            _ => return None,
        }
    }
    Some(values)
}

/// What all `count` values have in common: the bytes of the constant planes, and zeros elsewhere.
fn constant_bytes(mut planes: &[u8], encodings: &[u8], count: usize) -> Option<[u8; SHORT]> {
    let mut constant = [0; SHORT];
    for (byte, encoding) in constant.iter_mut().zip(encodings) {
        match *encoding {
            CONSTANT => *byte = *planes.split_off_first()?,
            PLAIN | DIFFERENCES => planes = planes.get(count..)?,
            _ => {}
        }
    }
    Some(constant)
}

/// Sets `planes` bytes of each value, from its byte `at` on. They must be zero.
#[inline(always)]
fn set_random_planes(values: &mut [[u8; SHORT]], bytes: &[u8], at: usize, planes: usize) {
    let mask = mask(planes);
    for (number, value) in values.iter_mut().enumerate() {
        let bits = (load_short(&bytes[number * planes..]) & mask) << (8 * at);
        *value = (u128::from_le_bytes(*value) | bits).to_le_bytes();
    }
}

/// The planes that are stored together: the first of them, their encoding and their number.
fn runs(encodings: &[u8]) -> impl Iterator<Item = (usize, u8, usize)> {
    let runs = encodings.chunk_by(|left, right| *left == RANDOM && *right == RANDOM);
    runs.scan(0, |next_plane, run| {
        let first_plane = *next_plane;
        *next_plane += run.len();
        Some((first_plane, run[0], run.len()))
    })
}

/// The encoding of a plane that is not constant.
fn choose_encoding(plane: impl ExactSizeIterator<Item = u8> + Clone) -> u8 {
    let sample = plane.take(SAMPLE);
    let sample_len = sample.len();
    let distinct_bytes = count_distinct(sample.clone());
    // A plane with few values compresses well as it is.
    let distinct_differences = if distinct_bytes > 4 {
        count_distinct(differences(sample))
    } else {
        distinct_bytes
    };

    // Differences pay if they halve the number of values. A plane is random if over three quarters of its sample differ.
    if 2 * distinct_differences <= distinct_bytes {
        DIFFERENCES
    } else if 4 * distinct_bytes > 3 * sample_len {
        RANDOM
    } else {
        PLAIN
    }
}

fn differences(plane: impl Iterator<Item = u8>) -> impl Iterator<Item = u8> {
    let mut before = 0;
    plane.map(move |byte| byte.wrapping_sub(std::mem::replace(&mut before, byte)))
}

fn count_distinct(bytes: impl Iterator<Item = u8>) -> usize {
    let mut seen = [false; 256];
    bytes
        .map(|byte| usize::from(!std::mem::replace(&mut seen[byte as usize], true)))
        .sum()
}
