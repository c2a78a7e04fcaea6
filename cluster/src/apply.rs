//! What a command does to the state: pure, total, the same on every node.
//!
//! Nothing here fails or panics: a command that cannot be carried out is answered with [`Response::Refused`] and leaves
//! the state untouched.

mod alerts;
mod audit;
mod audit_buffer;
mod balancer;
pub(crate) mod catalog;
mod checkpoints;
mod copies;
pub(crate) mod deployments;
mod drills;
mod floor;
mod followers;
mod grooms;
mod history;
mod holds;
mod integrity;
mod keys;
mod leases;
mod levels;
mod nodes;
pub(crate) mod phases;
mod repairs;
mod replica_sets;
mod restores;
mod retention;
mod rotations;
mod schedules;
mod sharding;
pub(crate) mod snapshots;
mod trash;
mod window_images;

use crate::command::Command;
use crate::plan::floor::objection;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::trash::Requester;
use crate::state::State;

/// Carries out `command`. A rejection changes nothing.
pub fn apply(state: &mut State, command: &Command) -> Response {
    apply_by(state, command, None)
}

/// Like [`apply()`]. If the command leaves an entry in the trash, the entry names the user `by`.
fn apply_by(state: &mut State, command: &Command, by: Option<&Requester>) -> Response {
    if let Some(reason) = objection(state, command) {
        return Response::refused(RejectionKind::Conflict, reason);
    }

    let answer = trash::carry_out_and_trash(state, command, by).unwrap_or_else(|rejection| rejection);
    if !answer.is_refused() {
        integrity::after_command(state, command);
        audit::after_command(state, command);
        drills::after_command(state, command);
        floor::after_command(state, command);
    }
    answer
}

fn carry_out(state: &mut State, command: &Command) -> Answer {
    match command {
        Command::AddDeployment {
            name,
            uri,
            snapshot_interval_s,
            created_ms,
            key,
            directory,
            filter,
        } => {
            let added = deployments::add(
                state,
                name,
                uri,
                *snapshot_interval_s,
                *created_ms,
                key.as_ref(),
                directory.as_ref(),
            )?;
            match filter {
                Some(filter) => deployments::set_filter(state, name, filter),
                None => Ok(added),
            }
        }
        Command::SetFilter { name, filter, .. } => deployments::set_filter(state, name, filter),
        Command::RemoveDeployment { name } => deployments::remove(state, name),
        Command::Trash(command) => trash::carry_out(state, command),
        Command::Copy(command) => copies::carry_out(state, command),
        Command::History(store, command) => history::carry_out(state, store, command),
        Command::RecordLocks(locks) => {
            state.locks.clone_from(locks);
            Ok(Response::Done)
        }
        Command::SetDeploymentActive { name, active } => deployments::set_active(state, name, *active),
        Command::SetSnapshotInterval { name, seconds } => deployments::set_snapshot_interval(state, name, *seconds),
        Command::RegisterReplicaSet {
            set,
            node,
            source_version,
        } => replica_sets::register(state, set, *node, source_version),
        Command::Assign { set, node, expected } => replica_sets::assign(state, set, *node, *expected),
        Command::StartIncarnation { set, expected } => replica_sets::start_incarnation(state, set, *expected),
        Command::SetPhase {
            set,
            incarnation,
            epoch,
            phase,
        } => replica_sets::set_phase(state, set, *incarnation, *epoch, *phase),
        Command::SetSyncStop { set, incarnation, stop } => replica_sets::set_sync_stop(state, set, *incarnation, *stop),
        Command::SetConsistentFrom {
            set,
            incarnation,
            epoch,
            from,
        } => replica_sets::set_consistent_from(state, set, *incarnation, *epoch, *from),
        Command::PublishRecoveryImage { set, epoch, image } => {
            replica_sets::publish_recovery_image(state, set, *epoch, image)
        }
        Command::RecordMembers {
            set,
            incarnation,
            members,
        } => replica_sets::record_members(state, set, *incarnation, members),
        Command::RecordSourceId { set, incarnation, id } => {
            replica_sets::record_source_id(state, set, *incarnation, id)
        }
        Command::RecordClockStep { set, step } => replica_sets::record_clock_step(state, set, step),
        Command::KeepWindowImage { set, epoch, name } => window_images::keep(state, set, *epoch, name),
        Command::DropWindowImages { set, epoch, only } => window_images::remove(state, set, *epoch, only.as_ref()),
        Command::SetHeadStop {
            set,
            incarnation,
            epoch,
            stop,
        } => replica_sets::set_head_stop(state, set, *incarnation, *epoch, stop.as_ref()),
        Command::SetProblem {
            set,
            incarnation,
            problem,
        } => replica_sets::set_problem(state, set, *incarnation, problem.as_deref()),
        Command::RequestSnapshot {
            set,
            id,
            incarnation,
            reason,
            asked_ms,
        } => snapshots::request(state, set, id, *incarnation, reason, *asked_ms),
        Command::CompleteSnapshot {
            set,
            id,
            epoch,
            image,
            stored_bytes,
            completed_ms,
        } => snapshots::complete(state, set, id, *epoch, image, *stored_bytes, *completed_ms),
        Command::DropSnapshot { set, id } => snapshots::drop_snapshot(state, set, id),
        Command::ScheduleSnapshot { set, next_ms } => snapshots::schedule(state, set, *next_ms),
        Command::CreateRestore {
            token,
            set,
            request_json,
            created_ms,
            uses,
        } => restores::create(state, *token, set, request_json, *created_ms, uses, None),
        Command::UpdateRestore { id, epoch, progress } => restores::update(state, *id, *epoch, progress),
        Command::SaveTextPiece { id, epoch, piece } => restores::save_text_piece(state, *id, *epoch, piece),
        Command::AddKey { id, key } => keys::add(state, id, key),
        Command::RemoveKey { id } => keys::remove(state, id),
        Command::SupplyKey(supplied) => keys::supply(state, supplied),
        Command::BeginCluster { cluster, nodes } => nodes::begin(state, cluster, nodes),
        Command::AddNode { token, address } => nodes::add(state, *token, address),
        Command::StartNode { node, start, address } => nodes::start(state, *node, *start, address),
        Command::SetDraining { node, draining } => nodes::set_draining(state, *node, *draining),
        Command::RemoveNode { node } => nodes::remove(state, *node),
        Command::GrantLease {
            deployment,
            agent,
            expected,
        } => leases::grant(state, deployment, agent, *expected),
        Command::SetSchedule {
            name,
            interval_s,
            reference,
            retention,
            now_ms,
        } => schedules::set(state, name, *interval_s, reference, *retention, *now_ms),
        Command::UpdateSnapshot {
            set,
            id,
            keep,
            expires_ms,
        } => snapshots::update(state, set, id, *keep, *expires_ms),
        Command::SetExpiryTime { from_ms, to_ms } => retention::set_expiry_time(state, *from_ms, *to_ms),
        Command::ExpireSnapshot { set, id, epoch, now_ms } => retention::expire(state, set, id, *epoch, *now_ms),
        Command::TrimOplog {
            set,
            incarnation,
            epoch,
            keep_after,
            now_ms,
        } => retention::trim(state, set, *incarnation, *epoch, *keep_after, *now_ms),
        Command::RequestGroom { set, dry_run, asked_ms } => grooms::request(state, set, *dry_run, *asked_ms),
        Command::CondemnPacks { set, epoch, packs } => grooms::condemn(state, set, *epoch, packs),
        Command::PacksRemoved { set, epoch, packs } => grooms::removed(state, set, *epoch, packs),
        Command::ReportGroom { set, epoch, report } => grooms::record_groom(state, set, *epoch, report),
        Command::AskCheck {
            set,
            token,
            kind,
            snapshot,
            asked_ms,
        } => integrity::ask(state, set, *token, kind, snapshot.as_ref(), *asked_ms),
        Command::UpdateCheck {
            set,
            epoch,
            number,
            standing,
        } => integrity::update(state, set, *epoch, *number, standing),
        Command::SetScrubCycle {
            set,
            epoch,
            scrub_cycle,
        } => integrity::set_scrub_cycle(state, set, *epoch, scrub_cycle),
        Command::ReportDamage {
            set,
            epoch,
            object,
            damage,
        } => integrity::record_damage(state, set, *epoch, object, damage),
        Command::ClearDamage { set, epoch, object } => integrity::clear(state, set, *epoch, object),
        Command::BeginAlert {
            id,
            kind,
            subject,
            text,
            begun_ms,
        } => alerts::begin(state, id, kind, subject, text, *begun_ms),
        Command::EndAlert { id, ended_ms } => alerts::end(state, id, *ended_ms),
        Command::AcknowledgeAlert { id, message } => alerts::acknowledge(state, id, message),
        Command::AlertDelivered {
            id,
            begun_ms,
            end,
            failure,
        } => alerts::record_delivery_result(state, id, *begun_ms, *end, failure.as_deref()),
        Command::AlertReached {
            id,
            begun_ms,
            end,
            recipients,
        } => alerts::mark_notified(state, id, *begun_ms, *end, recipients),
        Command::RewrapKey { name, key } => deployments::rewrap(state, name, key),
        Command::Recover { piece } => catalog::import_entry(state, piece),
        Command::SetSharding {
            name,
            found,
            interval_s,
        } => sharding::set(state, name, found, *interval_s),
        Command::OpenCheckpoint {
            name,
            id,
            reason,
            asked_ms,
        } => checkpoints::open(state, name, id, reason, *asked_ms),
        Command::ReportNoop {
            set,
            id,
            attempt,
            epoch,
            at,
        } => checkpoints::record_noop(state, set, id, *attempt, *epoch, *at),
        Command::ReportCheckpointImage {
            set,
            id,
            attempt,
            epoch,
            image,
        } => checkpoints::record_image(state, set, id, *attempt, *epoch, image),
        Command::FailCheckpoint { name, id, why } => checkpoints::fail(state, name, id, why),
        Command::BeginAudit { entry } => audit::begin(state, entry),
        Command::EndAudit {
            token,
            deployment,
            restore,
            outcome,
            details,
        } => audit::end(
            state,
            *token,
            deployment.as_ref(),
            *restore,
            outcome,
            details.as_deref(),
        ),
        Command::ConfirmAudit { through, object } => audit_buffer::confirm(state, *through, object),
        Command::ResumeCheckpoint { name, id, attempt } => checkpoints::resume(state, name, id, *attempt),
        Command::SetStopBalancer { name, stop } => balancer::set(state, name, *stop),
        Command::ReportBalancer { name, step, outcome } => balancer::record_outcome(state, name, *step, outcome),
        Command::RecordSweep { set, epoch, sweep } => grooms::record_sweep(state, set, *epoch, sweep),
        Command::FinishRotation { directory, revision } => rotations::finish(state, directory, *revision),
        Command::RecordDrill { name, event } => drills::record(state, name, event),
        Command::Follow(command) => followers::apply(state, command),
        Command::CancelRestore { id, ended_ms } => restores::cancel(state, *id, *ended_ms),
        Command::ResumeRestore { id, uses } => restores::resume(state, *id, uses),
        Command::RecordReadBack {
            epoch,
            sets,
            summary,
            report_json,
        } => restores::record_read_back(state, *epoch, sets, summary, report_json),
        Command::SetSource {
            name,
            uri,
            stored_as,
            ending,
        } => deployments::set_source(state, name, uri, stored_as, ending),
        Command::RewordAlert { id, text } => alerts::reword(state, id, text),
        Command::TrimOplogBetween {
            set,
            incarnation,
            epoch,
            after,
            until,
            now_ms,
        } => retention::trim_between(state, set, *incarnation, *epoch, *after, *until, *now_ms),
        Command::PlaceHold { name, hold } => holds::place(state, name, hold),
        Command::ReleaseHold {
            name,
            number,
            released_ms,
        } => holds::release(state, name, *number, *released_ms),
        Command::ExpectPurges { name, patterns } => holds::expect_purges(state, name, patterns),
        Command::PublishRepair { set, epoch, repaired } => repairs::publish(state, set, *epoch, repaired),
        Command::RaiseLevel { level, nodes } => levels::raise(state, *level, nodes),
    }
}
