//! Tells which deletions are ordinary expiry, and so no loss: the document was due, by a rule and a date that nobody changed.
//!
//! The oplog does not say who deleted, and has only the `_id`. So the document is read before the head forgets it. In doubt, a
//! deletion counts as lost.
//!
//! A mistake can also delete through a TTL index, and must count as a loss. If somebody shortens the TTL of a collection with
//! 1000 documents, its next 1000 deletions count as lost. If updates backdate 50 documents, the next 50 do. These are counters:
//! the watch does not remember which documents were affected.

use std::collections::BTreeMap;

use headwater_head::{Collection, Head};
use headwater_model::CollectionUuid;
use headwater_oplog::entry::{Entry, Op};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_point_in_time::expiry::Expiry;
use serde::{Deserialize, Serialize, Serializer};

/// A read can cost a request to the store, so deletions are sampled: after one read, the next `documents / SAMPLES` get its
/// result. `documents` is the number in the whole head, against which a loss is measured.
const SAMPLES: u64 = 200;
/// The server looks for expired documents once a minute.
const OVERDUE_SECONDS: i64 = 120;

/// An image keeps the counters of so many collections. The watch of any other begins again with its head.
const STORED_MAX: usize = 128;

/// A collection whose documents expire.
#[derive(Default, Serialize, Deserialize)]
struct Expiring {
    #[serde(skip)]
    expiry: Expiry,
    /// The second in which the watch began, if the collection had its rule by then.
    began_s: i64,
    /// The documents that it had when the watch began, less the deletions since.
    older_than_watch: u64,
    /// The documents that it had when its rule last changed, less the deletions since.
    older_than_rule: u64,
    /// The updates that made a document due soon. As many deletions count as lost.
    made_due: u64,
    /// The second by which the server has deleted those documents.
    made_due_until_s: i64,
    /// Whether the last document that was read had expired.
    was_expired: bool,
    /// For how many more deletions `was_expired` stands.
    deletions_until_read: u64,
}

/// Follows the rules of expiry of a head.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ExpiryWatch {
    #[serde(serialize_with = "first_ones")]
    collections: BTreeMap<CollectionUuid, Expiring>,
    /// The collection whose definition the present entry may change.
    #[serde(skip)]
    redefined: Option<CollectionUuid>,
    /// An update that makes a document due within this time is the cause of its deletion.
    soon_s: i64,
}

fn first_ones<S: Serializer>(all: &BTreeMap<CollectionUuid, Expiring>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(all.iter().take(STORED_MAX))
}

pub(super) fn expiry_of(collection: &Collection) -> Expiry {
    Expiry::of(collection.options(), collection.indexes())
}

impl ExpiryWatch {
    /// Takes the rules from a head, and keeps the counters that it remembers.
    pub fn resume(&mut self, head: &Head, soon_s: u32) {
        self.soon_s = soon_s.into();
        let mut remembered = std::mem::take(&mut self.collections);

        for collection in head.collections() {
            let expiry = expiry_of(collection);
            if !expiry.is_empty() {
                let counters = remembered.remove(&collection.uuid()).unwrap_or(Expiring {
                    began_s: head.applied().ts.seconds().into(),
                    older_than_watch: collection.live_documents(),
                    ..Expiring::default()
                });
                self.collections
                    .insert(collection.uuid(), Expiring { expiry, ..counters });
            }
        }
    }

    /// Takes over the rule that the last entry has changed.
    pub fn follow_redefinition(&mut self, head: &Head) {
        if let Some(uuid) = self.redefined.take() {
            self.follow_rule(uuid, head);
        }
    }

    /// The number of documents that expire with the entry that the head applies next.
    pub async fn expired_by(&mut self, entry: &[u8], head: &Head) -> u64 {
        let Some(entry) = self.parse_if_relevant(entry) else {
            return 0;
        };
        if entry.op == Op::Command {
            self.redefined = entry.collection;
        }
        if self.collections.is_empty() || entry.from_migrate {
            return 0;
        }

        let now = i64::from(entry.position.ts.seconds());
        let has_session = entry.lsid.is_some();
        let mut deletions = Vec::new();
        for operation in entry.operations() {
            match (operation.op, operation.collection) {
                (Op::Update, Some(uuid)) => self.follow_update(uuid, operation.o, now),
                // The server's own expiry uses no session.
                (Op::Delete, Some(uuid)) if !has_session => deletions.push((uuid, operation.o)),
                _ => {}
            }
        }

        let mut expired = 0;
        for (uuid, id) in deletions {
            expired += u64::from(self.count_deletion(uuid, id, now, head).await);
        }
        expired
    }

    /// Parses an entry only if it can concern expiry, which most cannot.
    fn parse_if_relevant<'a>(&self, entry: &'a [u8]) -> Option<Entry<'a>> {
        match raw::find(entry, "op").ok()??.text()? {
            b"c" => Entry::read(entry).ok(),
            b"u" | b"d" if !self.collections.is_empty() => Entry::read(entry).ok(),
            _ => None,
        }
    }

    fn follow_rule(&mut self, uuid: CollectionUuid, head: &Head) {
        let collection = head.collection(uuid);
        let expiry = collection.map(expiry_of).unwrap_or_default();

        if expiry.is_empty() {
            self.collections.remove(&uuid);
        } else if self.collections.get(&uuid).is_none_or(|known| known.expiry != expiry) {
            let older_than_rule = collection.map_or(0, Collection::live_documents);
            self.collections.insert(
                uuid,
                Expiring {
                    expiry,
                    older_than_rule,
                    ..Expiring::default()
                },
            );
        }
    }

    fn follow_update(&mut self, uuid: CollectionUuid, body: &[u8], now: i64) {
        let Some(known) = self.collections.get_mut(&uuid) else {
            return;
        };
        if known
            .expiry
            .due_after_update(body)
            .is_none_or(|due| due > now + self.soon_s)
        {
            return;
        }

        if now > known.made_due_until_s {
            known.made_due = 0;
        }
        known.made_due += 1;
        // The document is due within `soon_s`. The server gets as long again to delete it, beside its usual delay.
        known.made_due_until_s = now + 2 * self.soon_s + OVERDUE_SECONDS;
    }

    /// Counts the deletion of a document, and returns whether it was ordinary expiry.
    async fn count_deletion(&mut self, uuid: CollectionUuid, id: &[u8], now: i64, head: &Head) -> bool {
        let Some(known) = self.collections.get_mut(&uuid) else {
            return false;
        };
        let is_older_than_watch = take_one(&mut known.older_than_watch);
        // Only live documents can count as lost, so the deletion of others needs no excuse.
        let has_live_documents = head.collection(uuid).is_some_and(|found| found.live_documents() > 0);
        if !has_live_documents || take_one(&mut known.older_than_rule) {
            return false;
        }
        if now <= known.made_due_until_s && take_one(&mut known.made_due) {
            return false;
        }

        if !take_one(&mut known.deletions_until_read) {
            let Ok(key) = DocumentKey::of_document(id) else {
                return false;
            };
            // Damage in the store must not stop the head.
            let document = head.get(uuid, &key).await.ok().flatten();
            let due = document.and_then(|document| known.expiry.due(&document));

            // If it was long overdue when the watch began, its rule or its date had just changed.
            let earliest = if is_older_than_watch {
                known.began_s - OVERDUE_SECONDS
            } else {
                i64::MIN
            };
            known.was_expired = due.is_some_and(|due| (earliest..=now).contains(&due));
            known.deletions_until_read = head.live().documents / SAMPLES;
        }
        known.was_expired
    }
}

/// Counts down, and returns whether there was one to take.
fn take_one(count: &mut u64) -> bool {
    let had_one = *count > 0;
    *count -= u64::from(had_one);
    had_one
}
