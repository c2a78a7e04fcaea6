//! Errors with the codes of MongoDB, by which clients decide what to show and whether to retry.

use bson::{RawDocumentBuf, rawdoc};
use headwater_oplog::raw::BsonError;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_query::{QueryError, REAL_SERVER};

pub type Result<T> = std::result::Result<T, Error>;

/// The name of a variant is sent as `codeName`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    BadValue = 2,
    Unauthorized = 13,
    TypeMismatch = 14,
    ProtocolError = 17,
    AuthenticationFailed = 18,
    InvalidBSON = 22,
    NamespaceNotFound = 26,
    CursorNotFound = 43,
    MaxTimeMSExpired = 50,
    CommandNotFound = 59,
    InvalidOptions = 72,
    NoReplicationEnabled = 76,
    OperationFailed = 96,
    CommandNotSupported = 115,
    ExceededMemoryLimit = 146,
    CommandNotSupportedOnView = 166,
    OptionNotSupportedOnView = 167,
    SnapshotTooOld = 239,
    BSONObjectTooLarge = 10334,
}

#[derive(Clone, Debug)]
pub struct Error {
    pub code: Code,
    pub message: String,
}

impl Code {
    pub fn because(self, message: impl ToString) -> Error {
        Error {
            code: self,
            message: message.to_string(),
        }
    }
}

pub fn unsupported(what: &str, advice: &str) -> Error {
    Code::CommandNotSupported.because(format!("{what} is not supported on a backup: {advice}; {REAL_SERVER}"))
}

impl Error {
    pub fn reply(self) -> RawDocumentBuf {
        rawdoc! { "ok": 0.0, "errmsg": self.message, "code": self.code as i32, "codeName": format!("{:?}", self.code) }
    }
}

impl From<QueryError> for Error {
    fn from(error: QueryError) -> Error {
        match error {
            QueryError::Unsupported { .. } => Code::CommandNotSupported.because(error),
            _ => Code::BadValue.because(error),
        }
    }
}

impl From<RequestError> for Error {
    fn from(RequestError { kind, message, .. }: RequestError) -> Error {
        match kind {
            RequestErrorKind::Unauthorized | RequestErrorKind::Forbidden => Code::Unauthorized.because(message),
            RequestErrorKind::Invalid => Code::BadValue.because(message),
            RequestErrorKind::NotRestorable => Code::SnapshotTooOld.because(message),
            _ => Code::OperationFailed.because(message),
        }
    }
}

impl From<BsonError> for Error {
    fn from(error: BsonError) -> Error {
        Code::InvalidBSON.because(error)
    }
}

impl From<bson::error::Error> for Error {
    fn from(error: bson::error::Error) -> Error {
        Code::InvalidBSON.because(error)
    }
}
