//! Objects as files in one directory tree, which needs no other service. A key is a path below the root.
//!
//! An acknowledged write is durable: file and directories are fsynced before a method returns `Ok`. We found no crate for
//! object stores that promises this for local files, hence this implementation. The file system must support hard
//! links.

mod direct;
mod disk;
mod leftovers;
mod reserve;

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_host::{Blocking, blocking};

use crate::block_id::BlockNaming;
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError, check_key, check_prefix};
use disk::Disk;
use reserve::Reserve;

/// The pause before a read is repeated after an I/O error. It is short, because a network file system has already
/// waited for its server before it returned the error, and waits as long the second time.
const MEDIUM_PAUSE: Duration = Duration::from_secs(1);

/// A directory. Several processes may use it at once.
pub struct DirectoryObjects {
    disk: Arc<Disk>,
    reserve: Option<Arc<Reserve>>,
    blocking: Arc<dyn Blocking>,
}

impl DirectoryObjects {
    /// Opens the directory, which is created if needed, and removes unfinished writes of processes that have ended. All
    /// file access goes through `blocking`.
    pub async fn open(root: &Path, blocking: Arc<dyn Blocking>) -> Result<DirectoryObjects, StoreError> {
        Self::open_by(Disk::open, root, blocking).await
    }

    /// Like [`DirectoryObjects::open`] for backups, which must not fill the file system.
    pub async fn open_with_reserve(root: &Path, blocking: Arc<dyn Blocking>) -> Result<DirectoryObjects, StoreError> {
        let mut opened = Self::open(root, blocking).await?;
        opened.reserve = Some(Arc::new(Reserve::new(root)));
        Ok(opened)
    }

    /// Opens an existing directory, and changes nothing in it.
    pub async fn open_to_read(root: &Path, blocking: Arc<dyn Blocking>) -> Result<DirectoryObjects, StoreError> {
        Self::open_by(Disk::open_to_read, root, blocking).await
    }

    async fn open_by(
        open: fn(&Path) -> Result<Disk, StoreError>,
        root: &Path,
        blocking: Arc<dyn Blocking>,
    ) -> Result<DirectoryObjects, StoreError> {
        let root = root.to_owned();
        let disk = blocking::run(blocking.as_ref(), move || open(&root)).await?;
        Ok(DirectoryObjects {
            disk: Arc::new(disk),
            reserve: None,
            blocking,
        })
    }

    async fn run<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Disk, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        check_key(key)?;
        let disk = self.disk.clone();
        let key = key.to_owned();
        blocking::run(self.blocking.as_ref(), move || work(&disk, &key)).await
    }

    async fn write<T: Send + 'static>(
        &self,
        key: &str,
        bytes: usize,
        room: Room,
        work: impl FnOnce(&Disk, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let reserve = self.reserve.clone();
        self.run(key, move |disk, key| match reserve {
            Some(reserve) => reserve.admit(key, bytes as u64, room, || work(disk, key)),
            None => work(disk, key),
        })
        .await
    }

    async fn read<T: Send + 'static>(
        &self,
        key: &str,
        work: impl Fn(&Disk, &str) -> io::Result<T> + Clone + Send + 'static,
    ) -> Result<T, StoreError> {
        check_key(key)?;
        let read = || {
            let disk = self.disk.clone();
            let name = key.to_owned();
            let work = work.clone();
            blocking::run(self.blocking.as_ref(), move || work(&disk, &name))
        };
        retry_once(read).await.map_err(|error| disk::read_error(key, &error))
    }
}

/// Repeats a read after an I/O error: it is damage only if the second read fails too.
async fn retry_once<T, F: Future<Output = io::Result<T>>>(read: impl Fn() -> F) -> io::Result<T> {
    match read().await {
        Err(error) if disk::is_medium_error(&error) => {
            tracing::warn!(%error, "the store's disk could not be read; trying once more");
            tokio::time::sleep(MEDIUM_PAUSE).await;
            read().await
        }
        other => other,
    }
}

#[async_trait]
impl Objects for DirectoryObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.write(key, bytes.len(), Room::Ordinary, move |disk, key| {
            disk.put_new(key, &bytes, File::write_all)
        })
        .await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        self.write(key, bytes.len(), room, move |disk, key| {
            disk.put_new(key, &bytes, direct::write_all)
        })
        .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.write(key, bytes.len(), Room::Ordinary, move |disk, key| disk.put(key, &bytes))
            .await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.read(key, |disk, key| disk.get(key)).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.read(key, move |disk, key| disk.get_range(key, &range)).await?
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        check_prefix(prefix)?;
        let disk = self.disk.clone();
        let prefix = prefix.to_owned();
        let listed = blocking::run(self.blocking.as_ref(), move || disk.list(&prefix)).await?;
        Ok(part.of(listed))
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.run(key, |disk, key| disk.delete(key)).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.read(key, |disk, key| disk.size(key)).await
    }

    /// Writes the object again: another fsync would succeed without writing what a failed one has dropped.
    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        match self.get(key).await {
            Ok(bytes) => self.put(key, bytes).await,
            Err(StoreError::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn note_size(&self, _object: &ObjectMeta) {}

    fn bills_requests(&self, _key: &str) -> bool {
        false
    }

    fn naming(&self) -> BlockNaming {
        BlockNaming::default()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_medium_that_cannot_be_read_for_a_moment_has_lost_nothing() {
        const EIO: i32 = 5;
        let reads = Cell::new(0);
        let fails = |times: u32| {
            reads.set(0);
            let reads = &reads;
            move || async move {
                reads.set(reads.get() + 1);
                if reads.get() <= times {
                    return Err(io::Error::from_raw_os_error(EIO));
                }
                Ok(reads.get())
            }
        };
        assert_eq!(retry_once(fails(1)).await.unwrap(), 2);
        let lost = retry_once(fails(9)).await.unwrap_err();
        assert_eq!(reads.get(), 2);
        assert!(matches!(disk::read_error("a", &lost), StoreError::Damaged { .. }));
    }
}
