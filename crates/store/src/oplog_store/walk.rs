//! Reading the whole chain for a check: every byte is read, and damage is reported and skipped, so that the slices
//! after it are checked too.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_model::{Optime, Ts};

use super::index::{SegmentRef, SliceLocation};
use super::read::PlannedSlice;
use super::skips::Skips;
use super::{OplogStore, keys};
use crate::objects::StoreError;

/// Slices may be merged while they are read; that happens every few seconds at most.
const ATTEMPTS: usize = 8;

/// One step of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Walked {
    /// A slice that is intact and follows the one before.
    Sound {
        /// The object it is in.
        key: String,
        /// Its last entry.
        last: Optime,
        /// The number of its entries.
        entries: u64,
        /// Its stored bytes.
        bytes: u64,
    },
    /// Entries that cannot be read: after the first position, up to the second.
    Broken {
        /// The object.
        key: String,
        /// The last entry before the damage.
        after: Optime,
        /// The last entry that is lost.
        until: Optime,
        /// What is wrong.
        detail: String,
    },
}

/// A check of the whole chain, slice by slice.
pub struct Walk {
    store: Arc<OplogStore>,
    position: Optime,
    /// The checksum that the next slice must link to; `None` where it is unknown, as after a gap or damage.
    checksum: Option<String>,
    /// The next slices to read.
    planned: VecDeque<PlannedSlice>,
}

impl OplogStore {
    /// Starts at the first entry after `from`, or at the start of the stored oplog if that is later, and ends at the
    /// tip.
    pub fn walk(self: &Arc<Self>, from: Option<Optime>) -> Result<Walk, StoreError> {
        let start = self.read_index(|index| index.manifest.start.clone())?;
        let (position, checksum) = match from {
            Some(from) if from > start.after => (from, None),
            _ => (start.after, Some(start.slice)),
        };
        Ok(Walk {
            store: self.clone(),
            position,
            checksum,
            planned: VecDeque::new(),
        })
    }

    /// Reads the place again at which a reader has met damage. Returns what is broken from there to the next intact slice.
    pub async fn damage_after(self: &Arc<Self>, after: Optime) -> Result<Vec<Walked>, StoreError> {
        // An oplog without any manifest has expired, or its store is not mounted.
        if self.newest_manifest().await?.is_none() {
            return Ok(Vec::new());
        }
        self.refresh().await?;

        // The link to the slice before may be what is broken.
        let before = Optime::new(Ts(after.ts.0.saturating_sub(1)), after.term);
        let mut walk = self.walk(Some(self.start_of_slice(before).await?))?;
        let mut broken = Vec::new();
        while let Some(walked) = walk.next().await? {
            match walked {
                Walked::Sound { last, .. } if last > after => break,
                Walked::Sound { .. } => {}
                Walked::Broken { .. } => broken.push(walked),
            }
        }
        Ok(broken)
    }

    /// The position before the slice that has the entry after `after`, or before its segment if that has lost its index.
    async fn start_of_slice(&self, after: Optime) -> Result<Optime, StoreError> {
        if let Ok(steps) = self.plan(after, &Skips::default()).await {
            return Ok(steps.first().map_or(after, |step| step.previous));
        }
        self.read_index(|index| match index.locate(after) {
            Some(SliceLocation::Segment(segment)) => segment.previous.min(after),
            _ => after,
        })
    }

    /// Proves without reading slices that segments and slices lie back to back: reads the manifest and the index of
    /// every segment, and compares the lengths of the objects. Returns how many there are, and what is wrong.
    pub async fn check_structure(&self) -> Result<(u64, Vec<Walked>), StoreError> {
        self.refresh().await?;
        let (manifest, tip) = self.read_index(|index| (index.manifest.clone(), index.tip.after))?;
        let mut broken = self.read_index(|index| index.broken.clone())?;

        let mut at = manifest.start.after;
        for segment in &manifest.segments {
            let key = self.segment_key(segment);
            if let Some(detail) = self.check_segment(&key, segment, at).await? {
                broken.push(Walked::Broken {
                    key,
                    after: segment.previous,
                    until: segment.end.after,
                    detail,
                });
            }
            at = segment.end.after;
        }

        let slices = self.read_index(|index| index.slices.len() as u64)?;
        if slices == 0 && at != tip {
            broken.push(Walked::Broken {
                key: keys::manifest(&self.directory, manifest.number),
                after: at,
                until: tip,
                detail: format!("the oplog should reach {tip}, but nothing is stored after {at}"),
            });
        }
        Ok((manifest.segments.len() as u64 + slices, broken))
    }

    /// What is wrong with the index or the position of a segment, if anything. `at` is where the oplog before it ends.
    async fn check_segment(&self, key: &str, segment: &SegmentRef, at: Optime) -> Result<Option<String>, StoreError> {
        let parts = match self.read_segment_index(key, segment).await {
            Ok(parts) => parts,
            Err(StoreError::Damaged { detail, .. }) => return Ok(Some(detail)),
            Err(StoreError::NotFound(_)) => return Ok(Some("it is missing".to_owned())),
            Err(other) => return Err(other),
        };

        let is_after_gap = segment.follows_gap && at < segment.previous;
        if segment.previous != at && !is_after_gap {
            if parts.is_empty() {
                return Ok(None);
            }
            return Ok(Some(format!("it begins after {}, not after {at}", segment.previous)));
        }

        let start = parts.first().map(|part| part.previous);
        let end = parts.last().map(|part| part.last);
        if start != Some(segment.previous) || end != Some(segment.end.after) {
            return Ok(Some("its index does not match the manifest".to_owned()));
        }
        Ok(None)
    }
}

impl Walk {
    /// The end of the part that was checked.
    pub fn position(&self) -> Optime {
        self.position
    }

    /// The next slice; `None` at the tip.
    pub async fn next(&mut self) -> Result<Option<Walked>, StoreError> {
        // An object that is not found may just have been merged. It counts as missing only if it is not found again after a
        // refresh.
        let mut missing = None;
        for _ in 0..ATTEMPTS {
            if self.planned.is_empty() {
                if let Some(end) = self.store.end_of_gap(self.position) {
                    self.position = end;
                    self.checksum = None;
                }
                match self.store.plan(self.position, &Skips::default()).await {
                    Ok(steps) => self.planned.extend(steps),
                    Err(StoreError::Damaged { key, detail }) => return self.skip_broken_segment(key, detail),
                    Err(StoreError::NotFound(key)) if missing.as_ref() == Some(&key) => {
                        return self.skip_broken_segment(key, "it is missing".to_owned());
                    }
                    Err(StoreError::NotFound(key)) => {
                        missing = Some(key);
                        self.store.refresh().await?;
                        continue;
                    }
                    // Trimmed meanwhile: continue where the oplog begins now.
                    Err(StoreError::Refused { .. })
                        if self.store.range().is_some_and(|(start, _)| start > self.position) =>
                    {
                        let start = self.store.read_index(|index| index.manifest.start.clone())?;
                        self.position = start.after;
                        self.checksum = Some(start.slice);
                        continue;
                    }
                    Err(other) => return Err(other),
                }
            }

            let Some(step) = self.planned.front().cloned() else {
                return Ok(None);
            };
            match self.check_slice(&step).await {
                Err(StoreError::NotFound(key)) if missing.as_ref() != Some(&key) => {
                    // It was probably merged since it was planned, and is in a segment now.
                    missing = Some(key);
                    self.planned.clear();
                    self.store.refresh().await?;
                }
                Err(StoreError::NotFound(key)) => {
                    return Ok(Some(self.skip_broken(key, step.last, "it is missing".to_owned())));
                }
                Err(StoreError::Damaged { detail, .. }) => {
                    let key = step.key(&self.store.directory);
                    return Ok(Some(self.skip_broken(key, step.last, detail)));
                }
                other => return other.map(Some),
            }
        }

        Err(StoreError::unavailable(
            &self.store.directory,
            "the oplog's slices are being merged too often; check again",
        ))
    }

    async fn check_slice(&mut self, step: &PlannedSlice) -> Result<Walked, StoreError> {
        let slice = self.store.clone().fetch(step.clone()).await?;
        let key = step.key(&self.store.directory);
        if let Some(checksum) = &self.checksum
            && *checksum != slice.header.previous_slice
        {
            return Err(StoreError::damaged(&key, "it does not follow the slice before it"));
        }

        self.planned.pop_front();
        self.position = slice.header.last;
        self.checksum = Some(slice.checksum);
        Ok(Walked::Sound {
            key,
            last: slice.header.last,
            entries: u64::from(slice.header.count),
            bytes: slice.frame.len() as u64,
        })
    }

    /// Moves past damaged entries, and reports them.
    fn skip_broken(&mut self, key: String, until: Optime, detail: String) -> Walked {
        self.planned.pop_front();
        let after = std::mem::replace(&mut self.position, until);
        self.checksum = None;
        Walked::Broken {
            key,
            after,
            until,
            detail,
        }
    }

    /// Reports that the index of a segment cannot be read, and so none of its slices.
    fn skip_broken_segment(&mut self, key: String, detail: String) -> Result<Option<Walked>, StoreError> {
        let position = self.position;
        let location = self.store.read_index(|index| index.locate(position))?;
        let until = location.map_or(position, |location| location.last());
        Ok(Some(self.skip_broken(key, until, detail)))
    }
}
