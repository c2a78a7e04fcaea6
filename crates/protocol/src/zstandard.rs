//! Compression with zstd. Each thread reuses its contexts, as the manual of zstd recommends: creating one costs more than
//! decompressing a small block.
//!
//! zstd has two stages. It replaces repeated bytes by *matches*, and gives the remaining bytes a *Huffman code*, in which frequent
//! values are short. The second stage is left out where it gains little.

mod entropy;

use std::cell::RefCell;
use std::io;

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{CParameter, ParamSwitch};

/// The default of zstd is 3. Level 1 is twice as fast on documents and only a few per cent larger, and compression must slow down
/// neither reading the source nor writing blocks.
const LEVEL: i32 = 1;

/// How zstd looks for matches. A parameter of 0 is left to zstd, which chooses it by the level and the size of the input.
struct Search {
    /// Makes the search skip bytes. At this level, zstd uses its parameter `targetLength` for that.
    acceleration: u32,
    /// The shortest match that is looked for, in bytes.
    min_match: u32,
    /// The hash table has 2 to this power entries, of 4 bytes each.
    hash_log: u32,
}

impl Search {
    /// Advances by three bytes instead of two, which saves a tenth of the time. Its matches may be one byte shorter than those of
    /// level 1 in files, which makes up for what it misses. With 5 bytes, the time that it saves would be lost again.
    const QUICK: Search = Search {
        acceleration: 2,
        min_match: 6,
        hash_log: 0,
    };

    /// A table of 16 KiB fits the processor's first cache, where zstd would take up to 128 KiB. That saves 10 to 20 % of the time,
    /// and makes text 1 % larger.
    const QUICK_WITH_SMALL_TABLE: Search = Search {
        hash_log: 12,
        ..Search::QUICK
    };

    /// A large input has enough long matches, and short ones only add to the work of encoding and decoding. With the choice of zstd,
    /// it gets up to 3 % smaller than with [`Search::QUICK`], and prose takes less time. Logs take up to a tenth more.
    const STANDARD: Search = Search {
        acceleration: 0,
        min_match: 0,
        hash_log: 0,
    };

    fn choose(input_bytes: usize, stages: Stages) -> Search {
        match stages {
            _ if input_bytes <= SMALL_INPUT_BYTES => Search::QUICK_WITH_SMALL_TABLE,
            Stages::Both if input_bytes > LARGE_INPUT_BYTES => Search::STANDARD,
            _ => Search::QUICK,
        }
    }
}

/// Inputs of up to this size are small, such as the streams of a leaf's columns.
const SMALL_INPUT_BYTES: usize = 32 << 10;
/// Inputs above this size are large. zstd changes to its parameters for files here.
const LARGE_INPUT_BYTES: usize = 256 << 10;

/// The least input whose bytes are sampled. A sample takes about 1 % of the time that compressing so much does.
const SAMPLED_MIN_BYTES: usize = 128 << 10;
/// An input is *noisy* if a Huffman code alone would leave this share of it, or more. Text has about 0.6, and programs 0.7.
const NOISY_MIN_RATIO: f64 = 0.85;
/// By how much the estimate of that share may be too low. It is about 0.99 for random bytes.
const RATIO_TOLERANCE: f64 = 0.02;

thread_local! {
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

/// The stages of zstd that run.
#[derive(Clone, Copy)]
enum Stages {
    Both,
    MatchesOnly,
}

/// Sets the parameters that differ from input to input.
fn prepare(compressor: &mut Compressor<'_>, input_bytes: usize, stages: Stages) -> io::Result<()> {
    let search = Search::choose(input_bytes, stages);
    compressor.set_parameter(CParameter::TargetLength(search.acceleration))?;
    compressor.set_parameter(CParameter::MinMatch(search.min_match))?;
    compressor.set_parameter(CParameter::HashLog(search.hash_log))?;

    // Left to itself, zstd would never use a Huffman code with an accelerated search.
    let huffman_code = match stages {
        Stages::Both => ParamSwitch::Enable,
        Stages::MatchesOnly => ParamSwitch::Disable,
    };
    compressor.set_parameter(CParameter::LiteralCompressionMode(huffman_code))
}

/// Appends bytes compressed. Returns `false` and appends nothing if that would not make them shorter.
///
/// Files often consist of compressed parts and some text. Matches alone then give nearly the same size, in two thirds of the time,
/// and decompress twice as fast. Arrays of floats are noisy too, but have no matches, so they get a second attempt.
pub fn append(out: &mut Vec<u8>, raw: &[u8]) -> bool {
    let Some(huffman_ratio) = huffman_ratio_if_noisy(raw) else {
        return append_with(out, raw, Stages::Both);
    };

    let before = out.len();
    let is_shorter = append_with(out, raw, Stages::MatchesOnly);
    let stored_bytes = if is_shorter { out.len() - before } else { raw.len() };
    let matches_ratio = stored_bytes as f64 / raw.len() as f64;
    if matches_ratio <= huffman_ratio + RATIO_TOLERANCE {
        return is_shorter;
    }

    out.truncate(before);
    append_with(out, raw, Stages::Both)
}

/// The share of a large and noisy input that a Huffman code alone would leave; `None` for any other input.
fn huffman_ratio_if_noisy(raw: &[u8]) -> Option<f64> {
    if raw.len() < SAMPLED_MIN_BYTES {
        return None;
    }

    let ratio = entropy::bits_per_byte(raw) / 8.0;
    (ratio >= NOISY_MIN_RATIO).then_some(ratio)
}

fn append_with(out: &mut Vec<u8>, raw: &[u8], stages: Stages) -> bool {
    let before = out.len();
    out.reserve_exact(raw.len());
    let mut end = io::Cursor::new(std::mem::take(out));
    end.set_position(before as u64);

    // An error means that the result did not fit into the reserved space. After any other error, storing the bytes uncompressed
    // is correct, too.
    let packed = COMPRESSOR.with_borrow_mut(|cached| {
        let compressor = match cached {
            Some(compressor) => compressor,
            None => cached.insert(Compressor::new(LEVEL)?),
        };
        prepare(compressor, raw.len(), stages)?;
        compressor.compress_to_buffer(raw, &mut end)
    });
    *out = end.into_inner();

    let shorter = packed.is_ok_and(|len| len < raw.len());
    if !shorter {
        out.truncate(before);
    }
    shorter
}

/// Decompresses to at most `max_bytes` bytes; more are an error.
pub fn decompress(packed: &[u8], max_bytes: usize) -> io::Result<Vec<u8>> {
    DECOMPRESSOR.with_borrow_mut(|cached| match cached {
        Some(decompressor) => decompressor.decompress(packed, max_bytes),
        None => cached.insert(Decompressor::new()?).decompress(packed, max_bytes),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(raw: &[u8]) -> Vec<u8> {
        let mut out = b"before".to_vec();
        assert!(append(&mut out, raw));
        assert!(out.starts_with(b"before"));
        out.split_off(6)
    }

    #[test]
    fn a_context_that_met_damage_goes_on_and_gives_the_same_bytes_as_a_new_one() {
        let raw: Vec<u8> = (0..100_000_u32).flat_map(|n| (n / 7).to_le_bytes()).collect();
        let packed = packed(&raw);
        for length in [0, 1, packed.len() / 2, packed.len() - 1] {
            assert!(decompress(&packed[..length], raw.len()).map_or(true, |got| got.len() < raw.len()));
        }
        assert!(decompress(&packed, raw.len() - 1).is_err());
        assert_eq!(decompress(&packed, raw.len()).unwrap(), raw);
        let by_a_new_thread = std::thread::scope(|scope| scope.spawn(|| self::packed(&raw)).join());
        assert_eq!(self::packed(&raw), by_a_new_thread.unwrap());
    }

    fn packed_with(raw: &[u8], stages: Stages) -> Vec<u8> {
        let mut out = Vec::new();
        assert!(append_with(&mut out, raw, stages));
        out
    }

    fn noise(len: usize) -> Vec<u8> {
        let mut noise = vec![0; len];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        noise
    }

    #[test]
    fn only_a_noisy_input_that_gains_from_matches_goes_without_a_huffman_code() {
        let random = noise(SAMPLED_MIN_BYTES);
        let words = ["river ", "spring ", "stone ", "mill ", "bridge ", "water ", "valley "];
        let text: Vec<u8> = random
            .iter()
            .flat_map(|byte| words[usize::from(*byte) % words.len()].bytes())
            .collect();
        let picture_with_text = [&random[..], &text[..SAMPLED_MIN_BYTES / 2]].concat();
        let floats: Vec<u8> = random
            .as_chunks()
            .0
            .iter()
            .flat_map(|bytes| (i32::from_le_bytes(*bytes) as f32).to_le_bytes())
            .collect();

        for (raw, is_noisy, stages) in [
            (picture_with_text, true, Stages::MatchesOnly),
            (floats, true, Stages::Both),
            (text, false, Stages::Both),
        ] {
            assert_eq!(huffman_ratio_if_noisy(&raw).is_some(), is_noisy);
            let packed = packed(&raw);
            assert!(packed == packed_with(&raw, stages));
            assert!(decompress(&packed, raw.len()).unwrap() == raw);
        }
    }

    #[test]
    fn a_large_text_is_compressed_as_zstd_itself_would_whatever_came_before() {
        let numbers = (0..LARGE_INPUT_BYTES).map(|n| format!("{} ", n * n % 1009));
        let text = String::from_iter(numbers).into_bytes();
        packed(&text[..SMALL_INPUT_BYTES]);

        assert!(packed(&text) == zstd::bulk::compress(&text, LEVEL).unwrap());
    }

    #[test]
    fn text_without_repetition_gets_a_huffman_code() {
        let digits: Vec<u8> = noise(10_000).iter().map(|byte| b'0' + byte % 8).collect();
        assert!(packed(&digits).len() < digits.len() / 2);
    }

    #[test]
    fn what_packing_makes_no_shorter_is_left_to_the_caller() {
        for raw in [&[][..], b"a", &noise(1000), &noise(SAMPLED_MIN_BYTES)] {
            let mut out = b"before".to_vec();
            assert!(!append(&mut out, raw));
            assert_eq!(out, b"before");
            // The context still works after the failed attempt.
            packed(&[0; 100]);
            packed(&vec![0; 2 * SMALL_INPUT_BYTES]);
        }
    }
}
