//! Holds the cursor while a load runs, saves it and reports progress.

use std::time::Duration;

use headwater_model::Namespace;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cursor::ReadBack;
use super::{Cursor, LoadError, Observer, Stage, Step};
use crate::read_back::Caveat;

/// The least time between two saves of the cursor within a step.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// If the cursor was saved this recently, this process still owns the restore, and need not save it again to find out.
const OWNERSHIP_VALID_FOR: Duration = Duration::from_secs(1);

pub(super) struct ProgressStore<'a> {
    state: Mutex<State>,
    /// When the cursor was last saved. Locked while saving, so that an older cursor never overwrites a newer one.
    last_saved: tokio::sync::Mutex<Instant>,
    observer: &'a dyn Observer,
}

struct State {
    cursor: Cursor,
    step: Step,
    remarks: Vec<String>,
}

impl<'a> ProgressStore<'a> {
    pub fn new(cursor: Cursor, observer: &'a dyn Observer) -> Self {
        let state = Mutex::new(State {
            cursor,
            step: Step::Preparing,
            remarks: Vec::new(),
        });
        ProgressStore {
            state,
            last_saved: tokio::sync::Mutex::new(Instant::now()),
            observer,
        }
    }

    pub fn step(&self, step: Step) {
        self.state.lock().step = step;
        self.report();
    }

    pub fn add_warning(&self, remark: String) {
        self.state.lock().remarks.push(remark);
    }

    /// Adds a warning that every batch of a collection may give.
    pub fn add_warning_once(&self, remark: String) {
        let remarks = &mut self.state.lock().remarks;
        if !remarks.contains(&remark) {
            remarks.push(remark);
        }
    }

    pub fn warnings(&self) -> Vec<String> {
        self.state.lock().remarks.clone()
    }

    /// Records that the target rejected something. A resumed load does not try it again.
    pub fn leave_out(&self, what: String, reason: String) {
        tracing::warn!(what, why = reason, "left out of a restore");
        self.state.lock().cursor.leave_out(what, reason);
    }

    pub fn record_read_back(&self, to: &Namespace, found: ReadBack, target_version: &str) {
        self.state.lock().cursor.record_read_back(to, found, target_version);
    }

    pub fn difference(&self, to: &Namespace) -> Option<String> {
        self.state.lock().cursor.difference(to).cloned()
    }

    pub fn record_difference(&self, to: &Namespace, documents: u64, difference: String) {
        self.state.lock().cursor.record_difference(to, documents, difference);
    }

    pub fn add_caveat(&self, to: &Namespace, caveat: Caveat) {
        self.state.lock().cursor.add_caveat(to, caveat);
    }

    pub fn forget_findings(&self, to: &Namespace) {
        self.state.lock().cursor.forget_findings(to);
    }

    pub fn is_left_out(&self, what: &str) -> bool {
        self.state.lock().cursor.left_out().contains_key(what)
    }

    /// Whether the target rejected options of a collection.
    pub fn lacks_options(&self, to: &Namespace) -> bool {
        // Omissions have only their texts as keys: `validator of db.a` for an option, and `index x_1 of db.a` for an index.
        let state = self.state.lock();
        let suffix = format!(" of {to}");
        let mut omissions = state.cursor.left_out().keys();
        omissions.any(|what| what.ends_with(&suffix) && !what.contains("index "))
    }

    pub fn left_out(&self) -> Vec<String> {
        let state = self.state.lock();
        let mut left_out: Vec<_> = state.cursor.left_out().iter().collect();
        // Whole collections and views first, because only the beginning of a long list is stored.
        left_out.sort_by_key(|(what, _)| !state.cursor.has(what));
        left_out
            .into_iter()
            .map(|(what, reason)| format!("{what}: {reason}"))
            .collect()
    }

    pub fn stage(&self, to: &Namespace) -> Option<Stage> {
        self.state.lock().cursor.stage(to).cloned()
    }

    /// Records a stage, and saves the cursor only if that is due. After an interruption some work is thus repeated.
    pub async fn advance(&self, to: &Namespace, stage: Stage) -> Result<(), LoadError> {
        self.state.lock().cursor.set(to, stage);
        self.report();
        let due = self.last_saved.try_lock().is_ok_and(|at| at.elapsed() >= SAVE_INTERVAL);
        if due { self.persist().await } else { Ok(()) }
    }

    pub async fn persist(&self) -> Result<(), LoadError> {
        let mut last_saved = self.last_saved.lock().await;
        let cursor = self.state.lock().cursor.clone();
        self.observer
            .persist(&cursor)
            .await
            .map_err(LoadError::ProgressNotSaved)?;
        *last_saved = Instant::now();
        Ok(())
    }

    /// Saves the cursor unless that was done just now. Fails if another process owns the restore by now.
    pub async fn confirm_ownership(&self) -> Result<(), LoadError> {
        if self.last_saved.lock().await.elapsed() < OWNERSHIP_VALID_FOR {
            return Ok(());
        }
        self.persist().await
    }

    fn report(&self) {
        let (step, (documents, bytes)) = {
            let state = self.state.lock();
            (state.step, state.cursor.amount())
        };
        self.observer.progress(step, documents, bytes);
    }
}
