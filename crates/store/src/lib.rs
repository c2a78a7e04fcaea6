//! What Headwater stores: the blockstore, oplog store, sync store and image manifests, and the backends that hold them.
//!
//! * [`objects`]: the interface of a backing store; [`backend`]: its implementations.
//! * [`layout`]: the keys of all objects; [`split`]: several backing stores that appear as one.
//! * [`blocks`]: the interface of a blockstore that a head uses; [`pack`]: the blockstore on top of objects;
//!   [`memory_blocks`]: blocks in memory.
//! * [`oplog_store`], [`sync_store`], [`images`]: where oplog slices, sync slices and image manifests are stored.
//! * [`repository`]: all of these for one replica set; [`fence`]: one writer at a time.
//! * [`sealed`]: encryption at rest; [`block_id`]: how blocks get their ids.
//! * [`ownership`], [`catalog`]: which cluster a store belongs to, and that cluster's description of what the store
//!   holds.
//! * [`health`]: whether a store answers and has space.
//! * [`json_record`]: small checksummed records.
//!
//! Every format here is described in the file that writes it, and has a test with fixed bytes.
//!
//! Begin at [`objects::Objects`], on which everything else is built, and then read [`repository`].
//!
//! ```
//! use headwater_store::backend::memory::MemoryObjects;
//! use headwater_store::objects::{Objects, Put, StoreError};
//!
//! # async fn example() -> Result<(), StoreError> {
//! let store = MemoryObjects::new();
//! assert_eq!(store.put_new("greeting", "hello".into()).await?, Put::Created);
//!
//! // Only the first writer of a key wins.
//! assert_eq!(store.put_new("greeting", "goodbye".into()).await?, Put::Exists);
//! assert_eq!(store.get("greeting").await?, "hello");
//! # Ok(())
//! # }
//! # futures::FutureExt::now_or_never(example()).unwrap().unwrap();
//! ```

pub mod aligned;
pub mod audit_chain;
pub mod backend;
pub mod block_id;
pub mod blocks;
pub mod catalog;
pub mod fence;
pub mod health;
pub mod images;
pub mod json_record;
pub mod kit_record;
pub mod layout;
pub mod markers;
pub mod memory_blocks;
pub mod migration;
pub mod objects;
pub mod oplog_store;
pub mod ownership;
pub mod pack;
pub mod release;
pub mod repository;
mod request_error;
mod revisions;
pub mod saved_listing;
pub mod sealed;
mod slice_error;
pub mod split;
pub mod store_move;
pub mod sync_store;
