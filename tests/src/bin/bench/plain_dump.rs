//! The baseline of an initial sync: four cursors of the driver, zstd at level 1 on two threads, one file.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use bson::{Document, doc};
use futures::{StreamExt, TryStreamExt, stream};
use mongodb::Database;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const CURSORS: usize = 4;
const COMPRESSING_THREADS: usize = 2;
/// Documents are compressed in pieces of this size, twice the window of zstd's level 1.
const PIECE_BYTES: usize = 1 << 20;

/// Reads every collection, and sends its documents in pieces; without a sender they are discarded.
pub async fn scan(database: &Database, pieces: Option<mpsc::Sender<Vec<u8>>>) -> Result<()> {
    let pieces = pieces.as_ref();
    let read = |name: String| async move {
        let mut cursor = database.collection::<Document>(&name).find(doc! {}).await?;
        let mut piece = Vec::new();
        while cursor.advance().await? {
            let Some(pieces) = pieces else { continue };
            piece.extend_from_slice(cursor.current().as_bytes());
            if piece.len() >= PIECE_BYTES {
                pieces
                    .send(std::mem::replace(&mut piece, Vec::with_capacity(2 * PIECE_BYTES)))
                    .await?;
            }
        }
        if let Some(pieces) = pieces {
            pieces.send(piece).await?;
        }
        anyhow::Ok(())
    };
    stream::iter(database.list_collection_names().await?)
        .map(read)
        .buffer_unordered(CURSORS)
        .try_collect()
        .await
}

/// Writes a durable dump into a file in this folder, and returns its size. The file is removed afterwards.
pub async fn dump(database: &Database, folder: &Path) -> Result<u64> {
    let file: Arc<Mutex<File>> = Arc::new(Mutex::new(tempfile::tempfile_in(folder)?));
    let (sender, pieces) = mpsc::channel::<Vec<u8>>(CURSORS);
    let (pieces, mut threads) = (Arc::new(Mutex::new(pieces)), JoinSet::new());
    for (file, pieces) in std::iter::repeat_n((file.clone(), pieces), COMPRESSING_THREADS) {
        threads.spawn_blocking(move || {
            let mut compressor = zstd::bulk::Compressor::new(1)?;
            for piece in std::iter::from_fn(|| pieces.lock().blocking_recv()) {
                let compressed = compressor.compress(&piece)?;
                file.lock().write_all(&compressed)?;
            }
            anyhow::Ok(())
        });
    }
    let scanned = scan(database, Some(sender)).await;
    threads
        .join_all()
        .await
        .into_iter()
        .collect::<Result<()>>()
        .and(scanned)?;
    let file = file.lock();
    file.sync_all()?;
    Ok(file.metadata()?.len())
}
