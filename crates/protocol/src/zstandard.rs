//! Compression with zstd. Each thread reuses its contexts, as the manual of zstd recommends: creating one costs more than
//! decompressing a small block.

use std::cell::RefCell;
use std::io;

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::CParameter;

/// The default of zstd is 3. Level 1 is twice as fast on documents and only a few per cent larger, and compression must slow down
/// neither reading the source nor writing blocks.
const LEVEL: i32 = 1;

/// The shortest match that level 1 looks for in files. In inputs of the size of a block it would take 5 or 6 bytes, which makes
/// text 3 to 5 % smaller and takes 10 to 25 % longer.
const MIN_MATCH: u32 = 7;

/// Inputs of up to this size, such as the streams of a leaf's columns, get a hash table of [`SMALL_HASH_LOG`].
const SMALL_INPUT_BYTES: usize = 32 << 10;
/// A table of 16 KiB fits the processor's first cache, where zstd would take up to 128 KiB. That saves 10 to 20 % of the time, and
/// makes text 1 % larger.
const SMALL_HASH_LOG: u32 = 12;
/// Leaves the size of the table to zstd.
const DEFAULT_HASH_LOG: u32 = 0;

thread_local! {
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

fn compressor() -> io::Result<Compressor<'static>> {
    let mut compressor = Compressor::new(LEVEL)?;
    compressor.set_parameter(CParameter::MinMatch(MIN_MATCH))?;
    Ok(compressor)
}

fn choose_hash_table(compressor: &mut Compressor<'_>, input_bytes: usize) -> io::Result<()> {
    let hash_log = if input_bytes <= SMALL_INPUT_BYTES {
        SMALL_HASH_LOG
    } else {
        DEFAULT_HASH_LOG
    };
    compressor.set_parameter(CParameter::HashLog(hash_log))
}

/// Appends bytes compressed. Returns `false` and appends nothing if that would not make them shorter.
pub fn append(out: &mut Vec<u8>, raw: &[u8]) -> bool {
    let before = out.len();
    out.reserve_exact(raw.len());
    let mut end = io::Cursor::new(std::mem::take(out));
    end.set_position(before as u64);

    // An error means that the result did not fit into the reserved space. After any other error, storing the bytes uncompressed
    // is correct, too.
    let packed = COMPRESSOR.with_borrow_mut(|cached| {
        let compressor = match cached {
            Some(compressor) => compressor,
            None => cached.insert(compressor()?),
        };
        choose_hash_table(compressor, raw.len())?;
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

    #[test]
    fn what_packing_makes_no_shorter_is_left_to_the_caller() {
        let mut noise = [0; 1000];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        for raw in [&[][..], b"a", &noise] {
            let mut out = b"before".to_vec();
            assert!(!append(&mut out, raw));
            assert_eq!(out, b"before");
            // The context still works after the failed attempt.
            packed(&[0; 100]);
            packed(&vec![0; 2 * SMALL_INPUT_BYTES]);
        }
    }
}
