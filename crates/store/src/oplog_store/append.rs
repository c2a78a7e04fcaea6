//! Appending a slice, while other processes may append, merge and trim too.
//!
//! The slice is compared with the chain that this process knows, which may be outdated:
//!
//! - If it follows the tip, it is written with `put_new`. If that name was taken, or a merge may have freed it, the index is
//!   brought up to date, and the slice is compared again.
//! - If the same slice is in the chain already, it is acknowledged again.
//! - Otherwise the index is refreshed once. If the slice still does not fit, the sender gets the tip at which to continue.

use headwater_model::Optime;
use headwater_protocol::agent::TailOrder;
use headwater_protocol::frame::Frame;
use headwater_protocol::slices::OplogSliceHeader;

use super::index::{ChainPosition, SliceLocation};
use super::{OplogStore, keys};
use crate::objects::{Put, StoreError};
use crate::slice_error::SliceError;

/// How a slice relates to the known chain.
enum Relation {
    /// It continues the chain at its tip.
    Follows,
    /// The chain continues from there already: where those entries are stored, to compare them with the slice. `None`
    /// if they were trimmed.
    Earlier(Option<SliceLocation>),
    /// It follows a position or a slice that is not known here.
    Elsewhere,
}

impl OplogStore {
    /// Appends a slice, or finds that it was appended before. Returns the end of the chain, up to which everything is
    /// durable: the end of this slice, or a later one if this slice was sent again. Only the frame's header is checked
    /// here; the caller must have validated the entries.
    ///
    /// After an error of the store the slice may or may not be durable; sending it again resolves that.
    pub async fn append(&self, frame: Frame) -> Result<TailOrder, SliceError> {
        let header = self.check(&frame)?;
        let key = keys::slice(&self.directory, header.previous);
        let mut refreshed = false;

        let _one_at_a_time = self.appending.lock().await;
        loop {
            let (relation, tip) = self.relate(&header)?;
            self.make_durable(tip.after).await?;
            match relation {
                Relation::Follows => {
                    if let Some(appended) = self.extend(&key, &header, &frame, &tip).await? {
                        return Ok(appended);
                    }
                    continue;
                }
                Relation::Earlier(location) => {
                    if self.is_stored(&header, &frame, location).await? {
                        return Ok(tip.order());
                    }
                }
                Relation::Elsewhere => {}
            }

            if refreshed {
                return Err(SliceError::Gap { tail: tip.order() });
            }
            // Another process may have stored more than is known here, and the agent needs the true tip.
            self.refresh().await?;
            refreshed = true;
        }
    }

    /// Writes the slice at the tip. `None` if another process changed the oplog, so that the slice must be compared
    /// with it again.
    async fn extend(
        &self,
        key: &str,
        header: &OplogSliceHeader,
        frame: &Frame,
        tip: &ChainPosition,
    ) -> Result<Option<TailOrder>, StoreError> {
        // Read these before the write: another task may load a newer manifest meanwhile, and the comparison below would
        // miss it.
        let (known_manifest, oldest_slice) = self.read_index(|index| (index.manifest.number, index.oldest_slice()))?;
        let put = self.objects.put_new(key, frame.bytes().clone()).await?;
        let advanced = ChainPosition {
            after: header.last,
            slice: hex::encode(frame.checksum()),
        };

        if put == Put::Created && self.no_name_was_freed(oldest_slice).await? {
            return self.advance(frame.bytes().len() as u64, advanced).map(Some);
        }

        let Some(newest) = self.newest_manifest().await? else {
            // Another process removed the oplog: the incarnation has ended, and nothing can follow.
            *self.index() = None;
            return Err(self.not_begun_error());
        };
        self.record_listing();

        if newest > known_manifest {
            // The name may have been free only because its slice was merged away. Compare again before anything is
            // acknowledged; in that case the object just written lies before the end of the segments and never counts.
            self.refresh().await?;
        } else if put == Put::Created {
            return self.advance(frame.bytes().len() as u64, advanced).map(Some);
        } else {
            self.adopt(tip).await?;
        }
        Ok(None)
    }

    /// Returns the header, if the slice belongs to this oplog and its positions ascend.
    fn check(&self, frame: &Frame) -> Result<OplogSliceHeader, SliceError> {
        let invalid = |detail: String| SliceError::Invalid { detail };
        let header: OplogSliceHeader = frame.header().map_err(|error| invalid(error.to_string()))?;

        if header.replica_set.set() != self.replica_set.set() {
            return Err(invalid(format!(
                "it belongs to {}, not to {}",
                header.replica_set, self.replica_set
            )));
        }
        if header.incarnation != self.incarnation {
            let found = header.incarnation;
            let current = self.incarnation;
            let detail =
                format!("it belongs to incarnation {found}, the current one is {current}; open the stream again");
            return Err(SliceError::Stale { detail });
        }

        let ends_are_ordered = if header.count == 1 {
            header.first == header.last
        } else {
            header.first.ts < header.last.ts
        };
        let ordered = header.previous.ts < header.first.ts && ends_are_ordered;
        if header.count == 0 || !ordered {
            let count = header.count;
            let previous = header.previous;
            return Err(invalid(format!(
                "{count} entries from {} to {} cannot follow {previous}",
                header.first, header.last
            )));
        }
        Ok(header)
    }

    /// How a slice relates to the known chain, and the tip of that chain.
    fn relate(&self, header: &OplogSliceHeader) -> Result<(Relation, ChainPosition), StoreError> {
        self.read_index(|index| {
            let relation = if header.previous == index.tip.after && header.previous_slice == index.tip.slice {
                Relation::Follows
            } else if header.previous < index.tip.after {
                let kept = header.previous >= index.manifest.start.after;
                Relation::Earlier(if kept { index.locate(header.previous) } else { None })
            } else {
                Relation::Elsewhere
            };
            (relation, index.tip.clone())
        })
    }

    /// Makes the chain durable up to a tip that was found in the store. Only its last slice can be in doubt, since no writer
    /// extends a tip before this call.
    async fn make_durable(&self, tip: Optime) -> Result<(), StoreError> {
        if tip <= *self.durable.lock() {
            return Ok(());
        }

        let last = self.read_index(|index| index.slices.range(..tip).next_back().map(|(previous, _)| *previous))?;
        if let Some(previous) = last {
            self.objects
                .make_durable(&keys::slice(&self.directory, previous))
                .await?;
        }
        *self.durable.lock() = tip;
        Ok(())
    }

    /// Moves the tip behind a durable slice of `size` bytes.
    fn advance(&self, size: u64, tip: ChainPosition) -> Result<TailOrder, StoreError> {
        let mut index = self.index();
        let index = index.as_mut().ok_or_else(|| self.not_begun_error())?;
        *self.durable.lock() = tip.after;
        // A refresh by a reader may have found the slice already.
        if index.tip.after < tip.after {
            index.extend(size, tip);
        }
        Ok(index.tip.order())
    }

    /// Checks whether another process has stored the slice after the tip, and adds it to the index; returns whether it
    /// had.
    pub async fn adopt_next(&self) -> Result<bool, StoreError> {
        let _one_at_a_time = self.appending.lock().await;
        let tip = self.read_index(|index| index.tip.clone())?;
        match self.adopt(&tip).await {
            Ok(()) => Ok(true),
            Err(StoreError::NotFound(_)) => Ok(false),
            Err(other) => Err(other),
        }
    }

    /// Adds the existing slice after the tip: another process wrote it, or an earlier attempt whose answer was an
    /// error.
    async fn adopt(&self, tip: &ChainPosition) -> Result<(), StoreError> {
        let found = self.open_slice(tip.after).await.map_err(|error| match error {
            StoreError::Damaged { detail, .. } => self.broken_chain_error(tip.after, detail),
            other => other,
        })?;
        if found.header.previous_slice != tip.slice {
            return Err(self.broken_chain_error(tip.after, "its successor follows another slice"));
        }

        self.objects
            .make_durable(&keys::slice(&self.directory, tip.after))
            .await?;
        self.advance(found.frame.bytes().len() as u64, found.end())?;
        Ok(())
    }

    /// Whether this very slice is stored at its position.
    async fn is_stored(
        &self,
        header: &OplogSliceHeader,
        frame: &Frame,
        location: Option<SliceLocation>,
    ) -> Result<bool, StoreError> {
        let stored = match location {
            None => return Ok(false),
            Some(SliceLocation::Slice { previous, size, .. }) if previous == header.previous => {
                self.stored_checksum(&keys::slice(&self.directory, previous), size)
                    .await
            }
            Some(SliceLocation::Slice { .. }) => return Ok(false),
            Some(SliceLocation::Segment(segment)) => {
                let parts = self.segment_parts(&segment).await?;
                match parts.iter().find(|part| part.previous == header.previous) {
                    Some(part) => {
                        self.stored_checksum(&self.segment_key(&segment), part.range().end)
                            .await
                    }
                    None => return Ok(false),
                }
            }
        };

        match stored {
            Ok(checksum) => Ok(checksum == hex::encode(frame.checksum())),
            // It was merged away just now. The caller then reports the tip, from which the agent can continue as well.
            Err(StoreError::NotFound(_)) => Ok(false),
            Err(other) => Err(other),
        }
    }
}
