//! Finding out which parts of a sync have arrived: a listing, `begin`, `end`, and the last slice of each part.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use headwater_model::CollectionUuid;
use headwater_protocol::agent::{CollectionMeta, SyncBeginHeader};
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::slices::{SyncSliceHeader, documents};

use super::{Begun, END, Part, State, SyncStore};
use crate::json_record;
use crate::layout::sync as keys;
use crate::objects::StoreError;

const READS_AT_ONCE: usize = 16;

/// The error for a lost part of the initial sync, which makes all of it useless.
fn lost(key: &str, detail: impl std::fmt::Display) -> StoreError {
    StoreError::damaged(
        key,
        format!("{detail}; the initial sync must be repeated in a new incarnation"),
    )
}

impl SyncStore {
    /// A listing while another process writes or removes objects may show a later slice without an earlier one, or
    /// objects that are gone by now. So only what is missing twice counts as missing.
    pub(super) async fn load(&self) -> Result<State, StoreError> {
        match self.load_once().await {
            Err(StoreError::Damaged { .. } | StoreError::NotFound(_)) => self.load_once().await,
            other => other,
        }
    }

    async fn load_once(&self) -> Result<State, StoreError> {
        let mut state = State::default();
        let mut sizes: BTreeMap<(CollectionUuid, u32), Vec<u64>> = BTreeMap::new();
        let listed = self.objects.list(&self.directory).await?;
        // Check this before reading anything: the objects of a removed sync may disappear before they are read.
        if listed.iter().any(|object| object.key == self.key(keys::REMOVED)) {
            tracing::trace!(target: "mark", "sync: opened while it was removed");
            return Ok(State {
                removed: true,
                ..State::default()
            });
        }

        for object in listed {
            match object.key.strip_prefix(&self.directory).unwrap_or_default() {
                keys::BEGIN => state.begun = Some(self.load_begin(&object.key).await?),
                keys::END => {
                    state.ended = Some(json_record::open(
                        END,
                        &object.key,
                        &self.objects.get(&object.key).await?,
                    )?)
                }
                name => {
                    let Some((collection, part, number)) = keys::parse_slice(name) else {
                        continue;
                    };
                    let part_sizes = sizes.entry((collection, part)).or_default();
                    if number as usize != part_sizes.len() {
                        let missing = self.slice_key(collection, part, part_sizes.len() as u32);
                        return Err(lost(&missing, "it is missing"));
                    }
                    part_sizes.push(object.size);
                }
            }
        }

        let parts = stream::iter(sizes)
            .map(|((collection, part), sizes)| self.load_part(collection, part, sizes))
            .buffered(READS_AT_ONCE);
        state.parts = parts.try_collect().await?;
        self.require_one_plan_per_collection(&state.parts)?;
        Ok(state)
    }

    fn require_one_plan_per_collection(&self, parts: &BTreeMap<(CollectionUuid, u32), Part>) -> Result<(), StoreError> {
        for ((collection, part), stored) in parts {
            let first = self.slice_key(*collection, 0, 0);
            match parts.get(&(*collection, 0)) {
                None => return Err(lost(&first, "it is missing")),
                Some(first) if first.plan == stored.plan => {}
                Some(_) => return Err(lost(&first, format!("part {part} belongs to another plan"))),
            }
        }
        Ok(())
    }

    pub(super) async fn load_begin(&self, key: &str) -> Result<Begun, StoreError> {
        let frame = Frame::open(FrameKind::SyncBegin, self.objects.get(key).await?);
        let frame = frame.map_err(|error| lost(key, error))?;
        self.read_begin(&frame).map_err(|detail| lost(key, detail))
    }

    pub(super) fn read_begin(&self, frame: &Frame) -> Result<Begun, String> {
        let header: SyncBeginHeader = frame.header().map_err(|error| error.to_string())?;
        if (header.replica_set.set(), header.incarnation) != (self.replica_set.set(), self.incarnation) {
            return Err(format!(
                "it belongs to {}, incarnation {}",
                header.replica_set, header.incarnation
            ));
        }

        let payload = frame.payload().map_err(|error| error.to_string())?;
        let mut collections: Vec<CollectionMeta> = Vec::new();
        for document in documents(&payload) {
            let document = document.map_err(|error| error.to_string())?;
            collections.push(bson::deserialize_from_slice(document).map_err(|error| error.to_string())?);
        }
        Ok(Begun {
            header,
            collections,
            checksum: frame.checksum(),
        })
    }

    async fn load_part(
        &self,
        collection: CollectionUuid,
        part: u32,
        sizes: Vec<u64>,
    ) -> Result<((CollectionUuid, u32), Part), StoreError> {
        let key = self.slice_key(collection, part, sizes.len() as u32 - 1);
        let (_, header) = match self.verify_slice(&key, self.objects.get(&key).await?) {
            Err(StoreError::Damaged { key, detail }) => return Err(lost(&key, detail)),
            other => other?,
        };
        Ok((
            (collection, part),
            Part {
                plan: header.plan,
                sizes,
                resume: header.resume,
                attempt: header.attempt,
                done: header.last,
            },
        ))
    }

    /// Verifies that these bytes are a slice of this sync.
    pub(super) fn verify_slice(&self, key: &str, bytes: Bytes) -> Result<(Frame, SyncSliceHeader), StoreError> {
        let kind = if FrameKind::SyncLeafList.begins(&bytes) {
            FrameKind::SyncLeafList
        } else {
            FrameKind::SyncSlice
        };
        let frame = Frame::open(kind, bytes).map_err(|error| StoreError::damaged(key, error))?;
        let header: SyncSliceHeader = frame.header().map_err(|error| StoreError::damaged(key, error))?;
        if (header.replica_set.set(), header.incarnation) != (self.replica_set.set(), self.incarnation) {
            return Err(StoreError::damaged(key, "it belongs to another sync"));
        }
        Ok((frame, header))
    }
}
