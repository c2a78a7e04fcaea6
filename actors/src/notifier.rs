//! Notifies people of alerts, through every configured channel.
//!
//! An *episode* is one occurrence of an alert, from its start to its end. A channel gets the difference between what it was told
//! and the present, and no history. So of an episode that it missed it gets only the end, which pages nobody. The control state
//! records what each channel was told; below feature level 3 only what all were told, and a new leader may repeat the rest.
//!
//! Begin with [`Notifier::round`]. It lists the pending notices, starts a task for each channel that is owed some, collects the
//! results, and turns them into commands. A channel may *reject* one notice and take the next, or *fail*, which pauses it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::alerts::{self, Alert};
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, Level, State};
use headwater_daemon_context::channels::{Channel, NotifyError};
use headwater_host::spawn::{Task, caught};
use headwater_host::{Backoff, Host};
use headwater_model::Feature;
use headwater_model::limits::{FINDING_MAX_BYTES, MISSED_ALERT_NEWS_MS};
use headwater_protocol::integrity::{AlertEvent, AlertView};
use headwater_protocol::redact;
use tokio::time::{Instant, timeout_at};

/// The most notifications that one channel gets in one round; a burst is spread over several rounds.
const NOTICES_PER_ROUND: usize = 16;
/// How long a round waits for the channels. A slower one goes on by itself, and a later round takes its results.
const ROUND_WAIT: Duration = Duration::from_secs(1);
/// The pause after a first failure; it doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest pause, so that notifications arrive soon after a channel works again.
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// The start or the end of an episode of an alert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Notice {
    id: String,
    begun_ms: i64,
    is_end: bool,
}

/// A notice that some channel may lack.
struct PendingNotice<'a> {
    notice: Notice,
    episode: &'a Alert,
    /// The present episode of the same alert, if that is another one and open.
    successor: Option<&'a Alert>,
}

impl PendingNotice<'_> {
    /// Whether the recipient still has to get this notice.
    fn is_owed_to(&self, recipient: &str, now_ms: i64) -> bool {
        // `told` has each recipient that got a notice of the episode, with `true` if that was its end.
        let knows_start = |episode: &Alert| episode.begin_delivered || episode.told.contains_key(recipient);
        let Some(ended_ms) = self.episode.ended_ms else {
            return !knows_start(self.episode);
        };

        let knows_end = self.episode.told.get(recipient) == Some(&true);
        // All episodes have one id, so this end would resolve the incident of the successor.
        if knows_end || self.successor.is_some_and(knows_start) {
            return false;
        }

        // The end of an episode that the recipient has missed altogether is sent only while it is recent.
        knows_start(self.episode) || now_ms - ended_ms < MISSED_ALERT_NEWS_MS
    }
}

/// The notices that not every channel is known to have. Open alerts come first, each after the ends of its earlier episodes.
fn pending_notices(state: &State) -> Vec<PendingNotice<'_>> {
    let mut alerts: Vec<_> = state.alerts.iter().collect();
    alerts.sort_by_key(|(_, alert)| (alert.ended_ms, alert.begun_ms));

    let mut all = Vec::new();
    for (id, alert) in alerts {
        let earlier = alert
            .earlier
            .iter()
            .map(|episode| (episode, alert.ended_ms.is_none().then_some(alert)));
        for (episode, successor) in earlier.chain([(alert, None)]) {
            let begun_ms = episode.begun_ms;
            let is_end = episode.ended_ms.is_some();
            let is_delivered = episode.end_delivered || (episode.begin_delivered && !is_end);
            if !is_delivered {
                all.push(PendingNotice {
                    notice: Notice {
                        id: id.clone(),
                        begun_ms,
                        is_end,
                    },
                    episode,
                    successor,
                });
            }
        }
    }
    all
}

type Results = Vec<(Notice, Result<(), NotifyError>)>;

/// Sends notices in their order, up to the first failure of the channel itself.
async fn send(channel: Arc<dyn Channel>, due: Vec<(Notice, AlertView)>) -> Results {
    let mut results = Vec::new();
    for (notice, alert) in due {
        // The text of a panic may quote a secret of the channel.
        let panicked = |_| {
            Err(NotifyError::from(
                "sending failed; the daemon's log has the cause".to_owned(),
            ))
        };
        let result = caught(channel.send(&alert)).await.unwrap_or_else(panicked);
        if let Err(error) = &result {
            tracing::warn!(
                alert = notice.id,
                channel = channel.name(),
                "a notification was not sent: {}",
                error.why
            );
        }

        let is_failing = result.as_ref().is_err_and(|error| !error.is_rejection);
        results.push((notice, result));
        if is_failing {
            break;
        }
    }
    results
}

/// What the notifier remembers of one channel.
#[derive(Default)]
struct Progress {
    /// The notices that it has accepted.
    taken: BTreeSet<Notice>,
    /// Those that it has rejected, with the reason. They are tried again only after a restart, which may bring other settings.
    rejected: BTreeMap<Notice, String>,
    /// Why the channel fails.
    failure: Option<String>,
    /// Counts the failures since the last success.
    backoff: Option<Backoff>,
    next_try: Option<Instant>,
    /// This task ends with the notifier: a former leader must not open an incident that its successor has resolved.
    sending: Option<Task<Results>>,
}

impl Progress {
    fn record(&mut self, notice: Notice, result: Result<(), NotifyError>, now: Instant) {
        match result {
            Ok(()) => {
                self.taken.insert(notice);
                self.failure = None;
                self.backoff = None;
                self.next_try = None;
            }
            Err(error) if error.is_rejection => _ = self.rejected.insert(notice, error.why),
            Err(error) => {
                let backoff = self
                    .backoff
                    .get_or_insert_with(|| Backoff::new(BACKOFF_MIN, BACKOFF_MAX));
                let asked = error.pause.unwrap_or_default().min(BACKOFF_MAX);
                self.next_try = Some(now + backoff.next_pause().max(asked));
                self.failure = Some(error.why);
            }
        }
    }

    /// Whether a notice is sent now; none is during the pause after a failure.
    fn is_due(&self, notice: &Notice, now: Instant) -> bool {
        self.next_try.is_none_or(|at| at <= now) && !self.taken.contains(notice) && !self.rejected.contains_key(notice)
    }
}

/// Joins the reasons of failing channels. The control state truncates longer texts, so each gets an equal part.
fn join_reasons(reasons: &BTreeSet<String>) -> Option<String> {
    let max_bytes = FINDING_MAX_BYTES.checked_div(reasons.len())?.saturating_sub("; ".len());
    let short = reasons
        .iter()
        .map(|reason| &reason[..reason.floor_char_boundary(max_bytes)]);
    Some(short.collect::<Vec<_>>().join("; "))
}

/// Sends notices through all channels at once.
pub struct Notifier {
    host: Host,
    channels: Vec<(Arc<dyn Channel>, Progress)>,
    /// When [`Notifier::relay`] first saw each pending notice.
    pending_since: BTreeMap<Notice, Instant>,
}

impl Notifier {
    /// Starts without memory.
    pub fn new(host: Host, channels: &[Arc<dyn Channel>]) -> Notifier {
        let channels = channels
            .iter()
            .map(|channel| (channel.clone(), Progress::default()))
            .collect();
        Notifier {
            host,
            channels,
            pending_since: BTreeMap::new(),
        }
    }

    /// Sends what is owed, and returns the commands that record the results.
    pub async fn round(&mut self, state: &State) -> Vec<Command> {
        let mut notices = pending_notices(state);
        let now = Instant::now();
        let now_ms = self.host.clock.now_ms();
        // Without channels, only old delivery errors are cleared. Other notices wait for a channel that is configured later.
        notices.retain(|pending| !self.channels.is_empty() || pending.episode.undelivered.is_some());

        self.start_sending(state, &notices, now, now_ms);
        self.collect_results(now + ROUND_WAIT).await;
        notices
            .iter()
            .flat_map(|pending| self.delivery_commands(pending, state.level, now_ms))
            .collect()
    }

    /// Sends what has been owed for `patience`, in place of the leader. Returns the commands that record who has got it.
    pub(crate) async fn relay(&mut self, state: &State, patience: Duration) -> Vec<Command> {
        let mut notices = pending_notices(state);
        let now = Instant::now();
        let now_ms = self.host.clock.now_ms();

        let known = std::mem::take(&mut self.pending_since);
        notices.retain(|pending| {
            let since = known.get(&pending.notice).copied().unwrap_or(now);
            self.pending_since.insert(pending.notice.clone(), since);
            now - since >= patience
        });

        self.start_sending(state, &notices, now, now_ms);
        self.collect_results(now + ROUND_WAIT).await;
        notices
            .iter()
            .filter_map(|pending| self.reached(pending, now_ms))
            .collect()
    }

    /// The command that records the recipients which have newly taken a notice, if there are any.
    fn reached(&self, pending: &PendingNotice<'_>, now_ms: i64) -> Option<Command> {
        let notified = self.channels.iter().filter(|(channel, progress)| {
            pending.is_owed_to(channel.recipient(), now_ms) && progress.taken.contains(&pending.notice)
        });
        let recipients: Vec<String> = notified.map(|(channel, _)| channel.recipient().to_owned()).collect();

        (!recipients.is_empty()).then(|| Command::AlertReached {
            id: pending.notice.id.clone(),
            begun_ms: pending.notice.begun_ms,
            end: pending.notice.is_end,
            recipients,
        })
    }

    /// Starts a task for each channel that has notices due, unless its last task still runs.
    fn start_sending(&mut self, state: &State, notices: &[PendingNotice<'_>], now: Instant, now_ms: i64) {
        let waiting: BTreeSet<_> = notices.iter().map(|pending| &pending.notice).collect();

        for (channel, progress) in &mut self.channels {
            progress.taken.retain(|notice| waiting.contains(notice));
            progress.rejected.retain(|notice, _| waiting.contains(notice));

            let due = notices.iter().filter(|pending| {
                pending.is_owed_to(channel.recipient(), now_ms) && progress.is_due(&pending.notice, now)
            });
            let message = |pending: &PendingNotice<'_>| {
                (
                    pending.notice.clone(),
                    AlertView {
                        undelivered: None,
                        ..view(state, &pending.notice.id, pending.episode)
                    },
                )
            };
            let due: Vec<_> = due.take(NOTICES_PER_ROUND).map(message).collect();
            if progress.sending.is_none() && !due.is_empty() {
                progress.sending = Some(self.host.spawn_watched(send(channel.clone(), due)));
            }
        }
    }

    /// Takes the results of the tasks that end before the deadline.
    async fn collect_results(&mut self, deadline: Instant) {
        for (_, progress) in &mut self.channels {
            if let Some(sending) = &mut progress.sending
                && let Ok(results) = timeout_at(deadline, sending).await
            {
                progress.sending = None;
                for (notice, result) in results.unwrap_or_default() {
                    progress.record(notice, result, Instant::now());
                }
            }
        }
    }

    /// The commands that record which channels have a notice, and why the others have not.
    fn delivery_commands(&self, pending: &PendingNotice<'_>, level: Level, now_ms: i64) -> Vec<Command> {
        let Notice {
            id,
            begun_ms,
            is_end: end,
        } = pending.notice.clone();

        let owed = self
            .channels
            .iter()
            .filter(|(channel, _)| pending.is_owed_to(channel.recipient(), now_ms));
        let missing: Vec<_> = owed
            .filter(|(_, progress)| !progress.taken.contains(&pending.notice))
            .collect();
        let reasons = missing.iter().filter_map(|(channel, progress)| {
            let reason = progress.rejected.get(&pending.notice).or(progress.failure.as_ref())?;
            Some(format!("{}: {reason}", channel.name()))
        });

        let failure = join_reasons(&reasons.collect());
        let mut commands = Vec::new();
        // If only some channels have the notice, record which, so that a new leader does not notify them again.
        if !missing.is_empty() && level.has(Feature::AlertDelivery) {
            commands.extend(self.reached(pending, now_ms));
        }

        // Without a `failure`, this command says that all channels have the notice. With one, it records why some do not.
        let is_new_failure = failure.is_some() && failure != pending.episode.undelivered;
        if missing.is_empty() || is_new_failure {
            commands.push(Command::AlertDelivered {
                id,
                begun_ms,
                end,
                failure,
            });
        }
        commands
    }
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
        state: alerts::state_of(id, alert),
        pending: false,
        subject: alert.subject.clone(),
        text: redact::text(&alert.text),
        reason: redact::text(alert.reason()),
        begun: rfc3339(alert.begun_ms),
        ended: alert.ended_ms.map(rfc3339),
        acknowledged: alert.acknowledged.clone(),
        undelivered: alert.undelivered.clone(),
    }
}

#[cfg(test)]
mod tests {
    use headwater_cluster::apply;

    use super::*;

    fn episode(state: &mut State, id: &str, begun_ms: i64, ended_ms: Option<i64>) {
        let (id, kind, subject, text) = (id.to_owned(), "damage".to_owned(), "shop/rs0".to_owned(), String::new());
        apply(
            state,
            &Command::BeginAlert {
                id: id.clone(),
                kind: kind.into(),
                subject,
                text,
                begun_ms,
            },
        );
        if let Some(ended_ms) = ended_ms {
            apply(state, &Command::EndAlert { id, ended_ms });
        }
    }

    fn told_start(state: &mut State, id: &str, begun_ms: i64) {
        apply(
            state,
            &Command::AlertReached {
                id: id.to_owned(),
                begun_ms,
                end: false,
                recipients: vec!["slack".to_owned()],
            },
        );
    }

    fn owed(state: &State, recipient: &str, now_ms: i64) -> Vec<(i64, bool)> {
        let all = pending_notices(state)
            .into_iter()
            .filter(|one| one.is_owed_to(recipient, now_ms));
        all.map(|one| (one.notice.begun_ms, one.notice.is_end)).collect()
    }

    #[test]
    fn a_channel_gets_the_difference_to_the_present_and_no_start_of_what_is_over() {
        let mut state = State {
            level: Level::THIRD,
            ..State::default()
        };
        episode(&mut state, "a", 1, Some(2));
        episode(&mut state, "b", 3, Some(4));
        episode(&mut state, "b", 5, None);
        told_start(&mut state, "a", 1);
        told_start(&mut state, "b", 5);
        assert_eq!(owed(&state, "teams", 6), [(3, true), (5, false), (1, true)]);
        assert_eq!(owed(&state, "slack", 6), [(1, true)]);
        assert_eq!(owed(&state, "teams", 6 + MISSED_ALERT_NEWS_MS), [(5, false)]);
        assert_eq!(owed(&state, "slack", 6 + MISSED_ALERT_NEWS_MS), [(1, true)]);
    }

    #[test]
    fn a_failure_pauses_the_channel_and_a_rejection_concerns_one_notice() {
        let (mut progress, now) = (Progress::default(), Instant::now());
        let [one, other] = [1, 2].map(|begun_ms| Notice {
            id: "a".to_owned(),
            begun_ms,
            is_end: false,
        });
        let (busy, after) = (NotifyError::from("busy".to_owned()), |seconds| {
            now + Duration::from_secs(seconds)
        });
        progress.record(
            one.clone(),
            Err(NotifyError {
                is_rejection: true,
                ..busy.clone()
            }),
            now,
        );
        assert!(!progress.is_due(&one, after(1000)) && progress.is_due(&other, now));
        progress.record(
            other.clone(),
            Err(NotifyError {
                pause: Some(Duration::from_secs(7)),
                ..busy.clone()
            }),
            now,
        );
        assert!(!progress.is_due(&other, after(6)) && progress.is_due(&other, after(7)));
        let pauses = (0..10).map(|_| {
            progress.record(other.clone(), Err(busy.clone()), now);
            (progress.next_try.unwrap() - now).as_secs()
        });
        assert_eq!(pauses.collect::<Vec<_>>(), [2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        let mut fresh = Progress::default();
        fresh.record(other, Err(busy), now);
        assert_eq!(fresh.next_try, Some(after(1)));
    }

    #[test]
    fn every_reason_gets_an_equal_part() {
        let why = join_reasons(&[format!("email: {}", "ö".repeat(2000)), "slack: refused".to_owned()].into()).unwrap();
        assert!(
            why.starts_with("email: ö") && why.ends_with("; slack: refused") && why.len() <= FINDING_MAX_BYTES,
            "{why}"
        );
    }
}
