//! Puts suspects that belong together into one group. Pure.
//!
//! Joining too much takes back good writes, and joining too little needs a second command. So a common time is enough only for
//! statements, and inserts never begin a group that destroys data: what came before an accident is its victim.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::Ts;
use headwater_protocol::past::Operation;

use super::id::Writer;
use super::ordinary::Background;
use super::series::{REST_SECONDS, Span};
use super::suspects::{EXPIRY_SECONDS, MASS, Role, Suspect, are_related, sessions};
use crate::bursts::PAUSE_SECONDS;
use crate::dropped_databases::DroppedDatabase;
use crate::runs::RunId;

/// A suspect is compared with so many before it. The drops of thousands of collections still form a chain.
const NEIGHBOURS: usize = 300;

/// The suspects of one incident, each with one part.
pub(super) struct Group<'a> {
    pub members: Vec<Suspect<'a>>,
    /// The runs that took back any of it.
    pub runs: Vec<RunId>,
}

impl Group<'_> {
    pub fn total(&self) -> Span {
        Span::sum(self.members.iter().map(|one| &one.total))
    }

    pub fn role(&self) -> Role {
        self.members.iter().map(|one| one.role).max().unwrap_or(Role::Minor)
    }
}

impl<'a> Background<'a> {
    /// The groups within the search.
    pub fn groups(&self, suspects: Vec<Suspect<'a>>) -> Vec<Group<'a>> {
        // What a run has taken back is apart from what it has not.
        let mut by_runs = BTreeMap::<Vec<RunId>, Vec<Suspect<'a>>>::new();
        for one in &suspects {
            for part in one.parts.iter().filter(|part| part.first > self.activity.since) {
                let runs = self.activity.reverted_by(one.kind, part);
                let seconds: u32 = one.parts.iter().map(Span::duration).sum();
                by_runs.entry(runs).or_default().push(Suspect {
                    usual: one.usual * f64::from(part.duration()) / f64::from(seconds),
                    role: one.role,
                    value: one.value,
                    is_of_pool: one.is_of_pool,
                    ..Suspect::new(one.kind, one.writer, vec![*part])
                });
            }
        }
        let mut groups = Vec::new();
        for (runs, suspects) in by_runs {
            let leads = |one: &Suspect<'_>| one.role >= Role::Doubtful && one.kind.operation != Operation::Insert;
            let (leading, mut others): (Vec<_>, Vec<_>) = suspects.into_iter().partition(leads);
            let mut found = self.linked(leading);
            for members in &mut found {
                self.complete(members, &mut others);
            }
            others.retain(|one| one.role > Role::Minor);
            found.extend(self.linked(others));
            groups.extend(found.into_iter().map(|members| Group {
                members,
                runs: runs.clone(),
            }));
        }
        groups
    }

    fn linked(&self, mut suspects: Vec<Suspect<'a>>) -> Vec<Vec<Suspect<'a>>> {
        suspects.sort_by_key(|one| one.total.first);
        let (mut parents, mut recent) = (Vec::from_iter(0..suspects.len()), Vec::<usize>::new());
        for (number, one) in suspects.iter().enumerate() {
            recent.retain(|earlier| suspects[*earlier].total.gap(&one.total) <= EXPIRY_SECONDS);
            for earlier in recent.iter().rev().take(NEIGHBOURS) {
                if root(&mut parents, *earlier) != root(&mut parents, number)
                    && self.are_linked(&suspects[*earlier], one)
                {
                    unite(&mut parents, *earlier, number);
                }
            }
            recent.push(number);
        }
        // A new job strikes at equal intervals.
        let mut strikes = BTreeMap::<_, BTreeMap<usize, u32>>::new();
        for (number, one) in suspects.iter().enumerate() {
            let times = strikes.entry(one.kind).or_default();
            times
                .entry(root(&mut parents, number))
                .or_insert(one.total.first.seconds());
        }
        for times in strikes.into_values() {
            for three in Vec::from_iter(times).windows(3) {
                let [one, other] = [0, 1].map(|n| three[n].1.abs_diff(three[n + 1].1));
                if one.abs_diff(other) <= PAUSE_SECONDS {
                    three
                        .iter()
                        .for_each(|(number, _)| unite(&mut parents, three[0].0, *number));
                }
            }
        }
        let mut groups = BTreeMap::<usize, Vec<Suspect<'a>>>::new();
        for (number, one) in suspects.into_iter().enumerate() {
            groups.entry(root(&mut parents, number)).or_default().push(one);
        }
        groups.into_values().collect()
    }

    fn are_linked(&self, earlier: &Suspect<'a>, later: &Suspect<'a>) -> bool {
        let (a, b, gap) = (earlier.kind, later.kind, earlier.total.gap(&later.total));
        let is_same_collection = a.namespace == b.namespace;
        if (earlier.role == Role::Unclear) != (later.role == Role::Unclear) {
            return false;
        }
        let database = self.dropped_database(earlier);
        if self.causes_expiry(earlier, later) || database.is_some() && database == self.dropped_database(later) {
            return true;
        }
        let is_same_session = matches!(earlier.writer, Writer::One(_)) && earlier.writer == later.writer;
        let is_same_work = is_same_collection
            && (a.operation, a.has_session) == (b.operation, b.has_session)
            && are_related(&a.fields, &b.fields);
        if is_same_session || is_same_work {
            return gap <= REST_SECONDS;
        }
        let is_statement = |one: &Suspect<'_>| match one.kind.operation {
            Operation::Modify => false,
            Operation::Update if one.kind.has_session => false,
            Operation::Delete if !one.kind.has_session => true,
            _ => !one.is_paced(),
        };
        // The drop of a new collection is a job's, unless the others are as new.
        let created = |one: &Suspect<'_>| self.activity.created(&one.kind.namespace, one.total.first);
        let are_as_new = || {
            let both = created(earlier).zip(created(later));
            both.is_some_and(|(one, other)| one.seconds().abs_diff(other.seconds()) <= PAUSE_SECONDS)
        };
        let is_of_database = |one: &Suspect<'_>| self.dropped_database(one).is_some();
        let is_certain = |one: &Suspect<'_>| one.role != Role::Doubtful || is_of_database(one);
        gap <= PAUSE_SECONDS
            && is_statement(earlier)
            && is_statement(later)
            && (earlier.role == later.role
                || is_same_collection
                || is_certain(earlier) && is_certain(later)
                || are_as_new())
    }

    /// The end of the `dropDatabase` that made a drop.
    pub fn dropped_database(&self, one: &Suspect<'_>) -> Option<Ts> {
        let mut all = self.activity.actions.dropped_databases.iter();
        let has_it = |db: &&DroppedDatabase| {
            one.kind.operation == Operation::Drop
                && db.db == one.kind.namespace.db
                && (db.since..=db.last).contains(&one.total.first)
        };
        all.find(has_it).map(|db| db.last)
    }

    /// Whether a new rule or wrong dates can have made the server delete documents.
    fn causes_expiry(&self, cause: &Suspect<'_>, deletions: &Suspect<'_>) -> bool {
        let definitions = &self.activity.definitions;
        cause.kind.namespace == deletions.kind.namespace
            && cause.total.first < deletions.total.first
            && cause.total.gap(&deletions.total) <= EXPIRY_SECONDS
            && match cause.kind.operation {
                Operation::Update => true,
                Operation::Modify | Operation::CreateIndex => definitions
                    .iter()
                    .any(|one| one.sets_expiry && one.span.first == cause.total.first),
                _ => false,
            }
            && self.expires(deletions.kind)
    }

    /// Adds the changes that do not stand out by themselves.
    fn complete(&self, members: &mut Vec<Suspect<'a>>, others: &mut Vec<Suspect<'a>>) {
        let (leading, time) = (members.clone(), Span::sum(members.iter().map(|one| &one.total)));
        let mut by_name = BTreeMap::<_, Vec<&Suspect<'a>>>::new();
        for one in &leading {
            by_name.entry(&one.kind.namespace).or_default().push(one);
        }
        let drops = leading.iter().filter(|one| one.kind.operation == Operation::Drop);
        let drops: BTreeSet<Ts> = drops.map(|one| one.total.first).collect();
        others.retain(|other| {
            let mut own = by_name.get(&other.kind.namespace).into_iter().flatten();
            let joined = match other.kind.operation {
                Operation::Rename => drops.contains(&other.total.first).then(|| other.clone()),
                Operation::Insert if other.role != Role::Unclear => self.inserts(other, own.copied(), &time),
                _ => {
                    let is_of = |one: &&Suspect<'a>| {
                        self.causes_expiry(one, other)
                            || !other.is_of_documents() && self.causes_expiry(other, one)
                            || is_remainder(other, one)
                    };
                    own.any(is_of).then(|| other.clone())
                }
            };
            members.extend(joined.clone());
            joined.is_none()
        });
        let scripts = leading.iter().filter_map(|one| match one.writer {
            Writer::One(session) if one.is_of_documents() => Some(session),
            _ => None,
        });
        for session in BTreeSet::from_iter(scripts) {
            self.add_work_of(session, members);
        }
        others.retain(|other| !members.iter().any(|one| is_same(one, other)));
        by_name.values().for_each(|own| self.add_common_paths(own, members));
    }

    /// Inserts that refill what an incident has emptied, or alternate with its changes.
    fn inserts<'s>(
        &self,
        inserts: &Suspect<'a>,
        leading: impl Iterator<Item = &'s Suspect<'a>>,
        time: &Span,
    ) -> Option<Suspect<'a>>
    where
        'a: 's,
    {
        let leading: Vec<_> = leading
            .filter(|one| one.is_of_documents() || one.kind.operation == Operation::Drop)
            .collect();
        let (own, span) = (Span::sum(leading.iter().map(|one| &one.total)), inserts.total);
        let has = |operation| leading.iter().any(|one| one.kind.operation == operation);
        let is_upsert = leading
            .iter()
            .any(|one| (one.kind.operation, one.writer) == (Operation::Update, inserts.writer))
            && [(span.first, own.first), (span.last, own.last)]
                .iter()
                .all(|(a, b)| a.seconds().abs_diff(b.seconds()) <= 1)
            && span.last > own.first
            && self.activity.documents(&inserts.kind.namespace, span.first) > 0;
        let is_emptied = has(Operation::Delete) || has(Operation::Drop);
        let is_between = span.overlaps(&own) && span.count >= 3 && is_emptied;
        let is_joined = match span.first > own.first {
            _ if is_upsert && span.count >= 2 => return Some(inserts.clone()),
            true if is_between => span.last.seconds() <= time.last.seconds() + PAUSE_SECONDS,
            true => is_emptied && span.count >= MASS && span.gap(&own) <= PAUSE_SECONDS,
            false => is_between && span.last <= own.last,
        };
        is_joined.then(|| from(inserts, own.first))
    }

    /// Adds what else a script did while it ran.
    fn add_work_of(&self, session: u128, members: &mut Vec<Suspect<'a>>) {
        let own = members.iter().filter(|one| one.writer == Writer::One(session));
        let (time, names) = (
            Span::sum(own.clone().map(|one| &one.total)),
            BTreeSet::from_iter(own.map(|one| &one.kind.namespace)),
        );
        let kinds = self
            .activity
            .kinds
            .iter()
            .filter(|(_, series)| series.sessions.contains_key(&session));
        for (_, one) in kinds
            .flat_map(|(kind, series)| sessions(kind, series))
            .filter(|(id, _)| *id == session)
        {
            let (is_same_collection, span) = (names.contains(&one.kind.namespace), one.total);
            if !one.is_of_documents()
                || span.first <= self.activity.since
                || members.iter().any(|other| is_same(other, &one))
            {
                continue;
            }
            // A document whose shard key changes may move in a transaction, as the first or the last of all.
            if is_same_collection
                && span.is_in_transactions
                && span.gap(&time) <= 1
                && one.kind.operation != Operation::Update
            {
                members.push(one);
            } else if span.overlaps(&time)
                && (is_same_collection || span.count >= 3 || span.is_in_transactions)
                && span.last.seconds() <= time.last.seconds() + PAUSE_SECONDS
                && (span.first >= time.first || span.count >= 3 && span.is_paced(true) || span.last <= time.last)
            {
                members.push(from(&one, time.first));
            }
        }
    }

    /// A statement on several fields changes only one of them in some documents, and customers may change that one too.
    fn add_common_paths(&self, leading: &[&Suspect<'a>], members: &mut Vec<Suspect<'a>>) {
        let is_statement =
            |one: &&&Suspect<'a>| (one.kind.operation, one.writer) == (Operation::Update, Writer::Without);
        let updates: Vec<_> = leading.iter().filter(is_statement).collect();
        let kinds = BTreeSet::from_iter(updates.iter().map(|one| one.kind));
        let paths = BTreeSet::from_iter(kinds.iter().flat_map(|kind| kind.fields.split(',')));
        let time = Span::sum(updates.iter().map(|one| &one.total));
        let Some(first) = kinds.first().filter(|_| kinds.len() > 1 && !time.is_paced(false)) else {
            return;
        };
        for (kind, series) in self.activity.kinds_of(&first.namespace) {
            let during = Span::sum(series.seconds.iter().filter(|span| span.overlaps(&time)));
            if (kind.operation, kind.has_session) == (Operation::Update, false)
                && during.count > 0
                && kind.fields.split(',').all(|path| paths.contains(path))
                && !members.iter().any(|one| one.kind == kind)
            {
                let (first, last) = (during.first.max(time.first), during.last.min(time.last));
                members.push(Suspect {
                    usual: 1.0,
                    is_estimate: true,
                    ..Suspect::new(kind, Writer::Without, vec![Span { first, last, ..during }])
                });
            }
        }
    }
}

/// Whether a few changes are those of one more session of a script.
fn is_remainder(few: &Suspect<'_>, many: &Suspect<'_>) -> bool {
    let is_worker = matches!((few.writer, many.writer), (Writer::One(_), Writer::One(_))) && few.kind == many.kind;
    few.role == Role::Minor && is_worker && few.total.overlaps(&many.total)
}

fn is_same(one: &Suspect<'_>, other: &Suspect<'_>) -> bool {
    one.kind == other.kind && [other.writer, Writer::Any].contains(&one.writer) && one.total.overlaps(&other.total)
}

/// A suspect without its changes before a position.
fn from<'a>(suspect: &Suspect<'a>, first: Ts) -> Suspect<'a> {
    let mut rest = suspect.clone();
    rest.is_estimate = rest.total.first < first;
    rest.total.first = rest.total.first.max(first);
    rest
}

fn root(parents: &mut [usize], mut number: usize) -> usize {
    while parents[number] != number {
        parents[number] = parents[parents[number]];
        number = parents[number];
    }
    number
}

/// The earliest suspect of a group is its root.
fn unite(parents: &mut [usize], one: usize, other: usize) {
    let (one, other) = (root(parents, one), root(parents, other));
    parents[one.max(other)] = one.min(other);
}
