//! Encodes a selection of changes as the id that `headwater changes` prints for a row or an incident. Pure.
//!
//! An id has the time of the changes and a few *rules*, such as "the updates of `tier` in `shop.members` without a session". A
//! rule has hashes in place of names, so it is short. It selects the same changes on any daemon, whatever has been written since.
//! Users keep ids in tickets, so later releases must still read this format:
//!
//! | bytes | content |
//! |---|---|
//! | 4, then three varints | the seconds and the ordinal of `since`; the duration, and the ordinal of `until` |
//! | 5 for each rule | 3 bits of level, 3 flags, 10 bits of hash of the scope, 24 bits of hash of the rest |
//! | four varints after a bounded rule | its own time, in seconds from `since` and ordinals |
//! | 1 before a rule | `EXCEPTION`: the changes of that rule are not selected |
//! | 1 and a varint after a bounded rule | `AGAIN`: so many more times of that rule follow, each as two distances from the position before |
//! | 1 | `WHOLE_TRANSACTIONS`: the rest of each selected transaction is selected too |
//! | 1 and a varint | `EVIDENCE` plus the index of a kind of evidence: so many changes have it. This selects nothing. |
//! | 1, then the time and the rules | `LEFT`: a row that the incident leaves |
//! | 2 | a checksum |
//!
//! The markers have the bits of a level that does not exist, so a release rejects an id with one that it does not know.

mod rules;

use std::fmt;

use bytes::Buf;
use headwater_model::{Namespace, Ts, limits};
use headwater_protocol::error::RequestError;
use headwater_protocol::incidents::{Evidence, EvidenceCount};

use crate::hashing::{hash, operation_code};
use crate::kind::{Kind, roots};
use crate::replay::Event;
use crate::sessions::Writer;
use crate::user_data::concerns_user_data;

const EXCEPTION: u8 = 0xe0;
const WHOLE_TRANSACTIONS: u8 = 0xe1;
const LEFT: u8 = 0xe2;
const AGAIN: u8 = 0xe3;
const EVIDENCE: u8 = 0xf0;

/// The kinds of evidence in the order of their markers. New ones go to the end.
const EVIDENCE_KINDS: [Evidence; 6] = [
    Evidence::Command,
    Evidence::Expiry,
    Evidence::Script,
    Evidence::NewValue,
    Evidence::Reference,
    Evidence::Pace,
];

/// The base 32 of Crockford, which avoids letters that look like digits.
const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// What a rule compares beside the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    /// The collection, the paths and the values of an update.
    Values,
    /// The collection, the operation and the paths.
    Kind,
    /// The collection, and one top-level field of an update.
    Field,
    /// The collection and the operation.
    Operation,
    Collection,
    /// The database and the operation.
    Database,
    /// The operation.
    Everywhere,
}

const LEVELS: [Level; 7] = [
    Level::Values,
    Level::Kind,
    Level::Field,
    Level::Operation,
    Level::Collection,
    Level::Database,
    Level::Everywhere,
];

/// The changes that a rule selects, at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Pattern {
    pub level: Level,
    is_of_any_session: bool,
    /// 10 bits of the hash of the database or collection.
    scope: u64,
    /// 24 bits of the hash of everything that the level compares.
    rest: u64,
}

impl Pattern {
    /// The patterns of a level that select some changes: one, or one for each field.
    pub fn all(level: Level, kind: &Kind, writer: Writer, value: u32) -> Vec<Pattern> {
        let session = match writer {
            Writer::Without => vec![0],
            Writer::Any => vec![1],
            Writer::One(id) => id.into(),
        };
        let operation = operation_code(kind.operation);
        let fields = kind.fields.as_bytes();
        let pattern = |parts: &[&[u8]]| Pattern {
            level,
            is_of_any_session: writer == Writer::Any,
            scope: scope(level, &kind.namespace),
            rest: hash(&[&[&session[..], &compared_name(level, &kind.namespace)], parts].concat()) % (1 << 24),
        };

        match level {
            Level::Values => vec![pattern(&[operation, fields, &value.to_be_bytes()])],
            Level::Kind => vec![pattern(&[operation, fields])],
            Level::Field => roots(&kind.fields).map(|root| pattern(&[root.as_bytes()])).collect(),
            Level::Collection => vec![pattern(&[])],
            Level::Operation | Level::Database | Level::Everywhere => vec![pattern(&[operation])],
        }
    }
}

/// The part of a name that a level compares.
fn compared_name(level: Level, name: &Namespace) -> Vec<u8> {
    match level {
        Level::Everywhere => Vec::new(),
        Level::Database => name.db.as_bytes().into(),
        _ => [name.db.as_bytes(), b".", name.coll.as_bytes()].concat(),
    }
}

fn scope(level: Level, name: &Namespace) -> u64 {
    hash(&[&compared_name(level, name)]) % (1 << 10)
}

/// A part of a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pattern: Pattern,
    /// Limits the rule to the time after the first position and up to the second. `None` stands for the time of the whole set.
    bounds: Option<[Ts; 2]>,
    /// Whether applications make such changes too.
    pub is_mixed: bool,
    /// Whether it takes its changes away from those of the other rules.
    is_exception: bool,
}

impl Rule {
    fn new(pattern: Pattern) -> Rule {
        Rule {
            pattern,
            bounds: None,
            is_mixed: false,
            is_exception: false,
        }
    }

    /// Whether another rule differs only in having a later time.
    fn is_repeated_by(&self, next: &Rule) -> bool {
        let is_later = self
            .bounds
            .zip(next.bounds)
            .is_some_and(|(own, next)| own[1] <= next[0] && next[0] <= next[1]);
        let at_next_time = Rule {
            bounds: next.bounds,
            ..*self
        };
        is_later && at_next_time == *next
    }
}

/// The changes of a row or an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeSet {
    /// The changes come after this position.
    pub since: Ts,
    /// The changes come up to and including this position.
    pub until: Ts,
    pub(crate) rules: Vec<Rule>,
    /// Whether a change that shares a transaction with one of the rules belongs to it too.
    pub(crate) has_whole_transactions: bool,
    /// Why the changes of an incident belong to it.
    pub(crate) evidence: Vec<EvidenceCount>,
    /// The rows that may belong to an incident, and that it does not select.
    pub(crate) left: Vec<ChangeSet>,
}

impl ChangeSet {
    /// Whether a collection may have any of its changes. One in a thousand others passes too.
    pub(crate) fn may_concern(&self, name: &Namespace) -> bool {
        let mut patterns = self.rules.iter().map(|rule| rule.pattern);
        patterns.any(|pattern| pattern.scope == scope(pattern.level, name))
    }

    /// Reads the value of an option.
    pub(crate) fn parse(text: &str, option: &str) -> Result<ChangeSet, RequestError> {
        let digit = |byte: u8| DIGITS.iter().position(|digit| *digit == byte.to_ascii_lowercase());
        let digits: Option<Vec<u8>> = text.trim().bytes().map(|byte| Some(digit(byte)? as u8)).collect();
        let set = digits.and_then(|digits| ChangeSet::decode(&regroup_bits(&digits, 5, 8)[..digits.len() * 5 / 8]));

        match set {
            None => Err(RequestError::invalid(format!(
                "the value of {option} is not an id; copy it whole from `headwater changes NAME`"
            ))),
            Some(set) if option != "--incident" && (set.has_whole_transactions || !set.left.is_empty()) => {
                Err(RequestError::invalid(format!(
                    "the value of {option} is the id of an incident; pass it to --incident"
                )))
            }
            Some(set) => Ok(set),
        }
    }

    /// Whether a position lies in its time.
    pub(crate) fn covers(&self, at: Ts) -> bool {
        self.since < at && at <= self.until
    }

    /// The rules that fit a change, whatever its time.
    fn rules_for(&self, event: &Event) -> Vec<&Rule> {
        if !concerns_user_data(event) || !self.may_concern(&event.namespace) {
            return Vec::new();
        }

        // Both forms are tried, since the ids of 0.4.0 hash the literal paths, and include dates among the values.
        let (literal, written) = Kind::literal(event);
        let mut forms = vec![
            (literal.clone().generalized(), written.without_dates),
            (literal, written.values),
        ];
        forms.dedup();

        let fits = |rule: &&Rule| {
            let pattern = rule.pattern;
            let writer = match event.origin {
                Some(_) if pattern.is_of_any_session => Writer::Any,
                origin => Writer::of(origin),
            };
            forms
                .iter()
                .any(|(kind, value)| Pattern::all(pattern.level, kind, writer, *value).contains(&pattern))
        };
        self.rules.iter().filter(fits).collect()
    }

    /// The first rule that would select a change at another time.
    pub(crate) fn rule_like(&self, event: &Event) -> Option<&Rule> {
        self.rules_for(event).into_iter().find(|rule| !rule.is_exception)
    }

    /// Whether the rules select a change.
    pub(crate) fn has(&self, event: &Event) -> bool {
        if !self.covers(event.at) {
            return false;
        }

        let mut rules = self.rules_for(event);
        rules.retain(|rule| {
            rule.bounds
                .is_none_or(|[since, until]| since < event.at && event.at <= until)
        });
        !rules.is_empty() && rules.iter().all(|rule| !rule.is_exception)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put_rules(&mut out);
        if self.has_whole_transactions {
            out.push(WHOLE_TRANSACTIONS);
        }
        for (marker, kind) in (EVIDENCE..).zip(EVIDENCE_KINDS) {
            if let Some(count) = self.evidence.iter().find(|count| count.kind == kind) {
                out.push(marker);
                put_varint(&mut out, u32::try_from(count.changes).unwrap_or(u32::MAX));
            }
        }
        for row in &self.left {
            out.push(LEFT);
            row.put_rules(&mut out);
        }

        out.extend((hash(&[&out]) as u16).to_be_bytes());
        out
    }

    fn put_rules(&self, out: &mut Vec<u8>) {
        let put_time = |out: &mut Vec<u8>, at: Ts| {
            put_varint(out, at.seconds() - self.since.seconds());
            put_varint(out, at.0 as u32);
        };
        out.extend(self.since.seconds().to_be_bytes());
        put_varint(out, self.since.0 as u32);
        put_time(out, self.until);

        // Rules that differ only in their time are written once, and their further times follow `AGAIN`.
        for repeated in self.rules.chunk_by(Rule::is_repeated_by) {
            let rule = repeated[0];
            if rule.is_exception {
                out.push(EXCEPTION);
            }

            let pattern = rule.pattern;
            let flags = [pattern.is_of_any_session, rule.bounds.is_some(), rule.is_mixed];
            let head = flags
                .iter()
                .fold(pattern.level as u64, |bits, flag| bits << 1 | u64::from(*flag));
            // Bits 39 to 37 are the level, 36 to 34 the flags, 33 to 24 the scope, and the others the rest.
            let bits = head << 34 | pattern.scope << 24 | pattern.rest;
            out.extend_from_slice(&bits.to_be_bytes()[3..]);
            for at in rule.bounds.iter().flatten() {
                put_time(out, *at);
            }

            if repeated.len() > 1 {
                out.push(AGAIN);
                put_varint(out, repeated.len() as u32 - 1);
                let positions = Vec::from_iter(repeated.iter().filter_map(|rule| rule.bounds).flatten());
                for pair in positions[1..].windows(2) {
                    put_distance(out, pair[0], pair[1]);
                }
            }
        }
    }

    fn decode(bytes: &[u8]) -> Option<ChangeSet> {
        let (mut rest, checksum) = bytes.split_last_chunk()?;
        if hash(&[rest]) as u16 != u16::from_be_bytes(*checksum) {
            return None;
        }

        let mut set = ChangeSet::take_rules(&mut rest)?;
        set.has_whole_transactions = take_marker(&mut rest, WHOLE_TRANSACTIONS);
        for (marker, kind) in (EVIDENCE..).zip(EVIDENCE_KINDS) {
            if take_marker(&mut rest, marker) {
                let changes = take_varint(&mut rest)?.into();
                set.evidence.push(EvidenceCount { kind, changes });
            }
        }
        while take_marker(&mut rest, LEFT) {
            set.left.push(ChangeSet::take_rules(&mut rest)?);
        }
        (rest.is_empty() && set.left.len() <= limits::SELECTED_ROWS_MAX).then_some(set)
    }

    /// Reads what `put_rules` has written.
    fn take_rules(rest: &mut &[u8]) -> Option<ChangeSet> {
        let since = Ts::new(rest.try_get_u32().ok()?, take_varint(rest)?);
        let take_time = |rest: &mut &[u8]| {
            let seconds = since.seconds().checked_add(take_varint(rest)?)?;
            Some(Ts::new(seconds, take_varint(rest)?))
        };
        let until = take_time(rest)?;

        let mut rules = Vec::new();
        // A rule begins with a byte below all markers, or with `EXCEPTION`. Any higher marker ends the list.
        while rest.first().is_some_and(|byte| *byte <= EXCEPTION) {
            let is_exception = take_marker(rest, EXCEPTION);
            let bits = rest.try_get_uint(5).ok()?;
            let flag = |number: u32| bits >> (36 - number) & 1 == 1;
            let mut rule = Rule {
                pattern: Pattern {
                    level: *LEVELS.get((bits >> 37) as usize)?,
                    is_of_any_session: flag(0),
                    scope: (bits >> 24) % (1 << 10),
                    rest: bits % (1 << 24),
                },
                bounds: if flag(1) {
                    Some([take_time(rest)?, take_time(rest)?])
                } else {
                    None
                },
                is_mixed: flag(2),
                is_exception,
            };
            rules.push(rule);

            let repeats = if take_marker(rest, AGAIN) {
                take_varint(rest)?
            } else {
                0
            };
            for _ in 0..repeats {
                let since = take_distance(rest, rule.bounds?[1])?;
                rule.bounds = Some([since, take_distance(rest, since)?]);
                rules.push(rule);
            }
        }

        if !(1..=limits::INCIDENT_RULES_MAX).contains(&rules.len()) {
            return None;
        }
        Some(ChangeSet {
            since,
            until,
            rules,
            has_whole_transactions: false,
            evidence: Vec::new(),
            left: Vec::new(),
        })
    }
}

/// Skips a marker if it comes next, and returns whether it did.
fn take_marker(bytes: &mut &[u8], marker: u8) -> bool {
    let is_next = bytes.first() == Some(&marker);
    bytes.advance(is_next.into());
    is_next
}

/// Writes a later position: as an even number within the same second, and else as an odd one and its ordinal.
fn put_distance(out: &mut Vec<u8>, from: Ts, to: Ts) {
    match u16::try_from(to.0 - from.0) {
        Ok(entries) => put_varint(out, 2 * u32::from(entries)),
        Err(_) => {
            put_varint(out, 2 * (to.seconds() - from.seconds()) + 1);
            put_varint(out, to.0 as u32);
        }
    }
}

fn take_distance(bytes: &mut &[u8], from: Ts) -> Option<Ts> {
    let number = take_varint(bytes)?;
    if number.is_multiple_of(2) {
        return from.0.checked_add((number / 2).into()).map(Ts);
    }
    Some(Ts::new(from.seconds().checked_add(number / 2)?, take_varint(bytes)?))
}

fn put_varint(out: &mut Vec<u8>, mut number: u32) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Option<u32> {
    let mut number = 0;
    for shift in (0..32).step_by(7) {
        let byte = bytes.try_get_u8().ok()?;
        number |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Regroups digits of `from` bits into digits of `to` bits. The last one is filled with zeros.
fn regroup_bits(digits: &[u8], from: usize, to: usize) -> Vec<u8> {
    let bits = digits
        .iter()
        .flat_map(|digit| (0..from).rev().map(move |n| digit >> n & 1));
    let digit = |bits: &[u8]| bits.iter().fold(0, |digit, bit| digit << 1 | bit) << (to - bits.len());
    Vec::from_iter(bits).chunks(to).map(digit).collect()
}

impl fmt::Display for ChangeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = regroup_bits(&self.encode(), 8, 5).into_iter();
        f.write_str(&String::from_iter(
            digits.map(|digit| char::from(DIGITS[usize::from(digit)])),
        ))
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::past::Operation;

    use super::*;

    #[test]
    fn an_id_keeps_its_format_and_a_damaged_one_is_rejected() {
        let kind = Kind {
            namespace: Namespace::new("shop", "members"),
            operation: Operation::Update,
            has_session: false,
            fields: "tier".to_owned(),
        };
        let (since, until) = (Ts::new(1_797_607_503, 11), Ts::new(1_797_607_507, 90));
        let rule = |level, writer, bounds: Option<[Ts; 2]>| Rule {
            pattern: Pattern::all(level, &kind, writer, 7)[0],
            bounds,
            is_mixed: bounds.is_some(),
            is_exception: level == Level::Everywhere,
        };
        let mut id = ChangeSet {
            since,
            until,
            rules: vec![rule(Level::Kind, Writer::Without, None)],
            has_whole_transactions: false,
            evidence: Vec::new(),
            left: Vec::new(),
        };
        assert_eq!(id.to_string(), "dcjn0krb0hd209bc70n4848");

        id.left.push(id.clone());
        id.has_whole_transactions = true;
        id.evidence = Vec::from([Evidence::Command, Evidence::Pace].map(|kind| EvidenceCount { kind, changes: 300 }));
        id.rules
            .push(rule(Level::Values, Writer::Any, Some([Ts(since.0 + 300), until])));
        id.rules.push(rule(Level::Everywhere, Writer::One([5; 16]), None));
        for at in [since.0 + 2, since.0 + 9, until.0 - 1] {
            id.rules
                .push(rule(Level::Kind, Writer::Any, Some([Ts(at), Ts(at + 1)])));
        }
        let text = id.to_string();
        let parse = |text: &str| ChangeSet::parse(text, "--incident");
        assert_eq!(parse(&text.to_uppercase()).unwrap(), id);
        assert!(ChangeSet::parse(&text, "--row").is_err());
        for n in 0..text.len() - 1 {
            let mistyped = [&text[..n], if &text[n..=n] == "0" { "1" } else { "0" }, &text[n + 1..]].concat();
            assert!(parse(&mistyped).is_err() && parse(&text[..n]).is_err());
        }
    }
}
