//! What snapshots count, how long they stay, and how their space is freed.

mod counts;
mod retention;
