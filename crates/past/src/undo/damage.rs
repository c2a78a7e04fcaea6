//! Compares a document with what the selected changes did to it, whatever was written in between. Pure.
//!
//! After an earlier undo, the merge takes every write for a good one. But the mistake may have been made again, or a TTL index may
//! have deleted the document once more.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_model::Ts;
use headwater_oplog::raw::kind;
use headwater_protocol::undo::{ConflictKind, Preference};

use super::merge::{Conflict, Fields, Rules, Value, merge, with_field_of};
use super::stamps::{Period, are_stamps, is_set_back};

/// What selected changes did to a sound document.
pub(super) struct Damage {
    pub sound: Option<Bytes>,
    pub damaged: Option<Bytes>,
    pub period: Period,
    /// The time of the last write that may have repeated the mistake.
    pub last_write: Ts,
    /// Whether an undo or a rewind has written the document since.
    pub has_run: bool,
}

/// How a document relates to its damage, from best to worst.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Sound,
    /// Only time stamps differ.
    Restamped,
    /// A damaged field has a third value.
    Overwritten,
    /// This path has the value of the mistake.
    Damaged(String),
    /// The mistake inserted it.
    Surplus,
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
    /// Counters and time stamps move on in a sound document too, so they are not compared. But if the mistake set nothing
    /// but times, those are the damage.
    pub fn condition(&self, now: Option<&Bytes>, counters: &[String]) -> Condition {
        match (&self.sound, &self.damaged, now) {
            (Some(_), _, None) => Condition::Missing,
            (None, Some(_), Some(_)) => Condition::Surplus,
            (Some(sound), Some(damaged), Some(now)) => {
                let of_mistake = || self.of_fields([&sound[..], &damaged[..], &damaged[..]], "", &[]);
                match self.of_fields([&sound[..], &damaged[..], &now[..]], "", counters) {
                    Condition::Restamped if of_mistake() == Condition::Restamped => Condition::Overwritten,
                    Condition::Restamped => Condition::Sound,
                    other => other,
                }
            }
            _ => Condition::Sound,
        }
    }

    fn of_fields(&self, documents: [&[u8]; 3], prefix: &str, counters: &[String]) -> Condition {
        let [Some(sound), Some(damaged), Some(now)] = documents.map(Fields::of) else {
            // Repeated names cannot be paired.
            return if documents[0] == documents[2] {
                Condition::Sound
            } else {
                Condition::Overwritten
            };
        };

        let names: BTreeSet<&[u8]> = sound.values.keys().chain(damaged.values.keys()).copied().collect();
        let conditions = names.into_iter().map(|name| {
            let values = [&sound, &damaged, &now].map(|fields| fields.values.get(name).copied());
            self.of_value(name, values, prefix, counters)
        });
        conditions.max().unwrap_or(Condition::Sound)
    }

    fn of_value(&self, name: &[u8], values: [Option<Value<'_>>; 3], prefix: &str, counters: &[String]) -> Condition {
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
            ] => self.of_fields([sound, damaged, now], &format!("{path}."), counters),
            _ if counters.contains(&path) => Condition::Sound,
            [Some(old), Some(new), Some(_)] if self.is_stamp(name, old, new) => Condition::Restamped,
            [Some(old), Some(new), Some(now)] if self.is_set_back_again(name, [old, new, now]) => {
                Condition::Damaged(path)
            }
            _ if now == damaged => Condition::Damaged(path),
            _ => Condition::Overwritten,
        }
    }

    /// Whether the mistake only renewed a time stamp. A time where there was none, as in `deletedAt`, is damage instead.
    fn is_stamp(&self, name: &[u8], old: Value<'_>, new: Value<'_>) -> bool {
        old.0 == new.0 && !is_set_back(name, old, new) && are_stamps(name, &[(new, self.period)])
    }

    /// A mistake that sets a field to the present writes another value each time.
    fn is_set_back_again(&self, name: &[u8], [old, new, now]: [Value<'_>; 3]) -> bool {
        let since = Period {
            last: self.last_write,
            ..self.period
        };
        is_set_back(name, old, new)
            && is_set_back(name, old, now)
            && are_stamps(name, &[(new, self.period), (now, since)])
    }

    /// The last version of a document, without this damage.
    pub fn removed_from(&self, last: &Bytes, counters: &[String]) -> (Option<Bytes>, Option<Conflict>) {
        let (Some(sound), Some(damaged)) = (&self.sound, &self.damaged) else {
            let repaired = if self.sound.is_some() { Some(last.clone()) } else { None };
            return (repaired, None);
        };

        let rules = Rules {
            prefer: Some(Preference::Later),
            ..Rules::default()
        };
        let (mut repaired, conflict) = merge([damaged, last, sound].map(Some), rules);
        for path in counters {
            repaired = repaired.map(|document| with_field_of(&document, last, path).into());
        }

        // The merge has taken a value that was set back again for a good write.
        let mut seen = BTreeSet::new();
        while let Condition::Damaged(path) = self.condition(repaired.as_ref(), counters) {
            repaired = repaired.map(|document| with_field_of(&document, sound, &path).into());
            if !seen.insert(path) {
                break;
            }
        }
        (repaired, conflict)
    }
}
