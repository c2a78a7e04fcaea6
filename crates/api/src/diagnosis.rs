//! Tests a whole installation, and collects reports for support. Every node tests its own machine and its links to the
//! others, and an agent logs in at each source again. That reveals problems which open connections and caches would hide.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use headwater_cluster::trash::Deletions;
use headwater_cluster::{Deployment, NodeId, State};
use headwater_daemon_context::context::NodeContext;
use headwater_model::limits::CLOCK_SKEW_WARNING_S;
use headwater_model::retention::Floor;
use headwater_model::{BackupState, DeploymentName, readable, redact};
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
use crate::kit_watch::Asker;
use crate::metrics::MetricsPage;
use crate::router::{Router, SHORT};

/// Seconds that `doctor` waits for a node, which tests its links first and then its stores and master keys.
const DOCTOR_NODE_S: u64 = 50;

/// How long to wait for the tests of one node, or of one source.
const TEST_TIMEOUT: Duration = Duration::from_secs(DOCTOR_NODE_S);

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
            let answer = self.router.call_node(*id, PeerRequest::Diagnose, TEST_TIMEOUT).await;
            answer.unwrap_or_else(|error| {
                let help = format!("start or upgrade it; if it is gone, run `headwater cluster remove {id}`");
                vec![Diagnosis::new("service", format!("node {id}"), error.message).failed(help)]
            })
        });
        let deployments = state
            .deployments
            .iter()
            .map(|(name, deployment)| self.diagnose_deployment(name, deployment));
        let (nodes, deployments) = futures::future::join(join_all(nodes), join_all(deployments)).await;

        self.router.await_election().await;
        let mut findings = vec![
            diagnose_cluster(&self.cluster.cluster()),
            diagnose_trash(&state.deletions),
        ];
        findings.extend(diagnose_floor(&state, &self.ctx.tuning.floor));
        findings.extend(nodes.into_iter().chain(deployments).flatten());
        findings.extend(self.diagnose_settings().await);
        findings.extend(self.diagnose_kit(&state).await);
        findings.extend(diagnose_rotations(&state));
        if state.deployments.is_empty() {
            let nothing = Diagnosis::new("backup", "cluster", "no deployment is backed up");
            findings.push(nothing.warning("run `headwater deployment add NAME --uri …`"));
        }
        for (id, alert) in state.alerts.iter().filter(|(_, alert)| alert.ended_ms.is_none()) {
            findings.push(
                Diagnosis::new("alert", "cluster", format!("{id}: {}", alert.text))
                    .warning("see `headwater alerts list`"),
            );
        }
        findings
    }

    /// An outdated kit has an alert instead. An unrecorded one is no warning, since releases before 0.6.0 recorded none.
    async fn diagnose_kit(&self, state: &State) -> Option<Diagnosis> {
        let watch = &self.deployments.status.kit;
        watch.refresh(&self.ctx, state, Asker::User).await;
        let kit = watch.view(state).filter(|kit| kit.lacks.is_empty())?;

        let is_current = |at: String| format!("the recovery kit of {at} has every master key and store");
        let text = kit.exported.map(is_current).or(kit.remark)?;
        Some(Diagnosis::new("keys", "cluster", text))
    }

    /// Compares the settings of the daemons that answer.
    async fn diagnose_settings(&self) -> Vec<Diagnosis> {
        let others = SharedSettings::of_others(&self.ctx).await.into_iter();
        let mut all = BTreeMap::from_iter(others.filter_map(|(node, settings)| Some((node, settings?))));
        all.insert(self.ctx.node, SharedSettings::of(&self.ctx.tuning));

        let finding = |text: String| Diagnosis::new("settings", "cluster", text);
        let help = "give every daemon the same value, or a failover changes it";
        let differences = SharedSettings::differences(&all);
        if differences.is_empty() && all.len() > 1 {
            return vec![finding(format!("{} daemons agree", all.len()))];
        }
        differences
            .into_iter()
            .map(|text| finding(text).warning(help))
            .collect()
    }

    /// The report of every node.
    pub async fn reports(&self) -> Vec<NodeReport> {
        let state = self.ctx.control.state();
        let nodes = state.nodes.keys().map(|id| async move {
            let answer = self.router.call_node(*id, PeerRequest::Report, TEST_TIMEOUT).await;
            answer.unwrap_or_else(|error| NodeReport {
                node: id.0,
                error: Some(error.message),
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
        let mut findings = join_all(links).await.concat();

        if let Some(machine) = &self.ctx.tuning.machine {
            let listed = state
                .deployments
                .iter()
                .filter_map(|(name, deployment)| Some((state.directory_of(name)?.clone(), deployment.key.clone()?)));
            let trashed = state
                .trash
                .values()
                .filter_map(|entry| Some((entry.directory.clone(), entry.item.key()?.clone())));
            let data_keys: Vec<_> = listed.chain(trashed).collect();
            findings.extend(machine.diagnose(&subject, &data_keys).await);
        }
        findings
    }

    async fn diagnose_link(&self, subject: &str, peer: NodeId, address: &str) -> Vec<Diagnosis> {
        let transport = self.ctx.control.transport();
        let began = Instant::now();
        let sent_ms = self.ctx.now_ms();
        match rpc::ask::<i64>(transport.as_ref(), peer, &PeerRequest::Clock, &[], SHORT).await {
            Ok(peer_ms) => {
                let text = format!("node {peer} at {address} answers in {} ms", began.elapsed().as_millis());
                let ahead_ms = peer_ms.saturating_sub(sent_ms.midpoint(self.ctx.now_ms()));
                vec![
                    Diagnosis::new("link", subject, text),
                    diagnose_clock(subject, &format!("node {peer}"), ahead_ms / 1000),
                ]
            }
            Err(error) => {
                let help = format!("check that node {peer} runs this version, and that no firewall blocks {address}");
                vec![Diagnosis::new("link", subject, error.message).failed(help)]
            }
        }
    }

    async fn diagnose_deployment(&self, name: &DeploymentName, deployment: &Deployment) -> Vec<Diagnosis> {
        if redact::is_withheld(&deployment.uri) {
            let lost = Diagnosis::new("source", name, "the password of the source was not recovered");
            return vec![lost.failed(format!("run `headwater deployment add {name} --uri …`"))];
        }

        let untested = |test, error: RequestError| {
            Diagnosis::new(test, name, error.message).failed("see `headwater cluster status`")
        };
        let tried: Result<Option<SourceTried>, RequestError> =
            match self.deployments.prepare_trial(name, deployment, &deployment.uri).await {
                Ok((order, _)) => {
                    let request = PeerRequest::TrySource(order);
                    self.router.call_leader_across_failover(request, TEST_TIMEOUT).await
                }
                Err(error) => Err(error),
            };
        let location = match &tried {
            Ok(Some(tried)) => self.diagnose_location(name, tried).await,
            _ => None,
        };

        let mut findings =
            vec![tried.map_or_else(|error| untested("source", error), |tried| diagnose_source(name, tried))];
        findings.extend(location);
        match self.deployments.deployment(name).await {
            Ok(view) => findings.extend(diagnose_backup(&view)),
            Err(error) => findings.push(untested("backup", error)),
        }
        findings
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

fn diagnose_cluster(view: &ClusterView) -> Diagnosis {
    let finding = |text: String| Diagnosis::new("cluster", "cluster", text);
    let voters = view.nodes.iter().filter(|node| node.voter);
    let total = voters.clone().count();
    let answering = voters.filter(|node| node.answers).count();
    let counted = format!("{answering} of {total} voting nodes answer");

    let leader = if answering * 2 > total { view.leader } else { None };
    match (leader, &view.upgrade) {
        (None, _) => finding(format!("{counted}, and there is no leader")).failed("start a majority of the daemons"),
        _ if answering < total => finding(counted).warning("start the other daemons"),
        (_, Some(upgrade)) => finding(format!("the upgrade to {} is not complete", upgrade.version))
            .warning("`headwater cluster status` shows what it waits for"),
        _ if total == 2 => {
            finding("a cluster of two nodes stops if either fails".to_owned()).warning("add a third daemon")
        }
        (Some(leader), None) => finding(format!("{counted}, and node {leader} is the leader")),
    }
}

fn diagnose_rotations(state: &State) -> impl Iterator<Item = Diagnosis> {
    let former_keys = BTreeSet::from_iter(state.pending_rotations.values().flatten());
    former_keys.into_iter().map(|key| {
        let text = format!("a rotation has not reached the store, so a recovery still needs master key {key}");
        Diagnosis::new("keys", "cluster", text).warning("keep that key; the daemons finish once the store takes writes")
    })
}

/// `wanted` is the floor in this daemon's settings.
fn diagnose_floor(state: &State, wanted: &Floor) -> Option<Diagnosis> {
    let floor = &state.deletions.floor;
    if floor.is_empty() && wanted.is_empty() {
        return None;
    }

    let finding = |text: String| Diagnosis::new("floor", "cluster", text);
    let unencrypted = state
        .deployments
        .iter()
        .filter(|(_, deployment)| deployment.key.is_none());
    let unencrypted = Vec::from_iter(unencrypted.map(|(name, _)| name));
    Some(if floor != wanted {
        finding(format!("the floor is ({floor}), but the settings ask for ({wanted})"))
            .warning("a lower floor waits for the deletion delay, and a first one for the end of an upgrade")
    } else if floor.requires_encryption && !unencrypted.is_empty() {
        let names = readable::some_of(&unencrypted, unencrypted.len());
        finding(format!(
            "the floor requires encryption, which came too late for {names}"
        ))
        .warning("add their sources again under new names")
    } else {
        finding(format!("no API key can go below the floor ({floor})"))
    })
}

fn diagnose_trash(deletions: &Deletions) -> Diagnosis {
    let finding = |text: &str| Diagnosis::new("trash", "cluster", text);
    match (deletions.delay_s, deletions.lowering) {
        (None, _) => finding("one API key can delete all backups at once")
            .warning("set `store.deletionDelay: 7d` for every daemon"),
        (_, Some((seconds, _))) => finding(&format!(
            "the deletion delay will drop to {}",
            readable::seconds(seconds)
        ))
        .warning("if that is not intended, correct `store.deletionDelay` for every daemon"),
        (Some(0), None) => finding("deletions are immediately permanent, as set in `store.deletionDelay`"),
        (Some(seconds), None) => finding(&format!("deletions can be reverted for {}", readable::seconds(seconds))),
    }
}

fn diagnose_clock(subject: &str, other: &str, ahead_s: i64) -> Diagnosis {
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

fn diagnose_source(name: &DeploymentName, tried: Option<SourceTried>) -> Diagnosis {
    let finding = |text: &str| Diagnosis::new("source", name, text);
    let Some(tried) = tried else {
        return finding("no agent answered")
            .failed("start `headwater agent --key-file AGENT_KEY_FILE`, with a key for this deployment");
    };

    match tried.fault {
        None => finding("an agent opened a new connection, and has permission to read the source"),
        Some(StreamProblem::Refused { detail, cure }) => finding(&detail).failed(cure),
        Some(StreamProblem::OplogLost { detail }) => finding(&detail)
            .failed("a new initial sync is needed; enlarge the oplog of the source to prevent the next one"),
        Some(StreamProblem::Unreachable { detail }) => finding(&detail).failed(format!(
            "start the source, or correct its address with `headwater deployment update {name} --uri …`"
        )),
    }
}

fn diagnose_backup(view: &DeploymentView) -> Vec<Diagnosis> {
    let troubles = view.backup.iter().flat_map(|health| &health.troubles);
    let mut findings: Vec<_> = troubles
        .map(|trouble| {
            let finding = Diagnosis::new("backup", &view.name, &trouble.reason);
            match trouble.state {
                BackupState::Copying => finding.warning("wait; `headwater status` shows the progress"),
                _ => finding.failed("see `headwater status`"),
            }
        })
        .collect();

    if view
        .backup
        .as_ref()
        .is_some_and(|health| health.state == BackupState::Protected)
    {
        findings.push(Diagnosis::new("backup", &view.name, "the deployment is protected"));
    }

    let warnings = view
        .warnings
        .iter()
        .map(|text| Diagnosis::new("backup", &view.name, text));
    findings.extend(warnings.map(|finding| finding.warning(format!("see `headwater deployment show {}`", view.name))));

    for set in &view.replica_sets {
        let Some(clocks) = &set.clocks else { continue };
        let subject = set.name.to_string();
        findings.push(diagnose_clock(&subject, "the agent", clocks.agent_ahead_seconds));
        if let Some(ahead_s) = clocks.source_ahead_seconds {
            findings.push(diagnose_clock(&subject, "the source", ahead_s));
        }
    }
    findings
}
