//! Streams documents through the stages of a plan. Nothing is read before the first document is asked for.
//!
//! Each stage wraps the stream of the one before. A stage that holds documents, such as `$sort` or `$lookup`, also holds a
//! [`Reservation`] for their memory, which is released when it is dropped.

use std::future::ready;
use std::sync::Arc;

use bson::{DateTime, RawDocument, RawDocumentBuf, cstr, rawdoc};
use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use headwater_model::{Namespace, limits};
use headwater_oplog::raw;
use headwater_query::Context;
use headwater_query::pipeline::{Collector, Foreign, Lookup, Produced, Stage, with_array};
use tokio::task::coop::consume_budget;

use crate::catalog::narrowest;
use crate::error::{Code, Result};
use crate::memory::Reservation;
use crate::plan::{Plan, Source, check_depth, plan};
use crate::remote::{Documents, Remote};

/// `$lookup` reads the other collection once for each group of input documents. This many ObjectIds fit into one request.
const LOOKUP_GROUP_DOCUMENTS: usize = 10_000;
/// A group also ends when its documents have this many bytes.
const LOOKUP_GROUP_BYTES: usize = 8 * limits::MIB;

/// Plans and runs the pipelines of one command.
#[derive(Clone)]
pub struct Executor {
    pub remote: Arc<Remote>,
    pub database: String,
    pub context: Context,
    /// The document from which the collation of the context was parsed.
    pub collation: RawDocumentBuf,
    /// The number of stages in the enclosing pipelines, which limits nesting.
    pub depth: usize,
}

/// The documents of the other collection that a group of a `$lookup` may match, and their memory.
type Candidates = Arc<(Foreign, Reservation)>;

impl Executor {
    pub fn plan(&self, collection: &str, stages: Vec<Stage>) -> Result<Plan> {
        plan(
            &self.remote.catalog,
            Namespace::new(&self.database, collection),
            stages,
            &self.context,
            &self.collation,
        )
    }

    /// The results of a pipeline on a collection or view.
    pub fn read(&self, collection: &str, stages: Vec<Stage>) -> Result<Documents> {
        self.start(self.plan(collection, stages)?)
    }

    pub fn start(&self, plan: Plan) -> Result<Documents> {
        self.apply_stages(
            lazy_stream(open_source(self.remote.clone(), plan.collection, plan.source)),
            plan.stages,
        )
    }

    /// Passes a stream of documents through the stages.
    pub fn apply_stages(&self, mut documents: Documents, mut stages: Vec<Stage>) -> Result<Documents> {
        let inner = Executor {
            depth: self.depth + stages.len(),
            ..self.clone()
        };
        check_depth(inner.depth)?;
        while !stages.is_empty() {
            let stage = stages.remove(0);
            documents = inner
                .clone()
                .apply_stage(documents, stage, Stage::input_limit(&stages))?;
        }
        Ok(documents)
    }

    /// `needed` is the most results that the later stages take.
    fn apply_stage(self, input: Documents, stage: Stage, needed: Option<u64>) -> Result<Documents> {
        Ok(match stage {
            Stage::Match(filter, _) => filter_map(input, move |document| {
                Ok(filter.matches(&document)?.then_some(document))
            }),
            Stage::Transform(transform) => filter_map(input, move |document| Ok(Some(transform.apply(document)?))),
            Stage::Unwind(unwind) => input
                .map(move |document| Result::Ok(from_iterator(unwind.apply(document?)?)))
                .try_flatten()
                .boxed(),
            Stage::Skip(count) => {
                let mut remaining = count;
                filter_map(input, move |document| {
                    if remaining == 0 {
                        return Ok(Some(document));
                    }
                    remaining -= 1;
                    Ok(None)
                })
            }
            Stage::Limit(count) => input.take(count as usize).boxed(),
            Stage::Sort(sort) => {
                let collector = Collector::sorting(sort, needed, &self.context);
                lazy_stream(self.collect(input, collector))
            }
            Stage::Collect(collector) => lazy_stream(self.collect(input, collector)),
            Stage::Lookup(lookup) => {
                self.lookup(input.take(needed.unwrap_or(u64::MAX) as usize).fuse().boxed(), lookup)
            }
            Stage::Union(collection, stages) => input.chain(self.read(&collection, stages)?).boxed(),
            Stage::Facet(facets) => stream::once(self.facets(input, facets)).boxed(),
            Stage::CollectionStatistics(_) | Stage::IndexStatistics => {
                return Err(Code::BadValue.because("$collStats and $indexStats must be the first stage"));
            }
        })
    }

    async fn collect(self, mut input: Documents, mut collector: Collector) -> Result<Documents> {
        let mut reservation = self.remote.memory.reserve(0)?;
        while let Some(document) = input.try_next().await? {
            reservation.grow_to(collector.push(document)?)?;
            consume_budget().await;
        }
        Ok(with_reservation(from_iterator(collector.finish()), reservation))
    }

    /// Reads documents into memory, until there are `count` of them or they have `bytes`.
    async fn gather(&self, input: &mut Documents, count: usize, bytes: usize) -> Result<(Vec<Bytes>, Reservation)> {
        let mut documents = Vec::new();
        let mut reservation = self.remote.memory.reserve(0)?;
        let mut held = 0;
        while documents.len() < count
            && held < bytes
            && let Some(document) = input.try_next().await?
        {
            held += document.len() + size_of::<Bytes>();
            reservation.grow_to(held)?;
            // A copy does not keep the whole batch in memory.
            documents.push(Bytes::copy_from_slice(&document));
        }
        Ok((documents, reservation))
    }

    async fn gather_all(&self, mut input: Documents) -> Result<(Vec<Bytes>, Reservation)> {
        self.gather(&mut input, usize::MAX, usize::MAX).await
    }

    /// `$facet`: reads the whole input, and runs each pipeline on it.
    async fn facets(self, input: Documents, facets: Vec<(String, Vec<Stage>)>) -> Result<Bytes> {
        let (documents, _reservation) = self.gather_all(input).await?;
        let mut result = Bytes::from_static(&raw::EMPTY_DOCUMENT);
        for (name, stages) in facets {
            let (found, _) = self
                .gather_all(self.apply_stages(from_memory(documents.clone()), stages)?)
                .await?;
            result = with_array(result, &name, found)?;
        }
        Ok(result)
    }

    /// Joins the input in groups. Each group reads its candidates, unless they are the same for all and the first has read them.
    fn lookup(self, input: Documents, lookup: Lookup) -> Documents {
        let lookup = Arc::new(lookup);
        // From group to group, the state is the remaining input and the candidates that can be reused.
        let groups = stream::try_unfold((input, None::<Candidates>), move |(mut input, earlier)| {
            let executor = self.clone();
            let lookup = lookup.clone();
            async move {
                let (documents, reservation) = executor
                    .gather(&mut input, LOOKUP_GROUP_DOCUMENTS, LOOKUP_GROUP_BYTES)
                    .await?;
                if documents.is_empty() {
                    return Result::Ok(None);
                }

                let candidates = match earlier {
                    Some(candidates) => candidates,
                    None => executor.candidates(&lookup, &documents).await?,
                };
                let reusable = if lookup.is_by_field() {
                    None
                } else {
                    Some(candidates.clone())
                };

                let join = move |document| executor.clone().join(lookup.clone(), candidates.clone(), document);
                let joined = with_reservation(from_memory(documents).and_then(join).boxed(), reservation);
                Ok(Some((joined, (input, reusable))))
            }
        });
        groups.try_flatten().boxed()
    }

    async fn candidates(&self, lookup: &Lookup, documents: &[Bytes]) -> Result<Candidates> {
        let mut candidates = Foreign::default();
        let mut reservation = self.remote.memory.reserve(0)?;
        let mut found = self.read(&lookup.from, lookup.candidates(documents)?)?;
        while let Some(document) = found.try_next().await? {
            reservation.grow_to(lookup.add_candidate(&mut candidates, &document)?)?;
        }
        Ok(Arc::new((candidates, reservation)))
    }

    /// Runs the pipeline of a `$lookup` on the candidates that match one document, and attaches the results to it.
    async fn join(self, lookup: Arc<Lookup>, candidates: Candidates, document: Bytes) -> Result<Bytes> {
        let (stages, context) = lookup.pipeline(&document)?;
        let executor = Executor { context, ..self };
        let matches = from_memory(lookup.matches(&candidates.0, &document)?);
        let (results, _) = executor.gather_all(executor.apply_stages(matches, stages)?).await?;
        Ok(lookup.attach_results(document, results)?)
    }
}

async fn open_source(remote: Arc<Remote>, name: Namespace, source: Source) -> Result<Documents> {
    match source {
        Source::Nothing => Ok(from_memory(Vec::new())),
        Source::Scan(scan) => {
            let request = remote.request(&name, scan.selection.as_bytes(), scan.limit);
            Ok(remote.scan(request))
        }
        Source::Count(scan, collector) => {
            let count = remote
                .count(remote.request(&name, scan.selection.as_bytes(), None))
                .await?;
            let result = if count > 0 {
                collector.result_for_count(count)
            } else {
                None
            };
            Ok(from_memory(Vec::from_iter(result)))
        }
        Source::CollectionStatistics(options) => {
            Ok(stream_of([collection_statistics(&remote, &name, &options).await?]))
        }
        Source::IndexStatistics => {
            let accesses = rawdoc! { "ops": 0_i64, "since": DateTime::from_millis(remote.host.clock.now_ms()) };
            let describe = |index: &RawDocumentBuf| {
                let name = index.get_str("name")?;
                let key = index.get_document("key")?.to_owned();
                Ok(rawdoc! { "name": name, "key": key, "accesses": accesses.clone(), "spec": index.clone() })
            };
            let indexes = &remote.catalog.require_collection(&name)?.indexes;
            Ok(stream_of(indexes.iter().map(describe).collect::<Result<Vec<_>>>()?))
        }
    }
}

async fn collection_statistics(remote: &Remote, name: &Namespace, options: &RawDocument) -> Result<RawDocumentBuf> {
    let catalog = remote.sizes().await?;
    let mut statistics =
        rawdoc! { "ns": name.to_string(), "localTime": DateTime::from_millis(remote.host.clock.now_ms()) };

    if let Ok(storage) = options.get_document("storageStats") {
        let scale = raw::find(storage.as_bytes(), "scale")?.and_then(|scale| scale.number());
        statistics.append(
            cstr!("storageStats"),
            catalog.statistics(name, scale.unwrap_or(1).max(1))?,
        );
    }
    if options.get_document("count").is_ok() {
        statistics.append(cstr!("count"), narrowest(catalog.require_collection(name)?.count));
    }
    Ok(statistics)
}

fn lazy_stream(documents: impl Future<Output = Result<Documents>> + Send + 'static) -> Documents {
    documents.try_flatten_stream().boxed()
}

fn filter_map(input: Documents, mut step: impl FnMut(Bytes) -> Result<Option<Bytes>> + Send + 'static) -> Documents {
    input
        .then(yield_if_due)
        .try_filter_map(move |document| ready(step(document)))
        .boxed()
}

fn from_iterator(documents: Produced) -> Documents {
    stream::iter(documents).then(yield_if_due).err_into().boxed()
}

/// Yields now and then, so that a time limit or a closed connection stops work that never waits.
async fn yield_if_due<T>(item: T) -> T {
    consume_budget().await;
    item
}

fn from_memory(documents: Vec<Bytes>) -> Documents {
    from_iterator(Box::new(documents.into_iter().map(Ok)))
}

pub fn stream_of(documents: impl IntoIterator<Item = RawDocumentBuf>) -> Documents {
    from_memory(
        documents
            .into_iter()
            .map(|document| document.into_bytes().into())
            .collect(),
    )
}

/// Keeps a reservation as long as the documents.
fn with_reservation(documents: Documents, reservation: Reservation) -> Documents {
    documents
        .inspect(move |_| {
            let _held = &reservation;
        })
        .boxed()
}
