//! The connection to the MongoDB that is written to.
//!
//! These methods run a command, and repeat it after temporary errors:
//!
//! | method | use |
//! |---|---|
//! | `run` | the usual one; its error is worded for users |
//! | `try_run` | returns the driver's error, so that the caller can look at its code |
//! | `run_raw` | takes encoded BSON, and also tells whether the command was sent more than once |
//! | `ask` | for optional information; a rejection is `None` |
//! | `listed` | reads all documents of a cursor |

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bson::{Bson, Document, RawDocumentBuf, doc};
use headwater_host::TargetTransport;
use headwater_model::{DeploymentName, Namespace};
use headwater_mongo::message;
use headwater_mongo::provider::Provider;
use headwater_point_in_time::definitions;
use headwater_protocol::redact;
use mongodb::error::{Error, ErrorKind};
use mongodb::{Client, Cursor};

use super::address::LazyConnection;
use super::data_collection::DataCollection;
use super::documents::number;
use super::error_class::ErrorClass;
use super::{Guard, address, advice, withheld};
use crate::load::error::LoadError;

pub use super::about::TargetInfo;

/// Pauses between the attempts to reach a target, about 30 seconds in all. Then the load ends; it can be resumed.
/// A list and not a `Backoff` of `host/`, because that one never ends.
const RETRY_PAUSES: [Duration; 7] = [
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(15),
];
/// How long one attempt looks for a primary.
const SELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a look at the target while a user waits for the plan.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write waits for a majority of the target's members before a load ends. It can be resumed.
pub const MAJORITY_WITHIN: Duration = Duration::from_secs(60);

/// The write concern of every write.
pub fn majority() -> Document {
    doc! { "w": "majority", "wtimeout": MAJORITY_WITHIN.as_millis() as i32 }
}

/// Error codes of the server.
#[expect(missing_docs, reason = "most have the server's own name")]
pub mod code {
    pub const BAD_VALUE: i32 = 2;
    pub const NO_SUCH_KEY: i32 = 4;
    pub const STALE_CONFIG: i32 = 13388;
    pub const ILLEGAL_OPERATION: i32 = 20;
    pub const NAMESPACE_NOT_FOUND: i32 = 26;
    pub const NAMESPACE_EXISTS: i32 = 48;
    pub const UNAUTHORIZED: i32 = 13;
    pub const WRITE_CONCERN_FAILED: i32 = 64;
    pub const COMMAND_NOT_FOUND: i32 = 59;
    pub const COMMAND_NOT_SUPPORTED: i32 = 115;
    /// A server answers so for a mongot that it cannot reach.
    pub const COMMAND_FAILED: i32 = 125;
    pub const INDEX_EXISTS: i32 = 68;
    /// The server has no search indexes: it lacks a mongot (from 8.0 on), is not on Atlas, or does not know the stage or command.
    pub const NO_MONGOT: [i32; 5] = [31082, 6_047_401, 40324, COMMAND_NOT_FOUND, COMMAND_NOT_SUPPORTED];
    /// A bucket of a time series has fields with values of several types, and the series is not marked for that.
    pub const MIXED_SCHEMA: i32 = 408;
    pub const WRITES_BLOCKED: i32 = 371;
    pub const OUT_OF_DISK: i32 = 14031;
    /// A database whose name differs by case only exists.
    pub const OTHER_CASE: i32 = 13297;
    pub const OBJECT_TOO_LARGE: i32 = 10334;
    pub const DUPLICATE_KEY: i32 = 11000;
    pub const COLLATION_VERSION: i32 = 161;
    pub const INDEX_OPTION: i32 = 197;
}

/// A connected target. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Target {
    pub(super) connection: Arc<LazyConnection>,
    /// Takes the place of the driver in the simulation.
    pub(crate) transport: Option<Arc<dyn TargetTransport>>,
    /// A follower's check before each write.
    pub(super) guard: Option<Arc<dyn Guard>>,
    /// The connection string without credentials.
    shown: String,
    listener: Listener,
    /// Whether commands are repeated after temporary errors.
    is_retried: bool,
    has_login: bool,
    /// Set once its hosts or its answers have shown a provider.
    pub(super) provider: Arc<OnceLock<Provider>>,
    /// See [`Target::withholding_messages`].
    pub(crate) withholds_messages: bool,
}

/// Called with the reason when a target cannot be written to at present, and with `None` when it can again.
pub type OnBlocked = Arc<dyn Fn(Option<&str>) + Send + Sync>;

#[derive(Clone, Default)]
struct Listener(Option<OnBlocked>);

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Listener")
    }
}

impl Listener {
    fn notify(&self, reason: Option<&str>) {
        if let Some(on_blocked) = &self.0 {
            on_blocked(reason);
        }
    }
}

/// A collection or view that exists at a target.
#[derive(Clone, Debug, PartialEq)]
pub struct ExistingItem {
    /// Its name within the database.
    pub name: String,
    /// `collection`, `view` or `timeseries`.
    pub kind: String,
    /// Its options.
    pub options: Option<Document>,
    /// In hexadecimal.
    pub uuid: Option<String>,
}

impl Target {
    /// Reads the connection string; nothing is sent yet. `connections` is how many commands may run at once.
    pub async fn new(uri: &str, connections: u32) -> Result<Target, LoadError> {
        Target::with_options("", uri, connections, SELECTION_TIMEOUT, None).await
    }

    /// The same in a daemon, where each deployment has a share of the threads that read certificate files.
    pub async fn of(deployment: &DeploymentName, uri: &str, connections: u32) -> Result<Target, LoadError> {
        Target::with_options(deployment.as_str(), uri, connections, SELECTION_TIMEOUT, None).await
    }

    /// The same under an application name, by which its sessions can be found at the server.
    pub async fn named(
        deployment: &DeploymentName,
        uri: &str,
        connections: u32,
        app_name: String,
    ) -> Result<Target, LoadError> {
        Target::with_options(deployment.as_str(), uri, connections, SELECTION_TIMEOUT, Some(app_name)).await
    }

    /// A target that is only read, for a plan: failures are reported soon, and nothing is retried.
    pub async fn connect_to_inspect(deployment: &DeploymentName, uri: &str) -> Result<Target, LoadError> {
        let target = Target::with_options(deployment.as_str(), uri, 1, INSPECTION_TIMEOUT, None).await?;
        Ok(Target {
            is_retried: false,
            ..target
        })
    }

    async fn with_options(
        deployment: &str,
        uri: &str,
        connections: u32,
        selection_timeout: Duration,
        app_name: Option<String>,
    ) -> Result<Target, LoadError> {
        let shown = redact::uri(uri);
        let mut options = address::read(uri).await.map_err(|detail| LoadError::Uri { detail })?;
        options.app_name = app_name.or(options.app_name);
        options.app_name.get_or_insert_with(|| "headwater restore".to_owned());
        options.server_selection_timeout.get_or_insert(selection_timeout);
        options.max_pool_size = Some(options.max_pool_size.unwrap_or(0).max(connections + 2));

        let has_login = options.credential.is_some();
        let provider = Provider::of_hosts(options.hosts.iter().map(ToString::to_string));
        let connection = LazyConnection::new(deployment, options)
            .await
            .map_err(|detail| LoadError::Uri { detail })?;

        let listener = Listener::default();
        Ok(Target {
            connection: Arc::new(connection),
            transport: None,
            guard: None,
            shown,
            listener,
            is_retried: true,
            has_login,
            provider: Arc::new(provider.map(OnceLock::from).unwrap_or_default()),
            withholds_messages: false,
        })
    }

    /// Calls `on_blocked` after every failed attempt, and once the target answers again.
    pub fn with_listener(mut self, on_blocked: OnBlocked) -> Target {
        self.listener = Listener(Some(on_blocked));
        self
    }

    /// Tells the listener what holds a write up; `None` once it has succeeded.
    pub(super) fn report_obstacle(&self, reason: Option<&str>) {
        self.listener.notify(reason);
    }

    /// Whether errors have only the codes of the server. A restore with rules needs that, since messages quote documents.
    pub fn withholding_messages(self, withholds_messages: bool) -> Target {
        Target {
            withholds_messages,
            ..self
        }
    }

    /// The message of an error, as far as it may be shown.
    pub fn message(&self, error: &Error) -> String {
        match withheld::message(error) {
            Some(code) if self.withholds_messages => code,
            _ => message::plain(&error.to_string()),
        }
    }

    /// The connection string without credentials.
    pub fn shown(&self) -> &str {
        &self.shown
    }

    /// Runs a command that is only a precaution; `None` if the server rejects it.
    pub async fn ask(&self, db: &str, command: &Document) -> Result<Option<Document>, LoadError> {
        match self.try_run(db, command).await {
            Ok(reply) => Ok(Some(reply)),
            Err(error) if error_code(&error).is_some() && !ErrorClass::of(&error).is_transient() => Ok(None),
            Err(error) => Err(self.error(command.keys().next().map_or("", String::as_str), &error)),
        }
    }

    /// The error for a server that cannot be the target of this restore.
    pub(crate) fn unfit(&self, reason: impl Into<String>) -> LoadError {
        LoadError::Unfit {
            target: self.shown.clone(),
            why: reason.into(),
        }
    }

    /// An error that resuming the load can fix.
    pub(super) fn interrupted(&self, detail: &str) -> LoadError {
        LoadError::Unreachable {
            target: self.shown.clone(),
            detail: detail.to_owned(),
        }
    }

    /// The collections and views with these names.
    pub async fn existing_items(&self, db: &str, names: &[&str]) -> Result<Vec<ExistingItem>, LoadError> {
        let names: Vec<_> = names.iter().copied().map(Bson::from).collect();
        let command = doc! { "listCollections": 1, "filter": { "name": { "$in": names } } };
        let listed = self
            .listed(db, &command)
            .await
            .map_err(|error| self.error("listCollections", &error))?;
        Ok(listed.iter().map(ExistingItem::read).collect())
    }

    /// The documents that a command lists. The driver would reject definitions with text that is not UTF-8, so they are decoded
    /// here.
    pub async fn listed(&self, db: &str, command: &Document) -> Result<Vec<Document>, Error> {
        self.retrying(|| self.list_once(db, command)).await
    }

    /// Repeats a read from its beginning after temporary errors.
    pub(crate) async fn retrying<T, F>(&self, read: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut retries = self.retries();
        loop {
            match read().await {
                Ok(found) => return Ok(retries.succeed(found).0),
                Err(failure) => retries.pause(failure).await?,
            }
        }
    }

    async fn list_once(&self, db: &str, command: &Document) -> Result<Vec<Document>, Error> {
        let raw = self.documents(db, command.clone()).await?;
        let read = raw.iter().map(|document| definitions::decode(document.as_bytes()));
        read.collect::<Result<_, _>>().map_err(Error::custom)
    }

    /// Opens the cursor of a command, without a retry.
    pub async fn cursor(&self, db: &str, command: Document) -> Result<Cursor<RawDocumentBuf>, Error> {
        // The driver's own encoding would send an `_id` that is no valid UTF-8 in its sealed form.
        let command = definitions::encode(&command).map_err(Error::custom)?;
        let database = self.client().await?.database(db);
        Ok(database.run_raw_cursor_command(command).await?.with_type())
    }

    /// Whether a collection has no documents. It asks for no field, since an `_id` may be text that the driver cannot read.
    pub async fn is_empty(&self, data: &DataCollection) -> Result<bool, LoadError> {
        let nothing = doc! { "_id": 0, "found": { "$literal": true } };
        let find = doc! { "find": &data.name.coll, "limit": 1, "singleBatch": true, "projection": nothing };
        let reply = self.run(&data.name.db, &data.reading(find)).await?;
        Ok(first_batch(&reply).next().is_none())
    }

    /// The number of documents that fail a validator; `None` if the server does not evaluate it.
    pub async fn count_failing(&self, name: &Namespace, validator: &Document) -> Result<Option<u64>, LoadError> {
        let command = doc! { "count": &name.coll, "query": { "$nor": [validator.clone()] }, "hint": { "$natural": 1 } };
        let reply = self.ask(&name.db, &command).await?;
        Ok(reply.and_then(|reply| number(reply.get("n")?)))
    }

    /// The names of all collections and views in a database.
    pub(super) async fn names(&self, db: &str) -> Result<BTreeSet<String>, LoadError> {
        let listed = self.list_names(db).await;
        listed
            .map(|names| names.into_iter().collect())
            .map_err(|error| self.error("listCollections", &error))
    }

    /// The indexes of a collection, as they are stored.
    pub async fn indexes(&self, data: &DataCollection) -> Result<Vec<Document>, LoadError> {
        let command = data.reading(doc! { "listIndexes": &data.name.coll });
        let listed = self.listed(&data.name.db, &command).await;
        listed.map_err(|error| self.error(&format!("listIndexes of {}", data.name), &error))
    }

    /// Runs a command, and retries it after temporary errors. Any other error of the server is returned.
    pub async fn run(&self, db: &str, command: &Document) -> Result<Document, LoadError> {
        let what = command.keys().next().cloned().unwrap_or_default();
        self.try_run(db, command)
            .await
            .map_err(|error| self.error(&what, &error))
    }

    /// As [`Target::run`], but returns the error for the caller to judge.
    pub async fn try_run(&self, db: &str, command: &Document) -> Result<Document, Error> {
        let raw = definitions::encode(command).map_err(Error::custom)?;
        self.run_raw(db, &raw).await.map(|(reply, _)| reply)
    }

    /// Runs a raw command. Also returns whether an earlier attempt may have had an effect.
    pub async fn run_raw(&self, db: &str, command: &RawDocumentBuf) -> Result<(Document, bool), Error> {
        let mut retries = self.retries();
        loop {
            let admitted = self.pass_guard(db, without_time_limit(command.clone())).await?;
            let mut outcome = self.send(db, admitted).await;
            if self.withholds_messages
                && let Ok(reply) = &mut outcome
            {
                withheld::replace_messages(reply);
            }

            let failure = match outcome {
                Ok(reply) => match transient_write_error(&reply) {
                    None => return Ok(retries.succeed(reply)),
                    // The primary has written it, and a retry would only wait for the majority again. A resumed load sends it
                    // again.
                    Some(detail) if lacks_majority(&reply) => return Err(Error::custom(no_majority(&detail))),
                    Some(detail) => Error::custom(TransientError(detail)),
                },
                Err(error) => error,
            };
            retries.pause(failure).await?;
        }
    }

    /// The driver's client, without a retry.
    pub async fn client(&self) -> Result<&Client, Error> {
        Ok(&self.connection.get().await?.client)
    }

    fn retries(&self) -> Retries<'_> {
        Retries {
            target: self,
            pauses: if self.is_retried {
                RETRY_PAUSES.iter()
            } else {
                [].iter()
            },
            repeated: false,
        }
    }

    /// As [`Target::error`], for a command that defines something.
    pub(super) fn definition_error(&self, what: &str, error: &Error) -> LoadError {
        match self.error(what, error) {
            LoadError::Refused { class, what, detail } if class.rejects_definition() => {
                LoadError::Definition { what, detail }
            }
            other => other,
        }
    }

    /// The error of a request, for users.
    pub fn error(&self, what: &str, error: &Error) -> LoadError {
        if let Some(of_guard) = error.get_custom::<LoadError>() {
            return of_guard.clone();
        }

        let detail = error.get_custom::<String>().cloned();
        let detail = detail.unwrap_or_else(|| self.message(error));
        let class = ErrorClass::of(error);
        match error_code(error) {
            Some(code::UNAUTHORIZED) => LoadError::Unauthorized {
                what: what.to_owned(),
                advice: advice::unauthorized(
                    &message::plain(&error.to_string()),
                    self.has_login,
                    self.provider.get().copied(),
                ),
                detail,
            },
            Some(code::NAMESPACE_EXISTS) => LoadError::Taken { what: what.to_owned() },
            Some(code) if !class.is_transient() => LoadError::Refused {
                class,
                what: what.to_owned(),
                detail: advice::refused(code, &detail),
            },
            _ if is_authentication(error) => LoadError::Unauthorized {
                what: LoadError::LOGIN.to_owned(),
                detail,
                advice: advice::WRONG_LOGIN.to_owned(),
            },
            // The server did answer, although the driver cannot read it.
            _ if is_unreadable(error) => LoadError::Refused {
                class,
                what: what.to_owned(),
                detail: "a duplicate key, or another error whose message is not valid UTF-8".to_owned(),
            },
            _ => LoadError::Unreachable {
                target: self.shown.clone(),
                detail,
            },
        }
    }
}

/// From 8.0 on, the cluster parameter `defaultMaxTimeMS` limits reads that name no limit. It is meant for queries of users:
/// the count of a large collection would fail in every attempt.
fn without_time_limit(mut command: RawDocumentBuf) -> RawDocumentBuf {
    let name = command.iter_elements().next().and_then(Result::ok);
    if name.is_some_and(|name| matches!(name.key().as_str(), "find" | "aggregate" | "count")) {
        command.append(bson::raw::cstr!("maxTimeMS"), 0);
    }
    command
}

/// Retries a command until it succeeds, fails permanently, or the time is up.
struct Retries<'a> {
    target: &'a Target,
    pauses: std::slice::Iter<'static, Duration>,
    /// Whether an earlier attempt may have had an effect.
    repeated: bool,
}

impl Retries<'_> {
    /// Reports that the target answers again, if an attempt had failed. Returns the result, and whether there was such an
    /// attempt.
    fn succeed<T>(&self, done: T) -> (T, bool) {
        if self.repeated {
            self.target.listener.notify(None);
        }
        (done, self.repeated)
    }

    /// Waits before the next attempt; `Err` if there is none.
    async fn pause(&mut self, failure: Error) -> Result<(), Error> {
        let failure = match failure.get_custom::<TransientError>() {
            Some(TransientError(detail)) => Error::custom(detail.clone()),
            // An earlier attempt whose answer was lost may have created it. End the load as interrupted: a resumed one checks
            // whether the collection is its own.
            None if self.repeated && error_code(&failure) == Some(code::NAMESPACE_EXISTS) => {
                return Err(Error::custom(format!(
                    "the connection was lost during the creation: {failure}"
                )));
            }
            None if ErrorClass::of(&failure).is_transient() => failure,
            None if self.repeated && has_unusable_reply(&failure) => return Err(Error::custom(UnreadableReply)),
            None => return Err(failure),
        };

        let Some(pause) = self.pauses.next() else {
            return Err(failure);
        };

        let target = self.target;
        let state = match ErrorClass::of(&failure) {
            ErrorClass::Overloaded => "is overloaded",
            ErrorClass::Conflict => "is busy",
            _ => "does not answer",
        };
        let failure = target.message(&failure);
        tracing::warn!(target = %target.shown, error = %failure, "restore target {state}; retrying");
        let reason = format!("the target {} {state}: {failure}", target.shown);
        target.listener.notify(Some(&reason));

        tokio::time::sleep(*pause).await;
        self.repeated = true;
        Ok(())
    }
}

/// A temporary error inside an answer that reports success.
struct TransientError(String);

/// An unreadable answer to a command of which an earlier attempt may have had an effect.
struct UnreadableReply;

/// Whether the driver could not read an answer. Servers truncate their messages to a number of bytes, which can split a
/// character.
pub fn is_unreadable(error: &Error) -> bool {
    matches!(*error.kind, ErrorKind::Bson(_) | ErrorKind::InvalidResponse { .. }) || may_have_had_an_effect(error)
}

/// Whether a write may have run although its reply tells nothing: that is unreadable, or was too large to be sent.
pub(super) fn has_unusable_reply(error: &Error) -> bool {
    is_unreadable(error) || error_code(error) == Some(code::OBJECT_TOO_LARGE)
}

/// Whether the last answer to a command cannot be read and an earlier attempt may have had an effect.
pub(super) fn may_have_had_an_effect(error: &Error) -> bool {
    error.get_custom::<UnreadableReply>().is_some()
}

fn is_authentication(error: &Error) -> bool {
    matches!(*error.kind, ErrorKind::Authentication { .. })
}

/// The server's code of an error.
pub fn error_code(error: &Error) -> Option<i32> {
    match &*error.kind {
        ErrorKind::Command(error) => Some(error.code),
        _ => None,
    }
}

impl ExistingItem {
    fn read(listed: &Document) -> ExistingItem {
        let text = |name| listed.get_str(name).unwrap_or_default().to_owned();
        let uuid = listed
            .get_document("info")
            .ok()
            .and_then(|info| match info.get("uuid") {
                Some(Bson::Binary(uuid)) => Some(hex::encode(&uuid.bytes)),
                _ => None,
            });
        ExistingItem {
            name: text("name"),
            kind: text("type"),
            options: listed.get_document("options").cloned().ok(),
            uuid,
        }
    }
}

/// The documents of a cursor's first batch.
pub(crate) fn first_batch(reply: &Document) -> impl Iterator<Item = &Document> {
    let batch = reply.get_document("cursor").and_then(|c| c.get_array("firstBatch"));
    batch.into_iter().flatten().filter_map(Bson::as_document)
}

/// Whether the primary wrote something, but too few members confirmed it in time.
fn lacks_majority(reply: &Document) -> bool {
    let error = reply.get_document("writeConcernError");
    error.is_ok_and(|error| error.get_i32("code").is_ok_and(|c| c == code::WRITE_CONCERN_FAILED))
}

fn no_majority(detail: &str) -> String {
    format!(
        "no majority of its members confirmed a write within {} seconds ({detail}): start the members that are down, \
         or wait until they catch up",
        MAJORITY_WITHIN.as_secs()
    )
}

/// A temporary error inside an answer that reports success.
fn transient_write_error(reply: &Document) -> Option<String> {
    let text = |error: &Document| error.get_str("errmsg").unwrap_or("no details").to_owned();
    if let Ok(error) = reply.get_document("writeConcernError") {
        return Some(text(error));
    }
    let errors = reply.get_array("writeErrors").ok()?;
    let is_transient = |error: &&Document| ErrorClass::of_write_error(reply, error).is_transient();
    errors.iter().filter_map(Bson::as_document).find(is_transient).map(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_within_an_answer_are_distinguished() {
        let step_down = doc! { "ok": 1, "writeErrors": [{ "index": 0, "code": 11602, "errmsg": "stepped down" }] };
        assert_eq!(transient_write_error(&step_down).as_deref(), Some("stepped down"));
        let slow = doc! { "ok": 1, "n": 1, "writeConcernError": { "code": 64, "errmsg": "waiting" } };
        assert_eq!(transient_write_error(&slow).as_deref(), Some("waiting"));
        assert!(lacks_majority(&slow) && !lacks_majority(&step_down));
        let duplicate = doc! { "ok": 1, "writeErrors": [{ "index": 0, "code": 11000, "errmsg": "dup" }] };
        assert_eq!(transient_write_error(&duplicate), None);
    }

    #[tokio::test]
    async fn a_majority_that_does_not_confirm_passes_like_a_target_that_is_away() {
        let target = Target::new("mongodb://ann:hidden@h1:1/", 1).await.unwrap();
        let fault = target.error("documents of a.b", &Error::custom(no_majority("waiting")));
        assert!(matches!(fault, LoadError::Unreachable { .. }), "{fault}");
        let message = fault.to_string();
        assert!(
            message.contains("no majority of its members confirmed a write within 60 seconds"),
            "{message}"
        );
        assert!(
            message.contains("what was written stays") && !message.contains("hidden"),
            "{message}"
        );
    }
}
