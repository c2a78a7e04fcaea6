//! Earlier runs of undo and rewind, whose writes a later undo must tell from those of applications. Pure.
//!
//! A run writes in one session, and its id is the first half of that session's UUID. So the oplog itself shows what it wrote.

use std::fmt;
use std::str::FromStr;

use headwater_model::Ts;
use headwater_protocol::agent::Refusal;

/// The id of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId(u64);

impl RunId {
    pub(super) fn of(session: u128) -> RunId {
        RunId((session >> 64) as u64)
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for RunId {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<RunId, Refusal> {
        let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        id.map(RunId)
            .ok_or_else(|| Refusal::invalid(format!("{text:?} is not a run id; `headwater access log` shows them")))
    }
}

/// What is recorded of a run before its first write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Its id.
    pub id: RunId,
    /// It takes back changes after this position…
    pub since: Ts,
    /// …and up to this one.
    pub until: Ts,
    /// All its writes come after this position.
    pub planned: Ts,
    /// The runs whose writes it takes back.
    pub reverts: Vec<RunId>,
}

impl Run {
    /// Whether a change lies in the time that it takes back.
    pub(super) fn covers(&self, at: Ts) -> bool {
        self.since < at && at <= self.until
    }

    /// The record as the subject of an audit entry. Later releases read it, so fields may only be added.
    pub fn path(&self) -> String {
        let Run {
            id,
            since,
            until,
            planned,
            reverts,
        } = self;
        let reverts: Vec<String> = reverts.iter().map(RunId::to_string).collect();
        format!(
            "run={id}&since={since}&until={until}&planned={planned}&reverts={}",
            reverts.join(",")
        )
    }

    /// Reads [`Run::path`]; `None` for the path of a request.
    pub fn of_path(path: &str) -> Option<Run> {
        let (id, rest) = path.strip_prefix("run=")?.split_once('&')?;
        let field = |name: &str| rest.split('&').find_map(|field| field.strip_prefix(name));
        Some(Run {
            id: id.parse().ok()?,
            since: field("since=")?.parse().ok()?,
            until: field("until=")?.parse().ok()?,
            planned: field("planned=")?.parse().ok()?,
            reverts: field("reverts=")?.split(',').flat_map(str::parse).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::limits;

    use super::*;

    #[test]
    fn the_longest_record_fits_into_an_audit_entry() {
        let (id, at) = (RunId(7), Ts::MAX);
        let run = Run {
            id,
            since: at,
            until: at,
            planned: at,
            reverts: vec![id; limits::UNDONE_RUNS_MAX],
        };
        assert!(run.path().len() <= limits::AUDIT_TEXT_MAX_BYTES);
        assert_eq!(Run::of_path(&run.path()), Some(run));
        assert_eq!(Run::of_path("/api/v1/deployments/shop/undo"), None);
    }
}
