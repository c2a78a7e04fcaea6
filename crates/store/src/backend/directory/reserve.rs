//! Reports a directory store as full before its file system is. By default the control state is on the same file system, and
//! freeing space needs both a working control state and a few writes to the store.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_host::real::disk_space;
use headwater_model::limits::disk::{FREE_AFTER_BACKUPS, FREE_AFTER_GROOMS, FREE_AFTER_RECORDS};

use crate::layout;
use crate::objects::{Room, StoreError};

/// The free space of one store.
pub struct Reserve {
    root: PathBuf,
    /// The bytes of running writes, which the file system may not show yet.
    in_flight: AtomicU64,
}

/// The bytes that a write must leave free.
fn must_leave(key: &str, room: Room) -> u64 {
    match room {
        Room::Reserve => FREE_AFTER_GROOMS,
        Room::Ordinary if layout::is_bookkeeping(key) => FREE_AFTER_RECORDS,
        Room::Ordinary => FREE_AFTER_BACKUPS,
    }
}

impl Reserve {
    pub fn new(root: &Path) -> Reserve {
        Reserve {
            root: root.to_owned(),
            in_flight: AtomicU64::new(0),
        }
    }

    /// Runs a write of so many bytes, unless it would leave too little. Blocks.
    pub fn admit<T>(
        &self,
        key: &str,
        bytes: u64,
        room: Room,
        write: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let in_flight = self.in_flight.fetch_add(bytes, Ordering::SeqCst) + bytes;
        // Some FUSE file systems report no size at all.
        let is_short =
            disk_space(&self.root).is_some_and(|(free, total)| total > 0 && free < in_flight + must_leave(key, room));

        // Writing an existing object again takes no lasting space.
        let outcome = if is_short && !self.root.join(key).exists() {
            Err(StoreError::Full(key.to_owned()))
        } else {
            write()
        };
        self.in_flight.fetch_sub(bytes, Ordering::SeqCst);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_makes_room_may_use_the_reserve() {
        for key in [
            "rs/d/s/blocks/1.pack",
            "rs/d/s/oplog/1/1-1",
            "rs/d/s/oplog/1/segment/1",
            "probe/1",
        ] {
            assert_eq!(must_leave(key, Room::Ordinary), FREE_AFTER_BACKUPS, "{key}");
        }
        for key in [
            "catalog/1",
            "rs/d/s/fence/1",
            "rs/d/s/oplog/1/manifest/1",
            "rs/d/s/sync/1/removed",
        ] {
            assert_eq!(must_leave(key, Room::Ordinary), FREE_AFTER_RECORDS, "{key}");
        }
        assert_eq!(must_leave("rs/d/s/blocks/1.pack", Room::Reserve), FREE_AFTER_GROOMS);
    }
}
