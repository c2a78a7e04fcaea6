//! Resolves views, and decides which part of a pipeline the daemon does. Pure.

use bson::{RawDocument, RawDocumentBuf};
use headwater_model::{Namespace, limits};
use headwater_query::pipeline::{Collector, Stage};
use headwater_query::{Collation, Context, KeyRange};

use crate::catalog::{Catalog, Kind};
use crate::error::{Code, Result, unsupported};

/// The largest filter that is sent to the daemon. In base64 it fits the mebibyte of a request.
const SELECTION_MAX_BYTES: usize = 700 << 10;

pub struct Plan {
    /// The collection behind all views.
    pub collection: Namespace,
    pub source: Source,
    /// What this process does with the documents of the source.
    pub stages: Vec<Stage>,
}

pub enum Source {
    /// The collection does not exist.
    Nothing,
    Scan(Scan),
    /// The daemon only counts, and this stage makes a document of the number.
    Count(Scan, Box<Collector>),
    CollectionStatistics(RawDocumentBuf),
    IndexStatistics,
}

/// The daemon's part. The default reads everything.
#[derive(Default)]
pub struct Scan {
    /// The filter with its context, from [`Context::selection`].
    pub selection: RawDocumentBuf,
    /// Whether the filter limits the range of `_id` that is read.
    pub is_by_id: bool,
    pub limit: Option<u64>,
}

/// Plans a pipeline. `collation` is the document from which the collation of `context` was parsed.
pub fn plan(
    catalog: &Catalog,
    mut collection: Namespace,
    mut stages: Vec<Stage>,
    context: &Context,
    collation: &RawDocumentBuf,
) -> Result<Plan> {
    let statistics = match stages.first() {
        Some(Stage::CollectionStatistics(options)) => Some(Source::CollectionStatistics(options.clone())),
        Some(Stage::IndexStatistics) => Some(Source::IndexStatistics),
        _ => None,
    };
    if let Some(source) = statistics {
        return Ok(Plan {
            collection,
            source,
            stages: stages.split_off(1),
        });
    }

    let mut views = 0;
    while let Some(entry) = catalog.entries.get(&collection) {
        match &entry.kind {
            Kind::Collection(_) => {
                let source = push_down(&mut stages, entry.is_capped(), context, collation);
                return Ok(Plan {
                    collection,
                    source,
                    stages,
                });
            }
            Kind::Series(buckets) => {
                return Err(unsupported(
                    &format!("the time series {collection}"),
                    &format!("read its buckets in {buckets}"),
                ));
            }
            Kind::View => {
                views += 1;
                check_depth(views + stages.len())?;
                check_collation(&collection, &catalog.collation(&collection), collation)?;
                stages.splice(
                    ..0,
                    Stage::parse_all(entry.options.get_array("pipeline")?.as_bytes(), context)?,
                );
                collection.coll = entry.options.get_str("viewOn")?.to_owned();
            }
        }
    }

    if catalog.excluded.contains(&collection) {
        return Err(Code::BadValue.because(format!(
            "the filter of the backup left {collection} out at this point in time, or the agent was not allowed to read it"
        )));
    }
    Ok(Plan {
        collection,
        source: Source::Nothing,
        stages,
    })
}

/// Removes the leading stages that the daemon can do, and returns them as a source: a filter, a sort by `_id`, and a count.
/// The daemon scans in the order of `_id`, except in a capped collection.
fn push_down(stages: &mut Vec<Stage>, is_capped: bool, context: &Context, collation: &RawDocumentBuf) -> Source {
    let mut scan = Scan::default();
    stages.retain(|stage| !matches!(stage, Stage::Match(filter, _) if filter.is_empty()));
    if let Some(Stage::Match(filter, written)) = stages.first()
        && let Some(selection) = context
            .selection(written, collation)
            .filter(|bytes| bytes.len() <= SELECTION_MAX_BYTES)
        && let Ok(selection) = RawDocumentBuf::from_bytes(selection)
    {
        scan.selection = selection;
        scan.is_by_id = !is_capped && filter.id_ranges() != [KeyRange::ALL];
        stages.remove(0);
    }

    if matches!(stages.first(), Some(Stage::Sort(sort)) if sort.is_by_id() && !is_capped) {
        stages.remove(0);
    }
    scan.limit = Stage::input_limit(stages);

    let only_counts =
        matches!(stages.first(), Some(Stage::Collect(collector)) if collector.result_for_count(1).is_some());
    if only_counts && let Stage::Collect(collector) = stages.remove(0) {
        return Source::Count(scan, Box::new(collector));
    }
    Source::Scan(scan)
}

pub fn check_depth(stages: usize) -> Result<()> {
    let limit = limits::PIPELINE_MAX_STAGES;
    if stages > limit {
        return Err(Code::BadValue.because(format!(
            "with its views, the pipeline has more than {limit} stages: shorten it"
        )));
    }
    Ok(())
}

fn check_collation(view: &Namespace, own: &RawDocument, used: &RawDocument) -> Result<()> {
    if Collation::parse(own)? != Collation::parse(used)? {
        return Err(
            Code::OptionNotSupportedOnView.because(format!("Cannot override the default collation of the view {view}"))
        );
    }
    Ok(())
}
