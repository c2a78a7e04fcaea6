//! The id of an incident, which is its whole selection. Pure.
//!
//! It has the time of the incident and a few rules. A rule has hashes in place of names, so it is short. It selects the same changes
//! on any daemon, whatever has been written since. Users keep ids in tickets, so the format must stay readable.
//!
//! | bytes | content |
//! |---|---|
//! | 4, then three varints | the seconds and the ordinal of `since`; the duration, and the ordinal of `until` |
//! | 5 for each rule | 3 bits of level, 3 flags, 10 bits of hash of the scope, 24 bits of hash of the rest |
//! | four varints after a bounded rule | its own time, in seconds from `since` and ordinals |
//! | 2 | a checksum |

use std::fmt;
use std::str::FromStr;

use bytes::Buf;
use crc::{CRC_64_NVME, Crc};
use headwater_model::{Namespace, Ts, limits};
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;

use crate::replay::Event;
use crate::selector::{Kind, is_of_users};

/// The base 32 of Crockford, which avoids letters that look like digits.
const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// What a rule compares beside the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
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

pub(super) const LEVELS: [Level; 7] = [
    Level::Values,
    Level::Kind,
    Level::Field,
    Level::Operation,
    Level::Collection,
    Level::Database,
    Level::Everywhere,
];

/// The sessions of some changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Writer {
    Without,
    Any,
    One(u128),
}

/// The changes that a rule selects, at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    pub level: Level,
    is_of_any_session: bool,
    scope: u64,
    rest: u64,
}

impl Pattern {
    /// The patterns of a level that select some changes: one, or one for each field.
    pub fn all(level: Level, kind: &Kind, writer: Writer, value: u32) -> Vec<Pattern> {
        let session = match writer {
            Writer::Without => vec![0],
            Writer::Any => vec![1],
            Writer::One(id) => id.to_be_bytes().into(),
        };
        let (operation, fields) = (operation_code(kind.operation), kind.fields.as_bytes());
        let pattern = |parts: &[&[u8]]| Pattern {
            level,
            is_of_any_session: writer == Writer::Any,
            scope: scope(level, &kind.namespace),
            rest: hash(&[&[&session[..], &named(level, &kind.namespace)], parts].concat()) % (1 << 24),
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

/// The top-level fields in a list of paths.
pub(super) fn roots(fields: &str) -> impl Iterator<Item = &str> {
    let roots = fields.split(',').filter_map(|path| path.split('.').next());
    roots.filter(|root| !root.is_empty())
}

pub(crate) fn operation_code(operation: Operation) -> &'static [u8] {
    match operation {
        Operation::Insert => b"i",
        Operation::Update => b"u",
        Operation::Delete => b"d",
        Operation::Create => b"C",
        Operation::Drop => b"D",
        Operation::Rename => b"R",
        Operation::CreateIndex => b"I",
        Operation::DropIndex => b"X",
        Operation::Modify => b"M",
    }
}

/// The part of a name that a level compares.
fn named(level: Level, name: &Namespace) -> Vec<u8> {
    match level {
        Level::Everywhere => Vec::new(),
        Level::Database => name.db.as_bytes().into(),
        _ => [name.db.as_bytes(), b".", name.coll.as_bytes()].concat(),
    }
}

fn scope(level: Level, name: &Namespace) -> u64 {
    hash(&[&named(level, name)]) % (1 << 10)
}

/// A hash that no release may change.
pub(crate) fn hash(parts: &[&[u8]]) -> u64 {
    static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_NVME);
    let mut digest = CRC.digest();
    for part in parts {
        digest.update(part);
        digest.update(&[0]);
    }
    // A checksum is linear, so similar names would differ in only a few of the bits that are kept.
    digest.finalize().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24
}

/// A part of a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(super) pattern: Pattern,
    /// Its own time, after the first position and up to the second, if that of the incident has other such changes.
    pub(super) bounds: Option<[Ts; 2]>,
    /// Whether applications make such changes too.
    pub is_mixed: bool,
}

impl Rule {
    /// Whether two rules select the same changes at their times.
    pub fn has_pattern_of(&self, other: &Rule) -> bool {
        self.pattern == other.pattern
    }
}

/// The changes of an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncidentId {
    /// They come after this position…
    pub since: Ts,
    /// …and up to this one.
    pub until: Ts,
    pub(crate) rules: Vec<Rule>,
}

impl IncidentId {
    /// Whether a collection may have any of its changes. One in a thousand others passes too.
    pub(crate) fn may_concern(&self, name: &Namespace) -> bool {
        let mut patterns = self.rules.iter().map(|rule| rule.pattern);
        patterns.any(|pattern| pattern.scope == scope(pattern.level, name))
    }

    /// The time of a rule.
    pub(crate) fn bounds(&self, rule: &Rule) -> [Ts; 2] {
        rule.bounds.unwrap_or([self.since, self.until])
    }

    /// The numbers of the rules that would select a change at their time.
    pub(crate) fn rules_for(&self, event: &Event) -> Vec<usize> {
        if !is_of_users(event) || !self.may_concern(&event.namespace) {
            return Vec::new();
        }
        let (kind, value) = Kind::of(event);
        let fits = |pattern: Pattern| {
            let writer = match event.origin {
                None => Writer::Without,
                Some(_) if pattern.is_of_any_session => Writer::Any,
                Some(origin) => Writer::One(origin.session),
            };
            Pattern::all(pattern.level, &kind, writer, value).contains(&pattern)
        };
        (0..self.rules.len()).filter(|n| fits(self.rules[*n].pattern)).collect()
    }

    /// Whether a change belongs to the incident.
    pub(crate) fn has(&self, event: &Event) -> bool {
        let is_within = |[since, until]: [Ts; 2]| since < event.at && event.at <= until;
        is_within([self.since, self.until])
            && self
                .rules_for(event)
                .iter()
                .any(|n| is_within(self.bounds(&self.rules[*n])))
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.since.seconds().to_be_bytes().to_vec();
        let put_time = |out: &mut Vec<u8>, at: Ts| {
            put_varint(out, at.seconds() - self.since.seconds());
            put_varint(out, at.0 as u32);
        };
        put_varint(&mut out, self.since.0 as u32);
        put_time(&mut out, self.until);
        for Rule {
            pattern,
            bounds,
            is_mixed,
        } in &self.rules
        {
            let flags = [pattern.is_of_any_session, bounds.is_some(), *is_mixed];
            let head = flags
                .iter()
                .fold(pattern.level as u64, |bits, flag| bits << 1 | u64::from(*flag));
            out.extend_from_slice(&(head << 34 | pattern.scope << 24 | pattern.rest).to_be_bytes()[3..]);
            bounds.iter().flatten().for_each(|at| put_time(&mut out, *at));
        }
        out.extend((hash(&[&out]) as u16).to_be_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Option<IncidentId> {
        let (mut rest, checksum) = bytes.split_last_chunk()?;
        (hash(&[rest]) as u16 == u16::from_be_bytes(*checksum)).then_some(())?;
        let since = Ts::new(rest.try_get_u32().ok()?, take_varint(&mut rest)?);
        let take_time = |rest: &mut &[u8]| {
            let seconds = since.seconds().checked_add(take_varint(rest)?)?;
            Some(Ts::new(seconds, take_varint(rest)?))
        };
        let (until, mut rules) = (take_time(&mut rest)?, Vec::new());
        while !rest.is_empty() {
            let bits = rest.try_get_uint(5).ok()?;
            let flag = |number: u32| bits >> (36 - number) & 1 == 1;
            rules.push(Rule {
                pattern: Pattern {
                    level: *LEVELS.get((bits >> 37) as usize)?,
                    is_of_any_session: flag(0),
                    scope: (bits >> 24) % (1 << 10),
                    rest: bits % (1 << 24),
                },
                bounds: if flag(1) {
                    Some([take_time(&mut rest)?, take_time(&mut rest)?])
                } else {
                    None
                },
                is_mixed: flag(2),
            });
        }
        let is_sound = (1..=limits::INCIDENT_RULES_MAX).contains(&rules.len());
        is_sound.then_some(IncidentId { since, until, rules })
    }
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
fn regrouped(digits: &[u8], from: usize, to: usize) -> Vec<u8> {
    let bits = digits
        .iter()
        .flat_map(|digit| (0..from).rev().map(move |n| digit >> n & 1));
    let digit = |bits: &[u8]| bits.iter().fold(0, |digit, bit| digit << 1 | bit) << (to - bits.len());
    Vec::from_iter(bits).chunks(to).map(digit).collect()
}

impl fmt::Display for IncidentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = regrouped(&self.encode(), 8, 5).into_iter();
        f.write_str(&String::from_iter(
            digits.map(|digit| char::from(DIGITS[usize::from(digit)])),
        ))
    }
}

impl FromStr for IncidentId {
    type Err = RequestError;

    fn from_str(text: &str) -> Result<IncidentId, RequestError> {
        let digit = |byte: u8| DIGITS.iter().position(|digit| *digit == byte.to_ascii_lowercase());
        let digits: Option<Vec<u8>> = text.trim().bytes().map(|byte| Some(digit(byte)? as u8)).collect();
        let id = digits.and_then(|digits| IncidentId::decode(&regrouped(&digits, 5, 8)[..digits.len() * 5 / 8]));
        id.ok_or_else(|| {
            RequestError::invalid("--incident is not the id of an incident; copy it whole from `headwater changes`")
        })
    }
}

#[cfg(test)]
mod tests {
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
        };
        let mut id = IncidentId {
            since,
            until,
            rules: vec![rule(Level::Kind, Writer::Without, None)],
        };
        assert_eq!(id.to_string(), "dcjn0krb0hd209bc70n4848");
        id.rules
            .push(rule(Level::Values, Writer::Any, Some([Ts(since.0 + 300), until])));
        id.rules.push(rule(Level::Everywhere, Writer::One(5), None));
        let text = id.to_string();
        assert_eq!(text.to_uppercase().parse::<IncidentId>().unwrap(), id);
        for n in 0..text.len() - 1 {
            let mistyped = [&text[..n], if &text[n..=n] == "0" { "1" } else { "0" }, &text[n + 1..]].concat();
            assert!(mistyped.parse::<IncidentId>().is_err() && text[..n].parse::<IncidentId>().is_err());
        }
    }
}
