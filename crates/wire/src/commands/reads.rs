//! The commands that read documents. Each of them is a pipeline.

use bson::{RawArrayBuf, RawDocumentBuf, cstr, rawdoc};
use futures::TryStreamExt;
use headwater_oplog::raw;
use headwater_query::Context;
use headwater_query::pipeline::{Collector, Stage, Transform};
use tokio::time::Instant;

use super::{Command, hint, read_only_error};
use crate::catalog::narrowest;
use crate::cursors::check_size;
use crate::error::{Result, unsupported};
use crate::plan::{Plan, Source};
use crate::run::Executor;

/// The options that need an index or a live collection.
const UNSUPPORTED_OPTIONS: [&str; 7] = [
    "min",
    "max",
    "returnKey",
    "showRecordId",
    "tailable",
    "$_resumeAfter",
    "$_startAt",
];

/// `find` and `aggregate`.
pub async fn documents(command: &Command<'_>) -> Result<RawDocumentBuf> {
    if command.flag("explain") {
        return describe_plan(command, false).await;
    }
    let (executor, plan) = plan_command(command)?;
    command
        .open_cursor(command.text(command.name)?, executor.start(plan)?)
        .await
}

/// `count` and `distinct`, whose last stage produces the reply.
pub async fn one_result(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let (executor, plan) = plan_command(command)?;
    let Some(reply) = executor.start(plan)?.try_next().await? else {
        // The stage of `count` has no result if no document matches.
        return Ok(rawdoc! { "n": 0 });
    };
    check_size(&reply)?;
    Ok(RawDocumentBuf::from_bytes(reply.into())?)
}

pub async fn get_more(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let server = command.server;
    let count = command.positive("batchSize")?.unwrap_or(u64::MAX);
    let cursor = server.cursors.take(command.number("getMore")?.unwrap_or(0) as i64)?;
    server
        .cursors
        .reply(cursor, "nextBatch", count, &server.remote.memory)
        .await
}

pub fn kill_cursors(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let ids = raw::elements(command.array("cursors")?).filter_map(|id| id.ok()?.number());
    let (killed, unknown): (Vec<_>, Vec<_>) = ids.partition(|id| command.server.cursors.take(*id).is_ok());
    Ok(rawdoc! {
        "cursorsKilled": RawArrayBuf::from_iter(killed),
        "cursorsNotFound": RawArrayBuf::from_iter(unknown),
        "cursorsAlive": [],
        "cursorsUnknown": [],
    })
}

pub async fn explain(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let inner = Command::new(command.server, command.database, command.document("explain")?)?;
    describe_plan(&inner, command.text("verbosity").ok() != Some("queryPlanner")).await
}

/// Describes the daemon's part of a plan, in the terms of a clustered collection.
async fn describe_plan(command: &Command<'_>, executes: bool) -> Result<RawDocumentBuf> {
    let (executor, plan) = plan_command(command)?;
    let mut stage = match &plan.source {
        Source::Scan(scan) | Source::Count(scan, _) => rawdoc! {
            "stage": if scan.is_by_id { "CLUSTERED_IXSCAN" } else { "COLLSCAN" },
            "filter": scan.selection.get_document("filter").map(ToOwned::to_owned).unwrap_or_default(),
            "direction": "forward",
        },
        _ => rawdoc! { "stage": "EOF" },
    };
    let mut reply = rawdoc! {
        "explainVersion": "1",
        "queryPlanner": { "namespace": plan.collection.to_string(), "winningPlan": stage.clone(), "rejectedPlans": [] },
    };

    if executes {
        let began = Instant::now();
        let mut documents = executor.start(plan)?;
        let mut count = 0;
        while documents.try_next().await?.is_some() {
            count += 1;
        }

        stage.append(cstr!("nReturned"), narrowest(count));
        let statistics = rawdoc! {
            "executionSuccess": true,
            "nReturned": narrowest(count),
            "executionTimeMillis": narrowest(began.elapsed().as_millis() as i64),
            "executionStages": stage,
        };
        reply.append(cstr!("executionStats"), statistics);
    }
    Ok(reply)
}

fn plan_command(command: &Command<'_>) -> Result<(Executor, Plan)> {
    check_options(command)?;

    // `{aggregate: 1}` names no collection. That error is returned only after the stages are parsed, since an error that names
    // the unsupported stage helps more.
    let name = command.namespace();
    let executor = command.executor(match (command.document("collation")?, &name) {
        (given, Ok(name)) if given.is_empty() => command.server.remote.catalog.collation(name),
        (given, _) => given.to_owned(),
    })?;

    let stages = stages(command, &executor.context)?;
    let name = name?;
    let shows_order = command.name != "count" && hint::shows_order(&stages);
    let plan = executor.plan(&name.coll, stages)?;
    // The stages of a view run first and are not examined, so a view is assumed to show the order.
    hint::check(command, &plan.collection, shows_order || plan.collection != name)?;
    Ok((executor, plan))
}

fn check_options(command: &Command<'_>) -> Result<()> {
    let is_set = |name: &&str| command.flag(name) || command.document(name).is_ok_and(|bound| !bound.is_empty());
    if let Some(option) = UNSUPPORTED_OPTIONS.into_iter().find(is_set) {
        return Err(unsupported(&format!("the option {option}"), "omit it"));
    }

    if command.nested("readConcern")?.get("atClusterTime").is_some() {
        return Err(unsupported(
            "atClusterTime",
            "run `headwater open NAME --at TIME` for that point in time",
        ));
    }

    // `number` fails for a negative number, such as that of `{$natural: -1}`.
    let is_reversed = |name: &str| {
        command
            .nested(name)
            .is_ok_and(|order| order.number("$natural").is_err())
    };
    if is_reversed("sort") || is_reversed("hint") {
        return Err(unsupported("{$natural: -1}", "sort by _id or another field"));
    }
    Ok(())
}

fn stages(command: &Command<'_>, context: &Context) -> Result<Vec<Stage>> {
    let matching = |field| Result::Ok(Stage::matching(command.document(field)?, context)?);
    let page = [
        command.positive("skip")?.map(Stage::Skip),
        command.positive("limit")?.map(Stage::Limit),
    ];

    let mut stages = Vec::new();
    match command.name {
        "find" => {
            let sort = command.document("sort")?;
            let projection = command.document("projection")?;
            stages.push(matching("filter")?);
            // `{$natural: 1}` alone is the order of the scan, and needs no sort.
            let natural_fields = usize::from(command.nested("sort")?.flag("$natural"));
            if sort.iter().count() > natural_fields {
                stages.push(Stage::sorting(sort, context)?);
            }
            stages.extend(page.into_iter().flatten());
            if !projection.is_empty() {
                stages.push(Stage::Transform(Transform::projecting(projection, context)?));
            }
        }
        "count" => {
            stages.push(matching("query")?);
            stages.extend(page.into_iter().flatten());
            stages.push(Stage::Collect(Collector::counting("n", context)?));
        }
        "distinct" => stages.extend([
            matching("query")?,
            Stage::Collect(Collector::distinct(command.text("key")?, context)?),
        ]),
        "aggregate" => {
            let pipeline = command.array("pipeline")?;
            let mut fields = raw::elements(pipeline)
                .filter_map(|stage| stage.ok()?.document())
                .flat_map(raw::elements);
            if fields.any(|field| field.is_ok_and(|field| matches!(field.name, b"$out" | b"$merge"))) {
                return Err(read_only_error(command, "aggregate with $out or $merge"));
            }
            stages = Stage::parse_all(pipeline, context)?;
        }
        name => return Err(unsupported(&format!("explain of {name}"), "explain a read")),
    }
    Ok(stages)
}
