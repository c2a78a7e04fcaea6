//! The scan: the initial sync of every collection, sent as sync slices.
//!
//! Collections are read by UUID, several at once, large ones in parts. Each part is read, sealed and sent in three
//! concurrent steps with bounded queues between them, and the last two spread over cores and connections. The scan is
//! not a snapshot; changes during it come by the tail. It can be killed at any moment, since every slice carries the
//! position at which its part continues.
//!
//! A server shows its catalog without regard to the read concern, so it may show a drop that is rolled back later. A
//! collection therefore counts as dropped only if it is absent from a listing that is made at the end and can no longer
//! be rolled back.

pub mod begin;
mod catalog;
mod gather;
pub mod listing;
mod method;
pub mod node;
mod pack;
pub mod part;
pub mod plan;
pub mod quick;
pub mod read;
pub mod remarks;
mod seal;
mod small;
pub(crate) mod stalls;
mod upload;
pub mod versions;
pub mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use headwater_model::CollectionUuid;
use headwater_protocol::agent::{SyncBegun, SyncEnd};
use headwater_protocol::slices::PartProgress;

use self::listing::Listing;
use self::node::ScanNode;
use self::part::{Job, Outcome, StartGate};
use self::plan::{DocumentCount, Part, RemainingScan};
use self::quick::QuickScan;
use crate::context::{StreamContext, StreamError};
use crate::source::Member;
use crate::source::member::major_minor;
use crate::source::oplog::ReadConcern;

/// Continues an initial sync until the service has accepted its end.
pub async fn run(ctx: &Arc<StreamContext>, begun: &SyncBegun) -> Result<(), StreamError> {
    let scan_node = Arc::new(ScanNode::new(ctx.clone(), plan::member(&begun.parts)));
    let node = scan_node.get().await?;
    let listing = committed_listing(ctx, &node).await?;
    let small = small::run(ctx, &scan_node, &listing, begun).await?;
    let (jobs, mut dropped) = plan_jobs(ctx, &scan_node.get().await?, &listing, begun, &small.collections).await?;
    // The small collections join the estimate only now. Before the others are in it, the scan would seem complete.
    add_to_estimate(ctx, small.counted);

    let shared = ctx.clone();
    let outcomes = futures::stream::iter(jobs)
        .map(move |job| part::run(shared.clone(), scan_node.clone(), job))
        .buffer_unordered(ctx.settings.scans_at_once.max(1));
    let outcomes = outcomes.map(|outcome| match outcome? {
        (_, Outcome::Abandoned) => Err(StreamError::Reopen(
            "the scan of a large collection is planned again".to_owned(),
        )),
        ended => Ok(ended),
    });
    let outcomes: Vec<(CollectionUuid, Outcome)> = outcomes.try_collect().await?;
    dropped.extend(
        outcomes
            .into_iter()
            .filter(|(_, outcome)| *outcome == Outcome::Dropped)
            .map(|(uuid, _)| uuid),
    );

    let (node, _) = ctx.source.caught_up_reader(ctx.status.floor(), None).await?;
    require_dropped(ctx, &node, &dropped).await?;
    let stop = node.newest(ReadConcern::Majority).await?;
    let left_out = listing
        .collections
        .values()
        .filter(|found| ctx.access.leaves_out(&found.namespace));
    let end = SyncEnd {
        incarnation: ctx.incarnation,
        stop,
        dropped: dropped.into_iter().collect(),
        small_slices: small.slices,
        left_out: left_out.map(|found| found.uuid).collect(),
    };
    tracing::info!(set = %ctx.set, stop = %end.stop, dropped = end.dropped.len(), "the scan is complete");

    // The head must reach the stop, which may be a no-op.
    ctx.status.hurry();
    ctx.service.sync_end(&ctx.set, &end).await?;
    Ok(())
}

/// Lists everything, and waits until no rollback can change it.
async fn committed_listing(ctx: &StreamContext, node: &Member) -> Result<Listing, StreamError> {
    let before = node.newest(ReadConcern::Local).await?;
    let listing = listing::list(node, ctx).await?;
    begin::confirm_no_rollback(node, before).await?;
    Ok(listing)
}

/// Starts again if a collection that seemed dropped exists after all. If it were reported as dropped, the backup would
/// keep only the part that has arrived.
async fn require_dropped(
    ctx: &StreamContext,
    node: &Member,
    dropped: &BTreeSet<CollectionUuid>,
) -> Result<(), StreamError> {
    if dropped.is_empty() {
        return Ok(());
    }
    let listing = committed_listing(ctx, node).await?;
    match dropped.iter().find_map(|uuid| listing.collections.get(uuid)) {
        None => Ok(()),
        Some(found) => Err(StreamError::Reopen(format!(
            "collection {} was dropped, but a rollback restored it: scanning it now",
            found.namespace
        ))),
    }
}

/// What to scan, the largest collections first, and which collections were dropped.
async fn plan_jobs(
    ctx: &StreamContext,
    node: &Member,
    listing: &Listing,
    begun: &SyncBegun,
    sent: &BTreeSet<CollectionUuid>,
) -> Result<(Vec<Job>, BTreeSet<CollectionUuid>), StreamError> {
    let mut progress: BTreeMap<CollectionUuid, Vec<PartProgress>> = BTreeMap::new();
    for part in &begun.parts {
        progress.entry(part.collection).or_default().push(part.clone());
    }

    let mut jobs_by_size: Vec<(u64, Vec<Job>)> = Vec::new();
    let mut dropped = BTreeSet::new();
    for uuid in &begun.collections {
        let stored = progress.remove(uuid).unwrap_or_default();
        let left = plan::left(*uuid, &stored)?;
        count_stored(ctx, &stored);
        let is_complete = left == RemainingScan::Parts(Vec::new());
        let is_sent_as_small = stored.is_empty() && sent.contains(uuid);
        if is_complete || is_sent_as_small {
            continue;
        }
        let Some(found) = listing.collections.get(uuid) else {
            dropped.insert(*uuid);
            continue;
        };
        if ctx.access.leaves_out(&found.namespace) {
            continue;
        }

        let rebuilt = if found.holds_views() {
            Some(listing.views.get(&found.namespace.db).cloned().unwrap_or_default())
        } else if ctx.access.unreadable.contains(&found.namespace) {
            // Of the unreadable collections, only that of the versions is not left out.
            Some(versions::rebuild(node, listing).await?)
        } else {
            None
        };

        let size = method::size(node, found).await;
        add_to_estimate(ctx, size);
        let mut quick = None;
        let parts: Vec<(Part, StartGate)> = match left {
            RemainingScan::Parts(parts) => parts.into_iter().map(|part| (part, StartGate::Now)).collect(),
            RemainingScan::Everything => {
                let method = method::choose(ctx, node, found, size).await?;
                quick = QuickScan::of(&ctx.settings, &method, size);
                let parts = plan::fresh(*uuid, method);
                let gates = StartGate::fresh(parts.len());
                parts.into_iter().zip(gates).collect()
            }
        };

        let job = |(part, start_gate)| Job {
            part,
            db: found.namespace.db.clone(),
            name: found.namespace.to_string(),
            has_resume_tokens: !found.is_clustered() || major_minor(&ctx.server_version) >= (6, 0),
            quick,
            rebuilt: rebuilt.clone(),
            start_gate,
            document_bytes: size.average_bytes(),
            as_leaves: ctx.sends_leaves && !found.is_capped(),
        };
        jobs_by_size.push((size.bytes, parts.into_iter().map(job).collect()));
    }

    jobs_by_size.sort_by_key(|(size, _)| std::cmp::Reverse(*size));
    Ok((jobs_by_size.into_iter().flat_map(|(_, jobs)| jobs).collect(), dropped))
}

fn count_stored(ctx: &StreamContext, stored: &[PartProgress]) {
    for part in plan::parts_that_count(stored) {
        small::report(ctx, plan::counted(&part.resume));
    }
}

/// Adds to the size that the scan is expected to have.
fn add_to_estimate(ctx: &StreamContext, size: DocumentCount) {
    ctx.status.scan(|scan| {
        scan.documents_estimated += size.documents;
        scan.bytes_estimated += size.bytes;
    });
}

#[cfg(test)]
mod tests;
