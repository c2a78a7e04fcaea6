//! The drill of the actors that only a setting starts: object locks, TLS, a second copy and an alert channel. Each panics
//! while it has work, and must finish that work after its restart.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use headwater_host::real::TlsAcceptor;
use headwater_protocol::integrity::AlertEvent;
use jiff::Timestamp;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use tokio::time::{sleep, timeout};

use crate::locked_bucket::LockedBucket;
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store_drill::{self, failed};
use crate::world::World;
use crate::{alarm, copy, run, user_actions};

/// Shorter than a step of an extension of locks.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Enough for the back-off of an actor, and several of its steps.
const RESTARTS_WITHIN: Duration = Duration::from_secs(20);

/// Sets up three daemons with a channel and a second copy.
pub fn adapt(draw: &mut Draw) {
    alarm::adapt(draw);
    (draw.has_copy, draw.daemons) = (true, 3);
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    // The acceptor reads real files. No connection uses it, and the trace has neither their names nor their content.
    let directory = tempfile::tempdir().map_err(failed)?;
    let pem = directory.path().join("daemon.pem");
    renew(&pem)?;
    let (tls, bucket) = (TlsAcceptor::open(&pem, &pem).map_err(failed)?, LockedBucket::default());
    for daemon in &world.daemons {
        let mut daemon = daemon.borrow_mut();
        (daemon.tls, daemon.locked_buckets) = (Some(tls.clone()), vec![bucket.client().map_err(failed)?]);
        daemon.kill(0);
    }
    store_drill::protect(world).await?;
    let rng = &mut world.parts.rng("optional actors");

    for at in 0..world.daemons.len() {
        panic_in(world, "certificate reloader", &[at], rng.random_range(0..4)).await?;
    }
    renew(&pem)?;
    sleep(RESTARTS_WITHIN).await;
    if tls.reload_if_changed().map_err(failed)? {
        return Err(failed("no daemon has loaded the renewed certificate"));
    }
    interrupt_locks(world, &bucket, rng).await?;
    interrupt_copy(world, rng).await?;
    interrupt_alarm(world, rng).await
}

/// Writes a new certificate and its key.
fn renew(pem: &Path) -> Result<(), Violation> {
    let new = rcgen::generate_simple_self_signed(["daemon".to_owned()]).map_err(failed)?;
    std::fs::write(pem, new.cert.pem() + &new.signing_key.serialize_pem()).map_err(failed)
}

pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) -> Result<(), Violation> {
    let waiting = async {
        while !is_so().await {
            sleep(LOOK_EVERY).await;
        }
    };
    let waited = timeout(run::LIVENESS, waiting).await;
    waited.map_err(|_| Violation::Stuck(run::LIVENESS.as_secs(), format!("the drill waits for {what}")))
}

/// Waits until the actor has panicked on one of these daemons, after so many polls.
async fn panic_in(world: &World, actor: &'static str, daemons: &[usize], polls: u32) -> Result<(), Violation> {
    let faults_of = |at: &usize| Some(world.daemons[*at].borrow().process.as_ref()?.actor_faults.clone());
    let faults: Vec<_> = daemons.iter().filter_map(faults_of).collect();
    faults
        .iter()
        .for_each(|one| one.lock().panics = Some((actor, polls, 1)));
    let has_panicked = async || faults.iter().any(|one| matches!(one.lock().panics, Some((_, _, 0))));
    until(&format!("a panic of the {actor}"), has_panicked).await?;
    faults.iter().for_each(|one| one.lock().panics = None);
    Ok(())
}

/// The status may show a date only when every lock has it.
async fn interrupt_locks(world: &World, bucket: &LockedBucket, rng: &mut SmallRng) -> Result<(), Violation> {
    bucket.add_a_day();
    // A rebuilt keeper reads the rule at once, and a running one only after minutes.
    panic_in(world, "lock keeper", &[0, 1, 2], 0).await?;
    until("an extension of the locks", async || bucket.is_partly_extended()).await?;
    panic_in(world, "lock keeper", &[0, 1, 2], rng.random_range(0..30)).await?;
    let mut shown: Option<Timestamp> = None;
    let is_shown = async || {
        let locks = user_actions::status(world, 0)
            .await
            .and_then(|mut status| status.locks.pop());
        shown = locks
            .filter(|locks| locks.days == bucket.days())
            .and_then(|locks| locks.until?.parse().ok());
        shown.is_some()
    };
    until("the date of the locks", is_shown).await?;
    match bucket.first_expiry() {
        first if first < shown => Err(failed(format!(
            "the status shows {shown:?}, and a lock ends at {first:?}"
        ))),
        _ => Ok(()),
    }
}

/// The copy must be whole right after a panic, and then get further.
async fn interrupt_copy(world: &World, rng: &mut SmallRng) -> Result<(), Violation> {
    let store = world.parts.copy.as_ref().ok_or_else(|| failed("there is no copy"))?;
    user_actions::snapshot(world, 0).await;
    panic_in(world, "copier", &[0, 1, 2], rng.random_range(0..100)).await?;
    copy::judge(world, copy::save(world, store).await).await?;
    let (_, source) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    let newest = crate::drill::newest(&source);
    let has_caught_up = async || {
        let sets = copy::shown(world).await;
        sets.iter().any(|set| set.restorable_to.map(Into::into) > Some(newest))
    };
    until("the copy", has_caught_up).await?;
    copy::judge(world, copy::save(world, store).await).await.map(drop)
}

/// The only daemon that has opened the incident must also resolve it.
async fn interrupt_alarm(world: &World, rng: &mut SmallRng) -> Result<(), Violation> {
    let pager = world
        .parts
        .pager
        .as_ref()
        .ok_or_else(|| failed("there is no channel"))?;
    let mut daemons = [0, 1, 2];
    daemons.shuffle(rng);
    let (survivor, lost) = daemons.split_at(1);
    for at in lost {
        world.daemons[*at].borrow_mut().kill(rng.random());
    }
    pager.until(AlertEvent::Begin, "no_leader").await?;
    for actor in ["leader alarm", "alert relay", "node supervisor"] {
        panic_in(world, actor, survivor, rng.random_range(0..4)).await?;
    }
    world.heal();
    pager.until(AlertEvent::End, "no_leader").await?;
    run::converge(world).await.map_or(Ok(()), Err)
}
