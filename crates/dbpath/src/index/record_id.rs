//! The reference to a document in an entry of an index. Its last bytes tell its length. Pure.

use bytes::BufMut;

/// Appends a record id in 2 + `extra` bytes. Its first and its last three bits hold `extra`, so it can be read from either end.
pub fn of_number(out: &mut Vec<u8>, number: u64) {
    let extra = (number.ilog2() + 1).saturating_sub(10).div_ceil(8);
    out.put_uint(
        u64::from(extra) << (13 + 8 * extra) | number << 3 | u64::from(extra),
        extra as usize + 2,
    );
}

/// Appends the key of a clustered collection, and its length in groups of seven bits.
pub fn of_key(out: &mut Vec<u8>, key: &[u8]) {
    out.extend_from_slice(key);
    out.push(key.len() as u8 & 0x7f);
    let mut rest = key.len() >> 7;
    while rest > 0 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
}

/// The key of an entry without its reference.
pub fn strip(key: &[u8], is_clustered: bool) -> &[u8] {
    let mut end = key.len() - 1;
    if !is_clustered {
        return &key[..end - 1 - usize::from(key[end] & 7)];
    }

    let mut length = usize::from(key[end] & 0x7f);
    while key[end] >= 0x80 {
        end -= 1;
        length = length << 7 | usize::from(key[end] & 0x7f);
    }
    &key[..end - length]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_can_be_taken_off_again() {
        for (number, bytes) in [(1, "0008"), (1023, "1ff8"), (1024, "202001"), (1 << 40, "880000000004")] {
            let mut key = vec![4];
            of_number(&mut key, number);
            assert_eq!(
                (hex::encode(&key[1..]), strip(&key, false)),
                (bytes.to_owned(), &[4][..])
            );
        }
        for length in [1, 127, 128, 20_000] {
            let mut key = vec![4];
            of_key(&mut key, &vec![0xff; length]);
            assert_eq!(strip(&key, true), [4]);
        }
    }
}
