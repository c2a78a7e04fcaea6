//! Restores begin, advance and end.
//!
//! A restore is `Running`, and ends as `Finished`, `Cancelled` or `Failed`. A failed one can be resumed from its *cursor*, the
//! position that it has last reported. While it runs, retention keeps the images that it `uses`. Its *verdict* is the result of
//! reading the target back. A restore with `following` is a follower, which has limits of its own.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, Epoch, Feature, ReplicaSetId, eviction, limits};

use super::followers;
use super::replica_sets::{self, check_epoch, check_image};
use crate::plan::retention;
use crate::records::followers::Following;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::restores::{
    PinnedImage, Restore, RestoreProgress, RestoreState, TextPiece, VerifiedRestore, shorten_all,
};
use crate::state::State;
use crate::text::shorten;

/// Records a new restore. The caller's random `token` identifies a repeated request, which gets the same restore.
pub(crate) fn create(
    state: &mut State,
    token: u64,
    set: &ReplicaSetId,
    request_json: &str,
    created_ms: i64,
    uses: &BTreeMap<ReplicaSetId, PinnedImage>,
    following: Option<&Following>,
) -> Answer {
    // Callers choose tokens, so each deployment has its own.
    let shares_tokens = |existing: &Restore| {
        !state.has(Feature::DeploymentShares) || existing.replica_set.deployment() == set.deployment()
    };
    if let Some((id, existing)) = state
        .restores
        .iter()
        .find(|(_, existing)| existing.token == token && shares_tokens(existing))
    {
        // A repeated request may have been planned again, with another point in time for its `latest`; the first answer
        // counts.
        if existing.replica_set == *set {
            return Ok(Response::RestoreCreated { id: *id });
        }
        let message = "that token belongs to another restore; choose a new one at random";
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    replica_sets::find(state, set)?;
    check_request_size(request_json)?;
    check_start(state, set, uses, following)?;
    if let Some(following) = following {
        followers::supersede(state, set, following, created_ms);
    }
    state.last_restore = state.last_restore.saturating_add(1);
    let restore = Restore {
        token,
        request_json: request_json.to_owned(),
        replica_set: set.clone(),
        state: RestoreState::Running,
        step: "preparing".to_owned(),
        done_documents: 0,
        done_bytes: 0,
        total_bytes: 0,
        error: None,
        remarks: Vec::new(),
        left_out: Vec::new(),
        ended_ms: None,
        created_ms,
        cursor_json: String::new(),
        text_pieces: BTreeMap::new(),
        read_back_json: None,
        following: following.cloned(),
        uses: uses
            .iter()
            .map(|(set, pinned)| (set.clone(), pinned.image.clone()))
            .collect(),
    };

    state.restores.insert(state.last_restore, restore);
    forget_oldest(state);
    Ok(Response::RestoreCreated { id: state.last_restore })
}

pub(super) fn check_request_size(request_json: &str) -> Result<(), Response> {
    if request_json.len() > limits::RESTORE_TEXT_MAX_BYTES {
        let message = format!(
            "the restore request exceeds the limit of {} bytes",
            limits::RESTORE_TEXT_MAX_BYTES
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    Ok(())
}

/// Whether one more restore may run, and may use these images.
fn check_start(
    state: &State,
    restored_set: &ReplicaSetId,
    uses: &BTreeMap<ReplicaSetId, PinnedImage>,
    following: Option<&Following>,
) -> Result<(), Response> {
    for (set, PinnedImage { image, until }) in uses {
        check_image(image)?;
        retention::check_usable(state, set, image, *until)?;
    }

    if let Some(following) = following {
        return followers::check_room(state, restored_set, following);
    }

    let is_running = |restore: &&Restore| restore.state == RestoreState::Running && restore.following.is_none();
    let running = state.restores.values().filter(is_running).count();
    if running >= limits::RESTORES_RUNNING_MAX {
        let message = format!("{running} restores are already running; wait for one of them");
        return Err(Response::refused(RejectionKind::NotReady, message));
    }

    let name = restored_set.deployment();
    let of_deployment = state
        .restores
        .values()
        .filter(is_running)
        .filter(|restore| restore.replica_set.deployment() == name)
        .count();
    if state.has(Feature::DeploymentShares) && of_deployment >= limits::RESTORES_RUNNING_PER_DEPLOYMENT {
        let message =
            format!("{of_deployment} restores of {name} are already running; wait for one of them, or cancel one");
        return Err(Response::refused(RejectionKind::NotReady, message));
    }
    Ok(())
}

/// Resumes a failed restore from its cursor. One that is running needs no resumption.
pub(crate) fn resume(state: &mut State, id: u64, uses: &BTreeMap<ReplicaSetId, PinnedImage>) -> Answer {
    match find(state, id)?.state {
        RestoreState::Running => return Ok(Response::Done),
        RestoreState::Failed => {}
        RestoreState::Finished | RestoreState::Cancelled => {
            let message = format!("restore {id} did not fail; start a new one");
            return Err(Response::refused(RejectionKind::OutOfOrder, message));
        }
    }
    check_start(state, &state.restores[&id].replica_set, uses, None)?;

    let restore = find(state, id)?;
    restore.state = RestoreState::Running;
    restore.error = None;
    restore.ended_ms = None;
    restore.read_back_json = None;
    restore.uses = uses
        .iter()
        .map(|(set, pinned)| (set.clone(), pinned.image.clone()))
        .collect();
    Ok(Response::Done)
}

/// Records the progress or the end of a restore. Once it has ended, only a repeated report of that end is accepted.
pub(crate) fn update(state: &mut State, id: u64, epoch: Epoch, progress: &RestoreProgress) -> Answer {
    let restore = find(state, id)?;
    if restore.state != RestoreState::Running {
        return if restore.state == progress.state {
            Ok(Response::Done)
        } else {
            Err(already_ended(id))
        };
    }

    if progress.cursor_json.len() > limits::RESTORE_TEXT_MAX_BYTES {
        let message = format!(
            "a restore's cursor has at most {} bytes",
            limits::RESTORE_TEXT_MAX_BYTES
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    // A report that has arrived late may name pieces that a newer cursor has replaced.
    if TextPiece::names_in(&progress.cursor_json).any(|name| !restore.text_pieces.contains_key(name)) {
        let message = format!("restore {id} lacks a piece of that cursor");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }
    let set = restore.replica_set.clone();
    check_epoch(&set, replica_sets::find(state, &set)?, epoch)?;

    // Nodes of 0.1.0 delete the cursor, and all nodes must have the same state.
    let can_resume = progress.state == RestoreState::Failed && state.has(Feature::ResumableRestores);
    let restore = find(state, id)?;
    restore.state = progress.state;
    restore.step = shorten(&progress.step, limits::NAME_MAX_BYTES);
    restore.done_documents = progress.done_documents;
    restore.done_bytes = progress.done_bytes;
    restore.total_bytes = progress.total_bytes;
    restore.error = progress
        .error
        .as_deref()
        .map(|text| shorten(text, limits::PROBLEM_MAX_BYTES));
    restore.remarks = shorten_all(&progress.remarks);
    restore.left_out = shorten_all(&progress.left_out);
    restore.ended_ms = progress.ended_ms;

    // A restore that cannot be resumed needs no cursor.
    let cursor = if progress.state == RestoreState::Running || can_resume {
        progress.cursor_json.as_str()
    } else {
        ""
    };
    restore.set_cursor(cursor);
    if can_resume {
        forget_old_cursors(state);
    }
    Ok(Response::Done)
}

/// Adds a piece of the rules or of the next cursor. The report that names all pieces of a cursor then replaces it at once.
pub(crate) fn save_text_piece(state: &mut State, id: u64, epoch: Epoch, piece: &TextPiece) -> Answer {
    let restore = find(state, id)?;
    if restore.state != RestoreState::Running {
        return Err(already_ended(id));
    }
    let set = restore.replica_set.clone();
    check_epoch(&set, replica_sets::find(state, &set)?, epoch)?;

    if !state.has_room_for_pieces(std::slice::from_ref(piece)) {
        let message = format!(
            "the cursors and rules of all restores have at most {} bytes",
            limits::TEXT_PIECES_MAX_BYTES
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    find(state, id)?
        .text_pieces
        .insert(piece.name.clone(), piece.text.clone());
    Ok(Response::Done)
}

/// Records the verdict of a restore. An owner reports it before the end of the restore, and a user's command after it.
/// Only an owner has an `epoch`.
pub(crate) fn record_read_back(
    state: &mut State,
    epoch: Option<Epoch>,
    sets: &[ReplicaSetId],
    summary: &VerifiedRestore,
    report_json: &str,
) -> Answer {
    if report_json.len() > limits::READ_BACK_REPORT_MAX_BYTES {
        let message = format!(
            "a restore's report has at most {} bytes",
            limits::READ_BACK_REPORT_MAX_BYTES
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    let id = summary.id;
    let restore = find(state, id)?;
    if restore.read_back_json.as_deref() == Some(report_json) {
        return Ok(Response::Done);
    }
    match (epoch, restore.state) {
        (Some(epoch), RestoreState::Running) => {
            let set = restore.replica_set.clone();
            check_epoch(&set, replica_sets::find(state, &set)?, epoch)?;
        }
        (Some(_), _) => return Err(already_ended(id)),
        (None, RestoreState::Finished) if restore.read_back_json.is_none() => {}
        (None, _) => {
            let message = format!("restore {id} has not finished, or has its verdict already");
            return Err(Response::refused(RejectionKind::OutOfOrder, message));
        }
    }

    let restore = find(state, id)?;
    restore.read_back_json = Some(report_json.to_owned());
    if restore.state == RestoreState::Finished && !summary.is_equal {
        restore.state = RestoreState::Failed;
        restore.step = "verifying".to_owned();
        restore.error = Some("the data directory differs from what was sent".to_owned());
    }

    for set in sets {
        if state.replica_sets.get(set).is_some() {
            state.integrity.get_or_default(set).verified_restore = Some(summary.clone());
        }
    }
    Ok(Response::Done)
}

/// Cancels a running restore. One that has ended stays as it is.
pub(crate) fn cancel(state: &mut State, id: u64, ended_ms: Option<i64>) -> Answer {
    let restore = find(state, id)?;
    match restore.state {
        RestoreState::Running => {
            restore.state = RestoreState::Cancelled;
            restore.ended_ms = ended_ms;
            restore.set_cursor("");
            Ok(Response::Done)
        }
        // A failed follower can be cancelled, which ends its alert.
        RestoreState::Failed if restore.following.is_some() => {
            restore.state = RestoreState::Cancelled;
            Ok(Response::Done)
        }
        RestoreState::Cancelled => Ok(Response::Done),
        RestoreState::Finished | RestoreState::Failed => Err(already_ended(id)),
    }
}

fn find(state: &mut State, id: u64) -> Result<&mut Restore, Response> {
    let missing = || Response::refused(RejectionKind::NotFound, format!("there is no restore {id}"));
    state.restores.get_mut(&id).ok_or_else(missing)
}

pub(super) fn already_ended(id: u64) -> Response {
    Response::refused(RejectionKind::OutOfOrder, format!("restore {id} has already ended"))
}

/// Ends the running restores of a deployment that is removed.
pub(crate) fn fail_all_of(state: &mut State, name: &DeploymentName) {
    let running = state
        .restores
        .values_mut()
        .filter(|restore| restore.state == RestoreState::Running);
    for restore in running.filter(|restore| restore.replica_set.deployment() == name) {
        restore.state = RestoreState::Failed;
        restore.error = Some(format!("deployment {name} was removed"));
    }
}

/// Deletes the cursors of restores that failed long ago: when resumed, they begin from the start.
fn forget_old_cursors(state: &mut State) {
    let has_cursor = |restore: &Restore| restore.state == RestoreState::Failed && !restore.cursor_json.is_empty();
    let cursors = state.restores.values().filter(|restore| has_cursor(restore)).count();

    for _ in limits::RESTORES_RESUMABLE..cursors {
        if let Some(restore) = eviction_victim(state, has_cursor).and_then(|id| state.restores.get_mut(&id)) {
            restore.set_cursor("");
        }
    }
}

/// Removes the records of ended restores while there are more than the limit.
fn forget_oldest(state: &mut State) {
    let has_ended = |restore: &Restore| restore.state != RestoreState::Running;
    // Such a record goes last, since its alert ends with it.
    let is_failed_follower = |restore: &Restore| restore.state == RestoreState::Failed && restore.following.is_some();

    for _ in limits::RESTORES_KEPT..state.restores.len() {
        let without_alert = eviction_victim(state, |restore| has_ended(restore) && !is_failed_follower(restore));
        let Some(id) = without_alert.or_else(|| eviction_victim(state, has_ended)) else {
            return;
        };
        state.restores.remove(&id);
    }
}

/// The oldest of the candidates. With `DeploymentShares`, it is taken from the deployment that has the most.
fn eviction_victim(state: &State, is_candidate: impl Fn(&Restore) -> bool) -> Option<u64> {
    let has_shares = state.has(Feature::DeploymentShares);
    let candidates = state.restores.iter().filter(|(_, restore)| is_candidate(restore));
    let with_owners = candidates.map(|(id, restore)| {
        let owner = has_shares.then(|| restore.replica_set.deployment());
        (owner, *id)
    });
    eviction::victim(with_owners)
}
