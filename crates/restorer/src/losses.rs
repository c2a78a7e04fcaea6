//! What a plan says about losses at the source before its point in time.
//!
//! After a drop or a lost volume, `latest` is a true point in time, and lacks just what the user wants back. So the plan names the
//! point before the loss. It rejects only a restore that would bring nothing, since nightly jobs restore `latest` too.

use std::collections::BTreeSet;

use headwater_cluster::{Hold, HoldCause, holds};
use headwater_head::live::is_users;
use headwater_model::{CollectionUuid, Ts};
use headwater_point::naming::{Chosen, Item, Kind};
use headwater_point::rules::Ruled;
use headwater_point::source::Source;
use headwater_protocol::admin::{At, EarlierLoss, RestorePlanView, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::request::selection;
use crate::subject::Subject;

/// The losses before a position that nobody has released, the oldest first. `wanted` is what the user has asked for.
pub(crate) fn before(subject: &Subject, wanted: &At, position: Ts) -> Vec<EarlierLoss> {
    // The positions of a new server may be lower than those of the lost one, and `latest` follows the new server all the same.
    let is_newest_incarnation = *wanted == At::Latest && !subject.is_cluster();
    let is_earlier = |hold: &Hold| match hold.cause {
        HoldCause::NewIncarnation if is_newest_incarnation => hold.at != position,
        _ => hold.at < position,
    };

    let anchor = subject.anchor();
    let state = anchor.ctx.control.state();
    let mut losses = Vec::new();
    for (number, hold) in holds::losses(&state, anchor.id.deployment()) {
        if is_earlier(hold) {
            losses.push(EarlierLoss {
                hold: number,
                reason: hold.reason.clone(),
                before: hold.at.into(),
            });
        }
    }

    losses.sort_by_key(|loss| loss.before);
    losses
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
        "the restore would bring no document, account or setting, so nothing was written. If the loss was intended, release \
         its hold: see `headwater hold list {name}`"
    );
    prepend_losses(
        &plan.after_losses,
        RequestError::new(RequestErrorKind::NotRestorable, message),
    )
}

/// The collections and settings of a restore that have documents, before any rule.
pub(crate) fn filled(request: &RestoreRequest, chosen: &Chosen) -> BTreeSet<CollectionUuid> {
    // The directory of one member is planned without the documents of the others, and a cluster needs its empty members too.
    let has_uncounted_members = crate::cluster::only_member(request).is_some();
    let is_filled = |item: &&Item| {
        let has_documents = item.data.as_ref().is_some_and(|data| data.documents > 0);
        match item.kind {
            Kind::Collection | Kind::TimeSeries => has_documents || has_uncounted_members,
            Kind::Settings => has_documents,
            Kind::View(_) | Kind::Users | Kind::Roles | Kind::AuthSchema => false,
        }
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
