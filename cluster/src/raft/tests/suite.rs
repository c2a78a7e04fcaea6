//! openraft's own tests for storages, on both disks.

use std::sync::Arc;

use headwater_host::memory::MemoryDisk;
use headwater_host::real::SledKv;
use headwater_host::{Host, Kv};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use crate::raft::TypeConfig;
use crate::raft::disk::Disk;
use crate::raft::log_store::LogStore;
use crate::raft::state_machine::StateMachine;

struct InMemory;

struct OnSled;

async fn open(kv: Arc<dyn Kv>) -> (LogStore, StateMachine) {
    // The reason of an exit is recorded, so that a failure shows it.
    let disk = Disk::new(&super::host().0, kv, super::activity());
    let machine = StateMachine::open(&disk, Default::default()).unwrap();
    // The logs of these tests have gaps and are purged beyond what was applied; `storage` tests what is demanded
    // instead.
    (LogStore::open(&disk, None).unwrap(), machine)
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine> for InMemory {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let (log, machine) = open(Arc::new(MemoryDisk::new().open())).await;
        Ok(((), log, machine))
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, tempfile::TempDir> for OnSled {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let kv = SledKv::open(folder.path(), Host::real().unwrap().blocking).unwrap();
        let (log, machine) = open(Arc::new(kv)).await;
        Ok((folder, log, machine))
    }
}

#[tokio::test(start_paused = true)]
async fn the_storage_in_memory_is_what_openraft_expects() {
    Suite::test_all(InMemory).await.unwrap();
}

#[tokio::test]
async fn the_storage_on_sled_is_what_openraft_expects() {
    Suite::test_all(OnSled).await.unwrap();
}
