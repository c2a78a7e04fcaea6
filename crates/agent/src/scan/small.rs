//! Scans many small collections into common slices. By itself, each would cost five commands, a request and two durable objects;
//! here it costs one command.
//!
//! The slices form the one part of [`SMALL_COLLECTIONS`]. Each has whole collections, and its position says which collections
//! are in it or in an earlier one. Whatever is too large, or fails, is left to the ordinary scan, which can recover from errors.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use bson::{Document, doc, rawdoc};
use futures::StreamExt;
use headwater_block::leaves::LeafWriter;
use headwater_block::slice::LeafSlice;
use headwater_block::sort::Window;
use headwater_model::CollectionUuid;
use headwater_model::limits::COLLECTIONS_PER_SLICE;
use headwater_protocol::agent::SyncBegun;
use headwater_protocol::slices::{SMALL_COLLECTIONS, SyncSliceHeader};
use tokio::sync::mpsc;

use super::listing::{FoundCollection, Listing};
use super::method;
use super::node::ScanNode;
use super::plan::{self, DocumentCount};
use super::seal::{document_error, seal_error};
use crate::budget::ScanSlot;
use crate::context::{StreamContext, StreamError};
use crate::service_client::Body;
use crate::source::{Member, Piece, SourceError, uuid};

/// A collection with so many documents is not small.
const LARGE_FROM_DOCUMENTS: i32 = 2048;

/// Whole collections with their documents.
type WholeCollections = Vec<(CollectionUuid, Vec<Piece>)>;

/// What the service has of small collections.
#[derive(Debug, Default, PartialEq)]
pub struct Sent {
    /// The number of slices.
    pub slices: u32,
    /// The collections in them.
    pub collections: BTreeSet<CollectionUuid>,
    /// Their documents.
    pub counted: DocumentCount,
}

impl Sent {
    fn of(begun: &SyncBegun) -> Sent {
        let Some(part) = begun.parts.iter().find(|part| part.collection == SMALL_COLLECTIONS) else {
            return Sent::default();
        };

        let bits = hex::decode(part.resume.get_str("sent").unwrap_or_default()).unwrap_or_default();
        let bits = bits.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1));
        Sent {
            slices: part.next_number,
            collections: begun
                .collections
                .iter()
                .zip(bits)
                .filter_map(|(uuid, sent)| sent.then_some(*uuid))
                .collect(),
            counted: plan::counted(&part.resume),
        }
    }

    /// The position has one bit for each collection of the initial sync.
    fn resume(&self, all: &[CollectionUuid]) -> Document {
        let bit = |(bit, uuid)| u8::from(self.collections.contains(uuid)) << bit;
        let bits: Vec<u8> = all
            .chunks(8)
            .map(|eight| eight.iter().enumerate().map(bit).sum())
            .collect();
        doc! { "documents": self.counted.documents as i64, "bytes": self.counted.bytes as i64, "sent": hex::encode(bits) }
    }
}

/// Sends the small collections whose scan has not begun, if there are many.
pub async fn run(
    ctx: &StreamContext,
    scan_node: &ScanNode,
    listing: &Listing,
    begun: &SyncBegun,
) -> Result<Sent, StreamError> {
    let mut sent = Sent::of(begun);
    report(ctx, sent.counted);

    let started: BTreeSet<CollectionUuid> = begun.parts.iter().map(|part| part.collection).collect();
    let left = begun
        .collections
        .iter()
        .filter(|uuid| !started.contains(uuid) && !sent.collections.contains(uuid));
    let candidates: Vec<&FoundCollection> = left
        .filter_map(|uuid| listing.collections.get(uuid))
        .filter(|found| !found.is_capped() && !found.holds_views() && !ctx.access.unreadable.contains(&found.namespace))
        .collect();
    if !ctx.sends_leaves || candidates.len() < ctx.settings.many_collections {
        return Ok(sent);
    }

    let slot = ctx.budget.scans.take(&ctx.set).await;
    let (out, mut slices) = mpsc::channel(1);
    let reading = async {
        if let Err(error) = gather(ctx, scan_node, &candidates, out).await {
            tracing::info!(set = %ctx.set, "the remaining collections are scanned one by one: {error}");
        }
        Ok(())
    };
    let sending = async {
        while let Some(gathered) = slices.recv().await {
            send(ctx, &slot, &begun.collections, &mut sent, gathered).await?;
        }
        Ok::<(), StreamError>(())
    };
    tokio::try_join!(reading, sending)?;
    Ok(sent)
}

async fn gather(
    ctx: &StreamContext,
    scan_node: &ScanNode,
    candidates: &[&FoundCollection],
    out: mpsc::Sender<WholeCollections>,
) -> Result<(), SourceError> {
    // A server shows older data for a while after a restart. So the process that was found recent enough must be the same
    // before that was checked and after the documents were read.
    let process = scan_node.get().await?.hello().await?.process;
    let node = scan_node.get().await?;

    let discarded = AtomicUsize::new(0);
    let reads = futures::stream::iter(0..candidates.len())
        .map(|index| read_if_small(ctx, scan_node, &node, candidates[index], &discarded));
    let mut reads = reads.buffer_unordered(ctx.settings.scans_at_once.max(1));

    let mut gathered = WholeCollections::new();
    let mut bytes = 0;
    for left in (0..candidates.len()).rev() {
        match reads.next().await.transpose() {
            Ok(Some(Some((uuid, pieces)))) => {
                bytes += pieces.iter().map(|piece| piece.bytes).sum::<usize>();
                gathered.push((uuid, pieces));
            }
            Err(error) if !(error.is_dropped() || error.is_plan_killed() || error.is_unauthorized()) => {
                return Err(error);
            }
            // The collection is large, gone, renamed or forbidden, and is left to the ordinary scan.
            _ => {}
        }

        let is_due =
            left == 0 || bytes >= ctx.settings.slice_bytes || COLLECTIONS_PER_SLICE.is_reached_by(gathered.len());
        if is_due && !gathered.is_empty() {
            if process.is_none() || node.hello().await?.process != process {
                return Err(SourceError::Lost(format!("{} may have been restarted", node.address())));
            }
            bytes = 0;
            if out.send(std::mem::take(&mut gathered)).await.is_err() {
                break;
            }
        }
    }
    Ok(())
}

/// All documents of a collection, if it is small. Trying costs less than asking for the size first, until a slice's worth of
/// larger collections was read and `discarded`.
async fn read_if_small(
    ctx: &StreamContext,
    scan_node: &ScanNode,
    node: &Member,
    found: &FoundCollection,
    discarded: &AtomicUsize,
) -> Result<Option<(CollectionUuid, Vec<Piece>)>, SourceError> {
    let max_bytes = ctx.settings.slice_bytes;
    if discarded.load(Ordering::Relaxed) > max_bytes {
        let size = method::size(node, found).await;
        if size.documents >= LARGE_FROM_DOCUMENTS as u64 || size.bytes > max_bytes as u64 {
            return Ok(None);
        }
    }

    let command = rawdoc! {
        "find": uuid(found.uuid), "hint": { "$natural": 1 }, "limit": LARGE_FROM_DOCUMENTS, "batchSize": LARGE_FROM_DOCUMENTS + 1,
        "readConcern": { "level": "majority" },
    };
    let asked_at = tokio::time::Instant::now();
    let mut batches = node
        .stored_batches(&found.namespace.db, command, &ctx.server_version)
        .await?;

    let mut pieces = Vec::new();
    let mut count = 0;
    let mut bytes = 0;
    let mut is_small = true;
    while is_small && let Some(batch) = batches.next().await? {
        for piece in batch.pieces(max_bytes)? {
            count += piece.spans.len();
            bytes += piece.bytes;
            pieces.push(piece);
        }
        is_small = count < LARGE_FROM_DOCUMENTS as usize && bytes <= max_bytes;
    }

    if !is_small {
        discarded.fetch_add(bytes, Ordering::Relaxed);
    }
    scan_node.pause(asked_at.elapsed(), bytes as u64).await;
    Ok(is_small.then_some((found.uuid, pieces)))
}

async fn send(
    ctx: &StreamContext,
    slot: &ScanSlot<'_>,
    all: &[CollectionUuid],
    sent: &mut Sent,
    gathered: WholeCollections,
) -> Result<(), StreamError> {
    sent.collections.extend(gathered.iter().map(|(uuid, _)| *uuid));
    let pack = move || {
        let mut leaves = Vec::new();
        let mut counted = DocumentCount::default();
        for (uuid, pieces) in gathered {
            let mut window = Window::default();
            let mut writer = LeafWriter::default();
            for Piece { reply, spans, .. } in pieces {
                let pushed = window.push_within(reply, &spans);
                pushed.map_err(|error| document_error(&uuid.to_string(), error))?;
            }

            writer.add(&window.take_all());
            let finished = writer.finish();
            counted.documents += u64::from(finished.documents);
            counted.bytes += finished.bytes as u64;
            leaves.push((uuid, finished.leaves));
        }
        Ok::<_, StreamError>((leaves, counted))
    };
    let (leaves, counted) = ctx.host.blocking(pack).await?;
    sent.counted.documents += counted.documents;
    sent.counted.bytes += counted.bytes;

    let header = SyncSliceHeader {
        replica_set: ctx.set.clone(),
        incarnation: ctx.incarnation,
        collection: SMALL_COLLECTIONS,
        part: 0,
        plan: String::new(),
        number: sent.slices,
        count: counted.documents as u32,
        resume: sent.resume(all),
        last: false,
        attempt: None,
    };
    let chunks = LeafSlice { header, leaves }.seal().map_err(seal_error)?;
    slot.upload(ctx.service.sync_slice(&ctx.set, Body { chunks })).await?;

    sent.slices += 1;
    report(ctx, counted);
    Ok(())
}

/// Adds to the progress of the scan.
pub fn report(ctx: &StreamContext, counted: DocumentCount) {
    ctx.status.scan(|scan| {
        scan.documents += counted.documents;
        scan.bytes += counted.bytes;
    });
}
