//! Decides when people are notified of a start that fails or does not end, and of the first one that succeeds after it.
//!
//! A service manager may repeat a failing start every few seconds, so the alert is recorded in the node's directory. A process
//! that finds another one in its directory notifies nobody, since that one does the work.

use std::time::Duration;

use headwater_api::StartAlert;
use headwater_client::ca_certificates;
use headwater_cluster::alerts::Thresholds;
use headwater_config::Settings;
use headwater_host::{Host, Task};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Stage;
use super::record::{Record, RecordFile};
use crate::node;

/// How often the alarm looks at the time, and asks the channels again.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The longest wait without an alert, since the packaged units end a start after five minutes.
const WAIT_MAX: Duration = Duration::from_secs(240);
/// How long a process that is about to end waits for the channels. The next start repeats what is not delivered.
const DELIVER_WITHIN: Duration = Duration::from_secs(10);
/// After so many starts in a row have ended abruptly, the next one notifies first. One or two may be a user's kills.
const ABRUPT_ENDS_MAX: u32 = 3;
/// How long a process delays its exit if it could not record its notification, since each restart then sends another one.
const UNRECORDED_PAUSE: Duration = Duration::from_secs(900);

pub(super) struct Alarm {
    host: Host,
    alert: StartAlert,
    file: RecordFile,
    /// What the file had last.
    recorded: Record,
    unfinished_starts: u32,
    /// The setting `alerts.nodeDown`.
    node_down: Duration,
}

impl Alarm {
    /// `None` if there is nobody to notify, or another process works in the directory.
    pub(super) fn new(settings: &Settings, host: Host) -> Option<Alarm> {
        // The start may fail over the very file of the authorities.
        let ca_file = settings.tls.as_ref().and_then(|tls| tls.ca.as_deref());
        let trusted = ca_certificates::watch(ca_file, &host).or_else(|_| ca_certificates::watch(None, &host));
        let channels =
            headwater_notify::channels(&settings.channels, &trusted.ok()?, &node::host_name(), &host).ok()?;

        let file = RecordFile::in_directory(&settings.dir);
        if channels.all.is_empty() || !file.claim() {
            return None;
        }

        let recorded = file.read();
        let subject = format!("the daemon at {} on {}", settings.listen, node::host_name());
        Some(Alarm {
            alert: StartAlert::new(&host, &channels.all, subject, recorded.alert.clone()),
            host,
            file,
            unfinished_starts: recorded.unfinished_starts,
            recorded,
            node_down: Duration::from_secs(settings.alert_node_down_seconds),
        })
    }

    /// Records that a start begins. If the last ones had no time to notify, as after an error of the disk, this one does so first.
    pub(super) async fn count_start(&mut self) {
        let abrupt_ends = self.unfinished_starts;
        self.unfinished_starts = abrupt_ends.saturating_add(1);
        self.record();

        if abrupt_ends >= ABRUPT_ENDS_MAX {
            self.alert.begin(&format!(
                "it has ended abruptly during each of its last {abrupt_ends} starts: see its log, and check its disk and its memory"
            ));
            self.deliver().await;
        }
    }

    /// Follows the start. The task ends when the process may exit, and otherwise keeps the lock of the directory.
    pub(super) fn spawn(self, stages: watch::Receiver<Stage>) -> Task<()> {
        self.host.clone().spawn(self.run(stages))
    }

    async fn run(mut self, mut stages: watch::Receiver<Stage>) {
        let began = Instant::now();
        loop {
            let stage = stages.borrow_and_update().clone();
            if let Some(reason) = reason_to_alert(&stage, began.elapsed(), self.node_down) {
                self.alert.begin(&reason);
            }

            match stage {
                Stage::Starting | Stage::WaitsForStore(_) => self.notify().await,
                Stage::Working => return self.resolve().await,
                Stage::Failed(error) => return self.report_exit(&error).await,
                Stage::Abandoned => {
                    self.unfinished_starts = 0;
                    self.record();
                    return;
                }
            }
            let _ = timeout(CHECK_EVERY, stages.changed()).await;
        }
    }

    async fn resolve(&mut self) {
        self.unfinished_starts = 0;
        self.alert.end();
        self.notify().await;

        while !self.alert.is_delivered() {
            sleep(CHECK_EVERY).await;
            self.notify().await;
        }
        std::future::pending().await
    }

    async fn report_exit(&mut self, error: &str) {
        self.unfinished_starts = 0;
        self.deliver().await;

        if !self.record() {
            tracing::warn!(
                "{error}. The alert about this cannot be recorded in the node's directory, so this process waits {} minutes before \
                 it exits, or until it is stopped",
                UNRECORDED_PAUSE.as_secs() / 60
            );
            sleep(UNRECORDED_PAUSE).await;
        }
    }

    async fn deliver(&mut self) {
        let deadline = Instant::now() + DELIVER_WITHIN;
        self.notify().await;
        while !self.alert.is_delivered() && Instant::now() < deadline {
            sleep(CHECK_EVERY).await;
            self.notify().await;
        }
    }

    /// The file gets the alert before any channel does, so that a later start can end it.
    async fn notify(&mut self) {
        self.record();
        self.alert.notify().await;
        self.record();
    }

    /// Returns whether the file is up to date.
    fn record(&mut self) -> bool {
        let record = Record {
            unfinished_starts: self.unfinished_starts,
            alert: self.alert.unresolved().cloned(),
        };
        if record != self.recorded && self.file.write(&record).is_ok() {
            self.recorded.clone_from(&record);
        }
        record == self.recorded
    }
}

/// The reason of the alert, if one is due. A store gets as much time as it does from a daemon that runs.
fn reason_to_alert(stage: &Stage, waited: Duration, node_down: Duration) -> Option<String> {
    let patience = node_down.min(WAIT_MAX);
    let store_patience = patience.min(Duration::from_secs(Thresholds::default().problem_s));

    match stage {
        Stage::Failed(error) => Some(format!("it exits at its start: {error}")),
        Stage::WaitsForStore(error) if waited >= store_patience => {
            Some(format!("it cannot start, and waits for its store: {error}"))
        }
        Stage::Starting if waited >= patience => Some(format!(
            "it has not begun its work after {} s: its log says what it waits for",
            waited.as_secs()
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exit_is_reported_at_once_and_a_wait_after_its_threshold() {
        let is_due = |stage: Stage, waited_s, node_down_s| {
            reason_to_alert(&stage, Duration::from_secs(waited_s), Duration::from_secs(node_down_s)).is_some()
        };
        let store = || Stage::WaitsForStore("403".to_owned());

        assert!(is_due(Stage::Failed("no key".to_owned()), 0, 300));
        assert!(!is_due(store(), 29, 300) && is_due(store(), 30, 300) && is_due(store(), 10, 10));
        assert!(!is_due(Stage::Starting, 59, 60) && is_due(Stage::Starting, 60, 60));
        assert!(is_due(Stage::Starting, 240, 3600), "before a service manager gives up");
        assert!(!is_due(Stage::Working, 3600, 10) && !is_due(Stage::Abandoned, 3600, 10));
    }
}
