//! Finds the documents of one collection that match a filter.

use std::collections::BTreeSet;

use bson::{RawDocument, RawDocumentBuf};
use headwater_model::Namespace;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::{PastLine, QueryRequest};
use headwater_query::{Collation, Context, Filter, Projection, QueryError, Sort, Sorted, parse_document};

use super::dataset::{Dataset, ScanPosition};
use super::errors::{check_memory, namespace};
use super::json;
use super::lines::Lines;
use super::resumable::{Resumable, named_keys};

/// A request whose texts are valid.
pub struct Query {
    namespace: Namespace,
    request: QueryRequest,
    /// The last document that was read.
    position: Option<ScanPosition>,
    found: u64,
    sorted: Sorted,
}

struct Compiled {
    filter: Filter,
    projection: Option<Projection>,
    /// `None` for the order of keys, in which documents are read anyway.
    sort: Option<Sort>,
}

/// Parses one text of a request; an error names it.
pub(super) fn parse_option<T>(
    what: &str,
    text: &str,
    parse: impl FnOnce(&RawDocumentBuf) -> Result<T, QueryError>,
) -> Result<T, RequestError> {
    let parsed = parse_document(text).and_then(|document| parse(&document));
    parsed.map_err(|error| RequestError::invalid(format!("the {what} cannot be used: {error}")))
}

impl Query {
    /// Checks a request before anything is read.
    pub fn new(request: QueryRequest) -> Result<Query, RequestError> {
        let query = Query {
            namespace: namespace(&request.namespace)?,
            position: None,
            found: 0,
            sorted: Sorted::new(request.limit.unwrap_or(u64::MAX)),
            request,
        };
        query.compile(None)?;
        Ok(query)
    }

    /// `dataset` gives the default collation and the version of MongoDB.
    fn compile(&self, dataset: Option<&Dataset>) -> Result<Compiled, RequestError> {
        let collection = dataset.and_then(|dataset| dataset.definition(&self.namespace));
        let default = collection.and_then(|known| raw::find(known.options(), "collation").ok()??.document());
        let request = &self.request;
        let collation = match (&request.collation, default) {
            (Some(text), _) => parse_option("collation", text, |spec| Collation::parse(spec))?,
            (None, Some(spec)) => Collation::parse(RawDocument::from_bytes(spec).map_err(RequestError::internal)?)
                .map_err(|error| {
                    let name = &self.namespace;
                    RequestError::invalid(format!(
                        "the collation of {name} cannot be used: {error}; pass another one with --collation"
                    ))
                })?,
            (None, None) => Collation::simple(),
        };

        let member = dataset.and_then(|dataset| dataset.members.first());
        let context = Context::new(&collation).with_version(member.map_or("", |member| member.source_version()));
        let filter = request.filter.as_deref().unwrap_or("{}");
        let projection = |text| parse_option("projection", text, |spec| Projection::parse_in(spec, &context));
        let sort = |text| parse_option("sort", text, |spec| Sort::parse(spec, &collation));
        let sort = request.sort.as_deref().map(sort).transpose()?;
        Ok(Compiled {
            filter: parse_option("filter", filter, |spec| Filter::parse_in(spec, &context))?,
            projection: request.projection.as_deref().map(projection).transpose()?,
            sort: sort.filter(|sort| !sort.is_by_id() && !request.count),
        })
    }

    async fn send(&self, document: &[u8], out: &Lines) -> Result<(), RequestError> {
        out.send(PastLine::Document(json::text(document, self.request.canonical)?))
            .await
    }
}

impl Resumable for Query {
    fn collections(&self) -> Namespaces {
        Namespaces::One(self.namespace.clone())
    }

    fn keys(&self, dataset: Option<&Dataset>) -> Option<BTreeSet<DocumentKey>> {
        named_keys(&self.compile(dataset).ok()?.filter)
    }

    /// Sends the documents, and then their number.
    async fn resume(&mut self, dataset: &Dataset, out: &Lines) -> Result<(), RequestError> {
        let options = dataset.require(&self.namespace).await?.options();
        let Compiled {
            filter,
            projection,
            sort,
        } = self.compile(Some(dataset))?;

        let time_series = raw::find(options, "timeseries").map_err(RequestError::internal)?;
        if time_series.is_some() && self.position.is_none() {
            out.warn("these documents are the buckets of a time series, not its measurements".to_owned())
                .await?;
        }

        let version = dataset.members.first().map(|member| member.source_version());
        if let Some(warning) = version.and_then(headwater_query::unknown_rules_warning)
            && self.position.is_none()
        {
            out.warn(warning).await?;
        }

        let project = |document: &[u8]| match &projection {
            Some(projection) => projection.apply(document).map_err(RequestError::invalid),
            None => Ok(document.to_vec()),
        };

        let limit = self.request.limit.unwrap_or(u64::MAX);
        for range in filter.id_ranges() {
            let mut documents = dataset.in_order(&self.namespace, range, self.position.clone())?;
            while (self.found < limit || sort.is_some())
                && let Some((position, document)) = documents.next().await?
            {
                self.position = Some(position);
                if !filter.matches(&document).map_err(RequestError::invalid)? {
                    continue;
                }

                self.found += 1;
                match &sort {
                    Some(sort) => {
                        self.sorted.add(
                            sort.key(&document).map_err(RequestError::invalid)?,
                            &project(&document)?,
                        );
                        check_sorted(&self.sorted)?;
                    }
                    None if self.request.count => {}
                    None => self.send(&project(&document)?, out).await?,
                }
            }
        }

        while let Some(document) = self.sorted.pop().map_err(RequestError::invalid)? {
            self.send(&document, out).await?;
        }
        out.send(PastLine::Count(self.found.min(limit))).await
    }
}

fn check_sorted(sorted: &Sorted) -> Result<(), RequestError> {
    check_memory(
        sorted.bytes(),
        "the documents to sort",
        "pass --limit, --projection or a narrower --filter",
    )
}

#[cfg(test)]
mod tests {
    use headwater_model::limits::{MIB, PAST_MEMORY_MAX_BYTES};

    use super::*;

    #[test]
    fn a_sort_over_the_memory_limit_is_refused_unless_its_own_limit_bounds_it() {
        let sort = |limit| {
            let mut sorted = Sorted::new(limit);
            let count = (PAST_MEMORY_MAX_BYTES / MIB) as u64;
            (0..=count).for_each(|_| sorted.add(Default::default(), &vec![0; MIB]));
            check_sorted(&sorted)
        };
        assert_eq!(sort(3), Ok(()));
        assert!(sort(u64::MAX).unwrap_err().message.contains("--limit"));
    }
}
