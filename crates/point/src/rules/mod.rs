//! Restores some documents and fields, and masks values, before a byte leaves the process that reads the store.
//!
//! Every doubt ends in an error, and no error has a value of a document.
//!
//! - `set` gives each collection its rule, and rejects what a rule would break. Pure.
//! - `mask` rewrites one document with the values of `pseudonym`. Pure.
//! - `source` applies the rules to a [`crate::source::Source`], and counts.

mod mask;
mod pseudonym;
mod set;
mod source;

use headwater_model::{DeploymentName, limits};
use headwater_protocol::admin::{Mask, MaskKind, RestorePlanView, RestoreRequest, RestoreRules};
use headwater_protocol::error::{RequestError, RequestErrorKind};

pub use set::{Filters, RuleSet};
pub use source::Ruled;

fn encoded(rules: &RestoreRules) -> Vec<u8> {
    serde_json::to_vec(rules).unwrap_or_default()
}

/// The bytes that rules take in the record of a restore, where they are JSON within JSON.
pub fn size(rules: &RestoreRules) -> usize {
    encoded(rules).len()
}

/// Identifies rules with their secret, so that a client can tell that a daemon has understood them.
pub fn digest(rules: &RestoreRules) -> String {
    hex::encode(&blake3::derive_key("headwater restore rules digest", &encoded(rules))[..8])
}

/// Whether a mask changes `_id`.
fn is_of_id(mask: &Mask) -> bool {
    mask.path.split('.').next() == Some("_id")
}

/// Checks the rules of a request, as far as that needs no backup.
pub fn check(request: &RestoreRequest) -> Result<(), String> {
    let Some(rules) = &request.rules else {
        return Ok(());
    };
    if size(rules) > limits::RULES_MAX_BYTES {
        let most = limits::RULES_MAX_BYTES;
        return Err(format!(
            "the rules have more than {most} bytes; join rules with patterns such as db.*, or restore in parts with --ns-include"
        ));
    }
    let needs_secret = rules
        .masks()
        .any(|mask| matches!(mask.with, MaskKind::Hash | MaskKind::Email));
    if needs_secret
        && rules
            .secret
            .as_ref()
            .is_none_or(|secret| secret.0.len() < limits::MASK_SECRET_MIN_BYTES)
    {
        return Err(format!(
            "the masks hash and email need a secret of at least {} bytes; name a file with secretFile, and fill it with \
             `openssl rand -hex 32`",
            limits::MASK_SECRET_MIN_BYTES
        ));
    }
    if request.with_users && rules.masks().next().is_some() {
        return Err("users have password hashes, which no mask covers; omit --with-users and --all-users".to_owned());
    }
    rules.rules.iter().try_for_each(|rule| set::check(rule, rules))
}

/// What a plan with rules says first.
pub fn warnings(request: &RestoreRequest) -> Vec<String> {
    let mut remarks = Vec::new();
    if request.drop {
        remarks.push(
            "--drop replaces whole collections: the target loses every document that the rules leave out".to_owned(),
        );
    }
    if request.rules.iter().flat_map(RestoreRules::masks).next().is_some() {
        remarks.push("names, validators, views and indexes are not masked, and they can quote values".to_owned());
    }
    remarks
}

/// Whether a request would leave a source with only some of its documents, or with masked ones.
pub fn may_harm_source(request: &RestoreRequest) -> bool {
    request.rules.is_some() && request.drop && !request.replace_in_source
}

/// Rejects such a request if its target is a source. `doubt` names a deployment of which that is not known.
pub fn protect_source(
    request: &RestoreRequest,
    plan: &RestorePlanView,
    doubt: Option<&DeploymentName>,
) -> Result<(), RequestError> {
    let known = plan.server.as_ref().and_then(|server| server.source_of.as_ref());
    let replaces = may_harm_source(request) && (plan.unreachable.is_some() || !plan.dropped.is_empty());
    let Some(name) = known.or(doubt).filter(|_| replaces) else {
        return Ok(());
    };
    let is = if known.is_some() { "is" } else { "may be" };
    let message = format!(
        "the target {is} the source of {name}, and --drop would replace whole collections there with what the filter or the rules \
         keep. `headwater undo {name} --filter` rolls some documents back and spares the others; --replace-in-source replaces anyway"
    );
    Err(RequestError::new(RequestErrorKind::Conflict, message))
}

#[cfg(test)]
mod tests;
