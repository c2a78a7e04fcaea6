//! The drill of the tasks beside the actors. They panic in daemons and agents, and the backup must go on without a restart.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use headwater_host::spawn::Probe;
use rand::RngExt;
use tokio::time::sleep;

use crate::optional_actors::until;
use crate::oracle::Violation;
use crate::oracle::tasks::Orphans;
use crate::process::INJECTED;
use crate::scenario::Draw;
use crate::world::World;
use crate::{run, store_drill, trace};

/// The files that start tasks during the initial sync.
pub const AT_THE_START: [&str; 4] = [
    "actors/src/deployment/supervisor.rs",
    "agent/src/scan/part.rs",
    "backup/src/tasks/initial_sync.rs",
    "backup/src/tasks/initial_sync_merge.rs",
];
/// The files that start streams, and flushes and merges.
pub const ALL_THE_TIME: [&str; 2] = ["agent/src/orders.rs", "backup/src/tasks/head_store.rs"];

const ROUNDS: usize = 3;
/// Enough for a restart, so that the next panic meets ordinary work.
const PAUSE: Duration = Duration::from_secs(10);

thread_local! {
    /// The files of which one task will panic, each after so many polls.
    static DOOMED: RefCell<BTreeMap<&'static str, u32>> = const { RefCell::new(BTreeMap::new()) };
}

/// Shows a task to its oracle, and lets it panic.
pub(crate) struct TaskProbe {
    file: &'static str,
    orphans: Orphans,
    is_orphan: bool,
}

impl TaskProbe {
    pub(crate) fn new(file: &'static str, orphans: Orphans) -> TaskProbe {
        TaskProbe {
            file,
            orphans,
            is_orphan: false,
        }
    }

    /// Counts a poll. Returns the entry of the task's file if it must panic now.
    fn count_down(&self, doomed: &mut BTreeMap<&'static str, u32>) -> Option<&'static str> {
        let (&file, polls) = doomed.iter_mut().find(|(file, _)| self.file.ends_with(**file))?;
        if *polls > 0 {
            *polls -= 1;
            return None;
        }

        doomed.remove(file);
        Some(file)
    }
}

impl Probe for TaskProbe {
    fn before_poll(&mut self, has_owner: bool) {
        if !has_owner && !self.is_orphan {
            self.is_orphan = true;
            self.orphans.add(self.file);
        }

        if let Some(file) = DOOMED.with_borrow_mut(|doomed| self.count_down(doomed)) {
            trace::mark(&format!("panic: {file}"));
            std::panic::resume_unwind(Box::new(INJECTED));
        }
    }
}

impl Drop for TaskProbe {
    fn drop(&mut self) {
        if self.is_orphan {
            self.orphans.remove(self.file);
        }
    }
}

/// Sets up a single agent, so that no other takes over a stream that has ended.
pub fn adapt(draw: &mut Draw) {
    store_drill::adapt(draw);
    draw.agents = 1;
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let mut rng = world.parts.rng("task faults");
    DOOMED.set(AT_THE_START.map(|file| (file, 0)).into());
    store_drill::protect(world).await?;

    for _ in 0..ROUNDS {
        DOOMED.set(ALL_THE_TIME.map(|file| (file, rng.random_range(0..4))).into());
        until("the panics of tasks", async || DOOMED.with_borrow(BTreeMap::is_empty)).await?;
        sleep(PAUSE).await;
    }

    world.heal();
    run::converge(world).await.map_or(Ok(()), Err)?;
    run::rest(world).await
}
