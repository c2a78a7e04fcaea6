//! Earlier runs of undo and rewind, whose writes a later undo must tell from those of applications. Pure.
//!
//! A run writes in one session, and its id is the first half of that session's UUID. So the oplog itself shows what it wrote.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use headwater_model::{Namespace, Ts};
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;

use super::hashing::{hash, operation_code};
use super::kind::Kind;
use super::replay::{Event, Origin};

/// A run changes definitions within this time of its plan. Commands have no session in the oplog, so only that marks them.
const STEPS_WITHIN_SECONDS: u32 = 3600;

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
    type Err = RequestError;

    fn from_str(text: &str) -> Result<RunId, RequestError> {
        match u64::from_str_radix(text, 16) {
            Ok(id) if text.len() == 16 => Ok(RunId(id)),
            _ => Err(RequestError::invalid(format!(
                "{text:?} is not a run id; `headwater access log` shows them"
            ))),
        }
    }
}

/// What a run takes back, in the few bytes that an audit entry has. `kinds` and `steps` are Bloom filters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The kinds of the selected changes.
    kinds: u128,
    /// The commands by which it changes definitions.
    steps: u64,
    /// The number of selected changes; 0 if the run may skip other changes of the same kinds and time, as with a filter.
    pub(super) changes: u64,
    /// Whether it selects an incident, and leaves nothing of it but rows that the user has excluded.
    pub(super) settles_incident: bool,
}

impl Footprint {
    /// The footprint of a rewind of a collection, which is whole unless it keeps any document.
    pub fn of_rewind(name: &Namespace, is_whole: bool) -> Footprint {
        Footprint {
            kinds: bits(name, &[]),
            steps: 0,
            changes: if is_whole { u32::MAX.into() } else { 0 },
            settles_incident: false,
        }
    }

    pub(super) fn add_kind(&mut self, kind: &Kind) {
        self.kinds |= bits_of(kind);
    }

    pub(super) fn add_step(&mut self, operation: Operation, name: &Namespace) {
        self.steps |= bits_of_step(operation, name);
    }
}

/// The four bits that stand for an item in a Bloom filter.
fn bits(name: &Namespace, more: &[&[u8]]) -> u128 {
    let hash = hash(&[&[name.db.as_bytes(), name.coll.as_bytes()], more].concat());
    (0..4).fold(0, |bits, n| bits | 1 << ((hash >> (7 * n)) % 128))
}

fn bits_of(kind: &Kind) -> u128 {
    let more = [
        operation_code(kind.operation),
        &[kind.has_session.into()],
        kind.fields.as_bytes(),
    ];
    bits(&kind.namespace, &more)
}

fn bits_of_step(operation: Operation, name: &Namespace) -> u64 {
    let bits = bits(name, &[operation_code(operation)]);
    bits as u64 | (bits >> 64) as u64
}

/// What is recorded of a run before its first write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Its id.
    pub id: RunId,
    /// It takes back changes after this position.
    pub since: Ts,
    /// It takes back changes up to and including this position.
    pub until: Ts,
    /// All its writes come after this position.
    pub planned: Ts,
    /// The runs whose writes it takes back.
    pub reverts: Vec<RunId>,
    /// What it takes back. Runs before 0.4.0, and those that take back others, have an empty one.
    pub footprint: Footprint,
    /// The daemon that carries it out.
    pub node: Option<u64>,
    /// Whether it has ended without a conflict. This is known only from the audit entry of its outcome.
    pub is_complete: bool,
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
            footprint,
            node,
            ..
        } = self;
        let reverts = Vec::from_iter(reverts.iter().map(RunId::to_string)).join(",");
        let mut path = format!("run={id}&since={since}&until={until}&planned={planned}&reverts={reverts}");

        // The ids of eight reverted runs fill an audit entry, so only a run that reverts none has room for more.
        if reverts.is_empty() {
            let Footprint {
                kinds,
                steps,
                changes,
                settles_incident,
            } = footprint;
            path += &format!("&kinds={kinds:x}&steps={steps:x}&changes={changes}");
            if let Some(node) = node {
                path += &format!("&node={node}");
            }
            if *settles_incident {
                path += "&settles";
            }
        }
        path
    }

    /// Reads [`Run::path`]; `None` for the path of a request.
    pub fn of_path(path: &str) -> Option<Run> {
        let (id, rest) = path.strip_prefix("run=")?.split_once('&')?;
        let field = |name: &str| rest.split('&').find_map(|field| field.strip_prefix(name));
        let footprint = match field("kinds=") {
            Some(kinds) => Footprint {
                kinds: u128::from_str_radix(kinds, 16).ok()?,
                steps: u64::from_str_radix(field("steps=")?, 16).ok()?,
                changes: field("changes=")?.parse().ok()?,
                settles_incident: field("settles").is_some(),
            },
            None => Footprint::default(),
        };

        Some(Run {
            id: id.parse().ok()?,
            since: field("since=")?.parse().ok()?,
            until: field("until=")?.parse().ok()?,
            planned: field("planned=")?.parse().ok()?,
            reverts: field("reverts=")?.split(',').flat_map(str::parse).collect(),
            footprint,
            node: field("node=").and_then(|node| node.parse().ok()),
            is_complete: false,
        })
    }
}

/// The recorded runs of a deployment.
#[derive(Clone, Default)]
pub struct Runs(BTreeMap<RunId, Run>);

impl FromIterator<Run> for Runs {
    fn from_iter<I: IntoIterator<Item = Run>>(runs: I) -> Runs {
        Runs(runs.into_iter().map(|run| (run.id, run)).collect())
    }
}

impl Runs {
    pub(super) fn all(&self) -> impl Iterator<Item = &Run> {
        self.0.values()
    }

    /// The run that has a session.
    pub(super) fn of(&self, origin: Option<Origin>) -> Option<&Run> {
        self.0.get(&RunId::of(origin?.session))
    }

    /// The run that made a change.
    pub(super) fn author(&self, event: &Event) -> Option<&Run> {
        if !matches!(
            event.operation,
            Operation::Create | Operation::CreateIndex | Operation::Rename
        ) {
            return self.of(event.origin);
        }

        let step = bits_of_step(event.operation, &event.namespace);
        let is_soon =
            |run: &Run| run.planned < event.at && event.at.seconds() - run.planned.seconds() <= STEPS_WITHIN_SECONDS;
        let authors = self
            .all()
            .filter(|run| run.footprint.steps & step == step && is_soon(run));
        authors.max_by_key(|run| run.planned)
    }

    /// The runs that took back changes of a kind between two positions, and were not taken back themselves.
    pub(super) fn reverting_runs(&self, kind: &Kind, first: Ts, last: Ts) -> Vec<RunId> {
        let has_kind = |run: &Run| {
            let has = |bits: u128| run.footprint.kinds & bits == bits;
            // The footprint of a rewind has only the collection, and stands for all changes of its documents.
            let is_rewound = || kind.operation.is_of_document() && has(bits(&kind.namespace, &[]));
            has(bits_of(kind)) || is_rewound()
        };
        let runs = self
            .all()
            .filter(|run| run.since < last && first <= run.until && has_kind(run) && self.is_in_effect(run));
        runs.map(|run| run.id).collect()
    }

    /// Whether no later run that is itself in effect has taken a run back.
    fn is_in_effect(&self, run: &Run) -> bool {
        let mut later = self.all().filter(|other| other.planned > run.planned);
        !later.any(|other| other.reverts.contains(&run.id) && self.is_in_effect(other))
    }

    /// Whether one of these runs has ended with nothing left of an incident between two positions.
    pub(super) fn have_settled(&self, ids: &[RunId], first: Ts, last: Ts) -> bool {
        let mut runs = ids.iter().filter_map(|id| self.0.get(id));
        runs.any(|run| run.is_complete && run.footprint.settles_incident && run.covers(first) && run.covers(last))
    }

    /// The number of changes that these runs have taken back for certain.
    pub(super) fn reverted_count(&self, ids: &[RunId]) -> u64 {
        let runs = ids.iter().filter_map(|id| self.0.get(id)).filter(|run| run.is_complete);
        runs.map(|run| run.footprint.changes).sum()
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
            footprint: Footprint::default(),
            node: None,
            is_complete: false,
        };
        let other = Run {
            reverts: Vec::new(),
            footprint: Footprint {
                kinds: u128::MAX,
                steps: u64::MAX,
                changes: u64::MAX,
                settles_incident: true,
            },
            node: Some(u64::MAX),
            ..run.clone()
        };
        for run in [run, other] {
            assert!(run.path().len() <= limits::AUDIT_TEXT_MAX_BYTES);
            assert_eq!(Run::of_path(&run.path()), Some(run));
        }
        assert_eq!(Run::of_path("/api/v1/deployments/shop/undo"), None);
    }
}
