//! Reads, stops and restores the balancer of a sharded cluster, at its config servers: no mongos is needed.
//!
//! It uses the commands that a mongos sends them, if the login may run these (`clusterManager`). Otherwise it writes to
//! `config.settings`, which the role `backup` may do and the balancer reads before every round.

use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_model::ReplicaSetId;
use headwater_protocol::agent::{BalancerCommand, BalancerOrder, BalancerOutcome, BalancerReport};

use crate::repeats::repeated;
use crate::source::{Member, Source, SourceError};

/// Older orders are ignored. If this process was paused, another one may have restored the balancer in the meantime. To
/// stop it then would leave it stopped, since nothing would know that it has to be restored again.
pub const ORDER_VALID_FOR: Duration = Duration::from_secs(10);
/// How long to wait for the end of the balancer's current round.
const ROUND_ENDS_WITHIN_MS: i32 = 20_000;

/// Two modes of `config.settings`.
const OFF: &str = "off";
const FULL: &str = "full";

/// Carries out an order. `None`: the config servers cannot be asked now; the service repeats the order.
pub async fn carry_out(set: &ReplicaSetId, source: &Source, order: &BalancerOrder) -> Option<BalancerReport> {
    let outcome = match source.primary().await {
        Ok((primary, _)) => execute(&primary, &order.request).await,
        Err(error) => Err(error),
    };

    let outcome = match (outcome, &order.request) {
        (Ok(outcome), _) => outcome,
        (Err(error), BalancerCommand::Look | BalancerCommand::Stop) if is_permanent(&error) => {
            BalancerOutcome::Failed {
                why: format!("{error}; the user needs the role clusterManager, or backup, on the config servers"),
            }
        }
        (Err(error), request) => {
            repeated!(warn, set, %set, ?request, %error, "cannot read or change the balancer's state; trying again");
            return None;
        }
    };

    tracing::info!(request = ?order.request, ?outcome, "carried out an order for the balancer");
    Some(BalancerReport {
        step: order.step,
        outcome,
    })
}

fn is_permanent(error: &SourceError) -> bool {
    error.is_unauthorized() || error.is_time_limit()
}

async fn execute(primary: &Member, request: &BalancerCommand) -> Result<BalancerOutcome, SourceError> {
    match request {
        BalancerCommand::Look => {
            let find = doc! {
                "find": "settings", "filter": { "_id": "balancer" }, "limit": 1, "singleBatch": true,
                "readConcern": { "level": "majority" },
            };
            let rows = primary.single_batch("config", find).await?;
            let mode = mode_of(rows.first().and_then(Bson::as_document));
            Ok(BalancerOutcome::Found { mode })
        }
        BalancerCommand::Stop => {
            let stop = doc! { "_configsvrBalancerStop": 1, "maxTimeMS": ROUND_ENDS_WITHIN_MS };
            set_mode(primary, Some(stop), OFF).await?;
            Ok(BalancerOutcome::Stopped)
        }
        BalancerCommand::PutBack { mode } => {
            let start = (mode == FULL).then(|| doc! { "_configsvrBalancerStart": 1 });
            set_mode(primary, start, mode).await?;
            Ok(BalancerOutcome::PutBack)
        }
    }
}

/// Sets the mode by a command. If the login may not run it, or this mode has none, it writes the document in `config.settings`.
async fn set_mode(primary: &Member, command: Option<Document>, mode: &str) -> Result<(), SourceError> {
    if let Some(command) = command {
        match primary.command("admin", command).await {
            Err(error) if error.is_unauthorized() => {}
            answered => return answered.map(drop),
        }
    }

    let set = doc! { "$set": { "mode": mode, "stopped": mode == OFF } };
    let update = doc! {
        "update": "settings", "updates": [{ "q": { "_id": "balancer" }, "u": set, "upsert": true }],
        "writeConcern": { "w": "majority" },
    };
    let reply = primary.command("config", update).await?;
    match reply.get("writeErrors").or(reply.get("writeConcernError")) {
        Some(errors) => Err(SourceError::answer(format!("cannot write config.settings: {errors}"))),
        None => Ok(()),
    }
}

/// The mode in the document of `config.settings`. Without a document, the balancer is on.
fn mode_of(settings: Option<&Document>) -> String {
    let Some(settings) = settings else {
        return FULL.to_owned();
    };
    let mode = settings.get_str("mode").unwrap_or(FULL);
    // `autoSplitOnly` moves no chunk, so it need not be stopped. It could not be put back either: 8.0 rejects that value.
    let is_off = settings.get_bool("stopped").unwrap_or(false) || mode == "autoSplitOnly";
    if is_off { OFF } else { mode }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_is_what_settings_say_and_full_without() {
        for (settings, want) in [
            (None, "full"),
            (Some(doc! { "_id": "balancer" }), "full"),
            (Some(doc! { "_id": "balancer", "stopped": true }), "off"),
            (Some(doc! { "_id": "balancer", "mode": "off", "stopped": true }), "off"),
            (Some(doc! { "_id": "balancer", "mode": "off" }), "off"),
            (
                Some(doc! { "_id": "balancer", "mode": "full", "stopped": false }),
                "full",
            ),
            (
                Some(doc! { "_id": "balancer", "mode": "autoSplitOnly", "stopped": false }),
                "off",
            ),
        ] {
            assert_eq!(mode_of(settings.as_ref()), want, "{settings:?}");
        }
    }
}
