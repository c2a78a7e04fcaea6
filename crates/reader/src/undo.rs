//! Reads what the plan of an undo needs: the oplog of every member up to the present, and the documents before it.

use std::collections::BTreeMap;

use headwater_model::Ts;
use headwater_past::Lines;
use headwater_past::journal::{Followed, Journal};
use headwater_past::replay::Interest;
use headwater_past::undo::{CatalogPlan, Intent, NEARBY_SECONDS, Survey, UndoPlan};
use headwater_point::naming::Namespaces;
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::reading::Reading;
use crate::search::Window;

impl Reading {
    /// Plans an undo. The subject must have the source's last write.
    pub async fn plan_undo(
        &self,
        intent: &Intent,
        since: &At,
        until: &At,
        out: &Lines,
    ) -> Result<UndoPlan, RequestError> {
        let end = self.subject.latest().await?;
        let mut remarks = Vec::new();
        let since = self.begin_at(since, end, &mut remarks).await?;
        let until = self.end_at(until, end, &mut remarks).await?.min(end);
        for remark in remarks {
            out.warn(remark).await?;
        }

        if since > until {
            return Err(RequestError::invalid(
                "--since is later than --until, or in the future; choose an earlier one",
            ));
        }
        self.despite_grooms(|| Box::pin(self.plan_between(intent, [since, until, end], out)))
            .await
    }

    async fn plan_between(
        &self,
        intent: &Intent,
        [since, until, end]: [Ts; 3],
        out: &Lines,
    ) -> Result<UndoPlan, RequestError> {
        let (at, everything) = (|position: Ts| At::Position(position.into()), Interest::everything());
        let window = self.unbroken_window(since).await?;
        let (mut present, mut followed) = (self.open(&at(end), &Namespaces::Nothing).await?, Followed::new());
        loop {
            let mut survey = Survey::new(intent, since, until, end);
            let mut journal = Journal::new(&self.scratch, followed.clone());
            for (member, (set, stretches)) in (0..).zip(&window) {
                let Some(stretch) = stretches.first().map(|one| one.begun_earlier(NEARBY_SECONDS)) else {
                    continue;
                };
                let Some(mut replay) = self.start_replay(set, &stretch, &everything, out).await? else {
                    continue;
                };
                let mut changed = BTreeMap::new();
                while let Some(event) = replay.next().await? {
                    // The undo of its drop would bring such a collection back empty.
                    if replay.excludes(&event) {
                        continue;
                    }
                    if event.at > since && intent.selector.follows(&event) {
                        changed
                            .entry(event.collection)
                            .or_insert_with(|| event.namespace.clone());
                    }
                    survey.add(event, member, &mut journal).await?;
                }
                if let Some((_, name)) = changed.iter().find(|(uuid, _)| replay.lacks(**uuid)) {
                    return Err(broken(&format!(
                        "{name} entered or left the backup in that time; choose other collections with --ns"
                    )));
                }
            }
            let histories = journal.finish();
            // Plans need the whole history of a renamed collection, and the journal then needs the successors of dropped ones.
            if histories.renamed.keys().any(|uuid| !followed.contains_key(uuid)) {
                followed = histories.renamed;
                continue;
            }
            let start = self.open(&at(since), &histories.names()?).await?;
            if let Some(doubt) = start.doubts.first() {
                return Err(broken(doubt));
            }
            let catalog = CatalogPlan::new(&survey, &histories, &start, &present)?;
            if catalog.followed != followed {
                followed = catalog.followed;
                continue;
            }
            if self.subject.is_cluster() {
                present = self.open(&at(end), &catalog.names()?).await?;
            }
            let mut replacements = BTreeMap::new();
            for (position, name) in catalog.replacements() {
                replacements.insert(position, self.open(&at(position), &Namespaces::One(name)).await?);
            }
            return UndoPlan::new(
                &mut survey,
                &histories,
                catalog,
                [&start, &present],
                &replacements,
                &self.scratch,
            )
            .await;
        }
    }

    /// At most one stretch for each member. It reaches to that member's last entry, since a transaction commits before its
    /// entries are written.
    async fn unbroken_window(&self, since: Ts) -> Result<Window<'_>, RequestError> {
        let (window, coverage) = self.window(Some(&At::Position(since.into())), None, 0).await?;
        if coverage.from > since {
            return Err(broken(&format!("the stored oplog begins at {}", coverage.from)));
        }
        if let Some(gap) = coverage.gaps.first() {
            return Err(broken(gap));
        }

        match window
            .iter()
            .find_map(|(set, stretches)| Some((&set.id, stretches.get(1)?.start.until)))
        {
            Some((set, at)) => Err(broken(&format!(
                "the backup of {set} was repaired or synced again at {at}"
            ))),
            None => Ok(window),
        }
    }
}

fn broken(why: &str) -> RequestError {
    RequestError::new(
        RequestErrorKind::NotRestorable,
        format!("an undo needs every change from --since to the present, but {why}"),
    )
}
