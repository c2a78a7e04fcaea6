//! Sends the collections of directories, one after the other.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::future::try_join_all;
use futures::{SinkExt, Stream, StreamExt};
use headwater_dbpath::stream::{self, Batcher, Directory};
use headwater_dbpath::{Definition, Seed, term_after};
use headwater_host::stall::excused;
use headwater_point_in_time::accounts::should_restore;
use headwater_point_in_time::census::{self, Census};
use headwater_point_in_time::naming::{Chosen, Item};
use headwater_point_in_time::source::{Row, Rows, Source, SourceError};
use headwater_protocol::admin::{Position, Topology};
use headwater_protocol::error::RequestError;

use super::contents::{Compatibility, Contents, Documents};
use crate::read_back::Caveat;
use crate::reconcile::reconcile;

/// Collections whose first documents are read at once, so that small ones do not each wait for the store. A capped one
/// holds up to 64 MiB.
const OPENED_AT_ONCE: usize = 4;
/// A replay of the oplog may take longer than a command or a proxy waits in silence, which is a minute or two.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(15);

/// Where frames go.
pub type Frames = mpsc::Sender<Bytes>;

/// The frames, and a sign of life whenever there was none for a while.
pub fn with_pauses(frames: mpsc::Receiver<Bytes>) -> impl Stream<Item = Bytes> {
    futures::stream::unfold(frames, |mut frames| async {
        let frame = match tokio::time::timeout(KEEP_ALIVE_AFTER, frames.next()).await {
            Ok(frame) => frame?,
            Err(_) => stream::pause(),
        };
        Some((frame, frames))
    })
}

/// Makes the stream of one restore.
pub struct Sender {
    frames: Frames,
    pub(super) at: Position,
    term: i64,
    pub(super) left_out: Vec<String>,
    pub(super) remarks: Vec<String>,
    /// The collections of which the backup has no exact count.
    uncounted: BTreeSet<String>,
}

/// A collection whose first documents are read.
struct OpenCollection<'a> {
    definition: Definition,
    batch: Vec<Row>,
    rest: Option<Box<dyn Rows + 'a>>,
    /// Where it comes from, if it is a collection of the backup.
    origin: Option<(&'a dyn Source, &'a Item)>,
}

async fn open(definition: Definition, documents: Documents<'_>) -> Result<OpenCollection<'_>, SourceError> {
    let mut batch = Vec::new();
    let mut origin = None;
    let mut rest: Option<Box<dyn Rows>> = match documents {
        Documents::Item(source, item) => {
            origin = Some((source, item));
            Some(source.rows(definition.uuid, None).await?)
        }
        Documents::Table(rows) => Some(Box::new(rows)),
        Documents::Made(made) => {
            let row = |document: bson::RawDocumentBuf| Row {
                key: Bytes::new(),
                doc: document.into_bytes().into(),
            };
            batch.extend(made.into_iter().map(row));
            None
        }
    };

    if let Some(rest) = &mut rest {
        batch = rest.next_batch().await?;
    }
    Ok(OpenCollection {
        definition,
        batch,
        rest,
        origin,
    })
}

impl OpenCollection<'_> {
    /// Empties the batch, and returns the frames that it has filled.
    fn drain_into_frames(&mut self, batcher: &mut Batcher) -> Vec<Bytes> {
        // Of users and roles, only the chosen ones are sent.
        let accounts = self.origin.map(|(_, item)| item).filter(|item| item.is_account());
        let is_sent = |row: &Row| accounts.is_none_or(|item| should_restore(item, &row.doc));
        self.batch
            .drain(..)
            .filter(is_sent)
            .filter_map(|row| batcher.push(&row.doc))
            .collect()
    }
}

impl Sender {
    /// Begins the stream of a point in time. `newest_term` is the highest one in any image of the deployment.
    pub fn new(frames: Frames, at: Position, newest_term: i64) -> Sender {
        Sender {
            frames,
            at,
            term: term_after(newest_term),
            left_out: Vec::new(),
            remarks: Vec::new(),
            uncounted: BTreeSet::new(),
        }
    }

    /// Sends the directory of a standalone server or of a replica set.
    pub async fn single(
        &mut self,
        source: &dyn Source,
        chosen: &Chosen,
        topology: &Topology,
    ) -> Result<(), RequestError> {
        let seed = match topology {
            Topology::ReplicaSet(set) => Some(Seed {
                name: set.name.clone(),
                members: set.hosts.clone(),
                is_config: false,
            }),
            _ => None,
        };

        let compatibility = Compatibility::of(source).await?;
        let mut contents = Contents::new(seed, &compatibility)?;
        contents.add_chosen(source, chosen, &|_| true).await?;

        self.remarks.extend_from_slice(&chosen.remarks);
        self.left_out = reconcile(chosen, &contents.written, contents.left_out.clone());
        self.directory(contents, chosen).await
    }

    /// Sends a directory. Each has all search indexes of the plan, since they belong to no member.
    pub(super) async fn directory(&mut self, contents: Contents<'_>, plan: &Chosen) -> Result<(), RequestError> {
        let search_indexes = Some(&plan.search_indexes).filter(|all| !all.is_empty());
        let directory = Directory {
            compatibility: contents.compatibility.text.clone(),
            at: (self.at.t, self.at.i),
            seed: contents.seed,
            term: self.term,
            search_indexes: search_indexes
                .map(serde_json::to_string)
                .transpose()
                .map_err(RequestError::internal)?,
        };
        self.send(stream::directory(&directory).map_err(RequestError::internal)?)
            .await?;

        let mut waiting = contents.collections;
        while !waiting.is_empty() {
            let group = std::iter::from_fn(|| waiting.pop_first()).take(OPENED_AT_ONCE);
            let group: Vec<_> = group
                .map(|(_, (definition, documents))| open(definition, documents))
                .collect();
            for opened in try_join_all(group).await? {
                self.send_collection(opened).await?;
            }
        }
        Ok(())
    }

    async fn send_collection(&mut self, mut opened: OpenCollection<'_>) -> Result<(), RequestError> {
        self.send(stream::collection(&opened.definition)).await?;

        let mut batcher = Batcher::default();
        let mut documents = 0;
        while !opened.batch.is_empty() {
            documents += opened.batch.len() as u64;
            for frame in opened.drain_into_frames(&mut batcher) {
                self.send(frame).await?;
            }
            if let Some(rest) = &mut opened.rest {
                opened.batch = rest.next_batch().await?;
            }
        }

        let passed_over = opened.rest.and_then(|rows| rows.passed_over());
        if let Some((source, item)) = opened.origin
            && let Some(data) = &item.data
            && census::compare(source, data, documents, passed_over).await? == Census::Uncounted
        {
            self.uncounted.insert(item.to.to_string());
        }

        match batcher.take() {
            Some(frame) => self.send(frame).await,
            None => Ok(()),
        }
    }

    async fn send(&mut self, frame: Bytes) -> Result<(), RequestError> {
        excused(self.frames.send(frame)).await.map_err(RequestError::internal)
    }

    /// What a verdict on the directories cannot vouch for, if anything.
    pub fn unchecked(&self) -> Option<String> {
        Caveat::Uncounted.line(&Vec::from_iter(&self.uncounted))
    }

    /// Ends the stream. Returns what is left out, and the remarks for the user.
    pub async fn finish(mut self) -> Result<(Vec<String>, Vec<String>), RequestError> {
        self.send(stream::end()).await?;
        Ok((self.left_out, self.remarks))
    }
}
