//! Returns the documents of a live collection to an earlier state.
//!
//! The plan is the difference between that state and the newest one in the backup, so the source is not scanned. A rewind
//! keeps no progress: its own writes reach the backup, and the next one finds only what is left.

use std::sync::Arc;

use bytes::Bytes;
use headwater_head::difference::Prefetch;
use headwater_head::live::is_users;
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::raw;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{Operation, PastLine, RewindView};
use headwater_store::blocks::Blocks;

use super::dataset::{ByKey, Dataset};
use super::diff::{Difference, Differences, comparable_definition, differing_aspects};
use super::lines::Lines;
use super::writer::graph::Graph;
use super::writer::plan::{Destination, Planner, Write};
use super::writer::{Outcome, Purpose, Session, Writes};

/// How many of the server's rejections are quoted; the others usually have the same cause.
const REJECTIONS_SHOWN: u64 = 5;

/// The states that a rewind compares.
pub struct Rewind {
    /// The collection.
    pub namespace: Namespace,
    /// The state to return to.
    pub wanted: Dataset,
    /// The newest state in the backup.
    pub present: Dataset,
    /// The state at the end of the mistake; documents that have changed since are left alone.
    pub keep_newer: Option<Dataset>,
    /// The operations that are undone; empty for all.
    pub only: Vec<Operation>,
}

/// The differences, each with whether it is undone.
struct Steps<'a> {
    differences: Differences<'a>,
    keep_newer: Option<ByKey<'a>>,
    /// The blocks that `keep_newer` needs next.
    prefetch: Prefetch,
    only: &'a [Operation],
}

impl Steps<'_> {
    async fn next(&mut self) -> Result<Option<(Difference, bool)>, RequestError> {
        let Some(difference) = self.differences.next().await? else {
            return Ok(None);
        };
        if self.differences.repeats_key() {
            let message = "documents on several shards have the same _id and differ, so their versions cannot be paired; \
                           `headwater diff NAME --from TIME --show` prints them";
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let mut is_undone = self.only.is_empty() || self.only.contains(&difference.operation());
        if is_undone && let Some(reader) = &mut self.keep_newer {
            if !self.prefetch.reaches(&difference.key) {
                self.prefetch = ByKey::prefetch(&[reader], self.differences.upcoming()).await;
            }

            // The document is rewound only if it still is as the mistake has left it.
            let after_mistake = reader.get_from(&mut self.prefetch, &difference.key).await?;
            is_undone = match &difference.after {
                Some(present) => after_mistake.contains(present),
                None => after_mistake.is_empty(),
            };
        }
        Ok(Some((difference, is_undone)))
    }
}

impl Rewind {
    fn steps(&self) -> Result<Steps<'_>, RequestError> {
        Ok(Steps {
            differences: Differences::new(&self.namespace, &self.wanted, &self.present)?,
            keep_newer: self
                .keep_newer
                .as_ref()
                .map(|dataset| dataset.by_key(&self.namespace))
                .transpose()?,
            prefetch: Prefetch::default(),
            only: &self.only,
        })
    }

    /// Rejects what cannot be rewound, and returns remarks for the user. `live` is the UUID of the collection that would be
    /// written to.
    pub async fn check(&self, live: Option<CollectionUuid>) -> Result<Vec<String>, RequestError> {
        let name = &self.namespace;
        let at = self.wanted.at;
        let conflict = |message: String| Err(RequestError::new(RequestErrorKind::Conflict, message));
        let whole = headwater_model::shell::quoted(&name.as_users_see().to_string());
        let restore = format!(
            "`headwater restore NAME --at {at} --ns-include {whole} --to-dir ./dump` restores the whole collection"
        );
        if let Some(owner) = name.encrypted_owner() {
            return conflict(format!(
                "{name} is a part of {owner}, whose queries would miss documents after a rewind; {restore}"
            ));
        }
        if self.keep_newer.as_ref().is_some_and(|dataset| dataset.at < at) {
            return Err(RequestError::invalid(
                "--keep-newer is before --to; pass the time at which the mistake ended",
            ));
        }

        let wanted = self.wanted.require(name).await?;
        self.present.require_complete(name)?;
        let Some(present) = self.present.definition(name) else {
            return conflict(format!(
                "{name} was dropped or renamed, and a rewind writes only documents; {restore}"
            ));
        };
        if live != Some(present.uuid()) {
            return conflict(format!(
                "the server at --to-uri does not have the {name} of this backup; pass the address of the source"
            ));
        }

        let has = |spec: &Bytes, field| raw::find(spec, field).is_ok_and(|found| found.is_some());
        let either_has = |option| has(wanted.options(), option) || has(present.options(), option);
        if !is_users(name) || present.is_capped() || either_has("timeseries") {
            return conflict(format!(
                "{name} is capped, a time series or a system collection, so single documents cannot be rewritten; \
                 {restore}"
            ));
        }
        if wanted.uuid() != present.uuid() && either_has("encryptedFields") {
            return conflict(format!(
                "{name} uses Queryable Encryption and was replaced since, so its queries would miss the earlier documents; \
                 {restore}"
            ));
        }

        // What a repair corrected looks like a change at the source, and undoing it would destroy sound documents there.
        if self.only != [Operation::Delete]
            && let Some(doubt) = self.wanted.doubts.first()
        {
            return conflict(format!(
                "{doubt}; choose a later point in time, or --only deleted, which overwrites nothing"
            ));
        }

        let mut remarks = self.wanted.doubts.clone();
        remarks.extend_from_slice(&self.wanted.remarks);
        let aspects = differing_aspects(
            Some(comparable_definition(wanted)),
            Some(comparable_definition(present)),
        );
        if !aspects.is_empty() {
            remarks.push(format!(
                "the definition of {name} differs too ({}), and stays as it is",
                aspects.join(", ")
            ));
        }
        let mut specs = present.indexes().iter().chain([present.options()]);
        if specs.any(|spec| has(spec, "expireAfterSeconds")) {
            remarks.push(format!(
                "{name} has a TTL index: the server deletes expired documents again"
            ));
        }
        Ok(remarks)
    }

    /// What the rewind would write.
    pub async fn plan(&self, scratch: &Arc<dyn Blocks>) -> Result<(RewindView, Writes), RequestError> {
        let mut view = RewindView::default();
        let mut steps = self.steps()?;
        let mut planner = Planner::new(scratch);
        let destination = planner.add_destination(Destination::new(
            self.namespace.clone(),
            &self.present,
            Some(&self.namespace),
        ));

        while let Some((difference, is_undone)) = steps.next().await? {
            // The counts are those of the rewind's own writes: it deletes what was inserted since, and inserts what was deleted.
            match difference.operation() {
                _ if !is_undone => view.kept += 1,
                Operation::Insert => view.delete += 1,
                Operation::Delete => view.insert += 1,
                _ => view.replace += 1,
            }
            if is_undone {
                let number = view.delete + view.insert + view.replace;
                planner
                    .add(&Write {
                        number,
                        destination,
                        present: difference.after,
                        wanted: difference.before,
                    })
                    .await?;
            }
        }
        Ok((view, planner.finish(Graph::default()).await?))
    }
}

/// Carries out a plan, keeps `view` current, and sends it before the first batch and after each.
pub async fn write(
    writes: &Writes,
    session: &mut Session<'_>,
    view: &mut RewindView,
    out: &Lines,
) -> Result<(), RequestError> {
    let mut rewinding = Rewinding { view, out };
    rewinding.report().await?;
    writes.carry_out(session, &mut rewinding).await
}

struct Rewinding<'a> {
    view: &'a mut RewindView,
    out: &'a Lines,
}

impl Purpose for Rewinding<'_> {
    type Conflict = ();

    const FOLLOWS_MOVES: bool = false;

    /// A rewind leaves out every document that has changed since its plan.
    fn reconcile(&self, _: &Write, _: Option<&Bytes>) -> Result<Option<Bytes>, ()> {
        Err(())
    }

    async fn record(&mut self, _: &Namespace, _: &Write, outcome: Outcome<()>) -> Result<(), RequestError> {
        match outcome {
            Outcome::Written => self.view.written += 1,
            Outcome::Rejected(reason) => {
                self.view.refused += 1;
                if self.view.refused <= REJECTIONS_SHOWN {
                    self.out
                        .warn(format!("the server rejected a document: {reason}"))
                        .await?;
                }
            }
            // These documents may be unchanged, so the user has to run the rewind again.
            Outcome::HeldBack | Outcome::Busy => self.view.refused += 1,
            Outcome::AlreadyRight | Outcome::Changed(()) => self.view.skipped += 1,
        }
        Ok(())
    }

    async fn report(&mut self) -> Result<(), RequestError> {
        self.out.send(PastLine::Rewind(self.view.clone())).await
    }
}
