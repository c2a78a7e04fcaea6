//! A transaction at a target.

use std::sync::Arc;

use bson::{Document, RawDocumentBuf, rawdoc};
use headwater_host::TargetTransport;
use headwater_point_in_time::definitions;
use mongodb::ClientSession;
use mongodb::error::Error;
use mongodb::options::{Acknowledgment, ReadConcern, ReadPreference, WriteConcern};

use super::target::MAJORITY_WITHIN;
use super::transport::{documents_of, exchange};
use super::{Target, withheld};

/// A transaction that reads a snapshot, and whose commit waits for a majority. It repeats no command.
pub struct Transaction {
    session: Session,
    withholds_messages: bool,
}

enum Session {
    Driver(Box<ClientSession>),
    Transport(Arc<dyn TargetTransport>, u64),
}

impl Target {
    /// Begins a transaction. The server learns of it with its first command.
    pub async fn begin(&self) -> Result<Transaction, Error> {
        let session = match &self.transport {
            Some(transport) => Session::Transport(transport.clone(), transport.new_transaction()),
            None => {
                let mut session = self.client().await?.start_session().await?;
                start_transaction(&mut session).await?;
                Session::Driver(Box::new(session))
            }
        };
        Ok(Transaction {
            session,
            withholds_messages: self.withholds_messages,
        })
    }
}

/// Starts a transaction in a session of the driver, whatever the defaults of the connection string are.
pub async fn start_transaction(session: &mut ClientSession) -> Result<(), Error> {
    let majority = WriteConcern::builder()
        .w(Acknowledgment::Majority)
        .w_timeout(MAJORITY_WITHIN)
        .build();
    session
        .start_transaction()
        .read_concern(ReadConcern::snapshot())
        .write_concern(majority)
        .selection_criteria(ReadPreference::Primary.into())
        .await
}

impl Transaction {
    /// Runs a command. A reply with `writeErrors` means that the server has aborted the transaction.
    pub async fn run(&mut self, db: &str, command: RawDocumentBuf) -> Result<Document, Error> {
        let mut reply = match &mut self.session {
            Session::Transport(transport, number) => exchange(&**transport, db, &command, Some(*number)).await?,
            Session::Driver(session) => {
                let database = session.client().database(db);
                database.run_raw_command(command).session(&mut **session).await?
            }
        };

        if self.withholds_messages {
            withheld::replace_messages(&mut reply);
        }
        Ok(reply)
    }

    /// All documents of a command's cursor.
    pub async fn documents(&mut self, db: &str, command: Document) -> Result<Vec<RawDocumentBuf>, Error> {
        let command = definitions::encode(&command).map_err(Error::custom)?;
        self.documents_raw(db, command).await
    }

    /// The same for a command that is already encoded.
    pub async fn documents_raw(&mut self, db: &str, command: RawDocumentBuf) -> Result<Vec<RawDocumentBuf>, Error> {
        let Session::Driver(session) = &mut self.session else {
            return documents_of(&self.run(db, command).await?);
        };
        let database = session.client().database(db);
        let mut cursor = database.run_raw_cursor_command(command).session(&mut **session).await?;

        let mut documents = Vec::new();
        while cursor.advance(session).await? {
            documents.push(cursor.current().to_owned());
        }
        Ok(documents)
    }

    /// Commits. After an error, the transaction may have committed all the same.
    pub async fn commit(&mut self) -> Result<(), Error> {
        match &mut self.session {
            Session::Driver(session) => session.commit_transaction().await,
            Session::Transport(..) => self.run("admin", rawdoc! { "commitTransaction": 1 }).await.map(drop),
        }
    }

    /// Aborts, unless the server has done so already.
    pub async fn abort(&mut self) {
        _ = match &mut self.session {
            Session::Driver(session) => session.abort_transaction().await,
            Session::Transport(..) => self.run("admin", rawdoc! { "abortTransaction": 1 }).await.map(drop),
        };
    }
}
