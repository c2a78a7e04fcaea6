//! A simulated process: a `LocalSet` of its own, which is dropped when the process is killed, and a simulated host.
//!
//! The parts of the host outlive the process. So a kill first *fences* the process: from then on its disk, its network and
//! its tasks are dead, and whatever its destructors still do has no effect.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::Future;
use std::panic::Location;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use headwater_host::lanes::MakeLocal;
use headwater_host::spawn::Probe;
use headwater_host::{Blocking, Entropy, Exit, ExitReason, Host, Lane, Lanes, Resources, Spawn};
use headwater_model::Parallelism;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::task::LocalSet;
use tokio::time::{Instant, Sleep};

use crate::oracle::tasks::Orphans;
use crate::task_faults::TaskProbe;
use crate::time::Clock;
use crate::trace;

/// Whether a process is alive; shared with everything that acts for it.
#[derive(Clone, Debug)]
pub struct KillSwitch(Arc<AtomicBool>);

impl KillSwitch {
    /// Whether the process is alive.
    pub fn is_alive(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// How irregularly the tasks of a process are scheduled.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// How many of a thousand polls of a task are postponed once.
    pub put_off: u32,
    /// The maximum duration of a blocking call, in milliseconds.
    pub blocking_ms: u64,
}

/// Starts a task of the world, or of the process that is running.
#[expect(clippy::disallowed_methods, reason = "the simulation is the host")]
pub(crate) fn spawn(task: impl Future<Output: 'static> + 'static) {
    tokio::task::spawn_local(task);
}

/// The message of an injected panic.
pub(crate) const INJECTED: &str = "a panic that the simulation injected";

/// The faults that the actors of a process meet.
#[derive(Debug, Default)]
pub struct ActorFaults {
    /// The types of actors that have run.
    pub seen: BTreeSet<&'static str>,
    /// A type whose actors panic, after how many polls, and how often in a row.
    pub panics: Option<(&'static str, u32, u32)>,
    /// How many of a thousand messages are lost.
    pub lost: u32,
}

/// The cores and the memory of the process with this seed.
fn machine(seed: u64) -> Parallelism {
    let mut rng = SmallRng::seed_from_u64(seed.wrapping_add(2));
    let cores = 1 << rng.random_range(0..=6);
    let memory_bytes = (512 << 20) << rng.random_range(0..=7);
    Parallelism::new(cores, memory_bytes)
}

type Job = Pin<Box<dyn Future<Output = ()>>>;

/// A process. Dropping the handle leaves it running; [`Process::kill`] ends it.
pub struct Process {
    name: &'static str,
    life: KillSwitch,
    set: Rc<RefCell<Option<LocalSet>>>,
    paused_until: Rc<Cell<Option<Instant>>>,
    exit: Arc<Mutex<Option<String>>>,
    /// The faults of its actors.
    pub actor_faults: Arc<Mutex<ActorFaults>>,
}

impl Process {
    /// Starts a process on this thread, within a `LocalSet` that is polled. `main` gets the simulated host and runs within
    /// the process.
    #[expect(clippy::disallowed_methods, reason = "the simulation is the host")]
    pub fn start<F: Future<Output = ()> + 'static>(
        name: &'static str,
        seed: u64,
        clock: Clock,
        schedule: Schedule,
        main: impl FnOnce(Host, KillSwitch) -> F,
    ) -> Process {
        let life = KillSwitch(Arc::new(AtomicBool::new(true)));
        let exit = Arc::new(Mutex::new(None));
        let (queue, mut jobs) = mpsc::unbounded_channel::<Box<dyn FnOnce() -> Job + Send>>();
        let actor_faults = Arc::<Mutex<ActorFaults>>::default();
        let tasks = Arc::new(Tasks {
            orphans: Orphans::default(),
            actor_faults: actor_faults.clone(),
            life: life.clone(),
            queue,
            rng: Mutex::new(SmallRng::seed_from_u64(seed)),
            schedule,
        });
        let host = Host {
            clock: Arc::new(clock),
            entropy: Arc::new(Bytes(Mutex::new(SmallRng::seed_from_u64(seed.wrapping_add(1))))),
            blocking: tasks.clone(),
            lanes: tasks.clone(),
            spawn: tasks,
            resources: Resources::new(machine(seed)),
            target_transport: None,
            exit: Arc::new(Ends {
                life: life.clone(),
                reason: exit.clone(),
            }),
        };
        let set = LocalSet::new();
        set.spawn_local(async move {
            while let Some(job) = jobs.recv().await {
                spawn(job());
            }
            std::future::pending::<()>().await;
        });
        set.spawn_local(main(host, life.clone()));
        let set = Rc::new(RefCell::new(Some(set)));
        let paused_until = Rc::new(Cell::new(None));
        spawn(Polling {
            name,
            set: set.clone(),
            life: life.clone(),
            paused_until: paused_until.clone(),
            wait: None,
        });
        Process {
            name,
            life,
            set,
            paused_until,
            exit,
            actor_faults,
        }
    }

    /// Whether the process is running.
    pub fn is_alive(&self) -> bool {
        self.life.is_alive()
    }

    /// Why the process ended itself, if it did. Returned only once.
    pub fn take_exit(&self) -> Option<String> {
        self.exit.lock().take()
    }

    /// Ends the process like kill -9 or a power failure.
    pub fn kill(&self) {
        self.life.0.store(false, Ordering::Relaxed);
        // While the process is being polled it cannot be dropped here; then it is dropped at the end of the poll.
        if let Ok(mut set) = self.set.try_borrow_mut() {
            let before = trace::process(self.name);
            drop(set.take());
            trace::process(before);
        }
    }

    /// Pauses the process, like SIGSTOP, and SIGCONT after a while.
    pub fn pause(&self, span: Duration) {
        self.paused_until.set(Some(Instant::now() + span));
    }
}

/// Polls the `LocalSet` of a process within that of the world.
struct Polling {
    name: &'static str,
    set: Rc<RefCell<Option<LocalSet>>>,
    life: KillSwitch,
    paused_until: Rc<Cell<Option<Instant>>>,
    wait: Option<Pin<Box<Sleep>>>,
}

impl Future for Polling {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(until) = self.paused_until.get() {
            if Instant::now() < until {
                let mut wait = Box::pin(tokio::time::sleep_until(until));
                let waiting = wait.as_mut().poll(cx);
                self.wait = Some(wait);
                if waiting.is_pending() {
                    return Poll::Pending;
                }
            }
            self.paused_until.set(None);
            self.wait = None;
        }
        let cell = self.set.clone();
        let mut set = cell.borrow_mut();
        let Some(running) = set.as_mut() else {
            return Poll::Ready(());
        };
        let before = trace::process(self.name);
        let polled = Pin::new(running).poll(cx);
        if !self.life.is_alive() || polled.is_ready() {
            drop(set.take());
            trace::process(before);
            return Poll::Ready(());
        }
        trace::process(before);
        Poll::Pending
    }
}

struct Tasks {
    orphans: Orphans,
    life: KillSwitch,
    queue: mpsc::UnboundedSender<Box<dyn FnOnce() -> Job + Send>>,
    rng: Mutex<SmallRng>,
    schedule: Schedule,
    actor_faults: Arc<Mutex<ActorFaults>>,
}

impl Tasks {
    fn rng(&self) -> SmallRng {
        let mut rng = self.rng.lock();
        SmallRng::seed_from_u64(rng.next_u64())
    }

    fn start_job(&self, job: impl FnOnce() -> Job + Send + 'static) {
        if self.life.is_alive() {
            // Sending fails only while the process ends, when tasks are dropped without running.
            let _ = self.queue.send(Box::new(job));
        }
    }
}

impl Spawn for Tasks {
    fn start(&self, future: BoxFuture<'static, ()>) {
        let (rng, put_off) = (self.rng(), self.schedule.put_off);
        self.start_job(move || Box::pin(DelayedTask { future, rng, put_off }));
    }

    fn probe(&self, origin: &'static Location<'static>) -> Option<Box<dyn Probe>> {
        Some(Box::new(TaskProbe::new(origin.file(), self.orphans.clone())))
    }
}

impl Lanes for Tasks {
    fn start(&self, _: Lane, make: MakeLocal) {
        let (rng, put_off) = (self.rng(), self.schedule.put_off);
        self.start_job(move || {
            Box::pin(DelayedTask {
                future: make(),
                rng,
                put_off,
            })
        });
    }

    fn before_poll(&self, actor: &'static str) {
        let mut faults = self.actor_faults.lock();
        faults.seen.insert(actor);
        match &mut faults.panics {
            Some((chosen, polls @ 1.., _)) if *chosen == actor => *polls -= 1,
            Some((chosen, _, times @ 1..)) if *chosen == actor => {
                *times -= 1;
                trace::mark(&format!("panic: {actor}"));
                // Unlike `panic!`, this skips the hook, which reports every other panic as a violation.
                std::panic::resume_unwind(Box::new(INJECTED));
            }
            _ => {}
        }
    }

    fn loses_message(&self) -> bool {
        let lost = self.actor_faults.lock().lost;
        let is_lost = lost > 0 && self.rng.lock().random_ratio(lost, 1000);
        if is_lost {
            trace::mark("actor: message lost");
        }
        is_lost
    }
}

impl Blocking for Tasks {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        let mut rng = self.rng();
        let most = self.schedule.blocking_ms;
        self.start_job(move || {
            Box::pin(async move {
                let delay = if rng.random_ratio(1, 8) {
                    rng.random_range(0..=most)
                } else {
                    0
                };
                if delay > 0 {
                    tokio::time::sleep(Duration::from_millis(delay)).await;
                }
                work();
            })
        });
    }
}

/// Creates orders of tasks that a fair queue never has: sometimes a task that could run is moved behind all others.
struct DelayedTask {
    future: Job,
    rng: SmallRng,
    put_off: u32,
}

impl Future for DelayedTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let put_off = self.put_off;
        if put_off > 0 && self.rng.random_range(0..1000) < put_off {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.future.as_mut().poll(cx)
    }
}

struct Bytes(Mutex<SmallRng>);

impl Entropy for Bytes {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill_bytes(bytes);
    }
}

struct Ends {
    life: KillSwitch,
    reason: Arc<Mutex<Option<String>>>,
}

impl Exit for Ends {
    fn exit(&self, reason: ExitReason) {
        if self.life.0.swap(false, Ordering::Relaxed) {
            trace::mark("process ended itself");
            if reason.text().contains(INJECTED) {
                trace::mark("actor: kept failing, and ended its process");
            }
            trace::line(&format!("exit {}: {}", reason.code(), reason.text()));
            *self.reason.lock() = Some(reason.text().to_owned());
        }
    }
}
