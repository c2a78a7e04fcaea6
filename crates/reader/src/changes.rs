//! Searches the stored oplog for bursts of changes, and for incidents.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::Ts;
use headwater_past::Lines;
use headwater_past::bursts::Bursts;
use headwater_past::dataset::Dataset;
use headwater_past::incidents::{Activity, HISTORY_SECONDS};
use headwater_past::journal::{Followed, Journal};
use headwater_past::replay::Interest;
use headwater_past::runs::Runs;
use headwater_past::selector::Selector;
use headwater_past::stretches::Stretch;
use headwater_point::naming::Namespaces;
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::incidents::Incident;
use headwater_protocol::past::{ChangesRequest, PastLine};

use crate::reading::{Reading, Uuids};
use crate::search::Window;

/// How far back `changes` searches by default. Its cost grows with the oplog, and users look for a recent mistake.
const RECENT_SECONDS: u32 = 3600;

/// A valid request.
struct Search<'a> {
    request: &'a ChangesRequest,
    selector: &'a Selector,
    runs: &'a Runs,
    since: Ts,
    out: &'a Lines,
}

impl Search<'_> {
    fn reads_documents(&self) -> bool {
        self.selector.has_filter() || self.request.example
    }
}

/// Where a window begins and ends.
fn ends(window: &Window<'_>) -> [Ts; 2] {
    let all = || window.iter().flat_map(|(_, stretches)| stretches);
    [all().map(|one| one.start.until).min(), all().map(|one| one.until).max()].map(Option::unwrap_or_default)
}

impl Reading {
    /// Sends the bursts and the incidents that a request asks for.
    pub async fn changes(
        &self,
        request: &ChangesRequest,
        selector: &Selector,
        runs: &Runs,
        out: &Lines,
    ) -> Result<(), RequestError> {
        let (window, coverage) = self
            .window(request.since.as_ref(), request.until.as_ref(), RECENT_SECONDS)
            .await?;
        let [since, end] = ends(&window);
        let search = Search {
            request,
            selector,
            runs,
            since,
            out,
        };
        let history = [Ts::new(since.seconds().saturating_sub(HISTORY_SECONDS), 0), end];
        let counted = if request.find_incidents {
            async { self.count(&search, &self.window_of(history).await?).await }.await
        } else {
            self.count(&search, &window).await
        };
        let (mut bursts, incidents) = match counted {
            Err(refusal) if request.find_incidents && refusal.kind != RequestErrorKind::Conflict => {
                let counted = self.count(&search, &window).await?;
                out.warn(format!(
                    "the time before the search cannot be compared: {}",
                    refusal.message
                ))
                .await?;
                counted
            }
            counted => counted?,
        };
        for (set, stretches) in window.iter().filter(|_| search.reads_documents()) {
            for stretch in stretches {
                self.count_matching(set, stretch, (selector, runs), &mut bursts, out)
                    .await?;
            }
        }
        let example = bursts.example.take().filter(|_| request.example);
        let limit = request.limit.map_or(usize::MAX, |limit| limit as usize);
        let (found, left_out) = bursts.finish(limit, &request.selection(), end.seconds() - since.seconds(), &incidents);
        // Only the bursts show whether any document meets the filters.
        let is_found = |one: &Incident| {
            !selector.has_filter()
                || found
                    .iter()
                    .any(|burst| burst.first <= one.last && one.first <= burst.last)
        };
        let incidents: Vec<_> = incidents.into_iter().filter(is_found).take(limit).collect();
        for line in coverage.lines().into_iter().chain(example.map(PastLine::Difference)) {
            out.send(line).await?;
        }
        for incident in incidents {
            out.send(PastLine::Incident(Box::new(incident))).await?;
        }
        for burst in found {
            out.send(PastLine::Burst(Box::new(burst))).await?;
        }
        if left_out > 0 {
            out.warn(format!(
                "smaller bursts are left out: {left_out}; raise --limit to see them"
            ))
            .await?;
        }
        Ok(())
    }

    async fn window_of(&self, ends: [Ts; 2]) -> Result<Window<'_>, RequestError> {
        let [since, until] = ends.map(|position| At::Position(position.into()));
        Ok(self.window(Some(&since), Some(&until), 0).await?.0)
    }

    /// Replays a window once, for the incidents, and for the bursts unless these need documents.
    async fn count(&self, search: &Search<'_>, window: &Window<'_>) -> Result<(Bursts, Vec<Incident>), RequestError> {
        let Search {
            request,
            selector,
            runs,
            since,
            out,
        } = *search;
        let ([begin, end], everything) = (ends(window), Interest::everything());
        let (mut bursts, mut activity) = (Bursts::default(), Activity::new([begin, since, end], runs));
        if search.reads_documents() && !request.find_incidents {
            return Ok((bursts, Vec::new()));
        }
        for (set, stretches) in window {
            let mut is_first = true;
            for stretch in stretches {
                let Some(mut replay) = self.start_replay(set, stretch, &everything, out).await? else {
                    continue;
                };
                replay.warn_only_of(
                    &selector.namespaces,
                    if search.reads_documents() { Ts::MAX } else { since },
                );
                if std::mem::take(&mut is_first) {
                    activity.add_profiles(replay.profiles());
                }
                while let Some(event) = replay.next().await? {
                    let is_searched = event.at > since && selector.lists(&event) && selector.admits(&event);
                    if request.find_incidents && !replay.excludes(&event) {
                        activity.add(&event, is_searched);
                    }
                    if is_searched && !search.reads_documents() {
                        bursts.add(event, runs)?;
                    }
                }
                let actions = replay.into_actions();
                bursts.add_actions(actions.clone());
                activity.add_actions(actions);
            }
        }
        let mut incidents = activity.incidents(&request.selection());
        // Most backups lack that day at first.
        if let Some(day) = activity.day_before(&incidents)
            && self.add_day_before(day, &mut activity, out).await.is_ok()
            && !activity.is_incomplete
        {
            incidents = activity.incidents(&request.selection());
        } else if activity.is_incomplete && incidents.is_empty() {
            let remark = "the changes are too varied to find incidents among them; narrow --since and --until";
            out.warn(remark.to_owned()).await?;
        }
        Ok((bursts, incidents))
    }

    async fn add_day_before(
        &self,
        ends: [Ts; 2],
        activity: &mut Activity<'_>,
        out: &Lines,
    ) -> Result<(), RequestError> {
        let everything = Interest::everything();
        for (set, stretches) in self.window_of(ends).await? {
            for stretch in &stretches {
                let Some(mut replay) = self.start_replay(set, stretch, &everything, out).await? else {
                    continue;
                };
                replay.warn_only_of(&Namespaces::Nothing, Ts::MAX);
                while let Some(event) = replay.next().await? {
                    activity.add(&event, false);
                }
            }
        }
        Ok(())
    }

    /// Counts the changes of documents in a stretch that meet the filters.
    async fn count_matching(
        &self,
        set: &Arc<ReplicaSetContext>,
        stretch: &Stretch,
        (selector, runs): (&Selector, &Runs),
        bursts: &mut Bursts,
        out: &Lines,
    ) -> Result<(), RequestError> {
        let (everything, mut followed) = (Interest::everything(), Followed::new());
        let histories = loop {
            let Some(mut replay) = self.start_replay(set, stretch, &everything, out).await? else {
                return Ok(());
            };
            let mut journal = Journal::new(&self.scratch, followed.clone());
            while let Some(event) = replay.next().await? {
                let is_chosen = event.is_in(&selector.namespaces);
                if is_chosen || journal.follows(event.collection) {
                    let is_candidate = is_chosen && selector.admits(&event);
                    journal.add(event, 0, is_candidate).await?;
                }
            }
            let histories = journal.finish();
            if histories.renamed == followed {
                break histories;
            }
            followed = histories.renamed;
        };
        let start = self
            .materialize(
                set,
                &stretch.start,
                &histories.names()?,
                Uuids::new(),
                self.scratch.clone(),
            )
            .await?;
        bursts
            .add_matching(
                &histories,
                &Dataset::of_replica_set(stretch.start.until, start),
                selector,
                runs,
            )
            .await
    }
}
