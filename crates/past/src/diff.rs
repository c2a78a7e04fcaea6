//! Compares two instants of a deployment. Collections are paired by name, documents by `_id`.
//!
//! The trees of the two instants give *candidates*: the keys at which they may differ. Each candidate is then read from both
//! instants, across all shards, and compared. Candidates are taken in groups, so that their blocks can be read ahead.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_head::Collection;
use headwater_head::difference::{Candidates, Prefetch, UpcomingKeys};
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::collection::Canonical;
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{CollectionDiff, DocumentDiff, Operation, PastLine};

use super::dataset::{ByKey, Dataset, Part};
use super::errors::unreadable;
use super::json;
use super::lines::Lines;

/// A document that differs; at least one instant has it.
pub struct Difference {
    /// Its key.
    pub key: DocumentKey,
    /// The document at the first instant.
    pub before: Option<Bytes>,
    /// The document at the second instant.
    pub after: Option<Bytes>,
}

impl Difference {
    /// Pairs the documents that have one key. Each side can have several, because `_id` is unique only within a shard.
    pub fn between(key: &DocumentKey, mut before: Vec<Bytes>, mut after: Vec<Bytes>) -> Vec<Difference> {
        // Documents that are equal on both sides cancel out.
        before.retain(|old| after.extract_if(.., |new| new == old).count() == 0);

        let pairs = 0..before.len().max(after.len());
        pairs
            .map(|_| Difference {
                key: key.clone(),
                before: before.pop(),
                after: after.pop(),
            })
            .collect()
    }

    /// The operation that leads from the first instant to the second.
    pub fn operation(&self) -> Operation {
        match (&self.before, &self.after) {
            (None, _) => Operation::Insert,
            (_, None) => Operation::Delete,
            _ => Operation::Update,
        }
    }
}

/// The differences of one collection, in the order of keys. A document that only moved to another shard is none.
pub struct Differences<'a> {
    candidates: Candidates,
    /// The next candidates, whose blocks `prefetch` reads.
    upcoming: UpcomingKeys,
    prefetch: Prefetch,
    before: ByKey<'a>,
    after: ByKey<'a>,
    /// The remaining differences of the current key.
    found: Vec<Difference>,
    /// Keys up to this one are left out.
    resume_after: Option<DocumentKey>,
}

impl<'a> Differences<'a> {
    /// Compares the collections that have this name.
    pub fn new(name: &Namespace, from: &'a Dataset, to: &'a Dataset) -> Result<Self, RequestError> {
        Differences::across_rename(name, from, name, to)
    }

    /// Compares the collection `former` of one instant with the collection `name` of another.
    pub fn across_rename(
        former: &Namespace,
        from: &'a Dataset,
        name: &Namespace,
        to: &'a Dataset,
    ) -> Result<Self, RequestError> {
        let old = from.parts(former);
        let new = to.parts(name);
        let shards: BTreeSet<&String> = old.iter().chain(new).map(|part| &part.shard).collect();
        let has_same_chunks = from.chunks(former) == to.chunks(name);

        let mut candidates = Candidates::default();
        for shard in shards {
            let lookup = |parts: &'a [Part]| {
                parts
                    .iter()
                    .find(|part| part.shard == *shard)
                    .map(Part::lookup)
                    .transpose()
            };
            if has_same_chunks {
                candidates.add([lookup(old)?, lookup(new)?]);
            } else {
                // A document that was deleted after its chunk moved may be unchanged here, as an orphan.
                candidates.add([lookup(old)?, None]);
                candidates.add([None, lookup(new)?]);
            }
        }

        Ok(Differences {
            candidates,
            upcoming: UpcomingKeys::default(),
            prefetch: Prefetch::default(),
            before: from.by_key(former)?,
            after: to.by_key(name)?,
            found: Vec::new(),
            resume_after: None,
        })
    }

    /// Whether another document with the key of the last one differs too.
    pub fn repeats_key(&self) -> bool {
        !self.found.is_empty()
    }

    /// The next document that differs.
    pub async fn next(&mut self) -> Result<Option<Difference>, RequestError> {
        while self.found.is_empty()
            && let Some(key) = self.next_candidate().await?
        {
            // Layers in scratch storage are not metered, so nothing else may yield here.
            tokio::task::coop::consume_budget().await;
            let before = self.before.get_from(&mut self.prefetch, &key).await?;
            let after = self.after.get_from(&mut self.prefetch, &key).await?;
            self.found = Difference::between(&key, before, after);
        }
        Ok(self.found.pop())
    }

    /// Some of the next keys that may differ.
    pub(super) fn upcoming(&self) -> UpcomingKeys {
        self.upcoming.clone()
    }

    async fn next_candidate(&mut self) -> Result<Option<DocumentKey>, RequestError> {
        if let Some(key) = self.upcoming.pop() {
            return Ok(Some(key));
        }

        while self.upcoming.has_room()
            && let Some(key) = self.candidates.next().await.map_err(unreadable)?
        {
            tokio::task::coop::consume_budget().await;
            if self.resume_after.as_ref().is_none_or(|last| *last < key) {
                self.upcoming.push(&key);
            }
        }

        self.prefetch = ByKey::prefetch(&[&self.before, &self.after], self.upcoming()).await;
        Ok(self.upcoming.pop())
    }
}

/// Where a comparison continues after an error; empty before its first attempt.
#[derive(Default)]
pub struct Progress(pub(super) Option<Checkpoint>);

/// How far the comparison of one collection has come.
pub(super) struct Checkpoint {
    pub name: Namespace,
    /// The last key that was reported.
    pub last_key: Option<DocumentKey>,
    /// The counts up to that key.
    pub summary: CollectionDiff,
}

/// Sends a line for each collection that differs, after its documents if `show` is set. After an error of the stores it can be
/// called again with other datasets of the same instants.
pub async fn run(
    names: &Namespaces,
    from: &Dataset,
    to: &Dataset,
    show: bool,
    progress: &mut Progress,
    out: &Lines,
) -> Result<(), RequestError> {
    let (mut chosen, omission_remark) = choose_collections(names, from.names().chain(to.names()), &[from, to])?;
    if let Some(checkpoint) = &progress.0 {
        chosen.retain(|name| **name >= checkpoint.name);
    } else {
        out.send(PastLine::From(from.at.into())).await?;
        out.send(PastLine::To(to.at.into())).await?;
        let earlier = if from.at <= to.at { from } else { to };
        let warnings = earlier
            .doubts
            .iter()
            .chain(&from.remarks)
            .chain(&to.remarks)
            .chain(&omission_remark);
        for warning in warnings {
            out.warn(warning.clone()).await?;
        }
    }

    for name in chosen {
        let mut report = Report::new(name, from, to.definition(name).map(comparable_definition), show, out);
        let mut last = None;
        if let Some(checkpoint) = progress.0.take() {
            last = checkpoint.last_key;
            report.summary = checkpoint.summary;
        }

        let comparison = async {
            let mut differences = Differences {
                resume_after: last.clone(),
                ..Differences::new(name, from, to)?
            };
            while let Some(difference) = differences.next().await? {
                report.add(&difference).await?;
                last = Some(difference.key);
            }
            Ok(())
        };
        if let Err(error) = comparison.await {
            progress.0 = Some(Checkpoint {
                name: name.clone(),
                last_key: last,
                summary: report.summary,
            });
            return Err(error);
        }
        report.finish().await?;
    }
    Ok(())
}

/// The collections that are compared, of those that either side has.
///
/// Those whose documents a side lacks are named in a remark instead.
pub(super) fn choose_collections<'a>(
    names: &Namespaces,
    all: impl Iterator<Item = &'a Namespace>,
    sides: &[&Dataset],
) -> Result<(BTreeSet<&'a Namespace>, Option<String>), RequestError> {
    let mut chosen: BTreeSet<&Namespace> = all.filter(|name| names.contains(name)).collect();
    if chosen.is_empty() && *names != Namespaces::OfUsers {
        let message = "--ns-include matches no collection on either side; check its spelling";
        return Err(RequestError::new(RequestErrorKind::NotFound, message));
    }

    let require = |name: &Namespace| sides.iter().try_for_each(|side| side.require_complete(name));
    let lacking = Vec::from_iter(chosen.extract_if(.., |name| require(name).is_err()));
    let Some(first) = lacking.first() else {
        return Ok((chosen, None));
    };
    // With nothing left to compare, the lack is an error.
    if chosen.is_empty() {
        require(first)?;
    }

    let remark = format!(
        "collections that the backup lacks because of its filter are not compared: {}, such as {first}",
        lacking.len()
    );
    Ok((chosen, Some(remark)))
}

/// Counts and sends the differences of one collection.
pub(super) struct Report<'a> {
    pub summary: CollectionDiff,
    show: bool,
    out: &'a Lines,
}

impl<'a> Report<'a> {
    pub fn new(name: &Namespace, from: &Dataset, to: Option<ComparableDefinition>, show: bool, out: &'a Lines) -> Self {
        let summary = CollectionDiff {
            namespace: name.to_string(),
            definition: differing_aspects(from.definition(name).map(comparable_definition), to),
            ..CollectionDiff::default()
        };
        Report { summary, show, out }
    }

    pub async fn add(&mut self, difference: &Difference) -> Result<(), RequestError> {
        match difference.operation() {
            Operation::Insert => self.summary.added += 1,
            Operation::Delete => self.summary.removed += 1,
            _ => self.summary.changed += 1,
        }
        if !self.show {
            return Ok(());
        }

        let shown = DocumentDiff {
            namespace: self.summary.namespace.clone(),
            before: difference.before.as_deref().map(json::relaxed).transpose()?,
            after: difference.after.as_deref().map(json::relaxed).transpose()?,
        };
        self.out.send(PastLine::Difference(shown)).await
    }

    pub async fn finish(self) -> Result<(), RequestError> {
        let summary = self.summary;
        if summary.added + summary.removed + summary.changed == 0 && summary.definition.is_empty() {
            return Ok(());
        }
        self.out.send(PastLine::Collection(summary)).await
    }
}

/// The UUID of a collection, with its options and indexes.
pub(super) type ComparableDefinition = (CollectionUuid, Canonical);

pub(super) fn comparable_definition(collection: &Collection) -> ComparableDefinition {
    let indexes = collection.indexes().iter().map(AsRef::as_ref);
    (collection.uuid(), Canonical::of(collection.options(), indexes))
}

/// Names the aspects in which two definitions differ, such as "replaced".
pub(super) fn differing_aspects(old: Option<ComparableDefinition>, new: Option<ComparableDefinition>) -> Vec<String> {
    let (old, new) = match (old, new) {
        (Some(old), Some(new)) => (old, new),
        (None, _) => return vec!["created".to_owned()],
        (_, None) => return vec!["dropped".to_owned()],
    };
    let (old_uuid, old_definition) = old;
    let (new_uuid, new_definition) = new;

    let replaced = (old_uuid != new_uuid).then_some("replaced");
    let parts = old_definition.differing_parts(&new_definition);
    replaced.into_iter().chain(parts).map(str::to_owned).collect()
}
