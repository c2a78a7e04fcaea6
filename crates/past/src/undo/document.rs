//! Follows one document through its changes, and works out what it would be without the selected ones. Pure.
//!
//! A [`Course`] carries two versions along. A *selected* change moves only `present`. Any other change is *kept*: it moves
//! `present`, and is merged into `wanted`. A *run* is an earlier undo or rewind, whose writes are in the oplog too.
//!
//! | change | `present` | `wanted` |
//! |---|---|---|
//! | none yet | `{tier: "gold", visits: 1}` | `{tier: "gold", visits: 1}` |
//! | selected | `{tier: "free", visits: 1}` | `{tier: "gold", visits: 1}` |
//! | kept | `{tier: "free", visits: 2}` | `{tier: "gold", visits: 2}` |
//!
//! The write of a run is kept too, but `Course::keep` knows three special cases:
//!
//! * The run took back this same selection: a *repair*. If it reaches `wanted`, earlier conflicts are settled.
//! * The run took back such a repair. That is the mistake again, so it moves only `present`.
//! * The run took back a later mistake. That mistake and its undo cancel out, by means of a `Checkpoint`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use headwater_model::Ts;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::Record;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::Operation;
use headwater_protocol::undo::{ConflictKind, Preference};

use super::Intent;
use super::damage::{Condition, Damage};
use super::merge::{Conflict, Rules, Times, differ_in_tags, merge, with_field_of};
use super::stamps::Period;
use crate::journal::Step;
use crate::replay::Origin;
use crate::runs::{Run, RunId};

/// A document before the first kept change that a run may have taken back.
struct Checkpoint {
    present: Option<Bytes>,
    wanted: Option<Bytes>,
    conflict: Option<Conflict>,
}

/// One document, up to some change.
pub(super) struct Course<'a> {
    intent: &'a Intent,
    rules: Rules<'a>,
    /// The document as the source had it.
    pub present: Option<Bytes>,
    /// The document without the selected changes.
    pub wanted: Option<Bytes>,
    /// Any version of it, for its `_id`.
    pub sample: Option<Bytes>,
    /// The first conflict that is not settled.
    conflict: Option<Conflict>,
    /// Whether a change did not fit the document before it.
    pub is_ambiguous: bool,
    /// The time of the first selected change, or of the last one that hit a sound document.
    pub selected_at: Option<Ts>,
    last_selected: Ts,
    /// The number of selected changes.
    pub changes: u64,
    /// The selected transactions, each with its number of selected oplog entries.
    pub transactions: BTreeMap<(u128, i64), u64>,
    /// Whether a change was kept after a selected one.
    pub is_merged: bool,
    /// Whether such a change replaced the whole document.
    pub is_replaced: bool,
    /// The runs that took the selected changes back.
    repairs: BTreeSet<RunId>,
    /// For each run, the state before the first kept change in the time that it took back. A selected change clears them.
    checkpoints: BTreeMap<RunId, Checkpoint>,
    /// The number of changes that only the filters leave out.
    pub filtered: u64,
    /// What the selected changes did, before each run and after the last.
    damages: Vec<Damage>,
    /// The wanted document before the last kept change that found one.
    last_wanted: Option<Bytes>,
}

impl<'a> Course<'a> {
    /// Begins with the documents that have the key before the first change.
    pub fn new(intent: &'a Intent, key: &DocumentKey, found: &[Bytes]) -> Course<'a> {
        Course {
            intent,
            rules: intent.rules(key),
            present: found.first().cloned(),
            wanted: found.first().cloned(),
            sample: found.first().cloned(),
            conflict: None,
            is_ambiguous: found.len() > 1,
            selected_at: None,
            changes: 0,
            transactions: BTreeMap::new(),
            last_selected: Ts::ZERO,
            is_merged: false,
            is_replaced: false,
            repairs: BTreeSet::new(),
            checkpoints: BTreeMap::new(),
            filtered: 0,
            damages: Vec::new(),
            last_wanted: None,
        }
    }

    /// A drop deletes the document. If another collection took the name at once, the document of that one replaces it.
    pub fn drop_at(&mut self, at: Ts, is_selected: bool, after: Option<Bytes>) {
        self.sample = self.sample.take().or_else(|| after.clone());
        if self.present == after {
            return;
        }

        if is_selected {
            self.select(at, after);
        } else {
            self.keep(at, None, after);
        }
    }

    /// Follows changes that became visible together.
    pub fn commit(&mut self, steps: Vec<Step>) -> Result<(), RequestError> {
        let mut steps = in_order(steps, self.present.is_some()).into_iter().peekable();
        while let Some(step) = steps.next() {
            let mut after = self.apply(&step, self.present.clone())?;
            let mut is_candidate = step.is_candidate;
            let mut entries = 1;

            // A delete and an insert are one update, as when a shard key moves. So is all that a run writes to a document.
            let is_of_run = self.intent.run_of(step.origin).is_some();
            while let Some(next) = steps.next_if(|_| is_of_run || after.is_none()) {
                after = self.apply(&next, after)?;
                is_candidate |= next.is_candidate;
                entries += 1;
            }

            // A filter cannot judge an ambiguous document, so the change is selected, and will be reported as a conflict.
            if is_candidate && (self.is_ambiguous || self.intent.selector.matches([&self.present, &after])?) {
                self.changes += 1;
                // The transactions of a run are only batches, and tie no documents together.
                let is_batch = is_of_run || !self.intent.selector.written_by.is_empty();
                if let Some(origin) = step.origin.filter(|origin| origin.is_transaction && !is_batch) {
                    *self.transactions.entry(origin.id()).or_default() += entries;
                }
                self.select(step.at, after);
            } else {
                self.filtered += u64::from(is_candidate);
                self.is_replaced |=
                    !is_of_run && self.wanted != self.present && matches!(step.record, Record::Document { .. });
                self.keep(step.at, step.origin, after);
            }
        }
        Ok(())
    }

    /// The document after a step. Also notes whether the step fits `before`.
    fn apply(&mut self, step: &Step, before: Option<Bytes>) -> Result<Option<Bytes>, RequestError> {
        // An insert must find no document, and any other change must find one.
        self.is_ambiguous |= before.is_some() == (step.operation == Operation::Insert);
        let after = step.apply(&before)?;
        self.sample = self.sample.take().or_else(|| after.clone());
        Ok(after)
    }

    /// Follows a selected change, and records its damage.
    fn select(&mut self, at: Ts, after: Option<Bytes>) {
        if self.wanted == self.present {
            self.selected_at = Some(at);
        }
        self.last_selected = at;
        self.take_back(after);

        // Selected changes without a run between them are one damage.
        self.damages.pop_if(|damage| !damage.is_written_by_run);
        self.damages.push(Damage {
            sound: self.wanted.clone(),
            damaged: self.present.clone(),
            period: Period {
                first: self.selected_at.unwrap_or(at),
                last: at,
            },
            last_write: at,
            is_written_by_run: false,
        });
    }

    /// Follows a change that is taken back, except for the fields that stay.
    fn take_back(&mut self, after: Option<Bytes>) {
        if let (Some(wanted), Some(after)) = (&mut self.wanted, &after) {
            if !self.intent.keep_fields.is_empty() && differ_in_tags(wanted, after) {
                self.conflict = Some(Conflict::of_encrypted_fields());
            }
            for path in &self.intent.keep_fields {
                *wanted = with_field_of(wanted, after, path).into();
            }
        }
        self.present = after;
        self.checkpoints.clear();
    }

    /// Handles the write of a run that took back another, later mistake. All changes from the run's [`Checkpoint`] up to this
    /// write are merged as one, so that the mistake and its undo cancel out. Returns `false` if the write needs the usual merge
    /// instead.
    fn cancel_out(&mut self, run: &Run, after: &Option<Bytes>) -> bool {
        let Some(earlier) = self.checkpoints.get(&run.id) else {
            return false;
        };

        // A run whose time includes the selection may have taken back either.
        let reverts_other_mistake = run.since >= self.last_selected;
        let rules = Rules {
            is_repair: !reverts_other_mistake,
            counters: if reverts_other_mistake {
                self.rules.counters
            } else {
                &[]
            },
            ..self.rules
        };
        let (wanted, conflict) = merge([&earlier.present, after, &earlier.wanted].map(Option::as_ref), rules);

        let is_settled = reverts_other_mistake || (conflict.is_none() && *after != self.wanted);
        if is_settled {
            self.conflict = earlier.conflict.clone().or(conflict);
            self.wanted = wanted;
            self.present = after.clone();
        }
        is_settled
    }

    /// Follows a change that is not selected, and merges it into the wanted document.
    fn keep(&mut self, at: Ts, origin: Option<Origin>, after: Option<Bytes>) {
        let Some(selected_at) = self.selected_at else {
            self.wanted = after.clone();
            self.present = after;
            return;
        };

        let run = self.intent.run_of(origin);
        if let Some(damage) = self.damages.last_mut() {
            damage.is_written_by_run |= run.is_some();
            damage.last_write = at;
        }
        if self.wanted.is_some() {
            self.last_wanted = self.wanted.clone();
        }

        // Users resolve the conflicts of a run by repeating it with `--prefer earlier`. That must not set back the time stamps of
        // the documents that the first run has repaired.
        self.rules.keeps_stamps =
            self.intent.preferred.is_empty() && self.intent.runs.all().any(|run| run.covers(selected_at));
        self.rules.times = Some(Times {
            selected: Period {
                first: selected_at,
                last: self.last_selected,
            },
            // A run puts the stamp of an earlier write back.
            kept: if run.is_some() {
                Period {
                    first: selected_at,
                    last: at,
                }
            } else {
                Period::at(at)
            },
        });

        if run.is_some_and(|run| run.reverts.iter().any(|id| self.repairs.contains(id))) {
            // The undo of an undo makes the mistake again.
            return self.take_back(after);
        }

        for run in self.intent.runs.all().filter(|run| run.covers(at)) {
            self.checkpoints.entry(run.id).or_insert_with(|| Checkpoint {
                present: self.present.clone(),
                wanted: self.wanted.clone(),
                conflict: self.conflict.clone(),
            });
        }

        self.is_merged = true;
        if run.is_some_and(|run| self.cancel_out(run, &after)) {
            return;
        }
        self.merge_kept(selected_at, origin, after);
    }

    /// Merges a kept change into the wanted document. It is a *repair* if a run made it to take back this same selection.
    fn merge_kept(&mut self, selected_at: Ts, origin: Option<Origin>, after: Option<Bytes>) {
        let run = self.intent.run_of(origin);
        let repair =
            run.filter(|run| run.since < selected_at && selected_at <= run.until && self.wanted != self.present);
        let mut rules = Rules {
            is_repair: repair.is_some(),
            ..self.rules
        };

        if after != self.wanted && run.is_some_and(|run| run.since < self.last_selected && selected_at <= run.until) {
            // That run may have taken back a part of this selection, which must not count a second time.
            rules.counters = &[];
        }
        if after == self.wanted {
            if let Some(run) = repair {
                self.repairs.insert(run.id);
                self.conflict = None;
                self.checkpoints.clear();
            } else if run.is_none() && origin.is_some_and(|origin| origin.is_transaction) {
                // This may be a run that the audit log no longer has. Counting it would correct a counter twice.
                rules.counters = &[];
            }
        }

        let (wanted, conflict) = merge([&self.present, &after, &self.wanted].map(Option::as_ref), rules);
        self.conflict = self.conflict.take().or(conflict);
        self.wanted = wanted;
        self.present = after;
    }

    /// Decides about damage that has returned since a run. Call it after the last change.
    pub fn finish(&mut self) {
        let counters = self.rules.counters;
        for damage in self.damages.iter().filter(|damage| damage.is_written_by_run) {
            let Some(relapse) = damage.condition(self.wanted.as_ref(), counters).conflict() else {
                continue;
            };

            let last = self.wanted.clone().or_else(|| self.last_wanted.clone());
            let conflict = match (self.rules.prefer, last) {
                (Some(Preference::Later), _) => None,
                (Some(Preference::Earlier), Some(last)) => {
                    let (wanted, conflict) = damage.repair(&last, counters);
                    self.wanted = wanted;
                    conflict
                }
                _ => Some(relapse),
            };
            self.conflict = self.conflict.take().or(conflict);
        }
    }

    /// Whether the source has everything that the selected changes destroyed.
    pub fn is_sound(&self) -> bool {
        let condition = |damage: &Damage| damage.condition(self.present.as_ref(), self.rules.counters);
        self.damages.iter().all(|damage| condition(damage) == Condition::Sound)
    }

    /// Why the document cannot be written, after its last change.
    pub fn conflict(&self) -> Option<Conflict> {
        if self.is_ambiguous {
            let detail = "the oplog does not explain the document; several shards may have this _id";
            return Some(Conflict::new(ConflictKind::Ambiguous, detail));
        }
        self.conflict.clone()
    }
}

/// Orders the changes that one transaction made on several shards: the document leaves one before it comes to the next.
fn in_order(steps: Vec<Step>, mut exists: bool) -> Vec<Step> {
    if steps.len() == 1 {
        return steps;
    }

    let mut shards = BTreeMap::<u32, VecDeque<Step>>::new();
    let mut ordered = Vec::new();
    for step in steps {
        shards.entry(step.member).or_default().push_back(step);
    }

    loop {
        // Prefer a shard whose next change fits the document's existence, and among those one that the document leaves.
        let next = shards.values_mut().max_by_key(|steps| {
            let fits = (steps.front()?.operation == Operation::Insert) != exists;
            Some((fits, steps.iter().any(|step| step.operation == Operation::Delete)))
        });
        let Some(step) = next.and_then(VecDeque::pop_front) else {
            return ordered;
        };
        exists = step.operation != Operation::Delete;
        ordered.push(step);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runs::{Footprint, Runs};

    fn document(text: &str) -> Option<Bytes> {
        (text != "-").then(|| headwater_query::parse_document(text).unwrap().into_bytes().into())
    }

    /// `history` has the sound document and the mistake. An undo follows, and then the other states. Returns what the same undo
    /// wants now, and whether it finds the document sound.
    fn repeated(history: &str, prefer: Option<Preference>) -> Result<(Option<Bytes>, bool), ConflictKind> {
        let request =
            serde_json::json!({ "selection": {}, "uri": "", "dry_run": true, "prefer": prefer, "counters": ["n"] });
        let mut intent = Intent::new(&serde_json::from_value(request).unwrap()).unwrap();
        let origin = Origin {
            session: 7 << 64,
            number: 1,
            is_transaction: true,
        };
        intent.runs = Runs::from_iter([Run {
            id: RunId::of(origin.session),
            since: Ts(0),
            until: Ts(1),
            planned: Ts(1),
            reverts: Vec::new(),
            footprint: Footprint::default(),
            node: None,
            is_complete: true,
        }]);

        let states: Vec<_> = history.split(' ').map(document).collect();
        let mut course = Course::new(&intent, &DocumentKey(Bytes::new()), states[0].as_slice());
        course.select(Ts(1), states[1].clone());
        course.keep(Ts(2), Some(origin), states[0].clone());
        for (at, state) in (3..).zip(&states[2..]) {
            course.keep(Ts(at), None, state.clone());
        }
        course.finish();

        match course.conflict() {
            Some(conflict) => Err(conflict.kind),
            None => Ok((course.wanted.clone(), course.is_sound())),
        }
    }

    #[test]
    fn damage_that_returns_after_an_undo_is_a_conflict_that_a_preference_decides() {
        for (history, kind, repaired) in [
            ("{a:1} - {a:1,b:2} -", ConflictKind::DeletedLater, "{a:1,b:2}"),
            ("{a:1} {a:2} {a:2} -", ConflictKind::DeletedLater, "{a:1}"),
            (
                "{d:{a:1}} {d:{a:2}} {d:{a:2,b:3}}",
                ConflictKind::ChangedAgain,
                "{d:{a:1,b:3}}",
            ),
            ("{a:1,n:1} {n:2} {n:2}", ConflictKind::ChangedAgain, "{a:1,n:2}"),
            (
                "{t:Date(900000000)} {t:Date(1)} {t:Date(3)}",
                ConflictKind::ChangedAgain,
                "{t:Date(900000000)}",
            ),
            ("- {a:1} {a:1}", ConflictKind::InsertedAgain, "-"),
        ] {
            let last = document(history.rsplit(' ').next().unwrap());
            assert_eq!(repeated(history, None), Err(kind), "{history}");
            assert_eq!(
                repeated(history, Some(Preference::Earlier)),
                Ok((document(repaired), false)),
                "{history}"
            );
            assert_eq!(
                repeated(history, Some(Preference::Later)),
                Ok((last, false)),
                "{history}"
            );
        }
    }

    #[test]
    fn a_document_is_sound_only_with_the_values_that_the_mistake_destroyed() {
        for (history, is_sound) in [
            ("{a:1} {a:2} {a:1,b:2}", true),
            ("{a:1} - {a:3}", true),
            ("{l:[1]} {l:[1,9]} {l:[1,3]}", true),
            ("{l:[1,2]} {l:[1]} {l:[1,3]}", false),
            ("{n:1} {n:2} {n:2}", true),
            ("{a:1} {a:2} {a:3}", false),
            ("{a:1,t:Date(1)} {a:2,t:Date(2)} {a:1,t:Date(3)}", true),
            ("{t:Date(1)} {t:Date(2)} {t:Date(3)}", false),
            ("{t:Date(900000000)} {t:Date(1)} {t:Date(800000000)}", false),
        ] {
            let last = document(history.rsplit(' ').next().unwrap());
            assert_eq!(repeated(history, None), Ok((last, is_sound)), "{history}");
        }
    }
}
