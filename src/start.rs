//! The start of a daemon or a quickstart, until it has begun its work. Meanwhile it posts no heartbeat, and [`alarm`] notifies
//! people if the start fails or does not end.

mod alarm;
mod record;

use std::io::IsTerminal;
use std::sync::Arc;

use headwater_client::failure::Outcome;
use headwater_config::Settings;
use headwater_daemon_context::channels::Heartbeat;
use headwater_host::Host;
use tokio::sync::watch;

use crate::signals;
use alarm::Alarm;

/// How far a start has got.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Starting,
    /// With the store's error.
    WaitsForStore(String),
    Working,
    /// The process exits with this error.
    Failed(String),
    /// The process exits, and its user knows why.
    Abandoned,
}

/// Takes the progress of a start.
pub struct Start(watch::Sender<Stage>);

impl Start {
    /// Records that the process waits for its store, and why.
    pub fn waits_for_store(&self, error: String) {
        self.0.send_replace(Stage::WaitsForStore(error));
    }

    /// Records that the store has answered.
    pub fn has_store(&self) {
        self.0.send_replace(Stage::Starting);
    }

    /// Records that the process has begun its work.
    pub fn complete(&self) {
        self.0.send_replace(Stage::Working);
    }

    /// The same heartbeat, whose calls wait until the start is complete.
    pub fn hold_back(&self, heartbeat: Heartbeat) -> Heartbeat {
        let stages = self.0.subscribe();
        Arc::new(move || {
            let mut stages = stages.clone();
            let heartbeat = heartbeat.clone();
            Box::pin(async move {
                if stages.wait_for(|stage| *stage == Stage::Working).await.is_err() {
                    return Ok(());
                }
                heartbeat().await
            })
        })
    }
}

/// Runs a process from its start to its end.
pub async fn watched(settings: &Settings, run: impl AsyncFnOnce(&Start) -> Outcome) -> Outcome {
    let start = Start(watch::Sender::new(Stage::Starting));
    let alarm = Host::real().ok().and_then(|host| Alarm::new(settings, host));
    let Some(mut alarm) = alarm else {
        return run(&start).await;
    };

    alarm.count_start().await;
    // The alarm has a task of its own, since a file system that hangs may block this thread.
    let alarm = alarm.spawn(start.0.subscribe());

    let outcome = run(&start).await;
    if *start.0.borrow() == Stage::Working {
        return outcome;
    }

    start.0.send_replace(match &outcome {
        Err(error) if !std::io::stderr().is_terminal() => Stage::Failed(error.one_line()),
        _ => Stage::Abandoned,
    });
    tokio::select! {
        biased;
        () = signals::stop_requested() => {}
        _ = alarm => {}
    }
    outcome
}
