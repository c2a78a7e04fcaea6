//! Transactions with one oplog entry, with several (a startup parameter of the source splits even small ones), and prepared
//! ones. They are committed or aborted.

use std::time::Duration;

use anyhow::Result;
use bson::{Document, doc};
use mongodb::ClientSession;
use rand::RngExt;

use super::Writer;
use super::documents::{document, id, modifiers};

impl Writer {
    pub(super) async fn transaction(&mut self, commits: bool) -> Result<()> {
        let mut session = self.open_transaction().await?;
        if commits {
            Ok(session.commit_transaction().await?)
        } else {
            Ok(session.abort_transaction().await?)
        }
    }

    async fn open_transaction(&mut self) -> Result<ClientSession> {
        let mut session = self.client.start_session().await?;
        if let Err(error) = self.statements(&mut session).await {
            // The server may have aborted it already, so an error of the abort has no meaning.
            let _ = session.abort_transaction().await;
            return Err(error);
        }
        Ok(session)
    }

    async fn statements(&mut self, session: &mut ClientSession) -> Result<()> {
        session.start_transaction().await?;
        for _ in 0..self.rng.random_range(1..9) {
            let name = self.collection_name();
            let collection = self.database().collection::<Document>(name);
            let filter = doc! { "_id": id(&mut self.rng) };
            match self.rng.random_range(0..10) {
                0..4 => {
                    collection
                        .insert_one(document(&mut self.rng))
                        .session(&mut *session)
                        .await?;
                }
                4..8 => {
                    let update = modifiers(&mut self.rng);
                    collection.update_one(filter, update).session(&mut *session).await?;
                }
                _ => {
                    collection.delete_one(filter).session(&mut *session).await?;
                }
            }
        }
        Ok(())
    }

    /// Prepares the transaction as a shard would, waits while others write, and then commits or aborts.
    pub(super) async fn prepared_transaction(&mut self, commits: bool) -> Result<()> {
        let session = &mut self.open_transaction().await?;
        let admin = self.client.database("admin");
        // Waiting for a majority might never end: it needs a flush of the journal. Another writer that waits for the global
        // lock blocks that flush, and itself waits for this transaction.
        let prepare = doc! { "prepareTransaction": 1, "writeConcern": { "w": 1, "j": false } };
        let prepared = admin.run_command(prepare).session(&mut *session).await;
        let prepared = prepared
            .map_err(anyhow::Error::from)
            .and_then(|reply| Ok(reply.get_timestamp("prepareTimestamp")?));
        let time = match prepared {
            Ok(time) => time,
            Err(error) => {
                let _ = session.abort_transaction().await;
                return Err(error);
            }
        };
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..200))).await;
        // The driver does not support prepared transactions, so the decision is sent as a command.
        let command = if commits {
            doc! { "commitTransaction": 1, "commitTimestamp": time }
        } else {
            doc! { "abortTransaction": 1 }
        };
        admin.run_command(command).session(session).await?;
        Ok(())
    }
}
