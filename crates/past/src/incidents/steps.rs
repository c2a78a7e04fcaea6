//! Finds what else a loop writes with each of its steps, such as versions, counters or children. Pure.
//!
//! The *steps* are the commands of a suspect that is a loop. For each other kind of change, a [`Pairing`] tries to give every
//! step a nearby command as its *partner*. It repeats that in [`Round`]s, since a step can have several.

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::past::Operation;

use super::MASS;
use super::bursts::is_one_spurt;
use super::groups::{MARGIN, Members};
use super::precedent::{Frequency, Precedents};
use super::suspects::{STATEMENT_GAP, Suspect};
use crate::activity::{MarkId, MarkIds, Millis, Span};
use crate::change_set::Writer;

/// Changes are in step with a loop if they are this many times closer to its steps than chance would put them.
const IN_STEP: Millis = 6;
/// A step gets at most this many partners of one kind.
const ROUNDS: usize = 8;

/// The changes of one command.
struct Command<'a> {
    mark_ids: &'a [MarkId],
    span: Span,
    writer: Writer,
}

/// What a command has in common with its step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tie {
    Reference,
    Session,
    Time,
}

/// One further command for nearly every step, all on the same side of it.
struct Round {
    is_before: bool,
    /// The number of each command, by that of its step.
    partners: BTreeMap<usize, usize>,
    /// The median time between the two.
    distance: Millis,
}

/// The steps of a loop, and the commands of another kind in its seconds.
struct Pairing<'a> {
    precedents: &'a Precedents<'a>,
    steps: &'a [Command<'a>],
    commands: &'a [Command<'a>],
    seconds: Span,
    tie: Tie,
}

impl Precedents<'_> {
    /// The steps of a suspect; none unless it is a loop.
    fn steps<'s>(&self, suspect: &'s Suspect<'_>) -> Vec<Command<'s>> {
        let steps = self.commands(&suspect.mark_ids);
        // The stalls of a statement are no steps.
        let is_statement = suspect.is_bulk && !suspect.kind.has_session;
        if is_statement || steps.len() < MASS as usize {
            return Vec::new();
        }
        steps
    }

    fn commands<'s>(&self, mark_ids: &'s [MarkId]) -> Vec<Command<'s>> {
        let activity = self.activity;
        let spurts = mark_ids.chunk_by(|a, b| is_one_spurt(activity.mark(*a), activity.mark(*b)));
        Vec::from_iter(spurts.map(|mark_ids| Command {
            mark_ids,
            span: activity.span(mark_ids),
            writer: activity.mark(mark_ids[0]).writer,
        }))
    }

    /// Adds the changes of other kinds that keep step with any of some suspects, and have a tie to their steps.
    pub fn follow_steps(&self, leads: &[&Suspect<'_>], tie: Tie, members: &mut Members) {
        for lead in leads {
            let steps = self.steps(lead);
            if steps.is_empty() {
                continue;
            }

            let seconds = lead.span.widened(MARGIN);
            for mark_ids in self.of_other_kinds(&members.named, &seconds) {
                let pairing = Pairing {
                    precedents: self,
                    steps: &steps,
                    commands: &self.commands(&mark_ids),
                    seconds,
                    tie,
                };
                pairing.add_to(members);
            }
        }
    }

    /// Adds the work of each session that began with the incident, if every usual kind that it wrote is far above its traffic. A
    /// session of a pool also serves ordinary requests.
    pub fn follow_scripts(&self, members: &mut Members) {
        let activity = self.activity;
        let time = activity.span(&members.named);
        let seconds = time.widened(MARGIN);
        let mut sessions = BTreeSet::from_iter(activity.marks(&members.named).map(|mark| mark.writer));
        sessions.retain(|writer| self.is_new_session(*writer, seconds.begin));
        if sessions.is_empty() || !self.knows_traffic(&time) {
            return;
        }

        let mut work = BTreeMap::<Writer, Vec<MarkId>>::new();
        for (series, mark_ids) in self.around(&seconds) {
            if self.frequency_of_kind(series, seconds.begin) != Frequency::New {
                for mark_id in mark_ids {
                    work.entry(activity.mark(mark_id).writer).or_default().push(mark_id);
                }
            }
        }

        let is_surge = |own: &[MarkId]| {
            let span = activity.span(own);
            let is_amid = span.first < time.last && time.first < span.last;
            let count = span.count;
            is_amid && count >= MASS && self.exceeds_traffic(own[0].series, &Span { count, ..seconds })
        };
        for mark_ids in sessions.iter().filter_map(|writer| work.get(writer)) {
            let kinds = Vec::from_iter(mark_ids.chunk_by(|a, b| a.series == b.series));
            if kinds.len() > 1 && kinds.into_iter().all(is_surge) {
                members.named.extend(mark_ids);
            } else {
                members.doubtful.extend(mark_ids);
            }
        }
    }
}

impl Pairing<'_> {
    /// Adds the commands that keep step.
    fn add_to(&self, members: &mut Members) {
        if 3 * self.commands.len() < self.steps.len() {
            return;
        }
        let series = self.commands[0].mark_ids[0].series;
        let knows_traffic = self.precedents.knows_traffic(&self.seconds.widened(-MARGIN));

        // A new kind has no traffic to tell it from, so some steps may lack it.
        let is_new = knows_traffic && self.precedents.past(series, self.seconds.begin).is_empty();
        if is_new && self.are_all_close() {
            members.named.extend(self.mark_ids(0..self.commands.len()));
            return;
        }

        let mut rounds = Vec::new();
        while rounds.len() < ROUNDS
            && let Some(round) = self.next_round(&taken(&rounds))
        {
            rounds.push(round);
        }
        while !rounds.is_empty() && !self.are_closer_than_chance(&rounds) {
            rounds.pop();
        }
        if rounds.is_empty() {
            return;
        }

        // Traffic with the period of the loop keeps step too, but was there before.
        let partners = self.mark_ids(taken(&rounds));
        let usual = self.precedents.expected(series, &self.seconds);
        let excess = self.precedents.count_during(series, &self.seconds) as f64 - usual;
        if !knows_traffic || 2.0 * excess < self.precedents.activity.span(&partners).count as f64 {
            members.doubtful_rows.push(partners);
            return;
        }

        members.named.extend(self.mark_ids(self.certain(&rounds)));
        let is_whole = rounds.iter().all(|round| round.partners.len() == self.steps.len());
        let near = (0..self.commands.len()).filter(|command| !is_whole || self.offset(*command) <= STATEMENT_GAP);
        members.doubtful.extend(self.mark_ids(near).union(&partners));
    }

    fn mark_ids(&self, commands: impl IntoIterator<Item = usize>) -> MarkIds {
        let mark_ids = commands.into_iter().flat_map(|command| self.commands[command].mark_ids);
        mark_ids.copied().collect()
    }

    fn distance(&self, step: usize, command: usize) -> Millis {
        self.steps[step].span.gap(&self.commands[command].span)
    }

    /// The steps before and after a command.
    fn adjacent_steps(&self, command: usize) -> impl Iterator<Item = usize> {
        let at = self.commands[command].span.first;
        let next = self.steps.partition_point(|step| step.span.first < at);
        next.saturating_sub(1)..self.steps.len().min(next + 1)
    }

    /// The time between a command and the nearest step.
    fn offset(&self, command: usize) -> Millis {
        let distances = self.adjacent_steps(command).map(|step| self.distance(step, command));
        distances.min().unwrap_or_default()
    }

    fn are_all_close(&self) -> bool {
        let pace = self.seconds.widened(-MARGIN).duration() / self.steps.len() as Millis;
        let close = (0..self.commands.len()).filter(|command| IN_STEP * self.offset(*command) < pace);
        self.commands.len() >= MASS as usize && 10 * close.count() >= 9 * self.commands.len()
    }

    fn are_tied(&self, step: usize, command: usize) -> bool {
        let step = &self.steps[step];
        let command = &self.commands[command];
        match self.tie {
            Tie::Reference => {
                let activity = self.precedents.activity;
                let own = || step.mark_ids.iter().flat_map(|mark_id| activity.contents(*mark_id));
                command.mark_ids.iter().all(|mark_id| {
                    let theirs = activity.contents(*mark_id).first();
                    theirs.is_some_and(|theirs| own().any(|own| own.refers_to(theirs) || theirs.refers_to(own)))
                })
            }
            Tie::Session => step.writer.is_one_session() && step.writer == command.writer,
            Tie::Time => true,
        }
    }

    /// The nearest free command between a step and its neighbour on one side.
    fn nearest(&self, step: usize, is_before: bool, taken: &BTreeSet<usize>) -> Option<usize> {
        let earlier = |step: usize| match self.steps.get(step) {
            Some(step) => self
                .commands
                .partition_point(|command| command.span.first < step.span.first),
            None => self.commands.len(),
        };
        let fits = |command: &usize| !taken.contains(command) && self.are_tied(step, *command);

        if is_before {
            (step.checked_sub(1).map_or(0, earlier)..earlier(step)).rfind(fits)
        } else {
            (earlier(step)..earlier(step + 1)).find(fits)
        }
    }

    /// The round of the side on which more steps have a command nearby, or else of the closer side.
    fn next_round(&self, taken: &BTreeSet<usize>) -> Option<Round> {
        let sides = Vec::from_iter([false, true].into_iter().filter_map(|side| self.round(side, taken)));
        let closest = sides.iter().map(|round| round.distance).min()?;
        let close = sides
            .into_iter()
            .filter(|round| round.distance <= max_distance(closest));
        close.max_by_key(|round| (round.partners.len(), -round.distance))
    }

    fn round(&self, is_before: bool, taken: &BTreeSet<usize>) -> Option<Round> {
        let pairs = (0..self.steps.len()).filter_map(|step| Some((step, self.nearest(step, is_before, taken)?)));
        let mut partners = BTreeMap::from_iter(pairs);

        let mut distances = Vec::from_iter(partners.iter().map(|(step, command)| self.distance(*step, *command)));
        distances.sort_unstable();
        let distance = *distances.get(distances.len() / 2)?;

        // A busy server delays some commands. But where steps can lack theirs, a distant one is rather of the traffic.
        if partners.len() < self.steps.len() {
            partners.retain(|step, command| self.distance(*step, *command) <= max_distance(distance));
        }
        if 10 * partners.len() < 9 * self.steps.len() {
            return None;
        }
        Some(Round {
            is_before,
            partners,
            distance,
        })
    }

    /// The commands that no round has taken show how near traffic comes by chance.
    fn are_closer_than_chance(&self, rounds: &[Round]) -> bool {
        let taken = taken(rounds);
        let others = (0..self.commands.len()).filter(|command| !taken.contains(command));
        let tied = others.filter(|command| self.adjacent_steps(*command).any(|step| self.are_tied(step, *command)));
        let usual_gap = self.seconds.widened(-MARGIN).duration() / tied.count().max(1) as Millis;
        rounds.iter().all(|round| IN_STEP * round.distance < usual_gap)
    }

    /// The partners that are unambiguous: no other command fits their step about as well.
    fn certain(&self, rounds: &[Round]) -> BTreeSet<usize> {
        let operation = self.precedents.activity.kind(self.commands[0].mark_ids[0]).operation;
        let are_children = self.tie == Tie::Reference && operation == Operation::Delete;

        let taken = taken(rounds);
        let mut certain = taken.clone();
        for round in rounds {
            for (step, command) in &round.partners {
                let next = |known: &BTreeSet<usize>, reach: Millis| {
                    let next = self.nearest(*step, round.is_before, known);
                    next.filter(|next| self.distance(*step, *next) <= reach)
                };

                if are_children {
                    // A document can have any number of children.
                    while let Some(sibling) = next(&certain, max_distance(round.distance)) {
                        certain.insert(sibling);
                    }
                } else if next(&taken, 2 * round.distance).is_some() {
                    certain.remove(command);
                }
            }
        }
        certain
    }
}

/// How far a command can be from its step, given the median `distance` of such pairs.
fn max_distance(distance: Millis) -> Millis {
    IN_STEP * distance.max(1)
}

/// The indexes of the commands that are partners in any of the rounds.
fn taken(rounds: &[Round]) -> BTreeSet<usize> {
    let commands = rounds.iter().flat_map(|round| round.partners.values());
    commands.copied().collect()
}
