//! Paces a command that waits, and prints its reason on standard error: at a terminal once it takes long, in scripts from time to time.

use std::io::IsTerminal;
use std::time::Duration;

use headwater_client::client::Client;
use headwater_model::DeploymentName;
use headwater_protocol::admin::DeploymentView;
use tokio::time::Instant;

use crate::output;

/// After this time, a user at a terminal begins to wonder.
const ON_TERMINAL_AFTER: Duration = Duration::from_secs(2);
/// How often a line is added to the log of a script.
const IN_SCRIPTS_EVERY: Duration = Duration::from_secs(30);
/// The shortest pause between two requests: a small snapshot takes about as long.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause, at which progress still looks live.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// A command that waits.
pub struct Waiting {
    what: String,
    is_terminal: bool,
    began: Instant,
    due: Instant,
    last_line: Option<String>,
}

impl Waiting {
    /// Starts to wait for `what`, such as `snapshot ID` or `the check of shop/rs0`.
    pub fn start(what: impl Into<String>) -> Self {
        Waiting::new(what.into(), std::io::stderr().is_terminal(), Instant::now())
    }

    fn new(what: String, is_terminal: bool, now: Instant) -> Self {
        Waiting {
            what,
            is_terminal,
            began: now,
            due: now + interval(is_terminal),
            last_line: None,
        }
    }

    /// The line to print now, if one is due. Only then the service is asked for the `reason`, which may be unknown.
    pub async fn line(&mut self, reason: impl Future<Output = Option<String>>) -> Option<String> {
        let now = Instant::now();
        if now < self.due {
            None
        } else {
            self.next_line(now, reason.await)
        }
    }

    /// Prints that line.
    pub async fn poll(&mut self, reason: impl Future<Output = Option<String>>) {
        if let Some(line) = self.line(reason).await {
            output::remark(&line);
        }
    }

    /// Sleeps until the next request: for a quarter of the time so far, so that short work is reported soon after its end.
    pub async fn pause(&self) {
        tokio::time::sleep((self.began.elapsed() / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
    }

    /// A terminal still shows the last line, so an unchanged one is not repeated there.
    fn next_line(&mut self, now: Instant, reason: Option<String>) -> Option<String> {
        self.due = now + interval(self.is_terminal);
        let line = match reason {
            Some(reason) => format!("waiting for {}: {reason}", self.what),
            None => format!("waiting for {}: in progress", self.what),
        };
        let is_new = self.last_line.as_ref() != Some(&line);
        self.last_line = Some(line.clone());
        (is_new || !self.is_terminal).then_some(line)
    }
}

/// The time until the next line is due.
fn interval(is_terminal: bool) -> Duration {
    if is_terminal {
        ON_TERMINAL_AFTER
    } else {
        IN_SCRIPTS_EVERY
    }
}

/// The worst problem of a deployment, such as a full store or a silent agent. `None` if the service reports none.
pub async fn problem(client: &Client, name: &DeploymentName) -> Option<String> {
    let view: DeploymentView = client.get(&format!("/api/v1/deployments/{name}")).await.ok()?;
    Some(view.backup?.troubles.into_iter().next()?.reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(is_terminal: bool, reasons: &[Option<&str>]) -> Vec<Option<String>> {
        let now = Instant::now();
        let mut waiting = Waiting::new("snapshot s1".to_owned(), is_terminal, now);
        let reasons = reasons.iter().map(|reason| reason.map(str::to_owned));
        reasons.map(|reason| waiting.next_line(now, reason)).collect()
    }

    #[test]
    fn a_terminal_gets_each_reason_once_and_a_script_gets_it_again() {
        let full = Some("the store is full");
        let line = Some("waiting for snapshot s1: the store is full".to_owned());
        let under_way = Some("waiting for snapshot s1: in progress".to_owned());
        assert_eq!(
            lines(true, &[full, full, None]),
            [line.clone(), None, under_way.clone()]
        );
        assert_eq!(lines(false, &[full, full, None]), [line.clone(), line, under_way]);
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_with_the_wait() {
        for (waited_ms, pause_ms) in [(0, 20), (400, 100), (60_000, 500)] {
            let waiting = Waiting::start("snapshot s1");
            tokio::time::advance(Duration::from_millis(waited_ms)).await;
            waiting.pause().await;
            assert_eq!(waiting.began.elapsed(), Duration::from_millis(waited_ms + pause_ms));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_service_is_asked_for_the_reason_only_when_a_line_is_due() {
        let mut waiting = Waiting::new("snapshot s1".to_owned(), true, Instant::now());
        let too_early = waiting.line(async { panic!("nothing is due") }).await;
        assert_eq!(too_early, None);
        tokio::time::advance(ON_TERMINAL_AFTER).await;
        assert!(waiting.line(async { None }).await.is_some());
    }
}
