//! Tells what a target does not get of the sharding of a cluster's collections, and how to add it.

use headwater_model::Namespace;
use headwater_model::readable::some_of;
use headwater_point_in_time::naming::Chosen;
use headwater_point_in_time::routing::RoutingError;
use headwater_point_in_time::routing::statements::{self, Bounds, Zones};
use headwater_point_in_time::source::{Source, SourceError};
use headwater_protocol::admin::{RestorePlanView, RestoreRequest};
use headwater_protocol::error::RequestError;

/// What a restore writes to, as far as that decides about the sharding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receiver {
    Mongos,
    ReplicaSet,
    Dump,
}

/// The statements that add the sharding of the chosen collections.
#[derive(Clone, Debug, Default)]
pub(super) struct ShardingAdvice {
    /// The names of the sharded collections at the target.
    sharded: Vec<Namespace>,
    of_shard_keys: Vec<String>,
    of_zones: Vec<String>,
    of_balancing: Vec<String>,
    /// Whether damage has cost the zones. That stops no restore.
    are_zones_lost: bool,
}

impl ShardingAdvice {
    /// `config` has the collections of the config servers.
    pub async fn of(config: &dyn Source, chosen: &Chosen, request: &RestoreRequest) -> Result<Self, RequestError> {
        let zones = match Zones::read(config).await {
            Err(RoutingError::Source(SourceError::Lost { .. })) => None,
            zones => Some(zones?),
        };
        let bounds = if request.rules.is_some() {
            Bounds::Hidden
        } else {
            Bounds::Shown
        };

        Ok(ShardingAdvice {
            sharded: statements::sharded(chosen).map(|(item, ..)| item.to.clone()).collect(),
            of_shard_keys: statements::of_shard_keys(chosen),
            are_zones_lost: zones.is_none(),
            of_zones: zones.unwrap_or_default().statements(chosen, bounds),
            of_balancing: statements::of_balancing(chosen),
        })
    }

    /// Adds the remarks and the statements to a plan.
    pub fn add_to(&self, view: &mut RestorePlanView, receiver: Receiver) {
        if self.sharded.is_empty() {
            if receiver == Receiver::Mongos && view.members.is_empty() && !view.namespaces.is_empty() {
                let remark = "the backup of a replica set has no shard keys, so its collections arrive unsharded";
                view.remarks.push(remark.to_owned());
            }
            return;
        }

        let collections = some_of(&self.sharded, self.sharded.len());
        match receiver {
            Receiver::Mongos => {}
            Receiver::ReplicaSet => {
                let remark = format!("the target is no mongos, so these lose their shard keys: {collections}");
                view.remarks.push(remark);
                return;
            }
            Receiver::Dump => {
                view.remarks.push(format!(
                    "a dump has no shard keys, so mongorestore leaves these unsharded: {collections}; --to-uri with a mongos \
                     restores the keys"
                ));
                view.sharding_commands.extend(self.of_shard_keys.clone());
            }
        }

        let omissions = [
            (
                self.are_zones_lost,
                "zones are not restored, and damage in the backup hides whether there were any",
            ),
            (
                !self.of_zones.is_empty(),
                "zones are not restored, so documents lie on any shard until you add them; their statements name the \
                 shards of the source",
            ),
            (
                !self.of_balancing.is_empty(),
                "the settings of the balancer for single collections are not restored",
            ),
        ];
        let remarks = omissions.into_iter().filter(|(applies, _)| *applies);
        view.remarks.extend(remarks.map(|(_, remark)| remark.to_owned()));
        view.sharding_commands
            .extend(self.of_zones.iter().chain(&self.of_balancing).cloned());
    }
}
