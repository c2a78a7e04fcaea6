//! The start of an initial sync, in the same order as mongod does it: `docs/internals/oplog.md`, "Initial sync", steps 1 to 5.
//!
//! The order matters. Open transactions must be read before `begin_applying` is taken; otherwise a transaction that
//! commits in between is neither in the scan nor complete in the tail. Everything listed must be read after the
//! server's majority-committed view has reached `begin_applying`; otherwise the scan misses changes before it.

use bson::{Bson, doc};
use headwater_model::{Optime, Ts};
use headwater_protocol::agent::{CollectionMeta, SyncBeginHeader};
use headwater_protocol::frame::{self, FrameKind};

use super::versions::{BARRIER_TIMEOUT_MS, compatibility};
use super::{catalog, listing};
use crate::context::{StreamContext, StreamError};
use crate::repeats::repeated;
use crate::source::hello::optime;
use crate::source::oplog::ReadConcern;
use crate::source::{Member, SourceError};

/// The start of the oldest undecided transaction that already has entries in the oplog.
async fn oldest_open_transaction(node: &Member, after: Ts) -> Result<Option<Optime>, SourceError> {
    let find = doc! {
        "find": "transactions", "filter": { "state": { "$in": ["prepared", "inProgress"] } },
        "sort": { "startOpTime": 1 }, "limit": 1, "singleBatch": true, "maxTimeMS": BARRIER_TIMEOUT_MS,
        "readConcern": { "level": "local", "afterClusterTime": bson::Timestamp::from(after) },
    };
    let batch = node.single_batch("config", find).await?;
    Ok(batch
        .first()
        .and_then(Bson::as_document)
        .and_then(|row| row.get_document("startOpTime").ok())
        .and_then(optime))
}

/// Collects what an initial sync starts with and sends it. Then the stream must be opened again to get the tail's order.
pub async fn begin(ctx: &StreamContext) -> Result<(), StreamError> {
    let (node, _) = ctx.source.caught_up_reader(ctx.status.floor(), None).await?;
    let newest = node.newest(ReadConcern::Local).await?;
    let open_transaction = oldest_open_transaction(&node, newest.ts).await?;
    let begin_fetching = open_transaction.unwrap_or(newest);
    let seen = node.newest(ReadConcern::Local).await?;
    let begin_applying = node.reach(seen.ts).await?;

    let fcv = compatibility(&node, Some(begin_applying.ts)).await?;
    if fcv.changing {
        return Err(StreamError::refused(
            "the source's feature compatibility version is being changed",
            "wait until setFeatureCompatibilityVersion has finished, or run it again to finish it",
        ));
    }

    let (payload, count) = describe_collections(ctx, &node).await?;
    confirm_no_rollback(&node, newest).await?;

    let tail_after = match node.entry_before(begin_fetching.ts).await? {
        Some(entry) => entry,
        // The very first entry of an oplog has none before it. The backup does not need that entry.
        None if open_transaction.is_none() => begin_fetching,
        None => {
            return Err(StreamError::Reopen(
                "the oplog before an open transaction is truncated; waiting until the transaction ends".into(),
            ));
        }
    };

    let header = SyncBeginHeader {
        replica_set: ctx.set.clone(),
        incarnation: ctx.incarnation,
        server_version: ctx.server_version.clone(),
        fcv: fcv.version,
        tail_after,
        begin_applying,
        filter: ctx.filter.clone().unwrap_or_default(),
    };
    let frame = ctx
        .host
        .blocking(move || frame::seal(FrameKind::SyncBegin, &header, &payload))
        .await;
    let frame = frame.map_err(|error| {
        let detail = format!(
            "the descriptions of {count} collections and their indexes are too large to start the initial sync: {error}"
        );
        StreamError::refused(detail, "drop collections and indexes that are not needed")
    })?;

    ctx.service.sync_begin(&ctx.set, frame).await?;
    tracing::info!(set = %ctx.set, "started the initial sync of {count} collections, tailing after {tail_after}");
    Ok(())
}

/// The [`CollectionMeta`] of every collection as concatenated BSON, and their number. Logs what cannot be backed up.
async fn describe_collections(ctx: &StreamContext, node: &Member) -> Result<(Vec<u8>, usize), SourceError> {
    let mut listing = listing::list(node, ctx).await?;
    let collections: Vec<&listing::FoundCollection> = listing.collections.values().collect();
    let mut indexes = catalog::indexes(ctx, node, &collections).await?;

    let mut payload = Vec::new();
    let mut count = 0;
    for found in collections {
        // A collection without an entry was dropped meanwhile.
        let Some(indexes) = indexes.remove(&found.uuid) else {
            continue;
        };
        let name = found.namespace.to_string();

        if found.is_time_series() {
            let is_excluded = ctx
                .filter
                .as_ref()
                .is_some_and(|filter| !filter.includes(&found.namespace));
            match listing::is_read_in_buckets(node, found, &ctx.server_version).await {
                Ok(true) => {}
                Ok(false) => {
                    let reason = "the server returns the measurements of this time series instead of its buckets";
                    listing.remarks.left_out(&name, reason);
                    continue;
                }
                Err(error) if error.is_dropped() => continue,
                Err(error) if error.is_unauthorized() && is_excluded => {}
                Err(error) => return Err(error),
            }
        }

        for index in &indexes {
            listing.remarks.check_index(&name, index);
        }
        let meta = CollectionMeta {
            db: found.namespace.db.clone(),
            name: found.namespace.coll.clone(),
            uuid: found.uuid,
            options: found.options.clone(),
            indexes,
        };
        payload.extend(bson::serialize_to_vec(&meta).map_err(SourceError::answer)?);
        count += 1;
    }

    for remark in listing.remarks.lines() {
        repeated!(warn, (&ctx.set, &remark), set = %ctx.set, "{remark}");
    }
    Ok((payload, count))
}

/// Makes sure that no rollback has changed what was read locally: both `early` and the present newest entry must become
/// majority-committed.
pub async fn confirm_no_rollback(node: &Member, early: Optime) -> Result<(), StreamError> {
    let late = node.newest(ReadConcern::Local).await?;
    node.reach(late.ts).await?;
    for seen in [early, late] {
        if node.entry_from(seen.ts).await? != Some(seen) {
            return Err(StreamError::Reopen(format!(
                "{} rolled back {seen} during the listing",
                node.address()
            )));
        }
    }
    Ok(())
}
