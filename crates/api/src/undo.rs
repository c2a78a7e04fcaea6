//! Takes back selected changes at the source. An undo checks that the server is the source and that the backup has caught up,
//! makes its plan, records the run in the audit log, and only then writes.
//!
//! A *run* is one execution that writes or decides, as the audit log records it. No lock keeps two runs apart, so `run_undo` reads
//! the recorded runs three times, and the order matters:
//!
//! 1. Before the backup catches up. The plan sees all writes of the runs that have ended by then, so they are no *rivals*.
//! 2. After that wait, so that the plan knows every run whose writes it may meet in the oplog.
//! 3. While it writes, after its own run is recorded, to notice a rival that has begun meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::try_join;
use headwater_backup::replica_set::catch_up::Patience;
use headwater_model::{DeploymentName, Ts};
use headwater_past::Lines;
use headwater_past::live::LiveDatabase;
use headwater_past::runs::{Run, RunId};
use headwater_past::selector::Selector;
use headwater_past::undo::Intent;
use headwater_past::writer::Session;
use headwater_past_reads::answer::answer;
use headwater_past_reads::reading::Reading;
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::undo::{UndoRequest, UndoView};
use headwater_restore_jobs::pipe::ArchiveStream;

use crate::past::Past;
use crate::runs::Author;

/// A run that has not written for this long has lost its daemon: it waits at most a minute for a majority.
const SILENT_SECONDS: u64 = 180;

/// A request for an undo that has been checked.
struct CheckedUndo {
    request: UndoRequest,
    intent: Intent,
    /// Where the selected changes begin.
    since: At,
}

impl Past {
    /// Plans an undo, and carries it out unless it is a dry run. Returns the lines of the answer as a stream of bytes.
    pub async fn undo(
        self: &Arc<Self>,
        name: &DeploymentName,
        request: UndoRequest,
        author: Author,
    ) -> Result<ArchiveStream, RequestError> {
        let intent = Intent::new(&request)?;
        let options = request.options.clone();
        let subject = self.subject_to_write(name, &options).await?;
        let since = self.since(name, request.selection.since.as_ref(), &intent.selector)?;
        let since = since.ok_or_else(|| {
            RequestError::invalid(
                "an undo needs --since or --written-by, or --incident or --row; `headwater changes NAME` prints the command",
            )
        })?;

        let past = self.clone();
        let name = name.clone();
        // The answer needs no warning that the backup is behind its source: `run_undo` fails in that case.
        let behind = None;
        answer(&self.past_reads, subject, behind, &options, |reading, out| async move {
            past.run_undo(&name, CheckedUndo { request, intent, since }, author, &reading, &out)
                .await
        })
        .await
    }

    /// Where a selection begins: as it says, or before the incident, the rows or the first of the runs that it names.
    pub(crate) fn since(
        &self,
        name: &DeploymentName,
        given: Option<&At>,
        selector: &Selector,
    ) -> Result<Option<At>, RequestError> {
        if given.is_some() {
            return Ok(given.cloned());
        }
        if let Some([since, _]) = selector.bounds() {
            return Ok(Some(At::Position(since.into())));
        }

        // All writes of a run come after `planned`, the position at which its plan ended.
        let runs = self.runs(name);
        let begins = selector.written_by.iter().map(|id| {
            let begin = runs.iter().find_map(|(run, _)| (run.id == *id).then_some(run.planned));
            begin.ok_or_else(|| {
                RequestError::new(
                    RequestErrorKind::NotFound,
                    format!("the audit log has no run {id} of {name}; for an old one, pass --since too"),
                )
            })
        });
        let begins = begins.collect::<Result<BTreeSet<_>, _>>()?;
        Ok(begins.first().map(|begin| At::Position((*begin).into())))
    }

    /// Does the work of [`Past::undo`], and reports it to `out`.
    async fn run_undo(
        &self,
        name: &DeploymentName,
        undo: CheckedUndo,
        author: Author,
        reading: &Reading,
        out: &Lines,
    ) -> Result<(), RequestError> {
        let CheckedUndo {
            request,
            mut intent,
            since,
        } = undo;
        let live = LiveDatabase::connect(name, &request.uri, reading.subject.is_cluster(), "readWrite").await?;

        // Note which runs have ended before the backup catches up: the plan will see all their writes.
        // Only a run without an outcome has an age.
        let earlier_runs = self.runs(name);
        let mut ended: BTreeSet<RunId> = earlier_runs
            .iter()
            .filter_map(|(run, age)| age.is_none().then_some(run.id))
            .collect();

        // Both steps wait for the agent, so they run at the same time.
        let identifying = self
            .identity
            .require_source(name, &live, request.allow_other_server, out);
        let catching_up = self.present.present(name, None, Patience::Long);
        let (server, present) = try_join(identifying, catching_up.map(Ok)).await?;

        // The backup has grown during the wait, so look it up again.
        let subject = self.subject(name, &request.options).await?;
        let reading = reading.of(subject);
        if let Some(behind) = present.behind(reading.subject.latest().await?) {
            let message = format!(
                "an undo needs the source's last writes in the backup: {}",
                behind.reason
            );
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        }

        // Read the runs again, since more may have begun during the wait.
        intent.runs = self.runs(name).into_iter().map(|(run, _)| run).collect();
        let end = intent.selector.bounds().map(|[_, until]| At::Position(until.into()));
        let until = request.selection.until.or(end).unwrap_or(At::Latest);
        let mut plan = reading.plan_undo(&intent, &since, &until, out).await?;
        plan.view.server = Some(server);
        plan.check(&live, out).await?;
        plan.announce(out).await?;

        let has_work = plan.view.has_work();
        let is_recorded = if has_work {
            !request.dry_run
        } else {
            (!request.dry_run || request.record_decision) && plan.is_new_decision(&intent)
        };
        if !is_recorded {
            return Ok(());
        }

        let mut session = Session::start(&live).await?;
        let id = session.run;
        let since = plan.since;
        let until = plan.until;
        let run = Run {
            id,
            since,
            until,
            planned: plan.end,
            reverts: intent.selector.written_by.clone(),
            footprint: plan.footprint,
            node: Some(self.ctx.node.0),
            is_complete: false,
        };
        let view = UndoView {
            run: Some(id.to_string()),
            ..plan.view.clone()
        };
        let mut running = author.begin_run(name, "undo", run, view, summary).await?;

        // A rival is another run that may still be writing, and that takes back an overlapping span of time.
        let last_write = |run: &Run| *plan.last_writes.get(&run.id).unwrap_or(&run.planned);
        let dead = earlier_runs
            .iter()
            .filter(|(run, age)| has_died(*age, last_write(run), plan.end));
        ended.extend(dead.map(|(run, _)| run.id));
        let is_rival = |run: &Run| run.id != id && !ended.contains(&run.id) && run.since < until && since < run.until;
        // Each call reads the runs anew, to see a rival that begins later.
        let is_alone = || !self.runs(name).iter().any(|(run, _)| is_rival(run));
        if has_work {
            plan.carry_out(&intent, &mut session, &is_alone, &mut running.view, out)
                .await?;
        }

        // Rejected writes do not fail an undo, which counts them among its conflicts.
        let has_failed = false;
        running.finish(has_failed).await;
        Ok(())
    }
}

/// The outcome of a run for the audit log. `view.write` is the number of planned writes.
fn summary(view: &UndoView) -> String {
    let conflicts = view.conflicts + view.definition_conflicts;
    let names = view.namespaces.join(", ");
    format!(
        "written {} of {}, conflicts {conflicts}, in {names}",
        view.written, view.write
    )
}

/// Whether a run without an outcome has lost its daemon, so that it is no rival of another one. The backup ends at `end`.
fn has_died(age_seconds: Option<u64>, last_write: Ts, end: Ts) -> bool {
    let is_old = age_seconds.is_some_and(|age| age > SILENT_SECONDS);
    let seconds_since_write = u64::from(end.seconds().saturating_sub(last_write.seconds()));
    is_old && seconds_since_write > SILENT_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_a_rival_only_while_it_is_young_or_writes() {
        let cases = [(3600, 3500), (3600, 10), (10, 3500)];
        let died = cases.map(|(age, silence)| has_died(Some(age), Ts::new(5000 - silence, 1), Ts::new(5000, 1)));
        assert_eq!(died, [true, false, false]);
    }
}
