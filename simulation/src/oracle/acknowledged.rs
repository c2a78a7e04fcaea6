//! Checks that acknowledged slices are durable, and stay so.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_block::slice::LeafSlice;
use headwater_model::{Incarnation, Optime, ReplicaSetId};
use headwater_protocol::agent::OplogAck;
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::slices::{OplogSliceHeader, SyncSliceHeader};
use headwater_store::block_id::BlockNaming;

use super::chain::Stored;
use crate::store::Store;

/// An acknowledged slice that is lost.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Lost {
    /// A slice was acknowledged without being in the store.
    #[error("acknowledged means durable: the {what} was acknowledged and lies nowhere in the store")]
    NotDurable {
        /// The slice.
        what: String,
    },
    /// A slice was acknowledged, and later disappeared.
    #[error(
        "acknowledged survives: incarnation {incarnation} was acknowledged up to {acknowledged}, stored up to {stored:?}"
    )]
    Gone {
        /// The incarnation.
        incarnation: Incarnation,
        /// How far slices were acknowledged.
        acknowledged: Optime,
        /// How far the stored oplog goes.
        stored: Option<Optime>,
    },
}

/// How far the oplog of each incarnation was acknowledged.
#[derive(Debug, Default)]
pub struct Acknowledged {
    tips: BTreeMap<(ReplicaSetId, Incarnation), Optime>,
}

impl Acknowledged {
    /// Judges the acknowledgement of an oplog slice before it is sent. A daemon may forward one so late that the slice has
    /// `expired` meanwhile.
    pub fn oplog(
        &mut self,
        store: &Store,
        bytes: &Bytes,
        ack: &OplogAck,
        expired: &BTreeMap<(ReplicaSetId, Incarnation), Optime>,
    ) -> Result<(), Lost> {
        let frame = Frame::open(FrameKind::OplogSlice, bytes.clone()).ok();
        let header = frame.and_then(|frame| frame.header::<OplogSliceHeader>().ok());
        let Some(header) = header else {
            return Err(Lost::NotDurable {
                what: "oplog slice that cannot be read".to_owned(),
            });
        };
        let oplog = (header.replica_set, header.incarnation);
        let is_kept = expired.get(&oplog).is_none_or(|start| *start < header.last);
        if is_kept && !is_encrypted(&oplog.0) && !store.holds(bytes) {
            return Err(Lost::NotDurable {
                what: format!("oplog slice from {} to {}", header.first, header.last),
            });
        }
        let tip = self.tips.entry(oplog).or_insert(Optime::ZERO);
        *tip = (*tip).max(header.last).max(ack.tip);
        Ok(())
    }

    /// Judges the acknowledgement of a sync slice before it is sent.
    pub fn sync(&mut self, store: &Store, bytes: &Bytes) -> Result<(), Lost> {
        let verified =
            LeafSlice::open(bytes.clone()).and_then(|slice| slice.verify(|raw| BlockNaming::default().id(raw)));
        let (frame, blocks) = match verified {
            Ok(verified) => (Some(verified.list), verified.blocks),
            Err(_) => (Frame::open(FrameKind::SyncSlice, bytes.clone()).ok(), Vec::new()),
        };
        let is_durable = |frame: &Frame| store.holds(frame.bytes()) && blocks.iter().all(|(id, _)| store.has_block(id));
        let is_sealed = |frame: &Frame| {
            let header = frame.header::<SyncSliceHeader>();
            header.is_ok_and(|header| is_encrypted(&header.replica_set))
        };
        if frame.is_some_and(|frame| is_sealed(&frame) || is_durable(&frame) || has_served(store, &frame)) {
            return Ok(());
        }
        Err(Lost::NotDurable {
            what: "sync slice".to_owned(),
        })
    }

    /// The last acknowledged entry of any incarnation.
    pub fn tip(&self, set: &ReplicaSetId) -> Option<Optime> {
        let own = self.tips.iter().filter(|((of, _), _)| of == set);
        own.map(|(_, tip)| *tip).max()
    }

    /// Whether every acknowledged oplog slice is stored, except for ended incarnations that have expired.
    pub fn within(
        &self,
        set: &ReplicaSetId,
        stored: &[Stored],
        expired: &BTreeMap<(ReplicaSetId, Incarnation), Optime>,
    ) -> Result<(), Lost> {
        let tips = self.tips.iter().filter(|((of, _), _)| of == set);
        let tips: Vec<(Incarnation, Optime)> = tips.map(|((_, incarnation), tip)| (*incarnation, *tip)).collect();
        let newest = tips.last().map(|(incarnation, _)| *incarnation);
        let is_expired = |incarnation: Incarnation| {
            let start = expired.get(&(set.clone(), incarnation));
            newest != Some(incarnation) && start.is_some_and(|start| *start > Optime::ZERO)
        };
        for (incarnation, acknowledged) in tips.into_iter().filter(|(incarnation, _)| !is_expired(*incarnation)) {
            let found = stored
                .iter()
                .find(|stored| stored.incarnation == incarnation)
                .map(|stored| stored.tip);
            if found.is_none_or(|tip| tip < acknowledged) {
                return Err(Lost::Gone {
                    incarnation,
                    acknowledged,
                    stored: found,
                });
            }
        }
        Ok(())
    }
}

/// The bytes of an encrypted slice lie nowhere in the store. Its oplog is opened and judged at the end of the seed instead.
fn is_encrypted(set: &ReplicaSetId) -> bool {
    set.deployment().as_str() == crate::lasting::DEPLOYMENT
}

/// Whether the initial sync that a slice belongs to is complete, so that its slices are being removed. That happens if the
/// daemon that stored the slice was paused before it answered, and another one finished the sync.
fn has_served(store: &Store, frame: &Frame) -> bool {
    frame.header::<SyncSliceHeader>().is_ok_and(|header| {
        let mark = format!("rs/{}/sync/{:016x}/removed", header.replica_set, header.incarnation.0);
        store.bare().contents().contains_key(&mark)
    })
}
