//! A source with rules. Rows keep the keys of the backup, so that a restore can resume.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter, limits, readable};
use headwater_protocol::admin::RulesView;
use parking_lot::Mutex;

use super::mask::Matches;
use super::set::{Action, Applied, Rewrite, RuleSet};
use crate::source::{PointInTimeCollection, Row, Rows, Source, SourceError};

/// The result counts so many collections one by one. The control state keeps 16 remarks of a restore.
const COLLECTIONS_COUNTED: usize = 6;

/// What a rule has done with one collection.
#[derive(Clone, Debug, Default)]
struct Tally {
    read: u64,
    kept: u64,
    bytes: u64,
    matches: Vec<Matches>,
}

impl Tally {
    fn changed(&self) -> u64 {
        self.matches.iter().map(|matches| matches.changed).sum()
    }
}

/// The documents of a source that rules keep, masked. Collections of the server itself have no rule.
pub struct Ruled {
    source: Arc<dyn Source>,
    rules: RuleSet,
    /// The collections that were read from their first document to their last.
    tallies: Mutex<BTreeMap<CollectionUuid, Tally>>,
}

impl Ruled {
    /// Reads the capped collections with masks once: their pseudonyms may be longer than the values, and a target must make room.
    pub async fn new(source: Arc<dyn Source>, rules: RuleSet) -> Result<Ruled, SourceError> {
        let (masked, tallies) = (rules.masked(), Mutex::default());
        let ruled = Ruled { source, rules, tallies };
        for one in ruled.source.collections() {
            if one.is_capped() && masked.contains(&one.uuid) {
                ruled.tally(one.uuid).await?;
            }
        }
        Ok(ruled)
    }

    async fn open(&self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Option<RuledRows<'_>>, SourceError> {
        let Some(Applied {
            name,
            action: Action::Rewrite(rule),
            ..
        }) = self.rules.0.get(&uuid)
        else {
            return Ok(None);
        };
        Ok(Some(RuledRows {
            whole: after.is_none().then_some((uuid, &self.tallies)),
            rows: self.source.rows(uuid, after).await?,
            name,
            rule,
            tally: Tally {
                matches: vec![Matches::default(); rule.masks.all.len()],
                ..Tally::default()
            },
        }))
    }

    /// Reads a collection again unless it was read whole, as it was not by a restore that resumed.
    async fn tally(&self, uuid: CollectionUuid) -> Result<Option<Tally>, SourceError> {
        let known = self.tallies.lock().get(&uuid).cloned();
        if known.is_some() {
            return Ok(known);
        }
        let Some(mut rows) = self.open(uuid, None).await? else {
            return Ok(None);
        };
        while !rows.next_batch().await?.is_empty() {}
        Ok(Some(rows.tally))
    }

    /// Reads each masked collection until every mask has met its path, and adds the examples to a plan. Fails if a mask meets none,
    /// unless it is optional or no document is kept.
    pub async fn try_masks(&self, view: &mut RulesView) -> Result<(), SourceError> {
        let mut examples = BTreeMap::new();
        for uuid in self.rules.masked() {
            let Some(mut rows) = self.open(uuid, None).await? else {
                continue;
            };
            let (name, masks) = (rows.name, &rows.rule.masks.all);
            let missing = |tally: &Tally| {
                masks
                    .iter()
                    .zip(&tally.matches)
                    .position(|(mask, met)| !mask.optional && !met.is_found)
            };
            while !rows.next_batch().await?.is_empty() && missing(&rows.tally).is_some() {}
            if let Some(number) = missing(&rows.tally).filter(|_| rows.tally.kept > 0) {
                return Err(SourceError::Rule(format!(
                    "{name}: the mask of {} matches nothing in the {} documents that are kept; fix the path, or mark the mask as \
                     optional",
                    masks[number].path, rows.tally.kept
                )));
            }
            let met = masks.iter().zip(&rows.tally.matches);
            let met = met.filter_map(|(mask, met)| Some(format!("{}: {}", mask.path, met.example.as_ref()?)));
            examples.insert(name.to_string(), Vec::from_iter(met).join(", "));
        }
        for planned in &mut view.collections {
            planned.example = examples.remove(&planned.namespace).filter(|text| !text.is_empty());
        }
        Ok(())
    }

    /// What was kept and changed, for people. The documents of a time series are its buckets.
    pub async fn counts(&self) -> Result<Vec<String>, SourceError> {
        let (mut all, mut empty) = (BTreeMap::new(), Vec::new());
        for (uuid, one) in &self.rules.0 {
            let tally = self.tally(*uuid).await?;
            let is_emptied = tally.as_ref().is_some_and(|tally| tally.kept == 0 && tally.read > 0);
            empty.extend((is_emptied || matches!(one.action, Action::Empty)).then_some(&one.name));
            all.extend(tally.map(|tally| (&one.name, [tally.kept, tally.read, tally.changed()])));
        }
        let has_masks = !self.rules.masked().is_empty();
        let line = |[kept, read, changed]: [u64; 3]| {
            if has_masks {
                format!("kept {kept} of {read} documents, and masked {changed} values")
            } else {
                format!("kept {kept} of {read} documents")
            }
        };
        let total = [0, 1, 2].map(|n| all.values().map(|counts| counts[n]).sum());
        let mut lines = vec![format!("the rules {}", line(total))];
        if !empty.is_empty() {
            empty.sort();
            lines.push(format!(
                "no document was kept of {}",
                readable::some_of(&empty, empty.len())
            ));
        }
        let each = all
            .iter()
            .filter(|(_, [kept, ..])| *kept > 0 && all.len() > 1)
            .take(COLLECTIONS_COUNTED);
        lines.extend(each.map(|(name, counts)| format!("{name}: {}", line(*counts))));
        Ok(lines)
    }
}

#[async_trait]
impl Source for Ruled {
    fn filter(&self) -> NamespaceFilter {
        self.source.filter()
    }

    fn collections(&self) -> Vec<PointInTimeCollection> {
        let (mut all, tallies) = (self.source.collections(), self.tallies.lock());
        for one in &mut all {
            match (
                self.rules.0.get(&one.uuid).map(|own| &own.action),
                tallies.get(&one.uuid),
            ) {
                (Some(Action::Empty), _) => (one.documents, one.bytes) = (0, 0),
                (_, Some(tally)) => (one.documents, one.bytes) = (tally.kept, tally.bytes),
                (Some(Action::Rewrite(rule)), None) => one.is_estimate |= rule.has_filter(),
                _ => {}
            }
        }
        all
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        if self
            .rules
            .0
            .get(&uuid)
            .is_some_and(|own| matches!(own.action, Action::Empty))
        {
            return Ok(Box::new(NoRows));
        }
        match self.open(uuid, after.clone()).await? {
            Some(rows) => Ok(Box::new(rows)),
            None => self.source.rows(uuid, after).await,
        }
    }
}

struct NoRows;

#[async_trait]
impl Rows for NoRows {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        Ok(Vec::new())
    }
}

struct RuledRows<'a> {
    rows: Box<dyn Rows + 'a>,
    name: &'a Namespace,
    rule: &'a Rewrite,
    tally: Tally,
    /// Where the tally goes at the end, if it began with the first document.
    whole: Option<(CollectionUuid, &'a Mutex<BTreeMap<CollectionUuid, Tally>>)>,
}

impl RuledRows<'_> {
    fn error(&self, why: &str) -> SourceError {
        SourceError::Rule(format!("{}: {why}", self.name))
    }

    /// The errors of the backup name documents by their `_id`.
    fn without_ids(&self, fault: SourceError) -> SourceError {
        match fault {
            SourceError::Away(_) => fault,
            SourceError::Lost { .. } => self.error("some documents are lost; --skip-damaged restores the rest"),
            _ => self.error("a document cannot be read; run `headwater verify data`"),
        }
    }

    fn rewrite(&mut self, batch: Vec<Row>) -> Result<Vec<Row>, SourceError> {
        let (rule, mut kept) = (self.rule, Vec::with_capacity(batch.len()));
        self.tally.read += batch.len() as u64;
        // The errors of the query language quote values.
        let failed = "the rule fails on a document; `headwater query` with the same filter shows why";
        for row in batch {
            if rule.keeps(&row.doc).map_err(|_| self.error(failed))? {
                kept.push(row);
            }
        }
        let size: usize = kept.iter().map(|row| row.doc.len()).sum();
        let (mut out, mut ends) = (Vec::with_capacity(size + size / 4), Vec::with_capacity(kept.len()));
        // Even unchanged documents are copied: a few of them would otherwise hold all blocks that they came from.
        for row in &kept {
            let only = rule.only.as_ref().map(|only| only.apply(&row.doc));
            let (only, start) = (only.transpose().map_err(|_| self.error(failed))?, out.len());
            let document = only.as_deref().unwrap_or(&row.doc);
            if rule.masks.all.is_empty() {
                out.extend_from_slice(document);
            } else {
                let written = rule.masks.write(&mut out, document, &mut self.tally.matches);
                written.map_err(|error| self.error(&rule.masks.explain(&error)))?;
            }
            if out.len() - start > limits::DOCUMENT_MAX_BYTES.max(row.doc.len()) {
                return Err(self.error("a document would exceed 16 MiB with its masks; use remove"));
            }
            ends.push(start..out.len());
        }
        (self.tally.kept, self.tally.bytes) =
            (self.tally.kept + kept.len() as u64, self.tally.bytes + out.len() as u64);
        let out = Bytes::from(out);
        kept.iter_mut()
            .zip(ends)
            .for_each(|(row, range)| row.doc = out.slice(range));
        Ok(kept)
    }
}

#[async_trait]
impl Rows for RuledRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        loop {
            let batch = self.rows.next_batch().await.map_err(|fault| self.without_ids(fault))?;
            if batch.is_empty() {
                if let Some((uuid, tallies)) = self.whole {
                    tallies.lock().insert(uuid, self.tally.clone());
                }
                return Ok(batch);
            }
            let kept = self.rewrite(batch)?;
            if !kept.is_empty() {
                return Ok(kept);
            }
        }
    }
}
