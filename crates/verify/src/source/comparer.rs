//! Decides what becomes of differences: they are confirmed at the primary, reported, and repaired.
//!
//! A *suspect* is a document that may differ. It is read at a secondary first, and at the primary only if it still differs. The
//! primary's version becomes a *correction*. Corrections wait in memory until [`Comparer::repair`] applies them all to the head.
//!
//! ```text
//! compare_range   finds the suspects of a range of `_id`s
//! settle          reads each on both sides: it is equal, different, or undecided because it has changed meanwhile
//! correct         records the differences as damage, and keeps the corrections
//! repair          places a hold, publishes an image with the corrections, and clears the damage
//! ```
//!
//! A document that ends neither equal nor corrected is *unsettled*. The [`Mode`] leaves out some of these steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_backup::replica_set::head_requests::RepairKind;
use headwater_backup::replica_set::holds::Event;
use headwater_cluster::HoldCause;
use headwater_cluster::integrity::{CheckProgress, Comparison, DamageKind};
use headwater_cluster::sharding::member_of;
use headwater_daemon_context::work::WorkError;
use headwater_head::{Head, LostRange, Repair};
use headwater_model::{Namespace, Ts, limits};
use headwater_oplog::raw;
use headwater_oplog::source::Compatibility;
use headwater_protocol::comparison::ComparedMember::{Primary, Secondary};
use headwater_protocol::comparison::Layout;
use tokio::time::Instant;

use super::definitions;
use super::documents::{self, Difference, Suspects};
use super::ranges::{ComparedCollection, Range, Ranges, has_views};
use super::sides::Sides;
use crate::damage::{clear_damage, repair_or_record};
use crate::finding::Finding;

/// How often a document is read that changes each time. After that it is left to the next comparison.
const READ_ATTEMPTS: usize = 3;
/// How long corrections wait for others. Each repair is a snapshot, and a failover repeats what came after the last.
pub(super) const CORRECTIONS_WAIT: Duration = Duration::from_secs(120);
/// The memory that a correction takes beside its document.
const CORRECTION_BYTES: u64 = 128;

/// Corrections that have not taken effect yet.
struct Pending {
    /// When the first one was found.
    since: Instant,
    /// The memory that they take.
    bytes: u64,
    /// For each collection the first difference, and the number of all.
    collections: BTreeMap<Namespace, (String, u64)>,
}

/// What becomes of differences.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// They are recorded as damage.
    Report,
    /// They are recorded as damage until they are repaired.
    Repair,
    /// They are documents that the head has lost. The source has not left its oplog, so nothing is recorded or held.
    Heal,
}

/// Compares definitions and ranges, and counts what it finds.
pub(super) struct Comparer {
    pub sides: Sides,
    /// The counts and findings that users see. Its field `comparison` is kept in `position` meanwhile.
    pub progress: CheckProgress,
    /// How far the comparison has got, and what it has met so far.
    pub position: Comparison,
    /// In [`Mode::Heal`], the lost ranges of the collection that is compared.
    pub lost: Vec<LostRange>,
    mode: Mode,
    pending: Option<Pending>,
    /// The collections with differences that stay.
    unrepaired: BTreeSet<Namespace>,
}

/// The name under which differences of a collection are recorded as damage.
fn damage_key(namespace: &Namespace) -> String {
    format!("source/{namespace}")
}

impl Comparer {
    pub fn new(sides: Sides, mut progress: CheckProgress, mode: Mode) -> Comparer {
        Comparer {
            sides,
            position: progress.comparison.take().unwrap_or_default(),
            progress,
            lost: Vec::new(),
            mode,
            pending: None,
            unrepaired: BTreeSet::new(),
        }
    }

    /// The progress from which an interrupted comparison may continue; none while corrections are in memory only.
    pub fn durable_progress(&self) -> Option<CheckProgress> {
        self.pending.is_none().then(|| CheckProgress {
            comparison: Some(self.position.clone()),
            ..self.progress.clone()
        })
    }

    /// Compares collections, options, indexes and views.
    pub async fn compare_definitions(&mut self) -> Result<(), WorkError> {
        let suspects = definitions::compare(&self.sides, Secondary).await?;
        if !suspects.is_empty() {
            let mut confirmed = definitions::compare(&self.sides, Primary).await?;
            for (uuid, suspect) in suspects {
                match confirmed.remove(&uuid) {
                    Some(found) => {
                        if self.record_differences(&found.namespace, &found.what, 1, 0).await? {
                            self.sides.repair.correct_definition(uuid, found.source);
                        }
                    }
                    None if self.sides.repair.was_redefined(uuid) => {}
                    None => self.warn_secondary_only(&suspect.namespace, "the definition"),
                }
            }
            // The documents of a missing collection can be compared once the head has that collection.
            self.repair().await?;
        }

        // Views are documents of `system.views`. The source has no order for those, so the first range has them all.
        let open = |head: &Head, _: &Repair| {
            let views = head
                .collections()
                .filter(|collection| has_views(collection) && collection.namespace().is_backed_up());
            views
                .map(|views| Ranges::open(head, views, None))
                .collect::<Result<Vec<_>, _>>()
        };
        for mut views in self.sides.read_head(open).await?? {
            let all = views.next().await?;
            self.compare_range(&views, &all).await?;
        }
        Ok(())
    }

    /// Compares a range of documents, and handles those that differ.
    pub async fn compare_range(&mut self, ranges: &Ranges, range: &Range) -> Result<(), WorkError> {
        let namespace = &ranges.collection.namespace;
        let max_documents = limits::COMPARED_RANGE_MAX_DOCUMENTS as u64;
        // The other half of the limit is for documents that only the source has.
        if range.digest.documents > max_documents / 2 {
            self.position.has_gaps = true;
            self.sides.mark_unsettled();
            let count = range.digest.documents;
            self.warn(format!(
                "{namespace}: {count} documents were not compared: the source cannot read them in ranges of _id"
            ));
            return Ok(());
        }

        // A secondary that lacks a document would agree with a head that has lost it.
        let member = if self.mode == Mode::Heal { Primary } else { Secondary };
        match documents::suspects(&self.sides, member, ranges, range).await? {
            Some(mut suspects) => {
                suspects.retain(|_, suspect| !self.may_differ(namespace, &suspect.id));
                while !suspects.is_empty() {
                    self.settle(&ranges.collection, documents::next_batch(&mut suspects))
                        .await?;
                    self.repair_if_due().await?;
                }
            }
            None => {
                let what = format!("more than {} documents are missing in the backup", max_documents / 2);
                self.record_unrepaired(namespace, &what, 1, &self.resync_advice())
                    .await?;
            }
        }

        self.position.documents += range.digest.documents;
        self.progress.counts.bytes += range.bytes;
        self.repair_if_due().await
    }

    /// Whether a document may differ without a fault. An agent that may not read `admin.system.version` of a replica set rebuilds
    /// it, and knows only the feature compatibility version for certain.
    fn may_differ(&self, namespace: &Namespace, id: &[u8]) -> bool {
        let set = &self.sides.set;
        self.mode != Mode::Heal
            && *namespace == Namespace::versions()
            && member_of(&set.ctx.control.state(), &set.id).is_none()
            && raw::id_of(id).is_ok_and(|id| id.str() != Some(Compatibility::ID))
    }

    /// Finds out which suspects differ. Only the primary is copied: a secondary may be the one that is wrong.
    pub async fn settle(&mut self, collection: &ComparedCollection, mut suspects: Suspects) -> Result<(), WorkError> {
        if self.mode == Mode::Heal {
            return self.settle_lost(collection, suspects).await;
        }

        // Each attempt reads only the suspects that the one before has left undecided.
        for _ in 0..READ_ATTEMPTS {
            let at_secondary = documents::compare(&self.sides, collection, Secondary, suspects).await?;
            let different = at_secondary
                .different
                .into_iter()
                .map(|difference| (difference.key, difference.suspect));
            let mut at_primary = documents::compare(&self.sides, collection, Primary, different.collect()).await?;
            if let Some(equal) = at_primary.equal.first() {
                self.warn_secondary_only(&collection.namespace, &self.describe_document(collection, &equal.id));
            }
            self.correct(collection, at_primary.different).await?;
            suspects = at_secondary.undecided;
            suspects.append(&mut at_primary.undecided);
        }

        if !suspects.is_empty() {
            self.sides.mark_unsettled();
        }
        Ok(())
    }

    /// Copies the suspects that are lost. Any other difference is left to a comparison that reports it and places a hold.
    async fn settle_lost(&mut self, collection: &ComparedCollection, mut suspects: Suspects) -> Result<(), WorkError> {
        suspects.retain(|key, _| self.lost.iter().any(|range| range.contains(key)));
        for _ in 0..READ_ATTEMPTS {
            let seen = documents::compare(&self.sides, collection, Primary, suspects).await?;
            self.correct(collection, seen.different).await?;
            suspects = seen.undecided;
        }
        if !suspects.is_empty() {
            self.sides.mark_unsettled();
        }
        Ok(())
    }

    /// Records differences that the primary has confirmed, and keeps its versions as corrections if they are to be repaired.
    async fn correct(
        &mut self,
        collection: &ComparedCollection,
        differences: Vec<Difference>,
    ) -> Result<(), WorkError> {
        let Some(first) = differences.first() else {
            return Ok(());
        };
        let what = format!(
            "{} {}",
            self.describe_document(collection, &first.suspect.id),
            first.what
        );
        let bytes: usize = differences
            .iter()
            .flat_map(|difference| &difference.source)
            .map(|copy| copy.len())
            .sum();
        if self
            .record_differences(&collection.namespace, &what, differences.len() as u64, bytes as u64)
            .await?
        {
            for difference in differences {
                self.sides
                    .repair
                    .correct_document(collection.uuid, difference.key, difference.source.as_deref());
            }
        }
        Ok(())
    }

    /// Names a document by its `_id`, unless the deployment is encrypted: findings and alerts are not.
    fn describe_document(&self, collection: &ComparedCollection, id: &[u8]) -> String {
        let set = &self.sides.set;
        let state = self.sides.set.ctx.control.state();
        let is_plain = state
            .deployments
            .get(set.id.deployment())
            .is_some_and(|known| known.key.is_none());
        let id: Option<bson::Document> = if is_plain {
            bson::deserialize_from_slice(id).ok()
        } else {
            None
        };
        let kind = if collection.layout == Layout::Views {
            "view"
        } else {
            "document"
        };
        let Some(id) = id.and_then(|mut id| id.remove("_id")) else {
            return format!("a {kind}");
        };

        let id = id.into_relaxed_extjson().to_string();
        let (shown, rest) = id.split_at(id.floor_char_boundary(limits::SHOWN_ID_BYTES));
        format!("the {kind} with _id {shown}{}", if rest.is_empty() { "" } else { "…" })
    }

    /// Records differences, of which `what` is the first. Returns whether the caller shall correct them.
    async fn record_differences(
        &mut self,
        namespace: &Namespace,
        what: &str,
        count: u64,
        bytes: u64,
    ) -> Result<bool, WorkError> {
        if self.mode == Mode::Report || self.position.copied_bytes >= limits::REPAIRED_MAX_BYTES {
            let fix = if self.mode == Mode::Report {
                format!(
                    "`headwater verify source {} --full` repairs it",
                    self.sides.set.id.deployment()
                )
            } else {
                self.resync_advice()
            };
            self.record_unrepaired(namespace, what, count, &fix).await?;
            return Ok(false);
        }

        let pending = self.pending.get_or_insert_with(|| Pending {
            since: Instant::now(),
            bytes: 0,
            collections: BTreeMap::new(),
        });
        let bytes = bytes + count * CORRECTION_BYTES;
        pending.bytes += bytes;
        self.position.copied_bytes += bytes;

        let (_, total) = pending
            .collections
            .entry(namespace.clone())
            .or_insert((what.to_owned(), 0));
        *total += count;
        let is_first_of_collection = *total == count;
        if self.mode == Mode::Repair && is_first_of_collection && !self.unrepaired.contains(namespace) {
            self.record_damage(namespace, what).await?;
        }
        Ok(true)
    }

    fn resync_advice(&self) -> String {
        let name = self.sides.set.id.deployment();
        format!("there are too many differences to repair: run `headwater deployment resync {name}`")
    }

    /// Records differences that stay.
    async fn record_unrepaired(
        &mut self,
        namespace: &Namespace,
        what: &str,
        count: u64,
        fix: &str,
    ) -> Result<(), WorkError> {
        self.progress.faults += count;
        self.position.has_differences = true;
        self.sides.mark_unsettled();
        if self.unrepaired.insert(namespace.clone()) {
            if self.mode != Mode::Heal {
                self.record_damage(namespace, &format!("{what}; {fix}")).await?;
            }
            self.warn(format!("{namespace}: {what}; {fix}"));
        }
        Ok(())
    }

    async fn record_damage(&self, namespace: &Namespace, detail: &str) -> Result<(), WorkError> {
        let finding = Finding::new(DamageKind::Source, &damage_key(namespace), detail);
        repair_or_record(&self.sides.set, finding, false).await.map(drop)
    }

    fn warn_secondary_only(&mut self, namespace: &Namespace, what: &str) {
        self.warn(format!(
            "{namespace}: {what} differed on a secondary only; the backup has what the primary has"
        ));
    }

    /// Logs a finding and keeps it for the report, unless that is full.
    pub fn warn(&mut self, text: String) {
        if self.progress.findings.len() < limits::CHECK_FINDINGS_KEPT {
            tracing::warn!("comparison with the source: {text}");
            self.progress.findings.push(text);
        }
    }

    async fn repair_if_due(&mut self) -> Result<(), WorkError> {
        let is_due =
            |pending: &Pending| pending.bytes >= limits::REPAIR_BYTES || pending.since.elapsed() >= CORRECTIONS_WAIT;
        if self.pending.as_ref().is_some_and(is_due) {
            self.repair().await?;
        }
        Ok(())
    }

    /// Lets the pending corrections take effect.
    pub async fn repair(&mut self) -> Result<(), WorkError> {
        let collections = self
            .pending
            .take()
            .map(|pending| pending.collections)
            .unwrap_or_default();
        if self.mode == Mode::Heal {
            return self.sides.publish_additions(RepairKind::Healing).await;
        }
        let Some((namespace, (what, _))) = collections.first_key_value() else {
            return Ok(());
        };

        let set = self.sides.set.clone();
        let example = format!("{namespace}: {what}");
        if self.progress.repaired == 0 {
            // The backup may have the last copy of what the source has lost. The hold keeps it, and its alert outlasts
            // the repair, so it comes first.
            let before = self.sides.read_head(|head, _| head.applied().ts).await?;
            let reason = format!("the source differed from its oplog ({example}), so the backup copies that again");
            let event = Event::new(before, HoldCause::ChangedWithoutOplog, reason);
            set.place_hold(&event).await?;
            // The repaired image must be later than the point in time that is held.
            self.sides.await_position(Ts(before.0.saturating_add(1))).await?;
        }

        let at = self.sides.publish_repair(RepairKind::Difference(example)).await?;
        for (namespace, (what, count)) in collections {
            self.progress.repaired += count;
            let more = match count {
                1 => String::new(),
                _ => format!(", and {} more differ", count - 1),
            };
            self.warn(format!("{namespace}: {what}{more}; repaired at {at}"));
            if !self.unrepaired.contains(&namespace) {
                clear_damage(&set, &damage_key(&namespace)).await?;
            }
        }
        Ok(())
    }
}
