//! A record of the audit log as it is stored. The details and the outcome of an action on an encrypted deployment are sealed
//! with its data key, since they name collections.
//!
//! Unlike a catalog, a record only names that key. A wrapped key in an object that stays for a year would outlive both a purge
//! and a rotation of the master key.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_cluster::audit::AuditRecord;
use headwater_cluster::{State, data_keys};
use headwater_model::audit::AuditDetails;
use headwater_model::{DataKeyId, DeploymentName};
use headwater_store::sealed::{DataKey, format};
use serde::{Deserialize, Serialize};

use super::ReadRecord;
use crate::context::NodeContext;
use crate::encryption;

/// A record in an object.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredRecord {
    /// The record, without what is sealed.
    record: AuditRecord,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed: Option<Sealed>,
}

#[derive(Serialize, Deserialize)]
struct Sealed {
    key: DataKeyId,
    /// [`Confidential`] in JSON, sealed and in base64; `None` if the writer could not open the key.
    text: Option<String>,
}

/// What is sealed of an entry.
#[derive(Serialize, Deserialize)]
struct Confidential {
    details: Option<Box<AuditDetails>>,
    outcome: Option<String>,
}

/// The name that a sealed text is bound to, so that it cannot be moved to another entry.
fn binding(record: &AuditRecord) -> String {
    format!("audit/{:016x}", record.token())
}

/// The data key of a deployment, or of the last one of that name in the trash.
fn key_of(state: &State, name: &DeploymentName) -> Option<DataKeyId> {
    if let Some(deployment) = state.deployments.get(name) {
        return deployment.key.as_ref().map(|wrapped| wrapped.key);
    }

    let mut removed = state.trash.values().rev().filter(|entry| entry.name == *name);
    removed.find_map(|entry| entry.item.key()).map(|wrapped| wrapped.key)
}

/// The data keys for one batch or page. Each is asked for once, since a failure takes seconds.
pub(super) struct Keys<'a> {
    ctx: &'a NodeContext,
    state: &'a State,
    opened: BTreeMap<DataKeyId, Result<Arc<DataKey>, String>>,
}

impl<'a> Keys<'a> {
    pub(super) fn new(ctx: &'a NodeContext, state: &'a State) -> Keys<'a> {
        let opened = BTreeMap::new();
        Keys { ctx, state, opened }
    }

    /// Why a key could not be opened, if one could not.
    pub(super) fn failure(&self) -> Option<&String> {
        self.opened.values().find_map(|opened| opened.as_ref().err())
    }

    async fn open(&mut self, id: DataKeyId) -> Result<Arc<DataKey>, String> {
        if let Some(opened) = self.opened.get(&id) {
            return opened.clone();
        }

        let found = data_keys::all(self.state).find(|(_, wrapped)| wrapped.key == id);
        let opened = match found {
            Some((directory, wrapped)) => {
                let opened = encryption::open(self.ctx, directory, wrapped).await;
                opened.map_err(|error| error.to_string())
            }
            None => Err("the data key of its deployment is deleted, or its master key was not given".to_owned()),
        };
        self.opened.insert(id, opened.clone());
        opened
    }

    /// Without the key, the confidential part is left out.
    pub(super) async fn seal(&mut self, mut record: AuditRecord) -> StoredRecord {
        let name = binding(&record);
        let AuditRecord::Entry { entry, .. } = &mut record else {
            return StoredRecord { record, sealed: None };
        };
        let Some(id) = entry.deployment.as_ref().and_then(|name| key_of(self.state, name)) else {
            return StoredRecord { record, sealed: None };
        };

        let confidential = Confidential {
            details: entry.details.take(),
            outcome: entry.outcome.take(),
        };
        let mut salt = [0; format::SALT];
        self.ctx.host.entropy.fill(&mut salt);
        let text = self.open(id).await.ok().and_then(|key| {
            let plain = serde_json::to_vec(&confidential).ok()?;
            Some(STANDARD.encode(format::seal(&key, &name, &salt, &plain).ok()?))
        });

        let sealed = Some(Sealed { key: id, text });
        StoredRecord { record, sealed }
    }

    pub(super) async fn unseal(&mut self, StoredRecord { mut record, sealed }: StoredRecord) -> ReadRecord {
        let name = binding(&record);
        let mut unreadable = None;
        if let (AuditRecord::Entry { entry, .. }, Some(sealed)) = (&mut record, sealed) {
            match self.decrypt(&name, sealed).await {
                Ok(confidential) => {
                    entry.details = confidential.details;
                    entry.outcome = confidential.outcome;
                }
                Err(reason) => unreadable = Some(reason),
            }
        }
        ReadRecord { record, unreadable }
    }

    async fn decrypt(&mut self, name: &str, sealed: Sealed) -> Result<Confidential, String> {
        let text = sealed
            .text
            .ok_or("the leader lacked the master key when it stored the entry")?;
        let key = self.open(sealed.key).await?;

        let bytes = STANDARD.decode(text).map_err(|error| error.to_string())?;
        let plain = format::open(&key, name, &bytes).map_err(|error| error.to_string())?;
        serde_json::from_slice(&plain).map_err(|error| error.to_string())
    }
}
