//! Holds, as users place, list and release them.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_backup::replica_set::catch_up::Patience;
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, Hold, HoldCause, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::{submit, submit_by};
use headwater_model::{DeploymentName, KeyName, Ts};
use headwater_point_in_time::naming::Pattern;
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::retention::{HoldRequest, HoldView, HoldsView};

use crate::present::Presence;
use crate::restores::Restores;
use crate::snapshots::Snapshots;
use crate::status::StatusViews;

/// Places and releases holds.
pub struct Holds {
    pub(crate) ctx: NodeContext,
    pub(crate) present: Arc<Presence>,
    pub(crate) status: Arc<StatusViews>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) restores: Arc<Restores>,
}

impl Holds {
    /// The active holds of a deployment, and the collections that users empty on purpose.
    pub async fn holds(&self, name: &DeploymentName) -> Result<HoldsView, RequestError> {
        self.ctx.known(name)?;
        let state = self.ctx.control.state();
        Ok(HoldsView {
            deployment: name.clone(),
            holds: headwater_cluster::holds::active(&state, name)
                .map(|(number, hold)| view(&state, name, number, hold))
                .collect(),
            expected_purges: state
                .holds
                .get(name)
                .map_or_else(Vec::new, |holds| holds.purges.iter().cloned().collect()),
            behind: None,
        })
    }

    /// Places a hold: everything up to an instant can be restored until the hold is released.
    pub async fn place_hold(&self, name: &DeploymentName, request: HoldRequest) -> Result<HoldsView, RequestError> {
        let (mut at, means_now) = self.resolve_position(name, &request.at).await?;
        let mut behind = None;
        if means_now {
            // Let the backup catch up with the source, and then resolve the point in time again.
            let present = self.present.present(name, None, Patience::Brief).await;
            let (reached, means_now) = self.resolve_position(name, &request.at).await?;
            at = reached;
            if means_now {
                behind = present.behind(reached);
            }
        }

        let reason = request.reason.filter(|reason| !reason.trim().is_empty());
        let hold = Hold {
            at,
            window_hours: 0,
            cause: HoldCause::User,
            reason: reason.unwrap_or_else(|| "a user asked for it".to_owned()),
            placed_ms: self.ctx.now_ms(),
            released_ms: None,
            extent: None,
        };
        let command = Command::PlaceHold {
            name: name.clone(),
            hold,
        };
        submit(&self.ctx.control, command).await?;

        Ok(HoldsView {
            behind,
            ..self.holds(name).await?
        })
    }

    /// Releases a hold, so that retention may remove what it kept.
    pub async fn release_hold(
        &self,
        name: &DeploymentName,
        number: u64,
        by: &KeyName,
    ) -> Result<HoldsView, RequestError> {
        let command = Command::ReleaseHold {
            name: name.clone(),
            number,
            released_ms: self.ctx.now_ms(),
        };
        submit_by(&self.ctx, by, command).await?;
        self.holds(name).await
    }

    /// Sets which collections are emptied on purpose, so that this is not reported as a loss.
    pub async fn expect_purges(&self, name: &DeploymentName, patterns: Vec<String>) -> Result<HoldsView, RequestError> {
        for pattern in &patterns {
            Pattern::new(pattern).map_err(RequestError::invalid)?;
        }

        let command = Command::ExpectPurges {
            name: name.clone(),
            patterns: patterns.into_iter().collect(),
        };
        submit(&self.ctx.control, command).await?;
        self.holds(name).await
    }

    /// Resolves `at` to a restorable position. The flag is set if `at` is `latest`, or lies after the end of the backup.
    async fn resolve_position(&self, name: &DeploymentName, at: &At) -> Result<(Ts, bool), RequestError> {
        let timeline = self.status.timeline(name).await?;
        let latest = timeline.ranges.iter().map(|range| range.range.to).max();
        let latest = latest.ok_or_else(|| {
            let message = format!("nothing of {name} can be restored yet, so there is nothing to hold");
            RequestError::new(RequestErrorKind::NotRestorable, message)
        })?;

        let wanted = match at {
            At::Latest => latest,
            At::Position(position) => *position,
            At::WallClock(ms) => {
                let subject = self.restores.subject(name, None).await?;
                let resolved = subject.end_of_second(*ms).await?;
                // A hold has no plan that could warn, and a wrong one would show only when the data are gone.
                if let Some(doubt) = resolved.doubt {
                    let message = format!("{doubt}. To hold {0} all the same, pass --at {0}", resolved.at);
                    return Err(RequestError::new(RequestErrorKind::NotRestorable, message));
                }
                resolved.at.into()
            }
            At::Snapshot(id) => {
                let snapshot = self.snapshots.snapshot(name, id).await?;
                snapshot.at.ok_or_else(|| not_found("complete snapshot", id))?
            }
        };

        let is_after_begin = timeline.ranges.iter().any(|range| range.range.from <= wanted);
        if !is_after_begin {
            let message =
                format!("nothing of {name} can be restored up to that point in time: see `headwater timeline {name}`");
            return Err(RequestError::new(RequestErrorKind::NotRestorable, message));
        }

        // A point in time after the newest entry means that entry, since the source may write nothing more.
        if wanted > latest || *at == At::Latest {
            return Ok((latest.into(), true));
        }
        Ok((wanted.into(), false))
    }
}

fn view(state: &State, name: &DeploymentName, number: u64, hold: &Hold) -> HoldView {
    let snapshots = state.snapshots_of_deployment(name);
    let kept = snapshots.filter(|(_, snapshot)| hold.keeps(snapshot));
    let ids: BTreeSet<_> = kept.map(|((_, id), _)| id).collect();
    HoldView {
        number,
        at: hold.at.into(),
        time: rfc3339(i64::from(hold.at.seconds()) * 1000),
        cause: hold.cause.name().to_owned(),
        reason: hold.reason.clone(),
        placed: rfc3339(hold.placed_ms),
        window_hours: hold.window_hours,
        snapshots: ids.len() as u64,
    }
}
