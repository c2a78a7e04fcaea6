//! Tries rules on the documents: on some for the plan, and on all for the result.

use std::collections::BTreeMap;

use headwater_model::CollectionUuid;
use headwater_model::readable;
use headwater_protocol::admin::{RulesTrial, RulesView, WARNING};

use super::doubts::{Doubts, RuleRun, Tally, require_matching_masks};
use super::set::Action;
use super::source::Ruled;
use crate::source::{Source, SourceError};

/// The result counts so many collections one by one. The control state keeps 16 remarks of a restore.
const COLLECTIONS_COUNTED: usize = 6;
/// An error or a result lists so many doubts, for the same reason.
const DOUBTS_LISTED: usize = 5;

/// How the error of a restore begins that has ended with a doubt. To resume it would change nothing.
pub const FAILED_BY_DOUBT: &str =
    "delete what this restore has written, since it may have data that the rules were to withhold";

impl Ruled {
    /// Reads about `budget` bytes, and adds the findings to a plan. A collection is read further until it has shown every mask
    /// that it must have.
    pub async fn try_for_plan(&self, view: &mut RulesView, mut budget: u64) -> Result<(), SourceError> {
        // The small collections come first, and leave the rest of their share to the large ones.
        let tried = self.rules.tried();
        let mut waiting = self.collections();
        waiting.retain(|collection| tried.contains(&collection.uuid));
        waiting.sort_by_key(|collection| collection.bytes);

        let mut runs = Vec::new();
        for (done, collection) in waiting.iter().enumerate() {
            let share = budget / (waiting.len() - done) as u64;
            let Some(mut rows) = self.open(collection.uuid, None).await? else {
                budget = budget.saturating_sub(self.look_through(collection.uuid, share).await?);
                continue;
            };
            while rows.read_batch().await?.is_some() {
                if rows.run.tally.bytes_read > share && rows.run.unmatched_mask().is_none() {
                    break;
                }
            }
            budget = budget.saturating_sub(rows.run.tally.bytes_read);
            runs.push(rows.run);
        }

        require_matching_masks(&runs).map_err(SourceError::Rule)?;
        let doubts = self.doubts(&runs).map_err(SourceError::Rule)?;
        add_findings(&runs, doubts, view);
        Ok(())
    }

    /// The remarks of a restore that has ended: its doubts, and what was kept and changed. In version 2, a doubt fails it.
    pub async fn conclude(&self) -> Result<Vec<String>, SourceError> {
        let mut runs = Vec::new();
        for uuid in self.rules.rewritten() {
            runs.extend(self.run_to_end(uuid).await?);
        }
        for uuid in self.rules.watches.keys() {
            self.look_through(*uuid, u64::MAX).await?;
        }

        let doubts = self
            .doubts(&runs)
            .map_err(|doubts| SourceError::Rule(format!("{FAILED_BY_DOUBT}: {doubts}")))?;
        let warnings = abridge(&[doubts.settled, doubts.advisory].concat())
            .into_iter()
            .map(|doubt| format!("{WARNING}{doubt}"));

        runs.retain(|run| run.applied.is_restored);
        runs.sort_by(|a, b| a.applied.name.cmp(&b.applied.name));
        Ok(warnings.chain(self.count_lines(&runs)).collect())
    }

    /// Reads about `budget` bytes of a collection to look for excluded ids, unless all of it was seen. Returns the bytes read.
    async fn look_through(&self, uuid: CollectionUuid, budget: u64) -> Result<u64, SourceError> {
        if self.watches.lock().get(&uuid).is_none_or(|watch| watch.is_whole) {
            return Ok(0);
        }

        let mut bytes = 0;
        let mut rows = self.rows(uuid, None).await?;
        while bytes <= budget
            && let batch @ [_, ..] = &rows.next_batch().await?[..]
        {
            bytes += batch.iter().map(|row| row.doc.len() as u64).sum::<u64>();
        }
        Ok(bytes)
    }

    /// Reads one collection until it has shown every mask that it must have, and fails if it does not.
    pub async fn try_masks(&self, uuid: CollectionUuid) -> Result<(), SourceError> {
        let Some(mut rows) = self.open(uuid, None).await? else {
            return Ok(());
        };
        while rows.run.unmatched_mask().is_some() && rows.read_batch().await?.is_some() {}
        require_matching_masks(&[rows.run]).map_err(SourceError::Rule)
    }

    /// Fails if the rules are strict, and the definitions alone raise a doubt about them.
    pub fn check_definitions(&self) -> Result<(), SourceError> {
        self.doubts(&[]).map(drop).map_err(SourceError::Rule)
    }

    /// All doubts, from the definitions and from what the runs have met. With strict rules, the settled ones are an error.
    fn doubts(&self, runs: &[RuleRun<'_>]) -> Result<Doubts, String> {
        let mut doubts = Doubts::of(runs);
        doubts.settled.splice(..0, self.rules.doubts.iter().cloned());

        for run in runs {
            let name = &run.applied.name;
            for (mask, doubt) in self.rules.doubts_of_integers.get(name).into_iter().flatten() {
                if run.tally.matches[*mask].has_integers {
                    doubts.settled.push(format!("{name}: {doubt}"));
                }
            }
        }

        doubts.advisory.extend(self.rules.advisory_doubts.iter().cloned());
        for (uuid, watch) in self.watches.lock().iter() {
            let name = &self.rules.collections[uuid].name;
            doubts.settled.extend(watch.certain_doubts(name));
            doubts.advisory.extend(watch.advisory_doubts(name));
        }

        if self.rules.is_strict && !doubts.settled.is_empty() {
            return Err(abridge(&doubts.settled).join("\n"));
        }
        Ok(doubts)
    }

    /// The lines that count what was kept and masked. The documents of a time series are its buckets.
    fn count_lines(&self, runs: &[RuleRun<'_>]) -> Vec<String> {
        let has_masks = !self.rules.masked().is_empty();
        let count_line = |runs: &[RuleRun<'_>]| {
            let sum = |count: fn(&Tally) -> u64| runs.iter().map(|run| count(&run.tally)).sum::<u64>();
            let mut line = format!(
                "kept {} of {} documents",
                sum(|tally| tally.kept),
                sum(|tally| tally.read)
            );
            if has_masks {
                line += &format!(", and masked {} values", sum(Tally::changed));
            }
            if let spared @ 1.. = sum(|tally| tally.spared) {
                line += &format!("; {spared} documents were spared");
            }
            line
        };
        let mut lines = vec![format!("the rules {}", count_line(runs))];

        let emptied = runs.iter().filter(|run| run.tally.kept == 0 && run.tally.read > 0);
        let others = self
            .rules
            .collections
            .values()
            .filter(|applied| matches!(applied.action, Action::Empty));
        let mut empty = Vec::from_iter(
            emptied
                .map(|run| run.applied)
                .chain(others)
                .map(|applied| &applied.name),
        );
        if !empty.is_empty() {
            empty.sort();
            lines.push(format!(
                "no document was kept of {}",
                readable::some_of(&empty, empty.len())
            ));
        }

        if runs.len() > 1 {
            for run in runs.iter().filter(|run| run.tally.kept > 0).take(COLLECTIONS_COUNTED) {
                lines.push(format!(
                    "{}: {}",
                    run.applied.name,
                    count_line(std::slice::from_ref(run))
                ));
            }
        }
        lines
    }
}

fn abridge(doubts: &[String]) -> Vec<String> {
    let mut first = Vec::from_iter(doubts.iter().take(DOUBTS_LISTED).cloned());
    if let more @ 1.. = doubts.len() - first.len() {
        first.push(format!("and {more} more doubts"));
    }
    first
}

fn add_findings(runs: &[RuleRun<'_>], doubts: Doubts, view: &mut RulesView) {
    let by_name = BTreeMap::from_iter(runs.iter().map(|run| (run.applied.name.to_string(), run)));
    for planned in &mut view.collections {
        let Some(RuleRun { rewrite, tally, .. }) = by_name.get(&planned.namespace) else {
            continue;
        };

        let met = rewrite.masks.all.iter().zip(&tally.matches);
        let examples =
            Vec::from_iter(met.filter_map(|(mask, met)| Some(format!("{}: {}", mask.path, met.example.as_ref()?))));
        planned.example = (!examples.is_empty()).then(|| examples.join(", "));
        planned.documents_read = Some(tally.read);
        planned.documents_kept = Some(tally.kept);
    }

    view.trial = Some(RulesTrial {
        documents_read: runs.iter().map(|run| run.tally.read).sum(),
        is_complete: runs.iter().all(|run| run.tally.is_whole),
        doubts: [doubts.settled, doubts.advisory].concat(),
        open_doubts: doubts.open,
    });
}
