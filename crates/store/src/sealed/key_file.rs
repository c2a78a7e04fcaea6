//! The file of master keys: one per line, `NAME KEY`, where KEY is 64 hexadecimal digits. The first key wraps new data
//! keys; the others open data keys that they have wrapped. Empty lines and text after a `#` are ignored; quotes are not
//! part of a line or a key.

use headwater_host::Entropy;
use headwater_model::{MasterKeyId, written};

use super::secret::{MasterKey, Secret};

/// Reads the text of a file. Errors do not repeat the line, which may contain a key.
pub fn parse(text: &str) -> Result<Vec<MasterKey>, String> {
    let mut keys: Vec<MasterKey> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().map_or("", written::value);
        if line.is_empty() {
            continue;
        }

        let mut fields = line.split_whitespace().map(written::value);
        let id = fields.next().unwrap_or_default();
        let secret = fields.next().and_then(Secret::from_hex);
        let (Ok(id), Some(secret), None) = (MasterKeyId::new(id), secret, fields.next()) else {
            return Err(format!(
                "line {number} is not a name and 64 hexadecimal digits; `headwater key new` prints such a line"
            ));
        };
        if keys.iter().any(|known| known.id == id) {
            return Err(format!("line {number} repeats the key name {id}"));
        }
        keys.push(MasterKey::new(id, secret));
    }

    if keys.is_empty() {
        Err("it contains no key; `headwater key new` prints one".to_owned())
    } else {
        Ok(keys)
    }
}

/// A line with a new random key.
pub fn new_line(id: &MasterKeyId, entropy: &dyn Entropy) -> String {
    format!("{id} {}", hex::encode(Secret::random(entropy).bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_keys_is_read_in_order_and_what_is_wrong_is_said_without_the_key() {
        let a = "0a".repeat(32);
        let b = "0b".repeat(32);
        let keys = parse(&format!("# ours\n\n  new {a}\nold\t{b}\n")).unwrap();
        let ids: Vec<_> = keys.iter().map(|key| key.id.as_str()).collect();
        assert_eq!(ids, ["new", "old"]);
        let as_people_write = format!("\"new {}\" # since May\r\n'old' \"{b}\"\r\n", a.to_uppercase());
        let keys = parse(&as_people_write).unwrap();
        let ids: Vec<_> = keys.iter().map(|key| key.id.as_str()).collect();
        assert_eq!(ids, ["new", "old"]);
        for (text, due) in [
            (String::new(), "no key"),
            (format!("{a}\n"), "line 1"),
            (format!("k {a}\nk {b}\n"), "repeats the key name"),
            (format!("k {}\n", &a[1..]), "line 1"),
            (format!("k {a} x\n"), "line 1"),
            (format!("../k {a}\n"), "line 1"),
        ] {
            let fault = parse(&text).err().unwrap_or_default();
            assert!(fault.contains(due) && !fault.contains(&a[2..]), "{fault}");
        }
    }
}
