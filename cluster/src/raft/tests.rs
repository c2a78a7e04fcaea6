//! Tests of Raft's storage and runtime alone.

mod golden;
mod runtime;
mod storage;
mod suite;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use headwater_host::memory::MemoryDisk;
use headwater_host::{Exit, ExitReason, Host};

use super::activity::Activity;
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

fn activity() -> Arc<Activity> {
    Arc::new(Activity::new(Duration::from_millis(100)))
}

fn disk(platter: &MemoryDisk) -> (Disk, Arc<ExitReasons>) {
    let (host, exits) = host();
    (Disk::new(&host, Arc::new(platter.open()), activity()), exits)
}
