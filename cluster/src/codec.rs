//! Encodes control data, and puts it into a frame with version and checksum where it is stored or sent.
//!
//! A value is written in the oldest format that holds all of it. Format 1 is what Headwater 0.1.0 wrote ([`format_1`]),
//! format 2 names its fields ([`format_2`]). Both can be read permanently. So a cluster with a daemon of 0.1.0 gets
//! nothing that this daemon cannot read, as long as no new field or command is used: [`crate::levels`] ensures that.
//!
//! To change a type that is stored:
//!
//! | change | how |
//! |---|---|
//! | a new field | `#[serde(default, skip_serializing_if = "…")]`, so that it is left out where it has its default |
//! | a new command or variant | add it, at any place |
//! | another name | rename it, and keep the old name in `#[serde(rename = "…")]` |
//! | a field that is no longer used | keep it until no cluster can have a release that needs it; then remove it |
//!
//! A command with something that not every daemon can read yet is refused with [`crate::ControlError::TooNew`].
//!
//! [`format_1`]: crate::codec::format_1
//! [`format_2`]: crate::codec::format_2

use headwater_model::limits;
use serde::{Serialize, de::DeserializeOwned};

pub(crate) mod format_1;
mod format_2;

pub use format_1::Shape;
use format_2::Unreadable;
pub use format_2::Version;

const CHECKSUM_BYTES: usize = 8;

/// A type that is stored or sent as a whole.
pub trait Stored: Serialize + DeserializeOwned {
    /// The name of the type in errors.
    const WHAT: &'static str;
    /// The layout of the type in Headwater 0.1.0.
    const SHAPE: &'static Shape;
}

/// Bytes that cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The value cannot be encoded: it exceeds a limit of the encoding.
    #[error("{what} cannot be encoded: {reason}")]
    Encode {
        /// The type.
        what: &'static str,
        /// The error of the encoder.
        reason: String,
    },
    /// The bytes are no value of the type, or something follows it.
    #[error("cannot decode the {what}: {reason}")]
    Decode {
        /// The type.
        what: &'static str,
        /// The error of the decoder.
        reason: String,
    },
    /// The bytes were written by a newer Headwater.
    #[error(
        "Headwater {writer} wrote the {what}, and this is {own}, which cannot read all of it: start Headwater {writer} or newer here",
        own = Version::OWN
    )]
    Newer {
        /// The type.
        what: &'static str,
        /// The version that wrote it, and can read it.
        writer: Version,
    },
    /// The bytes are damaged, or stored under another key than the one they were written for.
    #[error("a {what} does not match its checksum: the disk is damaged; rejoin this node with an empty directory")]
    Checksum {
        /// The type.
        what: &'static str,
    },
}

/// Encodes `value` in the oldest format that holds all of it.
pub fn encode<T: Stored>(value: &T) -> Result<Vec<u8>, CodecError> {
    let failed = |reason: String| CodecError::Encode { what: T::WHAT, reason };
    let bytes = match format_1::write(T::SHAPE, value) {
        Ok(bytes) => bytes,
        Err(_) => format_2::write(value).map_err(failed)?,
    };

    if bytes.len() <= limits::CONTROL_STATE_MAX_BYTES {
        Ok(bytes)
    } else {
        Err(failed(format!("{} bytes are too many", bytes.len())))
    }
}

/// The size of `value` in the newest format, which it gets as a part of something that needs that format.
pub(crate) fn newest_size<T: Stored>(value: &T) -> usize {
    format_2::write(value).map_or(usize::MAX, |bytes| bytes.len())
}

/// Decodes all of `bytes`, which may be anything, also something hostile.
pub fn decode<T: Stored>(bytes: &[u8]) -> Result<T, CodecError> {
    let what = T::WHAT;
    let decoded = match format_of(bytes) {
        1 => format_1::read(T::SHAPE, bytes).map_err(|error| Unreadable::Broken(error.to_string())),
        _ => format_2::read(bytes),
    };
    decoded.map_err(|unreadable| match unreadable {
        Unreadable::Newer(writer) => CodecError::Newer { what, writer },
        Unreadable::Broken(reason) => CodecError::Decode { what, reason },
    })
}

/// The format of bytes that [`encode`] made.
pub fn format_of(encoded: &[u8]) -> u8 {
    format_2::written_by(encoded).map_or(1, |(format, _)| format)
}

/// Frames `payload` for the disk: its format, a checksum over `key` and payload, then the payload.
///
/// The checksum covers the key so that a value stored under a wrong key is refused.
pub fn frame(key: &[u8], payload: &[u8]) -> Vec<u8> {
    frame_as(format_of(payload), key, payload)
}

/// The same for a part of encoded bytes whose beginning, which shows the format, is elsewhere.
pub fn frame_as(format: u8, key: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut framed = Vec::with_capacity(1 + CHECKSUM_BYTES + payload.len());
    framed.push(format);
    framed.extend(checksum(format, key, payload));
    framed.extend(payload);
    framed
}

/// Checks a frame made by [`frame`], and returns the payload.
pub fn unframe<'a>(what: &'static str, key: &[u8], framed: &'a [u8]) -> Result<&'a [u8], CodecError> {
    let (format, rest) = framed.split_first().ok_or(CodecError::Checksum { what })?;
    let (sum, payload) = rest
        .split_at_checked(CHECKSUM_BYTES)
        .ok_or(CodecError::Checksum { what })?;

    // Every format has this checksum, so that a flipped bit in the format byte is reported as damage and not as a newer
    // version.
    if sum != checksum(*format, key, payload) {
        return Err(CodecError::Checksum { what });
    }

    match (*format, format_2::written_by(payload)) {
        (1..=format_2::FORMAT, _) => Ok(payload),
        (_, Some((_, writer))) => Err(CodecError::Newer { what, writer }),
        (format, None) => Err(CodecError::Decode {
            what,
            reason: format!("there is no format {format}"),
        }),
    }
}

fn checksum(format: u8, key: &[u8], payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[format]);
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(key);
    hasher.update(payload);

    let mut sum = [0; CHECKSUM_BYTES];
    sum.copy_from_slice(&hasher.finalize().as_bytes()[..CHECKSUM_BYTES]);
    sum
}

impl Stored for String {
    const WHAT: &'static str = "text";
    const SHAPE: &'static Shape = &Shape::Str;
}

impl Stored for () {
    const WHAT: &'static str = "nothing";
    const SHAPE: &'static Shape = &Shape::Unit;
}
