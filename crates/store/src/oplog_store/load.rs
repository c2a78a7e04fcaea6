//! Finding out what an oplog contains: a listing, the manifest, the last slice, and its link to the one before.
//! Only a damaged manifest keeps an oplog from opening; a damaged slice costs its own entries.
//!
//! [`OplogStore::refresh`] lists the slices from the *floor*, where the segments end, and builds the index from them and the
//! newest manifest. These requests see no consistent state, since other processes append and merge meanwhile:
//!
//! - A concurrent append can leave a hole in a listing, so a listing with several new slices is repeated.
//! - A concurrent merge looks like damage, so damage counts only if two attempts in a row find it under the same manifest.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use headwater_model::{Optime, Ts};
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::slices::OplogSliceHeader;
use tokio::time::Instant;

use super::index::{ChainPosition, Index, Manifest};
use super::keys::{self, Kind};
use super::{MANIFEST, OplogStore, Walked};
use crate::json_record;
use crate::objects::{ObjectMeta, Part, StoreError};

/// A maintainer may change the manifest during the listing; it does so at most every few seconds.
const ATTEMPTS: usize = 8;
/// For so long, listings begin at the floor that is known, which saves two requests. They pass at most 1200 merged slices then.
const FLOOR_KNOWN_FOR: Duration = Duration::from_mins(10);

/// The objects of an oplog by kind.
#[derive(Default)]
pub struct Listing {
    /// The size of each slice, by the position before it.
    pub slices: BTreeMap<Optime, u64>,
    /// The numbers of the manifests.
    pub manifests: Vec<u64>,
    /// The number of the manifest that each was made for, and its key.
    pub segments: Vec<(u64, String)>,
}

impl Listing {
    /// Sorts a listing by kind; other objects are ignored.
    pub fn new(directory: &str, objects: Vec<ObjectMeta>) -> Self {
        let mut listing = Listing::default();
        for object in objects {
            match keys::parse(directory, &object.key) {
                Some(Kind::Slice(previous)) => _ = listing.slices.insert(previous, object.size),
                Some(Kind::Manifest(number)) => listing.manifests.push(number),
                Some(Kind::Segment(number)) => listing.segments.push((number, object.key)),
                None => {}
            }
        }
        listing
    }

    /// The number of the current manifest.
    pub fn newest(&self) -> Option<u64> {
        self.manifests.iter().max().copied()
    }
}

/// One slice with its header.
pub struct Opened {
    /// The verified frame.
    pub frame: Frame,
    /// Its header.
    pub header: OplogSliceHeader,
}

impl Opened {
    /// The end of the chain if this is its last slice.
    pub fn end(&self) -> ChainPosition {
        ChainPosition {
            after: self.header.last,
            slice: hex::encode(self.frame.checksum()),
        }
    }
}

/// What one attempt to load the index has found wrong.
#[derive(PartialEq)]
enum Damage {
    /// The index was built, but these slices are damaged or missing.
    BrokenSlices(Vec<Walked>),
    /// No index could be built, with this error.
    Unreadable(String),
}

impl OplogStore {
    /// Reads what other processes have written since.
    pub fn refresh(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let mut previous_damage = None;
            for _ in 0..ATTEMPTS {
                let Some(from) = self.listing_start().await? else {
                    return Ok(());
                };
                let listing = self.listing_without_holes(from).await?;
                let Some(newest) = listing.newest() else { return Ok(()) };
                let loaded = self.load(newest, listing.slices).await;
                if loaded.as_ref().is_ok_and(|index| index.manifest.floor().after < from) {
                    // The store was set back, so the listing lacks slices that count.
                    *self.refreshed.lock() = None;
                    continue;
                }

                // A listed object is gone, or the slices do not begin where the manifest says: the manifest may have been
                // replaced meanwhile. If the next look shows the same, the damage is real.
                let damage = match &loaded {
                    Ok(index) if index.broken.is_empty() => None,
                    Ok(index) => Some((newest, Damage::BrokenSlices(index.broken.clone()))),
                    Err(error @ (StoreError::NotFound(_) | StoreError::Damaged { .. })) => {
                        Some((newest, Damage::Unreadable(error.to_string())))
                    }
                    Err(_) => None,
                };
                if damage.is_none() || damage == previous_damage {
                    let index = loaded?;
                    match &mut *self.index() {
                        Some(known) => known.replace(index),
                        known => *known = Some(index),
                    }
                    *self.refreshed.lock() = Some(Instant::now());
                    return Ok(());
                }
                previous_damage = damage;
            }

            Err(StoreError::unavailable(
                &self.directory,
                "the oplog's slices are being merged too often; try again",
            ))
        })
    }

    /// The position from which slices have to be listed: the end of the segments. `None` if the oplog has no manifest.
    async fn listing_start(&self) -> Result<Option<Optime>, StoreError> {
        let is_recent = self.refreshed.lock().is_some_and(|at| at.elapsed() < FLOOR_KNOWN_FOR);
        let known = self.index().as_ref().map(|index| index.manifest.floor().after);
        if is_recent && known.is_some() {
            return Ok(known);
        }

        match self.newest_manifest().await? {
            Some(number) => self.floor_of(number).await.map(Some),
            None => Ok(None),
        }
    }

    /// A listing during concurrent appends may show a later slice without an earlier one. A slice is written only once
    /// the one before it exists, so a second listing is complete up to the last slice of the first.
    async fn listing_without_holes(&self, from: Optime) -> Result<Listing, StoreError> {
        // Read the tip before the listing, which may also miss a slice that this process appends meanwhile.
        let known = self.index().as_ref().map(|index| index.tip.after);
        let first = self.listing(from).await?;
        let Some(last) = first.slices.keys().next_back().copied() else {
            return Ok(first);
        };
        // There is nothing new, or one slice that follows the known tip.
        if known.is_some_and(|tip| last <= tip) {
            return Ok(first);
        }

        let mut second = self.listing(from).await?;
        second.slices.retain(|previous, _| *previous <= last);
        Ok(second)
    }

    /// The manifests, the segments, and the slices from about this position on.
    async fn listing(&self, from: Optime) -> Result<Listing, StoreError> {
        let start = keys::slices_from(&self.directory, from.ts.seconds());
        let objects = self.objects.list_part(&self.directory, Part::After(&start)).await?;
        Ok(Listing::new(&self.directory, objects))
    }

    /// The objects of the oplog, including those that no longer count.
    ///
    /// `clean` removes manifests last and in their order, so the slices before the floor of the oldest one are gone, and a
    /// bucket is listed from there. That misses the rare slice that a paused writer stores again after it was merged and deleted.
    pub(super) async fn listing_with_leftovers(&self) -> Result<Listing, StoreError> {
        if !self.objects.bills_requests(&self.directory) {
            return self.listing(Optime::ZERO).await;
        }
        let from = match self.manifests().await?.into_iter().min() {
            Some(oldest) => self.floor_of(oldest).await?,
            None => Optime::ZERO,
        };
        self.listing(from).await
    }

    /// The number of the current manifest, read from the store.
    pub async fn newest_manifest(&self) -> Result<Option<u64>, StoreError> {
        Ok(self.manifests().await?.into_iter().max())
    }

    async fn manifests(&self) -> Result<Vec<u64>, StoreError> {
        let manifests = self.objects.list(&keys::manifests(&self.directory)).await?;
        Ok(Listing::new(&self.directory, manifests).manifests)
    }

    /// The floor of a manifest; zero if that was replaced meanwhile, or is damaged.
    async fn floor_of(&self, number: u64) -> Result<Optime, StoreError> {
        match self.manifest(number).await {
            Ok(manifest) => Ok(manifest.floor().after),
            Err(StoreError::NotFound(_) | StoreError::Damaged { .. }) => Ok(Optime::ZERO),
            Err(other) => Err(other),
        }
    }

    async fn manifest(&self, number: u64) -> Result<Manifest, StoreError> {
        let key = keys::manifest(&self.directory, number);
        let manifest: Manifest = json_record::open(MANIFEST, &key, &self.objects.get(&key).await?)?;
        if (&manifest.replica_set, manifest.incarnation) != (&self.replica_set, self.incarnation) {
            return Err(StoreError::damaged(&key, "it belongs to another oplog"));
        }
        Ok(manifest)
    }

    /// Builds the index from the manifest of this number and the listed slices. Only the two ends of the slices are checked.
    async fn load(&self, number: u64, mut slices: BTreeMap<Optime, u64>) -> Result<Index, StoreError> {
        let manifest = self.manifest(number).await?;
        let floor = manifest.floor().clone();
        let mut index = Index {
            manifest,
            slices: slices.split_off(&floor.after),
            tip: floor.clone(),
            broken: Vec::new(),
        };

        let lost = |after, until, detail: &str| Walked::Broken {
            key: keys::slice(&self.directory, after),
            after,
            until,
            detail: detail.to_owned(),
        };
        let first = index.oldest_slice().map_or(floor.after, |(first, _)| first);

        // The chain ends with the last slice that can be read. Nothing says where those behind it end.
        let opened = loop {
            let Some(last) = index.slices.keys().next_back().copied() else {
                return Ok(index);
            };
            match self.open_slice(last).await {
                Ok(opened) => break opened,
                Err(StoreError::Damaged { detail, .. }) => {
                    index.slices.pop_last();
                    let next = Optime::new(Ts(last.ts.0.saturating_add(1)), last.term);
                    let detail = format!("{detail}; the oplog ends before it");
                    index.broken.push(lost(last, next, &detail));
                }
                Err(other) => return Err(other),
            }
        };
        index.tip = opened.end();

        // The last slice must link to the one before it, or else to the end of the segments.
        let last = opened.header.previous;
        let link = opened.header.previous_slice;
        match index.slices.range(..last).next_back() {
            Some((previous, size)) => {
                let key = keys::slice(&self.directory, *previous);
                let checksum = match self.stored_checksum(&key, *size).await {
                    // No part of a damaged slice can be read if it is encrypted.
                    Err(StoreError::Damaged { .. }) => None,
                    read => Some(read?),
                };
                if checksum != Some(link) {
                    let detail = "it is damaged, or the slice after it is missing";
                    index.broken.push(lost(*previous, last, detail));
                }
            }
            None if last == floor.after && link != floor.slice => {
                return Err(self.broken_chain_error(last, "its successor follows another slice"));
            }
            None => {}
        }

        if first != floor.after {
            // The first slice is missing. It still gets an entry in the index, so that a reader tries it and reports the damage.
            index.slices.insert(floor.after, 0);
            index.broken.push(lost(floor.after, first, "it is missing"));
        }
        Ok(index)
    }

    /// What is wrong with the slices after the tip, if any is stored there and cannot be read. Its name is taken, so the
    /// oplog cannot be continued.
    pub fn broken_end(&self) -> Option<String> {
        let index = self.index();
        let index = index.as_ref()?;
        index.broken.iter().find_map(|walked| match walked {
            Walked::Broken { key, after, detail, .. } if *after >= index.tip.after => Some(format!("{key}: {detail}")),
            _ => None,
        })
    }

    /// Fails if the oplog has a [broken end](Self::broken_end).
    pub fn require_intact_end(&self) -> Result<(), StoreError> {
        match self.range().zip(self.broken_end()) {
            Some(((_, tip), detail)) => Err(self.broken_chain_error(tip, detail)),
            None => Ok(()),
        }
    }

    /// The checksum at the end of a stored frame, unverified, in hexadecimal.
    pub async fn stored_checksum(&self, key: &str, size: u64) -> Result<String, StoreError> {
        let end = self.objects.get_range(key, size.saturating_sub(32)..size).await?;
        Ok(hex::encode(end))
    }

    /// Reads and verifies the slice after `previous`.
    pub async fn open_slice(&self, previous: Optime) -> Result<Opened, StoreError> {
        let key = keys::slice(&self.directory, previous);
        self.verify_slice(&key, previous, self.objects.get(&key).await?)
    }

    /// Verifies that these bytes are the slice after `previous` of this oplog.
    pub fn verify_slice(&self, key: &str, previous: Optime, bytes: Bytes) -> Result<Opened, StoreError> {
        let frame = Frame::open(FrameKind::OplogSlice, bytes).map_err(|error| StoreError::damaged(key, error))?;
        let header: OplogSliceHeader = frame.header().map_err(|error| StoreError::damaged(key, error))?;

        if (header.replica_set.set(), header.incarnation) != (self.replica_set.set(), self.incarnation) {
            return Err(StoreError::damaged(key, "it belongs to another oplog"));
        }
        if header.previous != previous {
            return Err(StoreError::damaged(
                key,
                format!("it follows {}, not {previous}", header.previous),
            ));
        }
        Ok(Opened { frame, header })
    }
}
