//! Where a node ends: pure functions of its content.
//!
//! Keys alone cannot decide this: leaves should have about 64 KiB whether documents have 50 bytes or 5 MB. So the
//! length of a record counts too, rounded up to a power of two. An update moves a boundary only if the length crosses
//! such a power.

use headwater_model::limits;

/// Whether a record of this encoded length gets a leaf of its own.
pub fn is_always_boundary(len: usize) -> bool {
    len > limits::LEAF_MAX_BYTES
}

/// Whether a leaf that now holds `size` bytes ends after its newest record, which has this key and encoded length.
///
/// The chance to end here grows with the record's length, so that leaves of large and of small records get similar
/// sizes. The length is rounded up to a power of two, so that a document that grows a little moves no boundary.
#[inline]
pub fn leaf_ends(size: usize, key: &[u8], len: usize) -> bool {
    if size < limits::LEAF_MIN_BYTES {
        return false;
    }

    let rounded = len.next_power_of_two().min(limits::LEAF_TARGET_BYTES);
    let bound = (u64::MAX / limits::LEAF_TARGET_BYTES as u64) * rounded as u64;
    size >= limits::LEAF_MAX_BYTES || hash(0, key) < bound
}

/// Whether an interior node of this level ends after its newest child, whose last key is given.
///
/// Large keys end a node by its size, but never before its second child: each level must have fewer nodes than the one
/// below.
pub fn node_ends(level: u8, children: usize, size: usize, key: &[u8]) -> bool {
    if children < 2 {
        return false;
    }
    if children >= limits::NODE_MAX_CHILDREN || size >= limits::LEAF_MAX_BYTES {
        return true;
    }
    children >= limits::NODE_MIN_CHILDREN && hash(level, key) < u64::MAX / limits::NODE_TARGET_CHILDREN as u64
}

/// Distributes keys evenly over 64 bits, differently at each level. Otherwise every end of a leaf would end its parent
/// too.
///
/// Each step mixes in eight bytes: it multiplies 64 by 64 bits and combines the two halves of the product by XOR. The
/// function is part of the format: another one would give other blocks.
fn hash(level: u8, key: &[u8]) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |a: u64, b: u64| {
        let wide = u128::from(a) * u128::from(b);
        wide as u64 ^ (wide >> 64) as u64
    };

    let mut state = mix(u64::from(level) + 1, ODD) ^ (key.len() as u64);
    let mut step = |word: u64| state = mix(state ^ word, ODD).wrapping_add(ODD);
    let (whole, rest) = key.as_chunks();
    whole.iter().for_each(|word| step(u64::from_le_bytes(*word)));
    // The last bytes are padded with zeros. A shift does that without a call of `memcpy`.
    match key.last_chunk() {
        _ if rest.is_empty() => {}
        Some(last) => step(u64::from_le_bytes(*last) >> (64 - 8 * rest.len())),
        None => step(rest.iter().rev().fold(0, |all, byte| all << 8 | u64::from(*byte))),
    }
    mix(state, ODD ^ 0xffff_ffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_part_of_the_format() {
        assert_eq!(
            [hash(0, b""), hash(0, b"a"), hash(1, b"a"), hash(0, b"a longer key")],
            [
                13835203002710412123,
                760203884371664086,
                6964400002872382381,
                7038279653142736796
            ]
        );
    }

    #[test]
    fn counting_keys_spread_evenly() {
        for level in 0..3 {
            let low = (0u64..100_000)
                .filter(|n| hash(level, &n.to_be_bytes()) < u64::MAX / 256)
                .count();
            assert!((300..500).contains(&low), "level {level}: {low}");
        }
    }
}
