//! Sends one attempt of a command to a target: by the driver, or by the transport of a host that has its own.

use bson::{Document, RawDocumentBuf, doc};
use futures::TryStreamExt;
use headwater_host::{Host, TargetTransport};
use headwater_point_in_time::definitions;
use mongodb::error::{Error, ErrorKind};

use super::Target;
use super::target::first_batch;

impl Target {
    /// Reaches the target as this host does. Code that also runs in the simulation needs that.
    pub fn on(mut self, host: &Host) -> Target {
        self.transport.clone_from(&host.target_transport);
        self
    }

    /// All documents of a command's cursor, without a retry.
    pub async fn documents(&self, db: &str, command: Document) -> Result<Vec<RawDocumentBuf>, Error> {
        if self.transport.is_none() {
            return self.cursor(db, command).await?.try_collect().await;
        }

        let command = definitions::encode(&command).map_err(Error::custom)?;
        documents_of(&self.send(db, command).await?)
    }

    pub(super) async fn send(&self, db: &str, command: RawDocumentBuf) -> Result<Document, Error> {
        match &self.transport {
            Some(transport) => exchange(transport.as_ref(), db, &command, None).await,
            // That reply quotes keys and names of indexes, which the driver rejects unless they are UTF-8.
            None if command.get_str("validate").is_ok() => {
                let database = self.client().await?.database(db);
                let reply = database.run_raw_command(command).as_raw().await?;
                definitions::decode(reply.as_bytes()).map_err(Error::custom)
            }
            None => self.client().await?.database(db).run_raw_command(command).await,
        }
    }

    pub(super) async fn list_names(&self, db: &str) -> Result<Vec<String>, Error> {
        let command = doc! { "listCollections": 1, "nameOnly": true };
        let listed = self.documents(db, command).await?;
        listed.iter().map(|item| Ok(item.get_str("name")?.to_owned())).collect()
    }
}

/// Sends a command, and reports a failure as the driver would.
pub(super) async fn exchange(
    transport: &dyn TargetTransport,
    db: &str,
    command: &RawDocumentBuf,
    transaction: Option<u64>,
) -> Result<Document, Error> {
    let bytes = transport.send(db, command.as_bytes(), transaction).await?;
    let reply = definitions::decode(&bytes).map_err(Error::custom)?;
    if reply.contains_key("code") {
        return Err(ErrorKind::Command(bson::deserialize_from_slice(&bytes)?).into());
    }
    Ok(reply)
}

/// The documents in a transport's reply.
pub(super) fn documents_of(reply: &Document) -> Result<Vec<RawDocumentBuf>, Error> {
    let encoded = first_batch(reply).map(definitions::encode);
    encoded.collect::<Result<_, _>>().map_err(Error::custom)
}
