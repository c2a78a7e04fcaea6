//! The interface of a backing store: named byte strings, which are almost never changed once written.
//!
//! The only condition that a backing store must offer is *put if absent* ([`Objects::put_new`]). The names of oplog
//! slices, packs and fences are chosen such that nothing else is needed: no object is compared and then replaced, so
//! services without `If-Match` suffice.

use async_trait::async_trait;
use bytes::Bytes;
use std::cmp::Ordering;
use std::ops::Range;

use crate::block_id::BlockNaming;

/// An error of the backing store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// No such object.
    #[error("object {0} does not exist in the store")]
    NotFound(String),
    /// The store is full. Nothing was acknowledged; retry after space was freed.
    #[error("the store is full while writing {0}: free space or enlarge it; nothing acknowledged is lost")]
    Full(String),
    /// A retention rule or a missing right forbids replacing or deleting an object. New objects can still be written.
    #[error("the store does not allow replacing or deleting {key}: {detail}")]
    Immutable {
        /// The object.
        key: String,
        /// The service's reason.
        detail: String,
    },
    /// The object is in a storage class from which it cannot be read.
    #[error("object {0} was moved to an archive class: restore it there, and remove the lifecycle rule that moved it")]
    Archived(String),
    /// A temporary error: retry later.
    #[error("the store did not answer for {key}: {detail}")]
    Unavailable {
        /// The object.
        key: String,
        /// The backend's error message.
        detail: String,
    },
    /// An fsync has failed, so the kernel may have dropped a change. The store takes no more writes from this process.
    #[error("an fsync of the store failed, so it does not accept {key}: {detail}")]
    NotDurable {
        /// The object.
        key: String,
        /// The error of the operating system.
        detail: String,
    },
    /// Stored bytes are damaged; retrying does not help.
    #[error("object {key} is damaged: {detail}; run `headwater verify data NAME`")]
    Damaged {
        /// The object.
        key: String,
        /// What is wrong.
        detail: String,
    },
    /// The request itself is invalid; retrying does not help.
    #[error("the store rejects {key:?}: {detail}")]
    Refused {
        /// The object's key, or the string that was given as one.
        key: String,
        /// What is wrong.
        detail: String,
    },
    /// The data key of a deployment cannot be opened: give the daemon its master key.
    #[error("deployment {deployment} is encrypted and cannot be opened: {detail}")]
    Locked {
        /// The deployment.
        deployment: String,
        /// What is missing, and how to provide it.
        detail: String,
    },
    /// A higher epoch owns this replica set: the caller must stop writing.
    #[error("write rejected: epoch {ours} has ended, epoch {current} owns {key}")]
    Fenced {
        /// The object.
        key: String,
        /// The caller's epoch.
        ours: u64,
        /// The epoch that owns it now.
        current: u64,
    },
}

impl StoreError {
    /// Makes a [`StoreError::Damaged`].
    pub fn damaged(key: &str, detail: impl ToString) -> Self {
        StoreError::Damaged {
            key: key.to_owned(),
            detail: detail.to_string(),
        }
    }

    /// Makes a [`StoreError::Unavailable`].
    pub fn unavailable(key: &str, detail: impl ToString) -> Self {
        StoreError::Unavailable {
            key: key.to_owned(),
            detail: detail.to_string(),
        }
    }

    /// Makes a [`StoreError::Refused`].
    pub fn refused(key: &str, detail: impl ToString) -> Self {
        StoreError::Refused {
            key: key.to_owned(),
            detail: detail.to_string(),
        }
    }
}

/// The longest key in bytes. It fits every file system and object store we know, with space for a root path before it.
pub const KEY_MAX_BYTES: usize = 512;
/// The longest part of a key in bytes; file systems take 255, and a temporary file needs a few more than its target.
pub const KEY_PART_MAX_BYTES: usize = 128;

fn is_valid_key_part(part: &str) -> bool {
    (1..=KEY_PART_MAX_BYTES).contains(&part.len())
        && !part.starts_with('.')
        && part
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
}

/// Rejects a key that some backend could not store, or that could escape from the store's directory.
pub fn check_key(key: &str) -> Result<(), StoreError> {
    if key.len() <= KEY_MAX_BYTES && key.split('/').all(is_valid_key_part) {
        Ok(())
    } else {
        Err(StoreError::refused(
            key,
            "a key must consist of parts of A-Z a-z 0-9 . _ - joined by /, none beginning with a dot",
        ))
    }
}

/// Rejects a prefix that no key can begin with. The empty prefix matches every key. Otherwise a prefix is whole parts,
/// each followed by `/`, and then possibly the beginning of a part.
pub fn check_prefix(prefix: &str) -> Result<(), StoreError> {
    match prefix.strip_suffix('/').unwrap_or(prefix) {
        "" if prefix.is_empty() => Ok(()),
        parts => check_key(parts),
    }
}

/// Fails with [`StoreError::Damaged`] if a range does not lie within an object of `size` bytes.
pub(crate) fn check_range(key: &str, range: &Range<u64>, size: u64) -> Result<(), StoreError> {
    if range.start <= range.end && range.end <= size {
        return Ok(());
    }
    let detail = format!("{range:?} is outside of its {size} bytes");
    Err(StoreError::damaged(key, detail))
}

/// Whether `put_new` wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put {
    /// The object is new and durable.
    Created,
    /// An object of that name was there already; nothing was written.
    Exists,
}

/// One listed object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectMeta {
    /// Its key.
    pub key: String,
    /// Its length in bytes.
    pub size: u64,
}

/// The objects of a listing that the caller needs. A versioned bucket keeps a *delete marker* for each deleted object, and each
/// one that a listing passes slows it down. A busy replica set leaves 172 800 a day, one for each oplog slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// All.
    All,
    /// Those whose key sorts after this one, which need not exist. It must not continue the name of a subdirectory with `-` or
    /// `.`, since SeaweedFS then skips that directory.
    After(&'a str),
    /// Enough to find every replica set and incarnation. The store may leave out the slices of an oplog that has other
    /// objects, and a directory that has a [saved listing](crate::saved_listing).
    Outline,
    /// All, but the store may skip the old keys of each oplog, whose slices were merged into segments and deleted. A writer that
    /// was paused during the merge can store a slice under such a key again. That slice does not count, and may be missed.
    Live,
}

impl Part<'_> {
    /// Whether a listing of this part may have the key.
    pub fn admits(self, key: &str) -> bool {
        !matches!(self, Part::After(start) if key <= start)
    }

    /// This part of a complete listing, for a store that gains nothing by skipping keys.
    pub fn of(self, mut listed: Vec<ObjectMeta>) -> Vec<ObjectMeta> {
        listed.retain(|object| self.admits(&object.key));
        listed
    }
}

/// Which space a write may take. Only a directory knows how much is left, and keeps a reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// The free space without the reserve.
    Ordinary,
    /// The reserve too, because the write allows deleting more than it adds.
    Reserve,
}

/// A backing store. Keys are `/`-separated, each part of `[A-Za-z0-9._-]`, none beginning with a dot; no key is also a
/// directory of another (`a` and `a/b` never exist together). Other keys are [`StoreError::Refused`].
///
/// Promises: when a method returns `Ok`, its effect is durable; a reader sees an object whole or not at all; of several
/// concurrent `put_new` of one key exactly one returns `Created`; `list` is complete and sorted by key. A method that
/// returns an error may still have taken effect, but never partly; calling it again is always allowed. `conformance`
/// tests every backend for this.
///
/// No method has a default, so that a wrapper which forgets to pass one on does not compile.
#[async_trait]
pub trait Objects: Send + Sync + 'static {
    /// Writes an object that must not exist yet.
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError>;
    /// Like [`Objects::put_new`] for a large object that is not about to be read. A directory writes it past the page cache, and
    /// without a copy if it begins at a multiple of [`crate::aligned::ALIGNMENT`].
    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError>;
    /// Writes an object, replacing an existing one: readers see either the old or the new bytes, whole.
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError>;
    /// Reads a whole object.
    async fn get(&self, key: &str) -> Result<Bytes, StoreError>;
    /// Reads part of an object. A range that does not lie within it is [`StoreError::Damaged`]: callers know the length
    /// from a listing or an index, so a shorter object was truncated.
    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError>;
    /// A part of the objects whose key begins with `prefix`, sorted by key.
    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError>;
    /// Removes an object; it is no error if there is none.
    async fn delete(&self, key: &str) -> Result<(), StoreError>;
    /// The length of one object in bytes.
    async fn size(&self, key: &str) -> Result<u64, StoreError>;
    /// Tells the store a length that was listed earlier, which may save it a request when a part of that object is read.
    fn note_size(&self, object: &ObjectMeta);
    /// Makes an object durable that this process has only read. In a directory an object can be read before its writer's
    /// fsync has ended, and after it has failed; elsewhere what can be read is durable. An object that is deleted meanwhile
    /// may come back.
    async fn make_durable(&self, key: &str) -> Result<(), StoreError>;
    /// Whether the store bills every request for this key, a listing like a write, as buckets do. Callers then put more
    /// into one object, and do not list where another request answers the question.
    fn bills_requests(&self, key: &str) -> bool;
    /// How blocks in this store get their ids.
    fn naming(&self) -> BlockNaming;
}

impl dyn Objects {
    /// All objects whose key begins with `prefix`, sorted by key.
    pub async fn list(&self, prefix: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        self.list_part(prefix, Part::All).await
    }
}

/// [`Objects::size`] for a store that has no cheaper request than a listing.
pub async fn size_by_listing(objects: &dyn Objects, key: &str) -> Result<u64, StoreError> {
    check_key(key)?;
    let listed = objects.list(key).await?;
    let found = listed.into_iter().find(|object| object.key == key);
    found
        .map(|object| object.size)
        .ok_or_else(|| StoreError::NotFound(key.to_owned()))
}

/// Lists a directory of numbered objects whose oldest are deleted, without passing the markers of most of those.
///
/// It begins a little before `number`, and goes further back until it finds the `expected` count. More objects mean that
/// deletions lag, so it lists all. `key_of` gives a key before the objects with a number.
pub(crate) async fn list_recent(
    objects: &dyn Objects,
    directory: &str,
    number: u64,
    key_of: impl Fn(u64) -> String,
    expected: usize,
) -> Result<Vec<ObjectMeta>, StoreError> {
    /// Passing so many markers takes about as long as one more request.
    const FIRST_STEP: u64 = 256;

    let mut step = FIRST_STEP;
    while step < number && objects.bills_requests(directory) {
        let listed = objects
            .list_part(directory, Part::After(&key_of(number - step)))
            .await?;
        step = match listed.len().cmp(&expected) {
            Ordering::Less => step.saturating_mul(16),
            Ordering::Equal => return Ok(listed),
            Ordering::Greater => break,
        };
    }
    objects.list(directory).await
}

/// Takes the outcome of a step that only removes what no longer counts. Its failure must not stop the work that it follows,
/// since a key without the right to delete would then stop the backup.
pub fn log_failed_cleanup<T>(what: &str, outcome: Result<T, StoreError>) {
    if let Err(error) = unless_immutable(outcome) {
        tracing::warn!(%error, "{what} cannot be removed from the store now");
    }
}

/// Takes the outcome of a deletion that may wait until the store allows it. The health of the store shows the rejection.
pub fn unless_immutable<T>(outcome: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match outcome {
        Err(error @ StoreError::Immutable { .. }) => {
            tracing::debug!(%error, "a deletion has to wait");
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}

/// Like [`Objects::put`], and it also succeeds if the store forbids replacing an object that has these bytes already.
pub async fn put_unless_same(objects: &dyn Objects, key: &str, bytes: Bytes) -> Result<(), StoreError> {
    match objects.put(key, bytes.clone()).await {
        Err(StoreError::Immutable { .. }) if objects.get(key).await? == bytes => Ok(()),
        put => put,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_could_climb_out_of_a_directory_are_refused() {
        let long = "x".repeat(KEY_PART_MAX_BYTES + 1);
        for wrong in [
            "", "/", "a/", "/a", "a//b", ".", "..", "a/../b", "a/.b", "a b", "ü", "a\\b", &long,
        ] {
            assert!(check_key(wrong).is_err(), "{wrong:?}");
        }
        for right in ["a", "a/b", "rs/shop/rs0/blocks/0-1.pack", "a..b"] {
            assert!(check_key(right).is_ok(), "{right:?}");
        }
        for right in ["", "a", "a/", "a/b"] {
            assert!(check_prefix(right).is_ok(), "{right:?}");
        }
        for wrong in ["/", "a//", "../", ".x"] {
            assert!(check_prefix(wrong).is_err(), "{wrong:?}");
        }
    }
}
