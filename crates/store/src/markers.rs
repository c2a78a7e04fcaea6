//! Markers: small objects by which a cluster recognises its own history in a store.
//!
//! A marker is `markers/<cluster>-<number>-<token>`, with sixteen hexadecimal digits each for a counter and a random number. The
//! control state records it before it is written, and again afterwards. So a marker that the control state does not know, or one
//! that the store lacks, proves that one of them was set back or cloned. The name says all, so one listing suffices.
//!
//! The object `knock` asks whether a cluster still writes to the store: its leader answers with a new marker.

use std::time::Duration;

use bytes::Bytes;
use headwater_model::limits;

use crate::layout::{self, KNOCK, MARKERS};
use crate::objects::{Objects, StoreError, list_recent, log_failed_cleanup};

/// How many markers are kept. A listing that races with a write and a deletion may miss both objects, and still finds another.
const KEPT: usize = 3;
/// One more than a writer adds, so that a backlog shrinks, and a key without the right to delete makes few requests.
const DELETED_AT_ONCE: usize = 2;
/// How often a leader looks for a knock.
pub const KNOCK_HEARD_WITHIN: Duration = Duration::from_secs(5);
/// How long to wait for the answer: enough for a leader to look twice, and for an election.
pub const KNOCK_ANSWERED_WITHIN: Duration = Duration::from_secs(12);

/// A marker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Marker {
    /// The cluster that wrote it.
    pub cluster: String,
    /// It rises with each marker of that cluster, in whichever store.
    pub number: u64,
    /// It differs between clones that reach the same number.
    pub token: u64,
}

impl Marker {
    /// Its key.
    pub fn key(&self) -> String {
        layout::marker(&self.cluster, self.number, self.token)
    }

    fn parse(key: &str) -> Option<Marker> {
        let (cluster, number, token) = layout::parse_marker(key)?;
        Some(Marker {
            cluster: cluster.to_owned(),
            number,
            token,
        })
    }
}

/// All markers, those of each cluster from the oldest to the newest.
pub async fn list(objects: &dyn Objects) -> Result<Vec<Marker>, StoreError> {
    let listed = objects.list(MARKERS).await?;
    Ok(listed.iter().filter_map(|object| Marker::parse(&object.key)).collect())
}

/// Like [`list`], but cheaper in a bucket. The result has all markers of `cluster` from `number` on. It lacks other markers only
/// if it has as many of that cluster as are kept.
pub async fn list_from(objects: &dyn Objects, cluster: &str, number: u64) -> Result<Vec<Marker>, StoreError> {
    let key_of = |number| layout::markers_from(cluster, number);
    let listed = list_recent(objects, MARKERS, number, key_of, KEPT).await?;
    let found = Vec::from_iter(listed.iter().filter_map(|object| Marker::parse(&object.key)));
    if found.len() == KEPT && found.iter().any(|marker| marker.cluster != cluster) {
        list(objects).await
    } else {
        Ok(found)
    }
}

/// Writes a marker, and then removes old ones of a listing, and those of former clusters.
pub async fn write(objects: &dyn Objects, marker: &Marker, listed: &[Marker]) -> Result<(), StoreError> {
    let text = Bytes::from_static(b"Headwater recognises its own history by the name of this object.\n");
    objects.put_new(&marker.key(), text).await?;

    let (own, former): (Vec<_>, Vec<_>) = listed.iter().partition(|other| other.cluster == marker.cluster);
    let old = &own[..own.len().saturating_sub(KEPT - 1)];
    for other in old.iter().chain(&former).take(DELETED_AT_ONCE) {
        log_failed_cleanup("an old marker", objects.delete(&other.key()).await);
    }
    Ok(())
}

/// The token of the last knock.
pub async fn last_knock(objects: &dyn Objects) -> Result<Option<Bytes>, StoreError> {
    match objects.get(KNOCK).await {
        Err(StoreError::NotFound(_)) => Ok(None),
        read => read.map(Some),
    }
}

/// Knocks, and runs `watch` meanwhile. `watch` gets the extra time that it must wait for an answer: if the store forbids
/// replacing an old knock, a leader shows itself only by its next regular marker.
pub async fn while_knocking<T, F: Future<Output = T>>(
    objects: &dyn Objects,
    token: u64,
    watch: impl FnOnce(Duration) -> F,
) -> T {
    let delay = match objects.put(KNOCK, format!("{token:016x}\n").into()).await {
        Ok(()) => Duration::ZERO,
        Err(StoreError::Immutable { .. }) => Duration::from_secs(limits::MARKER_INTERVAL_SECONDS),
        Err(error) => {
            tracing::warn!(%error, "cannot ask whether another cluster writes to the store");
            Duration::ZERO
        }
    };

    let seen = watch(delay).await;
    log_failed_cleanup("the knock", objects.delete(KNOCK).await);
    seen
}

/// Whether any leader answers a knock within `patience`.
pub async fn has_writer(objects: &dyn Objects, token: u64, patience: Duration) -> Result<bool, StoreError> {
    let before = &list(objects).await?;
    let watch = |delay: Duration| async move {
        let end = tokio::time::Instant::now() + patience + delay;
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(Duration::from_secs(2)).await;
            if list(objects).await?.iter().any(|marker| !before.contains(marker)) {
                return Ok(true);
            }
        }
        Ok(false)
    };
    while_knocking(objects, token, watch).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::MemoryObjects;

    fn marker(cluster: &str, number: u64) -> Marker {
        Marker {
            cluster: cluster.to_owned(),
            number,
            token: u64::MAX - number,
        }
    }

    #[tokio::test]
    async fn only_the_newest_markers_of_the_writer_stay() {
        let objects = MemoryObjects::default();
        for (cluster, number) in (1..=5).map(|n| ("former", n)).chain((1..=20).map(|n| ("own", n))) {
            let listed = list(&objects).await.unwrap();
            write(&objects, &marker(cluster, number), &listed).await.unwrap();
        }
        assert_eq!(list(&objects).await.unwrap(), [18, 19, 20].map(|n| marker("own", n)));
    }
}
