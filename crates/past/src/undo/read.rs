//! Reads what the plan of an undo needs: the oplog of every member up to the present, and the documents before it.

use std::collections::BTreeMap;

use headwater_model::Ts;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use super::{CatalogPlan, Intent, NEARBY_SECONDS, Survey, UndoPlan};
use crate::backup::{Backup, Window};
use crate::journal::{Followed, Journal};
use crate::lines::Lines;
use crate::replay::Interest;

impl UndoPlan {
    /// Plans the undo of changes after `since` and up to `until`. The window has one stretch for each member, from
    /// `since` to `end`.
    pub async fn read(
        backup: &dyn Backup,
        window: &Window,
        intent: &Intent,
        since: Ts,
        until: Ts,
        end: Ts,
        out: &Lines,
    ) -> Result<UndoPlan, RequestError> {
        let mut intent = intent.clone();
        intent.selector.prepare(backup, out).await?;

        let everything = Interest::everything();
        let mut present = backup.deployment_at(end, &Namespaces::Nothing).await?;
        let mut followed = Followed::new();

        // A replay can reveal more collections that the journal must follow. It is then repeated with them.
        loop {
            let mut survey = Survey::new(&intent, since, until, end);
            // If only a part of the left rows can be read, that part is forgotten, and the plan reports those rows as left.
            if !matches!(read_left_rows(backup, window, &mut survey, out).await, Ok(true)) {
                survey = Survey::new(&intent, since, until, end);
            }

            let mut journal = Journal::new(backup.scratch(), followed.clone());
            for (member, stretches) in window.iter().enumerate() {
                let Some(stretch) = stretches.first().map(|stretch| stretch.begun_earlier(NEARBY_SECONDS)) else {
                    continue;
                };
                let Some(mut replay) = backup.replay(member, &stretch, &everything, out).await? else {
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
                    if event.may_be_automatic_deletion() && replay.expires(event.collection) {
                        survey.leftovers.add_expiring(event.collection);
                    }
                    survey.add(event, member as u32, &mut journal).await?;
                }

                if let Some((_, name)) = changed.iter().find(|(uuid, _)| replay.lacks(**uuid)) {
                    return Err(broken(&format!(
                        "{name} entered or left the backup in that time; choose other collections with --ns-include"
                    )));
                }
            }

            let histories = journal.finish();
            // Plans need the whole history of a renamed collection, and the journal then needs the successors of dropped ones.
            if histories.renamed.keys().any(|uuid| !followed.contains_key(uuid)) {
                followed = histories.renamed;
                continue;
            }

            let start = backup.deployment_at(since, &histories.names()?).await?;
            if let Some(doubt) = start.doubts.first() {
                return Err(broken(doubt));
            }
            let catalog = CatalogPlan::new(&survey, &histories, &start, &present)?;
            if catalog.followed != followed {
                followed = catalog.followed;
                continue;
            }

            if backup.is_cluster() {
                present = backup.deployment_at(end, &catalog.names()?).await?;
            }
            let mut replacements = BTreeMap::new();
            for (position, name) in catalog.replacements() {
                replacements.insert(position, backup.deployment_at(position, &Namespaces::One(name)).await?);
            }

            return UndoPlan::new(
                &mut survey,
                &histories,
                catalog,
                &start,
                &present,
                &replacements,
                backup.scratch(),
            )
            .await;
        }
    }
}

/// Replays the left rows of an incident up to where the replay of the plan begins. Returns whether the backup has all
/// of that time.
async fn read_left_rows(
    backup: &dyn Backup,
    window: &Window,
    survey: &mut Survey<'_>,
    out: &Lines,
) -> Result<bool, RequestError> {
    let since = survey.since;
    let Some(begin) = survey
        .leftovers
        .begin_of_undecided_rows()
        .filter(|begin| *begin < since)
    else {
        return Ok(true);
    };

    let everything = Interest::everything();
    let earlier = backup.stretches(begin, since).await?;
    for (member, stretches) in window.iter().enumerate() {
        let end = stretches
            .first()
            .map_or(since, |stretch| stretch.begun_earlier(NEARBY_SECONDS).start.until);
        if end <= begin {
            continue;
        }

        let Some(stretch) = earlier.get(member).and_then(|all| all.first()?.covering(begin, end)) else {
            return Ok(false);
        };
        let Some(mut replay) = backup.replay(member, &stretch, &everything, out).await? else {
            return Ok(false);
        };
        while let Some(event) = replay.next().await? {
            if !replay.excludes(&event) {
                survey.leftovers.add_earlier(&event);
            }
        }
    }
    Ok(true)
}

/// The error for a backup that lacks some of the changes.
pub fn broken(reason: &str) -> RequestError {
    RequestError::new(
        RequestErrorKind::NotRestorable,
        format!("an undo needs every change from --since to the present, but {reason}"),
    )
}
