//! Turns to the second copies where the first store is damaged, so that a reader goes on before a check has healed it.
//! The damage is reported whether or not a copy stands in.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_block::compressor::LeafCompressor;
use headwater_cluster::integrity::CheckKind;
use headwater_cluster::retention;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::encryption::Location;
use headwater_daemon_context::read_damage::{request_check, suspect, suspect_oplog};
use headwater_model::{BlockId, Incarnation, Optime, ReplicaSetId};
use headwater_store::blocks::{Blocks, Fetched, ReadPattern, Reading};
use headwater_store::objects::StoreError;
use headwater_store::oplog_store::{OplogStore, OtherOplogs};
use headwater_store::ownership;
use headwater_store::pack::PackStore;
use headwater_store::repository::Repository;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a copy may take to show that it answers.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);
/// How long readers rely on that answer. A lost pack has thousands of blocks.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Whether another store may have what a read has failed to get.
fn is_unreadable(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::Damaged { .. } | StoreError::NotFound(_) | StoreError::Archived(_)
    )
}

/// One replica set in the second copies.
pub struct SecondCopies {
    ctx: NodeContext,
    id: ReplicaSetId,
    is_owner: bool,
    /// The copies that have answered, and when.
    answering: Mutex<Option<(Instant, Vec<CopyTarget>)>>,
}

impl SecondCopies {
    /// Makes no request yet.
    pub fn new(ctx: NodeContext, id: ReplicaSetId, is_owner: bool) -> Arc<SecondCopies> {
        Arc::new(SecondCopies {
            ctx,
            id,
            is_owner,
            answering: Mutex::default(),
        })
    }

    /// Whether this daemon has a copy.
    pub fn exist(&self) -> bool {
        !self.ctx.tuning.copies.is_empty()
    }

    async fn open(&self, copy: &CopyTarget) -> Result<Repository, StoreError> {
        let location = Location::of(&self.ctx.control.state(), &self.id)?;
        let store = copy.objects(&self.ctx.host).await?;
        location.reader_in(&self.ctx, &store, Some(copy.name.clone())).await
    }

    /// The replica set in each copy that answers now.
    pub async fn answering_now(&self) -> Vec<Repository> {
        let mut copies = Vec::new();
        let mut repositories = Vec::new();
        for copy in &self.ctx.tuning.copies {
            let opened = async {
                ownership::owner(copy.objects(&self.ctx.host).await?.as_ref()).await?;
                self.open(copy).await
            };
            let opened = tokio::time::timeout(ANSWERS_WITHIN, opened).await;
            match opened.unwrap_or_else(|elapsed| Err(StoreError::unavailable(&copy.name, elapsed))) {
                Ok(repository) => {
                    copies.push(copy.clone());
                    repositories.push(repository);
                }
                Err(error) => tracing::warn!(copy = copy.name, %error, "a copy cannot stand in for damaged data now"),
            }
        }

        *self.answering.lock() = Some((Instant::now(), copies));
        repositories
    }

    /// The replica set in each copy that has lately answered.
    async fn recently_answering(&self) -> Vec<Repository> {
        let known = self.answering.lock().clone();
        let Some((_, copies)) = known.filter(|(at, _)| at.elapsed() < REMEMBERED_FOR) else {
            return self.answering_now().await;
        };

        let mut repositories = Vec::new();
        for copy in &copies {
            repositories.extend(self.open(copy).await);
        }
        repositories
    }

    /// Has the owner heal what a copy has stood in for, also if that damage is recorded already.
    fn request_healing(&self, kind: CheckKind, object: &str) {
        request_check(&self.ctx, &self.id, kind, object);
    }

    /// Reads the manifest of an image from the first store, or from a copy.
    pub async fn manifest(
        &self,
        first: &Repository,
        incarnation: Incarnation,
        name: &str,
    ) -> Result<Bytes, StoreError> {
        let error = match first.images(incarnation).get(name).await {
            Err(error) if is_unreadable(&error) => error,
            read => return read,
        };

        for copy in self.recently_answering().await {
            if let Ok(manifest) = copy.images(incarnation).get(name).await {
                self.request_healing(CheckKind::Structure, name);
                return Ok(manifest);
            }
        }

        if retention::has_image(&self.ctx.control.state(), &self.id, incarnation, name) {
            suspect(&self.ctx, &self.id, &error, CheckKind::Structure);
        }
        Err(error)
    }

    /// The blocks of the first store, with the copies behind them.
    pub fn blocks_with_fallback(self: &Arc<Self>, first: Arc<PackStore>) -> Arc<dyn Blocks> {
        Arc::new(BlocksWithFallback {
            first,
            copies: self.clone(),
        })
    }

    /// An oplog of the first store, with the copies behind it.
    pub fn oplog_with_fallback(self: &Arc<Self>, first: OplogStore, incarnation: Incarnation) -> Arc<OplogStore> {
        Arc::new(first.with_others(Arc::new(CopiedOplog {
            incarnation,
            copies: self.clone(),
        })))
    }
}

struct BlocksWithFallback {
    first: Arc<PackStore>,
    copies: Arc<SecondCopies>,
}

#[async_trait]
impl Blocks for BlocksWithFallback {
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError> {
        self.first.put(raw).await
    }

    async fn put_leaf(&self, raw: Bytes, compressor: &mut LeafCompressor) -> Result<BlockId, StoreError> {
        self.first.put_leaf(raw, compressor).await
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        let BlocksWithFallback { first, copies } = self;
        let error = match first.get(id).await {
            Err(error) if is_unreadable(&error) => error,
            read => return read,
        };

        // On the owner, the pack store has recorded the read error itself, and the check actor picks it up there.
        let is_noted = copies.is_owner && matches!(error, StoreError::Damaged { .. });
        for copy in copies.recently_answering().await {
            let Ok(raw) = copy.blocks().get(id).await else { continue };
            match &error {
                _ if is_noted => {}
                StoreError::Damaged { key, .. } => copies.request_healing(CheckKind::Data, key),
                _ => copies.request_healing(CheckKind::Structure, &id.to_string()),
            }
            return Ok(raw);
        }

        if !is_noted {
            suspect(&copies.ctx, &copies.id, &error, CheckKind::Data);
        }
        Err(error)
    }

    fn read_ahead(&self, ids: Vec<BlockId>, pattern: ReadPattern) -> Reading {
        self.first.read_ahead(ids, pattern)
    }

    fn fetch_ahead(&self, ids: Vec<BlockId>) -> Reading<Fetched> {
        self.first.fetch_ahead(ids)
    }

    fn contains(&self, id: BlockId) -> bool {
        self.first.contains(id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        self.first.flush().await
    }
}

struct CopiedOplog {
    incarnation: Incarnation,
    copies: Arc<SecondCopies>,
}

#[async_trait]
impl OtherOplogs for CopiedOplog {
    async fn open(&self) -> Vec<Arc<OplogStore>> {
        let mut oplogs = Vec::new();
        for copy in self.copies.recently_answering().await {
            oplogs.extend(copy.oplog(self.incarnation).await.map(Arc::new));
        }
        oplogs
    }

    fn note_damage(&self, after: Optime) {
        let CopiedOplog { incarnation, copies } = self;
        suspect_oplog(&copies.ctx, &copies.id, *incarnation, after);
    }
}
