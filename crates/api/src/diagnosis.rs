//! Tests a whole installation, and collects reports for support. Every node tests its own machine and its links to the
//! others, and an agent logs in at each source again, so that faults show which open connections and caches still hide.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use headwater_cluster::trash::Deletions;
use headwater_cluster::{Deployment, NodeId};
use headwater_model::limits::{CLOCK_SKEW_WARNING_S, DOCTOR_NODE_S};
use headwater_model::{BackupState, DeploymentName, readable, redact};
use headwater_node::context::NodeContext;
use headwater_peers::rpc;
use headwater_peers::rpc::PeerRequest;
use headwater_peers::shared_settings::SharedSettings;
use headwater_protocol::admin::{ClusterView, DeploymentView};
use headwater_protocol::agent::{SourceTried, StreamProblem};
use headwater_protocol::diagnosis::{Diagnosis, NodeReport};
use headwater_protocol::error::RequestError;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::deployments::Deployments;
use crate::metrics::MetricsPage;
use crate::router::{Router, SHORT};

const PATIENCE: Duration = Duration::from_secs(DOCTOR_NODE_S);

/// Tests the installation.
pub struct Doctor {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) metrics: Arc<MetricsPage>,
    pub(crate) deployments: Arc<Deployments>,
    pub(crate) cluster: Arc<Cluster>,
}

impl Doctor {
    /// Tests every node and every deployment.
    pub async fn diagnose(&self) -> Vec<Diagnosis> {
        let state = self.ctx.control.state();
        let nodes = state.nodes.keys().map(|id| async move {
            let answer = self.router.call_node(*id, PeerRequest::Diagnose, PATIENCE).await;
            answer.unwrap_or_else(|refusal| {
                let help = format!("start or upgrade it; if it is gone, run `headwater cluster remove {id}`");
                vec![Diagnosis::new("service", format!("node {id}"), refusal.message).failed(help)]
            })
        });
        let deployments = state
            .deployments
            .iter()
            .map(|(name, known)| self.diagnose_deployment(name, known));
        let (nodes, deployments) = futures::future::join(join_all(nodes), join_all(deployments)).await;
        let mut found = vec![of_cluster(&self.cluster.cluster()), of_trash(&state.deletions)];
        found.extend(nodes.into_iter().chain(deployments).flatten());
        found.extend(self.diagnose_settings().await);
        if state.deployments.is_empty() {
            let nothing = Diagnosis::new("backup", "cluster", "no deployment is backed up");
            found.push(nothing.warning("run `headwater deployment add NAME --uri …`"));
        }
        for (id, alert) in state.alerts.iter().filter(|(_, alert)| alert.ended_ms.is_none()) {
            found.push(
                Diagnosis::new("alert", "cluster", format!("{id}: {}", alert.text))
                    .warning("see `headwater alerts list`"),
            );
        }
        found
    }

    /// Compares the settings of the daemons that answer.
    async fn diagnose_settings(&self) -> Vec<Diagnosis> {
        let others = SharedSettings::of_others(&self.ctx).await.into_iter();
        let mut all = BTreeMap::from_iter(others.filter_map(|(node, settings)| Some((node, settings?))));
        all.insert(self.ctx.node, SharedSettings::of(&self.ctx.tuning));
        let found = |text: String| Diagnosis::new("settings", "cluster", text);
        let help = "give every daemon the same value, or a failover changes it";
        match SharedSettings::differences(&all) {
            none if none.is_empty() && all.len() > 1 => vec![found(format!("{} daemons agree", all.len()))],
            differences => differences.into_iter().map(|text| found(text).warning(help)).collect(),
        }
    }

    /// The report of every node.
    pub async fn reports(&self) -> Vec<NodeReport> {
        let state = self.ctx.control.state();
        let nodes = state.nodes.keys().map(|id| async move {
            let answer = self.router.call_node(*id, PeerRequest::Report, PATIENCE).await;
            answer.unwrap_or_else(|refusal| NodeReport {
                node: id.0,
                error: Some(refusal.message),
                ..NodeReport::default()
            })
        });
        join_all(nodes).await
    }

    pub(crate) async fn report_here(&self) -> NodeReport {
        let machine = self.ctx.tuning.machine.as_ref();
        NodeReport {
            node: self.ctx.node.0,
            metrics: self.metrics.metrics().await.lines().map(str::to_owned).collect(),
            ..machine.map(|machine| machine.report()).unwrap_or_default()
        }
    }

    pub(crate) async fn diagnose_here(&self) -> Vec<Diagnosis> {
        let state = self.ctx.control.state();
        let subject = format!("node {}", self.ctx.node);
        let mut links = Vec::new();
        for (id, peer) in &state.nodes {
            if *id != self.ctx.node {
                links.push(self.diagnose_link(&subject, *id, &peer.address));
            }
        }
        let mut found = join_all(links).await.concat();
        if let Some(machine) = &self.ctx.tuning.machine {
            let listed = state
                .deployments
                .iter()
                .filter_map(|(name, known)| Some((state.directory_of(name)?.clone(), known.key.clone()?)));
            let trashed = state
                .trash
                .values()
                .filter_map(|entry| Some((entry.directory.clone(), entry.item.key()?.clone())));
            let data_keys: Vec<_> = listed.chain(trashed).collect();
            found.extend(machine.diagnose(&subject, &data_keys).await);
        }
        found
    }

    async fn diagnose_link(&self, subject: &str, peer: NodeId, address: &str) -> Vec<Diagnosis> {
        let transport = self.ctx.control.transport();
        let (began, sent_ms) = (Instant::now(), self.ctx.now_ms());
        match rpc::ask::<i64>(transport.as_ref(), peer, &PeerRequest::Clock, &[], SHORT).await {
            Ok(peer_ms) => {
                let text = format!("node {peer} at {address} answers in {} ms", began.elapsed().as_millis());
                let ahead_ms = peer_ms.saturating_sub(sent_ms.midpoint(self.ctx.now_ms()));
                vec![
                    Diagnosis::new("link", subject, text),
                    of_clock(subject, &format!("node {peer}"), ahead_ms / 1000),
                ]
            }
            Err(refusal) => {
                let help = format!("check that node {peer} runs this version, and that no firewall blocks {address}");
                vec![Diagnosis::new("link", subject, refusal.message).failed(help)]
            }
        }
    }

    async fn diagnose_deployment(&self, name: &DeploymentName, known: &Deployment) -> Vec<Diagnosis> {
        if redact::is_withheld(&known.uri) {
            let lost = Diagnosis::new("source", name, "the password of the source was not recovered");
            return vec![lost.failed(format!("run `headwater deployment add {name} --uri …`"))];
        }
        let untested = |test, refusal: RequestError| {
            Diagnosis::new(test, name, refusal.message).failed("see `headwater cluster status`")
        };
        let tried: Result<Option<SourceTried>, RequestError> =
            match self.deployments.trial(name, known, &known.uri).await {
                Ok((order, _)) => self.router.call_leader(PeerRequest::TrySource(order), PATIENCE).await,
                Err(refusal) => Err(refusal),
            };
        let location = match &tried {
            Ok(Some(tried)) => self.diagnose_location(name, tried).await,
            _ => None,
        };

        let mut found = vec![tried.map_or_else(|refusal| untested("source", refusal), |tried| of_source(name, tried))];
        found.extend(location);
        match self.deployments.deployment(name).await {
            Ok(view) => found.extend(of_backup(&view)),
            Err(refusal) => found.push(untested("backup", refusal)),
        }
        found
    }

    /// The warning for a source that shares its machine with its backups.
    async fn diagnose_location(&self, name: &DeploymentName, tried: &SourceTried) -> Option<Diagnosis> {
        let machine = self.ctx.tuning.machine.as_ref()?;
        let store = machine.store_beside(tried.machines.clone()).await?;
        let text =
            format!("{store} is on the source's own machine, so one failure can destroy the database and its backup");
        let help = "add a second copy elsewhere in `store.copies`, or move the store: see `headwater store --help`";
        Some(Diagnosis::new("store", name, text).warning(help))
    }
}

fn of_cluster(view: &ClusterView) -> Diagnosis {
    let found = |text: String| Diagnosis::new("cluster", "cluster", text);
    let voters = view.nodes.iter().filter(|node| node.voter);
    let (all, answering) = (voters.clone().count(), voters.filter(|node| node.answers).count());
    let counted = format!("{answering} of {all} voting nodes answer");
    match (view.leader.filter(|_| answering * 2 > all), &view.upgrade) {
        (None, _) => found(format!("{counted}, and there is no leader")).failed("start a majority of the daemons"),
        _ if answering < all => found(counted).warning("start the other daemons"),
        (_, Some(upgrade)) => found(format!("the upgrade to {} is not complete", upgrade.version))
            .warning("`headwater cluster status` shows what it waits for"),
        _ if all == 2 => found("a cluster of two nodes stops if either fails".to_owned()).warning("add a third daemon"),
        (Some(leader), None) => found(format!("{counted}, and node {leader} is the leader")),
    }
}

fn of_trash(deletions: &Deletions) -> Diagnosis {
    let found = |text: &str| Diagnosis::new("trash", "cluster", text);
    match (deletions.delay_s, deletions.lowering) {
        (None, _) => found("one API key can delete all backups at once")
            .warning("set `store.deletionDelay: 7d` for every daemon"),
        (_, Some((seconds, _))) => found(&format!(
            "the deletion delay will drop to {}",
            readable::seconds(seconds)
        ))
        .warning("if that is not intended, correct `store.deletionDelay` for every daemon"),
        (Some(0), None) => found("deletions are immediately permanent, as set in `store.deletionDelay`"),
        (Some(seconds), None) => found(&format!("deletions can be reverted for {}", readable::seconds(seconds))),
    }
}

fn of_clock(subject: &str, other: &str, ahead_s: i64) -> Diagnosis {
    let skew_s = ahead_s.unsigned_abs();
    if skew_s < CLOCK_SKEW_WARNING_S {
        return Diagnosis::new("clock", subject, format!("the clock of {other} is in sync"));
    }
    let direction = if ahead_s > 0 { "ahead" } else { "behind" };
    Diagnosis::new(
        "clock",
        subject,
        format!("the clock of {other} is {skew_s} s {direction}"),
    )
    .warning("run `timedatectl set-ntp true` on both machines")
}

fn of_source(name: &DeploymentName, tried: Option<SourceTried>) -> Diagnosis {
    let found = |text: &str| Diagnosis::new("source", name, text);
    match tried.map(|tried| tried.fault) {
        None => found("no agent answered")
            .failed("start `headwater agent --key-file AGENT_KEY_FILE`, with a key for this deployment"),
        Some(None) => found("an agent opened a new connection, and has permission to read the source"),
        Some(Some(StreamProblem::Refused { detail, cure })) => found(&detail).failed(cure),
        Some(Some(StreamProblem::OplogLost { detail })) => found(&detail)
            .failed("a new initial sync is needed; enlarge the oplog of the source to prevent the next one"),
        Some(Some(StreamProblem::Unreachable { detail })) => found(&detail).failed(format!(
            "start the source, or correct its address with `headwater deployment update {name} --uri …`"
        )),
    }
}

fn of_backup(view: &DeploymentView) -> Vec<Diagnosis> {
    let troubles = view.backup.iter().flat_map(|health| &health.troubles);
    let mut found: Vec<_> = troubles
        .map(|trouble| {
            let found = Diagnosis::new("backup", &view.name, &trouble.reason);
            match trouble.state {
                BackupState::Copying => found.warning("wait; `headwater status` shows the progress"),
                _ => found.failed("see `headwater status`"),
            }
        })
        .collect();
    if view
        .backup
        .as_ref()
        .is_some_and(|health| health.state == BackupState::Protected)
    {
        found.push(Diagnosis::new("backup", &view.name, "the deployment is protected"));
    }
    let warned = view
        .warnings
        .iter()
        .map(|text| Diagnosis::new("backup", &view.name, text));
    found.extend(warned.map(|found| found.warning(format!("see `headwater deployment show {}`", view.name))));
    for set in &view.replica_sets {
        let Some(clocks) = &set.clocks else { continue };
        let subject = set.name.to_string();
        found.push(of_clock(&subject, "the agent", clocks.agent_ahead_seconds));
        found.extend(
            clocks
                .source_ahead_seconds
                .map(|ahead_s| of_clock(&subject, "the source", ahead_s)),
        );
    }
    found
}
