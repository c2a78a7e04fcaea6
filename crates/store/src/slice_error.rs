//! The error of the oplog store and of the sync store for a slice that an agent sends.

use headwater_protocol::agent::TailOrder;

use crate::objects::StoreError;

/// Why a slice was not accepted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SliceError {
    /// An oplog slice does not follow the tip.
    #[error("the slice does not follow the last one stored: continue after {}", tail.after)]
    Gap {
        /// The position after which the agent should continue.
        tail: TailOrder,
    },
    /// Another sync slice of the part is expected.
    #[error("the slice is out of order: send number {next} of this part")]
    OutOfOrder {
        /// The expected number.
        next: u32,
    },
    /// It does not fit the incarnation or the state of its sync: the agent should open the stream again.
    #[error("the slice is stale: {detail}")]
    Stale {
        /// Why, and what to do.
        detail: String,
    },
    /// It cannot be a slice of this sync or oplog; sending it again does not help.
    #[error("the slice is invalid: {detail}")]
    Invalid {
        /// What is wrong.
        detail: String,
    },
    /// An error of the backing store. The slice may or may not be durable; sending it again resolves that.
    #[error(transparent)]
    Store(#[from] StoreError),
}
