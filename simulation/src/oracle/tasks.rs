//! Counts the tasks that go on after their owner has dropped them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The files whose tasks may outlive their owner, each with the reason.
const DETACHED: &[(&str, &str)] = &[
    ("actors/src/leader/scheduler.rs", "stepping down stops the scheduler"),
    ("cluster/src/raft/node.rs", "Raft ends with its last handle"),
    ("cluster/src/raft/runtime.rs", "openraft ends its tasks by messages"),
    ("agent/src/service_client/polls.rs", "a batch serves many streams"),
    ("api/src/deployments.rs", "erasing outlasts the request"),
    ("api/src/runs.rs", "it records that its owner was dropped"),
    ("backup/src/tasks/initial_sync.rs", "the last phase stops the actor"),
    ("verify/src/verification.rs", "it removes scratch files"),
    ("daemon-context/src/encryption.rs", "the next request finds the key"),
    ("daemon-context/src/read_damage.rs", "the reader may be gone"),
    ("past-reads/src/answer.rs", "it removes scratch files"),
    ("past-reads/src/recent.rs", "it empties a cache"),
    ("restore-jobs/src/archive.rs", "it records the end of the restore"),
    ("restore-jobs/src/plan_jobs.rs", "a later request joins the plan"),
    ("restore-jobs/src/runner/reporter.rs", "a report must keep its order"),
    ("service/src/audit.rs", "it records that the reader has gone"),
    ("store/src/backend/mongodb/connect.rs", "the start need not wait"),
];

/// More detached tasks of one file in one process are piling up. It allows several for each of fifty shards.
const DETACHED_MAX: usize = 256;

/// Too many tasks run without an owner.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a task ends with its owner: {count} from {file} run without one")]
pub struct Outlived {
    file: &'static str,
    count: usize,
}

thread_local! {
    static BROKEN: RefCell<Option<Outlived>> = const { RefCell::new(None) };
}

/// The first violation in the world of this thread.
pub fn broken() -> Option<Outlived> {
    BROKEN.with_borrow(Clone::clone)
}

/// How many tasks of a process run without an owner, by the file that started them.
#[derive(Clone, Default)]
pub struct Orphans(Arc<Mutex<BTreeMap<&'static str, usize>>>);

impl Orphans {
    /// Counts a task that ran without an owner.
    pub fn add(&self, file: &'static str) {
        let count = *self.0.lock().entry(file).and_modify(|count| *count += 1).or_insert(1);
        let is_listed = DETACHED.iter().any(|(listed, _)| file.ends_with(listed));
        if (!is_listed || count > DETACHED_MAX) && broken().is_none() {
            BROKEN.set(Some(Outlived { file, count }));
        }
    }

    /// Records the end of such a task.
    pub fn remove(&self, file: &'static str) {
        self.0.lock().entry(file).and_modify(|count| *count -= 1);
    }
}
