//! Carries out the plan of an undo: renames and collections, then documents, then indexes and views.

use std::collections::BTreeSet;

use bson::{Document, doc};
use bytes::Bytes;
use headwater_model::{Namespace, Ts};
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::naming::{Item, Kind};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::PastLine;
use headwater_protocol::undo::{ConflictKind, Preference, UndoView};
use headwater_restore::load::create::plan_creation;
use headwater_restore::load::features::Features;
use headwater_restore::load::target::majority;

use super::catalog::Action;
use super::merge::{Conflict, Times, merge};
use super::stamps::Period;
use super::{Intent, UndoPlan, holds_views};
use crate::lines::Lines;
use crate::live::LiveDatabase;
use crate::writer::plan::Write;
use crate::writer::{Outcome, Purpose, Session};

/// A run is assumed to end within this time of its plan. That bounds the time stamps of the writes that it merges.
const RUN_SECONDS: u32 = 86_400;

impl UndoPlan {
    /// Checks that the server is the source, by comparing the UUIDs of the plan's collections with those in the backup. If all of
    /// them are dropped, it compares one other collection of each database.
    pub async fn check(&self, live: &LiveDatabase, out: &Lines) -> Result<(), RequestError> {
        let wrong_server = |name: &str| {
            let message = format!(
                "the server at --to-uri does not have the {name} of this backup; pass the address of the source, or \
                 run the command again if a collection was created or dropped just now"
            );
            Err(RequestError::new(RequestErrorKind::Conflict, message))
        };

        let fates = self
            .catalog
            .fates
            .values()
            .flatten()
            .filter(|fate| !holds_views(&fate.name));
        let mut is_source_confirmed = false;
        for fate in fates.collect::<Vec<_>>() {
            let name = fate.known_as.as_ref().unwrap_or(&fate.name);
            let uuid = live.uuid(name).await?;
            if uuid.as_ref() != self.uuids.get(name) {
                return wrong_server(&name.to_string());
            }
            is_source_confirmed |= uuid.is_some();
        }
        if is_source_confirmed {
            return Ok(());
        }

        let mut tried_databases = BTreeSet::new();
        let mut differs = false;
        for (name, uuid) in &self.uuids {
            // The user may have no right to list this database.
            if tried_databases.insert(&name.db)
                && let Ok(found) = live.uuid(name).await
            {
                if found == Some(*uuid) {
                    return Ok(());
                }
                differs = true;
            }
        }

        if differs {
            wrong_server("collections")
        } else {
            out.warn(
                "the user in --to-uri lacks permission to list any collection that shows whether this server is \
                 the source"
                    .to_owned(),
            )
            .await
        }
    }

    /// Changes the source, and keeps `view` current. `is_alone` tells whether no other run can have taken back the same
    /// changes since the plan.
    pub async fn carry_out(
        &self,
        intent: &Intent,
        session: &mut Session<'_>,
        is_alone: &(dyn Fn() -> bool + Sync),
        view: &mut UndoView,
        out: &Lines,
    ) -> Result<(), RequestError> {
        let live = session.live;
        let features = session.features;
        let mut undoing = Undoing {
            intent,
            is_alone,
            times: Times {
                selected: Period {
                    first: self.since,
                    last: self.until,
                },
                kept: Period {
                    first: self.end,
                    last: Ts::new(self.end.seconds().saturating_add(RUN_SECONDS), 0),
                },
            },
            view,
            out,
        };
        undoing.report().await?;

        for action in &self.catalog.first {
            action.run(live, features).await?;
        }
        self.writes.carry_out(session, &mut undoing).await?;

        for action in &self.catalog.last {
            match action.run(live, features).await {
                // An index or a view that the server rejects becomes a conflict, and the undo goes on.
                Err(error) if error.kind == RequestErrorKind::Conflict => {
                    undoing.view.definition_conflicts += 1;
                    undoing
                        .view
                        .definitions
                        .retain(|planned| *planned != action.to_string());
                    let conflict = Conflict::new(ConflictKind::Rejected, error.message);
                    out.send(PastLine::Conflict(conflict.into_report(action.namespace(), None)))
                        .await?;
                }
                outcome => outcome?,
            }
        }
        undoing.report().await
    }
}

impl Action {
    async fn run(&self, live: &LiveDatabase, features: Features) -> Result<(), RequestError> {
        let (db, mut command) = self.command(features);
        command.insert("writeConcern", majority());
        let reply = live.target.try_run(db, &command).await;
        reply
            .map(drop)
            .map_err(|error| live.error(&format!("the step \"{self}\""), &error))
    }

    /// The database and the command. Definitions are sent as a restore sends them.
    fn command(&self, features: Features) -> (&str, Document) {
        let name = self.namespace();
        let (kind, data) = match self {
            Action::Rename(_, to) => {
                return (
                    "admin",
                    doc! { "renameCollection": name.to_string(), "to": to.to_string() },
                );
            }
            Action::Create(data) | Action::Index(data) => (Kind::Collection, Some(data.clone())),
            Action::View(view) => (Kind::View(view.clone()), None),
        };

        // The result of `plan_creation` has `create`, the indexes and the expiry as separate commands.
        let plan = plan_creation(&Item::new(name.clone(), kind, data), name, features);
        let command = match self {
            Action::Index(_) => doc! { "createIndexes": &name.coll, "indexes": plan.indexes },
            // The expiry is merged into `create`, since its own `collMod` needs more than the role `readWrite`.
            _ => plan
                .create
                .into_iter()
                .chain(plan.expire)
                .flatten()
                .filter(|(field, _)| field != "collMod")
                .collect(),
        };
        (&name.db, command)
    }
}

/// Merges the documents that have changed since the plan, and corrects the plan's counts by the outcome of each write.
struct Undoing<'a> {
    intent: &'a Intent,
    is_alone: &'a (dyn Fn() -> bool + Sync),
    times: Times,
    view: &'a mut UndoView,
    out: &'a Lines,
}

impl Purpose for Undoing<'_> {
    type Conflict = Conflict;

    const FOLLOWS_MOVES: bool = true;

    fn reconcile(&self, write: &Write, live: Option<&Bytes>) -> Result<Option<Bytes>, Conflict> {
        let key = DocumentKey::of_document(write.document());
        let mut rules = key.map(|key| self.intent.rules(&key)).unwrap_or_default();
        rules.times = Some(self.times);
        if !(self.is_alone)() {
            // The other run may have corrected a counter already. The next run sees in the oplog whether it has.
            rules.counters = &[];
        }
        let (wanted, conflict) = merge([write.present.as_ref(), live, write.wanted.as_ref()], rules);
        conflict.map_or(Ok(wanted), Err)
    }

    async fn record(
        &mut self,
        name: &Namespace,
        write: &Write,
        outcome: Outcome<Conflict>,
    ) -> Result<(), RequestError> {
        let conflict = match outcome {
            Outcome::Written => {
                self.view.written += 1;
                return Ok(());
            }
            Outcome::AlreadyRight => {
                self.view.write -= 1;
                self.view.already_right += 1;
                self.view.superseded += u64::from(self.intent.prefer == Some(Preference::Later));
                return Ok(());
            }
            Outcome::Changed(conflict) => conflict,
            Outcome::HeldBack => Conflict::new(ConflictKind::SameTransaction, ""),
            Outcome::Busy => Conflict::new(ConflictKind::Busy, ""),
            Outcome::Rejected(reason) => Conflict::new(ConflictKind::Rejected, reason),
        };
        self.view.write -= 1;
        self.view.conflicts += 1;
        self.out
            .send(PastLine::Conflict(conflict.into_report(name, Some(write.document()))))
            .await
    }

    async fn report(&mut self) -> Result<(), RequestError> {
        self.out.send(PastLine::Undo(Box::new(self.view.clone()))).await
    }
}
