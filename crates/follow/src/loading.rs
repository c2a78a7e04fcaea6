//! Hands whole collections, and the building of indexes, to the loader of ordinary restores.
//!
//! The loader resumes from a `Cursor`, which has the stage of each collection. This file steers it by setting those stages: a
//! collection that is `Done` is skipped, and one that is `Counted` gets only what follows its documents, such as indexes.
//! *State collections* are those that MongoDB keeps beside an encrypted collection.

use async_trait::async_trait;
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Chosen, Item};
use headwater_restore::load::{Cursor, Loaded, Observer, Settings, Stage, Step as LoadStep, load};
use tokio::sync::Mutex;

use crate::error::FollowError;
use crate::follower::Watcher;
use crate::owned::{Owned, State};
use crate::point::{Measured, Point};
use crate::standby::{Claimed, Ledger, Update};

/// Loads all that the ledger has as [`State::Loading`], from its cursor on. Returns remarks for users.
pub(crate) async fn load_new(
    target: &Claimed,
    ledger: &mut Ledger,
    point: &Point,
    watcher: &dyn Watcher,
) -> Result<Vec<String>, FollowError> {
    let step = ledger.mark.step;
    let mut chosen = empty_choice();
    for (name, followed) in &point.followed {
        if ledger
            .owned
            .get(name)
            .is_some_and(|owned| owned.state == State::Loading(step))
        {
            chosen.items.push(followed.item.clone());
        }
    }
    match &chosen.items[..] {
        [] => return Ok(Vec::new()),
        [only] => watcher.doing(&format!("loading {}", only.to)),
        [first, others @ ..] => watcher.doing(&format!("loading {} and {} more", first.to, others.len())),
    }

    // The loader widens a capped collection that holds more than its bounds.
    for item in &mut chosen.items {
        if let Some(data) = &mut item.data
            && data.is_capped()
        {
            let Measured { digest, bytes, .. } = point.measure(data).await?;
            data.documents = digest.content.documents;
            data.bytes = bytes;
        }
    }

    let mut cursor = skip_unchosen_state(ledger.cursor.clone(), &chosen);
    for item in &chosen.items {
        // An earlier attempt may have passed over a state collection that this one has to load.
        if item.owner.is_some() && ledger.owned[&item.to].identity.is_none() {
            cursor.set(&item.to, Stage::Claimed);
        }
    }

    let saver = CursorSaver {
        target,
        point,
        watcher,
        ledger: Mutex::new(ledger),
    };
    let loaded = load(
        &*point.source,
        &chosen,
        &target.guarded,
        &settings(point),
        cursor,
        &saver,
    )
    .await;
    let ledger = saver.ledger.into_inner();
    point.require_unique_ids()?;
    let mut remarks = loaded?.remarks;
    if ledger.mark.at.is_none()
        && let Some(ruled) = &point.ruled
    {
        remarks.extend(ruled.conclude().await?);
    }

    let mut update = Update {
        cursor: Some(Cursor::default()),
        ..Update::default()
    };
    for item in &chosen.items {
        let mut owned = ledger.owned[&item.to].clone();
        owned.state = State::Loaded(step);
        owned.note_omissions(ledger.cursor.left_out());
        if owned.shape.form.is_view() && owned.state != State::Rejected {
            owned.identity = target.identify(&owned.name, owned.shape.form).await?;
        }
        update.owned.push(owned);
    }
    ledger.save(target, update).await?;
    Ok(remarks)
}

/// Marks the state collections that are not to be loaded as done. The loader would take them for leftovers of an older
/// collection.
fn skip_unchosen_state(mut cursor: Cursor, chosen: &Chosen) -> Cursor {
    for state in chosen.items.iter().flat_map(Item::state_collections) {
        if chosen.items.iter().all(|item| item.to != state) {
            cursor.set(&state, Stage::NOTHING_TO_LOAD);
        }
    }
    cursor
}

pub(crate) fn settings(point: &Point) -> Settings {
    Settings {
        has_fixed_options: true,
        ..Settings::new(&point.version)
    }
}

/// A choice without items, for which the loader does not remark on the other collections of the target.
pub(crate) fn empty_choice() -> Chosen {
    let mut chosen = Chosen::default();
    chosen.skip_collections();
    chosen
}

/// Does all that a load does after the documents, which the collections in `owned` have already. Notes what the target rejects.
/// The collections that are `complete` already cost no command.
pub(crate) async fn complete(
    target: &Claimed,
    point: &Point,
    chosen: &Chosen,
    owned: &mut [Owned],
    complete: &[Namespace],
) -> Result<Loaded, FollowError> {
    let mut cursor = skip_unchosen_state(Cursor::default(), chosen);
    for name in complete {
        cursor.set(name, Stage::NOTHING_TO_LOAD);
    }
    for entry in owned.iter() {
        let stage = if entry.shape.form.is_view() || !entry.is_current() {
            Stage::NOTHING_TO_LOAD
        } else {
            Stage::Counted {
                documents: 0,
                bytes: 0,
                uuid: entry.identity.clone(),
            }
        };
        cursor.set(&entry.name, stage);
        for (what, reason) in &entry.left_out {
            cursor.leave_out(what.clone(), reason.clone());
        }
    }

    let last = LastCursor::default();
    let loaded = load(
        &*point.source,
        chosen,
        &target.guarded,
        &Settings {
            replaces_accounts: true,
            ..settings(point)
        },
        cursor,
        &last,
    )
    .await?;
    let cursor = last.0.into_inner();
    for entry in owned {
        entry.note_omissions(cursor.left_out());
    }
    Ok(loaded)
}

/// Stores the cursor at the target, with the UUID of each collection that the load has created.
struct CursorSaver<'a> {
    target: &'a Claimed,
    point: &'a Point,
    watcher: &'a dyn Watcher,
    ledger: Mutex<&'a mut Ledger>,
}

#[async_trait]
impl Observer for CursorSaver<'_> {
    async fn persist(&self, cursor: &Cursor) -> Result<(), String> {
        // A load that resumed behind a repeated `_id` would not notice it.
        self.point.require_unique_ids().map_err(|error| error.to_string())?;

        let mut ledger = self.ledger.lock().await;
        let mut update = Update {
            cursor: Some(cursor.clone()),
            ..Update::default()
        };
        for owned in ledger.owned.values() {
            if let Some(Stage::Documents { uuid, .. }) = cursor.stage(&owned.name)
                && *uuid != owned.identity
            {
                let created = Owned {
                    identity: uuid.clone(),
                    ..owned.clone()
                };
                self.target.bind(&created);
                update.owned.push(created);
            }
        }
        ledger
            .save(self.target, update)
            .await
            .map_err(|error| error.to_string())
    }

    fn progress(&self, _: LoadStep, documents: u64, bytes: u64) {
        self.watcher.loaded(documents, bytes);
    }
}

/// Keeps the cursor in memory only, for work that is repeated from its beginning after an interruption.
#[derive(Default)]
struct LastCursor(Mutex<Cursor>);

#[async_trait]
impl Observer for LastCursor {
    async fn persist(&self, cursor: &Cursor) -> Result<(), String> {
        self.0.lock().await.clone_from(cursor);
        Ok(())
    }

    fn progress(&self, _: LoadStep, _: u64, _: u64) {}
}
