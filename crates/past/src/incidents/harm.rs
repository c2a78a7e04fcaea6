//! Decides how much harm a suspect did to documents, from its size and from how it was made. Pure.
//!
//! In a collection of 10 000 documents, a `deleteMany` of 600 is a destruction, one of 60 is small, and one of 6 is no suspect.
//! In a collection of 10 documents, those 6 are a destruction too.

use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Operation;

use super::bursts::{gaps, is_bulk, is_evenly_paced, is_in_id_order};
use super::precedent::Precedents;
use super::suspects::Suspect;
use super::thresholds::{BULK_GAP, LARGE_CHANGE, MARGIN, MASS_CHANGE, is_nearly_all};
use crate::activity::{Mark, Series, Span, distinct_documents};
use crate::kind::WHOLE;
use crate::sessions::Writer;
use crate::time::{Millis, PAUSE};

/// A change is *wide* if it reaches at least one in this many documents of its collection.
const WIDE_ONE_IN: u64 = 20;
/// This many deletions by a program are suspect, even if they came one by one.
const PURGE_MIN: u64 = 5;
/// A person applies an ordinary action to up to this many documents at once: one page of a list.
const LIST_PAGE_SIZE: u64 = 50;
/// Fewer documents than this count as one page of a list, however long their change took.
const SHORT_LIST_SIZE: u64 = 20;
/// A person needs at least this long for each change.
const MANUAL_CHANGE_TIME: Millis = 2000;
/// Values are usual only if at least this many earlier marks wrote them.
const USUAL_VALUES_MIN: usize = 3;
/// A worker begins on the documents of its queue within this time of their insertion.
const QUEUE_DELAY: Millis = 10_000;
/// A worker that has deleted before can be this far behind with its queue.
const QUEUE_BACKLOG_DELAY: Millis = 60_000;

/// What an unusual change of documents amounts to.
pub(super) enum Assessment {
    /// It is no suspect after all.
    Harmless,
    /// It starts no incident, but can be a part of one.
    Minor,
    /// It starts an incident.
    Harmful(Harm),
}

impl Precedents<'_> {
    /// Assesses a suspect that changed documents.
    pub fn assess(&self, suspect: &Suspect<'_>) -> Assessment {
        let marks = self.marks(&suspect.mark_ids);
        let changed = distinct_documents(marks.iter().copied());
        if changed < 2 || is_queue(&self.activity.series[suspect.mark_ids[0].series], &marks) {
            return Assessment::Harmless;
        }

        let collection_size = self.activity.size(&suspect.kind.namespace, suspect.span.first);
        if suspect.kind.operation == Operation::Insert {
            return assess_inserts(changed, collection_size);
        }

        let is_wide = changed * WIDE_ONE_IN >= collection_size;
        let is_flood = self.is_flood(suspect.mark_ids[0].series, &marks);
        let is_by_hand = !is_flood && self.is_by_hand(suspect, &marks, changed);

        // A few changes matter only if one action made them, in a small collection.
        if changed < MASS_CHANGE {
            let is_purge = suspect.kind.operation == Operation::Delete && changed >= PURGE_MIN && !is_by_hand;
            let is_one_action = suspect.is_bulk || is_purge;
            let reaches_half = collection_size > 0 && 2 * changed >= collection_size;
            return if !is_one_action || !is_wide {
                Assessment::Harmless
            } else if reaches_half {
                Assessment::Harmful(Harm::Destruction)
            } else {
                Assessment::Minor
            };
        }

        if !is_wide && marks.iter().all(|mark| mark.only_adds) {
            return Assessment::Harmful(Harm::Addition);
        }

        let is_quick_page = changed <= LIST_PAGE_SIZE && suspect.span.duration() <= PAUSE;
        let is_one_page = is_quick_page || changed < SHORT_LIST_SIZE;
        let is_routine = || is_one_page && self.writes_usual_values(suspect, &marks);
        let is_small = !is_wide && changed < LARGE_CHANGE;
        // A young history has not shown the small jobs of the application yet.
        let may_be_job = changed < SHORT_LIST_SIZE
            && 2 * changed < collection_size
            && self.is_young(suspect.span.begin)
            && self.active_time_before(suspect.span.begin) > PAUSE;
        if is_by_hand || is_routine() || is_small || may_be_job {
            Assessment::Harmful(Harm::Small)
        } else {
            Assessment::Harmful(Harm::Destruction)
        }
    }

    /// Whether people seem to have changed the `changed` documents one by one: slowly, or without any sign of a loop.
    fn is_by_hand(&self, suspect: &Suspect<'_>, marks: &[&Mark], changed: u64) -> bool {
        if suspect.is_bulk {
            return false;
        }
        let is_slow = suspect.span.duration() >= MANUAL_CHANGE_TIME * changed as Millis;
        if is_slow && changed < LARGE_CHANGE {
            return true;
        }

        let is_new_session = |writer: &Writer| self.is_new_session(*writer, suspect.span.begin - MARGIN);
        let is_of_script = suspect.writers.len() == 1 && suspect.writers.iter().all(is_new_session);
        !is_of_script && !is_in_id_order(marks) && !is_evenly_paced(marks)
    }

    /// Whether updates write what most earlier ones of their kind did, as in marking messages as read.
    fn writes_usual_values(&self, suspect: &Suspect<'_>, marks: &[&Mark]) -> bool {
        // Each slot of `fingerprints` has the hash of a written value, or 0 if it has none.
        let values = marks[0].fingerprints;
        let has_same_value = |mark: &Mark, slot: usize| mark.fingerprints[slot] == values[slot];
        let is_common = |slot: &usize| values[*slot] != 0 && marks.iter().all(|mark| has_same_value(mark, *slot));
        let common_slots = Vec::from_iter((0..values.len()).filter(is_common));
        if suspect.kind.fields == WHOLE || common_slots.is_empty() {
            return false;
        }

        let past = self.marks_before(suspect.mark_ids[0].series, suspect.span.begin);
        let has_common_values = |mark: &Mark| common_slots.iter().all(|slot| has_same_value(mark, *slot));
        let similar = past.iter().filter(|mark| has_common_values(mark)).count();
        similar >= USUAL_VALUES_MIN && 2 * similar > past.len()
    }
}

fn assess_inserts(inserted: u64, collection_size: u64) -> Assessment {
    if inserted < MASS_CHANGE {
        Assessment::Harmless
    } else if collection_size == 0 {
        // Filling an empty collection harms nothing by itself, but the same script may have emptied it.
        Assessment::Minor
    } else {
        Assessment::Harmful(Harm::Addition)
    }
}

/// Whether the changes are those of a queue's worker: it took documents one by one, soon after they were inserted. Together with
/// those inserts, such changes lose no data.
pub(crate) fn is_queue(series: &Series, marks: &[&Mark]) -> bool {
    let span = Span::of(marks.iter().copied());
    let max_age = match series.kind.operation {
        Operation::Delete if series.marks[0].first < span.first => QUEUE_BACKLOG_DELAY,
        Operation::Delete | Operation::Update => QUEUE_DELAY,
        _ => return false,
    };
    let has_new_documents = |mark: &&Mark| Millis::from(mark.inserted_second) * 1000 + max_age >= span.begin;
    let new_documents = Span::of(marks.iter().copied().filter(has_new_documents)).count;

    // A worker without a session deletes like a slow statement, but waits for each reply. Waits between updates say nothing: a
    // busy server has them within one `updateMany`.
    let waits = gaps(marks).filter(|gap| *gap > BULK_GAP).count() as u64;
    let awaits_replies = series.kind.operation == Operation::Delete && waits >= MASS_CHANGE.max(span.count / 2);
    let is_one_by_one = !is_bulk(marks) || awaits_replies;
    is_nearly_all(new_documents, span.count) && is_one_by_one
}
