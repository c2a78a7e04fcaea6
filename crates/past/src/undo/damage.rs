//! Checks whether a document still shows the *damage* of a mistake: the values that the selected changes wrote. Pure.
//!
//! Say that a mistake set `tier` from "gold" to "free", an undo restored it, and the same script then ran again. The module
//! `merge` would keep that last write like any other that is not selected. This module compares three versions instead, always in
//! this order: `sound` before the mistake, `damaged` after it, and `now`.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_model::Ts;
use headwater_oplog::raw::kind;
use headwater_protocol::undo::{ConflictKind, Preference};

use super::arrays::{Value, is_repaired};
use super::merge::{Conflict, Fields, Rules, merge, with_field_of};
use super::stamps::{Period, are_stamps, is_set_back};

/// A document without and with the selected changes. `None` means that it does not exist.
pub(super) struct Damage {
    pub sound: Option<Bytes>,
    pub damaged: Option<Bytes>,
    /// The time of the selected changes.
    pub period: Period,
    /// The time of the last write that may have repeated the mistake.
    pub last_write: Ts,
    /// Whether an undo or a rewind has written the document since.
    pub is_written_by_run: bool,
}

/// How a document relates to its damage, from best to worst.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Sound,
    /// Of the damaged fields, only time stamps such as `updatedAt` differ from the sound version.
    Restamped,
    /// A damaged field has a third value.
    Overwritten,
    /// This path has the value of the mistake.
    Damaged(String),
    /// The mistake inserted the document, and it still exists.
    Surplus,
    /// The document existed before the mistake, and does not now.
    Missing,
}

impl Condition {
    /// The conflict of a document that an earlier run has written.
    pub fn conflict(self) -> Option<Conflict> {
        let (kind, path, what) = match self {
            Condition::Sound | Condition::Restamped | Condition::Overwritten => return None,
            Condition::Damaged(path) => (ConflictKind::ChangedAgain, Some(path), "has the value of the mistake"),
            Condition::Surplus => (ConflictKind::InsertedAgain, None, "exists"),
            Condition::Missing => (ConflictKind::DeletedLater, None, "is missing"),
        };
        let detail = format!("{what} despite an earlier undo");
        Some(Conflict { kind, path, detail })
    }
}

impl Damage {
    /// The condition of the version `now`. Counters and time stamps move on in a sound document too, so they are ignored. But if
    /// the mistake changed nothing but time stamps, a stamp that differs counts as [`Condition::Overwritten`].
    pub fn condition(&self, now: Option<&Bytes>, counters: &[String]) -> Condition {
        match (&self.sound, &self.damaged, now) {
            (Some(_), _, None) => Condition::Missing,
            (None, Some(_), Some(_)) => Condition::Surplus,
            (Some(sound), Some(damaged), Some(now)) => {
                match self.compare_documents([&sound[..], &damaged[..], &now[..]], "", counters) {
                    Condition::Restamped if self.changed_only_stamps(sound, damaged) => Condition::Overwritten,
                    Condition::Restamped => Condition::Sound,
                    other => other,
                }
            }
            _ => Condition::Sound,
        }
    }

    /// Whether the condition right after the mistake, when `now` was `damaged`, showed nothing but new time stamps.
    fn changed_only_stamps(&self, sound: &[u8], damaged: &[u8]) -> bool {
        self.compare_documents([sound, damaged, damaged], "", &[]) == Condition::Restamped
    }

    /// The worst condition of any field. `prefix` is the path of these documents, with a final dot unless it is empty.
    fn compare_documents(&self, documents: [&[u8]; 3], prefix: &str, counters: &[String]) -> Condition {
        let [Some(sound), Some(damaged), Some(now)] = documents.map(Fields::of) else {
            // A document repeats a field name, so its fields cannot be paired.
            let [sound, _, now] = documents;
            return if sound == now {
                Condition::Sound
            } else {
                Condition::Overwritten
            };
        };

        let names: BTreeSet<&[u8]> = sound.values.keys().chain(damaged.values.keys()).copied().collect();
        let conditions = names.into_iter().map(|name| {
            let values = [&sound, &damaged, &now].map(|fields| fields.values.get(name).copied());
            self.compare_field(name, values, prefix, counters)
        });
        conditions.max().unwrap_or(Condition::Sound)
    }

    fn compare_field(
        &self,
        name: &[u8],
        values: [Option<Value<'_>>; 3],
        prefix: &str,
        counters: &[String],
    ) -> Condition {
        let [sound, damaged, now] = values;
        if sound == damaged || sound == now {
            return Condition::Sound;
        }

        let path = format!("{prefix}{}", String::from_utf8_lossy(name));
        match values {
            [
                Some((kind::DOCUMENT, sound)),
                Some((kind::DOCUMENT, damaged)),
                Some((kind::DOCUMENT, now)),
            ] => self.compare_documents([sound, damaged, now], &format!("{path}."), counters),
            [
                Some((kind::ARRAY, sound)),
                Some((kind::ARRAY, damaged)),
                Some((kind::ARRAY, now)),
            ] if is_repaired(sound, damaged, now) => Condition::Sound,
            _ if counters.contains(&path) => Condition::Sound,
            [Some(sound), Some(damaged), Some(_)] if self.is_stamp(name, sound, damaged) => Condition::Restamped,
            [Some(sound), Some(damaged), Some(now)] if self.is_set_back_again(name, sound, damaged, now) => {
                Condition::Damaged(path)
            }
            _ if now == damaged => Condition::Damaged(path),
            _ => Condition::Overwritten,
        }
    }

    /// Whether the mistake only renewed a time stamp. A time where there was none, as in `deletedAt`, is damage instead.
    fn is_stamp(&self, name: &[u8], sound: Value<'_>, damaged: Value<'_>) -> bool {
        let has_same_type = sound.0 == damaged.0;
        has_same_type && !is_set_back(name, sound, damaged) && are_stamps(name, &[(damaged, self.period)])
    }

    /// Whether a mistake such as `expiresAt = now()` was repeated. It lowers a future date to the time of its write, so the
    /// repetition does not write the same value.
    fn is_set_back_again(&self, name: &[u8], sound: Value<'_>, damaged: Value<'_>, now: Value<'_>) -> bool {
        let since = Period {
            last: self.last_write,
            ..self.period
        };
        is_set_back(name, sound, damaged)
            && is_set_back(name, sound, now)
            && are_stamps(name, &[(damaged, self.period), (now, since)])
    }

    /// The last version of a document, without this damage.
    pub fn repair(&self, last: &Bytes, counters: &[String]) -> (Option<Bytes>, Option<Conflict>) {
        let (Some(sound), Some(damaged)) = (&self.sound, &self.damaged) else {
            let repaired = if self.sound.is_some() { Some(last.clone()) } else { None };
            return (repaired, None);
        };

        // Replay the change from `damaged` to `last` on the sound version. Counters keep their last values.
        let rules = Rules {
            prefer: Some(Preference::Later),
            ..Rules::default()
        };
        let (mut repaired, conflict) = merge([damaged, last, sound].map(Some), rules);
        for path in counters {
            repaired = repaired.map(|document| with_field_of(&document, last, path).into());
        }

        // The merge keeps what `is_set_back_again` detects, since that differs from the damaged value. Restore those fields here.
        // A path that is reported twice cannot be restored, and ends the loop.
        let mut restored_paths = BTreeSet::new();
        while let Condition::Damaged(path) = self.condition(repaired.as_ref(), counters) {
            repaired = repaired.map(|document| with_field_of(&document, sound, &path).into());
            if !restored_paths.insert(path) {
                break;
            }
        }
        (repaired, conflict)
    }
}
