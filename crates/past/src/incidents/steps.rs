//! Finds what else a loop writes with each of its steps, such as versions, counters or children. Pure.
//!
//! The *steps* are the commands of a suspect that is a loop. For each other kind of change, a [`Pairing`] tries to give every
//! step a nearby command as its *partner*. It repeats that in [`Round`]s, since a step can have several.
//!
//! ```text
//! updates of pages (steps)    S         S         S         S
//! inserts of versions          p    t    p         p     t   p
//! ```
//!
//! Here the first round pairs each step with the `p` after it. There is no second round, since too few steps have another command.
//! The remaining commands `t` are traffic, and their rate shows that chance would not put every `p` so close to its step.
//!
//! Partners are selected only if their documents refer to those of their steps. Otherwise they become one left row.

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::incidents::Evidence;
use headwater_protocol::past::Operation;

use super::bursts::is_one_spurt;
use super::evidence::Members;
use super::precedent::Precedents;
use super::suspects::Suspect;
use super::thresholds::{MARGIN, SAMPLE_MIN, STATEMENT_GAP, is_nearly_all};
use crate::activity::{MarkId, MarkIds, Span};
use crate::sessions::Writer;
use crate::time::Millis;

/// Changes are in step with a loop if they are this many times closer to its steps than chance would put them.
const IN_STEP_FACTOR: Millis = 6;
/// A step gets at most this many partners of one kind.
const ROUNDS_MAX: usize = 8;

/// The changes of one command.
struct Command<'a> {
    mark_ids: &'a [MarkId],
    span: Span,
    writer: Writer,
}

/// What a command has in common with its step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tie {
    /// The document of one refers to that of the other.
    Reference,
    /// One session sent both.
    Session,
    /// They are only close in time.
    Time,
}

/// Where a partner lies in time, seen from its step.
#[derive(Clone, Copy)]
enum Side {
    Before,
    After,
}

/// One further command for nearly every step, all on the same side of it.
struct Round {
    side: Side,
    /// Maps the index of a step to the index of its partner in [`Pairing::commands`].
    partners: BTreeMap<usize, usize>,
    /// The median time between a step and its partner.
    distance: Millis,
}

/// The steps of a loop, and the commands of another kind in its window. A `step` or `command` of type `usize` indexes these.
struct Pairing<'a> {
    precedents: &'a Precedents<'a>,
    steps: &'a [Command<'a>],
    commands: &'a [Command<'a>],
    window: Span,
    tie: Tie,
}

impl Precedents<'_> {
    /// The steps of a suspect; none unless it is a loop.
    fn steps<'s>(&self, suspect: &'s Suspect<'_>) -> Vec<Command<'s>> {
        let steps = self.commands(&suspect.mark_ids);
        // The stalls of a statement are no steps.
        let is_statement = suspect.is_bulk && !suspect.kind.has_session;
        if is_statement || steps.len() < SAMPLE_MIN {
            return Vec::new();
        }
        steps
    }

    /// Splits the changes of one kind into the commands that made them.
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
    pub fn follow_steps(&self, suspects: &[Suspect<'_>], tie: Tie, members: &mut Members) {
        for suspect in suspects {
            let steps = self.steps(suspect);
            if steps.is_empty() {
                continue;
            }

            let window = suspect.span.widened(MARGIN);
            for mark_ids in self.changes_of_other_kinds(members.certain(), &window) {
                let pairing = Pairing {
                    precedents: self,
                    steps: &steps,
                    commands: &self.commands(&mark_ids),
                    window,
                    tie,
                };
                pairing.add_to(members);
            }
        }
    }
}

impl Pairing<'_> {
    /// Adds the commands that keep step.
    fn add_to(&self, members: &mut Members) {
        // The kind is no part of the loop if not even a third of the steps can have a partner.
        if 3 * self.commands.len() < self.steps.len() {
            return;
        }
        let series_id = self.commands[0].mark_ids[0].series;
        let knows_traffic = self.precedents.knows_traffic(&self.window.widened(-MARGIN));

        let rounds = self.find_rounds();
        if rounds.is_empty() {
            return;
        }

        // Traffic with the period of the loop keeps step too, but was there before.
        let partners = self.mark_ids(partners_of(&rounds));
        let usual = self.precedents.expected_traffic(series_id, &self.window);
        let excess = self.precedents.count_during(series_id, &self.window) as f64 - usual;
        if !knows_traffic || 2.0 * excess < self.precedents.activity.span(&partners).count as f64 {
            members.doubtful_rows.push(partners);
            return;
        }

        let unambiguous = self.mark_ids(self.unambiguous_partners(&rounds));
        if self.tie == Tie::Reference {
            members.select(unambiguous, Evidence::Reference);
        } else if !unambiguous.is_empty() {
            members.doubtful_rows.push(unambiguous);
        }

        // The other commands are doubtful. If no step lacks a partner, only those near a step are.
        let are_all_paired = rounds.iter().all(|round| round.partners.len() == self.steps.len());
        let near = (0..self.commands.len())
            .filter(|command| !are_all_paired || self.distance_to_nearest_step(*command) <= STATEMENT_GAP);
        members.doubtful.extend(self.mark_ids(near).union(&partners));
    }

    /// Pairs the steps as often as possible, and then drops the last rounds until chance explains none.
    fn find_rounds(&self) -> Vec<Round> {
        let mut rounds = Vec::new();
        while rounds.len() < ROUNDS_MAX
            && let Some(round) = self.next_round(&partners_of(&rounds))
        {
            rounds.push(round);
        }
        while !rounds.is_empty() && !self.are_closer_than_chance(&rounds) {
            rounds.pop();
        }
        rounds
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
    fn distance_to_nearest_step(&self, command: usize) -> Millis {
        let distances = self.adjacent_steps(command).map(|step| self.distance(step, command));
        distances.min().unwrap_or_default()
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
    fn nearest(&self, step: usize, side: Side, taken: &BTreeSet<usize>) -> Option<usize> {
        let commands_before = |step: usize| match self.steps.get(step) {
            Some(step) => self
                .commands
                .partition_point(|command| command.span.first < step.span.first),
            None => self.commands.len(),
        };
        let fits = |command: &usize| !taken.contains(command) && self.are_tied(step, *command);

        match side {
            Side::Before => {
                let start = step.checked_sub(1).map_or(0, commands_before);
                (start..commands_before(step)).rfind(fits)
            }
            Side::After => (commands_before(step)..commands_before(step + 1)).find(fits),
        }
    }

    /// The round of the side on which more steps have a command nearby, or else of the closer side.
    fn next_round(&self, taken: &BTreeSet<usize>) -> Option<Round> {
        let sides = Vec::from_iter(
            [Side::After, Side::Before]
                .into_iter()
                .filter_map(|side| self.round(side, taken)),
        );
        let closest = sides.iter().map(|round| round.distance).min()?;
        let close = sides
            .into_iter()
            .filter(|round| round.distance <= max_distance(closest));
        close.max_by_key(|round| (round.partners.len(), -round.distance))
    }

    /// Pairs each step with its nearest free command on one side; `None` unless nearly all steps get one.
    fn round(&self, side: Side, taken: &BTreeSet<usize>) -> Option<Round> {
        let pairs = (0..self.steps.len()).filter_map(|step| Some((step, self.nearest(step, side, taken)?)));
        let mut partners = BTreeMap::from_iter(pairs);

        let mut distances = Vec::from_iter(partners.iter().map(|(step, command)| self.distance(*step, *command)));
        distances.sort_unstable();
        let distance = *distances.get(distances.len() / 2)?;

        // A busy server delays some commands. But where steps can lack theirs, a distant one is more likely traffic.
        if partners.len() < self.steps.len() {
            partners.retain(|step, command| self.distance(*step, *command) <= max_distance(distance));
        }
        if !is_nearly_all(partners.len() as u64, self.steps.len() as u64) {
            return None;
        }
        Some(Round {
            side,
            partners,
            distance,
        })
    }

    /// Whether the partners of all rounds are much closer to their steps than chance explains. The other commands are the traffic.
    fn are_closer_than_chance(&self, rounds: &[Round]) -> bool {
        let taken = partners_of(rounds);
        let others = (0..self.commands.len()).filter(|command| !taken.contains(command));
        let tied = others.filter(|command| self.adjacent_steps(*command).any(|step| self.are_tied(step, *command)));
        let usual_gap = self.window.widened(-MARGIN).duration() / tied.count().max(1) as Millis;
        rounds.iter().all(|round| IN_STEP_FACTOR * round.distance < usual_gap)
    }

    /// The partners that are unambiguous: no other command fits their step about as well.
    fn unambiguous_partners(&self, rounds: &[Round]) -> BTreeSet<usize> {
        let operation = self.precedents.activity.kind(self.commands[0].mark_ids[0]).operation;
        let are_children = self.tie == Tie::Reference && operation == Operation::Delete;

        let taken = partners_of(rounds);
        let mut certain = taken.clone();
        for round in rounds {
            for (step, command) in &round.partners {
                let next = |known: &BTreeSet<usize>, reach: Millis| {
                    let next = self.nearest(*step, round.side, known);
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
    IN_STEP_FACTOR * distance.max(1)
}

/// The indexes of the commands that are partners in any of the rounds.
fn partners_of(rounds: &[Round]) -> BTreeSet<usize> {
    let commands = rounds.iter().flat_map(|round| round.partners.values());
    commands.copied().collect()
}
