//! `hello`, logins and sessions.

use std::net::SocketAddr;

use bson::spec::BinarySubtype;
use bson::{Binary, DateTime, RawArrayBuf, RawDocumentBuf, cstr, rawbson, rawdoc};
use headwater_model::limits;

use super::{Command, status};
use crate::error::{Code, Error, Result};
use crate::login::{Challenge, MECHANISM};
use crate::server::Server;

/// The default of MongoDB. Drivers use sessions only if a server announces it.
const SESSION_MINUTES: i32 = 30;

/// The client of one connection.
pub struct Peer {
    pub address: SocketAddr,
    /// Whether it has logged in, or needs no login.
    pub may_read: bool,
    challenge: Option<Challenge>,
    /// Whether the client wants its login to end with the server's signature.
    skips_empty_exchange: bool,
}

/// Describes a standalone server. Without a `topologyVersion` drivers poll, and need no streamed replies.
pub fn hello(command: &Command<'_>, peer: &Peer) -> RawDocumentBuf {
    let mut reply = rawdoc! {
        "helloOk": true,
        "maxBsonObjectSize": limits::DOCUMENT_MAX_BYTES as i32,
        "maxMessageSizeBytes": limits::OPEN_MESSAGE_MAX_BYTES as i32,
        "maxWriteBatchSize": 100_000,
        "localTime": DateTime::from_millis(command.server.remote.host.clock.now_ms()),
        "logicalSessionTimeoutMinutes": SESSION_MINUTES,
        "connectionId": i32::from(peer.address.port()),
        "minWireVersion": 0,
        "maxWireVersion": status::wire_version(command.server),
        "readOnly": true,
    };

    let primary_field = if command.name == "hello" {
        cstr!("isWritablePrimary")
    } else {
        cstr!("ismaster")
    };
    reply.append(primary_field, true);
    if command.get("saslSupportedMechs").is_some() {
        reply.append(cstr!("saslSupportedMechs"), rawbson!([MECHANISM]));
    }
    reply
}

pub fn start_session(server: &Server) -> RawDocumentBuf {
    let id = Binary {
        subtype: BinarySubtype::Uuid,
        bytes: random::<16>(server).to_vec(),
    };
    rawdoc! { "id": { "id": id }, "timeoutMinutes": SESSION_MINUTES }
}

impl Peer {
    pub fn new(server: &Server, address: SocketAddr) -> Peer {
        Peer {
            address,
            may_read: server.account.is_none(),
            challenge: None,
            skips_empty_exchange: false,
        }
    }

    pub(super) fn begin_login(&mut self, command: &Command<'_>) -> Result<RawDocumentBuf> {
        let Some(account) = &command.server.account else {
            return Err(
                Code::AuthenticationFailed.because("this server does not use authentication: connect without a user")
            );
        };
        if command.text("mechanism")? != MECHANISM {
            return Err(Code::AuthenticationFailed.because(format!("the only mechanism is {MECHANISM}")));
        }

        self.skips_empty_exchange = command.nested("options")?.flag("skipEmptyExchange");
        let challenge = account
            .challenge(payload(command)?, random(command.server))
            .ok_or_else(login_error)?;
        Ok(sasl_reply(&self.challenge.insert(challenge).text, false))
    }

    pub(super) fn continue_login(&mut self, command: &Command<'_>) -> Result<RawDocumentBuf> {
        match (self.challenge.take(), &command.server.account) {
            (Some(challenge), Some(account)) => {
                let signature = account.verify(&challenge, payload(command)?).ok_or_else(login_error)?;
                self.may_read = true;
                Ok(sasl_reply(&signature, self.skips_empty_exchange))
            }
            // Without `skipEmptyExchange`, the client sends one more, empty message after the server's signature.
            _ if self.may_read => Ok(sasl_reply("", true)),
            _ => Err(login_error()),
        }
    }

    pub fn log_out(&mut self, server: &Server) -> RawDocumentBuf {
        *self = Peer::new(server, self.address);
        rawdoc! {}
    }

    /// `connectionStatus`.
    pub fn status(&self, server: &Server) -> RawDocumentBuf {
        let account = if self.may_read { server.account.as_ref() } else { None };
        let actions = rawbson!([
            "collStats",
            "dbHash",
            "dbStats",
            "find",
            "listCollections",
            "listIndexes"
        ]);
        let privilege = rawdoc! { "resource": { "db": "", "collection": "" }, "actions": actions };

        rawdoc! { "authInfo": {
            "authenticatedUsers": RawArrayBuf::from_iter(account.map(|account| rawdoc! { "user": account.user.as_str(), "db": "admin" })),
            "authenticatedUserRoles": RawArrayBuf::from_iter(account.map(|_| rawdoc! { "role": "readAnyDatabase", "db": "admin" })),
            "authenticatedUserPrivileges": RawArrayBuf::from_iter(account.map(|_| privilege)),
        } }
    }
}

fn random<const N: usize>(server: &Server) -> [u8; N] {
    let mut bytes = [0; N];
    server.remote.host.entropy.fill(&mut bytes);
    bytes
}

fn login_error() -> Error {
    Code::AuthenticationFailed.because("Authentication failed.")
}

fn payload<'a>(command: &Command<'a>) -> Result<&'a str> {
    let binary = command.fields.get_binary("payload").map_err(|_| login_error())?;
    str::from_utf8(binary.bytes).map_err(|_| login_error())
}

fn sasl_reply(payload: &str, done: bool) -> RawDocumentBuf {
    let payload = Binary {
        subtype: BinarySubtype::Generic,
        bytes: payload.into(),
    };
    rawdoc! { "conversationId": 1, "done": done, "payload": payload }
}
