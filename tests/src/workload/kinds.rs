//! The kinds of operations: how often each is drawn, which writer may run it, and what it does.

use anyhow::Result;
use rand::seq::IndexedRandom;

use super::{ServerVersion, Writer};

/// A kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names say what the operations do")]
pub enum Kind {
    DropDatabase,
    DropCapped,
    DropSeries,
    Drop,
    Rename,
    CreateCapped,
    RecreateCapped,
    Create,
    CreateClustered,
    CreateSeries,
    InsertCapped,
    ConvertToCapped,
    Out,
    Merge,
    CreateIndex,
    CreateManyIndexes,
    CollMod,
    DropIndex,
    View,
    Measure,
    Insert,
    InsertOdd,
    Clustered,
    Update,
    Upsert,
    UpdateByPipeline,
    UpdateMany,
    Replace,
    FindAndModify,
    Delete,
    DeleteMany,
    ApplyOps,
    Bulk,
    Transaction,
    AbortedTransaction,
    PreparedTransaction,
    AbortedPreparedTransaction,
}

use Kind::*;

/// Every kind with its weight. The opening round takes them in this order, so it creates again what it has dropped.
const WEIGHTS: [(Kind, u32); 37] = [
    (DropDatabase, 24),
    (DropCapped, 36),
    (DropSeries, 20),
    (Drop, 96),
    (Rename, 120),
    (CreateCapped, 48),
    (RecreateCapped, 72),
    (Create, 60),
    (CreateClustered, 36),
    (CreateSeries, 114),
    (InsertCapped, 576),
    (ConvertToCapped, 36),
    (Out, 72),
    (Merge, 72),
    (CreateIndex, 216),
    (CreateManyIndexes, 24),
    (CollMod, 108),
    (DropIndex, 84),
    (View, 96),
    (Measure, 400),
    (Insert, 1584),
    (InsertOdd, 144),
    (Clustered, 216),
    (Update, 1512),
    (Upsert, 432),
    (UpdateByPipeline, 360),
    (UpdateMany, 288),
    (Replace, 576),
    (FindAndModify, 216),
    (Delete, 864),
    (DeleteMany, 144),
    (ApplyOps, 144),
    (Bulk, 144),
    (Transaction, 765),
    (AbortedTransaction, 135),
    (PreparedTransaction, 180),
    (AbortedPreparedTransaction, 120),
];

impl Writer {
    /// The kinds that this writer runs on its server, with their weights.
    pub(super) fn kinds(&self) -> Vec<(Kind, u32)> {
        let does_ddl = self.spec.ddl && self.is_first;
        let runs = |(kind, _): &(Kind, u32)| match kind {
            DropDatabase | DropCapped | DropSeries | Drop | Rename | CreateCapped | RecreateCapped | Create
            | CreateSeries | ConvertToCapped | Out | Merge | CreateIndex | CreateManyIndexes | CollMod | DropIndex
            | View => does_ddl,
            CreateClustered => does_ddl && self.server >= ServerVersion(6, 0),
            InsertCapped => self.is_first,
            Transaction | AbortedTransaction => self.spec.transactions,
            PreparedTransaction | AbortedPreparedTransaction => self.spec.transactions && self.spec.prepared,
            _ => true,
        };
        WEIGHTS.into_iter().filter(runs).collect()
    }

    pub(super) fn draw(&mut self) -> Kind {
        let kinds = self.kinds();
        let drawn = kinds.choose_weighted(&mut self.rng, |(_, weight)| *weight);
        drawn.map_or(Insert, |(kind, _)| *kind)
    }

    pub(super) async fn perform(&mut self, kind: Kind) -> Result<()> {
        match kind {
            Insert => self.insert().await,
            InsertOdd => self.insert_odd().await,
            InsertCapped => self.insert_capped().await,
            Clustered => self.clustered().await,
            Update | Upsert => self.update(kind == Upsert).await,
            UpdateByPipeline => self.update_by_pipeline().await,
            UpdateMany => self.update_many().await,
            Replace => self.replace().await,
            FindAndModify => self.find_and_modify().await,
            Delete => self.delete().await,
            DeleteMany => self.delete_many().await,
            ApplyOps => self.apply_ops().await,
            Bulk => self.bulk().await,
            Measure => self.measure().await,
            Transaction | AbortedTransaction => self.transaction(kind == Transaction).await,
            PreparedTransaction | AbortedPreparedTransaction => {
                self.prepared_transaction(kind == PreparedTransaction).await
            }
            _ => self.ddl(kind).await,
        }
    }
}
