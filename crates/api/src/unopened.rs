//! Why agents cannot open streams. Only the leader knows that, and each problem belongs to one replica set or to its deployment.

use std::collections::BTreeMap;

use headwater_backup::replica_set::health;
use headwater_cluster::State;
use headwater_cluster::alerts::Problem;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_peers::agents::AgentProblem;
use headwater_peers::rpc::AgentProblemView;

/// The problems of the deployments that the leader can judge.
pub(crate) type AgentProblems = BTreeMap<DeploymentName, Vec<AgentProblem>>;

/// The same, as the leader sends them.
pub(crate) type AgentProblemViews = Vec<(DeploymentName, Vec<AgentProblemView>)>;

pub(crate) fn views(problems: AgentProblems, now_ms: i64) -> AgentProblemViews {
    let view = |AgentProblem { member, problem }| AgentProblemView {
        member,
        problem: health::view(problem, now_ms),
    };
    let all = problems.into_iter();
    all.map(|(name, found)| (name, found.into_iter().map(view).collect()))
        .collect()
}

pub(crate) fn problems(views: AgentProblemViews, now_ms: i64) -> AgentProblems {
    let problem = |AgentProblemView { member, problem }| AgentProblem {
        member,
        problem: health::problem(&problem, now_ms),
    };
    let all = views.into_iter();
    all.map(|(name, found)| (name, found.into_iter().map(problem).collect()))
        .collect()
}

/// The problems by what they concern.
#[derive(Default)]
pub(crate) struct Unopened {
    pub of_sets: BTreeMap<ReplicaSetId, Vec<Problem>>,
    /// Those of a mongos or a replica set that was never reached. Every deployment that the leader can judge is listed.
    pub of_deployments: BTreeMap<DeploymentName, Vec<Problem>>,
}

impl Unopened {
    pub fn sort(state: &State, problems: AgentProblems) -> Unopened {
        let mut sorted = Unopened::default();
        for (name, found) in problems {
            let is_sharded = state
                .deployments
                .get(&name)
                .is_some_and(|known| known.sharding.is_some());
            let of_deployment = sorted.of_deployments.entry(name.clone()).or_default();

            for AgentProblem { member, problem } in found {
                let concerns = |set: &&ReplicaSetId| member.as_ref().map_or(!is_sharded, |member| set.set() == member);
                match state.sets_of(&name).find(concerns) {
                    Some(set) => sorted.of_sets.entry(set.clone()).or_default().push(problem),
                    None => of_deployment.push(problem),
                }
            }
        }
        sorted
    }
}
