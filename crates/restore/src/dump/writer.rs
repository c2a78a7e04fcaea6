//! Writes an archive as a stream of chunks.
//!
//! Segments of several collections are interleaved, so that a restore of the archive can insert into all of them at once. An
//! interrupted stream never looks complete, because the last thing written is the end of a namespace.

use std::sync::Arc;
use std::time::Duration;

use bson::{Document, doc};
use bytes::{BufMut, Bytes, BytesMut};
use futures::channel::mpsc;
use futures::stream::{self, FuturesUnordered, Stream};
use futures::{FutureExt, SinkExt, StreamExt, future};
use headwater_model::{Namespace, limits};
use headwater_point_in_time::accounts::should_restore;
use headwater_point_in_time::census;
use headwater_point_in_time::naming::{Chosen, Item, Kind};
use headwater_point_in_time::source::{Rows, Source};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::archive::{CRC, EntryType, FORMAT, MAGIC, TERMINATOR};
use super::{DumpError, metadata::metadata};
use crate::reconcile::Written;

/// Collections that are interleaved.
const CONCURRENT: usize = 4;
/// A segment ends once it has this many bytes. A usual batch has more, so its segment is allocated once and never moved.
const SEGMENT_TARGET: usize = limits::SCAN_BATCH_BYTES / 2;
/// A filter may keep nothing for longer than a command or a proxy waits in silence. So after this time they get a segment
/// without documents.
const SIGN_OF_LIFE_AFTER: Duration = Duration::from_secs(15);
/// The name of the tool in the archive.
const TOOL: &str = concat!("headwater ", env!("CARGO_PKG_VERSION"));

/// Writes an archive of the chosen items, chunk by chunk. About [`CONCURRENT`] segments of a mebibyte are in memory.
/// `server_version` is that of the backup's source; tools choose by it how to restore.
///
/// The stream ends with an error if the archive cannot be completed. `written` gets each item once its end is in the stream.
pub fn archive(
    source: Arc<dyn Source>,
    chosen: Arc<Chosen>,
    server_version: &str,
    written: Arc<Mutex<Written>>,
) -> impl Stream<Item = Result<Bytes, DumpError>> + Send + 'static {
    let (mut chunks, received) = mpsc::channel(1);
    let server_version = server_version.to_owned();
    let work = async move {
        let on_written = |item: &Item| written.lock().add_item(item, &chosen);
        if let Err(WriteError::Dump(error)) =
            write(&*source, &chosen.items, &server_version, &mut chunks, on_written).await
        {
            // If the receiver is gone, there is nothing to report.
            let _ = chunks.send(Err(error)).await;
        }
    };

    // `work` yields no item itself. It is a part of the stream so that the reader drives it, and cancels it by dropping the
    // stream.
    stream::select(received, work.into_stream().filter_map(|()| future::ready(None)))
}

type Chunks = mpsc::Sender<Result<Bytes, DumpError>>;

enum WriteError {
    Dump(DumpError),
    ReaderGone,
}

impl From<DumpError> for WriteError {
    fn from(error: DumpError) -> Self {
        WriteError::Dump(error)
    }
}

impl From<mpsc::SendError> for WriteError {
    fn from(_: mpsc::SendError) -> Self {
        WriteError::ReaderGone
    }
}

async fn write(
    source: &dyn Source,
    items: &[Item],
    server_version: &str,
    out: &mut Chunks,
    on_written: impl Fn(&Item),
) -> Result<(), WriteError> {
    // The original mongorestore first looks for the schema version of users, and only in what has arrived by then. So accounts
    // come first.
    let (accounts, others): (Vec<&Item>, Vec<&Item>) = items.iter().partition(|item| is_of_accounts(item));
    let in_order: Vec<&Item> = accounts.iter().chain(&others).copied().collect();
    out.send(Ok(prelude(&in_order, server_version)?)).await?;

    for item in accounts.into_iter().rev() {
        let mut part = Part::open(source, item).await?;
        while !part.ended {
            let (next, chunk) = next_segment(part).await?;
            out.send(Ok(chunk)).await?;
            part = next;
        }
        on_written(item);
    }

    let (views, with_data): (Vec<_>, Vec<_>) = others.into_iter().partition(|item| matches!(item.kind, Kind::View(_)));
    for view in views {
        // A view has no documents, so it gets only the end of its namespace.
        let mut chunk = BytesMut::new();
        header(&mut chunk, &view.to, Some(0))?;
        out.send(Ok(chunk.freeze())).await?;
        on_written(view);
    }

    write_interleaved(source, with_data, out, on_written).await
}

/// Writes the segments of [`CONCURRENT`] collections at a time, in the order in which they become ready.
async fn write_interleaved(
    source: &dyn Source,
    items: Vec<&Item>,
    out: &mut Chunks,
    on_written: impl Fn(&Item),
) -> Result<(), WriteError> {
    let mut waiting = items.into_iter();
    let mut running = FuturesUnordered::new();
    let mut open_names = Vec::new();
    for item in waiting.by_ref().take(CONCURRENT) {
        let part = Part::open(source, item).await?;
        open_names.push(part.name.clone());
        running.push(next_segment(part));
    }

    loop {
        let Ok(segment) = timeout(SIGN_OF_LIFE_AFTER, running.next()).await else {
            // No collection has delivered in time, so an empty segment goes out as a sign of life.
            if let Some(name) = open_names.first() {
                let mut chunk = BytesMut::new();
                header(&mut chunk, name, None)?;
                chunk.extend_from_slice(&TERMINATOR);
                out.send(Ok(chunk.freeze())).await?;
            }
            continue;
        };
        let Some((part, chunk)) = segment.transpose()? else {
            return Ok(());
        };

        out.send(Ok(chunk)).await?;
        if !part.ended {
            running.push(next_segment(part));
            continue;
        }

        on_written(part.item);
        open_names.retain(|name| *name != part.name);
        if let Some(item) = waiting.next() {
            let part = Part::open(source, item).await?;
            open_names.push(part.name.clone());
            running.push(next_segment(part));
        }
    }
}

/// A collection that is being written.
struct Part<'a> {
    source: &'a dyn Source,
    item: &'a Item,
    name: Namespace,
    rows: Option<Box<dyn Rows + 'a>>,
    /// How many rows it has taken from `rows`.
    documents: u64,
    crc: crc_fast::Digest,
    ended: bool,
}

impl<'a> Part<'a> {
    async fn open(source: &'a dyn Source, item: &'a Item) -> Result<Self, DumpError> {
        let rows = match item.uuid() {
            Some(uuid) => Some(source.rows(uuid, None).await?),
            None => None,
        };
        Ok(Part {
            source,
            item,
            name: item.to_data(),
            rows,
            documents: 0,
            crc: crc_fast::Digest::new(CRC),
            ended: false,
        })
    }
}

/// The next segment of a collection, followed by the end of the namespace after the last one.
async fn next_segment(mut part: Part<'_>) -> Result<(Part<'_>, Bytes), DumpError> {
    let mut chunk = BytesMut::new();
    header(&mut chunk, &part.name, None)?;
    let start = chunk.len();

    while chunk.len() < SEGMENT_TARGET && !part.ended {
        let batch = match &mut part.rows {
            Some(rows) => rows.next_batch().await?,
            None => Vec::new(),
        };
        part.ended = batch.is_empty();
        part.documents += batch.len() as u64;
        chunk.reserve(batch.iter().map(|row| row.doc.len()).sum::<usize>() + TERMINATOR.len());
        for row in batch.iter().filter(|row| should_restore(part.item, &row.doc)) {
            if row.doc.len() > limits::DOCUMENT_MAX_BYTES {
                let namespace = part.item.from.clone();
                return Err(DumpError::DocumentTooLarge {
                    namespace,
                    bytes: row.doc.len(),
                });
            }
            chunk.extend_from_slice(&row.doc);
        }
    }

    part.crc.update(&chunk[start..]);
    if chunk.len() == start {
        chunk.clear();
    } else {
        chunk.extend_from_slice(&TERMINATOR);
    }
    if part.ended {
        if let (Some(data), Some(passed_over)) = (&part.item.data, part.rows.as_ref().map(|rows| rows.passed_over())) {
            census::compare(part.source, data, part.documents, passed_over).await?;
        }
        header(&mut chunk, &part.name, Some(part.crc.finalize()))?;
    }
    Ok((part, chunk.freeze()))
}

fn is_of_accounts(item: &Item) -> bool {
    item.is_account() || item.kind == Kind::AuthSchema
}

fn prelude(items: &[&Item], server_version: &str) -> Result<Bytes, DumpError> {
    let mut out = BytesMut::new();
    out.put_u32_le(MAGIC);
    let concurrent = items.len().clamp(1, CONCURRENT) as i32;
    let about = doc! {
        "concurrent_collections": concurrent, "version": FORMAT,
        "server_version": server_version, "tool_version": TOOL,
    };
    append(&mut out, &about, &Namespace::new("archive", "header"))?;

    for item in items {
        let text = metadata(item);
        if text.len() > limits::DOCUMENT_MAX_BYTES / 2 {
            let detail = format!("{} bytes of metadata are too much for an archive", text.len());
            return Err(DumpError::Metadata {
                namespace: item.from.clone(),
                detail,
            });
        }
        let entry = doc! {
            "db": &item.to.db, "collection": &item.to.coll, "metadata": text,
            "size": 0, "type": EntryType::of(item).text(),
        };
        append(&mut out, &entry, &item.from)?;
    }

    out.extend_from_slice(&TERMINATOR);
    Ok(out.freeze())
}

/// Writes the header that starts a segment or, with a checksum, ends a namespace.
fn header(out: &mut BytesMut, name: &Namespace, end: Option<u64>) -> Result<(), DumpError> {
    let crc = end.unwrap_or_default() as i64;
    let header = doc! { "db": &name.db, "collection": &name.coll, "EOF": end.is_some(), "CRC": crc };
    append(out, &header, name)?;
    if end.is_some() {
        out.extend_from_slice(&TERMINATOR);
    }
    Ok(())
}

fn append(out: &mut BytesMut, document: &Document, namespace: &Namespace) -> Result<(), DumpError> {
    let unwritable = |error: bson::error::Error| DumpError::Metadata {
        namespace: namespace.clone(),
        detail: error.to_string(),
    };
    out.extend_from_slice(&bson::serialize_to_vec(document).map_err(unwritable)?);
    Ok(())
}
