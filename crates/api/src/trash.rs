//! The trash, as users list it, take deletions back, and make them final.

use headwater_cluster::times::rfc3339;
use headwater_cluster::trash::{TrashCommand, TrashEntry, held_by, retained_until_ms};
use headwater_cluster::{Command, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::DeploymentName;
use headwater_protocol::admin::Rewrapped;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::internal::ClusterKey;
use headwater_protocol::trash::{TrashEntryView, TrashView};

use crate::keys::{encryption_view, rewrap};

/// Lists deletions that wait, takes them back, and makes them final.
pub struct Trash {
    pub(crate) ctx: NodeContext,
}

impl Trash {
    /// The delay and all entries.
    pub fn list(&self) -> TrashView {
        let state = self.ctx.control.state();
        TrashView {
            delay_seconds: state.deletions.delay_s,
            next_delay_seconds: state.deletions.lowering.map(|(seconds, _)| seconds),
            entries: state
                .trash
                .iter()
                .map(|(id, entry)| self.view(&state, *id, entry))
                .collect(),
        }
    }

    /// One entry.
    pub fn entry(&self, id: u64) -> Result<TrashEntryView, RequestError> {
        let state = self.ctx.control.state();
        let entry = state.trash.get(&id).ok_or_else(|| not_found("trash entry", id))?;
        Ok(self.view(&state, id, entry))
    }

    /// Takes a deletion back. A deployment may get another name.
    pub async fn restore(&self, id: u64, name: Option<DeploymentName>) -> Result<(), RequestError> {
        let now_ms = self.ctx.now_ms();
        let command = Command::Trash(TrashCommand::Restore { id, name, now_ms });
        submit(&self.ctx.control, command).await.map(drop)
    }

    /// Makes a deletion final, if the seal was made with the cluster's key. No API key suffices, since an administrator can
    /// create any other.
    pub async fn purge(&self, id: u64, key: &ClusterKey, seal: &str) -> Result<(), RequestError> {
        if !key.is_purge(&self.entry(id)?, seal) {
            let message = "a purge needs the key of this cluster: pass --cluster-key with cluster.key from the \
                           directory of a daemon";
            return Err(RequestError::new(RequestErrorKind::Forbidden, message));
        }

        submit(&self.ctx.control, Command::Trash(TrashCommand::Purge { id }))
            .await
            .map(drop)
    }

    /// Wraps the data key of a deployment in the trash with the current master key.
    pub async fn rewrap_key(&self, id: u64) -> Result<Rewrapped, RequestError> {
        let state = self.ctx.control.state();
        let found = state
            .trash
            .get(&id)
            .and_then(|entry| Some((&entry.directory, entry.item.key()?)));
        let (directory, wrapped) = found.ok_or_else(|| not_found("data key of trash entry", id))?;
        rewrap(&self.ctx, directory, wrapped, |key| {
            Command::Trash(TrashCommand::Rewrap { id, key })
        })
        .await
    }

    fn view(&self, state: &State, id: u64, entry: &TrashEntry) -> TrashEntryView {
        TrashEntryView {
            id,
            deployment: entry.name.clone(),
            kind: entry.item.kind().to_owned(),
            what: entry.item.text(),
            by: entry.by.as_ref().map(|by| by.key.clone()),
            deleted: entry.by.as_ref().map(|by| rfc3339(by.at_ms)),
            until: rfc3339(retained_until_ms(entry, self.ctx.now_ms())),
            held_by: held_by(state, entry),
            encryption: entry.item.key().map(encryption_view),
        }
    }
}
