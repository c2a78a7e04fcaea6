//! Flushing: writing frozen tables as layers.

use std::sync::Arc;

use headwater_model::CollectionUuid;
use headwater_oplog::record::{CappedOrder, Record};
use headwater_store::blocks::Blocks;

use crate::collection::Layer;
use crate::error::HeadError;
use crate::memtable::{RecordRef, Table};
use crate::tree::TreeWriter;
use crate::yield_budget::YieldBudget;

/// Frozen tables to flush. The job holds no part of the head, so it can run while entries are applied.
#[derive(Clone)]
pub struct FlushJob {
    pub(crate) tables: Vec<FrozenTable>,
}

#[derive(Clone)]
pub(crate) struct FrozenTable {
    pub(crate) collection: CollectionUuid,
    pub(crate) generation: u64,
    pub(crate) table: Arc<Table>,
}

/// The layers that a flush wrote; for [`crate::Head::finish_flush`].
pub struct FlushResult {
    pub(crate) layers: Vec<(FrozenTable, Option<Layer>)>,
}

impl FlushJob {
    /// About how many bytes of memory the flush will free.
    pub fn bytes(&self) -> usize {
        self.tables.iter().map(|frozen| frozen.table.bytes()).sum()
    }

    /// Writes the layers. They are durable only after the blocks are flushed as well.
    ///
    /// After an error nothing is lost: the head hands out the same tables again.
    pub async fn run(self, blocks: Arc<dyn Blocks>) -> Result<FlushResult, HeadError> {
        let mut layers = Vec::with_capacity(self.tables.len());
        let mut yield_budget = YieldBudget::default();
        for frozen in self.tables {
            let layer = write(&frozen.table, &blocks, &mut yield_budget).await?;
            layers.push((frozen, layer));
        }
        Ok(FlushResult { layers })
    }
}

async fn write(
    table: &Table,
    blocks: &Arc<dyn Blocks>,
    yield_budget: &mut YieldBudget,
) -> Result<Option<Layer>, HeadError> {
    let mut writer = TreeWriter::new(blocks.clone());
    let mut value = Vec::new();
    let mut plain = true;
    for (key, record) in table.iter_from(None) {
        plain &= is_plain(record);
        value.clear();
        record.encode(&mut value);
        writer.add(key, &value).await?;
        yield_budget.step().await;
    }
    Ok(writer.finish().await?.map(|root| Layer { root, plain }))
}

/// Whether the record is a whole document, as in a bottom layer.
fn is_plain(record: RecordRef<'_>) -> bool {
    match record {
        RecordRef::Document(_) => true,
        RecordRef::Record(Record::Document { place, .. }) => !matches!(place, CappedOrder::Fresh(_)),
        RecordRef::Record(Record::Deleted | Record::Changes(_)) => false,
    }
}
