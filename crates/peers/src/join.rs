//! How a process becomes a node of a cluster. A node that has an identity on its disk keeps it. With an empty disk a
//! process either begins a cluster, or joins one and gets its number from it. It refuses to start with a store that
//! belongs to another cluster.
//!
//! The node that begins a cluster (the founder) claims the empty stores, and does so only once: its disk records when all of them
//! are claimed. A store that is empty after that is not mounted or is the wrong one; if it were claimed again, what was written
//! to the right one would be lost. A store that lacks only the claim belongs to the cluster if the catalogs in it say so.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::{Addresses, Identity, IdentityError, NodeId, Program};
use headwater_host::{Host, Kv, Transport};
use headwater_store::objects::{Objects, StoreError};
use headwater_store::ownership::ClusterTraces;
use headwater_store::{ownership, release};

use crate::rpc;

/// The number of a node that begins a cluster.
pub const FIRST: NodeId = NodeId(1);
/// The pause before a node asks again: to be admitted, or whether the store answers.
const JOIN_PAUSE: Duration = Duration::from_secs(1);
/// How often a node asks in vain before its log says what to do. An election is over by then.
const ROUNDS_BEFORE_ADVICE: usize = 5;

/// What a process is given to become a node.
pub struct JoinOptions {
    /// The address at which other nodes reach this one.
    pub address: String,
    /// Nodes to ask for admission, by the numbers under which `addresses` knows them; empty for the node that begins a cluster.
    pub ask: Vec<NodeId>,
    /// The version of the program and the feature level that this node reports.
    pub program: Program,
}

/// The identity of this node.
pub struct NodeIdentity {
    /// The identity as it is stored on the disk.
    pub identity: Identity,
    /// The number in that identity.
    pub node: NodeId,
    /// The first members, if this node began its cluster; empty if it joined one.
    pub voters: BTreeMap<NodeId, String>,
}

/// Why a process cannot become a node. No variant has a `source`, because its text is already part of the message and
/// would be shown twice.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// This node's own disk failed.
    #[error("cannot open the control state: {0}")]
    Disk(IdentityError),
    /// The backing store failed, or belongs to another cluster.
    #[error("cannot use the store: {0}")]
    Store(StoreError),
    /// A store besides the blockstore failed: that of oplog or sync slices.
    #[error("cannot use the store of oplog or sync slices: {0}")]
    SeparateStore(StoreError),
}

impl From<IdentityError> for JoinError {
    fn from(error: IdentityError) -> Self {
        JoinError::Disk(error)
    }
}

impl From<StoreError> for JoinError {
    fn from(error: StoreError) -> Self {
        JoinError::Store(error)
    }
}

/// Finds out which node this is, or makes it one. A joining node asks until it is admitted, and a new node waits until
/// the store answers.
pub async fn join(
    host: &Host,
    kv: &Arc<dyn Kv>,
    objects: &dyn Objects,
    options: &JoinOptions,
    transport: &dyn Transport,
    addresses: &Addresses,
) -> Result<NodeIdentity, JoinError> {
    let mut identity = match Identity::load(kv)? {
        Some(known) => known,
        None => Identity {
            cluster: String::new(),
            node: None,
            token: host.entropy.number().max(1),
            founder: options.ask.is_empty(),
        },
    };
    reject_newer(objects, options.program).await?;

    let node = match identity.node {
        Some(node) => {
            let had_stores = identity.had_stores(kv)?;
            if identity.founder && !had_stores {
                tracing::trace!(target: "mark", "join: the founder had not claimed its store");
                // The store may not be claimed yet, and only the founder claims it.
                wait_for_owner(objects).await?;
            }
            match claim_for(objects, &identity, had_stores, ownership::lost_claim_error).await {
                // This node had a vote before, and keeps voting while the store does not answer.
                Err(error @ StoreError::Unavailable { .. }) if had_stores || !identity.founder => {
                    tracing::warn!("the claim in the store could not be checked yet: {error}")
                }
                claimed => claimed?,
            }
            node
        }
        None => {
            if identity.founder {
                require_free(objects).await?;
            }

            // The token is durable before it is used, so that a request repeated after a crash gets the same node number.
            identity.save(kv).await?;
            let node = if identity.founder {
                identity.cluster = format!("{:016x}", host.entropy.number());
                FIRST
            } else {
                let joined = wait_for_admission(options, identity.token, transport, addresses, objects).await;
                addresses.know(joined.nodes.into_iter().map(|(id, address)| (id.0, address)));
                identity.cluster = joined.cluster;
                joined.node
            };

            identity.node = Some(node);
            identity.save(kv).await?;
            tracing::info!(%node, cluster = identity.cluster, "this node was given its number");

            wait_for_owner(objects).await?;
            claim_for(objects, &identity, false, ownership::lost_claim_error).await?;
            node
        }
    };

    let voters = if identity.founder {
        BTreeMap::from([(FIRST, options.address.clone())])
    } else {
        BTreeMap::new()
    };
    Ok(NodeIdentity { identity, node, voters })
}

/// Ensures that the stores besides the blockstore belong to this cluster too, and records on the disk when all of them
/// do. This is the last step of beginning a cluster: a process that ends before it claims the rest at its next start.
pub async fn claim_separate_stores(
    kv: &Arc<dyn Kv>,
    objects: &dyn Objects,
    separate_stores: impl IntoIterator<Item = &Arc<dyn Objects>>,
    identity: &Identity,
) -> Result<(), JoinError> {
    let had_stores = identity.had_stores(kv)?;
    for store in separate_stores {
        let claimed = claim_for(
            store.as_ref(),
            identity,
            had_stores,
            ownership::lost_separate_claim_error,
        )
        .await;
        claimed.map_err(JoinError::SeparateStore)?;
    }

    if had_stores || !identity.founder {
        return Ok(());
    }
    match ownership::owner(objects).await {
        Ok(Some(owner)) if owner == identity.cluster => Ok(identity.record_stores(kv).await?),
        // The store did not answer, so its claim is unknown; the next start checks it.
        _ => Ok(()),
    }
}

/// Rejects a store that needs a newer program, before anything is written to it. A store that does not answer is let
/// through: it was checked when this node joined, and a program rejects control data that it cannot read.
async fn reject_newer(objects: &dyn Objects, program: Program) -> Result<(), StoreError> {
    match release::check(objects, program.level.0, &program.version.to_string()).await {
        Err(StoreError::Unavailable { .. }) => Ok(()),
        checked => checked,
    }
}

/// Ensures that the store belongs to this cluster. The founder claims it once; every other node must find it claimed.
async fn claim_for(
    objects: &dyn Objects,
    identity: &Identity,
    had_stores: bool,
    lost_claim_error: fn() -> StoreError,
) -> Result<(), StoreError> {
    match ownership::owner(objects).await? {
        None if identity.founder && !had_stores => ownership::write_owner(objects, &identity.cluster).await,
        None => match ownership::reclaim(objects, &identity.cluster).await? {
            ClusterTraces::Of(owner) if owner == identity.cluster => Ok(()),
            ClusterTraces::Of(owner) => Err(ownership::other_owner_error(&owner)),
            ClusterTraces::Unknown => Err(lost_claim_error()),
            ClusterTraces::None if identity.founder => Err(ownership::emptied_store_error(&identity.cluster)),
            ClusterTraces::None => Err(ownership::unclaimed_store_error(&identity.cluster)),
        },
        Some(owner) if owner == identity.cluster => Ok(()),
        Some(owner) => Err(ownership::other_owner_error(&owner)),
    }
}

/// Rejects a store in which no cluster can begin, as soon as it answers: one that belongs to another cluster, even if
/// only its catalogs say so.
async fn require_free(objects: &dyn Objects) -> Result<(), StoreError> {
    if let Some(owner) = wait_for_owner(objects).await? {
        return Err(ownership::taken_store_error(&owner));
    }

    loop {
        match ownership::traces(objects).await {
            Ok(ClusterTraces::Of(owner)) => return Err(ownership::abandoned_store_error(&owner)),
            Ok(ClusterTraces::None | ClusterTraces::Unknown) => return Ok(()),
            Err(error @ StoreError::Unavailable { .. }) => tracing::warn!("the store does not answer yet: {error}"),
            Err(error) => return Err(error),
        }
        tokio::time::sleep(JOIN_PAUSE).await;
    }
}

/// Waits until the store answers, and returns the cluster that owns it.
async fn wait_for_owner(objects: &dyn Objects) -> Result<Option<String>, StoreError> {
    loop {
        match ownership::owner(objects).await {
            Err(error @ StoreError::Unavailable { .. }) => tracing::warn!("the store does not answer yet: {error}"),
            result => return result,
        }
        tokio::time::sleep(JOIN_PAUSE).await;
    }
}

async fn wait_for_admission(
    options: &JoinOptions,
    token: u64,
    transport: &dyn Transport,
    addresses: &Addresses,
    objects: &dyn Objects,
) -> rpc::JoinReply {
    loop {
        for _ in 0..ROUNDS_BEFORE_ADVICE {
            for peer in &options.ask {
                let error = match rpc::join(transport, *peer, token, &options.address, options.program).await {
                    Ok(joined) => return joined,
                    Err(error) => error,
                };
                // The number only stands for an address of `--join`.
                let address = addresses.of(peer.0).unwrap_or_default();
                tracing::warn!(
                    "cannot join yet: {}",
                    error.message.replace(&peer.to_string(), &address)
                );
            }
            tokio::time::sleep(JOIN_PAUSE).await;
        }

        // A store that does not answer must not delay the next round.
        match tokio::time::timeout(2 * JOIN_PAUSE, ownership::owner(objects)).await {
            Ok(Ok(Some(owner))) => tracing::warn!(
                "the store belongs to cluster {owner}, which has not admitted this daemon. Start its daemons, and check --join. \
                 If most of them have lost their directories, stop this daemon, and run `headwater cluster recover \
                 --store URI --dir DIR` with its store and its directory"
            ),
            Ok(Ok(None)) => tracing::warn!("the store belongs to no cluster: start the first daemon, or check --store"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
