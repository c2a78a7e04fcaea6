//! Probes whether this daemon reaches the stores, the second copies and the master keys.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::{State, data_keys};
use headwater_model::{MasterKeyId, readable};
use headwater_store::backend::open::{Access, StoreUris, open};
use headwater_store::backend::probe;
use headwater_store::health::{StoreHealth, StoreProblem};
use headwater_store::objects::{Objects, StoreError};
use headwater_store::ownership;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use crate::context::NodeContext;
use crate::copies::CopyTarget;

/// How long a probe may take. Two that time out make a daemon unable, so its work still moves within a minute.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

const UNCLAIMED: &str = "it lacks the objects of this cluster here; check its address, and that it is mounted";

/// What a probe has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The work would have what it needs.
    Proved,
    /// Nothing has failed, but not everything was tried.
    Inconclusive,
    /// The work would fail, for this reason.
    Failed(String),
}

/// How much a probe of a store tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// It only reads, which a bucket bills at a twelfth of a write.
    Routine,
    /// It writes too. Otherwise work that no daemon may write would go from one to the next.
    Thorough,
}

/// Why this daemon's own requests to a store fail, if they do. A full store is full for all daemons.
pub fn failure_of_work(health: &StoreHealth) -> Option<String> {
    match health.problem()? {
        (_, StoreProblem::Full) => None,
        (_, StoreProblem::Silent(None)) => Some("it does not answer".to_owned()),
        (_, StoreProblem::Silent(Some(error)) | StoreProblem::NotDurable(error)) => Some(error),
    }
}

/// Probes the first store and the separate ones. They must not be monitored, or a probe would hide failures of the work.
pub async fn stores(ctx: &NodeContext, stores: &[Arc<dyn Objects>], effort: Effort) -> Finding {
    let probing = async {
        for objects in stores {
            if ownership::owner(objects.as_ref()).await?.is_none() {
                return Ok(Finding::Failed(UNCLAIMED.to_owned()));
            }
            if effort == Effort::Thorough {
                probe::try_writing(objects.as_ref()).await?;
            }
        }
        Ok(passed(effort))
    };
    unless_late(&ctx.store_health, probing).await
}

fn passed(effort: Effort) -> Finding {
    match effort {
        Effort::Routine => Finding::Inconclusive,
        Effort::Thorough => Finding::Proved,
    }
}

/// A probe may wait long behind the uploads of the work. That is no failure while the store answers those.
async fn unless_late(health: &StoreHealth, probing: impl Future<Output = Result<Finding, StoreError>>) -> Finding {
    let began = Instant::now();
    match timeout(PROBE_TIMEOUT, probing).await {
        Ok(Ok(finding)) => finding,
        Ok(Err(StoreError::Unavailable { detail, .. })) => Finding::Failed(detail),
        Ok(Err(error)) => Finding::Failed(error.to_string()),
        Err(_) => match failure_of_work(health) {
            Some(reason) => Finding::Failed(reason),
            None if health.has_answered_since(began) => Finding::Inconclusive,
            None => no_answer(),
        },
    }
}

/// The finding of a probe that has timed out.
pub fn no_answer() -> Finding {
    Finding::Failed(format!(
        "no answer within {}",
        readable::seconds(PROBE_TIMEOUT.as_secs())
    ))
}

/// Probes one second copy.
pub struct CopyProbe {
    target: CopyTarget,
    /// The connection of a daemon that has not opened the copy for work, which would test and tidy it.
    connection: OnceCell<Arc<dyn Objects>>,
}

impl CopyProbe {
    /// Connects at the first probe.
    pub fn new(target: CopyTarget) -> CopyProbe {
        CopyProbe {
            target,
            connection: OnceCell::new(),
        }
    }

    /// The settings of the copy.
    pub fn target(&self) -> &CopyTarget {
        &self.target
    }

    /// Runs a probe.
    pub async fn run(&self, ctx: &NodeContext, effort: Effort) -> Finding {
        let probing = async {
            let Some(objects) = self.open_if_claimed(ctx).await? else {
                // A new copy gets its claim from the first leader that reaches it.
                let state = ctx.control.state();
                let is_new = state
                    .copies
                    .get(&self.target.name)
                    .is_none_or(|copy| copy.sets.is_empty());
                return Ok(if is_new {
                    passed(effort)
                } else {
                    Finding::Failed(UNCLAIMED.to_owned())
                });
            };
            if effort == Effort::Thorough {
                probe::try_writing(objects.as_ref()).await?;
            }
            Ok(passed(effort))
        };
        unless_late(&self.target.health, probing).await
    }

    /// Nothing is written to a store without a claim, which may be a bare mount point.
    async fn open_if_claimed(&self, ctx: &NodeContext) -> Result<Option<Arc<dyn Objects>>, StoreError> {
        if let Some(objects) = self.target.store.get().or(self.connection.get()) {
            let owner = ownership::owner(objects.as_ref()).await?;
            return Ok(owner.map(|_| objects.clone()));
        }

        let uris = StoreUris::one(self.target.uri.clone());
        let read_only = open(&uris, Access::Read, &ctx.host).await?.objects;
        if ownership::owner(read_only.as_ref()).await?.is_none() {
            return Ok(None);
        }
        let objects = open(&uris, Access::Probe, &ctx.host).await?.objects;
        Ok(Some(self.connection.get_or_init(async || objects).await.clone()))
    }
}

/// Asks for a master key again, and opens every data key that it wraps.
pub async fn key_source(ctx: &NodeContext, master: &MasterKeyId) -> Finding {
    /// A command that prints a key may take 20 s.
    const PATIENCE: Duration = Duration::from_secs(25);

    let state = ctx.control.state();
    let own = data_keys::all(&state).filter(|(_, wrapped)| wrapped.master == *master);
    let own = Vec::from_iter(own.map(|(directory, wrapped)| (directory.clone(), wrapped.clone())));
    drop(state);

    match timeout(PATIENCE, ctx.tuning.keyring.prove(master, &own)).await {
        Ok(Ok(())) => Finding::Proved,
        Ok(Err(error)) => Finding::Failed(error.to_string()),
        Err(_) => Finding::Failed(format!("master key {master} does not arrive")),
    }
}

/// Opens every data key that this master key wraps. That asks for the master key once for each, and not again.
pub async fn master_key(ctx: &NodeContext, state: &State, master: &MasterKeyId) -> Finding {
    let keyring = &ctx.tuning.keyring;
    for (name, deployment) in &state.deployments {
        let wrapped = deployment.key.as_ref().filter(|wrapped| wrapped.master == *master);
        let Some((wrapped, directory)) = wrapped.zip(state.directory_of(name)) else {
            continue;
        };
        if keyring.has_opened(directory, wrapped) {
            continue;
        }

        match crate::encryption::open(ctx, directory, wrapped).await {
            Ok(_) => {}
            // The rest of this error names the deployment, which not every reader may know.
            Err(StoreError::Locked { detail, .. }) => return Finding::Failed(detail),
            Err(error) => return Finding::Failed(error.to_string()),
        }
    }
    Finding::Proved
}
