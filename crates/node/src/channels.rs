//! The ways to notify people. When something is sent is decided in `notifier.rs`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use headwater_protocol::integrity::AlertView;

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
