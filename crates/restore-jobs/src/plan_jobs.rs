//! Plans are made by jobs, since one can take longer than any request may.
//!
//! A repeated request joins the job that runs for it, so a plan ends however slow the store is. A job whose client has gone ends
//! too. A plan that was shown is kept for the order that follows it.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_host::Host;
use headwater_model::{DeploymentName, eviction};
use headwater_protocol::admin::{At, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::planner::{FixedPlan, PlanProgress, Planned};

/// Plans of one deployment that a daemon makes at once. Each may hold a memtable.
const PLANS_RUNNING_MAX: usize = 8;
/// Plans that a daemon keeps for the order that follows them, at up to `RESTORE_TEXT_MAX_BYTES` each.
const PLANS_KEPT: usize = 64;

/// How long a request waits for a plan. Clients stop waiting after two minutes without an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// How long a job, or a plan that was shown, waits for the next request. A user who reads a plan decides within this time.
const KEPT_FOR: Duration = Duration::from_secs(300);
/// How long a result waits. Clients repeat their request at once, and a later one must see newer damage and newer writes.
const FETCHED_WITHIN: Duration = Duration::from_secs(10);
/// A request for `latest` joins only a job of at least this age. Joining a younger one saves little, and misses the writes since.
const LATEST_JOINS_AFTER: Duration = Duration::from_secs(10);

type Outcome<P> = Result<Arc<P>, RequestError>;

/// The making of one plan. `P` is [`Planned`], except in tests.
struct Job<P> {
    name: DeploymentName,
    request: RestoreRequest,
    began: Instant,
    last_requested: Mutex<Instant>,
    progress: Arc<PlanProgress>,
    outcome: watch::Sender<Option<Outcome<P>>>,
}

impl<P> Job<P> {
    async fn wait_until_abandoned(&self) {
        let deadline = || *self.last_requested.lock() + KEPT_FOR;
        while Instant::now() < deadline() {
            sleep_until(deadline()).await;
        }
    }
}

/// The jobs of a daemon whose result nobody has fetched yet.
pub(crate) struct PlanJobs<P = Planned>(Arc<Mutex<Vec<Arc<Job<P>>>>>);

impl<P> Default for PlanJobs<P> {
    fn default() -> Self {
        PlanJobs(Arc::default())
    }
}

impl<P: Send + Sync + 'static> PlanJobs<P> {
    /// The plan for a request, and whether its job began before this call. `work` makes it, unless a job does so already.
    pub async fn plan(
        &self,
        host: &Host,
        name: &DeploymentName,
        request: &RestoreRequest,
        work: impl FnOnce(Arc<PlanProgress>) -> BoxFuture<'static, Result<P, RequestError>>,
    ) -> Result<(Arc<P>, bool), RequestError> {
        let (job, is_joined) = self.join_or_start(host, name, request, work)?;
        let mut outcome = job.outcome.subscribe();
        let ended = async { outcome.wait_for(Option::is_some).await.ok()?.clone() };
        let Ok(Some(outcome)) = timeout(ANSWER_WITHIN, ended).await else {
            let message = format!("the restore is still being planned: {}", job.progress);
            return Err(RequestError {
                still_planning: true,
                ..RequestError::new(RequestErrorKind::Unavailable, message)
            });
        };

        self.0.lock().retain(|other| !Arc::ptr_eq(other, &job));
        Ok((outcome?, is_joined))
    }

    fn join_or_start(
        &self,
        host: &Host,
        name: &DeploymentName,
        request: &RestoreRequest,
        work: impl FnOnce(Arc<PlanProgress>) -> BoxFuture<'static, Result<P, RequestError>>,
    ) -> Result<(Arc<Job<P>>, bool), RequestError> {
        let mut jobs = self.0.lock();
        let now = Instant::now();
        let of_deployment = || jobs.iter().filter(|job| job.name == *name);
        let may_join = |job: &Job<P>| request.at != At::Latest || now >= job.began + LATEST_JOINS_AFTER;
        if let Some(job) = of_deployment().find(|job| job.request == *request && may_join(job)) {
            *job.last_requested.lock() = now;
            return Ok((job.clone(), true));
        }

        if of_deployment().filter(|job| job.outcome.borrow().is_none()).count() >= PLANS_RUNNING_MAX {
            let message = format!("{} restores of {name} are being planned; try again", PLANS_RUNNING_MAX);
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        }

        let job = Arc::new(Job {
            name: name.clone(),
            request: request.clone(),
            began: now,
            last_requested: Mutex::new(now),
            progress: Arc::default(),
            outcome: watch::Sender::new(None),
        });
        jobs.push(job.clone());

        let all_jobs = self.0.clone();
        let task_job = job.clone();
        let work = AssertUnwindSafe(work(job.progress.clone())).catch_unwind();
        // Detached, since a later request may join the job. It ends when nobody asks any more.
        host.spawn(async move {
            tokio::select! {
                biased;
                ended = work => {
                    let ended = ended.unwrap_or_else(|_| Err(RequestError::internal("the plan failed; the daemon's log has the cause")));
                    task_job.outcome.send_replace(Some(ended.map(Arc::new)));
                }
                () = task_job.wait_until_abandoned() => {}
            }

            // The request that fetches the result frees it, so this task must not hold it.
            let has_result = task_job.outcome.borrow().is_some();
            let weak_job = Arc::downgrade(&task_job);
            drop(task_job);
            if has_result {
                sleep(FETCHED_WITHIN).await;
            }
            all_jobs.lock().retain(|job| !Arc::downgrade(job).ptr_eq(&weak_job));
        }).detach();
        Ok((job, false))
    }
}

/// A plan that a user has seen, and may order next.
struct ShownPlan {
    deployment: DeploymentName,
    request: RestoreRequest,
    plan: FixedPlan,
    shown_at: Instant,
}

impl ShownPlan {
    fn answers(&self, name: &DeploymentName, request: &RestoreRequest) -> bool {
        self.deployment == *name && self.request == *request
    }
}

/// The plans that were shown lately, each with the request that orders it.
#[derive(Default)]
pub(crate) struct ShownPlans(Mutex<Vec<ShownPlan>>);

impl ShownPlans {
    pub fn keep(&self, name: &DeploymentName, mut request: RestoreRequest, plan: FixedPlan) {
        // The order will name the position that the plan has shown.
        if request.at == At::Latest {
            request.at = At::Position(plan.view().at);
        }

        let mut shown = self.0.lock();
        shown.retain(|other| other.shown_at.elapsed() < KEPT_FOR && !other.answers(name, &request));
        shown.push(ShownPlan {
            deployment: name.clone(),
            request,
            plan,
            shown_at: Instant::now(),
        });
        if shown.len() > PLANS_KEPT
            && let Some(oldest) = eviction::victim(shown.iter().map(|entry| &entry.deployment).zip(0..))
        {
            shown.remove(oldest);
        }
    }

    /// Removes the plan of an order, so that a second attempt makes a new one.
    pub fn take(&self, name: &DeploymentName, request: &RestoreRequest) -> Option<FixedPlan> {
        let mut shown = self.0.lock();
        let index = shown.iter().position(|entry| entry.answers(name, request))?;
        let ShownPlan { plan, shown_at, .. } = shown.remove(index);
        (shown_at.elapsed() < KEPT_FOR).then_some(plan)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use headwater_protocol::admin::Destination;

    use super::*;

    /// Asks for a plan that takes ten minutes, and counts the jobs that begin.
    async fn ask(jobs: &PlanJobs<u32>, begun: &Arc<AtomicU32>, include: &str) -> Result<u32, RequestError> {
        let request = RestoreRequest {
            include: vec![include.to_owned()],
            ..RestoreRequest::everything(At::Latest, Destination::Archive)
        };
        let work = |_| {
            let (number, held) = (begun.fetch_add(1, Ordering::Relaxed), begun.clone());
            let slow = async move {
                sleep(Duration::from_secs(590)).await;
                drop(held);
                Ok(number)
            };
            slow.boxed()
        };
        let (host, name) = (Host::real().unwrap(), DeploymentName::new("shop").unwrap());
        jobs.plan(&host, &name, &request, work).await.map(|(plan, _)| *plan)
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_request_joins_its_job_and_an_abandoned_job_ends() {
        let (jobs, begun) = (PlanJobs::default(), Arc::default());
        let mut requests = 1;
        while let Err(refusal) = ask(&jobs, &begun, "a.*").await {
            assert!(refusal.still_planning && refusal.message.contains("being read"));
            requests += 1;
        }
        assert_eq!((requests, begun.load(Ordering::Relaxed)), (10, 1));

        let names = Vec::from_iter((0..=PLANS_RUNNING_MAX).map(|n| format!("db{n}.*")));
        let answers = futures::future::join_all(names.iter().map(|name| ask(&jobs, &begun, name))).await;
        let waiting = answers
            .iter()
            .filter(|answer| answer.as_ref().is_err_and(|refusal| refusal.still_planning));
        assert_eq!(waiting.count(), PLANS_RUNNING_MAX);
        sleep(KEPT_FOR).await;
        assert_eq!((Arc::strong_count(&begun), jobs.0.lock().len()), (1, 0));
    }
}
