//! The head: the present copy of a replica set, from which snapshots are taken. Each collection is an LSM tree.
//! Begin with [`Head`], and with [`collection`] for the terms.
//!
//! - [`tree`]: sorted records as a tree of content-addressed blocks. [`merge`]: several sorted runs read as one.
//! - [`memtable`]: changes in memory. [`collection`]: a collection with its stack of layers and tables.
//! - [`head`]: the head itself. It applies oplog entries, hands out jobs and takes back their results.
//! - The jobs: [`flush`] writes changes as layers, [`compact`] merges layers, [`image`] writes an image.
//! - [`build`]: the bottom layers of an initial sync.
//! - [`scan`]: reading a collection, also in `ranges`. `audit`: verifying that its stored layers are complete.
//! - [`difference`]: comparing two states of a collection.
//! - [`loss`]: which documents a lost block costs.
//!
//! ```
//! use std::sync::Arc;
//!
//! use headwater_head::{Begin, Head};
//! use headwater_model::{Optime, Ts};
//! use headwater_store::memory_blocks::MemoryBlocks;
//!
//! let begin = Begin { tail_after: Optime::ZERO, begin_applying: Optime::ZERO };
//! let mut head = Head::new(Arc::new(MemoryBlocks::new()), "6.0.5", begin)?;
//!
//! let ts = bson::Timestamp { time: 7, increment: 1 };
//! let uuid = bson::Uuid::from_bytes([1; 16]);
//! let entry = bson::doc! {
//!     "op": "c", "ns": "shop.$cmd", "ui": uuid, "o": { "create": "orders" }, "ts": ts, "t": 1i64, "v": 2i64,
//! };
//! head.apply(bson::serialize_to_vec(&entry)?.into())?;
//!
//! assert_eq!(head.applied().ts, Ts::new(7, 1));
//! assert_eq!(head.collections().count(), 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod audit;
pub mod build;
mod catalog;
pub mod collection;
pub mod compact;
pub mod difference;
pub mod error;
pub mod flush;
pub mod head;
mod identity;
pub mod image;
pub mod inspect;
pub mod live;
pub mod live_blocks;
pub mod loss;
pub mod memtable;
pub mod merge;
mod ranges;
pub mod repair;
pub mod scan;
mod sort_key;
mod stack;
mod tiers;
mod touched;
pub mod tree;
mod yield_budget;

pub use audit::{Audited, Sample};
pub use build::{Builder, Built, KeyRange, SlicePayload, SortedRun};
pub use collection::Collection;
pub use compact::{CompactionJob, CompactionResult, MissingDocument};
pub use error::{ApplyError, HeadError};
pub use flush::{FlushJob, FlushResult};
pub use head::{Begin, Count, Head, Keep, Purges, UnknownCollection};
pub use image::{Image, ImageJob, Totals};
pub use live::Live;
pub use loss::LostRange;
pub use ranges::{Range, Ranges};
pub use repair::Repair;
pub use scan::{Digest, Lookup, Scan, Scanned};

#[cfg(test)]
mod test_support;
