//! What a plan says about losses at the source before its point in time.
//!
//! After a drop or a lost volume, `latest` is a true point in time, and lacks just what the user wants back. So the plan names the
//! point before the loss. It rejects only a restore that would bring nothing, since nightly jobs restore `latest` too.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::sharding::{Role, member_of};
use headwater_cluster::{Hold, HoldCause, holds};
use headwater_head::live::is_users;
use headwater_model::{CollectionUuid, Optime, Ts};
use headwater_oplog::entry::{Entry, Op};
use headwater_point_in_time::naming::{Chosen, Item, Kind};
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::rules::Ruled;
use headwater_point_in_time::source::Source;
use headwater_protocol::admin::{At, EarlierLoss, RestorePlanView, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restorable::subject::Subject;
use headwater_store::objects::StoreError;

use crate::request::selection;

/// The plan of each replica set of a point in time.
type Plans = [(Arc<ReplicaSetContext>, Plan)];

/// The losses before a point in time that nobody has released, the oldest first. `wanted` is what the user has asked for.
pub(crate) async fn before(subject: &Subject, wanted: &At, plans: &Plans) -> Result<Vec<EarlierLoss>, RequestError> {
    let position = plans.iter().map(|(_, plan)| plan.until).max().unwrap_or_default();
    // The positions of a new server may be lower than those of the lost one, and `latest` follows the new server all the same.
    let is_newest_incarnation = *wanted == At::Latest && !subject.is_cluster();

    let anchor = subject.anchor();
    let state = anchor.ctx.control.state();
    let mut losses = Vec::new();
    for (number, hold) in Vec::from_iter(holds::losses(&state, anchor.id.deployment())) {
        let may_be_before_its_end = hold.extent.as_ref().is_none_or(|extent| position < extent.until);
        let is_earlier = match hold.cause {
            HoldCause::NewIncarnation if is_newest_incarnation => hold.at != position,
            HoldCause::Loss if hold.at < position && may_be_before_its_end => has_begun(hold, plans).await?,
            _ => hold.at < position,
        };
        if is_earlier {
            losses.push(EarlierLoss {
                hold: number,
                reason: hold.reason.clone(),
                before: hold.at.into(),
            });
        }
    }

    losses.sort_by_key(|loss| loss.before);
    Ok(losses)
}

/// Whether a point in time has the first entry of a loss. A hold names the last entry before that one, and positions such as `T,0`
/// lie between the two.
async fn has_begun(hold: &Hold, plans: &Plans) -> Result<bool, RequestError> {
    for (set, plan) in plans.iter().filter(|(_, plan)| hold.at < plan.until) {
        match removes_anything(set, plan, hold.at).await {
            Ok(false) => {}
            Err(error @ StoreError::Unavailable { .. }) => return Err(error.into()),
            // An oplog that is gone, or is that of another incarnation, cannot show that nothing was lost.
            Ok(true) | Err(_) => return Ok(true),
        }
    }
    Ok(false)
}

/// Whether an entry after a position, up to the plan's point in time, may remove data.
async fn removes_anything(set: &ReplicaSetContext, plan: &Plan, after: Ts) -> Result<bool, StoreError> {
    let only_adds = |operation: Entry| matches!(operation.op, Op::Noop | Op::Insert | Op::Update | Op::Storage);
    let is_harmless = |entry: &[u8]| Entry::read(entry).is_ok_and(|entry| entry.operations().all(only_adds));

    let oplog = set.oplog_to_read(plan.incarnation()).await?;
    let mut entries = oplog.read(Optime::new(after, i64::MAX)).entries(after, plan.until);
    while let Some(mut slice) = entries.next().await? {
        if !slice.all(|entry| is_harmless(&entry)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Puts the losses before the message of an error that they may explain.
pub(crate) fn prepend_losses(losses: &[EarlierLoss], mut error: RequestError) -> RequestError {
    let lines = String::from_iter(losses.iter().map(|loss| format!("{loss}\n")));
    error.message.insert_str(0, &lines);
    error
}

/// Explains why the names of a request could not be chosen. After a loss, a pattern that matches nothing is hardly a typing error.
pub(crate) fn explain_choice(
    losses: &[EarlierLoss],
    outline: &dyn Source,
    request: &RestoreRequest,
    mut error: RequestError,
) -> RequestError {
    if losses.is_empty() || error.kind != RequestErrorKind::Invalid {
        return error;
    }

    let collections = outline.collections();
    let mut filled = collections
        .iter()
        .filter(|collection| collection.documents > 0 && is_users(&collection.namespace));
    let selects_documents =
        selection(request).is_ok_and(|names| filled.any(|collection| names.includes(&collection.namespace)));
    if !selects_documents {
        error.kind = RequestErrorKind::NotRestorable;
    }
    prepend_losses(losses, error)
}

/// The rejection of a plan after a loss that would bring nothing.
pub(crate) fn nothing_left(plan: &RestorePlanView) -> RequestError {
    let name = plan.replica_set.deployment();
    let message = format!(
        "the restore would bring no document, so nothing was written. If the loss was intended, release its hold: see \
         `headwater hold list {name}`"
    );
    prepend_losses(
        &plan.after_losses,
        RequestError::new(RequestErrorKind::NotRestorable, message),
    )
}

/// Whether a request asks for nothing but accounts and settings, and the point in time has some. Beside collections they prove
/// nothing: a server that has lost its volume returns with its root user.
pub(crate) fn brings_wanted_accounts(subject: &Subject, request: &RestoreRequest, chosen: &Chosen) -> bool {
    let is_of_server = |pattern: &String| pattern.starts_with("admin.") || pattern.starts_with("config.");
    let includes_no_database = !request.include.is_empty() && request.include.iter().all(is_of_server);
    let has_settings = chosen
        .items
        .iter()
        .any(|item| item.kind == Kind::Settings && has_documents(item));
    let wants_nothing_else = request.skip_collections || includes_no_database || is_config_servers(subject);
    wants_nothing_else && (has_settings || !chosen.accounts.is_empty())
}

/// Whether only the config servers of a cluster are restored, which have no documents of users to lose.
fn is_config_servers(subject: &Subject) -> bool {
    let Subject::Set(set) = subject else { return false };
    let state = set.ctx.control.state();
    member_of(&state, &set.id).is_some_and(|member| member.role == Role::ConfigServers)
}

fn has_documents(item: &Item) -> bool {
    item.data.as_ref().is_some_and(|data| data.documents > 0)
}

/// The collections of a restore that have documents, before any rule.
pub(crate) fn filled(request: &RestoreRequest, chosen: &Chosen) -> BTreeSet<CollectionUuid> {
    // The directory of one member is planned without the documents of the others, and a cluster needs its empty members too.
    let has_uncounted_members = crate::cluster::only_member(request).is_some();
    let is_filled = |item: &&Item| {
        matches!(item.kind, Kind::Collection | Kind::TimeSeries) && (has_documents(item) || has_uncounted_members)
    };
    chosen.items.iter().filter(is_filled).filter_map(Item::uuid).collect()
}

/// Whether rules keep any document of these collections. The counts of a plan are those before its rules.
pub(crate) async fn keep_anything(ruled: &Ruled, filled: &BTreeSet<CollectionUuid>) -> Result<bool, RequestError> {
    for uuid in filled {
        let first_batch = ruled.rows(*uuid, None).await?.next_batch().await?;
        if !first_batch.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
