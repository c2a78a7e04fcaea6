//! Notifies people of alerts, through every configured channel.
//!
//! The control state lists the notifications that are still to be sent, so a new leader goes on with them. A
//! notification counts as sent once every channel has accepted it. Which channels have accepted it already is in the
//! leader's memory only, so a new leader may repeat it, with the same id and the same instant.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use headwater_cluster::alerts::{self, Alert};
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, State};
use headwater_host::Backoff;
use headwater_model::limits::FINDING_MAX_BYTES;
use headwater_protocol::integrity::{AlertEvent, AlertView};
use headwater_protocol::redact;
use tokio::time::Instant;

use crate::base::channels::{Channel, NotifyError};
use crate::base::context::NodeContext;
use crate::base::submit::submit;

/// The most notifications that one channel gets in one round; a burst is spread over several rounds.
const AT_ONCE: usize = 16;
/// How long a channel may send in one round. The next round begins only after the slowest channel.
const TURN: Duration = Duration::from_secs(10);
/// The pause after a first failure; it doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest pause, so that notifications arrive soon after a channel works again.
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// The start or the end of an alert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Notice {
    id: String,
    begun_ms: i64,
    is_end: bool,
}

/// What the leader remembers of one channel.
#[derive(Debug, Default)]
struct Progress {
    /// The notifications that it has accepted and other channels have not.
    taken: BTreeSet<Notice>,
    /// Why the last notification failed.
    failure: Option<String>,
    /// Counts the failures since the last success.
    backoff: Option<Backoff>,
    next_try: Option<Instant>,
}

impl Progress {
    fn succeeded(&mut self, notice: &Notice) {
        self.taken.insert(notice.clone());
        (self.failure, self.backoff, self.next_try) = (None, None, None);
    }

    fn failed(&mut self, unsent: NotifyError, now: Instant) {
        let backoff = self
            .backoff
            .get_or_insert_with(|| Backoff::new(BACKOFF_MIN, BACKOFF_MAX));
        let asked = unsent.pause.unwrap_or_default().min(BACKOFF_MAX);
        self.next_try = Some(now + backoff.next_pause().max(asked));
        self.failure = Some(unsent.why);
    }

    /// The notifications that the channel gets now; none during the pause after a failure.
    fn due<'a>(&self, notices: &'a [(Notice, AlertView)], now: Instant) -> Vec<&'a (Notice, AlertView)> {
        if self.next_try.is_some_and(|at| now < at) {
            return Vec::new();
        }
        let missing = notices.iter().filter(|(notice, _)| !self.taken.contains(notice));
        missing.take(AT_ONCE).collect()
    }

    /// Sends the due notifications, oldest first, up to the first failure.
    async fn turn(&mut self, channel: &dyn Channel, notices: &[(Notice, AlertView)]) {
        let began = Instant::now();
        for (notice, alert) in self.due(notices, began) {
            match channel.send(alert).await {
                Ok(()) => self.succeeded(notice),
                Err(unsent) => {
                    let (alert, channel) = (&notice.id, channel.name());
                    tracing::warn!(alert, channel, "a notification is tried again later: {}", unsent.why);
                    return self.failed(unsent, Instant::now());
                }
            }
            if began.elapsed() > TURN {
                return;
            }
        }
    }
}

/// The progress of a notification.
#[derive(Debug, PartialEq, Eq)]
enum DeliveryState {
    /// Every channel has accepted it.
    Sent,
    /// Some channels have not had their turn.
    Waiting,
    /// These channels fail, each with the reason.
    Failing(String),
}

/// What the leader remembers of all channels.
#[derive(Debug, Default)]
pub struct Notifier {
    progress: Vec<Progress>,
    /// The reasons that the control state has, by the id of the alert.
    recorded: BTreeMap<String, String>,
}

impl Notifier {
    /// Sends the open notifications, through all channels at once, and records the result in the control state.
    pub async fn round(&mut self, ctx: &NodeContext) {
        let channels = &ctx.tuning.channels.0;
        if channels.is_empty() {
            return;
        }
        let control = &ctx.control;
        let notices = unsent(&control.state());
        self.remember_only(&notices);
        self.progress.resize_with(channels.len(), Progress::default);
        let turns = channels.iter().zip(&mut self.progress);
        join_all(turns.map(|(channel, progress)| progress.turn(channel.as_ref(), &notices))).await;

        let names: Vec<&str> = channels.iter().map(|channel| channel.name()).collect();
        for (notice, _) in &notices {
            let failure = match self.standing(notice, &names) {
                DeliveryState::Waiting => continue,
                DeliveryState::Failing(why) if self.recorded.get(&notice.id) == Some(&why) => continue,
                DeliveryState::Failing(why) => Some(why),
                DeliveryState::Sent => None,
            };
            let command = Command::AlertDelivered {
                id: notice.id.clone(),
                begun_ms: notice.begun_ms,
                end: notice.is_end,
                failure: failure.clone(),
            };
            if let Err(refusal) = submit(control, command).await {
                tracing::debug!(
                    "the result of a notification could not be recorded: {}",
                    refusal.message
                );
                return;
            }
            match failure {
                Some(why) => drop(self.recorded.insert(notice.id.clone(), why)),
                None => drop(self.recorded.remove(&notice.id)),
            }
        }
    }

    /// Forgets notifications that no longer wait for any channel.
    fn remember_only(&mut self, notices: &[(Notice, AlertView)]) {
        let waiting: BTreeSet<&Notice> = notices.iter().map(|(notice, _)| notice).collect();
        for progress in &mut self.progress {
            progress.taken.retain(|notice| waiting.contains(notice));
        }
        let ids: BTreeSet<&str> = waiting.iter().map(|notice| notice.id.as_str()).collect();
        self.recorded.retain(|id, _| ids.contains(id.as_str()));
    }

    fn standing(&self, notice: &Notice, names: &[&str]) -> DeliveryState {
        let missing = names.iter().zip(&self.progress);
        let missing: Vec<_> = missing
            .filter(|(_, progress)| !progress.taken.contains(notice))
            .collect();
        let reasons = missing.iter().filter_map(|(name, progress)| {
            let why = progress.failure.as_ref()?;
            Some(format!("{name}: {why}"))
        });
        let reasons: Vec<String> = reasons.collect();
        match (missing.is_empty(), reasons.len()) {
            (true, _) => DeliveryState::Sent,
            (false, 0) => DeliveryState::Waiting,
            (false, count) => {
                // The control state truncates longer texts, so every channel gets an equal part.
                let max_bytes = FINDING_MAX_BYTES / count - "; ".len();
                let short = reasons.iter().map(|why| &why[..why.floor_char_boundary(max_bytes)]);
                DeliveryState::Failing(short.collect::<Vec<_>>().join("; "))
            }
        }
    }
}

/// The open notifications, in the order in which the events happened. The start of an alert comes before its end.
fn unsent(state: &State) -> Vec<(Notice, AlertView)> {
    let mut all = Vec::new();
    for (id, alert) in &state.alerts {
        let mut add = |at_ms: i64, event: AlertEvent| {
            let notice = Notice {
                id: id.clone(),
                begun_ms: alert.begun_ms,
                is_end: event == AlertEvent::End,
            };
            let view = AlertView {
                event,
                undelivered: None,
                ..view(state, id, alert)
            };
            all.push((at_ms, notice, view));
        };
        if !alert.begin_delivered {
            add(alert.begun_ms, AlertEvent::Begin);
        }
        if let Some(ended_ms) = alert.ended_ms.filter(|_| !alert.end_delivered) {
            add(ended_ms.max(alert.begun_ms), AlertEvent::End);
        }
    }
    all.sort_by(|(at, notice, _), (other_at, other, _)| (at, notice).cmp(&(other_at, other)));
    all.into_iter().map(|(_, notice, view)| (notice, view)).collect()
}

/// An alert as users see it.
pub fn view(state: &State, id: &str, alert: &Alert) -> AlertView {
    AlertView {
        id: id.to_owned(),
        event: match alert.ended_ms {
            Some(_) => AlertEvent::End,
            None => AlertEvent::Begin,
        },
        cluster: state.cluster.clone(),
        kind: alert.kind.clone(),
        state: alerts::state_of(id, &alert.kind),
        pending: false,
        subject: alert.subject.clone(),
        text: redact::text(&alert.text),
        begun: rfc3339(alert.begun_ms),
        ended: alert.ended_ms.map(rfc3339),
        acknowledged: alert.acknowledged.clone(),
        undelivered: alert.undelivered.clone(),
    }
}

#[cfg(test)]
mod tests {
    use headwater_cluster::alerts::Alert;

    use super::*;

    fn state() -> State {
        let alert = |begun_ms, ended_ms, begin_delivered| Alert {
            ended_ms,
            begin_delivered,
            ..Alert::begun("damage", "shop/rs0", "", begun_ms)
        };
        let mut state = State::default();
        state.alerts.insert("a".into(), alert(5, Some(9), false));
        state.alerts.insert("b".into(), alert(3, None, false));
        state.alerts.insert("c".into(), alert(1, Some(4), true));
        state.alerts.insert("d".into(), alert(7, Some(7), false));
        state
    }

    #[test]
    fn begins_are_sent_before_ends_and_older_ones_first() {
        let sent: Vec<_> = unsent(&state())
            .into_iter()
            .map(|(notice, view)| (notice.id, view.event))
            .collect();
        let (begin, end) = (AlertEvent::Begin, AlertEvent::End);
        let want = [
            ("b", begin),
            ("c", end),
            ("a", begin),
            ("d", begin),
            ("d", end),
            ("a", end),
        ];
        assert_eq!(sent, want.map(|(id, event)| (id.to_owned(), event)));
    }

    #[test]
    fn a_channel_that_fails_neither_holds_up_the_others_nor_makes_them_repeat_anything() {
        let (notices, now) = (unsent(&state()), Instant::now());
        let after = |seconds| now + Duration::from_secs(seconds);
        let first = &notices[0].0;
        let names = ["slack", "email"];
        let mut notifier = Notifier::default();
        notifier.progress.resize_with(2, Progress::default);
        assert_eq!(notifier.standing(first, &names), DeliveryState::Waiting);

        assert_eq!(notifier.progress[0].due(&notices, now).len(), notices.len());
        for (notice, _) in &notices {
            notifier.progress[0].succeeded(notice);
        }
        let unsent = NotifyError {
            why: "busy".to_owned(),
            pause: Some(Duration::from_secs(7)),
        };
        notifier.progress[1].failed(unsent, now);
        let failing = DeliveryState::Failing("email: busy".to_owned());
        assert_eq!(notifier.standing(first, &names), failing);
        assert!(
            notifier.progress[0].due(&notices, after(7)).is_empty(),
            "it received all"
        );
        assert!(
            notifier.progress[1].due(&notices, after(6)).is_empty(),
            "it asked for a pause"
        );
        assert_eq!(notifier.progress[1].due(&notices, after(7)).len(), notices.len());

        notifier.progress[1].succeeded(first);
        assert_eq!(notifier.standing(first, &names), DeliveryState::Sent);
        assert_eq!(notifier.standing(&notices[1].0, &names), DeliveryState::Waiting);
        notifier.remember_only(&notices[1..]);
        assert!(!notifier.progress[0].taken.contains(first));
        assert_eq!(notifier.progress[0].taken.len(), notices.len() - 1);
    }

    #[test]
    fn a_pause_doubles_up_to_five_minutes_and_every_reason_gets_an_equal_part() {
        let (mut notifier, now) = (Notifier::default(), Instant::now());
        notifier.progress.resize_with(2, Progress::default);
        let pauses = (0..11).map(|_| {
            notifier.progress[0].failed("ö".repeat(2000).into(), now);
            (notifier.progress[0].next_try.unwrap() - now).as_secs()
        });
        assert_eq!(pauses.collect::<Vec<_>>(), [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        notifier.progress[1].failed("refused".to_owned().into(), now);
        let notice = &unsent(&state())[0].0;
        let DeliveryState::Failing(why) = notifier.standing(notice, &["slack", "email"]) else {
            panic!("both fail")
        };
        assert!(
            why.starts_with("slack: ö") && why.ends_with("; email: refused"),
            "{why}"
        );
        assert!(why.len() <= FINDING_MAX_BYTES, "{}", why.len());
    }
}
