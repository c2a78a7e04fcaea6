//! Reading slices in order, several ahead; each is verified, and must follow the one before.
//!
//! A slice passes three queues of the [`OplogReader`]: `planned` says where it is stored, `ahead` has the running requests, and
//! `arrived` the bytes that are not decoded yet. One request reads a *run*: adjacent slices of one segment.
//!
//! Three functions call each other: `next` reports damage, `next_anywhere` turns to a second copy after damage, and `next_stored`
//! plans again if a merge has moved a slice meanwhile.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use headwater_model::{Optime, limits};
use headwater_protocol::slices::OplogSliceHeader;

use super::heal::Detour;
use super::index::{SegmentRef, SliceLocation};
use super::segment::{self, Part};
use super::skips::Skips;
use super::{OplogStore, keys};
use crate::objects::StoreError;

/// Compressed bytes that are read ahead; at least one slice is.
const AHEAD_BYTES: u64 = 16 * limits::MIB as u64;
/// The requests that run at once: few at first, since a reader may want a single slice, and one more with each answer.
const AHEAD_REQUESTS: Range<usize> = 8..limits::OPLOG_READS_AT_ONCE;
/// Adjacent slices of a segment are read with one request. The first ones have this size, since a reader may want a single
/// slice; it doubles with each answer, up to a size whose transfer takes longer than a bucket's latency.
const RUN_BYTES: Range<u64> = 256 * 1024..4 * limits::MIB as u64;
/// Slices may be merged while they are read; that happens every few seconds at most.
const ATTEMPTS: usize = 8;

/// A slice, verified and decompressed.
#[derive(Clone, Debug)]
pub struct OplogSlice {
    /// Its header.
    pub header: OplogSliceHeader,
    /// Entries as raw BSON back to back.
    pub payload: Bytes,
    /// Its checksum in hexadecimal.
    pub checksum: String,
    /// Its stored bytes.
    pub frame: Bytes,
}

/// The result of verifying the whole chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The verified range, in which only trimmed entries are missing: after the first position, up to the second.
    pub range: (Optime, Optime),
    /// Slices in it.
    pub slices: u64,
    /// Entries in it.
    pub entries: u64,
    /// Why the range ends before the tip, if it does.
    pub broken: Option<String>,
}

/// A slice to read: where it is stored and where it must end.
#[derive(Clone)]
pub(super) struct PlannedSlice {
    /// The position before its first entry.
    pub(super) previous: Optime,
    /// Its last entry.
    pub(super) last: Optime,
    size: u64,
    /// The key of its segment and its position there; `None` if it is not merged yet.
    within: Option<(String, Part)>,
}

impl PlannedSlice {
    /// The object that contains it.
    pub(super) fn key(&self, directory: &str) -> String {
        match &self.within {
            Some((segment, _)) => segment.clone(),
            None => keys::slice(directory, self.previous),
        }
    }

    /// Whether `next` lies directly behind it in one segment.
    fn adjoins(&self, next: &PlannedSlice) -> bool {
        match (&self.within, &next.within) {
            (Some((key, part)), Some((other, behind))) => key == other && part.range().end == behind.range().start,
            _ => false,
        }
    }
}

/// Adjacent slices with their stored bytes. Nothing follows an error.
type Run = VecDeque<Result<(PlannedSlice, Bytes), StoreError>>;

/// Returns slices one by one. After the tip was reached, another call finds what was appended since.
pub struct OplogReader {
    store: Arc<OplogStore>,
    /// The end of the last slice that was returned; at first, the position asked for.
    position: Optime,
    /// The checksum of the last slice that was returned, to which the next one must link.
    checksum: Option<String>,
    planned: VecDeque<PlannedSlice>,
    ahead: FuturesOrdered<BoxFuture<'static, Run>>,
    /// Sizes of the requests in `ahead`.
    request_sizes: VecDeque<u64>,
    /// What is left of the last answer.
    arrived: Run,
    /// The most bytes of the next request; see [`RUN_BYTES`].
    run_bytes: u64,
    /// The most requests in `ahead`; see [`AHEAD_REQUESTS`].
    max_requests: usize,
    /// The end of the last slice in `ahead`.
    requested_until: Optime,
    /// The stretches that the caller does not need, and that are not read.
    skips: Skips,
    /// `Some` while slices come from another store, since their object is damaged in this one.
    detour: Option<Detour>,
}

impl OplogStore {
    /// Reads the slices with entries after `after`, as far as they are stored: a position before the start of the oplog
    /// is rejected at the first call of [`OplogReader::next`]. The first slice may begin before `after`; the caller
    /// skips those entries.
    pub fn read(self: &Arc<Self>, after: Optime) -> OplogReader {
        OplogReader {
            store: self.clone(),
            position: after,
            checksum: None,
            planned: VecDeque::new(),
            ahead: FuturesOrdered::new(),
            request_sizes: VecDeque::new(),
            arrived: Run::new(),
            run_bytes: RUN_BYTES.start,
            max_requests: AHEAD_REQUESTS.start,
            requested_until: after,
            skips: Skips::default(),
            detour: None,
        }
    }

    /// Where the oplog continues if the entry after `after` was removed between segments that are still needed.
    pub fn end_of_gap(&self, after: Optime) -> Option<Optime> {
        self.index().as_ref()?.end_of_gap(after)
    }

    /// The gaps between segments that are still needed: entries after the first position, up to the second.
    pub fn gaps(&self) -> Vec<(Optime, Optime)> {
        let index = self.index();
        let manifest = index.as_ref().map(|index| &index.manifest);
        let segments = manifest.map_or(&[][..], |manifest| &manifest.segments);
        let pairs = segments.iter().zip(segments.iter().skip(1));
        let gaps = pairs.filter(|(_, next)| next.follows_gap);
        gaps.map(|(before, next)| (before.end.after, next.previous)).collect()
    }

    /// Reads the whole chain and verifies every byte of it. Damage is part of the result and not an error.
    pub async fn verify(self: &Arc<Self>) -> Result<Verified, StoreError> {
        let anchor = self.read_index(|index| index.manifest.start.clone())?;
        let mut reader = self.read(anchor.after);
        reader.checksum = Some(anchor.slice);
        let mut found = Verified {
            range: (anchor.after, anchor.after),
            slices: 0,
            entries: 0,
            broken: None,
        };

        loop {
            if let Some(end) = self.end_of_gap(reader.position()) {
                reader = self.read(end);
            }
            match reader.next_stored().await {
                Ok(None) => {
                    found.broken = self.broken_end();
                    return Ok(found);
                }
                Ok(Some(slice)) => {
                    found.slices += 1;
                    found.entries += u64::from(slice.header.count);
                    found.range.1 = slice.header.last;
                }
                Err(StoreError::Damaged { detail, .. }) => {
                    found.broken = Some(detail);
                    return Ok(found);
                }
                Err(other) => return Err(other),
            }
        }
    }

    pub(super) fn segment_key(&self, segment: &SegmentRef) -> String {
        let key = keys::segment(&self.directory, segment.number, segment.previous, segment.end.after);
        if segment.keys.is_some() {
            keys::with_key_index(&key)
        } else {
            key
        }
    }

    /// The index of a segment; the last one that was read is cached.
    pub(super) async fn segment_parts(&self, segment: &SegmentRef) -> Result<Arc<Vec<Part>>, StoreError> {
        let key = self.segment_key(segment);
        let cached = self.segment.lock().clone();
        if let Some((_, parts)) = cached.filter(|(cached, _)| *cached == key) {
            return Ok(parts);
        }

        let parts = Arc::new(self.read_segment_index(&key, segment).await?);
        *self.segment.lock() = Some((key, parts.clone()));
        Ok(parts)
    }

    /// Reads the index of a segment from the store.
    pub(super) async fn read_segment_index(&self, key: &str, segment: &SegmentRef) -> Result<Vec<Part>, StoreError> {
        if segment.is_lost {
            return Err(StoreError::damaged(
                key,
                "its slices were damaged or missing before they were merged",
            ));
        }

        let from = segment.size.saturating_sub(segment::end_len(segment.slices));
        let end = self.objects.get_range(key, from..segment.size).await?;
        segment::read_end(segment.size, &end).map_err(|error| StoreError::damaged(key, error))
    }

    /// What to read for the entries after `after`: one slice, or the remaining slices of a segment.
    pub(super) async fn plan(&self, after: Optime, skips: &Skips) -> Result<Vec<PlannedSlice>, StoreError> {
        let (start, tip, location, is_in_gap) = self.read_index(|index| {
            let is_in_gap = index.end_of_gap(after).is_some();
            (
                index.manifest.start.after,
                index.tip.after,
                index.locate(after),
                is_in_gap,
            )
        })?;
        if after < start || is_in_gap {
            let detail = format!("{after} is no longer stored: choose a position from {start} to {tip}");
            return Err(StoreError::refused(&self.directory, detail));
        }

        match location {
            None => Ok(Vec::new()),
            Some(SliceLocation::Slice { previous, last, size }) => Ok(vec![PlannedSlice {
                previous,
                last,
                size,
                within: None,
            }]),
            Some(SliceLocation::Segment(segment)) => {
                let key = self.segment_key(&segment);
                // A selection may have found the needed slices already, which saves reading the index of the segment.
                let parts = match skips.needed_between(after, segment.end.after) {
                    [] => self.segment_parts(&segment).await?,
                    known => Arc::new(known.to_vec()),
                };
                let rest = parts.iter().filter(|part| part.last > after);
                let planned = |part: &Part| PlannedSlice {
                    previous: part.previous,
                    last: part.last,
                    size: u64::from(part.len),
                    within: Some((key.clone(), *part)),
                };
                Ok(rest.map(planned).collect())
            }
        }
    }

    pub(super) async fn fetch(self: Arc<Self>, planned: PlannedSlice) -> Result<OplogSlice, StoreError> {
        let bytes = self.read_stored_bytes(&planned).await?;
        self.decode(&planned, bytes)
    }

    async fn read_stored_bytes(&self, planned: &PlannedSlice) -> Result<Bytes, StoreError> {
        match &planned.within {
            None => self.objects.get(&planned.key(&self.directory)).await,
            Some((key, part)) => self.objects.get_range(key, part.range()).await,
        }
    }

    /// Reads adjacent slices with one request. If that meets damage, it reads them one by one, so that those before the
    /// damage are not lost.
    async fn fetch_run(self: Arc<Self>, slices: Vec<PlannedSlice>) -> Run {
        if slices.len() > 1
            && let Some((key, first)) = &slices[0].within
        {
            let start = first.range().start;
            let size: u64 = slices.iter().map(|planned| planned.size).sum();
            match self.objects.get_range(key, start..start + size).await {
                Ok(mut all) => {
                    let part = |planned: PlannedSlice| {
                        let bytes = all.split_to(all.len().min(planned.size as usize));
                        Ok((planned, bytes))
                    };
                    return slices.into_iter().map(part).collect();
                }
                Err(StoreError::Damaged { .. }) => {}
                Err(error) => return Run::from([Err(error)]),
            }
        }

        let mut run = Run::new();
        for planned in slices {
            let stored = self.read_stored_bytes(&planned).await;
            run.push_back(stored.map(|bytes| (planned, bytes)));
            if run.back().is_some_and(Result::is_err) {
                break;
            }
        }
        run
    }

    /// Verifies and decompresses a slice, which must begin and end where it was planned.
    fn decode(&self, planned: &PlannedSlice, bytes: Bytes) -> Result<OplogSlice, StoreError> {
        let opened = self.verify_slice(&planned.key(&self.directory), planned.previous, bytes)?;
        if opened.header.last != planned.last {
            let last = opened.header.last;
            let expected = planned.last;
            return Err(self.broken_chain_error(
                planned.previous,
                format!("the slice ends at {last}, but the next one follows {expected}"),
            ));
        }

        Ok(OplogSlice {
            payload: opened
                .frame
                .payload()
                .map_err(|error| self.broken_chain_error(planned.previous, error))?,
            checksum: hex::encode(opened.frame.checksum()),
            frame: opened.frame.bytes().clone(),
            header: opened.header,
        })
    }
}

impl OplogReader {
    /// Leaves out the slices that [`OplogStore::select`] found to be of no interest.
    pub fn skipping(self, skips: Skips) -> OplogReader {
        OplogReader { skips, ..self }
    }

    /// The end of the last slice that was returned.
    pub fn position(&self) -> Optime {
        self.position
    }

    /// The next slice; `None` at the tip as this process knows it.
    pub async fn next(&mut self) -> Result<Option<OplogSlice>, StoreError> {
        let was_on_detour = self.is_on_detour();
        let after = self.skips.continues_after(self.position);
        let read = self.next_anywhere().await;

        let began_detour = self.is_on_detour() && !was_on_detour;
        if began_detour || matches!(read, Err(StoreError::Damaged { .. })) {
            self.store.note_damage(after);
        }
        read
    }

    /// Whether the last slice came from another store.
    pub(super) fn is_on_detour(&self) -> bool {
        self.detour.is_some()
    }

    /// The next slice, from another store if it is damaged here.
    pub(super) async fn next_anywhere(&mut self) -> Result<Option<OplogSlice>, StoreError> {
        let continued = match &mut self.detour {
            Some(detour) => detour.next().await,
            None => None,
        };
        let slice = match continued {
            Some(slice) => slice,
            None => {
                self.detour = None;
                let error = match self.next_stored().await {
                    Err(error @ StoreError::Damaged { .. }) => error,
                    read => return read,
                };
                let after = self.skips.continues_after(self.position);
                // After skipped slices, the checksum of the predecessor is unknown.
                let link = if after == self.position {
                    self.checksum.as_deref()
                } else {
                    None
                };
                let (slice, detour) = self.store.detour(after, link).await.ok_or(error)?;
                self.detour = Some(detour);
                slice
            }
        };

        self.position = slice.header.last;
        self.requested_until = slice.header.last;
        self.checksum = Some(slice.checksum.clone());
        Ok(Some(slice))
    }

    /// The next slice of this store.
    pub(super) async fn next_stored(&mut self) -> Result<Option<OplogSlice>, StoreError> {
        let mut missing = None;
        for _ in 0..ATTEMPTS {
            let error = match self.try_next().await {
                Ok(slice) => return Ok(slice),
                Err(error) => error,
            };

            // Whatever happens next, reading starts again from the position reached.
            self.planned.clear();
            self.ahead = FuturesOrdered::new();
            self.request_sizes.clear();
            self.arrived.clear();
            self.requested_until = self.position;

            let StoreError::NotFound(key) = error else {
                return Err(error);
            };
            // It was probably merged since it was planned. Only if it is not found again after a refresh is it missing.
            if missing.as_ref() == Some(&key) {
                return Err(self
                    .store
                    .broken_chain_error(self.position, format!("{key} is missing")));
            }
            missing = Some(key);
            self.store.refresh().await?;
        }

        Err(StoreError::unavailable(
            &self.store.directory,
            "the oplog's slices are being merged too often; try again",
        ))
    }

    /// One attempt of `next_stored`. After an error the queues no longer match `position`, and must be cleared.
    async fn try_next(&mut self) -> Result<Option<OplogSlice>, StoreError> {
        if self.arrived.is_empty() {
            self.read_ahead().await?;
            self.arrived = self.ahead.next().await.unwrap_or_default();
            self.request_sizes.pop_front();
            self.run_bytes = RUN_BYTES.end.min(2 * self.run_bytes);
            self.max_requests = AHEAD_REQUESTS.end.min(self.max_requests + 1);
        }

        let Some((planned, bytes)) = self.arrived.pop_front().transpose()? else {
            return Ok(None);
        };
        let slice = self.store.decode(&planned, bytes)?;

        // The link to the previous slice can be checked only if none was skipped in between.
        let follows_last = self.skips.continues_after(self.position) == self.position;
        if follows_last
            && let Some(checksum) = &self.checksum
            && *checksum != slice.header.previous_slice
        {
            return Err(self
                .store
                .broken_chain_error(self.position, "its successor follows another slice"));
        }

        self.position = slice.header.last;
        self.checksum = Some(slice.checksum.clone());
        Ok(Some(slice))
    }

    /// Starts reads until enough of them are running.
    async fn read_ahead(&mut self) -> Result<(), StoreError> {
        while self.request_sizes.len() < self.max_requests && self.request_sizes.iter().sum::<u64>() < AHEAD_BYTES {
            // Jump over a skipped stretch, and drop the slices that were planned within it.
            self.requested_until = self.skips.continues_after(self.requested_until);
            self.planned
                .drain(..self.planned.partition_point(|slice| slice.last <= self.requested_until));
            if self.planned.is_empty() {
                match self.store.plan(self.requested_until, &self.skips).await {
                    Ok(slices) => self.planned.extend(slices),
                    // Return the slices before it first; then the same error occurs again.
                    Err(_) if !self.request_sizes.is_empty() => break,
                    Err(error) => return Err(error),
                }
            }

            let run = self.next_run();
            let Some(last) = run.last() else { break };
            self.requested_until = last.last;
            self.request_sizes.push_back(run.iter().map(|slice| slice.size).sum());
            self.ahead.push_back(self.store.clone().fetch_run(run).boxed());
        }
        Ok(())
    }

    /// Takes the planned slices that one request reads.
    fn next_run(&mut self) -> Vec<PlannedSlice> {
        let mut run = Vec::<PlannedSlice>::new();
        let mut bytes = 0;
        while let Some(next) = self.planned.front() {
            bytes += next.size;
            let joins = |last: &PlannedSlice| {
                bytes <= self.run_bytes && last.adjoins(next) && self.skips.continues_after(last.last) == last.last
            };
            if !run.last().is_none_or(joins) {
                break;
            }
            run.extend(self.planned.pop_front());
        }
        run
    }
}
