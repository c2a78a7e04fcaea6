//! Sorts more rows than fit into memory. Full runs go to the request's scratch store, and readers merge them.
//!
//! A *run* is a sorted list of rows. It is stored as a sequence of blocks, in which keys and values alternate, each after
//! its length.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use headwater_model::{BlockId, limits};
use headwater_store::blocks::Blocks;
use headwater_store::objects::StoreError;

/// A sort key and a value.
pub type Row = (Bytes, Bytes);

/// Memory of a row beside its bytes: two handles and two allocations.
const ROW_OVERHEAD: usize = 128;

/// Takes rows in any order. Rows with equal keys keep their order.
pub struct Spool {
    sorted: Runs,
    bytes: usize,
}

/// Rows that can be read in the order of their keys, any number of times.
pub struct Sorted(Arc<Runs>);

struct Runs {
    scratch: Arc<dyn Blocks>,
    runs: Vec<Vec<BlockId>>,
    /// The last run, which stays in memory.
    rows: Vec<Row>,
}

impl Spool {
    /// A spool without rows.
    pub fn new(scratch: &Arc<dyn Blocks>) -> Spool {
        Spool {
            sorted: Runs {
                scratch: scratch.clone(),
                runs: Vec::new(),
                rows: Vec::new(),
            },
            bytes: 0,
        }
    }

    /// Adds a row.
    pub async fn push(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), StoreError> {
        self.bytes += key.capacity() + value.capacity() + ROW_OVERHEAD;
        self.sorted.rows.push((key.into(), value.into()));
        if !limits::SPOOL_RUN_BYTES.is_reached_by(self.bytes) {
            return Ok(());
        }
        self.spill().await
    }

    /// Sorts the rows in memory, and moves them to the scratch store as one run.
    async fn spill(&mut self) -> Result<(), StoreError> {
        self.bytes = 0;
        let Runs { scratch, runs, rows } = &mut self.sorted;
        rows.sort_by(|a, b| a.0.cmp(&b.0));

        let mut run = Vec::new();
        let mut block = Vec::new();
        let last = rows.len() - 1;
        for (number, (key, value)) in rows.drain(..).enumerate() {
            put_part(&mut block, &key);
            // A reader holds one block of each run, so a large value is not in the block of its key.
            if value.len() >= limits::SPOOL_BLOCK_BYTES {
                run.push(scratch.put(std::mem::take(&mut block).into()).await?);
            }
            put_part(&mut block, &value);
            if block.len() >= limits::SPOOL_BLOCK_BYTES || number == last {
                run.push(scratch.put(std::mem::take(&mut block).into()).await?);
            }
        }
        runs.push(run);
        Ok(())
    }

    /// Ends the input.
    pub fn finish(mut self) -> Sorted {
        self.sorted.rows.sort_by(|a, b| a.0.cmp(&b.0));
        Sorted(Arc::new(self.sorted))
    }
}

impl Sorted {
    /// Reads from the first row on.
    pub fn read(&self) -> Rows {
        Rows {
            sorted: self.0.clone(),
            runs: vec![(0, Bytes::new()); self.0.runs.len()],
            read_in_memory: 0,
            next: BTreeSet::new(),
            to_advance: (0..=self.0.runs.len()).collect(),
        }
    }
}

/// Merges the runs.
#[derive(Clone)]
pub struct Rows {
    sorted: Arc<Runs>,
    /// How many blocks of each run are read, and the rest of the last one.
    runs: Vec<(usize, Bytes)>,
    read_in_memory: usize,
    /// The next key of each run, with the index of the run. The rows in memory have the index after the last stored run.
    next: BTreeSet<(Bytes, usize)>,
    /// The runs whose next key is not read yet.
    to_advance: Vec<usize>,
}

impl Rows {
    /// The next key or value of a stored run.
    async fn part(&mut self, run: usize) -> Result<Option<Bytes>, StoreError> {
        let (read_blocks, rest) = &mut self.runs[run];
        if rest.is_empty()
            && let Some(block) = self.sorted.runs[run].get(*read_blocks)
        {
            *rest = self.sorted.scratch.get(*block).await?;
            *read_blocks += 1;
        }
        if rest.is_empty() {
            return Ok(None);
        }
        Ok(Some(take_part(rest)))
    }

    /// The key of the next row.
    pub async fn peek(&mut self) -> Result<Option<&Bytes>, StoreError> {
        while let Some(run) = self.to_advance.pop() {
            tokio::task::coop::consume_budget().await;
            let key = if run < self.runs.len() {
                self.part(run).await?
            } else {
                self.sorted.rows.get(self.read_in_memory).map(|(key, _)| key.clone())
            };
            self.next.extend(key.map(|key| (key, run)));
        }
        Ok(self.next.first().map(|(key, _)| key))
    }

    /// The next row, if its key has this prefix.
    pub async fn next_with(&mut self, prefix: &[u8]) -> Result<Option<Row>, StoreError> {
        let is_wanted = self.peek().await?.is_some_and(|key| key.starts_with(prefix));
        if !is_wanted {
            return Ok(None);
        }
        let Some((key, run)) = self.next.pop_first() else {
            return Ok(None);
        };

        self.to_advance.push(run);
        Ok(if run < self.runs.len() {
            self.part(run).await?.map(|value| (key, value))
        } else {
            self.read_in_memory += 1;
            self.sorted.rows.get(self.read_in_memory - 1).cloned()
        })
    }

    /// The next row.
    pub async fn next(&mut self) -> Result<Option<Row>, StoreError> {
        self.next_with(&[]).await
    }
}

/// Appends bytes with their length.
pub fn put_part(out: &mut Vec<u8>, part: &[u8]) {
    out.put_u32(part.len() as u32);
    out.extend_from_slice(part);
}

/// Reads what [`put_part`] wrote. The same request wrote it, and the store verifies its blocks.
pub fn take_part(bytes: &mut Bytes) -> Bytes {
    let length = bytes.get_u32() as usize;
    bytes.split_to(length)
}
