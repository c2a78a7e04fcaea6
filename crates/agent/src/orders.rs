//! What to back up: asks the service once a second, and runs exactly one stream per replica set that it names. For each
//! deployment that is not known to be a replica set, it also runs one task that inspects the source.
//!
//! An *order* names a deployment and its connection string. A *trial* tests a connection string that a user has entered. The
//! *seeds* of a replica set are its last known members, which a stream tries if its connection string leads nowhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use headwater_host::{Host, Task, TaskEnded};
use headwater_model::DeploymentName;
use headwater_model::ability::Ability;
use headwater_mongo::{is_direct, member_uri};
use headwater_protocol::agent::{
    ClusterReport, DeploymentOrder, DeploymentProblem, MemberOrder, OrdersRequest, SourceAbility, SourceTrial,
    SourceTried, StreamProblem,
};
use headwater_protocol::error::RequestErrorKind;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::ability::{self, SourceWatch};
use crate::budget::Budget;
use crate::finder::SourceFinder;
use crate::http::Http;
use crate::repeats::{self, repeated};
use crate::service_client::{HttpTransport, InvalidService, Service};
use crate::settings::AgentSettings;
use crate::source::Connect;
use crate::source::driver::Driver;
use crate::turns::Turns;
use crate::{capacity, stream, trial};

/// A daemon registers the keys in its files a moment after it begins to answer. This is shorter than `minReadySeconds` of the
/// chart, so that a wrong key still stops an update.
const KEY_KNOWN_WITHIN: Duration = Duration::from_secs(2);
/// The pause before a stream that has failed starts again, so that a lasting defect floods neither the source nor the log.
const RESTART_AFTER: Duration = Duration::from_secs(3);

/// Why an agent cannot work at all.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The service does not know the key.
    #[error("the service rejected the agent key: {0}; pass agent.key from the daemon's directory with --key-file")]
    Key(String),
    /// The settings cannot work.
    #[error(transparent)]
    Service(#[from] InvalidService),
}

/// Asks for orders and follows them until `stop` becomes true or its sender is dropped. The streams then take a few seconds at
/// most to send the oplog entries that they hold.
///
/// Fails only if the settings cannot work, or if the service rejects the key from the very first request on. After
/// that, every error is retried.
pub async fn run(host: Host, settings: AgentSettings, stop: watch::Receiver<bool>) -> Result<(), AgentError> {
    let connections = Connections {
        service: Arc::new(Http::new(&settings)?),
        source: Arc::new(Driver),
        open_files: headwater_host::real::open_files_limit(),
    };
    run_with(host, settings, connections, stop).await
}

/// How an agent connects to the service and to the sources.
#[derive(Clone)]
pub struct Connections {
    /// The service.
    pub service: Arc<dyn HttpTransport>,
    /// The sources.
    pub source: Arc<dyn Connect>,
    /// How many files and connections the process may open, if that is limited.
    pub open_files: Option<u64>,
}

/// Like [`run`], with other connections than HTTP and the driver.
pub async fn run_with(
    host: Host,
    settings: AgentSettings,
    connections: Connections,
    mut stop: watch::Receiver<bool>,
) -> Result<(), AgentError> {
    let service = Service::new(host.clone(), &settings, connections.service)?;
    let settings = Arc::new(settings);
    let mut streams = Streams::default();
    let following = follow_orders(
        &host,
        &settings,
        &service,
        &connections.source,
        connections.open_files,
        &mut streams,
    );
    let ended = tokio::select! {
        end = repeats::share(following) => end,
        _ = stop.wait_for(|stop| *stop) => Ok(()),
    };
    streams.end_all().await;
    ended
}

/// What one stream should do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamOrder {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The replica set, if it is a member of a sharded cluster; `None` for the one that the connection string leads to.
    pub member: Option<String>,
    /// The connection string, with credentials: never to be logged.
    pub uri: String,
    /// Renamed replica sets: the present name of each, and the name under which the service stores its data.
    pub stored_as: BTreeMap<String, String>,
}

/// Identifies a stream.
pub(crate) type StreamKey = (DeploymentName, Option<String>);

impl StreamOrder {
    pub(crate) fn key(&self) -> StreamKey {
        (self.deployment.clone(), self.member.clone())
    }

    /// The streams for one deployment: one for its connection string, which streams a replica set or inspects a
    /// cluster, and one for each member of a cluster.
    fn all_of(order: DeploymentOrder) -> Vec<StreamOrder> {
        let DeploymentOrder {
            deployment,
            uri,
            members,
            stored_as,
            seeds: _,
        } = order;

        let members = members.into_iter().map(|member| StreamOrder {
            deployment: deployment.clone(),
            uri: member_uri(&uri, &member.set, &member.hosts),
            member: Some(member.set),
            stored_as: BTreeMap::new(),
        });
        let mut all: Vec<StreamOrder> = members.collect();
        all.push(StreamOrder {
            deployment,
            member: None,
            uri,
            stored_as,
        });
        all
    }
}

/// The streams of an agent.
#[derive(Default)]
struct Streams {
    running: BTreeMap<StreamKey, RunningStream>,
    /// Those that were told to end, and may still be sending their last entries.
    ending: Vec<Task<()>>,
}

impl Streams {
    /// Forgets the streams that have ended as they were told, and restarts those that have failed.
    fn supervise(&mut self, reports: &AgentReports, start: impl StartStream) {
        self.ending.retain_mut(|task| task.now_or_never().is_none());
        for stream in self.running.values_mut() {
            stream.supervise(reports, start);
        }
    }

    /// Ends the streams that are no longer wanted, or wanted differently. Returns those that must be started.
    fn prune(&mut self, reports: &AgentReports, wanted: BTreeMap<StreamKey, StreamOrder>) -> Vec<StreamOrder> {
        let is_unwanted = |key: &StreamKey, running: &mut RunningStream| wanted.get(key) != Some(&running.order);
        for (key, running) in self.running.extract_if(.., is_unwanted) {
            let order = running.order.clone();
            self.ending.extend(running.end());
            reports.forget(&order);
            tracing::info!(deployment = %key.0, member = key.1, "stopped streaming: the order was changed or withdrawn");
        }

        wanted
            .into_values()
            .filter(|order| !self.running.contains_key(&order.key()))
            .collect()
    }

    /// Ends all streams at once, and waits for them.
    async fn end_all(mut self) {
        let running = self.running.into_values();
        self.ending.extend(running.filter_map(RunningStream::end));
        join_all(self.ending).await;
    }
}

/// Starts the task of a stream, which ends in order once the sender of the channel is dropped.
trait StartStream: Fn(StreamOrder, oneshot::Receiver<()>) -> Task<()> + Copy {}

impl<F: Fn(StreamOrder, oneshot::Receiver<()>) -> Task<()> + Copy> StartStream for F {}

/// A running stream; dropping it aborts the stream.
struct RunningStream {
    order: StreamOrder,
    task: Task<()>,
    _is_wanted: oneshot::Sender<()>,
    /// When it was found to have panicked or hung.
    failed_at: Option<Instant>,
}

impl RunningStream {
    fn new(order: StreamOrder, start: impl StartStream) -> RunningStream {
        let (is_wanted, end) = oneshot::channel();
        RunningStream {
            task: start(order.clone(), end),
            order,
            _is_wanted: is_wanted,
            failed_at: None,
        }
    }

    /// Tells it to end in order. Returns its task, unless that has failed.
    fn end(self) -> Option<Task<()>> {
        self.failed_at.is_none().then_some(self.task)
    }

    /// Reports a stream that has ended, and starts it again after a pause. The new one withdraws the report when it is open.
    fn supervise(&mut self, reports: &AgentReports, start: impl StartStream) {
        if let Some(failed_at) = self.failed_at {
            if failed_at.elapsed() >= RESTART_AFTER {
                *self = RunningStream::new(self.order.clone(), start);
            }
        } else if let Some(Err(ended)) = (&mut self.task).now_or_never() {
            repeated!(error, self.order.key(), deployment = %self.order.deployment, "the stream starts again, since {ended}");
            self.failed_at = Some(Instant::now());

            // The text of a panic may quote a document, so it is not sent to the service.
            let problem = StreamProblem::Refused {
                detail: "its stream failed within the agent, and starts again".to_owned(),
                cure: "if this lasts, report the error in the agent's log as a bug".to_owned(),
            };
            reports.set_problem(&self.order, Some(problem));
        }
    }
}

/// What is sent with every request for orders: the problems of streams whose replica set is not known yet, the members of
/// sharded clusters, the results of trials, and which sources this agent can stream.
#[derive(Clone, Debug, Default)]
pub struct AgentReports(Arc<Mutex<SharedState>>);

/// What the main loop shares with the streams and trials.
#[derive(Debug, Default)]
struct SharedState {
    problems: BTreeMap<StreamKey, StreamProblem>,
    clusters: BTreeMap<DeploymentName, ClusterReport>,
    trial_results: BTreeMap<u64, SourceTried>,
    /// These come from the service. They are no part of a [`StreamOrder`], since a changed order restarts its stream.
    seeds: BTreeMap<DeploymentName, MemberOrder>,
    /// The seeds of the sources that are probed.
    probed_seeds: BTreeMap<DeploymentName, MemberOrder>,
    watches: BTreeMap<StreamKey, SourceWatch>,
}

impl AgentReports {
    fn with_state<T>(&self, with: impl FnOnce(&mut SharedState) -> T) -> T {
        with(&mut self.0.lock())
    }

    /// Sets or clears the problem of a stream.
    pub fn set_problem(&self, order: &StreamOrder, problem: Option<StreamProblem>) {
        self.with_state(|state| match problem {
            Some(problem) => state.problems.insert(order.key(), problem),
            None => state.problems.remove(&order.key()),
        });
    }

    /// Sets which members a cluster has.
    pub fn set_cluster(&self, report: ClusterReport) {
        self.with_state(|state| state.clusters.insert(report.deployment.clone(), report));
    }

    /// The connection string of a stream with the members that were last seen, if those are known.
    pub(crate) fn uri_of_seeds(&self, order: &StreamOrder) -> Option<String> {
        let name = &order.deployment;
        let seeds = self.with_state(|state| state.seeds.get(name).or(state.probed_seeds.get(name)).cloned())?;
        // The hosts of a shard come from its cluster.
        if order.member.is_some() || is_direct(&order.uri) {
            return None;
        }
        Some(member_uri(&order.uri, &seeds.set, &seeds.hosts))
    }

    /// Removes the reports of a stream that is being stopped.
    fn forget(&self, order: &StreamOrder) {
        self.set_problem(order, None);
        self.clear_cluster(order);
        self.watch_of(order).0.lock().work_ended();
    }

    /// Where the stream and the probes of a replica set record their outcomes.
    pub(crate) fn watch_of(&self, order: &StreamOrder) -> SourceWatch {
        self.with_state(|state| state.watches.entry(order.key()).or_default().clone())
    }

    /// What is known of the sources. A watch that knows nothing is dropped once no stream and no probe has it.
    fn abilities(&self) -> Vec<SourceAbility> {
        let mut abilities = Vec::new();
        self.0.lock().watches.retain(|(deployment, member), watch| {
            let ability = watch.0.lock().ability();
            if ability == Ability::Unproven {
                return Arc::strong_count(&watch.0) > 1;
            }

            abilities.push(SourceAbility {
                deployment: deployment.clone(),
                member: member.clone(),
                ability,
            });
            true
        });
        abilities
    }

    /// Withdraws the members, if they were found through this order.
    pub fn clear_cluster(&self, order: &StreamOrder) {
        if order.member.is_none() {
            self.with_state(|state| state.clusters.remove(&order.deployment));
        }
    }

    fn problems(&self) -> Vec<DeploymentProblem> {
        let to_report = |((deployment, member), problem): (&StreamKey, &StreamProblem)| DeploymentProblem {
            deployment: deployment.clone(),
            member: member.clone(),
            fault: problem.clone(),
        };
        self.with_state(|state| state.problems.iter().map(to_report).collect())
    }

    /// Adds the result of trying a connection string.
    fn add_trial_result(&self, result: SourceTried) {
        self.with_state(|state| state.trial_results.insert(result.trial, result));
    }

    fn trial_results(&self) -> Vec<SourceTried> {
        self.with_state(|state| state.trial_results.values().cloned().collect())
    }

    fn clusters(&self) -> Vec<ClusterReport> {
        self.with_state(|state| state.clusters.values().cloned().collect())
    }
}

/// The main loop: sends the reports, and starts and stops streams, probes and trials as the reply says.
async fn follow_orders(
    host: &Host,
    settings: &Arc<AgentSettings>,
    service: &Service,
    source: &Arc<dyn Connect>,
    open_files: Option<u64>,
    streams: &mut Streams,
) -> Result<(), AgentError> {
    let reports = AgentReports::default();
    let mut trials: BTreeMap<u64, Task<()>> = BTreeMap::new();
    let mut probes: BTreeMap<StreamKey, (StreamOrder, Task<!>)> = BTreeMap::new();
    let shared = stream::Shared {
        host: host.clone(),
        settings: settings.clone(),
        service: service.clone(),
        connect: source.clone(),
        reports: reports.clone(),
        budget: Arc::new(Budget::new(settings, host.parallelism())),
    };
    let turns = Turns::default();
    let start = |order: StreamOrder, end| {
        let key = order.key();
        let stream = turns.in_turn(key, stream::run(shared.clone(), order, end));
        host.spawn_watched(repeats::share(stream))
    };

    let start_probe = |order: StreamOrder| {
        let watch = reports.watch_of(&order);
        let finder = SourceFinder::new(source.clone(), settings.source_timeout, reports.clone(), order);
        host.spawn(repeats::share(ability::probe_regularly(finder, watch)))
    };

    let mut is_key_accepted = false;
    let mut first_rejected_at = None;
    // The digest of the orders that were applied last.
    let mut known_digest = None;
    loop {
        streams.supervise(&reports, start);

        // An agent without streams waits at the service, so that its first deployment begins at once. It has no lease that a
        // late answer could put at risk.
        let is_idle = is_key_accepted && streams.running.is_empty();
        let wait = if is_idle { settings.orders_every } else { Duration::ZERO };
        let asked_at = Instant::now();
        let request = OrdersRequest {
            agent: settings.agent_id.clone(),
            host: settings.host_name.clone(),
            version: settings.version.clone(),
            faults: reports.problems(),
            clusters: reports.clusters(),
            tried: reports.trial_results(),
            scope: BTreeSet::new(),
            wait_ms: wait.as_millis() as u64,
            known: known_digest,
            abilities: reports.abilities(),
        };

        match service.orders(&request).await {
            Ok(reply) => {
                is_key_accepted = true;
                for order in prune_trials(&mut trials, &reports, reply.trials) {
                    trials.insert(order.trial, start_trial(host, settings, source, &reports, order));
                }
                apply_probes(&mut probes, &reports, reply.probes, start_probe);

                if known_digest.is_none() || known_digest != reply.digest {
                    known_digest = reply.digest;
                    let streams_before = streams.running.len();
                    apply_orders(streams, &reports, reply.deployments, start);
                    service.set_streams(streams.running.len());
                    if streams.running.len() > streams_before {
                        warn_of_file_limit(streams.running.len(), open_files);
                    }
                }
            }
            Err(error) if !is_key_accepted && rejects_key(error.kind) => {
                if first_rejected_at.get_or_insert_with(Instant::now).elapsed() >= KEY_KNOWN_WITHIN {
                    return Err(AgentError::Key(error.message));
                }
            }
            Err(error) => repeated!(
                error,
                (),
                "the service rejects this agent's request for orders: {}",
                error.message
            ),
        }

        let has_become_idle = !is_idle && is_key_accepted && streams.running.is_empty();
        if has_become_idle {
            // The next request waits at the service, so no pause is needed here.
            continue;
        }
        // The time that the service was allowed to hold the request counts towards the pause.
        tokio::time::sleep(settings.orders_every - asked_at.elapsed().min(wait)).await;
    }
}

fn rejects_key(kind: RequestErrorKind) -> bool {
    matches!(kind, RequestErrorKind::Unauthorized | RequestErrorKind::Forbidden)
}

fn warn_of_file_limit(streams: usize, open_files: Option<u64>) {
    if let Some(limit) = open_files
        && let Some(warning) = capacity::lack_of_files(streams, limit)
    {
        tracing::warn!("{warning}");
    }
}

/// Runs a trial in a task, which adds its result to the reports.
fn start_trial(
    host: &Host,
    settings: &AgentSettings,
    source: &Arc<dyn Connect>,
    reports: &AgentReports,
    order: SourceTrial,
) -> Task<()> {
    let reports = reports.clone();
    let source = source.clone();
    let timeout = settings.source_timeout;
    host.spawn(async move { reports.add_trial_result(trial::carry_out(&*source, timeout, order).await) })
}

/// Makes the running streams those that the orders name.
fn apply_orders(streams: &mut Streams, reports: &AgentReports, orders: Vec<DeploymentOrder>, start: impl StartStream) {
    reports.with_state(|state| state.seeds = seeds_of(&orders));

    let wanted = orders.into_iter().flat_map(StreamOrder::all_of);
    for order in streams.prune(reports, wanted.map(|order| (order.key(), order)).collect()) {
        tracing::info!(deployment = %order.deployment, member = order.member, "starting to stream");
        streams.running.insert(order.key(), RunningStream::new(order, start));
    }
}

fn seeds_of(orders: &[DeploymentOrder]) -> BTreeMap<DeploymentName, MemberOrder> {
    let seeds = |order: &DeploymentOrder| Some((order.deployment.clone(), order.seeds.clone()?));
    orders.iter().filter_map(seeds).collect()
}

/// Makes the running probes those that the orders name. One that has panicked starts again.
fn apply_probes(
    probes: &mut BTreeMap<StreamKey, (StreamOrder, Task<!>)>,
    reports: &AgentReports,
    orders: Vec<DeploymentOrder>,
    start: impl Fn(StreamOrder) -> Task<!>,
) {
    reports.with_state(|state| state.probed_seeds = seeds_of(&orders));

    let wanted = orders.into_iter().flat_map(StreamOrder::all_of);
    let wanted: BTreeMap<StreamKey, StreamOrder> = wanted.map(|order| (order.key(), order)).collect();
    probes.retain(|key, (order, task)| wanted.get(key) == Some(order) && task.now_or_never().is_none());
    for (key, order) in wanted {
        probes.entry(key).or_insert_with(|| (order.clone(), start(order)));
    }
}

/// Stops the trials that the service no longer asks for. Returns those that must be started, also after a panic.
fn prune_trials(
    trials: &mut BTreeMap<u64, Task<()>>,
    reports: &AgentReports,
    wanted: Vec<SourceTrial>,
) -> Vec<SourceTrial> {
    let is_wanted = |trial: &u64| wanted.iter().any(|order| order.trial == *trial);
    trials.retain(|trial, task| {
        let has_panicked = matches!(task.now_or_never(), Some(Err(TaskEnded::Panicked(_))));
        is_wanted(trial) && !has_panicked
    });
    reports.with_state(|state| state.trial_results.retain(|trial, _| is_wanted(trial)));

    wanted
        .into_iter()
        .filter(|order| !trials.contains_key(&order.trial))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    fn order(name: &str, uri: &str) -> (StreamKey, StreamOrder) {
        let order = StreamOrder {
            deployment: DeploymentName::new(name).unwrap(),
            member: None,
            uri: uri.to_owned(),
            stored_as: BTreeMap::new(),
        };
        (order.key(), order)
    }

    #[test]
    fn a_cluster_is_looked_at_and_each_of_its_members_streamed() {
        let members = vec![headwater_protocol::agent::MemberOrder {
            set: "sh0".to_owned(),
            hosts: vec!["b:1".to_owned()],
        }];
        let streams = StreamOrder::all_of(DeploymentOrder {
            seeds: None,
            deployment: DeploymentName::new("shop").unwrap(),
            uri: "mongodb://a:1/?replicaSet=cfg".to_owned(),
            members,
            stored_as: BTreeMap::new(),
        });
        let sources: Vec<_> = streams.iter().map(|s| (s.member.as_deref(), s.uri.as_str())).collect();
        assert_eq!(
            sources,
            [
                (Some("sh0"), "mongodb://b:1/?replicaSet=sh0"),
                (None, "mongodb://a:1/?replicaSet=cfg")
            ]
        );
    }

    #[tokio::test]
    async fn a_trial_starts_once_and_is_forgotten_when_no_longer_requested() {
        let order = |trial| SourceTrial {
            trial,
            deployment: DeploymentName::new("shop").unwrap(),
            uri: "mongodb://a".to_owned(),
            after: None,
            members: BTreeMap::new(),
            source_id: None,
            member_ids: BTreeMap::new(),
            filter: Default::default(),
        };
        let (mut trials, reports) = (BTreeMap::new(), AgentReports::default());
        assert_eq!(prune_trials(&mut trials, &reports, vec![order(1)]), [order(1)]);
        trials.insert(1, Host::real().unwrap().spawn(pending()));
        let task = trials[&1].abort_handle();
        assert_eq!(
            prune_trials(&mut trials, &reports, vec![order(1), order(2)]),
            [order(2)]
        );
        reports.add_trial_result(SourceTried {
            trial: 1,
            deployment: DeploymentName::new("shop").unwrap(),
            set: None,
            cluster: None,
            fault: None,
            machines: Vec::new(),
            source_id: None,
        });
        assert_eq!(reports.trial_results().len(), 1);
        assert_eq!(prune_trials(&mut trials, &reports, vec![]), []);
        assert!(task.is_aborted() && reports.trial_results().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_panics_or_hangs_is_reported_and_started_again() {
        let host = Host::real().unwrap();
        let start = |_, _| host.spawn(pending());
        let panicking = RunningStream::new(order("a", "1").1, |_, _| host.spawn(async { panic!("a defect") }));
        let hanging = RunningStream::new(order("a", "1").1, |_, _| host.spawn_watched(pending()));
        for mut stream in [panicking, hanging] {
            let reports = AgentReports::default();
            tokio::time::sleep(2 * headwater_host::stall::PATIENCE).await;

            stream.supervise(&reports, start);
            stream.supervise(&reports, start);
            assert_eq!(reports.problems().len(), 1);
            assert!(stream.failed_at.is_some(), "it pauses first");

            tokio::time::sleep(RESTART_AFTER).await;
            stream.supervise(&reports, start);
            assert!(stream.task.now_or_never().is_none(), "a new one runs");
        }
    }

    #[tokio::test]
    async fn a_stream_is_kept_while_its_order_stands_and_replaced_when_the_uri_changes() {
        let host = Host::real().unwrap();
        let until_ended = |_, end: oneshot::Receiver<()>| host.spawn(end.map(drop));
        let mut streams = Streams::default();
        for (key, order) in [order("a", "1"), order("b", "1"), order("c", "1")] {
            streams.running.insert(key, RunningStream::new(order, until_ended));
        }
        let reports = AgentReports::default();
        for (_, order) in [order("a", "1"), order("b", "1")] {
            reports.set_problem(
                &order,
                Some(StreamProblem::Unreachable {
                    detail: "no answer".to_owned(),
                }),
            );
        }
        let start = streams.prune(&reports, [order("a", "1"), order("b", "2"), order("d", "1")].into());
        let names: Vec<&str> = start.iter().map(|order| order.deployment.as_str()).collect();
        assert_eq!(names, ["b", "d"]);
        assert_eq!((streams.running.len(), streams.ending.len()), (1, 2));
        assert!(
            join_all(streams.ending).await.iter().all(Result::is_ok),
            "they end in order"
        );
        assert!(
            streams
                .running
                .values_mut()
                .all(|kept| (&mut kept.task).now_or_never().is_none())
        );
        let reported: Vec<String> = reports
            .problems()
            .iter()
            .map(|fault| fault.deployment.to_string())
            .collect();
        assert_eq!(reported, ["a"], "a fault goes with its stream");
    }
}
