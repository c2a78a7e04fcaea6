//! Keeps a follower from writing to the source of a protected deployment.

use std::time::Duration;

use headwater_cluster::State;
use headwater_daemon_context::context::NodeContext;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_restore::load::{Server, Target};

use super::{Likeness, Sources};
use crate::FollowError;

/// How often a target is checked within a step. That costs one `hello`.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Why a target is written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Following,
    Promotion,
}

/// Checks one target.
pub(super) struct Guard {
    name: DeploymentName,
    target: Target,
    /// The circumstances in which the target was last found to be no source.
    cleared: Option<Circumstances>,
}

/// The agents are asked again when any of these changes. The driver reconnects without telling anyone, but a restart or an
/// election raises the term.
#[derive(PartialEq)]
struct Circumstances {
    address: String,
    members: Vec<String>,
    term: Option<i64>,
    /// The sources that have one of those members, or whose members are unknown.
    alike: Vec<ReplicaSetId>,
}

impl Circumstances {
    fn of(state: &State, server: &Server) -> Circumstances {
        let alike = state.replica_sets.iter().filter(|(_, source)| {
            source.members.is_empty() || source.members.iter().any(|member| server.members.contains(member))
        });
        Circumstances {
            address: server.address.clone(),
            members: server.members.clone(),
            term: server.terms.map(|(_, newest)| newest),
            alike: alike.map(|(set, _)| set.clone()).collect(),
        }
    }
}

impl Guard {
    /// Fails within seconds if the target does not answer. A connection for writing would wait for it.
    pub async fn connect(ctx: &NodeContext, name: &DeploymentName, uri: &str) -> Result<Guard, FollowError> {
        // The name of a server may not resolve for a while.
        let target = Target::connect_to_inspect(name, uri).await;
        let target = target
            .map_err(|error| FollowError::Interrupted(error.to_string()))?
            .on(&ctx.host);
        target.server().await?;

        Ok(Guard {
            name: name.clone(),
            target,
            cleared: None,
        })
    }

    /// Fails if the target is a source, or may be one. Agents are asked only if anything has changed since they cleared it.
    pub async fn check(
        &mut self,
        ctx: &NodeContext,
        sources: &dyn Sources,
        purpose: Purpose,
    ) -> Result<(), FollowError> {
        let server = self.target.server().await?;
        let circumstances = Some(Circumstances::of(&ctx.control.state(), &server));

        if circumstances != self.cleared {
            let likeness = sources.compare(&self.target, &server, &self.name).await;
            require_no_source(&likeness, &self.name, purpose)?;
            self.cleared = circumstances;
        }
        Ok(())
    }

    /// Returns once the target has turned out to be a source. A load can take hours, and outlasts reconnections.
    pub async fn until_source(&mut self, ctx: &NodeContext, sources: &dyn Sources) -> FollowError {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(error @ FollowError::Rejected(_)) = self.check(ctx, sources, Purpose::Following).await {
                return error;
            }
        }
    }
}

fn require_no_source(likeness: &Likeness, followed: &DeploymentName, purpose: Purpose) -> Result<(), FollowError> {
    if let Some(name) = &likeness.source_of {
        return Err(FollowError::Rejected(format!(
            "the target is the source of {name}, and a follower drops collections without asking; choose a server that no \
             deployment backs up, or point {name} elsewhere until the promotion is over"
        )));
    }

    // A promotion must work when the source and its agent are lost. The mark then proves that the server is the target.
    let is_excused = |name: &DeploymentName| purpose == Purpose::Promotion && name == followed;
    match likeness.undecided.iter().find(|name| !is_excused(name)) {
        Some(name) => Err(FollowError::Interrupted(format!(
            "the target may be the source of {name}: it has the same names, and no agent can tell; start an agent of {name}, \
             or choose another target"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_promotion_passes_a_doubt_and_only_about_its_own_source() {
        let name = |text: &&str| DeploymentName::new(text).unwrap();
        let passes = |source_of: Option<&str>, undecided: &[&str]| {
            let likeness = Likeness {
                source_of: source_of.as_ref().map(name),
                undecided: undecided.iter().map(name).collect(),
            };
            [Purpose::Following, Purpose::Promotion]
                .map(|purpose| require_no_source(&likeness, &name(&"shop"), purpose).is_ok())
        };

        assert_eq!(passes(None, &[]), [true, true]);
        assert_eq!(passes(None, &["shop"]), [false, true]);
        assert_eq!(passes(None, &["shop", "blog"]), [false, false]);
        assert_eq!(passes(Some("shop"), &[]), [false, false]);
        assert_eq!(passes(Some("blog"), &[]), [false, false]);
    }
}
