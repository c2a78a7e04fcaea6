//! Positions in an oplog, as the API writes them.

use headwater_model::Ts;
use serde::{Deserialize, Serialize};

/// A position in the oplog of a replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(from = "PositionJson", into = "PositionJson")]
pub struct Position {
    /// Seconds since 1970.
    pub t: u32,
    /// Number of the entry within the second.
    pub i: u32,
}

/// The JSON form of a [`Position`]. In answers it also has the time in the format of all other times.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Position"))]
struct PositionJson {
    /// The time of the oplog entry, in seconds since 1970.
    t: u32,
    /// The number of the entry within this second.
    i: u32,
    /// `t` as RFC 3339. Ignored in requests.
    #[serde(skip_deserializing)]
    time: String,
}

impl From<PositionJson> for Position {
    fn from(json: PositionJson) -> Self {
        Position { t: json.t, i: json.i }
    }
}

impl From<Position> for PositionJson {
    fn from(position: Position) -> Self {
        let time = jiff::Timestamp::from_second(position.t.into()).unwrap_or_default();
        PositionJson {
            t: position.t,
            i: position.i,
            time: time.to_string(),
        }
    }
}

impl From<Ts> for Position {
    fn from(ts: Ts) -> Self {
        Position {
            t: ts.seconds(),
            i: ts.ordinal(),
        }
    }
}

impl From<Position> for Ts {
    fn from(position: Position) -> Self {
        Ts::new(position.t, position.i)
    }
}
