//! Pseudonyms: values that depend only on a value and a secret, so that references still join. Pure.
//!
//! Users keep masked copies side by side, so no release may change these results.

use bson::Uuid;
use bson::oid::ObjectId;
use headwater_oplog::raw::{Element, kind};
use headwater_protocol::admin::RestoreRules;
use siphasher::sip::SipHasher24;

/// Rounds of the Feistel network that permutes integers. The standard FF3 has as many.
const ROUNDS: u8 = 8;
/// Integers are permuted within these ranges of bits, so that a pseudonym fits every type that can hold the value: a 32-bit
/// integer, a double, a 64-bit integer.
const WIDTHS: [u32; 3] = [31, 53, 63];
/// Subtypes of binary data.
const OLD_UUID: u8 = 3;
const UUID: u8 = 4;
/// No mail reaches this domain (RFC 2606).
const DOMAIN: &str = "@example.invalid";
/// The digits of a text's pseudonym in version 2. All have two cases, and without vowels they spell no word.
const LETTERS: &[u8; 16] = b"bdfgjkmnpqrtvwxz";

/// The key that a secret gives.
#[derive(Clone)]
pub(super) struct Key {
    value_key: [u8; 32],
    /// An integer takes eight rounds, and for so short an input SipHash is several times as fast as BLAKE3.
    round_key: SipHasher24,
    /// Version 1 hashes the bytes of a string. Version 2 also preserves its case, and recognises ids that are written as text.
    is_version_2: bool,
}

impl Key {
    pub fn of(rules: &RestoreRules) -> Key {
        let secret = rules.secret.as_ref().map_or("", |secret| &secret.0);
        let round_key = blake3::derive_key("headwater restore masks 1 integers", secret.as_bytes());
        Key {
            value_key: blake3::derive_key("headwater restore masks 1", secret.as_bytes()),
            round_key: SipHasher24::new_with_key(&std::array::from_fn(|n| round_key[n])),
            is_version_2: rules.is_version_2(),
        }
    }

    fn hash(&self, bytes: &[u8]) -> [u8; 32] {
        *blake3::keyed_hash(&self.value_key, bytes).as_bytes()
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
                out.extend_from_slice(&[16, 0, 0, 0, *subtype]);
                out.extend_from_slice(&self.uuid(bytes));
            }
            kind::INT32 => {
                let number = self.permute(i32::from_le_bytes(value.value.try_into().ok()?).into());
                out.extend_from_slice(&i32::try_from(number).ok()?.to_le_bytes());
            }
            kind::INT64 => {
                let number = self.permute(i64::from_le_bytes(value.value.try_into().ok()?));
                out.extend_from_slice(&number.to_le_bytes());
            }
            kind::DOUBLE => {
                let number = f64::from_le_bytes(value.value.try_into().ok()?);
                let is_integer = number.fract() == 0.0 && number.abs() < (1u64 << WIDTHS[1]) as f64;
                if !is_integer {
                    return None;
                }
                let number = self.permute(number as i64) as f64;
                out.extend_from_slice(&number.to_le_bytes());
            }
            _ => return None,
        }
        Some(())
    }

    /// Appends the pseudonym of a string as an email address. `None` for another type.
    pub fn write_address(&self, out: &mut Vec<u8>, value: Element<'_>) -> Option<()> {
        self.write_text(out, value, DOMAIN)
    }

    fn write_text(&self, out: &mut Vec<u8>, value: Element<'_>, domain: &str) -> Option<()> {
        if value.kind != kind::STRING {
            return None;
        }

        // A BSON string is four bytes of length, which are filled in below, the text, and a zero.
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        if self.is_version_2
            && let Some(text) = value.str()
        {
            self.write_by_meaning(out, text, domain);
        } else {
            let mut digits = [0; 32];
            hex::encode_to_slice(&self.hash(value.text()?)[..16], &mut digits).ok()?;
            out.extend_from_slice(&digits);
            out.extend_from_slice(domain.as_bytes());
        }
        out.push(0);

        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
        Some(())
    }

    /// Texts that differ only by case get pseudonyms that differ only by case. So they are equal, or distinct, under the same
    /// collations as before.
    fn write_by_meaning(&self, out: &mut Vec<u8>, text: &str, domain: &str) {
        if text.is_empty() {
            return;
        }

        let start = out.len();
        let lower = text.to_lowercase();
        if domain.is_empty()
            && let Some(id) = self.id_pseudonym(&lower)
        {
            out.extend_from_slice(id.as_bytes());
        } else {
            for byte in &self.hash(lower.as_bytes())[..16] {
                out.extend([byte >> 4, byte & 0x0f].map(|digit| LETTERS[usize::from(digit)]));
            }
        }
        let end = out.len();
        out.extend_from_slice(domain.as_bytes());

        // Applications keep a copy in lower or in upper case for their searches, and it must still fit.
        if text == lower {
            return;
        }
        if text == lower.to_uppercase() {
            return out[start..].make_ascii_uppercase();
        }
        // Mixed case gets a pattern of cases that depends on the exact spelling.
        for (letter, random) in out[start..end].iter_mut().zip(self.hash(text.as_bytes())) {
            if random & 1 == 1 {
                letter.make_ascii_uppercase();
            }
        }
    }

    /// For the text of an integer, an ObjectId or a UUID: the text of the pseudonym of that id.
    fn id_pseudonym(&self, text: &str) -> Option<String> {
        match text.len() {
            24 => Some(hex::encode(&self.hash(&ObjectId::parse_str(text).ok()?.bytes())[..12])),
            32 => Some(hex::encode(self.uuid(&hex::decode(text).ok()?))),
            36 => Some(Uuid::from_bytes(self.uuid(&Uuid::parse_str(text).ok()?.bytes())).to_string()),
            _ => {
                // Otherwise "007" and "7" would collide.
                let number = text.parse::<i64>().ok().filter(|number| number.to_string() == text)?;
                Some(self.permute(number).to_string())
            }
        }
    }

    fn uuid(&self, bytes: &[u8]) -> [u8; 16] {
        let mut hash = self.hash(bytes);
        // Some drivers check the version and the variant.
        hash[6] = hash[6] & 0x0f | 0x40;
        hash[8] = hash[8] & 0x3f | 0x80;
        std::array::from_fn(|n| hash[n])
    }

    /// Another integer with the same sign. No two have the same one, so unique indexes hold.
    fn permute(&self, number: i64) -> i64 {
        let is_negative = number < 0;
        // `!` maps -1 to 0 and `i64::MIN` to `i64::MAX`, so it cannot overflow as a negation would.
        let mut magnitude = if is_negative { !number } else { number } as u64;
        let range = |magnitude: u64| WIDTHS.iter().take_while(|bits| magnitude >> **bits != 0).count();
        let own_range = range(magnitude);

        // A result in a narrower range belongs to another number, and is permuted again.
        loop {
            magnitude = self.feistel(magnitude, WIDTHS[own_range], is_negative);
            if range(magnitude) == own_range {
                return if is_negative {
                    !(magnitude as i64)
                } else {
                    magnitude as i64
                };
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
            halves[changed] ^= self.round_key.hash(&input) & ((1 << widths[changed]) - 1);
        }
        halves[0] | halves[1] << widths[0]
    }
}
