//! The policy, with an actor whose steps follow a script. Time is paused, and every lane is the test's thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::{Context, Handler};
use headwater_daemon_context::metrics::Metrics;
use headwater_daemon_context::work::{Gauge, NextStep, Progress, StoreAnswers, Work, WorkError};
use headwater_host::{Exit, ExitReason, Host, Lane};
use headwater_model::limits;
use headwater_protocol::actors::ActorState;
use parking_lot::Mutex;
use tokio::task::LocalSet;

use super::*;

#[derive(Clone, Copy)]
enum Act {
    Panic,
    Fail,
    Block,
    Fence,
    /// Fails after two minutes, as a request to a store that does not answer.
    TimeOut,
    Hang,
    /// Wakes up every second for ever, and gets nowhere.
    Spin,
    /// Succeeds after two hours, in which the store answers every ten minutes.
    WaitForStore,
}

const OF_DEPLOYMENT: u8 = 0;
const VITAL: u8 = 1;
/// This one has no gauge.
const AUXILIARY: u8 = 2;

/// What the steps do, and what was seen. Once the script has ended, every step succeeds.
#[derive(Default)]
struct Script {
    acts: Mutex<VecDeque<Act>>,
    achieved: AtomicU64,
    steps: AtomicU64,
    messages: AtomicU64,
    exits: Mutex<Vec<ExitReason>>,
}

impl Exit for Script {
    fn exit(&self, reason: ExitReason) {
        self.exits.lock().push(reason);
    }
}

struct Scripted<const KIND: u8>(Arc<Script>);

impl<const KIND: u8> Work for Scripted<KIND> {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        self.0.steps.fetch_add(1, Ordering::Relaxed);
        let act = self.0.acts.lock().pop_front();
        match act {
            None => Ok(NextStep::Idle),
            Some(Act::Panic) => panic!("injected"),
            Some(Act::Fail) => Err(WorkError::Retry("failed".into())),
            Some(Act::Block) => Err(WorkError::Blocked("blocked".into())),
            Some(Act::Fence) => Err(WorkError::Fenced("stale".into())),
            Some(Act::TimeOut) => {
                pass(120).await;
                Err(WorkError::Retry("timed out".into()))
            }
            Some(Act::Hang) => std::future::pending().await,
            Some(Act::Spin) => loop {
                pass(1).await;
            },
            Some(Act::WaitForStore) => {
                for _ in 0..12 {
                    pass(600).await;
                    StoreAnswers::record();
                }
                Ok(NextStep::Idle)
            }
        }
    }

    fn gauge(&self) -> Option<Gauge> {
        let script = (KIND != AUXILIARY).then(|| self.0.clone())?;
        Some(Box::new(move || Progress {
            achieved: script.achieved.load(Ordering::Relaxed),
            activity: Some(0),
        }))
    }
}

impl<const KIND: u8> Supervised for Scripted<KIND> {
    const NAME: &'static str = "scripted";
    const ROLE: Role = [Role::OfDeployment, Role::Vital, Role::Auxiliary][KIND as usize];
    type Args = Arc<Script>;
    type Shared = ();

    async fn build(script: Arc<Script>, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(Scripted(script))
    }
}

impl<const KIND: u8> Handler<ControlChanged> for Runner<Scripted<KIND>> {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.args.messages.fetch_add(1, Ordering::Relaxed);
        self.wake(ctx);
    }
}

struct Run<const KIND: u8> {
    script: Arc<Script>,
    link: ActorRef<Scripted<KIND>>,
    child: Child,
}

impl<const KIND: u8> Run<KIND> {
    fn of(acts: &[Act]) -> Self {
        let script = Arc::new(Script {
            acts: Mutex::new(acts.iter().copied().collect()),
            ..Script::default()
        });
        let host = Host {
            exit: script.clone(),
            ..Host::real().unwrap()
        };
        let role = Scripted::<KIND>::ROLE;
        let (slot, link) = (
            ActorSlot::new(&host, &Metrics::default(), "scripted", role, Subject::Node),
            ActorRef::new(&host),
        );
        let child = slot.occupy(Lane::Here, &link, script.clone());
        Run { script, link, child }
    }

    fn shown(&self) -> (ActorState, u64) {
        let view = self.child.slot.views(None).remove(0);
        (view.state, view.restarts)
    }

    fn trouble_seconds(&self) -> Option<u64> {
        self.child.slot.problem().map(|(since, _)| since.elapsed().as_secs())
    }
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

fn paused(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    LocalSet::new().block_on(&runtime.unwrap(), test);
}

#[test]
fn an_actor_is_rebuilt_after_a_panic_and_a_fault_and_ends_when_fenced() {
    paused(async {
        let run = Run::<OF_DEPLOYMENT>::of(&[Act::Panic, Act::Fail, Act::Fence]);
        pass(600).await;
        assert_eq!(
            (run.shown(), run.script.steps.load(Ordering::Relaxed)),
            ((ActorState::Fenced, 2), 3)
        );
        assert_eq!(run.child.slot.metrics.restarts.get(), 2);
    });
}

#[test]
fn only_a_vital_actor_that_keeps_failing_ends_the_process() {
    paused(async {
        let (of_deployment, twice) = (
            Run::<OF_DEPLOYMENT>::of(&[Act::Panic; 9]),
            Run::<VITAL>::of(&[Act::Panic; 2]),
        );
        let (always, rarely) = (Run::<VITAL>::of(&[Act::Panic; 9]), Run::<VITAL>::of(&[Act::TimeOut; 9]));
        pass(2000).await;
        assert_eq!((of_deployment.shown().1, twice.shown().1, rarely.shown().1), (9, 2, 9));
        assert!(
            [of_deployment.script, twice.script, rarely.script]
                .iter()
                .all(|script| script.exits.lock().is_empty())
        );
        let exits = always.script.exits.lock();
        assert!(matches!(&exits[..], [reason] if reason.code() == 70 && reason.text().contains("panicked: injected")));
    });
}

#[test]
fn an_actor_that_fails_slowly_keeps_its_trouble_until_it_succeeds() {
    paused(async {
        let run = Run::<OF_DEPLOYMENT>::of(&[Act::TimeOut; 3]);
        pass(350).await;
        assert_eq!((run.shown().0, run.trouble_seconds()), (ActorState::Failing, Some(230)));
        pass(20).await;
        assert_eq!((run.shown(), run.trouble_seconds()), ((ActorState::Idle, 3), None));
    });
}

#[test]
fn progress_ends_a_passing_fault_during_a_long_step_but_no_blocking_one() {
    paused(async {
        let runs = [Act::Fail, Act::Block].map(|first| Run::<OF_DEPLOYMENT>::of(&[first, Act::Hang]));
        pass(100).await;
        assert!(
            runs.iter().all(|run| run.trouble_seconds().is_some()),
            "time alone is no success"
        );
        runs.iter()
            .for_each(|run| run.script.achieved.store(1, Ordering::Relaxed));
        pass(10).await;
        assert_eq!(runs.map(|run| run.trouble_seconds()), [None, Some(110)]);
    });
}

#[test]
fn an_actor_that_hangs_is_built_again() {
    paused(async {
        let (vital, auxiliary) = (Run::<VITAL>::of(&[Act::Spin]), Run::<AUXILIARY>::of(&[Act::Hang]));
        let others = [Act::Hang, Act::Spin].map(|act| Run::<OF_DEPLOYMENT>::of(&[act]));
        let shown = || [auxiliary.shown(), others[0].shown(), others[1].shown()];
        pass(1790).await;
        assert_eq!(vital.shown(), (ActorState::Idle, 1));
        assert_eq!(shown(), [(ActorState::Working, 0); 3]);
        pass(60).await;
        assert_eq!(shown(), [(ActorState::Idle, 1); 3]);
    });
}

#[test]
fn waiting_for_a_slow_store_is_progress() {
    paused(async {
        let acts = [Act::WaitForStore];
        let (with_gauge, without) = (Run::<OF_DEPLOYMENT>::of(&acts), Run::<AUXILIARY>::of(&acts));
        pass(7000).await;
        assert_eq!([with_gauge.shown(), without.shown()], [(ActorState::Working, 0); 2]);
    });
}

#[test]
fn an_auxiliary_actor_that_keeps_failing_is_reported_until_it_works_and_ends_no_process() {
    paused(async {
        let runs = [&[Act::Panic; 20][..], &[Act::Hang; 2], &[Act::Panic, Act::WaitForStore]].map(Run::<AUXILIARY>::of);
        let failing = || {
            runs.each_ref()
                .map(|run| run.child.slot.failing_auxiliaries().remove("scripted"))
        };
        pass(60).await;
        assert_eq!(failing(), [Some("panicked: injected".to_owned()), None, None]);
        pass(2000).await;
        assert!(matches!(failing(), [None, Some(error), None] if error.contains("no progress")));
        pass(2000).await;
        assert_eq!(failing(), [None, None, None]);
        assert!(runs.iter().all(|run| run.script.exits.lock().is_empty()));
    });
}

#[test]
fn hanging_again_is_a_trouble_and_only_a_vital_actor_then_fails_the_liveness() {
    paused(async {
        let (vital, other) = (
            Run::<VITAL>::of(&[Act::Hang; 20]),
            Run::<OF_DEPLOYMENT>::of(&[Act::Hang; 2]),
        );
        pass(100).await;
        assert_eq!(vital.child.slot.check_live(), Ok(()));
        pass(1800).await;
        assert!(vital.child.slot.check_live().unwrap_err().contains("no progress"));
        assert_eq!(
            (other.shown(), other.trouble_seconds()),
            ((ActorState::Stalled, 1), Some(1900))
        );
        assert_eq!(
            other.child.slot.check_live(),
            Ok(()),
            "it may wait for a store that does not answer"
        );
    });
}

#[test]
fn a_thread_that_does_not_run_its_actors_fails_the_liveness() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let thread = LocalSet::new();
    let run = thread.block_on(&runtime, async { Run::<OF_DEPLOYMENT>::of(&[]) });
    let live_after = async |seconds| {
        pass(seconds).await;
        run.child.slot.check_live()
    };
    assert_eq!(thread.block_on(&runtime, live_after(600)), Ok(()));
    assert!(
        runtime
            .block_on(live_after(61))
            .unwrap_err()
            .contains("its thread has been stuck")
    );
    assert_eq!(thread.block_on(&runtime, live_after(1)), Ok(()));
}

#[test]
fn a_mailbox_is_bounded_and_answers_during_a_step_and_a_lost_hint_only_delays() {
    paused(async {
        let (busy, idle) = (Run::<OF_DEPLOYMENT>::of(&[Act::Hang]), Run::<OF_DEPLOYMENT>::of(&[]));
        pass(1).await;
        (0..1000).for_each(|_| busy.link.clone().hint(ControlChanged));
        pass(1).await;
        assert_eq!(
            busy.script.messages.load(Ordering::Relaxed),
            limits::MAILBOX_CAPACITY as u64
        );
        assert_eq!(idle.script.steps.load(Ordering::Relaxed), 1);
        pass(10).await;
        assert_eq!(idle.script.steps.load(Ordering::Relaxed), 2);
    });
}

#[test]
fn idle_actors_of_deployments_pause_longer_only_while_there_are_many() {
    async fn steps_in_a_minute<const KIND: u8>(run: &Run<KIND>, actors: usize) -> u64 {
        let slot = &run.child.slot;
        let _others = Vec::from_iter((0..actors).map(|_| slot.add_child("other", Role::OfDeployment, Subject::Node)));
        pass(31).await;
        run.script.steps.store(0, Ordering::Relaxed);
        pass(60).await;
        assert_eq!(run.shown(), (ActorState::Idle, 0));
        run.script.steps.load(Ordering::Relaxed)
    }
    paused(async {
        let run = Run::<OF_DEPLOYMENT>::of(&[]);
        assert_eq!(steps_in_a_minute(&run, 7000).await, 2);
        assert_eq!(steps_in_a_minute(&run, 700).await, 6);
        assert_eq!(steps_in_a_minute(&Run::<VITAL>::of(&[]), 7000).await, 6);
    });
}
