//! Work on one instant that can continue after an error.

use std::collections::BTreeSet;

use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_query::Filter;

use crate::dataset::Dataset;
use crate::lines::Lines;

/// Values of `_id` in a query that uses the key index of the oplog. Each costs a read in every segment.
const INDEXED_KEYS_MAX: usize = 16;

/// Work on one instant that remembers how far it has come.
pub trait Resumable: Send + Sync {
    /// The collections whose documents it reads.
    fn collections(&self) -> Namespaces;

    /// The keys of all documents of users that it reads, if they are few. The collation of a collection can widen them, so
    /// the answer without a `dataset` is a guess.
    fn keys(&self, dataset: Option<&Dataset>) -> Option<BTreeSet<DocumentKey>>;

    /// Does the remaining work. After an error of the stores it can be called with another dataset of the same instant.
    fn resume(&mut self, dataset: &Dataset, out: &Lines) -> impl Future<Output = Result<(), RequestError>> + Send;
}

/// The keys of all documents that can match, if a filter names a few values of `_id`.
pub(crate) fn named_keys(filter: &Filter) -> Option<BTreeSet<DocumentKey>> {
    let points = filter
        .id_ranges()
        .into_iter()
        .map(|range| range.from.filter(|from| Some(from) == range.to.as_ref()));
    points
        .collect::<Option<BTreeSet<_>>>()
        .filter(|keys| keys.len() <= INDEXED_KEYS_MAX)
}
