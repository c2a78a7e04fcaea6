//! Chooses the point in time of a promotion. A promotion is final, so `latest` is rejected wherever it could mean less than a
//! user expects.

use std::time::Duration;

use futures::FutureExt;
use headwater_cluster::Hold;
use headwater_cluster::followers::{Following, age_s};
use headwater_model::{DeploymentName, Ts};
use headwater_protocol::admin::{At, Behind, EarlierLoss, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restorable::Subject;
use headwater_restorable::present::Present;
use headwater_restore_jobs::orders::Orders;
use headwater_restore_jobs::plan_point;
use tokio::time::{Instant, sleep, timeout};

use crate::daemon::Sources;
use crate::daemon::goal::watched;
use crate::daemon::orders::conflict;
use crate::mark::Phase;

/// How long the agent of a lost source gets to send what it has read. By default it holds an entry for a second at most.
const LAST_ENTRIES_WITHIN: Duration = Duration::from_secs(1);
/// How long the heads get to look for losses in the last entries. A mass deletion is just what makes them lag.
const WATCHED_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(25);
const AS_IS: &str =
    "To keep all that the target has, promote it with --as-is and its connection string, and without --at and a store";

/// A point in time, and what a user should know of it.
#[derive(Default)]
pub(super) struct Point {
    pub at: Ts,
    /// For `latest`: why the point may lack writes of the source.
    pub behind: Option<Behind>,
    /// The losses at the source before the point.
    pub losses: Vec<EarlierLoss>,
    /// Any other warning.
    pub doubt: Option<String>,
}

/// Resolves `request.at` for a target whose mark is in `phase`.
pub(super) async fn choose(
    orders: &Orders,
    sources: &dyn Sources,
    request: &RestoreRequest,
    following: &Following,
    phase: Phase,
    is_source_lost: bool,
) -> Result<Point, RequestError> {
    let is_latest = request.at == At::Latest;
    let fixed = if phase == Phase::Completing { following.at } else { None };
    if is_latest && let Some(at) = fixed {
        let doubt = "this finishes an interrupted promotion, whose point in time can no longer change";
        return Ok(Point {
            at,
            doubt: Some(doubt.to_owned()),
            ..Point::default()
        });
    }

    let catching_up = sources.catch_up(&orders.name, request);
    let present = if is_source_lost {
        timeout(LAST_ENTRIES_WITHIN, catching_up).await.ok()
    } else {
        Some(catching_up.await)
    };

    let subject = sources.open(&orders.name, request).await?;
    let is_ahead = (subject.latest().await).is_ok_and(|end| following.at > Some(end));
    let mut point = resolve(&subject, request).await.map_err(|mut error| {
        if is_ahead && error.kind == RequestErrorKind::NotRestorable {
            error.message = format!("{}. {AS_IS}", error.message.trim_end_matches('.'));
        }
        error
    })?;
    if is_ahead && let Some(reached) = following.at {
        point.doubt = Some(format!(
            "the target is at {reached}, and this backup ends earlier. This promotion deletes the target's later writes, of which \
             it may have the only copy. {AS_IS}"
        ));
    }
    if let Some(at) = fixed.filter(|at| *at != point.at) {
        return Err(conflict(format!(
            "an interrupted promotion has begun to switch expiry on, so the point in time can no longer change; finish it with `--at {at}`"
        )));
    }

    if is_latest {
        point.behind = behind(present.as_ref(), point.at, orders.ctx.now_ms());
        let check_latest = || {
            let state = orders.ctx.control.state();
            let loss = following.loss(&state, &orders.name).map(|(_, hold)| hold);
            judge_latest(&point, following.at, loss, is_source_lost)
        };

        check_latest()?;
        // The target's own point in time was checked for losses before the follower moved there.
        let is_watched = following.at == Some(point.at) || until_watched(sources, &subject, point.at).await?;
        // The heads may have found a loss during the wait.
        check_latest()?;
        if !is_watched {
            point.doubt =
                Some("no daemon has confirmed that the last changes are free of a loss at the source".to_owned());
        }
    }
    Ok(point)
}

async fn resolve(subject: &Subject, request: &RestoreRequest) -> Result<Point, RequestError> {
    let plan = plan_point(subject, request).boxed().await?;
    let view = plan.view();
    Ok(Point {
        at: view.at.into(),
        behind: None,
        losses: view.after_losses.clone(),
        doubt: view.time_doubt.clone(),
    })
}

/// How far `at` is behind the source. `present` is `None` if the wait for a lost source has timed out.
fn behind(present: Option<&Present>, at: Ts, now_ms: i64) -> Option<Behind> {
    match present {
        Some(present) => present.behind(at),
        None => Some(Behind {
            seconds: age_s(at, now_ms),
            reason: "the source was declared lost".to_owned(),
        }),
    }
}

/// Waits until the heads have reached a position. Returns `false` if one cannot be asked, as with `--store`.
async fn until_watched(sources: &dyn Sources, subject: &Subject, at: Ts) -> Result<bool, RequestError> {
    let deadline = Instant::now() + WATCHED_WITHIN;
    while Instant::now() < deadline {
        match watched(sources, subject).await {
            Ok(until) if until < at => sleep(LOOK_EVERY).await,
            answer => return Ok(answer.is_ok()),
        }
    }
    Err(conflict(format!(
        "the daemons have not checked the last changes for a loss at the source yet. Try again, or take them unchecked with `--at {at}`"
    )))
}

/// Explains why `latest` needs a decision.
pub(in crate::daemon) fn after_a_loss(reason: &str, before: Ts, latest: Ts) -> String {
    format!(
        "`latest` lies after a loss: {}. Choose `--at {before}` for the last point in time before it, or `--at {latest}` to accept it",
        reason.trim_end_matches('.')
    )
}

/// Lets the backup catch up with the source once more, and opens it.
pub(in crate::daemon) async fn confirmed(
    sources: &dyn Sources,
    name: &DeploymentName,
    mut request: RestoreRequest,
) -> Result<(Subject, Ts), String> {
    request.at = At::Latest;
    let present = sources.catch_up(name, &request).await;
    let subject = sources.open(name, &request).await.map_err(|error| error.message)?;
    let latest = subject.latest().await.map_err(|error| error.message)?;
    match present.behind(latest) {
        Some(behind) => Err(behind.to_string()),
        None => Ok((subject, latest)),
    }
}

/// Rejects a `latest` that needs a decision. `reached` is the target's point in time, and no user has accepted `loss`.
fn judge_latest(
    latest: &Point,
    reached: Option<Ts>,
    loss: Option<&Hold>,
    is_source_lost: bool,
) -> Result<(), RequestError> {
    let at = latest.at;
    if let Some(loss) = loss.filter(|loss| loss.at != at) {
        return Err(conflict(after_a_loss(&loss.reason, loss.at, at)));
    }
    if let Some(reached) = reached.filter(|reached| *reached > at) {
        return Err(conflict(format!(
            "the target is at {reached}, but this backup ends earlier, at {at}. A promotion to that point in time would delete \
             the target's later writes, of which it may have the only copy. {AS_IS}"
        )));
    }

    match &latest.behind {
        Some(behind) if !is_source_lost => {
            let message =
                format!("{behind}. Nothing was changed. If the source is gone, add --source-lost to promote at {at}");
            Err(RequestError::new(RequestErrorKind::NotRestorable, message))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use headwater_cluster::HoldCause;

    use super::*;

    fn second(number: u32) -> Ts {
        Ts::new(number, 1)
    }

    #[test]
    fn latest_settles_for_less_than_the_source_has_only_on_request() {
        let mut latest = Point {
            at: second(50),
            ..Point::default()
        };
        assert_eq!(judge_latest(&latest, Some(second(50)), None, false), Ok(()));

        latest.behind = behind(None, latest.at, 60_000);
        let rejection = judge_latest(&latest, None, None, false).unwrap_err();
        assert_eq!(rejection.kind, RequestErrorKind::NotRestorable);
        assert_eq!(judge_latest(&latest, None, None, true), Ok(()));
    }

    #[test]
    fn latest_neither_passes_a_loss_nor_takes_the_target_back() {
        let latest = Point {
            at: second(50),
            ..Point::default()
        };
        let loss = Hold {
            at: second(30),
            window_hours: 24,
            cause: HoldCause::Loss,
            reason: "gone".to_owned(),
            placed_ms: 0,
            released_ms: None,
            extent: None,
        };

        for reached in [20, 30, 40] {
            let rejection = judge_latest(&latest, Some(second(reached)), Some(&loss), true).unwrap_err();
            assert!(rejection.message.contains("`--at 30,1`"), "{}", rejection.message);
        }
        assert!(judge_latest(&latest, Some(second(51)), None, true).is_err());
    }
}
