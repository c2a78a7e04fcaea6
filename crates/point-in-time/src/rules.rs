//! Restores some documents and fields, and masks values, before a byte leaves the process that reads the store.
//!
//! A *doubt* is a sign that a rule does not do what its author meant. It is an error in version 2, and otherwise a warning. One
//! that a right file can raise too is only *advisory*, and always a warning. None has a value of a document.
//!
//! - `set` gives each collection its rule, by `precedence` and `gridfs`. `unique`, `indexes` and `validator` find what a rule would break.
//! - `rewrite` is a compiled rule, with its `filter`, its `mask` and the values of `pseudonym`. `path` compares paths.
//! - `source` applies the rules to a [`crate::source::Source`], and notes what the documents have at the `named` paths.
//! - `excluded` looks for the ids of excluding lists in the documents that are kept.
//! - `trial` reads for a plan or a result, and `doubts` judges what it has found.

mod doubts;
mod excluded;
mod filter;
mod gridfs;
mod indexes;
mod mask;
mod named;
mod path;
mod precedence;
mod pseudonym;
mod rewrite;
mod set;
mod source;
mod trial;
mod unique;
mod validator;

use bson::RawDocumentBuf;
use headwater_model::{DeploymentName, limits, readable};
use headwater_protocol::admin::{MaskKind, RestorePlanView, RestoreRequest, RestoreRules};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::naming::Pattern;
use filter::Compiler;
pub use filter::Origin;
pub use gridfs::files_of;
use rewrite::Rewrite;
pub use set::{Filters, RuleSet};
pub use source::Ruled;
pub use trial::FAILED_BY_DOUBT;
pub use validator::Validator;

/// Identifies rules with their secret, so that a client can tell that a daemon has understood them.
pub fn digest(rules: &RestoreRules) -> String {
    hex::encode(&blake3::derive_key("headwater restore rules digest", &rules.encoded())[..8])
}

/// Checks the rules of a request, as far as that needs no backup.
pub fn check(request: &RestoreRequest) -> Result<(), String> {
    let Some(rules) = &request.rules else {
        return Ok(());
    };
    if !matches!(rules.version, None | Some(1 | 2)) {
        return Err("this release knows the versions 1 and 2 of rules; write `version: 2`".to_owned());
    }
    if rules.encoded().len() > limits::RULES_MAX_BYTES {
        let limit = readable::bytes(limits::RULES_MAX_BYTES as u64);
        return Err(format!(
            "the rules have more than {limit} with their lists; remove the ids that no snapshot has any more"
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

    let mut compiler = Compiler::new(rules, None);
    for rule in &rules.rules {
        Pattern::new(&rule.ns).map_err(|error| error.to_string())?;
        Rewrite::new(rule, rules, &RawDocumentBuf::new(), &mut compiler)
            .map_err(|error| format!("the rule for {}: {error}", rule.ns))?;
    }
    match compiler.unused_list() {
        Some(name) => Err(format!(
            "no filter uses the list {name}; write one such as \"{{_id: {{$nin: List('{name}')}}}}\""
        )),
        None => Ok(()),
    }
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

/// The deployment whose source is the target of a request that [`may_harm_source`]. `doubt` names a deployment whose source the
/// target may be.
pub fn endangered_source<'a>(
    request: &RestoreRequest,
    plan: &'a RestorePlanView,
    doubt: Option<&'a DeploymentName>,
) -> Option<&'a DeploymentName> {
    if may_harm_source(request) {
        known_source(plan).or(doubt)
    } else {
        None
    }
}

fn known_source(plan: &RestorePlanView) -> Option<&DeploymentName> {
    plan.server.as_ref()?.source_of.as_ref()
}

/// Rejects a request that would replace collections in its [`endangered_source`].
pub fn protect_source(
    request: &RestoreRequest,
    plan: &RestorePlanView,
    doubt: Option<&DeploymentName>,
) -> Result<(), RequestError> {
    let Some(name) = endangered_source(request, plan, doubt) else {
        return Ok(());
    };
    let may_replace = plan.unreachable.is_some() || !plan.dropped.is_empty();
    if !may_replace {
        return Ok(());
    }

    let verb = if known_source(plan).is_some() { "is" } else { "may be" };
    let message = format!(
        "the target {verb} the source of {name}, and --drop would replace whole collections there with what the filter or the rules \
         keep. `headwater undo {name} --filter FILTER --since TIME --to-uri URI` rolls some documents back and spares the \
         others; --replace-in-source replaces anyway"
    );
    Err(RequestError::new(RequestErrorKind::Conflict, message))
}

#[cfg(test)]
mod tests;
