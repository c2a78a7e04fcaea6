//! Scans of a collection: in natural order with resume tokens, and by ranges of `_id`.

use std::cmp::Ordering;

use bson::{Bson, Document, RawDocumentBuf, doc};
use headwater_agent::source::SourceError;
use headwater_model::CollectionUuid;

use super::connect::of_server;
use super::oplog::Count;
use super::server::{Refused, collection, reply};
use super::set::Mongo;
use crate::mutants::{self, Mutant};
use crate::trace;

/// An open cursor.
pub struct Scan {
    uuid: CollectionUuid,
    way: Way,
    /// From this count on, the initial sync surely has the oplog.
    began: Count,
    ended: bool,
}

enum Way {
    /// In natural order, after this record id.
    Natural(Numbers, i64),
    /// In the order of `_id`.
    Range(Box<Range>),
}

struct Range {
    /// The lower bound, inclusive.
    from: Option<Bson>,
    /// The `_id` that was sent last.
    sent: Option<Bson>,
    /// The upper bound, exclusive.
    below: Option<Bson>,
}

impl Scan {
    /// Opens a scan on a member.
    pub fn open(mongo: &Mongo, at: usize, command: &Document) -> Result<Scan, SourceError> {
        let uuid = collection(command.get("find")).unwrap_or(CollectionUuid([0; 16]));
        let view = mongo.view(at, command);
        if mongo.oplog.meta(uuid, view).is_none() {
            return Err(gone(26, "NamespaceNotFound", "no such collection"));
        }
        let by_id = command.get_document("hint").is_ok_and(|hint| hint.contains_key("_id"));
        let bound = |name: &str| command.get_document(name).ok()?.get("_id").cloned();
        let way = if by_id {
            trace::mark("source: a range of ids scanned");
            Way::Range(Box::new(Range {
                from: bound("min"),
                sent: None,
                below: bound("max"),
            }))
        } else {
            let other = u64::from(mutants::strikes(Mutant::ProcessesBearOneName, 2));
            let numbers = Numbers::of(at, mongo.members[at].boot + other);
            let after = match command.get_document("$_resumeAfter") {
                Ok(token) => token.get_i64("$recordId").unwrap_or(0),
                Err(_) => 0,
            };
            if after > 0 && command.contains_key("limit") {
                trace::mark("source: a stretch of record ids scanned");
            }
            if after > 0 {
                trace::mark("source: a scan went on at a token");
                if mongo.oplog.document(uuid, numbers.record(after), view).is_none() {
                    return Err(gone(211, "KeyNotFound", "the resume token's record is gone"));
                }
            }
            Way::Natural(numbers, after)
        };
        Ok(Scan {
            uuid,
            way,
            began: mongo.listed,
            ended: false,
        })
    }

    /// The next batch; `None` at the end.
    pub fn step(&mut self, mongo: &Mongo, view: Count) -> Result<Option<RawDocumentBuf>, SourceError> {
        if self.ended {
            return Ok(None);
        }
        if matches!(self.way, Way::Natural(..)) && mutants::strikes(Mutant::ProcessesBearOneName, 5) {
            return Err(SourceError::Lost("the cursor broke".to_owned()));
        }
        let oplog = &mongo.oplog;
        if oplog.meta(self.uuid, view).is_none() {
            return Err(gone(175, "QueryPlanKilled", "the collection was dropped"));
        }
        let view = if mutants::is(Mutant::ScanReadsStale) {
            view / 2
        } else {
            view
        };
        let most = mongo.draw.batch;
        let mut found = match &self.way {
            Way::Natural(numbers, after) => numbers.after(*after, most, |from| oplog.documents(self.uuid, view, from)),
            Way::Range(range) => range.next(oplog.documents(self.uuid, view, 0), most),
        };
        self.ended = found.len() < most;
        let token = match (&mut self.way, found.last()) {
            (Way::Natural(numbers, after), last) => {
                *after = last.map_or(*after, |(record, _)| numbers.number(*record));
                (*after > 0).then(|| doc! { "$recordId": *after })
            }
            (Way::Range(range), last) => {
                let last = last.and_then(|(_, document)| document.get("_id").cloned());
                range.sent = last.or(range.sent.take());
                None
            }
        };
        if mongo.draw.scan_misses && token.is_some() {
            // On a real server, a document that moves behind the cursor is missed. The later change of it then finds no
            // document.
            let before = found.len();
            found.retain(|(record, _)| record % 2 != 0 || !oplog.was_changed(self.uuid, *record, self.began, view));
            if found.len() < before {
                trace::mark("source: a scan missed a document");
            }
        }
        if found.len() > 2 && mutants::is(Mutant::ScanSkipsDocument) {
            found.remove(1);
        }
        let documents = found.iter().filter_map(|(_, d)| RawDocumentBuf::try_from(*d).ok());
        Ok(Some(reply(documents.collect(), token)))
    }
}

fn gone(code: i32, name: &'static str, message: &str) -> SourceError {
    of_server(Refused {
        code: (code, name),
        message: message.to_owned(),
    })
}

impl Range {
    /// The next documents in the order of `_id`.
    fn next<'a>(&self, all: impl Iterator<Item = (i64, &'a Document)>, most: usize) -> Vec<(i64, &'a Document)> {
        let id = |document: &'a Document| document.get("_id").unwrap_or(&Bson::Null);
        let is_next = |id: &Bson| {
            let is = |bound: &Option<Bson>, wanted: &[Ordering]| {
                bound.as_ref().is_none_or(|bound| wanted.contains(&by_order(id, bound)))
            };
            is(&self.from, &[Ordering::Equal, Ordering::Greater])
                && is(&self.sent, &[Ordering::Greater])
                && is(&self.below, &[Ordering::Less])
        };
        let mut found: Vec<_> = all.filter(|(_, document)| is_next(id(document))).collect();
        found.sort_by(|(_, a), (_, b)| by_order(id(a), id(b)));
        found.truncate(most);
        found
    }
}

/// The order of `_id` values in their index, for the types that the workload uses.
pub fn by_order(a: &Bson, b: &Bson) -> Ordering {
    let class = |value: &Bson| match value {
        Bson::Int32(_) | Bson::Int64(_) | Bson::Double(_) => 1,
        Bson::String(_) => 2,
        Bson::Document(_) => 3,
        _ => 4,
    };
    match (a, b) {
        (Bson::String(a), Bson::String(b)) => a.cmp(b),
        (Bson::Document(a), Bson::Document(b)) => {
            let fields = a
                .iter()
                .zip(b.iter())
                .map(|((m, a), (n, b))| by_order(a, b).then_with(|| m.cmp(n)));
            fields.fold(Ordering::Equal, Ordering::then)
        }
        _ if class(a) == 1 && class(b) == 1 => worth(a).total_cmp(&worth(b)),
        _ => class(a).cmp(&class(b)),
    }
}

/// The value of a number. All numbers here are exact as doubles.
fn worth(number: &Bson) -> f64 {
    match number {
        Bson::Int32(n) => f64::from(*n),
        Bson::Int64(n) => *n as f64,
        Bson::Double(n) => *n,
        _ => 0.0,
    }
}

/// The record ids that one process of a server uses for documents. In every second process, each group of eight is reversed,
/// since another server applies the same entries in another order, and so does a restarted one.
#[derive(Clone, Copy)]
pub(super) struct Numbers {
    turned: i64,
}

/// The size of a group.
const RUN: i64 = 8;

impl Numbers {
    pub(super) fn of(at: usize, boot: u64) -> Numbers {
        let turns = (at as u64 + boot) % 2 == 1;
        Numbers {
            turned: if turns { RUN - 1 } else { 0 },
        }
    }

    pub(super) fn number(self, record: i64) -> i64 {
        (record + RUN) ^ self.turned
    }

    fn record(self, number: i64) -> i64 {
        (number ^ self.turned) - RUN
    }

    /// The next documents after a record id, in the order of record ids. `from` returns documents from a record number on.
    fn after<'a, I>(self, after: i64, most: usize, from: impl Fn(i64) -> I) -> Vec<(i64, &'a Document)>
    where
        I: Iterator<Item = (i64, &'a Document)>,
    {
        // Begins one group earlier and reads one group more than needed, since the order differs within groups.
        let run = (after & !(RUN - 1)) - RUN;
        let near = from(run - 1).take(most + 2 * RUN as usize);
        let mut found: Vec<_> = near.filter(|(record, _)| self.number(*record) > after).collect();
        found.sort_by_key(|(record, _)| self.number(*record));
        found.truncate(most);
        found
    }
}
