//! Finds the backups that have the same source under different names.
//!
//! That may be intended, as with two filters. More often a user has forgotten the name, and now stores the data twice.

use std::collections::BTreeSet;

use headwater_cluster::State;
use headwater_model::{DeploymentName, NamespaceFilter, ReplicaSetId};
use headwater_protocol::agent::SourceTrial;
use headwater_protocol::error::RequestError;

use crate::deployments::Deployments;

/// After a week, the second backup counts as intended.
const MENTIONED_MS: i64 = 7 * 86_400_000;

/// The id of a deployment's sharded cluster, or the `replicaSetId` of its replica set.
fn source_id<'a>(state: &'a State, name: &DeploymentName) -> Option<&'a String> {
    if let Some(sharding) = &state.deployments.get(name)?.sharding {
        return Some(&sharding.cluster);
    }
    let (_, set) = state.replica_sets.range(ReplicaSetId::all_of(name)).next_back()?;
    set.source_id.as_ref()
}

fn others_with<'a>(
    state: &'a State,
    name: &'a DeploymentName,
    id: &'a String,
) -> impl Iterator<Item = &'a DeploymentName> {
    let others = state.deployments.keys().filter(move |other| *other != name);
    others.filter(move |other| source_id(state, other) == Some(id))
}

impl Deployments {
    /// The warning for a new deployment whose source had a backup already. It names only one that the caller `may_see`.
    pub fn duplicate_warning(
        &self,
        name: &DeploymentName,
        may_see: impl Fn(&DeploymentName) -> bool,
    ) -> Option<String> {
        let state = self.ctx.control.state();
        let created_ms = state.deployments.get(name)?.created_ms;
        if self.ctx.now_ms() - created_ms > MENTIONED_MS {
            return None;
        }

        let is_earlier = |other: &&DeploymentName| state.deployments[*other].created_ms < created_ms;
        let earlier = others_with(&state, name, source_id(&state, name)?)
            .filter(is_earlier)
            .find(|other| may_see(other))?;
        Some(format!(
            "its source already has a backup, named {earlier}; if you want only that one, run `headwater deployment remove {name}`"
        ))
    }

    /// The deployments other than `name` that back up the source at `uri`, as far as an agent can tell.
    pub async fn duplicates(&self, name: &DeploymentName, uri: &str) -> Result<BTreeSet<DeploymentName>, RequestError> {
        let uri = self.checked_uri(uri)?;
        let state = self.ctx.control.state();
        if state.deployments.is_empty() || state.deployments.contains_key(name) {
            return Ok(BTreeSet::new());
        }

        let order = SourceTrial {
            trial: self.ctx.host.entropy.number(),
            deployment: name.clone(),
            uri,
            after: None,
            members: Default::default(),
            source_id: None,
            member_ids: Default::default(),
            filter: NamespaceFilter::default(),
        };
        let id = self
            .run_trial(order)
            .await?
            .and_then(|tried| tried.cluster.or(tried.source_id));
        Ok(id
            .iter()
            .flat_map(|id| others_with(&state, name, id))
            .cloned()
            .collect())
    }
}
