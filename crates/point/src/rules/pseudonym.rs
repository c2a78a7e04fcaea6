//! Pseudonyms: values that depend only on a value and a secret, so that references still join. Pure.
//!
//! Users keep masked copies side by side, so no release may change these results.

use headwater_oplog::raw::{Element, kind};
use siphasher::sip::SipHasher24;

/// Rounds of the Feistel network that permutes integers. The standard FF3 has as many.
const ROUNDS: u8 = 8;
/// Integers are permuted within these ranges of bits, so that a pseudonym fits every type that can hold the value: a 32-bit
/// integer, a double, a 64-bit integer.
const WIDTHS: [u32; 3] = [31, 53, 63];
/// Subtypes of binary data.
const OLD_UUID: u8 = 3;
const UUID: u8 = 4;

/// The key that a secret gives.
#[derive(Clone)]
pub(super) struct Key {
    of_values: [u8; 32],
    /// An integer takes eight rounds, and for so short an input SipHash is several times as fast as BLAKE3.
    of_rounds: SipHasher24,
}

impl Key {
    pub fn of(secret: &str) -> Key {
        let of_rounds = blake3::derive_key("headwater restore masks 1 integers", secret.as_bytes());
        Key {
            of_values: blake3::derive_key("headwater restore masks 1", secret.as_bytes()),
            of_rounds: SipHasher24::new_with_key(&std::array::from_fn(|n| of_rounds[n])),
        }
    }

    fn hash(&self, bytes: &[u8]) -> [u8; 32] {
        *blake3::keyed_hash(&self.of_values, bytes).as_bytes()
    }

    /// Appends the pseudonym of a value, which has the same type. `None` if that type has none.
    pub fn write(&self, out: &mut Vec<u8>, value: Element<'_>) -> Option<()> {
        match value.kind {
            kind::STRING => self.write_text(out, value, "")?,
            kind::OBJECT_ID => out.extend_from_slice(&self.hash(value.value)[..12]),
            kind::BINARY => {
                let [16, 0, 0, 0, subtype @ (OLD_UUID | UUID), bytes @ ..] = value.value else {
                    return None;
                };
                let mut uuid = self.hash(bytes);
                // Some drivers check the version and the variant.
                (uuid[6], uuid[8]) = (uuid[6] & 0x0f | 0x40, uuid[8] & 0x3f | 0x80);
                out.extend_from_slice(&[16, 0, 0, 0, *subtype]);
                out.extend_from_slice(&uuid[..16]);
            }
            kind::INT32 => {
                let number = self.permuted(i32::from_le_bytes(value.value.try_into().ok()?).into());
                out.extend_from_slice(&i32::try_from(number).ok()?.to_le_bytes());
            }
            kind::INT64 => {
                let number = self.permuted(i64::from_le_bytes(value.value.try_into().ok()?));
                out.extend_from_slice(&number.to_le_bytes());
            }
            kind::DOUBLE => {
                let number = f64::from_le_bytes(value.value.try_into().ok()?);
                let is_integer = number.fract() == 0.0 && number.abs() < (1u64 << WIDTHS[1]) as f64;
                let number = is_integer.then(|| self.permuted(number as i64) as f64)?;
                out.extend_from_slice(&number.to_le_bytes());
            }
            _ => return None,
        }
        Some(())
    }

    /// Appends the pseudonym of a string, with 128 bits and a suffix. `None` for another type.
    pub fn write_text(&self, out: &mut Vec<u8>, value: Element<'_>, suffix: &str) -> Option<()> {
        let mut digits = [0; 32];
        hex::encode_to_slice(
            &self.hash(value.text().filter(|_| value.kind == kind::STRING)?)[..16],
            &mut digits,
        )
        .ok()?;
        out.extend_from_slice(&((digits.len() + suffix.len() + 1) as u32).to_le_bytes());
        out.extend_from_slice(&digits);
        out.extend_from_slice(suffix.as_bytes());
        out.push(0);
        Some(())
    }

    /// Another integer with the same sign. No two have the same one, so unique indexes hold.
    fn permuted(&self, number: i64) -> i64 {
        let is_negative = number < 0;
        let mut rest = if is_negative { !number } else { number } as u64;
        let range = |rest: u64| WIDTHS.iter().take_while(|bits| rest >> **bits != 0).count();
        let own = range(rest);
        // A result in a narrower range belongs to another number, and is permuted again.
        loop {
            rest = self.feistel(rest, WIDTHS[own], is_negative);
            if range(rest) == own {
                return if is_negative { !(rest as i64) } else { rest as i64 };
            }
        }
    }

    /// A permutation of the numbers with so many bits.
    fn feistel(&self, number: u64, bits: u32, is_negative: bool) -> u64 {
        let widths = [bits / 2, bits - bits / 2];
        let mut halves = [number & ((1 << widths[0]) - 1), number >> widths[0]];
        for round in 0..ROUNDS {
            let changed = usize::from(round % 2);
            let mut input = [0, round, bits as u8, is_negative.into(), 0, 0, 0, 0];
            input[4..].copy_from_slice(&(halves[1 - changed] as u32).to_le_bytes());
            halves[changed] ^= self.of_rounds.hash(&input) & ((1 << widths[changed]) - 1);
        }
        halves[0] | halves[1] << widths[0]
    }
}
