//! What the work of an owner and of the leader needs.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::ReplicaSetId;
use headwater_model::ability::{Ability, Need, Needs};

use crate::records::nodes::NodeId;
use crate::records::restores::RestoreState;
use crate::state::State;

/// What a daemon reports of each need. It is empty for a daemon before release 0.6.0, which thus neither loses work nor attracts any.
pub type Abilities = BTreeMap<Need, Ability>;

/// The abilities of the nodes that have reported.
pub type AbilitiesByNode = BTreeMap<NodeId, Abilities>;

/// What the owner of a replica set needs. It also carries out the restores and followers.
pub fn of_owner(state: &State, set: &ReplicaSetId) -> Needs<Need> {
    let deployment = state.deployments.get(set.deployment());
    let key = deployment.and_then(|deployment| deployment.key.as_ref());
    let key = key.map(|key| Need::MasterKey(key.master.clone()));

    let restores = state
        .restores
        .iter()
        .filter(|(_, restore)| restore.replica_set == *set && restore.state == RestoreState::Running);
    Needs {
        essential: key.into_iter().chain([Need::Store, Need::Disk]).collect(),
        further: restores.map(|(id, _)| Need::Target(*id)).collect(),
    }
}

/// What the leader needs. It writes the catalog and the second copies, for which it opens the data key of every deployment.
/// Alert channels are not listed, since every daemon delivers what the leader cannot.
pub fn of_leader(state: &State) -> Needs<Need> {
    let keys = state
        .deployments
        .values()
        .filter_map(|deployment| deployment.key.as_ref());
    let keys = keys.map(|key| Need::MasterKey(key.master.clone()));
    let copies = state.copies.keys().cloned().map(Need::Copy);
    Needs {
        essential: BTreeSet::from([Need::Store, Need::Disk]),
        further: keys.chain(copies).collect(),
    }
}

/// The abilities that decide where work goes.
fn deciding(abilities: &Abilities) -> impl Iterator<Item = &Ability> {
    let deciding = abilities
        .iter()
        .filter(|(need, _)| !matches!(need, Need::Channel(_) | Need::KeySource(_)));
    deciding.map(|(_, ability)| ability)
}

/// Whether a daemon has trouble with something that any work needs.
pub fn has_trouble(abilities: &Abilities) -> bool {
    deciding(abilities).any(Ability::is_troubled)
}

/// Whether a daemon has lacked such a thing for a while.
pub fn lacks_something(abilities: &Abilities) -> bool {
    deciding(abilities).any(|ability| ability.inability().is_some())
}

/// Whether nothing speaks against giving a daemon any work. While all is well, no daemon has proofs.
pub fn seems_able(abilities: &Abilities) -> bool {
    let is_fine = |ability: &Ability| matches!(ability, Ability::Able | Ability::Unproven);
    abilities.contains_key(&Need::Store) && deciding(abilities).all(is_fine)
}

/// Whether a daemon has proved that it could do all work.
pub fn has_everything(abilities: &Abilities) -> bool {
    abilities.contains_key(&Need::Store) && deciding(abilities).all(|ability| *ability == Ability::Able)
}
