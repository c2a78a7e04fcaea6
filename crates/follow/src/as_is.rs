//! Promotes a target where it stands, with nothing but the target: no daemon, no store, and no source.
//!
//! It takes no step, so it deletes nothing. The target may have the last copy of its newest writes.

use futures::FutureExt;
use headwater_host::Host;
use headwater_model::{DeploymentName, Ts};

use crate::error::FollowError;
use crate::mark::{Claim, Mark, Phase};
use crate::owned::{Owned, State};
use crate::standby::{Ledger, Standby, Update};

/// A target as a promotion finds it or leaves it.
pub struct AsIs {
    /// Its point in time.
    pub at: Ts,
    /// How it differs from the source at that point, each as `what: why`.
    pub left_out: Vec<String>,
}

/// Shows what [`promote`] would leave. It writes nothing.
pub async fn plan(host: &Host, name: &DeploymentName, uri: &str) -> Result<AsIs, FollowError> {
    let standby = Standby::inspect(host, name, uri).await?;
    let mark = standby.mark().await?.ok_or(FollowError::NoMark)?;
    describe(&standby.ledger(mark).await?)
}

/// Switches on what the follower has withheld, lifts the write block, and removes the mark. It can be repeated until then.
pub async fn promote(host: &Host, name: &DeploymentName, uri: &str) -> Result<AsIs, FollowError> {
    // A claim ends the following, so a target that cannot be promoted is rejected before.
    plan(host, name, uri).await?;
    let standby = Standby::connect(host, name, uri).await?;
    let mark = standby.mark().await?.ok_or(FollowError::NoMark)?;
    let (target, mut ledger) = standby.claim(&mark, Claim::Promote).boxed().await?;

    let mut promoted = describe(&ledger)?;
    let completing = Update {
        mark: Some(Mark {
            phase: Phase::Completing,
            ..ledger.mark.clone()
        }),
        ..Update::default()
    };
    ledger.save(&target, completing).await?;

    let mut waiting = Vec::from_iter(ledger.owned.values());
    waiting.retain(|owned| owned.is_current() && owned.withheld.is_some());
    let names = waiting.iter().map(|owned| (owned.name.clone(), owned.shape.form));
    let listing = target.list(names.collect()).await?;
    for owned in waiting {
        match &owned.withheld {
            Some(withheld) if listing.contains_key(&owned.name) => {
                target.bind(owned);
                promoted.left_out.extend(withheld.switch_on(&target, owned).await?);
            }
            _ => promoted
                .left_out
                .push(format!("{}: it is missing, or was being renamed", owned.name)),
        }
    }
    if ledger.mark.blocks_writes {
        target.allow_writes().await?;
    }
    target.remove_mark().await?;
    Ok(promoted)
}

fn describe(Ledger { mark, owned, .. }: &Ledger) -> Result<AsIs, FollowError> {
    let Some(at) = &mark.at else {
        let message =
            "the first load of the target has not ended, so it has no point in time; promote it with the backup";
        return Err(FollowError::Rejected(message.to_owned()));
    };

    let mut left_out = Vec::new();
    if let Some(to) = &mark.to {
        left_out.push(format!(
            "the rest of the step to {}: it was interrupted, so each document and index may be as it was at either point in time",
            to.ts
        ));
    }
    let unrecorded = "the expiry of documents, and any accounts, settings and search indexes: a release before 0.6.0 took \
                      the last step, and has not recorded them at the target";
    left_out.extend(mark.needs_backup.clone().unwrap_or_else(|| vec![unrecorded.to_owned()]));
    left_out.extend(owned.values().flat_map(omissions));
    Ok(AsIs { at: at.ts, left_out })
}

fn omissions(owned: &Owned) -> Vec<String> {
    match owned.state {
        State::Loading(_) => vec![format!("{}: its load was interrupted", owned.name)],
        State::Condemned => vec![format!(
            "{}: the interrupted step was about to drop it or to load it again",
            owned.name
        )],
        State::Loaded(_) | State::Kept | State::Rejected => owned.omissions(),
    }
}
