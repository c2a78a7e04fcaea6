//! Reads the fields of a command.

use std::time::Duration;

use bson::{RawDocument, RawDocumentBuf};
use futures::StreamExt;
use headwater_model::Namespace;
use headwater_oplog::raw::{self, Element, kind};
use headwater_query::{Collation, Context};

use crate::cursors::Cursor;
use crate::error::{Code, Error, Result};
use crate::remote::Documents;
use crate::run::Executor;
use crate::server::Server;

/// Documents in the first reply unless the client says otherwise, as in MongoDB.
const FIRST_BATCH: u64 = 101;
/// The subtype of binary data that a client has encrypted.
const ENCRYPTED: u8 = 6;

#[derive(Clone, Copy)]
pub struct Command<'a> {
    pub server: &'a Server,
    pub database: &'a str,
    pub name: &'a str,
    pub fields: &'a RawDocument,
}

impl<'a> Command<'a> {
    pub fn new(server: &'a Server, database: &'a str, fields: &'a RawDocument) -> Result<Self> {
        let first = raw::elements(fields.as_bytes()).next().transpose()?;
        let name = first
            .and_then(|first| str::from_utf8(first.name).ok())
            .unwrap_or_default();
        Ok(Command {
            server,
            database,
            name,
            fields,
        })
    }

    /// A field, unless it is absent or null.
    pub fn get(&self, name: &str) -> Option<Element<'a>> {
        raw::find(self.fields.as_bytes(), name)
            .ok()?
            .filter(|field| field.kind != kind::NULL)
    }

    /// Whether the command searches a field with Queryable Encryption. The client then sends a token that only a real server can
    /// resolve; compared as a plain value, it would silently match nothing.
    pub fn is_encrypted_query(&self) -> bool {
        let has_schema = |command: &Command<'_>| command.get("encryptionInformation").is_some();
        if !has_schema(self) && !self.nested("explain").is_ok_and(|inner| has_schema(&inner)) {
            return false;
        }

        let mut unread = vec![self.fields.as_bytes()];
        while let Some(document) = unread.pop() {
            for field in raw::elements(document).map_while(|field| field.ok()) {
                // The subtype follows the four bytes of the length.
                if field.kind == kind::BINARY && field.value.get(4) == Some(&ENCRYPTED) {
                    return true;
                }
                unread.extend(field.document().or(field.array()));
            }
        }
        false
    }

    fn type_error(&self, name: &str, what: &str) -> Error {
        Code::TypeMismatch.because(format!("the field '{name}' of {} must be {what}", self.name))
    }

    pub fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|flag| flag.is_true())
    }

    pub fn text(&self, name: &str) -> Result<&'a str> {
        self.get(name)
            .and_then(|field| field.str())
            .ok_or_else(|| self.type_error(name, "a string"))
    }

    pub fn array(&self, name: &str) -> Result<&'a [u8]> {
        self.get(name)
            .and_then(|field| field.array())
            .ok_or_else(|| self.type_error(name, "an array"))
    }

    /// A document; an empty one if the field is absent.
    pub fn document(&self, name: &str) -> Result<&'a RawDocument> {
        let bytes = self
            .get(name)
            .map_or(Some(&raw::EMPTY_DOCUMENT[..]), |field| field.document());
        Ok(RawDocument::from_bytes(
            bytes.ok_or_else(|| self.type_error(name, "a document"))?,
        )?)
    }

    /// The document in one field, wrapped so that these methods read its fields.
    pub fn nested(&self, name: &str) -> Result<Command<'a>> {
        Ok(Command {
            fields: self.document(name)?,
            ..*self
        })
    }

    pub fn number(&self, name: &str) -> Result<Option<u64>> {
        let Some(field) = self.get(name) else {
            return Ok(None);
        };
        match field.number().map(u64::try_from) {
            Some(Ok(number)) => Ok(Some(number)),
            _ => Err(self.type_error(name, "a number that is not negative")),
        }
    }

    /// A number for which 0 means the same as none.
    pub fn positive(&self, name: &str) -> Result<Option<u64>> {
        Ok(self.number(name)?.filter(|number| *number > 0))
    }

    pub fn scale(&self) -> Result<i64> {
        Ok(self.positive("scale")?.unwrap_or(1) as i64)
    }

    pub fn time_limit(&self) -> Result<Duration> {
        Ok(self.positive("maxTimeMS")?.map_or(Duration::MAX, Duration::from_millis))
    }

    /// The collection that the first field names.
    pub fn namespace(&self) -> Result<Namespace> {
        Ok(Namespace::new(self.database, self.text(self.name)?))
    }

    /// Builds the executor for the pipeline of this command.
    pub fn executor(&self, collation: RawDocumentBuf) -> Result<Executor> {
        let remote = self.server.remote.clone();
        let now = remote.host.clock.now_ms();
        let seed = remote.host.entropy.number();
        let context = Context::new(&Collation::parse(&collation)?)
            .with_version(&remote.catalog.version)
            .for_command(now, seed, self.document("let")?)?;

        Ok(Executor {
            remote,
            database: self.database.to_owned(),
            context,
            collation,
            depth: 0,
        })
    }

    /// Answers with a new cursor and its first batch.
    pub async fn open_cursor(&self, collection: &str, documents: Documents) -> Result<RawDocumentBuf> {
        let Server { remote, cursors, .. } = self.server;
        let cursor = Cursor {
            // The id 0 says that no batch follows.
            id: if self.flag("singleBatch") {
                0
            } else {
                (remote.host.entropy.number() >> 1).max(1) as i64
            },
            namespace: format!("{}.{collection}", self.database),
            documents: documents.peekable(),
            session: self.fields.get_document("lsid").ok().map(RawDocument::to_owned),
            time_left: self.time_limit()?,
            expires: !self.flag("noCursorTimeout"),
        };

        let count = self
            .number("batchSize")?
            .or(self.nested("cursor")?.number("batchSize")?);
        cursors
            .reply(cursor, "firstBatch", count.unwrap_or(FIRST_BATCH), &remote.memory)
            .await
    }
}
