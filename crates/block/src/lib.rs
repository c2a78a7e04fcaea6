//! The content of a block. Agents and daemons both use it, so that an agent can make the very leaves that a daemon would, and
//! an initial sync compresses each document once.
//!
//! - [`node`]: the bytes of a tree node. [`boundary`]: where a node ends.
//! - [`stored`]: a block as it lies in a pack, compressed as a whole or by columns.
//! - [`sort`], [`cut`], [`leaves`]: scanned documents become sorted leaves.
//! - [`slice`](mod@slice): leaves on their way to a daemon, which verifies them. [`list`]: what the daemon records of them.
//!
//! Begin with [`node`]:
//!
//! ```
//! use headwater_block::{node::NodeBuffer, stored};
//!
//! let mut leaf = NodeBuffer::new(0);
//! leaf.record(b"key", b"value");
//! let raw = leaf.finish();
//!
//! let packed = stored::pack(&raw);
//! assert_eq!(stored::unpack(&packed), Some(raw));
//! ```

pub mod boundary;
mod columns;
pub mod compressor;
pub mod cut;
pub mod leaves;
pub mod list;
pub mod node;
mod section;
pub mod slice;
pub mod sort;
pub mod stored;
