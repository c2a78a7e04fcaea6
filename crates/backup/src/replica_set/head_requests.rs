//! Requests to the actor that owns the head: for an image, a read, or a repair.

use async_trait::async_trait;
use headwater_cluster::ImageRef;
use headwater_head::{Head, Repair};
use headwater_model::Ts;
use tokio::sync::{OwnedRwLockReadGuard, oneshot};

/// An image that was just written: durable, but not yet named by the control state.
#[derive(Debug)]
pub struct WrittenImage {
    /// The reference to publish in the control state.
    pub image: ImageRef,
    /// Bytes of blocks that were stored since the last snapshot, up to the size of its data.
    pub stored_bytes: u64,
    /// Keeps the groom from deleting the image as unreferenced. Hold it until the image is published, or will not be.
    pub groom_guard: OwnedRwLockReadGuard<()>,
}

/// A request for an image.
pub struct ImageRequest {
    /// The image must include everything up to this position; it may include more.
    pub at_least: Ts,
    /// Whether the image becomes a snapshot, from which stored bytes are counted anew. Otherwise it is for a groom.
    pub is_snapshot: bool,
    /// Where the image is sent.
    pub answer: oneshot::Sender<WrittenImage>,
}

/// A read for when the head has reached a position. It must be quick, since no oplog is applied meanwhile.
pub struct ReadRequest {
    /// The position; see [`Head::has_all_until`].
    pub at_least: Ts,
    /// Reads, and sends the result to the task that wants it.
    pub read: Box<dyn FnOnce(&mut Head) + Send>,
}

/// The request to let a repair take effect.
pub struct RepairRequest {
    /// The corrections.
    pub repair: Repair,
    /// What the corrections are.
    pub kind: RepairKind,
    /// Gets the position of the repair once it is published.
    pub answer: oneshot::Sender<Ts>,
}

/// The mailbox of the actor that owns the head. A call waits until that actor runs and has room, so it needs a deadline. A
/// request is dropped without an answer if the head is opened again.
#[async_trait]
pub trait HeadOwner: Send + Sync {
    /// Delivers a request for an image.
    async fn write_image(&self, request: ImageRequest);
    /// Delivers a read.
    async fn read(&self, request: ReadRequest);
    /// Delivers a repair.
    async fn repair(&self, request: RepairRequest);
}

/// Requests an image, and waits for it. `None`: the owner of the head failed before it could answer.
pub async fn image_from(head: &dyn HeadOwner, at_least: Ts, is_snapshot: bool) -> Option<WrittenImage> {
    let (answer, written) = oneshot::channel();
    head.write_image(ImageRequest {
        at_least,
        is_snapshot,
        answer,
    })
    .await;
    written.await.ok()
}

/// What a repair does, which decides how it is published.
pub enum RepairKind {
    /// The source differed from its oplog, for example in this way.
    Difference(String),
    /// It brings back what the head has lost.
    Healing,
    /// It completes collections that have entered the backup.
    Copy,
}
