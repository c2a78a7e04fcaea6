//! The actor that checks whether this daemon may still use its store.
//!
//! The *claim* is the object in a store that names the cluster which owns it.
//!
//! If the store was recovered for another cluster, this cluster is over, and its daemons end. If the claim is gone, it is
//! written again, provided that the catalogs prove that the store belongs to this cluster.

use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context};
use headwater_cluster::alerts::Problem;
use headwater_cluster::integrity::CheckKind;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::ask_checks;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_daemon_context::{history, store_problems};
use headwater_host::ExitReason;
use headwater_store::health::StoreProblem;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::ownership::{self, ClusterTraces};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::tree::{ActorSlot, Role, Runner, Supervised};

/// How often the claim of the blockstore is checked: one request, and a daemon whose store was moved ends within seconds.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The same for the other stores. Rules that delete old objects run once a day, so ten minutes are soon enough.
const RENEW_EVERY: Duration = Duration::from_secs(600);
/// How long a daemon goes on after a failed fsync: long enough to open the alert and to send it. Then it ends, since only
/// another process can write to that store again.
const EXIT_AFTER: Duration = Duration::from_secs(30);

/// The problems of the store, as this node sees them. They affect every backup here.
pub struct StoreStatus {
    ctx: NodeContext,
    /// Since when the store has neither this cluster's claim nor its catalogs.
    emptied: watch::Sender<Option<Instant>>,
}

impl StoreStatus {
    pub(super) fn new(ctx: NodeContext) -> StoreStatus {
        StoreStatus {
            ctx,
            emptied: watch::Sender::default(),
        }
    }

    /// Whether the store has lost the objects of this cluster.
    pub fn is_emptied(&self) -> bool {
        self.emptied.borrow().is_some()
    }

    /// The conditions that the store causes.
    pub fn problems(&self) -> Vec<Problem> {
        store_problems::problems(&self.ctx, *self.emptied.borrow())
    }
}

pub(crate) struct StoreGuard {
    status: Arc<StoreStatus>,
    /// The stores besides the blockstore. Each has a claim of its own.
    separate_stores: Vec<Arc<dyn Objects>>,
    claims_renewed_at: Instant,
}

impl Supervised for StoreGuard {
    const NAME: &'static str = "store guard";
    const ROLE: Role = Role::Background;
    const FIRST_STEP_AFTER: Duration = CHECK_EVERY;
    type Args = (Arc<StoreStatus>, Vec<Arc<dyn Objects>>);
    type Shared = ();

    async fn build((status, separate_stores): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let claims_renewed_at = Instant::now();
        Ok(StoreGuard {
            status,
            separate_stores,
            claims_renewed_at,
        })
    }

    fn started(&self, (): &mut (), ctx: &mut Context<Runner<Self>>) {
        let node = self.status.ctx.clone();
        // This needs a timer of its own, since a step may wait for the failed store for ever.
        ctx.run_interval(CHECK_EVERY, move |_, _| {
            if let Some((span, StoreProblem::NotDurable(error))) = node.store_health.problem()
                && span >= EXIT_AFTER
            {
                let text = format!("an fsync of the store failed ({error}); check its disk, and restart this daemon");
                node.host.exit.exit(ExitReason::Storage(text));
            }
        });
    }
}

impl StoreGuard {
    async fn check(&self, cluster: &str) -> Result<(), StoreError> {
        let StoreStatus { ctx, emptied } = &*self.status;
        match ownership::owner(ctx.objects.as_ref()).await? {
            Some(owner) if owner == cluster => {
                emptied.send_replace(None);
                // `agrees` remembers its result. It runs once in advance, so that a failover to this daemon need not wait for it.
                if ctx.history_checked.lock().is_none() {
                    history::agrees(ctx, history::RECENT).await?;
                }
            }
            Some(owner) => {
                // After a move to another store, the claim has this cluster's name followed by a note about the move.
                let has_moved = ownership::cluster_of(&owner) == cluster;
                let text = if has_moved {
                    format!("the store is no longer in use: cluster {owner}. Start this daemon with the other store")
                } else {
                    format!(
                        "the store was recovered for another cluster, {owner}: cluster {cluster} has ended, and this \
                     daemon stops"
                    )
                };
                ctx.host.exit.exit(ExitReason::Fenced(text));
            }
            None => self.reclaim(cluster).await?,
        }
        Ok(())
    }

    /// Writes a lost claim again, if the store still shows that it belongs to this cluster.
    async fn reclaim(&self, cluster: &str) -> Result<(), StoreError> {
        let StoreStatus { ctx, emptied } = &*self.status;
        match ownership::reclaim(ctx.objects.as_ref(), cluster).await? {
            ClusterTraces::Of(owner) if owner == cluster => {
                emptied.send_replace(None);
                // Whatever has deleted the claim, which is the oldest object, may have deleted the oldest packs too.
                ask_checks(ctx, CheckKind::Structure).await;
            }
            _ if self.status.is_emptied() => {}
            _ => {
                tracing::error!(
                    "the store no longer records that it belongs to this cluster: check that it is mounted, and \
                     that no other program deletes objects there. A daemon that is started now rejects it"
                );
                emptied.send_replace(Some(Instant::now()));
            }
        }
        Ok(())
    }

    /// Renews the claims of the separate stores. A bucket's rule that deletes old objects would delete the claim first, and a
    /// daemon that starts then would reject the store.
    async fn renew(&mut self, cluster: &str) {
        self.claims_renewed_at = Instant::now();
        for store in &self.separate_stores {
            if let Err(error) = ownership::renew_separate_claim(store.as_ref(), cluster).await {
                tracing::debug!(%error, "the claim on a store could not be renewed");
            }
        }
    }
}

impl Work for StoreGuard {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let cluster = self.status.ctx.control.state().cluster.clone();
        if cluster.is_empty() {
            return Ok(NextStep::After(CHECK_EVERY));
        }

        if self.claims_renewed_at.elapsed() >= RENEW_EVERY {
            self.renew(&cluster).await;
        }

        // A store that does not answer proves nothing, so the daemon goes on.
        Ok(match self.check(&cluster).await {
            Ok(()) => NextStep::After(CHECK_EVERY),
            Err(error) => NextStep::Retry(
                CHECK_EVERY,
                format!("cannot check which cluster owns the store: {error}"),
            ),
        })
    }
}
