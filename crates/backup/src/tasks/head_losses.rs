//! Finds the losses among the entries that a head applies: leaves out what has expired, and names what is gone.

use headwater_head::Head;
use headwater_node::settings::LossLimits;

use super::expiry_watch::ExpiryWatch;
use super::loss::{Loss, LossWatch};
use super::vanished::Vanished;

/// What is known of an entry only before it is applied.
#[derive(Clone, Copy)]
pub(super) struct CountsBefore {
    documents: u64,
    collections: u64,
    /// The documents that the entry deletes as ordinary expiry.
    expiring: u64,
}

/// The losses of one head.
pub(super) struct HeadLosses {
    limits: LossLimits,
    counts: LossWatch,
    expiry: ExpiryWatch,
    vanished: Vanished,
}

impl HeadLosses {
    pub fn new(limits: LossLimits, head: &Head) -> HeadLosses {
        let mut losses = HeadLosses {
            limits,
            counts: LossWatch::new(limits),
            expiry: ExpiryWatch::new(head, limits.within_s),
            vanished: Vanished::default(),
        };
        losses.begin_again(head);
        losses
    }

    /// Forgets the earlier counts.
    pub fn begin_again(&mut self, head: &Head) {
        self.counts = LossWatch::new(self.limits);
        self.counts.observe(head.applied(), head.live(), false);
    }

    /// Looks at the entry that the head applies next.
    pub async fn before(&mut self, entry: &[u8], head: &Head) -> CountsBefore {
        let is_watching = self.limits.percent > 0;
        CountsBefore {
            expiring: if is_watching {
                self.expiry.expired_by(entry, head).await
            } else {
                0
            },
            documents: head.live().documents,
            collections: head.live().collections,
        }
    }

    /// Records what that entry has changed. `is_move` marks one that moves a document between shards.
    pub fn after(&mut self, before: CountsBefore, entry: &[u8], head: &mut Head, is_move: bool) {
        self.counts.shift(head.take_coverage_change());
        let live = head.live();
        let removed = before.documents.saturating_sub(live.documents);
        let expired = before.expiring.min(removed);
        self.counts.excuse(expired);
        self.counts.observe(head.applied(), live, is_move);

        let has_lost = removed > expired || live.collections < before.collections;
        let may_refill = live.documents > before.documents && !self.vanished.is_empty();
        if !is_move && (has_lost || may_refill) {
            self.vanished.observe(entry, removed);
        }
    }

    /// A loss that is new, or that has grown much since it was reported.
    pub fn take(&mut self, head: &Head) -> Option<Loss> {
        self.vanished
            .forget_before(head.applied().ts.seconds().saturating_sub(self.limits.within_s));

        let mut loss = self.counts.take()?;
        if let Some(names) = self.vanished.names(loss.before) {
            loss.reason = format!("{}, from {names}", loss.reason);
        }
        Some(loss)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bson::{DateTime, Document, Timestamp, Uuid, doc};
    use bytes::Bytes;
    use headwater_head::Begin;
    use headwater_model::Optime;
    use headwater_store::memory_blocks::MemoryBlocks;

    use super::*;

    const DOCUMENTS: i32 = 500;
    const BEGIN: u32 = 10_000;
    const LIFETIME: u32 = 3600;

    /// One collection whose documents expire an hour after the begin.
    struct Source {
        head: Head,
        losses: HeadLosses,
        name: &'static str,
        now: Timestamp,
    }

    impl Source {
        async fn with(name: &'static str) -> Source {
            let begin = Begin {
                tail_after: Optime::ZERO,
                begin_applying: Optime::ZERO,
            };
            let head = Head::new(Arc::new(MemoryBlocks::new()), "8.0.0", begin).unwrap();
            let losses = HeadLosses::new(LossLimits::default(), &head);
            let mut source = Source {
                head,
                losses,
                name,
                now: Timestamp {
                    time: BEGIN,
                    increment: 0,
                },
            };

            source.command(doc! { "create": name }).await;
            source.command(doc! { "createIndexes": name, "v": 2, "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": LIFETIME }).await;
            let at = DateTime::from_millis(i64::from(BEGIN) * 1000);
            source.each(|id| doc! { "op": "i", "o": { "_id": id, "at": at } }).await;
            source
        }

        async fn apply(&mut self, fields: Document) {
            self.now.increment += 1;
            let mut entry = doc! {
                "ns": format!("shop.{}", self.name), "ui": Uuid::from_bytes([1; 16]), "ts": self.now, "t": 1_i64, "v": 2,
            };
            entry.extend(fields);

            let entry = Bytes::from(entry.to_vec().unwrap());
            let outlook = self.losses.before(&entry, &self.head).await;
            self.head.apply(entry.clone()).unwrap();
            self.losses.after(outlook, &entry, &mut self.head, false);
        }

        async fn command(&mut self, command: Document) {
            self.apply(doc! { "op": "c", "ns": "shop.$cmd", "o": command }).await;
        }

        async fn each(&mut self, fields: impl Fn(i32) -> Document) {
            for id in 0..DOCUMENTS {
                self.apply(fields(id)).await;
            }
        }

        async fn emptied_after(mut self, seconds: u32) -> Option<String> {
            self.now.time += seconds;
            self.each(|id| doc! { "op": "d", "o": { "_id": id } }).await;
            self.losses.take(&self.head).map(|loss| loss.reason)
        }
    }

    #[tokio::test]
    async fn expiry_and_compaction_are_no_loss() {
        assert_eq!(Source::with("sessions").await.emptied_after(LIFETIME + 30).await, None);
        assert_eq!(Source::with("enxcol_.patients.esc").await.emptied_after(30).await, None);
    }

    #[tokio::test]
    async fn an_early_deletion_and_a_drop_name_their_collection() {
        let reason = Source::with("sessions").await.emptied_after(30).await.unwrap();
        assert_eq!(
            reason,
            "500 of 500 documents disappeared at the source within 10 min, from shop.sessions"
        );

        let mut source = Source::with("orders").await;
        source.command(doc! { "drop": "orders" }).await;
        assert!(
            source
                .losses
                .take(&source.head)
                .unwrap()
                .reason
                .ends_with("from shop.orders")
        );
    }

    #[tokio::test]
    async fn expiry_by_a_changed_rule_or_date_is_a_loss_also_after_a_restart() {
        for (changes_rule, restarts) in [(true, false), (true, true), (false, false), (false, true)] {
            let mut source = Source::with("sessions").await;
            source.now.time += LIFETIME / 2;
            if changes_rule {
                source
                    .command(doc! { "collMod": "sessions", "index": { "name": "ttl", "expireAfterSeconds": 1 } })
                    .await;
            } else {
                let update = doc! { "$v": 2, "diff": { "u": { "at": DateTime::from_millis(0) } } };
                source
                    .each(|id| doc! { "op": "u", "o2": { "_id": id }, "o": &update })
                    .await;
            }
            if restarts {
                source.losses = HeadLosses::new(LossLimits::default(), &source.head);
            }

            assert!(source.emptied_after(30).await.is_some(), "{changes_rule}, {restarts}");
        }
    }
}
