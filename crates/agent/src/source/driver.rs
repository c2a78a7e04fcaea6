//! The official driver. Only this file and [`super::error`] use types of `mongodb`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bson::{Document, RawDocumentBuf};
use futures::{FutureExt, StreamExt};
use headwater_model::redact::Redactor;
use headwater_mongo::route::{self, ConnectError, Connection};
use headwater_mongo::{ConnectionString, Reading};
use mongodb::Client;
use mongodb::options::{ReadPreference, RunCommandOptions, RunCursorCommandOptions, SelectionCriteria};
use mongodb::raw_batch_cursor::RawBatchCursor;
use tokio::sync::OnceCell;

use super::connect::{self, Connect, Replies, Servers, Target};
use super::error::SourceError;

use crate::repeats::repeated;

/// An agent closes a connection to a source that was unused for so long. Tail and poll use theirs far more often.
const SOURCE_CONNECTION_IDLE_SECONDS: u64 = 10;

/// A reply of the driver.
pub type Reply = mongodb::raw_batch_cursor::RawBatch;

const SELECT_WITHIN: Duration = Duration::from_secs(10);
const CONNECT_WITHIN: Duration = Duration::from_secs(10);
const MAX_POOL_SIZE: u32 = 64;
const IDLE_FOR: Duration = Duration::from_secs(SOURCE_CONNECTION_IDLE_SECONDS);
/// How long to wait for a member with the requested tags, since servers answer one after another.
const TAGGED_WITHIN: Duration = Duration::from_secs(3);

/// Connects through the driver.
#[derive(Clone, Copy, Debug, Default)]
pub struct Driver;

struct Deployment {
    client: Client,
    /// With credentials: never to be logged.
    uri: String,
    direct: bool,
    reading: Reading,
    /// Set once members with the requested tags have had time to answer.
    tags_detected: OnceCell<()>,
    redactor: Arc<Redactor>,
}

struct Cursor {
    cursor: RawBatchCursor,
    redactor: Arc<Redactor>,
}

#[async_trait]
impl Connect for Driver {
    async fn connect(&self, uri: &str) -> Result<Arc<dyn Servers>, SourceError> {
        let redactor = Arc::new(Redactor::of_uri(uri));
        let redacted = |error: mongodb::error::Error| SourceError::of_driver(&error, &redactor);
        let parsed = ConnectionString::parse(uri).map_err(SourceError::Uri)?;
        for remark in parsed.warnings() {
            repeated!(info, remark.to_string(), "the source's connection string: {remark}");
        }

        let mut options = parsed.options().await.map_err(redacted)?;
        options.app_name = Some("headwater-agent".to_owned());
        options.server_selection_timeout = Some(SELECT_WITHIN);
        options.connect_timeout = Some(CONNECT_WITHIN);
        options.max_pool_size = Some(MAX_POOL_SIZE);
        options.max_idle_time.get_or_insert(IDLE_FOR);
        parsed.compress_if_remote(&mut options).await;

        let create = |options| std::future::ready(headwater_mongo::client(options)).boxed();
        let Connection { client, pinned } = route::connect(&options, &create).await.map_err(|error| match error {
            ConnectError::Unusable(message) => SourceError::Uri(redactor.clean(&message)),
            ConnectError::Unreachable(error) => redacted(error),
        })?;
        if let Some(pinned) = &pinned {
            repeated!(
                info,
                pinned.to_string(),
                "reading only from the server in the connection string: {pinned}"
            );
        }

        let direct = pinned.is_some() || options.direct_connection == Some(true);
        Ok(Arc::new(Deployment {
            client,
            uri: uri.to_owned(),
            direct,
            reading: parsed.reading().clone(),
            tags_detected: OnceCell::new(),
            redactor,
        }))
    }
}

/// Whether two addresses are equal. The driver writes IPv6 addresses without brackets, servers with them.
fn is_same_address(one: &str, other: &str) -> bool {
    let plain = |address: &str| address.to_lowercase().replace(['[', ']'], "");
    plain(one) == plain(other)
}

fn criteria(to: &Target, reading: &Reading) -> Option<SelectionCriteria> {
    match to {
        Target::Secondary => Some(SelectionCriteria::ReadPreference(reading.preference())),
        Target::Primary => Some(SelectionCriteria::ReadPreference(ReadPreference::Primary)),
        Target::Member(wanted) => {
            let wanted = wanted.clone();
            Some(SelectionCriteria::Predicate(Arc::new(move |server| {
                is_same_address(&server.address().to_string(), &wanted)
            })))
        }
        Target::Only => None,
    }
}

impl Deployment {
    /// Waits for a member with the requested tags. Without this, the first member that answers would be used, whatever its tags.
    async fn detect_tags(&self) {
        let Some(tagged) = self.reading.tagged_only() else {
            return;
        };

        let options = RunCommandOptions::builder()
            .selection_criteria(SelectionCriteria::ReadPreference(tagged))
            .build();
        let admin = self.client.database("admin");
        let asked = admin.run_command(bson::doc! { "ping": 1 }).with_options(options);
        if !matches!(tokio::time::timeout(TAGGED_WITHIN, asked).await, Ok(Ok(_))) {
            repeated!(
                warn,
                &self.uri,
                "no member with the tags of readPreferenceTags answers: reading from any other"
            );
        }
    }
}

#[async_trait]
impl Servers for Deployment {
    fn is_direct(&self) -> bool {
        self.direct
    }

    async fn connect_beside(&self, address: &str) -> Result<Arc<dyn Servers>, SourceError> {
        Driver.connect(&headwater_mongo::direct_uri(&self.uri, address)).await
    }

    async fn command(&self, to: &Target, db: &str, command: Document) -> Result<Document, SourceError> {
        if *to == Target::Secondary {
            self.tags_detected.get_or_init(|| self.detect_tags()).await;
        }

        let options = RunCommandOptions::builder()
            .selection_criteria(criteria(to, &self.reading))
            .build();
        let db = self.client.database(db);
        let running = db.run_command(command).with_options(options);
        running
            .await
            .map_err(|error| SourceError::of_driver(&error, &self.redactor))
    }

    async fn cursor(
        &self,
        to: &Target,
        db: &str,
        command: RawDocumentBuf,
        wait: Option<Duration>,
    ) -> Result<Box<dyn Replies>, SourceError> {
        let options = RunCursorCommandOptions::builder()
            .selection_criteria(criteria(to, &self.reading))
            .max_time(wait)
            .batch_size(command.get_i32("batchSize").ok().map(i32::unsigned_abs))
            .build();
        let db = self.client.database(db);
        let running = db.run_raw_cursor_command(command).with_options(options).batch();
        let cursor = running
            .await
            .map_err(|error| SourceError::of_driver(&error, &self.redactor))?;
        Ok(Box::new(Cursor {
            cursor,
            redactor: self.redactor.clone(),
        }))
    }
}

#[async_trait]
impl Replies for Cursor {
    async fn next(&mut self) -> Option<Result<connect::Reply, SourceError>> {
        let reply = self.cursor.next().await?;
        Some(match reply {
            Ok(reply) => Ok(connect::Reply::Driver(reply)),
            Err(error) => Err(SourceError::of_driver(&error, &self.redactor)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_the_same_with_and_without_brackets() {
        assert!(is_same_address("::1:27017", "[::1]:27017"));
        assert!(is_same_address("DB1:27017", "db1:27017"));
        assert!(!is_same_address("db1:27017", "db1:27018"));
    }
}
