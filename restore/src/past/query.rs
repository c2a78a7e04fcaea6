//! Finds the documents of one collection that match a filter.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawDocument, RawDocumentBuf};
use headwater_model::{Namespace, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_protocol::agent::Refusal;
use headwater_protocol::past::{PastLine, QueryRequest};
use headwater_query::{Collation, Filter, Projection, QueryError, Sort, SortKey, parse_document};

use super::dataset::Dataset;
use super::{Lines, check_memory, json, namespace};

/// Memory of a sorted document beside its bytes: the node of the map, and the allocations of key and document.
const SORTED_OVERHEAD: usize = 128;

/// A request whose texts are valid.
pub struct Query {
    /// The collection.
    pub namespace: Namespace,
    request: QueryRequest,
}

struct Compiled {
    filter: Filter,
    projection: Option<Projection>,
    /// `None` for the order of keys, in which documents are read anyway.
    sort: Option<Sort>,
}

/// Parses one text of a request; an error names it.
pub(super) fn parsed<T>(
    what: &str,
    text: &str,
    parse: impl FnOnce(&RawDocumentBuf) -> Result<T, QueryError>,
) -> Result<T, Refusal> {
    let parsed = parse_document(text).and_then(|document| parse(&document));
    parsed.map_err(|error| Refusal::invalid(format!("the {what} cannot be used: {error}")))
}

impl Query {
    /// Checks a request before anything is read.
    pub fn new(request: QueryRequest) -> Result<Query, Refusal> {
        let query = Query {
            namespace: namespace(&request.namespace)?,
            request,
        };
        query.compile(None)?;
        Ok(query)
    }

    /// `default` is the collation of the collection.
    fn compile(&self, default: Option<&[u8]>) -> Result<Compiled, Refusal> {
        let request = &self.request;
        let collation = match (&request.collation, default) {
            (Some(text), _) => parsed("collation", text, |spec| Collation::parse(spec))?,
            (None, Some(spec)) => {
                Collation::parse(RawDocument::from_bytes(spec).map_err(Refusal::internal)?).map_err(|error| {
                    let name = &self.namespace;
                    Refusal::invalid(format!(
                        "the collation of {name} cannot be used: {error}; give another one with --collation"
                    ))
                })?
            }
            (None, None) => Collation::simple(),
        };
        let filter = request.filter.as_deref().unwrap_or("{}");
        let projection = |text| parsed("projection", text, |spec| Projection::parse(spec, &collation));
        let sort = |text| parsed("sort", text, |spec| Sort::parse(spec, &collation));
        let sort = request.sort.as_deref().map(sort).transpose()?;
        Ok(Compiled {
            filter: parsed("filter", filter, |spec| Filter::parse(spec, &collation))?,
            projection: request.projection.as_deref().map(projection).transpose()?,
            sort: sort.filter(|sort| !sort.is_by_id() && !request.count),
        })
    }

    /// The keys of all documents that can match, if the filter names a few values of `_id`. The collation of the collection
    /// can widen them, so the answer without a `dataset` is a guess.
    pub fn keys(&self, dataset: Option<&Dataset>) -> Option<BTreeSet<DocumentKey>> {
        let collection = dataset.and_then(|dataset| dataset.definition(&self.namespace));
        let collation = collection.and_then(|known| raw::find(known.options(), "collation").ok()??.document());
        let ranges = self.compile(collation).ok()?.filter.id_ranges();
        let points = ranges
            .into_iter()
            .map(|range| range.from.filter(|from| Some(from) == range.to.as_ref()));
        points
            .collect::<Option<BTreeSet<_>>>()
            .filter(|keys| keys.len() <= limits::INDEXED_KEYS_MAX)
    }

    /// Sends the documents, and then their number.
    pub async fn run(&self, dataset: &Dataset, out: &Lines) -> Result<(), Refusal> {
        let options = dataset.require(&self.namespace).await?.options();
        let option = |name| raw::find(options, name).map_err(Refusal::internal);
        let Compiled {
            filter,
            projection,
            sort,
        } = self.compile(option("collation")?.and_then(|spec| spec.document()))?;
        out.send(PastLine::At(dataset.at.into())).await?;
        for doubt in &dataset.doubts {
            out.remark(doubt.clone()).await?;
        }
        if option("timeseries")?.is_some() {
            out.remark("these documents are the buckets of a time series, not its measurements".to_owned())
                .await?;
        }
        let project = |document: &[u8]| match &projection {
            Some(projection) => projection.apply(document).map_err(Refusal::invalid),
            None => Ok(document.to_vec()),
        };
        let limit = self.request.limit.unwrap_or(u64::MAX);
        let (mut found, mut sorted) = (0, Sorted::default());
        for range in filter.id_ranges() {
            let mut documents = dataset.in_order(&self.namespace, range)?;
            while (found < limit || sort.is_some())
                && let Some(document) = documents.next().await?
            {
                if !filter.matches(&document).map_err(Refusal::invalid)? {
                    continue;
                }
                found += 1;
                match &sort {
                    Some(sort) => {
                        let key = sort.key(&document).map_err(Refusal::invalid)?;
                        sorted.add((key, found), project(&document)?, limit)?;
                    }
                    None if self.request.count => {}
                    None => self.send(&project(&document)?, out).await?,
                }
            }
        }
        for document in sorted.documents.into_values() {
            self.send(&document, out).await?;
        }
        out.send(PastLine::Count(found.min(limit))).await
    }

    async fn send(&self, document: &[u8], out: &Lines) -> Result<(), Refusal> {
        out.send(PastLine::Document(json::text(document, self.request.canonical)?))
            .await
    }
}

/// The first documents in the order of a sort; those with equal keys in the order in which they were found.
#[derive(Default)]
struct Sorted {
    documents: BTreeMap<(SortKey, u64), Vec<u8>>,
    bytes: usize,
}

impl Sorted {
    fn add(&mut self, place: (SortKey, u64), document: Vec<u8>, limit: u64) -> Result<(), Refusal> {
        let size = |key: &SortKey, document: &[u8]| key.as_bytes().len() + document.len() + SORTED_OVERHEAD;
        self.bytes += size(&place.0, &document);
        self.documents.insert(place, document);
        if self.documents.len() as u64 > limit
            && let Some(((key, _), last)) = self.documents.pop_last()
        {
            self.bytes -= size(&key, &last);
        }
        check_memory(
            self.bytes,
            "the documents to sort",
            "give --limit, --projection or a narrower --filter",
        )
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::limits::{MIB, PAST_MEMORY_MAX_BYTES};

    use super::*;

    #[test]
    fn a_sort_over_the_memory_limit_is_refused_unless_its_own_limit_bounds_it() {
        let sort = |limit| {
            let mut sorted = Sorted::default();
            let count = (PAST_MEMORY_MAX_BYTES / MIB) as u64;
            (0..=count).try_for_each(|n| sorted.add((SortKey::default(), n), vec![0; MIB], limit))
        };
        assert_eq!(sort(3), Ok(()));
        assert!(sort(u64::MAX).unwrap_err().message.contains("--limit"));
    }
}
