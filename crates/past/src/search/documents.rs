//! The three phases of a search that need documents. The oplog has no old values, so each follows the documents from where a
//! stretch begins.
//!
//! `mark_matching`, `mark_expired` and `add_documents` work alike.
//! They replay the stretch of one replica set into a journal, in which the changes of interest are
//! *candidates*. `visit_candidates` then gives each candidate with its document before and after the change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headwater_head::difference::Prefetch;
use headwater_model::{CollectionUuid, Ts, limits};
use headwater_point_in_time::expiry::Expiry;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::{DocumentDiff, Operation};

use super::Search;
use crate::activity::{Activity, Finding};
use crate::backup::all_stretches;
use crate::dataset::ByKey;
use crate::journal::{Followed, Histories, Journal, Step};
use crate::json;
use crate::kind::Kind;
use crate::replay::Interest;
use crate::stretches::Stretch;
use crate::user_data::concerns_user_data;

/// The member's number in a journal that has only one replica set.
const ONLY_MEMBER: u32 = 0;

impl Search<'_> {
    /// Marks the changes whose documents meet the filters, and returns one of them.
    pub(super) async fn mark_matching(
        &self,
        member: usize,
        stretch: &Stretch,
        activity: &mut Activity<'_>,
    ) -> Result<Option<DocumentDiff>, RequestError> {
        let everything = Interest::everything();
        let mut followed = Followed::new();
        // The replay is repeated until the journal has followed every renamed collection from the start.
        let histories = loop {
            let Some(mut replay) = self.backup.replay(member, stretch, &everything, self.out).await? else {
                return Ok(None);
            };
            replay.warn_only_of(&Namespaces::Nothing, Ts::MAX);

            let mut journal = Journal::new(self.backup.scratch(), followed.clone());
            while let Some(event) = replay.next().await? {
                let is_chosen = event.is_in(&self.selector.namespaces);
                if is_chosen || journal.follows(event.collection) {
                    let is_candidate = is_chosen && self.selector.admits(&event);
                    journal.add(event, ONLY_MEMBER, is_candidate).await?;
                }
            }

            let histories = journal.finish();
            if histories.renamed == followed {
                break histories;
            }
            followed = histories.renamed;
        };

        let mut example = None;
        self.visit_candidates(member, stretch, &histories, |change| {
            let states = [&change.before.document, change.after];
            if self.selector.matches(states)? {
                example.get_or_insert_with(|| json::example(&change.kind.namespace, states));
                activity.add_finding(&change.kind, change.step.at, Finding::Searched);
            }
            Ok(())
        })
        .await?;
        Ok(example)
    }

    /// Marks the deletions in these collections that a TTL index explains.
    pub(super) async fn mark_expired(
        &self,
        member: usize,
        stretch: &Stretch,
        collections: &BTreeSet<CollectionUuid>,
        activity: &mut Activity<'_>,
    ) -> Result<(), RequestError> {
        if collections.is_empty() {
            return Ok(());
        }
        let everything = Interest::everything();
        let Some(mut replay) = self.backup.replay(member, stretch, &everything, self.out).await? else {
            return Ok(());
        };
        replay.warn_only_of(&Namespaces::Nothing, Ts::MAX);

        let mut rules = Rules::new();
        for uuid in collections {
            rules.insert((*uuid, Ts::ZERO), replay.expiry(*uuid));
        }
        let mut journal = Journal::new(self.backup.scratch(), Followed::new());
        while let Some(event) = replay.next().await? {
            if !collections.contains(&event.collection) {
                continue;
            }
            if !event.operation.is_of_document() {
                rules.insert((event.collection, event.at), replay.expiry(event.collection));
            }
            let is_candidate = event.may_be_automatic_deletion();
            journal.add(event, ONLY_MEMBER, is_candidate).await?;
        }

        self.visit_candidates(member, stretch, &journal.finish(), |change| {
            if let Some(finding) = expiry_of(change, &rules) {
                activity.add_finding(&change.kind, change.step.at, finding);
            }
            Ok(())
        })
        .await
    }

    /// Reads the documents of the changes between two positions: the first ones of each collection, while there is `room`.
    pub(super) async fn add_documents(
        &self,
        since: Ts,
        until: Ts,
        room: &mut usize,
        activity: &mut Activity<'_>,
    ) -> Result<(), RequestError> {
        let everything = Interest::everything();
        let window = self.backup.stretches(since, until).await?;

        for (member, stretch) in all_stretches(&window) {
            let Some(mut replay) = self.backup.replay(member, stretch, &everything, self.out).await? else {
                continue;
            };
            replay.warn_only_of(&Namespaces::Nothing, Ts::MAX);

            let mut counts = BTreeMap::<CollectionUuid, usize>::new();
            let mut journal = Journal::new(self.backup.scratch(), Followed::new());
            while *room > 0
                && let Some(event) = replay.next().await?
            {
                let count = counts.entry(event.collection).or_default();
                // A mass change in one collection must leave room for the related changes in others.
                let has_room = *count < limits::INCIDENT_DOCUMENTS_MAX / 4;
                if has_room
                    && event.operation.is_of_document()
                    && concerns_user_data(&event)
                    && !replay.excludes(&event)
                {
                    *count += 1;
                    *room -= 1;
                    let is_candidate = !event.is_migration;
                    journal.add(event, ONLY_MEMBER, is_candidate).await?;
                }
            }
            drop(replay);

            self.visit_candidates(member, stretch, &journal.finish(), |change| {
                let before = change.before.document.as_deref();
                activity.add_document(&change.kind, change.step.at, before, change.after.as_deref());
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Takes each document from the start of a stretch through its changes, and calls `visit` for each change that is a
    /// candidate.
    async fn visit_candidates(
        &self,
        member: usize,
        stretch: &Stretch,
        histories: &Histories,
        mut visit: impl FnMut(&Candidate<'_>) -> Result<(), RequestError> + Send,
    ) -> Result<(), RequestError> {
        let start = self.backup.member_before(member, stretch, &histories.names()?).await?;
        let names = start.names_by_uuid();
        let mut reader = histories.read();

        for (uuid, trail) in &histories.trails {
            let mut documents = start.by_key_of(names.get(uuid).copied())?;
            let mut prefetch = Prefetch::default();
            while let Some(key) = reader.next_document(*uuid).await? {
                if !reader.may_be_selected().await? {
                    continue;
                }

                if !prefetch.reaches(&key) {
                    let keys = reader.upcoming(*uuid, &key).await?;
                    prefetch = ByKey::prefetch(&[&documents], keys).await;
                }

                let mut before = Version {
                    since: Ts::ZERO,
                    document: documents.get_from(&mut prefetch, &key).await?.pop(),
                };
                let mut oldest = before.clone();
                let mut previous = before.clone();
                while let Some(step) = reader.next_step().await? {
                    let after = Version {
                        since: step.at,
                        document: step.apply(&before.document)?,
                    };
                    if step.is_candidate {
                        visit(&Candidate {
                            collection: *uuid,
                            kind: Kind::of_step(&trail.names[step.name], &step),
                            step: &step,
                            earlier: [&oldest, &previous],
                            before: &before,
                            after: &after.document,
                        })?;
                    }

                    previous = std::mem::replace(&mut before, after);
                    // An insert begins a new document, to which the earlier versions do not belong.
                    if step.operation == Operation::Insert {
                        oldest = before.clone();
                        previous = before.clone();
                    }
                }
            }
        }
        Ok(())
    }
}

/// The rule of expiry that a collection has from a position on.
type Rules = BTreeMap<(CollectionUuid, Ts), Expiry>;

/// A document from a position on.
#[derive(Clone)]
struct Version {
    since: Ts,
    document: Option<Bytes>,
}

/// A change, with its document.
struct Candidate<'a> {
    collection: CollectionUuid,
    kind: Kind,
    step: &'a Step,
    /// The oldest known version, and the one that `before` replaced.
    earlier: [&'a Version; 2],
    before: &'a Version,
    after: &'a Option<Bytes>,
}

/// Explains a deletion by a TTL index; `None` if the document was not due. It is ordinary expiry only if the document would
/// have been due with its earlier dates and rules too.
fn expiry_of(deletion: &Candidate<'_>, rules: &Rules) -> Option<Finding> {
    let now = deletion.step.at;
    let rules = Vec::from_iter(rules.range((deletion.collection, Ts::ZERO)..=(deletion.collection, now)));
    let is_due = |version: &Version, rule: &Expiry| {
        let due = version.document.as_ref().and_then(|document| rule.due(document));
        due.is_some_and(|due| due <= i64::from(now.seconds()))
    };
    let rule_at = |at: Ts| {
        rules
            .iter()
            .rfind(|((_, since), _)| *since <= at)
            .map(|(_, rule)| *rule)
    };
    let was_due = |version: &Version| rule_at(version.since).is_some_and(|rule| is_due(version, rule));

    let present_rule = rule_at(now)?;
    if !is_due(deletion.before, present_rule) {
        return None;
    }

    let [oldest, previous] = deletion.earlier;
    let last_sparing = rules.windows(2).rfind(|pair| !is_due(deletion.before, pair[0].1));
    let new_rule = last_sparing.map(|pair| pair[1].0.1);
    if was_due(oldest) && was_due(previous) {
        return Some(Finding::Expired(new_rule));
    }

    // If the present rule would spare an earlier version, a new date is the cause. It came right after that version, or soon.
    let new_date = if !is_due(previous, present_rule) {
        Some(deletion.before.since)
    } else if !is_due(oldest, present_rule) {
        Some(previous.since)
    } else {
        None
    };
    Some(new_date.max(new_rule).map_or(Finding::Expired(None), Finding::Hastened))
}
