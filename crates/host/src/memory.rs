//! Deterministic implementations in memory: a disk that loses unflushed data in a crash, and a network between
//! processes that run in one.

mod disk;
mod network;

pub use disk::{MemoryDisk, MemoryKv};
pub use network::{MemoryNetwork, MemoryTransport};
