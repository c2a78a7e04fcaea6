//! Searches a backup for changes: replays it into an [`Activity`], and makes rows and incidents of that.
//!
//! 1. A replay records the changes of the searched time. To find incidents, it also reads the history before that.
//! 2. If the request has a filter or wants an example, a second replay follows the documents.
//! 3. A first judgement shows which further evidence would help: the same time of the day before, or some documents.
//! 4. The judgement is repeated with that evidence, and the changes are divided into rows.

mod documents;

use std::collections::BTreeSet;

use headwater_model::{Ts, limits};
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::incidents::Incident;
use headwater_protocol::past::{Burst, ChangesRequest, DocumentDiff};

use crate::activity::{Activity, Cause};
use crate::backup::{Backup, Window, all_stretches};
use crate::incidents::{HISTORY_SECONDS, Judgement};
use crate::lines::Lines;
use crate::replay::{Event, Interest, Replay};
use crate::rows::{Table, rows};
use crate::runs::Runs;
use crate::selector::Selector;

/// The answer to a search.
pub struct Found {
    /// The incidents: those with a selection first, and the gravest at the top.
    pub incidents: Vec<Incident>,
    /// The rows, oldest first.
    pub rows: Vec<Burst>,
    /// The number of rows beyond the limit.
    pub left_out: usize,
    /// One of the changes, if the request asks for it.
    pub example: Option<DocumentDiff>,
}

/// Searches a window of the oplog, which the caller has chosen for the times of the request. `out` gets only warnings.
pub async fn changes(
    backup: &dyn Backup,
    window: &Window,
    request: &ChangesRequest,
    runs: &Runs,
    out: &Lines,
) -> Result<Found, RequestError> {
    let mut selector = Selector::new(&request.selection())?;
    selector.prepare(backup, out).await?;

    let search = Search {
        backup,
        request,
        selector: &selector,
        runs,
        since: ends(window)[0],
        out,
    };
    search.run(window).await
}

/// A valid request.
struct Search<'a> {
    backup: &'a dyn Backup,
    request: &'a ChangesRequest,
    selector: &'a Selector,
    runs: &'a Runs,
    /// The searched time begins after this position.
    since: Ts,
    out: &'a Lines,
}

impl<'a> Search<'a> {
    async fn run(&self, window: &Window) -> Result<Found, RequestError> {
        let (mut activity, scope) = self.read_with_history(window).await?;

        let mut example = None;
        if self.reads_documents() {
            for (member, stretch) in all_stretches(window) {
                let matching = self.mark_matching(member, stretch, &mut activity).await?;
                example = example.or(matching);
            }
        }

        let selection = self.request.selection();
        let mut judgement = match scope {
            Scope::Searched => Judgement::without_incidents(&activity),
            Scope::Everything => Judgement::of(&activity, &selection),
        };
        if self.add_evidence(&judgement, &mut activity).await {
            judgement = Judgement::of(&activity, &selection);
        }

        let limit = self.request.limit.map_or(usize::MAX, |limit| limit as usize);
        let Table { rows, left_out } = rows(&activity, &judgement, &selection, self.request.fold, limit);
        Ok(Found {
            incidents: judgement.incidents().take(limit).cloned().collect(),
            rows,
            left_out,
            example: if self.request.example { example } else { None },
        })
    }

    /// Reads the previous day and the documents that can refine a first judgement. Returns whether it tried to read any.
    async fn add_evidence(&self, judgement: &Judgement, activity: &mut Activity<'_>) -> bool {
        let day = judgement.day_before(activity);
        let times = judgement.times_to_read(activity);

        if let Some([since, until]) = day {
            // A young backup does not reach back to the day before. The error is ignored, and the rest of the history decides.
            _ = self.add_day_before(since, until, activity).await;
            activity.sort_marks();
        }

        let mut room = limits::INCIDENT_DOCUMENTS_MAX;
        for &[since, until] in &times {
            // Without its documents, an incident leaves more rows to the user.
            if room == 0 || self.add_documents(since, until, &mut room, activity).await.is_err() {
                break;
            }
        }
        day.is_some() || !times.is_empty()
    }

    fn reads_documents(&self) -> bool {
        self.selector.has_filter() || self.request.example
    }

    /// Reads the changes of a window, and for incidents the history before it too. If that fails, it warns and reads less.
    async fn read_with_history(&self, window: &Window) -> Result<(Activity<'a>, Scope), RequestError> {
        if !self.request.find_incidents {
            return Ok((self.read_activity(window, Scope::Searched).await?, Scope::Searched));
        }

        let begin = Ts::new(self.since.seconds().saturating_sub(HISTORY_SECONDS), 0);
        let result = match self.backup.stretches(begin, ends(window)[1]).await {
            Ok(history) => self.read_activity(&history, Scope::Everything).await,
            Err(error) => Err(error),
        };
        // A conflict, such as a reader that has disconnected, would end a smaller search too.
        let reason = match result {
            Err(error) if error.kind != RequestErrorKind::Conflict => error.message,
            result => return Ok((result?, Scope::Everything)),
        };

        if let Ok(activity) = self.read_activity(window, Scope::Everything).await {
            self.out
                .warn(format!("the time before the search cannot be compared: {reason}"))
                .await?;
            return Ok((activity, Scope::Everything));
        }

        // The searched collections alone may still fit into memory.
        let activity = self.read_activity(window, Scope::Searched).await?;
        self.out.warn(format!("no incidents can be found: {reason}")).await?;
        Ok((activity, Scope::Searched))
    }

    /// Replays a window into a new activity, and marks the deletions that TTL indexes explain.
    async fn read_activity(&self, window: &Window, scope: Scope) -> Result<Activity<'a>, RequestError> {
        let [begin, end] = ends(window);
        let everything = Interest::everything();
        let mut activity = Activity::new(begin, self.since, end, self.runs);
        let mut members_with_sizes = BTreeSet::new();

        for (member, stretch) in all_stretches(window) {
            let Some(mut replay) = self.backup.replay(member, stretch, &everything, self.out).await? else {
                continue;
            };
            replay.warn_only_of(&self.selector.namespaces, self.since);
            if members_with_sizes.insert(member) {
                activity.add_sizes(replay.sizes());
            }

            let mut expiring = BTreeSet::new();
            while let Some(event) = replay.next().await? {
                let is_listed = self.selector.lists(&event);
                if scope == Scope::Searched && !is_listed && event.operation.is_of_document() {
                    continue;
                }

                let is_recent = event.at > self.since;
                // If documents decide, `mark_matching` marks the searched changes later.
                let is_searched = is_recent && is_listed && !self.reads_documents() && self.selector.admits(&event);
                activity.add(&event, is_searched, cause(&event, &replay))?;
                if is_recent && event.may_be_automatic_deletion() && replay.expires(event.collection) {
                    expiring.insert(event.collection);
                }
            }
            activity.add_actions(replay.into_actions());
            activity.sort_marks();

            match self.mark_expired(member, stretch, &expiring, &mut activity).await {
                Err(error) if error.kind == RequestErrorKind::NotRestorable => {
                    let remark = format!("expiry cannot be told from other deletions: {}", error.message);
                    self.out.warn(remark).await?;
                }
                result => result?,
            }
        }
        Ok(activity)
    }

    async fn add_day_before(&self, since: Ts, until: Ts, activity: &mut Activity<'_>) -> Result<(), RequestError> {
        let everything = Interest::everything();
        let window = self.backup.stretches(since, until).await?;

        for (member, stretch) in all_stretches(&window) {
            let Some(mut replay) = self.backup.replay(member, stretch, &everything, self.out).await? else {
                continue;
            };
            replay.warn_only_of(&Namespaces::Nothing, Ts::MAX);
            while let Some(event) = replay.next().await? {
                activity.add(&event, false, cause(&event, &replay))?;
            }
        }
        Ok(())
    }
}

/// The collections whose changes are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Searched,
    Everything,
}

/// Where a window begins and ends.
fn ends(window: &Window) -> [Ts; 2] {
    let begin = window.iter().flatten().map(|stretch| stretch.start.until).min();
    let end = window.iter().flatten().map(|stretch| stretch.until).max();
    [begin, end].map(Option::unwrap_or_default)
}

/// What the catalog says about the cause of the last change of a replay.
fn cause(event: &Event, replay: &Replay<'_>) -> Cause {
    if replay.excludes(event) {
        Cause::NotBackedUp
    } else if event.may_be_automatic_deletion() && replay.is_capped(event.collection) {
        Cause::Cap
    } else {
        Cause::Client
    }
}
