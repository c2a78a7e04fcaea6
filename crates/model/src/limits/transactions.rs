//! How the transactions of an undo, a rewind or a follower are sized and repeated.

use std::time::Duration;

/// How far transactions grow.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The most documents.
    pub documents: usize,
    /// They shrink if they take longer than this.
    pub duration: Duration,
    /// How many run at once.
    pub writers: usize,
}

/// Applications wait for the documents that a transaction has written, and notice this no more than a slow query. With so many
/// documents, the wait for a majority no longer matters.
pub const BESIDE_APPLICATIONS: Bounds = Bounds {
    documents: 1000,
    duration: Duration::from_millis(250),
    writers: 1,
};
/// Nobody waits at a standby, so transactions grow until the distance to it no longer matters either.
pub const AT_A_STANDBY: Bounds = Bounds {
    documents: 5000,
    duration: Duration::from_secs(2),
    writers: super::steps::WRITERS,
};

/// Documents in the first transaction, and on a slow server in all. Few servers find that too much.
pub const FIRST_DOCUMENTS: usize = 100;
/// After a transaction of this age, the next may have fewer still. A server aborts it after a minute.
pub const NEAR_LIFETIME: Duration = Duration::from_secs(10);
/// After an abort, so many commits pass before the size grows, then by one such part at a time, and before a writer returns.
/// About one transaction in thirty then probes the server's limit in vain.
pub const CAUTIOUS_COMMITS: usize = 16;

/// Attempts of a transaction that cannot be divided. Ten outlast an election, and a document that defeats them all needs a
/// quieter time.
pub const ATTEMPTS: u32 = 10;
/// After conflicts the pause grows by this, to half a second in all, which is longer than most transactions. Otherwise it doubles.
pub const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// A request every so often adds nothing to an overload.
pub const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// An overload that lasts longer ends an undo, which can be repeated. A follower connects again.
pub const OVERLOAD_WAITED_OUT: Duration = Duration::from_mins(10);
/// So many aborts in a row are shown to users. Fewer are the usual search for the size.
pub const ABORTS_SHOWN_FROM: u32 = 3;
