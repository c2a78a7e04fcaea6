//! Returns the documents of a live collection to an earlier state.
//!
//! The plan is the difference between that state and the newest one in the backup, so the source is not scanned. A rewind
//! keeps no progress: its own writes reach the backup, and the next one finds only what is left.

mod writes;

use bytes::Bytes;
use headwater_head::live::is_users;
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::raw;
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_protocol::past::{Operation, PastLine, RewindView};

use super::Lines;
use super::dataset::{ByKey, Dataset};
use super::diff::{Difference, Differences, defined, redefined};
use crate::routing::{ShardKey, Table};
use writes::{Batch, Outcome};

pub use writes::LiveCollection;

/// How many of the server's refusals are quoted; the others usually have the same cause.
const REFUSALS_SHOWN: u64 = 5;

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
    only: &'a [Operation],
}

impl Steps<'_> {
    async fn next(&mut self) -> Result<Option<(Difference, bool)>, Refusal> {
        let Some(difference) = self.differences.next().await? else {
            return Ok(None);
        };
        if self.differences.repeats_key() {
            let message = "documents on several shards have the same _id and differ, so their versions cannot be paired; \
                           `headwater diff --show` prints them";
            return Err(Refusal::new(RefusalKind::Conflict, message));
        }
        let mut is_undone = self.only.is_empty() || self.only.contains(&difference.operation());
        if is_undone && let Some(then) = &mut self.keep_newer {
            let then = then.get(&difference.key).await?;
            is_undone = match &difference.after {
                Some(present) => then.contains(present),
                None => then.is_empty(),
            };
        }
        Ok(Some((difference, is_undone)))
    }
}

impl Rewind {
    fn steps(&self) -> Result<Steps<'_>, Refusal> {
        Ok(Steps {
            differences: Differences::new(&self.namespace, &self.wanted, &self.present)?,
            keep_newer: self
                .keep_newer
                .as_ref()
                .map(|then| then.by_key(&self.namespace))
                .transpose()?,
            only: &self.only,
        })
    }

    /// Refuses what cannot be rewound, and returns remarks for the user. `live` is the UUID of the collection that would be
    /// written to.
    pub async fn check(&self, live: Option<CollectionUuid>) -> Result<Vec<String>, Refusal> {
        let (name, at) = (&self.namespace, self.wanted.at);
        let conflict = |message: String| Err(Refusal::new(RefusalKind::Conflict, message));
        let restore = format!("`headwater restore --at {at} --ns-include {name}` brings it back whole");
        if self.keep_newer.as_ref().is_some_and(|then| then.at < at) {
            return Err(Refusal::invalid(
                "--keep-newer is before --to; give the end of the mistake",
            ));
        }
        let wanted = self.wanted.require(name).await?;
        let Some(present) = self.present.definition(name) else {
            return conflict(format!(
                "{name} was dropped or renamed, and a rewind writes only documents; {restore}"
            ));
        };
        if live != Some(present.uuid()) {
            return conflict(format!(
                "the server at --to-uri does not have the {name} of this backup; give the address of the source"
            ));
        }
        let has = |spec: &Bytes, field| raw::find(spec, field).is_ok_and(|found| found.is_some());
        if !is_users(name)
            || present.is_capped()
            || [wanted, present].iter().any(|one| has(one.options(), "timeseries"))
        {
            return conflict(format!(
                "{name} is capped, a time series or the server's own, so single documents cannot be put back; {restore}"
            ));
        }
        // What a repair corrected looks like a change at the source, and undoing it would destroy sound documents there.
        if let Some(doubt) = self.wanted.doubts.first().filter(|_| self.only != [Operation::Delete]) {
            return conflict(format!(
                "{doubt}; choose a later instant, or --only deleted, which overwrites nothing"
            ));
        }
        let mut remarks = self.wanted.doubts.clone();
        let aspects = redefined(Some(defined(wanted)), Some(defined(present)));
        if !aspects.is_empty() {
            remarks.push(format!(
                "the definition of {name} differs too ({}), and stays as it is",
                aspects.join(", ")
            ));
        }
        if present
            .indexes()
            .iter()
            .chain([present.options()])
            .any(|spec| has(spec, "expireAfterSeconds"))
        {
            remarks.push(format!(
                "{name} has a TTL index: the server deletes expired documents again"
            ));
        }
        Ok(remarks)
    }

    /// Counts what the rewind would write.
    pub async fn plan(&self) -> Result<RewindView, Refusal> {
        let (mut view, mut steps) = (RewindView::default(), self.steps()?);
        while let Some((difference, is_undone)) = steps.next().await? {
            match difference.operation() {
                _ if !is_undone => view.kept += 1,
                Operation::Insert => view.delete += 1,
                Operation::Delete => view.insert += 1,
                _ => view.replace += 1,
            }
        }
        Ok(view)
    }

    /// Carries out a plan, and sends the progress after each batch.
    pub async fn write(&self, live: &LiveCollection, mut view: RewindView, out: &Lines) -> Result<(), Refusal> {
        // In this order, the values of unique indexes are freed before the documents that had them come back.
        let rounds = [
            (Operation::Insert, view.delete),
            (Operation::Update, view.replace),
            (Operation::Delete, view.insert),
        ];
        let shard_key = self.present.chunks(&self.namespace).map(Table::key);
        for (undone, planned) in rounds {
            if planned == 0 {
                continue;
            }
            let (mut steps, mut batch) = (self.steps()?, Batch::new(undone));
            while let Some((difference, is_undone)) = steps.next().await? {
                if !is_undone || difference.operation() != undone {
                    continue;
                }
                let Some(statement) = live.statement(&difference, shard_key).await? else {
                    view.skipped += 1;
                    continue;
                };
                if shard_key.is_some_and(|key| changes_shard_key(&difference, key)) {
                    report(live.write_alone(statement).await?, &mut view, out).await?;
                    continue;
                }
                if !batch.fits(&statement) {
                    let full = std::mem::replace(&mut batch, Batch::new(undone));
                    report(live.write(full).await?, &mut view, out).await?;
                }
                batch.push(statement);
            }
            report(live.write(batch).await?, &mut view, out).await?;
        }
        Ok(())
    }
}

fn changes_shard_key(difference: &Difference, key: &ShardKey) -> bool {
    let both = difference.before.as_ref().zip(difference.after.as_ref());
    both.is_some_and(|(before, after)| key.of_document(before) != key.of_document(after))
}

async fn report(outcome: Outcome, view: &mut RewindView, out: &Lines) -> Result<(), Refusal> {
    view.written += outcome.written;
    view.skipped += outcome.skipped;
    for reason in outcome.refused {
        view.refused += 1;
        if view.refused <= REFUSALS_SHOWN {
            out.remark(format!("the server refused a document: {reason}")).await?;
        }
    }
    out.send(PastLine::Rewind(view.clone())).await
}
