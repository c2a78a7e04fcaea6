//! One member: Raft on its disk, and the task that submits commands to it.
//!
//! While an entry is being written, commands wait in a mailbox; then all that fit go into the next entry. So one flush
//! carries many commands when many come.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::{ExitReason, Host, Kv, Task, TaskEnded};
use headwater_model::limits;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::{BasicNode, RaftMetrics, ReadPolicy, ServerState, SnapshotPolicy, StorageHelper};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::sleep;

use super::activity::Activity;
use super::disk::Disk;
use super::elections::Elections;
use super::error::ControlError;
use super::keep_alive::KeepAlive;
use super::log_store::LogStore;
use super::mail::{ProposerMessage, ReplySender};
use super::members::Members;
use super::network::Network;
use super::runtime::{spawn_vital, within};
use super::serve::Server;
use super::settings::Settings;
use super::state_machine::StateMachine;
use super::writes::until_accepted;
use super::{Commands, Fatal, Raft, TypeConfig, Vote, leader_of, no_vote};
use crate::command::Command;
use crate::records::nodes::NodeId;
use crate::records::response::Response;
use crate::state::State;

pub(crate) type Metrics = watch::Receiver<RaftMetrics<TypeConfig>>;

/// A running member.
pub(crate) struct Node {
    pub mailbox: mpsc::Sender<ProposerMessage>,
    pub members: Members,
    pub state: watch::Receiver<Arc<State>>,
    pub metrics: Metrics,
    pub server: Server,
}

impl Node {
    /// Opens the disk, starts Raft, and on a fresh disk begins the cluster of `settings.voters`.
    pub(crate) async fn start(
        host: &Host,
        kv: Arc<dyn Kv>,
        id: NodeId,
        settings: Settings,
    ) -> Result<Node, ControlError> {
        within(host, Node::start_within(host, kv, id, settings)).await
    }

    async fn start_within(host: &Host, kv: Arc<dyn Kv>, id: NodeId, settings: Settings) -> Result<Node, ControlError> {
        let failed = |error: &dyn std::fmt::Display| ControlError::Start(error.to_string());
        let activity = Arc::new(Activity::new(settings.heartbeat()));
        let disk = Disk::new(host, kv, activity.clone());
        disk.identify(id).await.map_err(|error| failed(&error))?;
        let mut machine = StateMachine::open(&disk, settings.initial.clone()).map_err(|error| failed(&error))?;
        let mut log = LogStore::open(&disk, Some(machine.covered())).map_err(|error| failed(&error))?;

        let restart = Restart::of(id, &mut log, &mut machine, &settings).await?;
        let vote = log.vote().map_err(|error| failed(&error))?.unwrap_or_else(no_vote);
        let has_led = leader_of(&vote) == Some(id);
        // Like openraft, this member forgets that it has won its last election.
        activity.set_vote(Vote {
            committed: vote.committed && !has_led,
            ..vote
        });

        let state = machine.watch();
        let config = Arc::new(config(&settings, restart).validate().map_err(|error| failed(&error))?);
        let keep_alive = Arc::new(KeepAlive::new(id, activity.clone(), &settings));
        let network = Network {
            transport: settings.transport.clone(),
            keep_alive: keep_alive.clone(),
        };
        let raft = Raft::new(id.0, config, network, log, machine)
            .await
            .map_err(|error| failed(&error))?;

        let elections = Arc::new(Elections::new(raft.clone(), host, id, activity.clone(), &settings));
        if restart == Restart::AwaitOthers {
            tracing::warn!(
                "this daemon's directory is older than the store: it waits for daemons that have joined since"
            );
            elections.yield_for(TIMEOUTS_FOR_OTHERS);
        } else if restart == Restart::Resign && has_led {
            // It waits as long as a follower would, so that it does not disturb a leader that was elected meanwhile.
            elections.yield_for(1);
        }
        let timers = vec![
            spawn_vital(host, elections.clone().run()),
            spawn_vital(host, keep_alive.clone().run(raft.metrics())),
        ];

        begin_cluster(&raft, &settings).await?;
        let metrics = raft.metrics();
        if restart == Restart::Resume && is_only_voter(&raft, id).await? {
            wait_until_leader(&raft).await?;
        }

        let (sender, mailbox) = mpsc::channel(limits::CONTROL_MAILBOX_CAPACITY);
        let server = Server {
            raft: raft.clone(),
            host: host.clone(),
            activity: activity.clone(),
            elections: elections.clone(),
            mailbox: sender.downgrade(),
        };
        let members = Members {
            raft: raft.clone(),
            host: host.clone(),
            node: id,
            activity,
            elections,
            keep_alive,
            transport: settings.transport.clone(),
            writing: Arc::default(),
            lease: Duration::from_millis(settings.election_max_ms),
        };

        let proposer = Proposer {
            raft,
            state: state.clone(),
            mailbox,
            host: host.clone(),
            settings,
            deferred: None,
            writing: members.writing.clone(),
            disk,
            timers,
        };
        proposer.spawn(host);

        Ok(Node {
            mailbox: sender,
            members,
            state,
            metrics,
            server,
        })
    }
}

/// How many of the longest election timeouts [`Restart::AwaitOthers`] lasts: enough for the others to elect a leader, which then
/// calls every member.
const TIMEOUTS_FOR_OTHERS: u32 = 10;

/// How a member begins. A former leader always needs a new election: if its disk was set back and it resumed its term, it would
/// write other entries under ids that its followers already have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restart {
    /// If it has led, it stands at once: it has no vote, or it is the only voter and its disk is current.
    Resume,
    /// It is one of several voters, and waits for its timer. An election compares the logs.
    Resign,
    /// Its disk shows it as the only voter, but is older than the store. Others may have joined since, and would call it.
    AwaitOthers,
}

impl Restart {
    async fn of(
        id: NodeId,
        log: &mut LogStore,
        machine: &mut StateMachine,
        settings: &Settings,
    ) -> Result<Restart, ControlError> {
        let failed = |error: &dyn std::fmt::Display| ControlError::Start(error.to_string());
        let membership = StorageHelper::new(log, machine).get_membership().await;
        let membership = membership.map_err(|error| failed(&error))?;
        let voters: Vec<u64> = membership.effective().voter_ids().collect();

        if voters.len() > 1 && voters.contains(&id.0) {
            return Ok(Restart::Resign);
        }
        if voters != [id.0] {
            return Ok(Restart::Resume);
        }

        let state = machine.state_after_log().map_err(|error| failed(&error))?;
        if state.history.last_marker < settings.stored_marker {
            return Ok(Restart::AwaitOthers);
        }
        Ok(Restart::Resume)
    }
}

fn config(settings: &Settings, restart: Restart) -> openraft::Config {
    openraft::Config {
        cluster_name: "headwater".to_owned(),
        heartbeat_interval: settings.heartbeat_ms,
        election_timeout_min: settings.election_min_ms,
        election_timeout_max: settings.election_max_ms,
        enable_elect: false,
        enable_pre_vote: Some(false),
        enable_leader_restore: Some(restart == Restart::Resume),
        // A leader repairs a follower whose disk was set back.
        allow_log_reversion: Some(true),
        install_snapshot_timeout: settings.image_timeout_ms,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.entries_between_images),
        max_in_snapshot_log_to_keep: settings.entries_kept,
        ..openraft::Config::default()
    }
}

/// Initializes Raft on a fresh disk. Every founding member may do this, since all of them begin with the same voters.
async fn begin_cluster(raft: &Raft, settings: &Settings) -> Result<(), ControlError> {
    let voters: BTreeMap<u64, BasicNode> = settings
        .voters
        .iter()
        .map(|(id, address)| (id.0, BasicNode::new(address)))
        .collect();

    let begun = raft
        .is_initialized()
        .await
        .map_err(|error| ControlError::Start(error.to_string()))?;
    if begun || voters.is_empty() {
        return Ok(());
    }

    match raft.initialize(voters).await {
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(ControlError::Start(error.to_string())),
    }
}

async fn is_only_voter(raft: &Raft, id: NodeId) -> Result<bool, ControlError> {
    let alone =
        move |state: &openraft::RaftState<TypeConfig>| state.membership_state.effective().voter_ids().eq([id.0]);
    let alone = raft.with_raft_state(alone).await;
    alone.map_err(|error| ControlError::Start(error.to_string()))
}

/// The pause between two questions whether a single voter leads.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until a single voter has elected itself; then its state is complete. This does not wait for changes of the
/// metrics, because every question causes one.
async fn wait_until_leader(raft: &Raft) -> Result<(), ControlError> {
    loop {
        match raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(_) => return Ok(()),
            Err(RaftError::Fatal(fatal)) => return Err(ControlError::Start(fatal.to_string())),
            Err(RaftError::APIError(_)) => sleep(LEADER_POLL_INTERVAL).await,
        }
    }
}

/// Whether `metrics` show this member as the leader; not to be relied on for correctness.
pub(crate) fn leads(metrics: &Metrics) -> bool {
    metrics.borrow().state == ServerState::Leader
}

/// The task that submits commands to Raft.
struct Proposer {
    raft: Raft,
    state: watch::Receiver<Arc<State>>,
    mailbox: mpsc::Receiver<ProposerMessage>,
    host: Host,
    settings: Settings,
    /// A command that did not fit into the last entry.
    deferred: Option<ProposerMessage>,
    /// A leader that hands over holds this, so that its log does not grow.
    writing: Arc<Mutex<()>>,
    disk: Disk,
    /// The tasks of elections and keep-alives, which end with this one.
    timers: Vec<Task<()>>,
}

/// When the runtime shuts down, Raft's task is dropped a few scheduler turns before this one. So this task yields so
/// often before it treats the end of Raft as a crash.
const SHUTDOWN_YIELDS: u32 = 16;

impl Proposer {
    /// Runs until the last handle is dropped. A panic ends the process: this task has the only mailbox, so it cannot be rebuilt.
    fn spawn(self, host: &Host) {
        let task = host.spawn(within(host, self.run()));
        let exit = host.exit.clone();
        host.spawn(async move {
            if let Err(TaskEnded::Panicked(text)) = task.await {
                exit.exit(ExitReason::Defect(format!(
                    "the task that submits commands panicked: {text}"
                )));
            }
        })
        .detach();
    }

    /// Submits commands until it is told to shut down, the last handle is dropped, or Raft ends by itself.
    async fn run(mut self) {
        let mut metrics = self.raft.metrics();
        let shutdown_reply = loop {
            let mail = match self.deferred.take() {
                Some(mail) => Some(mail),
                None => tokio::select! {
                    biased;
                    // The metrics are watched only to notice that Raft has ended.
                    changed = metrics.changed() => {
                        let state = metrics.borrow_and_update().running_state.clone();
                        match (changed, state) {
                            (Ok(()), Ok(())) => continue,
                            (_, state) => {
                                // If the runtime is shutting down, it drops this task during these turns.
                                for _ in 0..SHUTDOWN_YIELDS {
                                    tokio::task::yield_now().await;
                                }
                                self.exit_process(state.err().unwrap_or(Fatal::Panicked));
                                break None;
                            }
                        }
                    }
                    mail = self.mailbox.recv() => mail,
                },
            };
            match mail {
                Some(ProposerMessage::Submit { command, bytes, answer }) => self.submit(command, bytes, answer).await,
                Some(ProposerMessage::Shutdown { done }) => break Some(done),
                None => break None,
            }
        };

        self.mailbox.close();
        // openraft logs an error for every question that comes after its end.
        self.timers.clear();
        // Raft's task may have panicked; this no longer matters.
        let _ = self.raft.shutdown().await;
        if let Err(error) = self.disk.flush().await {
            tracing::warn!(%error, "the last flush failed; nothing acknowledged depends on it");
        }
        drop(self);
        if let Some(shutdown_reply) = shutdown_reply {
            let _ = shutdown_reply.send(());
        }
    }

    /// Writes one entry with this command and all waiting ones that fit. A raise of the level begins an entry, since it is
    /// judged by the state after all earlier commands.
    async fn submit(&mut self, command: Command, bytes: usize, answer: ReplySender) {
        if let Some(rejection_or_error) = self.reject_stale_raise(&command).await.transpose() {
            let _ = answer.send(rejection_or_error);
            return;
        }

        let mut commands = vec![command];
        let mut replies = vec![answer];
        let mut total = bytes;
        while let Ok(mail) = self.mailbox.try_recv() {
            match mail {
                ProposerMessage::Submit { command, bytes, answer }
                    if !matches!(command, Command::RaiseLevel { .. })
                        && total.saturating_add(bytes) <= limits::ENTRY_MAX_BYTES =>
                {
                    total += bytes;
                    commands.push(command);
                    replies.push(answer);
                }
                other => {
                    self.deferred = Some(other);
                    break;
                }
            }
        }

        // Sending fails if a submitter no longer waits for its answer.
        match self.write(commands).await {
            Ok((responses, index)) => {
                let mut responses = responses.into_iter();
                for reply in replies {
                    let written = responses.next().map(|response| (response, index));
                    let _ = reply.send(written.ok_or(ControlError::Unknown));
                }
            }
            Err(error) => {
                for reply in replies {
                    let _ = reply.send(Err(error.clone()));
                }
            }
        }
    }

    /// Rejects a raise of the level before it enters the log: an old node that joined meanwhile could not read that entry,
    /// though it has no effect. Returns the rejection and the last index of the log, or `None` if the command may be written.
    async fn reject_stale_raise(&self, command: &Command) -> Result<Option<(Response, u64)>, ControlError> {
        if !matches!(command, Command::RaiseLevel { .. }) || !leads(&self.raft.metrics()) {
            return Ok(None);
        }

        let last = self.raft.metrics().borrow().last_log_index;
        let wait = self.raft.wait(None);
        let applied = wait.applied_index_at_least(last, "before a raise of the level");
        let Some(Ok(_)) = self.disk.activity.within(self.settings.submit_timeout, applied).await else {
            return Err(ControlError::Unknown);
        };

        let response = crate::apply(&mut State::clone(&self.state.borrow()), command);
        Ok(response.is_refused().then(|| (response, last.unwrap_or_default())))
    }

    /// Writes one entry, and returns the responses and its index. After `Unknown`, the entry may or may not take effect.
    async fn write(&self, commands: Vec<Command>) -> Result<(Vec<Response>, u64), ControlError> {
        let _writing = self.writing.lock().await;
        let write = until_accepted(|| self.raft.client_write(Commands(commands.clone())));
        match self.disk.activity.within(self.settings.submit_timeout, write).await {
            Some(Ok(written)) => Ok((written.data, written.log_id.index)),
            Some(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => Err(ControlError::NotLeader {
                leader: to.leader_id.map(NodeId),
            }),
            // This includes an entry that a later leader has replaced here, since yet another one may still commit it.
            Some(Err(_)) | None => Err(ControlError::Unknown),
        }
    }

    fn exit_process(&self, fatal: Fatal) {
        let reason = match &fatal {
            Fatal::StorageError(error) => ExitReason::Storage(error.to_string()),
            Fatal::Panicked | Fatal::Stopped => ExitReason::Defect(format!("Raft has ended: {fatal}")),
        };
        self.host.exit.exit(reason);
    }
}
