//! The replicated state that Raft applies entries to: in memory, with a durable control image from time to time.
//!
//! After a restart openraft applies the committed entries after the image again; `apply` is pure, so that the result is
//! the same state.
//!
//! What openraft calls a snapshot is that image. It has nothing to do with the snapshots of backups.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::disk::{Disk, DiskError, GapPolicy};
use super::image;
use super::records::MetaRecord;
use super::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::apply::apply;
use crate::codec;
use crate::records::response::Response;
use crate::state::State;

/// The result of applying the log up to the entry `last`.
#[derive(Clone, Default)]
struct Applied {
    last: Option<LogId>,
    membership: StoredMembership,
    state: Arc<State>,
}

struct Shared {
    disk: Disk,
    applied: Mutex<Applied>,
    /// Notifies everything that watches the state.
    published: watch::Sender<Arc<State>>,
    /// How many entries the durable image covers; the log waits for this before it purges.
    covered: watch::Sender<u64>,
    /// Only one image is written at a time: one may be built while another one is installed.
    writing: tokio::sync::Mutex<()>,
}

/// The state machine. Clones share it.
#[derive(Clone)]
pub(crate) struct StateMachine(Arc<Shared>);

/// The state from which an image is built, as it was at one moment.
pub(crate) struct Builder {
    machine: StateMachine,
    applied: Applied,
}

impl StateMachine {
    /// Begins with the image on the disk, or with `initial`.
    pub(crate) fn open(disk: &Disk, initial: Arc<State>) -> Result<Self, DiskError> {
        let applied = match image::read(disk)? {
            Some((meta, data)) => applied_from(&meta.into(), &data)?,
            None => Applied {
                state: initial,
                ..Applied::default()
            },
        };

        let covered = applied.last.map_or(0, |id| id.index + 1);
        Ok(StateMachine(Arc::new(Shared {
            disk: disk.clone(),
            published: watch::Sender::new(applied.state.clone()),
            applied: Mutex::new(applied),
            covered: watch::Sender::new(covered),
            writing: tokio::sync::Mutex::new(()),
        })))
    }

    /// The state after every entry applied here.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.0.published.subscribe()
    }

    /// How many entries, counted from the first one ever, the durable image covers.
    pub(crate) fn covered(&self) -> watch::Receiver<u64> {
        self.0.covered.subscribe()
    }

    /// The state that the whole log leads to, whether or not its entries are committed. Nothing is changed.
    pub(crate) fn state_after_log(&self) -> Result<Arc<State>, DiskError> {
        let mut applied = self.0.applied.lock().clone();
        let next = applied.last.map_or(0, |id| id.index + 1);
        self.0.disk.walk(next.., GapPolicy::Forbidden, |entry| {
            applied.carry_out(entry.into());
        })?;
        Ok(applied.state)
    }

    /// Applies entries, publishes the new state, and returns the responses to each entry.
    pub(crate) fn carry_out(&self, entries: impl IntoIterator<Item = Entry>) -> Vec<Vec<Response>> {
        let mut applied = self.0.applied.lock();
        let responses = entries.into_iter().map(|entry| applied.carry_out(entry)).collect();
        self.0.published.send_replace(applied.state.clone());
        responses
    }

    async fn write_image(&self, meta: &SnapshotMeta, data: &[u8]) -> Result<(), DiskError> {
        let _guard = self.0.writing.lock().await;
        image::write(&self.0.disk, MetaRecord::from(meta), data).await?;

        let covers = meta.last_log_id.map_or(0, |id| id.index + 1);
        self.0.covered.send_if_modified(|current| {
            let grows = covers > *current;
            *current = (*current).max(covers);
            grows
        });
        Ok(())
    }

    /// Replaces the state by an image from the leader, once that is durable.
    async fn install(&self, meta: &SnapshotMeta, data: &[u8]) -> Result<(), DiskError> {
        let installed = applied_from(meta, data)?;
        self.write_image(meta, data).await?;

        let mut applied = self.0.applied.lock();
        *applied = installed;
        self.0.published.send_replace(applied.state.clone());
        Ok(())
    }
}

impl Applied {
    fn carry_out(&mut self, entry: Entry) -> Vec<Response> {
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Normal(commands) => {
                let state = Arc::make_mut(&mut self.state);
                commands.0.iter().map(|command| apply(state, command)).collect()
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Vec::new()
            }
        }
    }
}

fn applied_from(meta: &SnapshotMeta, data: &[u8]) -> Result<Applied, DiskError> {
    let state = Arc::new(codec::decode(data)?);
    Ok(Applied {
        last: meta.last_log_id,
        membership: meta.last_membership.clone(),
        state,
    })
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.0.applied.lock();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;

        // The state is published first, so that a submitter finds the effect of its command there.
        for (responses, responder) in self.carry_out(entries).into_iter().zip(responders) {
            if let Some(responder) = responder {
                responder.send(responses);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            machine: self.clone(),
            applied: self.0.applied.lock().clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        self.0.disk.or_stop(self.install(meta, &data).await)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let image = self.0.disk.or_stop(image::read(&self.0.disk))?;
        Ok(image.map(|(meta, data)| Snapshot {
            meta: meta.into(),
            snapshot: data,
        }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Builder { machine, applied } = self;
        let meta = SnapshotMeta {
            last_log_id: applied.last,
            last_membership: applied.membership.clone(),
        };

        let built = match codec::encode(&*applied.state) {
            Ok(data) => machine.write_image(&meta, &data).await.map(|()| data),
            Err(error) => Err(DiskError::from(error)),
        };
        let snapshot = machine.0.disk.or_stop(built)?;
        Ok(Snapshot { meta, snapshot })
    }
}
