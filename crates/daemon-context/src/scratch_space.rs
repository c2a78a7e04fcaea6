//! Gives each deployment a share of the disk for temporary files. The control state is on that disk too, and by default the
//! store, so a restore that filled it would stop every backup.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_host::Host;
use headwater_host::real::disk_space;
use headwater_model::{DeploymentName, readable};
use headwater_store::backend::directory::DirectoryObjects;
use headwater_store::block_id::BlockNaming;
use headwater_store::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError};
use parking_lot::Mutex;

/// The temporary files of one deployment may be so many times as large as the space that stays free. That leaves a quarter of
/// the available space to the others, and to the daemon's own state.
const SCRATCH_PER_FREE_BYTE: u64 = 3;

/// The bytes that were written to each temporary directory, by deployment. Cheap to clone.
#[derive(Clone, Default)]
pub struct ScratchSpace(Arc<Mutex<BTreeMap<(DeploymentName, PathBuf), u64>>>);

impl ScratchSpace {
    /// Opens a directory whose files count against the share of a deployment.
    pub async fn open(
        &self,
        host: &Host,
        name: &DeploymentName,
        path: PathBuf,
    ) -> Result<Arc<dyn Objects>, StoreError> {
        Ok(Arc::new(Counted {
            inner: DirectoryObjects::open(&path, host.blocking.clone()).await?,
            space: self.clone(),
            host: host.clone(),
            key: (name.clone(), path),
        }))
    }

    /// Removes a directory. If that fails, it is removed at the next start.
    pub async fn remove(&self, host: &Host, path: PathBuf) {
        self.0.lock().retain(|(_, directory), _| *directory != path);
        host.blocking(move || std::fs::remove_dir_all(path).ok()).await;
    }

    /// Counts `bytes` more for a directory, unless its deployment would then hold too much compared with the `free` disk space.
    fn take(&self, key: &(DeploymentName, PathBuf), bytes: u64, free: u64) -> Result<(), StoreError> {
        let (name, path) = key;
        let mut all = self.0.lock();
        let held: u64 = all
            .iter()
            .filter(|((deployment, _), _)| deployment == name)
            .map(|(_, bytes)| bytes)
            .sum();

        if held + bytes > free.saturating_sub(bytes).saturating_mul(SCRATCH_PER_FREE_BYTE) {
            let held = readable::bytes(held);
            let free = readable::bytes(free);
            return Err(StoreError::Refused {
                key: path.display().to_string(),
                detail: format!(
                    "the temporary files of {name} take {held}, and the remaining {free} are reserved for other work; free space on \
                     that disk, or choose a point in time closer to a snapshot"
                ),
            });
        }

        *all.entry(key.clone()).or_default() += bytes;
        Ok(())
    }
}

/// A temporary directory whose writes count against the share of its deployment.
struct Counted {
    inner: DirectoryObjects,
    space: ScratchSpace,
    host: Host,
    key: (DeploymentName, PathBuf),
}

impl Counted {
    async fn reserve_space(&self, bytes: Bytes) -> Result<Bytes, StoreError> {
        let path = self.key.1.clone();
        let free = self
            .host
            .blocking(move || disk_space(&path))
            .await
            .map_or(u64::MAX, |(free, _)| free);
        self.space.take(&self.key, bytes.len() as u64, free).map(|()| bytes)
    }
}

#[async_trait]
impl Objects for Counted {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.inner.put_new(key, self.reserve_space(bytes).await?).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        self.inner
            .put_new_uncached(key, self.reserve_space(bytes).await?, room)
            .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.inner.put(key, self.reserve_space(bytes).await?).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.inner.get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.inner.get_range(key, range).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        self.inner.list_part(prefix, part).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.inner.delete(key).await
    }

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        self.inner.make_durable(key).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.inner.size(key).await
    }

    fn note_size(&self, object: &ObjectMeta) {
        self.inner.note_size(object);
    }

    fn bills_requests(&self, key: &str) -> bool {
        self.inner.bills_requests(key)
    }

    fn naming(&self) -> BlockNaming {
        self.inner.naming()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_leaves_a_quarter_of_the_space_in_however_many_directories() {
        let space = ScratchSpace::default();
        let mut free = 1600;
        for (name, path, left) in [("busy", "1", 400), ("busy", "2", 400), ("other", "3", 100)] {
            while space.take(&(name.parse().unwrap(), path.into()), 10, free).is_ok() {
                free -= 10;
            }
            assert_eq!(free, left, "{name} in {path}");
        }
    }
}
