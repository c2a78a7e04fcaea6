//! Finds the function for a command, after it has checked the login.

mod arguments;
mod handshake;
mod hint;
mod listings;
mod reads;
mod status;

use bson::{RawDocumentBuf, cstr, rawdoc};
use headwater_oplog::raw;

use self::arguments::Command;
pub use self::handshake::Peer;
use crate::cursors::with_time_limit;
use crate::error::{Code, Error, Result, unsupported};
use crate::message::Request;
use crate::server::Server;

/// The names of the commands that write begin with one of these.
#[rustfmt::skip]
const WRITE_PREFIXES: [&str; 22] = [
    "insert", "update", "delete", "findAndModify", "findandmodify", "bulkWrite", "create", "drop", "rename", "collMod",
    "convertToCapped", "clone", "compact", "reIndex", "applyOps", "grant", "revoke", "set", "shardCollection",
    "enableSharding", "fsync", "shutdown",
];

pub async fn answer(server: &Server, peer: &mut Peer, request: &Request<'_>) -> Result<RawDocumentBuf> {
    let command = Command::new(server, request.database, request.command)?;
    let mut reply = match command.name {
        "hello" | "isMaster" | "ismaster" => handshake::hello(&command, peer),
        "saslStart" => peer.begin_login(&command)?,
        "saslContinue" => peer.continue_login(&command)?,
        "logout" => peer.log_out(server),
        "connectionStatus" => peer.status(server),
        "whatsmyuri" => rawdoc! { "you": peer.address.to_string() },
        "buildInfo" | "buildinfo" => status::build_info(server),
        "ping" => rawdoc! {},
        name if !peer.may_read => {
            return Err(Code::Unauthorized.because(format!("command {name} requires authentication")));
        }
        _ => {
            let _busy = server.busy();
            with_time_limit(command.time_limit()?, answer_after_login(&command)).await?
        }
    };
    reply.append(cstr!("ok"), 1.0);
    Ok(reply)
}

async fn answer_after_login(command: &Command<'_>) -> Result<RawDocumentBuf> {
    if command.is_encrypted_query() {
        return Err(unsupported(
            "a query on a field with Queryable Encryption",
            "filter by other fields",
        ));
    }

    let server = command.server;
    match command.name {
        "find" | "aggregate" => reads::documents(command).await,
        "count" | "distinct" => reads::one_result(command).await,
        "explain" => reads::explain(command).await,
        "getMore" => reads::get_more(command).await,
        "killCursors" => reads::kill_cursors(command),
        "listDatabases" => listings::databases(command).await,
        "listCollections" => listings::collections(command).await,
        "listIndexes" => listings::indexes(command).await,
        "dbStats" | "dbstats" => listings::database_statistics(command).await,
        "collStats" | "collstats" => server
            .remote
            .sizes()
            .await?
            .statistics(&command.namespace()?, command.scale()?),
        "dbHash" | "dbhash" => listings::hash(command).await,
        "startSession" => Ok(handshake::start_session(server)),
        "endSessions" | "killSessions" => {
            for session in raw::elements(command.array(command.name)?) {
                server.cursors.end_session(session?.value);
            }
            Ok(rawdoc! {})
        }
        // Nothing changes here, so every read is isolated already.
        "refreshSessions" | "commitTransaction" | "abortTransaction" => Ok(rawdoc! {}),
        name if WRITE_PREFIXES.iter().any(|write| name.starts_with(write)) => Err(read_only_error(command, name)),
        _ => status::answer(command),
    }
}

/// Rejects a write as a server does for a user who may only read. Other codes fit worse: drivers replace the message of
/// IllegalOperation, and search for another server after NotWritablePrimary.
fn read_only_error(command: &Command<'_>, write: &str) -> Error {
    let database = command.database;
    let title = &command.server.title;
    Code::Unauthorized.because(format!(
        "not authorized on {database} to execute command {write}: {title} is read-only"
    ))
}
