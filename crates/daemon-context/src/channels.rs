//! The ways to notify people. When something is sent is decided in `notifier.rs`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_model::ability::{Ability, Inability, Need};
use headwater_protocol::integrity::AlertView;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a failed notification is shown. A channel cannot be probed without disturbing people, so nothing renews it while there
/// is nothing to send.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// A way to notify people, such as a chat or a mail server.
pub trait Channel: Send + Sync {
    /// The name of the channel for users, without spaces.
    fn name(&self) -> &'static str;
    /// Tells apart the channels of one name.
    fn recipient(&self) -> &str {
        self.name()
    }

    /// Sends the start or the end of an alert. Returns once the receiver has accepted it.
    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>>;
}

/// Why a notification was not sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyError {
    /// The reason, for users: with the fix, and without any secret.
    pub why: String,
    /// How long the receiver asks to wait before the next attempt.
    pub pause: Option<Duration>,
    /// Whether the receiver rejects this very message, and may accept others.
    pub is_rejection: bool,
}

impl From<String> for NotifyError {
    fn from(why: String) -> Self {
        NotifyError {
            why,
            pause: None,
            is_rejection: false,
        }
    }
}

/// Calls a service that raises the alarm when the calls stop.
pub type Heartbeat = Arc<dyn Fn() -> BoxFuture<'static, Result<(), NotifyError>> + Send + Sync>;

/// Every configured channel. Cheap to clone.
#[derive(Clone, Default)]
pub struct Channels {
    /// Those for alerts.
    pub all: Vec<Arc<dyn Channel>>,
    /// The setting `alerts.heartbeat`.
    pub heartbeat: Option<Heartbeat>,
}

impl fmt::Debug for Channels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.all.iter().map(|channel| channel.name()))
            .finish()
    }
}

/// Notifications that have failed one after the other.
#[derive(Debug)]
struct Failures {
    since: Instant,
    last: Instant,
    why: String,
}

/// The channels whose last notification from this process has failed, by name. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ChannelHealth(Arc<Mutex<BTreeMap<&'static str, Failures>>>);

impl ChannelHealth {
    /// The same channel, whose outcomes are recorded here.
    pub fn watch(&self, channel: Arc<dyn Channel>) -> Arc<dyn Channel> {
        let health = self.clone();
        Arc::new(WatchedChannel { channel, health })
    }

    /// The channels that fail.
    pub fn inabilities(&self) -> Vec<(Need, Ability)> {
        let mut failing = self.0.lock();
        failing.retain(|_, failures| failures.last.elapsed() < FAILURE_SHOWN_FOR);

        let inability = |failures: &Failures| Inability {
            lasts_ms: failures.since.elapsed().as_millis() as u64,
            reason: failures.why.clone(),
            fails_probes: false,
        };
        let all = failing.iter();
        all.map(|(name, failures)| (Need::Channel((*name).to_owned()), Ability::Unable(inability(failures))))
            .collect()
    }

    fn record(&self, name: &'static str, outcome: &Result<(), NotifyError>) {
        let mut failing = self.0.lock();
        let known = failing.remove(name);
        if let Err(error) = outcome
            && !error.is_rejection
        {
            let last = Instant::now();
            let since = known.map_or(last, |known| known.since);
            let why = error.why.clone();
            failing.insert(name, Failures { since, last, why });
        }
    }
}

struct WatchedChannel {
    channel: Arc<dyn Channel>,
    health: ChannelHealth,
}

impl Channel for WatchedChannel {
    fn name(&self) -> &'static str {
        self.channel.name()
    }

    fn recipient(&self) -> &str {
        self.channel.recipient()
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        let name = self.name();
        let health = self.health.clone();
        let sending = self.channel.send(alert);
        sending.inspect(move |outcome| health.record(name, outcome)).boxed()
    }
}
