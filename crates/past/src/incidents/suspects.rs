//! Finds the changes that the history does not explain, and judges which of them stand out. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::past::Operation;

use super::activity::{Definition, OTHER_FIELDS, Series};
use super::id::{Writer, roots};
use super::ordinary::{Background, JOB_FACTOR};
use super::series::{Episode, REST_SECONDS, Span, chains, usual_count};
use crate::bursts::PAUSE_SECONDS;
use crate::selector::{Kind, WHOLE, holds_accounts_or_views};

/// A mass change has so many changes without a session, or twice as many with one: more than a person makes by hand.
pub(crate) const MASS: u64 = 10;
/// Its documents set so many bits of [`Span::keys`]. Ten documents set 17 on average.
const MASS_KEYS: u32 = 12;
/// The largest episodes of one kind that are judged, within the search and before it.
const EPISODES_JUDGED: usize = 20;
/// A suspect is compared with so many families before it, which are those of about the same time.
const FAMILIES_OPEN: usize = 30;
/// A script with more sessions is selected without regard to sessions.
const SESSIONS_NAMED: usize = 8;
/// The server deletes expired documents once a minute, and that can take as long again.
pub(super) const EXPIRY_SECONDS: u32 = 120;

/// How much some changes suggest an accident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// They can only be part of one.
    Minor,
    /// They stand out, but cannot be told from ordinary changes.
    Unclear,
    /// They stand out, but are often intended.
    Doubtful,
    Major,
}

/// Unusual changes of one kind.
#[derive(Clone, Debug)]
pub(super) struct Suspect<'a> {
    pub kind: &'a Kind,
    pub writer: Writer,
    /// Other changes or cuts lie between them.
    pub parts: Vec<Span>,
    pub total: Span,
    pub role: Role,
    /// The hash of the values, if that tells them from other updates in their seconds.
    pub value: Option<u32>,
    /// How many ordinary changes of the same kind and writer their time would have.
    pub usual: f64,
    /// Whether several sessions, or one of an application, made them.
    pub is_of_pool: bool,
    /// Whether the count includes changes outside the time.
    pub is_estimate: bool,
}

impl<'a> Suspect<'a> {
    pub fn new(kind: &'a Kind, writer: Writer, parts: Vec<Span>) -> Suspect<'a> {
        Suspect {
            kind,
            writer,
            total: Span::sum(&parts),
            parts,
            role: Role::Minor,
            value: None,
            usual: 0.0,
            is_of_pool: writer == Writer::Any,
            is_estimate: false,
        }
    }

    pub fn is_paced(&self) -> bool {
        self.is_of_documents() && self.total.is_paced(self.kind.has_session)
    }

    pub fn is_of_documents(&self) -> bool {
        self.kind.operation.is_of_document() && !holds_accounts_or_views(&self.kind.namespace)
    }
}

/// Whether one statement can have written both lists of paths. The oplog leaves out fields that had their new value already, and has
/// the whole document where that is shorter.
pub(crate) fn are_related(one: &str, other: &str) -> bool {
    let is_unknown = |fields: &str| ["", WHOLE, OTHER_FIELDS].contains(&fields);
    is_unknown(one) || is_unknown(other) || roots(one).any(|root| roots(other).any(|theirs| root == theirs))
}

impl<'a> Background<'a> {
    /// All suspects, also those before the search.
    pub fn suspects(&self, episodes: &[(&'a Kind, Vec<Episode>)]) -> Vec<Suspect<'a>> {
        let mut found = Vec::new();
        for (kind, episodes) in episodes {
            found.extend(self.of_kind(kind, episodes));
        }
        found.retain(|one| !self.is_scratch(&one.kind.namespace, one.total.first));
        let mut found = self.judged(found);
        found.extend(self.of_definitions());
        found
    }

    /// The largest of some episodes.
    fn largest<T>(&self, mut all: Vec<T>, span: impl Fn(&T) -> Span) -> Vec<T> {
        all.retain(|one| span(one).last > self.activity.begin);
        all.sort_by_key(|one| Reverse(span(one).count));
        let mut numbers = [0, 0];
        all.retain(|one| {
            let number = &mut numbers[usize::from(span(one).last > self.activity.since)];
            *number += 1;
            *number <= EPISODES_JUDGED
        });
        all
    }

    fn of_kind(&self, kind: &'a Kind, episodes: &[Episode]) -> Vec<Suspect<'a>> {
        let (activity, series) = (self.activity, &self.activity.kinds[kind]);
        let history = &series.seconds[series.seconds.partition_point(|span| span.last <= activity.begin)..];
        let mut found = Vec::new();
        for episode in self.largest(episodes.iter().collect(), |one| one.total) {
            let total = episode.total;
            // The busiest seconds of the traffic count as episodes too.
            let seconds = series.seconds.iter().copied().filter(|_| episode.is_peak);
            let others = episodes.iter().map(|other| other.total).chain(seconds);
            if self.is_regular(kind, &total, others) || episode.is_peak && self.is_rush(kind, &total) {
                continue;
            }
            let parts = episode.parts.iter().map(|part| &series.seconds[part.clone()]);
            let parts = parts.flat_map(|part| part.chunk_by(|a, b| activity.is_uncut(a, b)));
            let writer = if kind.has_session { Writer::Any } else { Writer::Without };
            let mut whole = Suspect::new(kind, writer, parts.map(Span::sum).collect());
            whole.usual = usual_count(history, &total, whole.parts.iter().map(Span::duration).sum());
            // Each ordinary update costs the majority up to two votes.
            let (dissent, most) = (total.count - total.lead, whole.usual + 3.0 * whole.usual.sqrt() + 2.0);
            let has_value = dissent > 0 && dissent < total.lead && dissent as f64 <= 2.0 * most;
            whole.value = Some(total.value).filter(|value| has_value && *value != 0);
            let is_rare = whole.usual * 50.0 <= total.count as f64;
            let is_short = total.seconds <= PAUSE_SECONDS;
            let is_distinct = if kind.has_session {
                is_rare || is_short && whole.value.is_some()
            } else {
                is_rare || !whole.is_paced()
            };
            let scripts = self.scripts_in(kind, series, &whole).filter(|_| is_rare || is_short);
            let suspects = scripts.unwrap_or_else(|| {
                // Where nobody else makes such changes, those with other values are the script's too.
                whole.value.take_if(|_| kind.has_session && whole.usual == 0.0);
                whole.role = if is_distinct { Role::Minor } else { Role::Unclear };
                vec![whole]
            });
            found.extend(suspects.into_iter().filter(|one| {
                episode.is_peak && !one.is_paced() || !self.is_of_application(kind, &one.total, one.is_of_pool)
            }));
        }
        for script in self.scripts_amid_traffic(kind, series, history) {
            found.retain(|other| other.role != Role::Unclear || !other.total.overlaps(&script.total));
            let is_known = |other: &Suspect<'_>| {
                [Writer::Any, script.writer].contains(&other.writer) && other.total.overlaps(&script.total)
            };
            if !found.iter().any(is_known) {
                found.push(script);
            }
        }
        found
    }

    /// The sessions that made an episode, if they differ clearly from those of customers.
    fn scripts_in(&self, kind: &'a Kind, series: &Series, whole: &Suspect<'a>) -> Option<Vec<Suspect<'a>>> {
        let mut all: Vec<_> = sessions(kind, series)
            .filter(|(_, one)| one.total.overlaps(&whole.total))
            .collect();
        all.retain(|(_, one)| one.total.duration() <= whole.total.duration() + 2 * PAUSE_SECONDS);
        all.sort_by_key(|(_, one)| Reverse(one.total.count));
        let largest = all.first()?.1.total.count;
        let is_customer = |count: u64| count <= 3 && count * 10 <= largest;
        let number = all.partition_point(|(_, one)| !is_customer(one.total.count));
        let customers = all.split_off(number);
        let (smallest, next) = (
            all.last()?.1.total.count,
            customers.first().map_or(0, |(_, one)| one.total.count),
        );
        let count: u64 = all.iter().map(|(_, one)| one.total.count).sum();
        let value = Span::sum(all.iter().map(|(_, one)| &one.total));
        let differ_in_value = value.lead == count && customers.iter().all(|(_, one)| one.total.value != value.value);
        let is_clear = number <= SESSIONS_NAMED
            && (smallest >= 10 * next || differ_in_value)
            && count as f64 >= 0.8 * (whole.total.count as f64 - whole.usual)
            && !all.iter().any(|(session, _)| self.is_pooled(*session, &whole.total));
        let scripts = all.into_iter().map(|(_, one)| Suspect {
            // Some drivers alternate between sessions within one loop.
            is_of_pool: number > 1 && (kind.operation == Operation::Insert || !whole.total.is_sweep()),
            ..one
        });
        is_clear.then(|| scripts.collect())
    }

    /// The sessions that make changes of a common kind unlike any other session.
    fn scripts_amid_traffic(&self, kind: &'a Kind, series: &Series, history: &[Span]) -> Vec<Suspect<'a>> {
        let all: Vec<_> = sessions(kind, series).collect();
        let large = all.iter().filter(|(_, one)| one.total.count >= 2 * MASS).collect();
        let is_script = |(session, one): &&(u128, Suspect<'a>)| {
            let span = one.total;
            let during = history.iter().filter(|second| second.overlaps(&span));
            let others = during
                .map(|second| second.count)
                .sum::<u64>()
                .saturating_sub(span.count) as f64;
            let (count, usual) = (span.count as f64, usual_count(history, &span, span.duration()));
            let peers = all.iter().map(|(_, other)| other.total).filter(|other| {
                (other.first, other.last) != (span.first, span.last)
                    && other.count * JOB_FACTOR >= span.count
                    && u64::from(other.duration()) <= JOB_FACTOR * u64::from(span.duration() + PAUSE_SECONDS)
            });
            // A pool opens sessions when the traffic grows, and several at a time.
            let is_extra = || {
                let is_alone = peers
                    .clone()
                    .all(|peer| peer.first < span.first && span.last < peer.last);
                let kinds = self
                    .activity
                    .kinds
                    .values()
                    .filter(|series| series.sessions.contains_key(session));
                span.count >= 5 * MASS && others <= 2.0 * usual + 10.0 && is_alone && kinds.count() <= 2
            };
            usual > 0.0
                && (count >= 3.0 * others && count >= 5.0 * usual || is_extra())
                && !self.is_regular(kind, &span, peers.clone())
                && !self.is_pooled(*session, &span)
        };
        let large = self.largest(large, |(_, one): &&(u128, Suspect<'a>)| one.total);
        large
            .into_iter()
            .filter(is_script)
            .map(|(_, one)| one.clone())
            .collect()
    }

    /// Gives suspects their roles. Those that one statement or loop can have made are judged together.
    fn judged(&self, suspects: Vec<Suspect<'a>>) -> Vec<Suspect<'a>> {
        let mut by_origin = BTreeMap::<_, Vec<Suspect<'a>>>::new();
        for one in suspects {
            let kind = one.kind;
            by_origin
                .entry((&kind.namespace, kind.operation, kind.has_session))
                .or_default()
                .push(one);
        }
        let mut judged = Vec::new();
        for suspects in by_origin.into_values() {
            let families = families(suspects);
            let totals: Vec<Span> = families.iter().map(|family| family.total).collect();
            for Family { members, total, .. } in families {
                let (first, others) = (&members[0], totals.iter().copied());
                // Applications that use values as field names make each update a kind of its own.
                if members.len() > 1
                    && (self.is_regular(first.kind, &total, others)
                        || self.is_of_application(first.kind, &total, first.is_of_pool))
                {
                    continue;
                }
                let role = self.role(first.kind, &total);
                judged.extend(members.into_iter().map(|one| Suspect {
                    role: if one.role == Role::Unclear {
                        role.min(Role::Unclear)
                    } else {
                        role
                    },
                    ..one
                }));
            }
        }
        judged
    }

    fn role(&self, kind: &Kind, span: &Span) -> Role {
        if span.count < 2 {
            return Role::Minor;
        }
        let (name, factor) = (&kind.namespace, 1 + u64::from(kind.has_session));
        let documents = self.activity.documents(name, span.first);
        let is_mass = span.count >= MASS * factor && span.keys.count_ones() >= MASS_KEYS;
        let is_of_half = documents > 0 && 2 * span.count >= documents;
        let is_of_several = u64::from(span.keys.count_ones()) > span.count.min(MASS);
        match kind.operation {
            _ if !(is_mass || is_of_half && is_of_several && span.count >= factor * factor) => Role::Minor,
            // Filling a new collection harms nothing.
            Operation::Insert if !is_mass || documents < MASS => Role::Minor,
            Operation::Insert => Role::Doubtful,
            Operation::Delete if !kind.has_session && !is_of_half && self.may_be_expiry(kind, span) => Role::Unclear,
            _ => Role::Major,
        }
    }

    /// Whether the server deletes from a collection by an old rule, and the history does not show how much.
    fn may_be_expiry(&self, kind: &Kind, span: &Span) -> bool {
        let (activity, name) = (self.activity, &kind.namespace);
        let is_new_rule = |one: &Definition| one.span.first < span.first && one.span.gap(span) <= EXPIRY_SECONDS;
        self.expires(kind)
            && activity.kinds[kind]
                .seconds
                .iter()
                .filter(|other| !other.overlaps(span))
                .count()
                < 3
            && !activity
                .definitions
                .iter()
                .any(|one| one.sets_expiry && one.kind.namespace == *name && is_new_rule(one))
    }

    /// Whether the server itself can have made such changes.
    pub fn expires(&self, kind: &Kind) -> bool {
        let (activity, name) = (self.activity, &kind.namespace);
        (kind.operation, kind.has_session) == (Operation::Delete, false)
            && (activity.profiles.get(name).is_some_and(|profile| profile.expires)
                || activity
                    .definitions
                    .iter()
                    .any(|one| one.sets_expiry && one.kind.namespace == *name))
    }

    fn of_definitions(&self) -> Vec<Suspect<'a>> {
        let activity = self.activity;
        // Jobs put dates and numbers into names.
        let mut by_name = BTreeMap::<_, Vec<&Definition>>::new();
        for one in &activity.definitions {
            let name = one.renamed_to.as_ref().filter(|_| one.is_temporary);
            let name = name
                .unwrap_or(&one.kind.namespace)
                .to_string()
                .replace(char::is_numeric, "");
            by_name.entry((name, one.kind.operation)).or_default().push(one);
        }
        let mut found = Vec::new();
        for all in by_name.into_values() {
            let spans: Vec<Span> = all.iter().map(|one| one.span).collect();
            let episodes: Vec<Span> = chains(&spans).map(Span::sum).collect();
            let runs = all.chunk_by(|a, b| a.span.gap(&b.span) <= REST_SECONDS);
            for (run, episode) in runs.zip(&episodes).filter(|(_, episode)| episode.last > activity.since) {
                if self.is_regular(&run[0].kind, episode, episodes.iter().copied()) {
                    continue;
                }
                found.extend(run.iter().filter_map(|one| {
                    let sessions = activity.kinds.get(&one.kind)?.sessions.iter();
                    let mut own = sessions.filter(|(_, spans)| spans.iter().any(|span| span.overlaps(&one.span)));
                    let writer = own.next().map_or(Writer::Without, |(session, _)| Writer::One(*session));
                    Some(Suspect {
                        role: self.role_of_definition(one)?,
                        ..Suspect::new(&one.kind, writer, vec![one.span])
                    })
                }));
            }
        }
        found
    }

    fn role_of_definition(&self, one: &Definition) -> Option<Role> {
        let (activity, name, at) = (self.activity, &one.kind.namespace, one.span.first);
        let later = &activity.definitions[activity.definitions.partition_point(|other| other.span.first < at)..];
        let is_rebuilt = |other: &Definition| {
            (other.collection, other.kind.operation) == (one.collection, Operation::CreateIndex)
                && one.indexes.iter().all(|index| other.indexes.contains(index))
        };
        let is_scratch = one.is_temporary || self.is_scratch(name, at);
        // Jobs drop what they have created, within minutes.
        let is_brief = activity
            .created(name, at)
            .is_some_and(|created| at.seconds() - created.seconds() <= 600);
        match one.kind.operation {
            Operation::Rename if is_scratch => Some(Role::Minor),
            _ if is_scratch => None,
            Operation::Drop if is_brief => Some(Role::Doubtful),
            Operation::DropIndex if later.iter().any(is_rebuilt) => None,
            Operation::Drop | Operation::DropIndex | Operation::Rename | Operation::Delete => Some(Role::Major),
            Operation::Modify => Some(Role::Doubtful),
            Operation::CreateIndex if one.sets_expiry => Some(Role::Minor),
            _ => None,
        }
    }
}

/// The episodes of each session.
pub(super) fn sessions<'a>(kind: &'a Kind, series: &Series) -> impl Iterator<Item = (u128, Suspect<'a>)> {
    series.sessions.iter().flat_map(move |(session, spans)| {
        chains(spans).map(move |parts| (*session, Suspect::new(kind, Writer::One(*session), parts.to_vec())))
    })
}

/// Changes of one collection that one statement or loop can have made.
struct Family<'a> {
    members: Vec<Suspect<'a>>,
    total: Span,
    roots: BTreeSet<&'a str>,
}

fn families(mut suspects: Vec<Suspect<'_>>) -> Vec<Family<'_>> {
    let origin = |one: &Suspect<'_>| (one.writer, one.is_paced());
    suspects.sort_by_key(|one| (origin(one), one.total.first));
    let mut families: Vec<Family<'_>> = Vec::new();
    for one in suspects {
        let mut family = Family {
            total: one.total,
            roots: roots(&one.kind.fields).collect(),
            members: vec![one],
        };
        let is_of = |earlier: &Family<'_>, family: &Family<'_>| {
            let is_unknown = |one: &Family<'_>| one.roots.is_empty() || one.roots.contains(WHOLE);
            origin(&earlier.members[0]) == origin(&family.members[0])
                && earlier.total.gap(&family.total) <= 1
                && (!earlier.roots.is_disjoint(&family.roots)
                    || (is_unknown(earlier) || is_unknown(family)) && earlier.total.overlaps(&family.total))
        };
        while let Some(back) = families
            .iter()
            .rev()
            .take(FAMILIES_OPEN)
            .position(|earlier| is_of(earlier, &family))
        {
            let mut earlier = families.remove(families.len() - 1 - back);
            earlier.total = earlier.total.join(family.total);
            earlier.members.append(&mut family.members);
            earlier.roots.append(&mut family.roots);
            family = earlier;
        }
        families.push(family);
    }
    families
}
