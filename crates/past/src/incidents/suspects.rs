//! Finds the actions that stand out by themselves, and weighs them. Pure.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Namespace, Ts};
use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Operation;

use super::MASS;
use super::bursts::{BULK_GAP, Burst, is_bulk, is_even, is_sweep};
use super::groups::MARGIN;
use super::precedent::{Frequency, Precedents};
use super::sets::connected;
use crate::activity::{Mark, MarkId, Millis, PAUSE, Series, Span, documents, millis};
use crate::change_set::Writer;
use crate::kind::{Kind, WHOLE, are_related};

/// Scripts rest for up to this long between batches, and jobs run at most every minute.
pub(super) const REST: Millis = 30_000;
/// A change is wide if it reaches at least 1/N of its collection.
const SHARE: u64 = 20;
/// A change that is not wide is small if it has fewer documents than this.
pub(super) const MANY: u64 = 100;
/// A person applies an ordinary action to up to so many documents at once: one page of a list.
const PAGE: u64 = 50;
/// A person needs at least this long for each change.
const BY_HAND: Millis = 2000;
/// The changes of one statement are at most this far apart, whatever their paths.
pub(crate) const STATEMENT_GAP: Millis = 250;
/// A worker begins on the documents of its queue within this time.
const MOMENTS: Millis = 10_000;

/// Unusual changes with one collection and operation, which one statement or loop can have made.
#[derive(Clone)]
pub(super) struct Suspect<'a> {
    /// The kind of the first change.
    pub kind: &'a Kind,
    pub mark_ids: Vec<MarkId>,
    pub doubtful: Vec<MarkId>,
    pub span: Span,
    pub writers: BTreeSet<Writer>,
    /// Whether statements or bulk writes made the changes.
    pub is_bulk: bool,
    /// The second in which the newest of their documents was inserted, if the history shows that; else 0.
    pub youngest: u32,
    /// `None` if they are too few for an incident of their own.
    pub harm: Option<Harm>,
}

impl<'a> Precedents<'a> {
    /// The suspects among the bursts of each series, and among the changes of definitions.
    pub fn suspects(&self, bursts: &[Vec<Burst>]) -> Vec<Suspect<'a>> {
        let mut by_origin = BTreeMap::<_, Vec<Suspect<'a>>>::new();
        for (series, bursts) in bursts.iter().enumerate() {
            let kind = &self.activity.series[series].kind;
            let origin = (&kind.namespace, kind.operation, kind.has_session);
            by_origin
                .entry(origin)
                .or_default()
                .extend(self.episodes(series, bursts));
        }

        let mut suspects = self.definition_suspects();
        for episodes in by_origin.into_values() {
            for family in connected(
                episodes,
                |episode| episode.span,
                PAUSE,
                |a, b| self.are_of_one_statement(a, b),
            ) {
                let mark_ids = family.iter().flat_map(|episode| episode.mark_ids.iter().copied());
                let doubtful = family.iter().flat_map(|episode| episode.doubtful.iter().copied());
                suspects.extend(self.with_harm(self.suspect(mark_ids.collect(), doubtful.collect())));
            }
        }
        suspects.retain(|suspect| !self.is_scratch(&suspect.kind.namespace, suspect.span.first));
        suspects
    }

    fn suspect(&self, mut mark_ids: Vec<MarkId>, doubtful: Vec<MarkId>) -> Suspect<'a> {
        mark_ids.sort_by_key(|mark_id| self.activity.mark(*mark_id).first);
        let kind = self.activity.kind(mark_ids[0]);
        let marks = self.marks(&mark_ids);
        Suspect {
            kind,
            span: self.activity.span(&mark_ids),
            writers: marks.iter().map(|mark| mark.writer).collect(),
            is_bulk: !kind.is_of_data() || is_bulk(&marks),
            youngest: marks.iter().map(|mark| mark.born).max().unwrap_or_default(),
            harm: None,
            mark_ids,
            doubtful,
        }
    }

    /// The bursts of a series that are not usual, each with the further batches of the same work.
    fn episodes(&self, series: usize, bursts: &[Burst]) -> Vec<Suspect<'a>> {
        let mut episodes: Vec<Vec<&Burst>> = Vec::new();
        let mut found = Vec::new();
        for burst in bursts {
            let is_unusual = |before| self.frequency(series, &burst.span, before) != Frequency::Usual;
            if !burst.is_distinct {
                if self.frequency(series, &burst.span, burst.span.begin) == Frequency::New {
                    found.push(self.suspect(burst.mark_ids.clone(), Vec::new()));
                }
                continue;
            }

            let is_next_batch = |batches: &&mut Vec<&Burst>| {
                let last = &batches[batches.len() - 1].span;
                last.gap(&burst.span) <= REST
                    && self.activity.is_uncut(last.first, burst.span.first)
                    && is_unusual(batches[0].span.begin)
            };
            if let Some(batches) = episodes.last_mut().filter(is_next_batch) {
                batches.push(burst);
            } else if burst.is_of_script && !self.is_job(series, burst)
                || is_unusual(burst.span.begin) && !self.recurs_throughout(series, &burst.span)
            {
                episodes.push(vec![burst]);
            }
        }

        for batches in episodes {
            let mark_ids = batches.iter().flat_map(|burst| burst.mark_ids.iter().copied());
            let doubtful = batches.iter().flat_map(|burst| burst.doubtful.iter().copied());
            let episode = self.suspect(mark_ids.collect(), doubtful.collect());
            let marks = self.marks(&episode.mark_ids);

            let is_ordinary =
                || self.is_wave(series, &episode) || self.is_traffic(series, &marks) || self.is_rush(series, &episode);
            if batches[0].is_of_script || !is_ordinary() {
                found.push(episode);
            }
        }
        found
    }

    /// Whether other scripts have made many changes of a series before.
    fn is_job(&self, series: usize, burst: &Burst) -> bool {
        let past = self.past(series, burst.span.begin).iter().copied();
        let mut counts = BTreeMap::<Writer, u64>::new();
        for mark in past.filter(|mark| self.is_dedicated(mark.writer, mark.end)) {
            let count = counts.entry(mark.writer).or_default();
            *count += u64::from(mark.count);
            if *count >= MASS {
                return true;
            }
        }
        false
    }

    /// Whether independent requests explain changes. They come unevenly and in waves, so one earlier wave explains another.
    fn is_wave(&self, series: usize, episode: &Suspect<'_>) -> bool {
        let marks = self.marks(&episode.mark_ids);
        if episode.is_bulk || is_sweep(&marks) {
            return false;
        }

        let span = &episode.span;
        let is_usual = self.frequency_of_kind(series, span.begin) == Frequency::Usual;
        let is_small_wave = span.count < 2 * MASS && (is_usual || !is_even(&marks));
        is_small_wave || !self.is_surprising(series, span)
    }

    /// Whether most other traffic rose in the same time, as in a sale.
    fn is_rush(&self, series: usize, episode: &Suspect<'_>) -> bool {
        let span = &episode.span;
        if episode.is_bulk || self.past(series, span.begin).is_empty() {
            return false;
        }

        let rise = |series: usize, expected: f64| self.count_during(series, span) as f64 / expected;
        let own_rise = rise(series, self.expected(series, span));
        let mut risen = 0;
        let mut steady = 0;
        for other in (0..self.activity.series.len()).filter(|other| *other != series) {
            let expected = self.expected(other, span);
            // The same rise would not show in a kind that is much rarer.
            if expected * own_rise < MASS as f64 / 2.0 || self.frequency_of_kind(other, span.begin) != Frequency::Usual
            {
                continue;
            }
            if rise(other, expected) >= (own_rise / 4.0).max(2.0) {
                risen += 1;
            } else {
                steady += 1;
            }
        }
        risen > steady.max(1)
    }

    /// The oplog leaves out the fields that had their new value already, so one statement makes changes of several kinds.
    fn are_of_one_statement(&self, first: &Suspect<'_>, second: &Suspect<'_>) -> bool {
        let includes = |all: &Kind, some: &Kind| {
            some.fields
                .split(',')
                .all(|path| all.fields.split(',').any(|own| own == path))
        };
        let are_nested = includes(first.kind, second.kind) || includes(second.kind, first.kind);

        // During a slow loop, an unrelated edit can come in between, and look related because it writes the same date field.
        let is_quick = |suspect: &Suspect<'_>| suspect.is_bulk || suspect.span.duration() <= STATEMENT_GAP;
        let are_repeated = first.span.count.min(second.span.count) >= MASS / 2;

        first.kind != second.kind
            && (are_nested || are_repeated || is_quick(first) && is_quick(second))
            && first.span.gap(&second.span) <= STATEMENT_GAP
            && self.activity.is_uncut(first.span.first, second.span.first)
            && !first.writers.is_disjoint(&second.writers)
            && are_related(&first.kind.fields, &second.kind.fields)
    }

    /// Gives a suspect its harm; `None` if it is no suspect after all.
    fn with_harm(&self, suspect: Suspect<'a>) -> Option<Suspect<'a>> {
        let marks = self.marks(&suspect.mark_ids);
        let changed = documents(marks.iter().copied());
        if changed < 2 || is_queue(&self.activity.series[suspect.mark_ids[0].series], &marks) {
            return None;
        }

        let size = self.activity.size(&suspect.kind.namespace, suspect.span.first);
        let is_wide = changed * SHARE >= size;
        let is_slow = suspect.span.duration() >= BY_HAND * changed as Millis && changed < MANY;
        let is_new_session = |writer: &Writer| self.is_new_session(*writer, suspect.span.begin - MARGIN);
        let is_of_script = suspect.writers.len() == 1 && suspect.writers.iter().all(is_new_session);
        let is_by_hand = !suspect.is_bulk && (is_slow || !is_of_script && !is_sweep(&marks) && !is_even(&marks));
        let is_one_page = changed <= PAGE && (suspect.span.duration() <= PAUSE || changed < 2 * MASS);

        let harm = if suspect.kind.operation == Operation::Insert {
            if changed < MASS {
                return None;
            }
            // Filling a new collection harms nothing.
            (size > 0).then_some(Harm::Addition)
        } else if changed < MASS {
            let is_purge = suspect.kind.operation == Operation::Delete && changed >= MASS / 2 && !is_by_hand;
            if !(suspect.is_bulk || is_purge) || !is_wide {
                return None;
            }
            (size > 0 && 2 * changed >= size).then_some(Harm::Destruction)
        } else if !is_wide && marks.iter().all(|mark| mark.only_adds) {
            Some(Harm::Addition)
        } else if is_by_hand || (is_one_page && self.is_more_of_the_same(&suspect)) || (!is_wide && changed < MANY) {
            Some(Harm::Small)
        } else {
            Some(Harm::Destruction)
        };
        Some(Suspect { harm, ..suspect })
    }

    /// Whether updates write what most earlier ones of their kind did, as in marking messages as read.
    fn is_more_of_the_same(&self, suspect: &Suspect<'_>) -> bool {
        let marks = self.marks(&suspect.mark_ids);
        let past = self.past(suspect.mark_ids[0].series, suspect.span.begin);

        let mut common = Vec::from_iter(marks[0].traits.into_iter().enumerate());
        common.retain(|(field, value)| *value != 0 && marks.iter().all(|mark| mark.traits[*field] == *value));
        let alike = past
            .iter()
            .filter(|mark| common.iter().all(|(field, value)| mark.traits[*field] == *value));
        suspect.kind.fields != WHOLE && !common.is_empty() && 2 * alike.count() > past.len().max(MASS as usize / 2)
    }

    /// Whether a job made a collection for its own use, judging by its name.
    pub fn is_scratch(&self, name: &Namespace, at: Ts) -> bool {
        let text = name.coll.to_lowercase();
        let mut words = text.split(|c: char| !c.is_alphabetic());
        words.any(|word| word.starts_with("tmp") || ["temp", "temporary", "scratch", "staging"].contains(&word))
            && self.activity.created(name, at).is_some()
    }

    /// The changes that take away a collection, an index, a view or an account, unless a job makes them.
    fn definition_suspects(&self) -> Vec<Suspect<'a>> {
        let activity = self.activity;
        let mut by_name = BTreeMap::<_, Vec<MarkId>>::new();
        for (number, series) in activity.series.iter().enumerate() {
            if !series.kind.is_of_data() {
                // Jobs put dates and numbers into names.
                let name = series.kind.namespace.to_string().replace(char::is_numeric, "");
                let mark_ids = by_name.entry((name, series.kind.operation)).or_default();
                mark_ids.extend(activity.of_clients(number, 0..series.marks.len()));
            }
        }

        let time = |mark_id: &MarkId| activity.mark(*mark_id).begin;
        let mut found = Vec::new();
        for mut mark_ids in by_name.into_values() {
            mark_ids.sort_by_key(time);
            let mut earlier = Vec::new();
            for episode in mark_ids.chunk_by(|a, b| time(b) - time(a) <= REST) {
                let begin = time(&episode[0]);
                let is_steady =
                    time(&episode[episode.len() - 1]) - begin > (begin - millis(activity.begin)).max(10 * REST);
                if !is_steady && Frequency::of(begin, earlier.iter().copied()) != Frequency::Usual {
                    let harmful = episode.iter().filter(|mark_id| self.takes_away(**mark_id));
                    found.extend(harmful.map(|mark_id| Suspect {
                        harm: Some(Harm::Destruction),
                        ..self.suspect(vec![*mark_id], Vec::new())
                    }));
                }
                if activity.reverted_by(episode[0]).is_empty() {
                    earlier.push(begin);
                }
            }
        }
        found.retain(|suspect| suspect.span.first > activity.since);
        found
    }

    fn takes_away(&self, mark_id: MarkId) -> bool {
        let activity = self.activity;
        let kind = activity.kind(mark_id);
        let Some(definition) = activity.definition(mark_id) else {
            return kind.operation == Operation::Delete;
        };

        let rebuilds = |creation: MarkId| {
            activity.mark(creation).first > activity.mark(mark_id).first
                && activity.mark(creation).cause == activity.mark(mark_id).cause
                && activity.definition(creation).is_some_and(|created| {
                    created.collection == definition.collection
                        && definition.indexes.iter().all(|index| created.indexes.contains(index))
                })
        };
        match kind.operation {
            Operation::DropIndex => !activity
                .mark_ids_of(&kind.namespace, Operation::CreateIndex)
                .any(rebuilds),
            Operation::Drop | Operation::Rename | Operation::Modify => !definition.is_temporary,
            _ => false,
        }
    }
}

/// Whether the changes are those of a queue's worker: it took documents one by one, soon after they were inserted. Together with
/// those inserts, such changes lose no data.
pub(crate) fn is_queue(series: &Series, marks: &[&Mark]) -> bool {
    let span = Span::of(marks.iter().copied());
    let wait = match series.kind.operation {
        // A worker that has deleted before can be behind with its work.
        Operation::Delete if series.marks[0].first < span.first => 2 * REST,
        Operation::Delete | Operation::Update => MOMENTS,
        _ => return false,
    };
    let is_new = |mark: &&Mark| Millis::from(mark.born) * 1000 + wait >= span.begin;
    let new = Span::of(marks.iter().copied().filter(is_new));

    // A worker without a session deletes like a slow statement, but waits for each reply. Waits between updates say nothing: a
    // busy server has them within one `updateMany`.
    let waits = marks
        .windows(2)
        .filter(|pair| pair[1].begin - pair[0].end > BULK_GAP)
        .count() as u64;
    let awaits_replies = series.kind.operation == Operation::Delete && waits >= MASS.max(span.count / 2);
    let is_one_by_one = !is_bulk(marks) || awaits_replies;
    10 * new.count >= 9 * span.count && is_one_by_one
}
