//! The sessions of changes, and their names for users. Pure.

use std::fmt;

use crate::replay::Origin;

/// The sessions of some changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Writer {
    /// They have no session.
    Without,
    /// They have sessions, which may differ.
    Any,
    /// They all have the session with this UUID.
    One([u8; 16]),
}

impl Writer {
    pub fn of(origin: Option<Origin>) -> Writer {
        origin.map_or(Writer::Without, |origin| Writer::One(origin.session.to_be_bytes()))
    }

    pub fn is_one_session(self) -> bool {
        matches!(self, Writer::One(_))
    }
}

/// As `--session` takes it.
impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Writer::Without => f.write_str("none"),
            Writer::Any => f.write_str("any"),
            Writer::One(session) => f.write_str(&session_text(u128::from_be_bytes(*session))),
        }
    }
}

/// Reads what [`session_text`] writes.
pub(crate) fn session_id(text: &str) -> Option<u128> {
    let bytes = hex::decode(text.replace('-', "")).ok()?;
    Some(u128::from_be_bytes(bytes.try_into().ok()?))
}

/// A session as servers print it.
pub(crate) fn session_text(id: u128) -> String {
    bson::Uuid::from_bytes(id.to_be_bytes()).to_string()
}
