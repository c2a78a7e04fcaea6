//! Format 2 of the control state: MessagePack with the names of fields and variants.
//!
//! | bytes | |
//! |---|---|
//! | 1 | 255, with which nothing in format 1 begins |
//! | 1 | 2; every later format keeps these first five bytes |
//! | 3 | the version of Headwater that wrote it: major, minor, patch |
//! | the rest | MessagePack |
//!
//! An older Headwater learns from the version to which one it has to be upgraded. Data from the same or an older
//! version may have fields that no longer exist; they are ignored. Data from a newer version are refused if they have
//! an unknown field, which would otherwise be lost.
//!
//! It is MessagePack because the control state has maps whose keys are not strings, which JSON and BSON do not allow.

use std::fmt;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The first byte of data that are not in format 1. Format 1 always begins with a number below 251 or with the first
/// byte of a longer number, and bincode never uses 255 for that.
pub(crate) const MARK: u8 = 255;
pub(crate) const FORMAT: u8 = 2;
const HEADER_BYTES: usize = 5;

/// A version of Headwater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Version(pub [u8; 3]);

impl Version {
    /// This program's.
    pub const OWN: Version = Version([
        number(env!("CARGO_PKG_VERSION_MAJOR")),
        number(env!("CARGO_PKG_VERSION_MINOR")),
        number(env!("CARGO_PKG_VERSION_PATCH")),
    ]);
}

const fn number(digits: &str) -> u8 {
    let bytes = digits.as_bytes();
    let mut value = 0;
    let mut at = 0;
    while at < bytes.len() {
        value = value * 10 + (bytes[at] - b'0');
        at += 1;
    }
    value
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// Why bytes cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// This version and later ones can read them.
    Newer(Version),
    Broken(String),
}

pub(crate) fn write<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    let mut out = vec![MARK, FORMAT];
    out.extend(Version::OWN.0);
    let mut serializer = rmp_serde::Serializer::new(&mut out).with_struct_map();
    value.serialize(&mut serializer).map_err(|error| error.to_string())?;
    Ok(out)
}

/// Whether `bytes` are in this format or a later one, and which version wrote them.
pub(crate) fn written_by(bytes: &[u8]) -> Option<(u8, Version)> {
    match bytes {
        [MARK, format, major, minor, patch, ..] => Some((*format, Version([*major, *minor, *patch]))),
        _ => None,
    }
}

pub(crate) fn read<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    let broken = |reason: String| Unreadable::Broken(reason);
    let (format, writer) = written_by(bytes).ok_or_else(|| broken("the first bytes are missing".to_owned()))?;
    if format > FORMAT {
        return Err(Unreadable::Newer(writer));
    }

    let mut rest = &bytes[HEADER_BYTES..];
    let value = value(&mut rest);
    let is_newer = writer > Version::OWN;
    match value {
        Err(_) if is_newer => Err(Unreadable::Newer(writer)),
        Err(reason) => Err(broken(reason)),
        Ok(_) if !rest.is_empty() => Err(broken(format!("{} bytes are left over", rest.len()))),
        Ok(value) if is_newer && has_unknown_fields(&value, bytes) => Err(Unreadable::Newer(writer)),
        Ok(value) => Ok(value),
    }
}

/// Takes a value from the front of MessagePack.
pub(crate) fn value<T: DeserializeOwned>(rest: &mut &[u8]) -> Result<T, String> {
    T::deserialize(&mut rmp_serde::Deserializer::new(rest)).map_err(|error| error.to_string())
}

/// Whether `bytes` hold more than `value`, which was read from them. Without a field that is unknown here, the value is
/// shorter when it is written again.
fn has_unknown_fields<T: Serialize>(value: &T, bytes: &[u8]) -> bool {
    write(value).is_ok_and(|again| again.len() < bytes.len())
}
