//! Tests of Raft's storage and runtime alone.

mod golden;
mod runtime;
mod storage;
mod suite;

use std::sync::{Arc, Mutex};

use headwater_host::memory::MemoryDisk;
use headwater_host::{Exit, ExitReason, Host};

use super::disk::Disk;

/// Records why the process would have ended.
#[derive(Default)]
struct ExitReasons(Mutex<Vec<ExitReason>>);

impl Exit for ExitReasons {
    fn exit(&self, reason: ExitReason) {
        self.0.lock().unwrap().push(reason);
    }
}

fn host() -> (Host, Arc<ExitReasons>) {
    let exits = Arc::new(ExitReasons::default());
    (
        Host {
            exit: exits.clone(),
            ..Host::real().unwrap()
        },
        exits,
    )
}

fn disk(platter: &MemoryDisk) -> (Disk, Arc<ExitReasons>) {
    let (host, exits) = host();
    (Disk::new(&host, Arc::new(platter.open())), exits)
}
