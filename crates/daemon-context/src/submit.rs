//! Submits commands to the control state, and turns rejections into those of the API.

use futures::future::BoxFuture;
use headwater_cluster::integrity::CheckKind;
use headwater_cluster::trash::{Requester, TrashCommand};
use headwater_cluster::{Command, Control, ControlError, Response, State};
use headwater_model::{Feature, KeyName, ReplicaSetId};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::context::NodeContext;

/// Sends a command to the leader. When this returns, the command is durable and applied on this node.
pub fn submit(control: &Control, command: Command) -> BoxFuture<'_, Result<Response, RequestError>> {
    Box::pin(async move {
        let response = control
            .submit_to_leader(command)
            .await
            .map_err(|error| request_error(&error))?;
        require_accepted(response)
    })
}

/// Submits a user's command that may leave an entry in the trash, which then names the user's key.
pub async fn submit_by(ctx: &NodeContext, key: &KeyName, command: Command) -> Result<Response, RequestError> {
    if !ctx.control.state().has(Feature::Trash) {
        return submit(&ctx.control, command).await;
    }

    let by = Requester {
        key: key.to_string(),
        at_ms: ctx.now_ms(),
    };
    let command = Box::new(command);
    submit(&ctx.control, Command::Trash(TrashCommand::Requested { by, command })).await
}

/// Requests a check of a whole replica set.
pub async fn ask_check(
    ctx: &NodeContext,
    set: &ReplicaSetId,
    kind: CheckKind,
    asked_ms: i64,
) -> Result<u64, RequestError> {
    let command = Command::AskCheck {
        set: set.clone(),
        token: ctx.host.entropy.number(),
        kind,
        snapshot: None,
        asked_ms,
    };
    match submit(&ctx.control, command).await? {
        Response::CheckAsked { number } => Ok(number),
        _ => Err(RequestError::new(
            RequestErrorKind::Internal,
            "the check was not given a number",
        )),
    }
}

/// Requests a check of every replica set, after the store may have lost objects.
pub async fn ask_checks(ctx: &NodeContext, kind: CheckKind) {
    for (set, _) in ctx.control.state().replica_sets.iter() {
        if let Err(error) = ask_check(ctx, set, kind.clone(), ctx.now_ms()).await {
            tracing::warn!(%set, fault = ?error, "the backup is not verified; run `headwater verify data {set}`");
        }
    }
}

/// The control state as it would be after a command. The command is not submitted.
pub fn attempt(control: &Control, command: &Command) -> Result<State, RequestError> {
    let (state, response) = control.attempt(command).map_err(|error| request_error(&error))?;
    require_accepted(response).map(|_| state)
}

fn require_accepted(response: Response) -> Result<Response, RequestError> {
    match response {
        Response::Refused { kind, message } => Err(RequestError::new(kind_of(kind), message)),
        done => Ok(done),
    }
}

fn request_error(error: &ControlError) -> RequestError {
    let kind = match error {
        ControlError::TooNew(_) => RequestErrorKind::Conflict,
        _ => RequestErrorKind::Unavailable,
    };
    RequestError::new(kind, error.to_string())
}

fn kind_of(kind: headwater_cluster::RejectionKind) -> RequestErrorKind {
    use headwater_cluster::RejectionKind;
    match kind {
        RejectionKind::NotFound => RequestErrorKind::NotFound,
        RejectionKind::Conflict | RejectionKind::OutOfOrder | RejectionKind::NotReady => RequestErrorKind::Conflict,
        RejectionKind::Stale => RequestErrorKind::Stale,
        RejectionKind::Limit => RequestErrorKind::Invalid,
    }
}
