//! Finds the *suspects*: the actions that stand out by themselves. Pure.
//!
//! Take a script that sets `price` and `tax` in three batches. Some documents have that tax already, so the oplog shows two kinds
//! of change, with three bursts each.
//!
//! 1. The unusual bursts of one series are joined into *episodes*. Here, each kind has one episode of three batches.
//! 2. An episode is dropped if ordinary work explains it, such as a wave of requests or a rise of all traffic. Neither
//!    writes one new value into much of a collection.
//! 3. Episodes that one statement can have made are merged. Here, the two become one suspect.
//! 4. `harm` assesses each suspect.
//!
//! The suspects among drops, renames and the like come from `definitions`.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Namespace, Ts};
use headwater_protocol::incidents::Harm;

use super::bursts::{Burst, is_bulk, is_evenly_paced, is_in_id_order};
use super::harm::Assessment;
use super::precedent::{COMPARABLE_DIVISOR, Frequency, Precedents};
use super::sets::connected_sets;
use super::thresholds::{BATCH_PAUSE, MASS_CHANGE, STATEMENT_GAP};
use super::values::Part;
use crate::activity::{MarkId, Span};
use crate::kind::{Kind, are_related};
use crate::sessions::Writer;
use crate::time::PAUSE;

/// A wave of requests with fewer changes than this needs no earlier wave to be ordinary.
const SMALL_WAVE: u64 = 20;
/// A rise of traffic is visible in a series only if it would bring at least this many changes.
const VISIBLE_RISE_CHANGES: f64 = 5.0;
/// A series takes part in a general rise if its rate grows at least by this factor.
const RISE_FACTOR_MIN: f64 = 2.0;
/// A series that takes part in a general rise also grows by at least this share of the episode's factor.
const RISE_SHARE_MIN: f64 = 0.25;

/// Unusual changes with one collection and operation, which one statement or loop can have made.
#[derive(Clone)]
pub(super) struct Suspect<'a> {
    /// The kind of the first change.
    pub kind: &'a Kind,
    /// Its changes in the order of time; never empty.
    pub mark_ids: Vec<MarkId>,
    /// The changes that the sieve took out of its bursts, although they may belong to it.
    pub doubtful: Vec<MarkId>,
    pub span: Span,
    pub writers: BTreeSet<Writer>,
    /// Whether statements or bulk writes made the changes.
    pub is_bulk: bool,
    /// `None` if it starts no incident, and can only be a part of one.
    pub harm: Option<Harm>,
}

impl<'a> Precedents<'a> {
    /// The suspects among the bursts of each series, and among the changes of definitions.
    pub fn suspects(&self, bursts: &[Vec<Burst>]) -> Vec<Suspect<'a>> {
        // The changes of one statement can differ in their fields, but in nothing else of their kind.
        let mut similar_episodes = BTreeMap::<_, Vec<Suspect<'a>>>::new();
        for (series_id, bursts) in bursts.iter().enumerate() {
            let kind = &self.activity.series[series_id].kind;
            let key = (&kind.namespace, kind.operation, kind.has_session);
            similar_episodes
                .entry(key)
                .or_default()
                .extend(self.episodes(series_id, bursts));
        }

        let mut suspects = self.definition_suspects();
        for episodes in similar_episodes.into_values() {
            let statements = connected_sets(
                episodes,
                |episode| episode.span,
                PAUSE,
                |a, b| self.are_of_one_statement(a, b),
            );
            for statement in statements {
                let mark_ids = statement.iter().flat_map(|episode| episode.mark_ids.iter().copied());
                let doubtful = statement.iter().flat_map(|episode| episode.doubtful.iter().copied());
                let suspect = self.new_suspect(mark_ids.collect(), doubtful.collect());

                let harm = match self.assess(&suspect) {
                    Assessment::Harmless => continue,
                    Assessment::Minor => None,
                    Assessment::Harmful(harm) => Some(harm),
                };
                suspects.push(Suspect { harm, ..suspect });
            }
        }

        suspects.retain(|suspect| !self.is_scratch(&suspect.kind.namespace, suspect.span.first));
        suspects
    }

    /// Makes a suspect of at least one change. Its harm is not assessed yet.
    pub fn new_suspect(&self, mut mark_ids: Vec<MarkId>, doubtful: Vec<MarkId>) -> Suspect<'a> {
        mark_ids.sort_by_key(|mark_id| self.activity.mark(*mark_id).first);
        let kind = self.activity.kind(mark_ids[0]);
        let marks = self.marks(&mark_ids);
        Suspect {
            kind,
            span: self.activity.span(&mark_ids),
            writers: marks.iter().map(|mark| mark.writer).collect(),
            is_bulk: !kind.changes_documents() || is_bulk(&marks),
            harm: None,
            mark_ids,
            doubtful,
        }
    }

    /// The episodes of a series that ordinary work does not explain, as suspects that are not assessed yet.
    fn episodes(&self, series_id: usize, bursts: &[Burst]) -> Vec<Suspect<'a>> {
        let mut found = Vec::new();

        // A burst that chance can explain counts only if nothing like it has happened before.
        for burst in bursts.iter().filter(|burst| !burst.is_distinct) {
            if self.frequency(series_id, &burst.span, burst.span.begin) == Frequency::New {
                found.push(self.new_suspect(burst.mark_ids.clone(), Vec::new()));
            }
        }

        for batches in self.join_batches(series_id, bursts) {
            let mark_ids = batches.iter().flat_map(|burst| burst.mark_ids.iter().copied());
            let doubtful = batches.iter().flat_map(|burst| burst.doubtful.iter().copied());
            let episode = self.new_suspect(mark_ids.collect(), doubtful.collect());
            let marks = self.marks(&episode.mark_ids);

            let is_ordinary = || {
                let is_rush = || self.is_wave(series_id, &episode) || self.is_general_rise(series_id, &episode);
                self.is_traffic(series_id, &marks) || (is_rush() && !self.is_flood(series_id, &marks))
            };
            if batches[0].is_of_script || !is_ordinary() {
                found.push(episode);
            }
        }
        found
    }

    /// Groups the distinct bursts of a series: each group has an unusual burst, and the further batches of the same work.
    fn join_batches<'b>(&self, series_id: usize, bursts: &'b [Burst]) -> Vec<Vec<&'b Burst>> {
        let mut groups: Vec<Vec<&Burst>> = Vec::new();
        for burst in bursts.iter().filter(|burst| burst.is_distinct) {
            if let Some(batches) = groups.last_mut()
                && self.is_next_batch(series_id, batches, burst)
            {
                batches.push(burst);
            } else if self.starts_episode(series_id, burst) {
                groups.push(vec![burst]);
            }
        }
        groups
    }

    /// Whether `burst` continues the work of `batches`. It is compared with the history before the first of them, since they
    /// would make it look usual.
    fn is_next_batch(&self, series_id: usize, batches: &[&Burst], burst: &Burst) -> bool {
        let last = &batches[batches.len() - 1].span;
        last.gap(&burst.span) <= BATCH_PAUSE
            && self.activity.is_uncut(last.first, burst.span.first)
            && self.frequency(series_id, &burst.span, batches[0].span.begin) != Frequency::Usual
    }

    /// Whether a burst is the first work of a script in its series, or is unusual for its size.
    fn starts_episode(&self, series_id: usize, burst: &Burst) -> bool {
        if burst.is_of_script && !self.is_job(series_id, burst) {
            return true;
        }
        if self.is_flood(series_id, &self.marks(&burst.mark_ids)) && !self.has_flooded_before(series_id, burst) {
            return true;
        }
        let is_usual = self.frequency(series_id, &burst.span, burst.span.begin) == Frequency::Usual;
        !is_usual && !self.recurs_throughout(series_id, &burst.span)
    }

    /// Whether an earlier value has reached about as many documents as that of a burst. A job writes a new one with each run.
    fn has_flooded_before(&self, series_id: usize, burst: &Burst) -> bool {
        let past = self.marks_before(series_id, burst.span.begin);
        let own = self.marks(&burst.mark_ids);
        Part::each().filter(|part| part.majority(&own).is_some()).any(|part| {
            let mut runs = past.chunk_by(|a, b| part.of(a) == part.of(b) && b.begin - a.end <= PAUSE);
            runs.any(|run| COMPARABLE_DIVISOR * Span::of(run.iter().copied()).count >= burst.span.count)
        })
    }

    /// Whether the script that made a burst is a regular job: a script has made a mass change in the same series before.
    fn is_job(&self, series_id: usize, burst: &Burst) -> bool {
        let past = self.marks_before(series_id, burst.span.begin).iter().copied();
        let mut counts = BTreeMap::<Writer, u64>::new();
        for mark in past.filter(|mark| self.is_single_purpose(mark.writer, mark.end)) {
            let count = counts.entry(mark.writer).or_default();
            *count += u64::from(mark.count);
            if *count >= MASS_CHANGE {
                return true;
            }
        }
        false
    }

    /// Whether an episode is a chance wave of independent requests: it is small, or the series has had similar peaks before.
    fn is_wave(&self, series_id: usize, episode: &Suspect<'_>) -> bool {
        let marks = self.marks(&episode.mark_ids);
        if episode.is_bulk || is_in_id_order(&marks) {
            return false;
        }

        let span = &episode.span;
        let is_usual_kind = self.frequency_of_kind(series_id, span.begin) == Frequency::Usual;
        let is_small_wave = span.count < SMALL_WAVE && (is_usual_kind || !is_evenly_paced(&marks));
        is_small_wave || !self.is_surprising(series_id, span)
    }

    /// Whether most other traffic rose in the same time, as in a sale.
    fn is_general_rise(&self, series_id: usize, episode: &Suspect<'_>) -> bool {
        let span = &episode.span;
        if episode.is_bulk || self.marks_before(series_id, span.begin).is_empty() {
            return false;
        }

        let rise = |series_id: usize, expected: f64| self.count_during(series_id, span) as f64 / expected;
        let own_rise = rise(series_id, self.expected_traffic(series_id, span));
        let mut risen = 0;
        let mut steady = 0;
        for other in (0..self.activity.series.len()).filter(|other| *other != series_id) {
            let expected = self.expected_traffic(other, span);
            let count_at_same_rise = expected * own_rise;
            if count_at_same_rise < VISIBLE_RISE_CHANGES
                || self.frequency_of_kind(other, span.begin) != Frequency::Usual
            {
                continue;
            }
            if rise(other, expected) >= (own_rise * RISE_SHARE_MIN).max(RISE_FACTOR_MIN) {
                risen += 1;
            } else {
                steady += 1;
            }
        }

        // One other series is not enough: the same script may write to it.
        risen >= 2 && risen > steady
    }

    /// Whether one statement can have made two episodes of different kinds. That happens because the oplog leaves out the fields
    /// that had their new value already.
    fn are_of_one_statement(&self, first: &Suspect<'_>, second: &Suspect<'_>) -> bool {
        let includes = |all: &Kind, some: &Kind| {
            some.fields
                .split(',')
                .all(|path| all.fields.split(',').any(|own| own == path))
        };
        let are_nested = includes(first.kind, second.kind) || includes(second.kind, first.kind);

        // During a slow loop, an unrelated edit can come in between, and look related because it writes the same date field.
        let is_quick = |suspect: &Suspect<'_>| suspect.is_bulk || suspect.span.duration() <= STATEMENT_GAP;
        let are_quick = is_quick(first) && is_quick(second);

        first.kind != second.kind
            && (are_nested || are_quick)
            && first.span.gap(&second.span) <= STATEMENT_GAP
            && self.activity.is_uncut(first.span.first, second.span.first)
            && !first.writers.is_disjoint(&second.writers)
            && are_related(&first.kind.fields, &second.kind.fields)
    }

    /// Whether a job made a collection for its own use, judging by its name.
    pub fn is_scratch(&self, name: &Namespace, at: Ts) -> bool {
        let text = name.coll.to_lowercase();
        let mut words = text.split(|c: char| !c.is_alphabetic());
        words.any(|word| word.starts_with("tmp") || ["temp", "temporary", "scratch", "staging"].contains(&word))
            && self.activity.created(name, at).is_some()
    }
}
