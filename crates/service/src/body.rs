//! Reads whole bodies, with a limit and two deadlines: a client must neither fill the memory nor occupy a connection by sending
//! slowly.
//!
//! There are three kinds of bodies:
//!
//! - [`frame`] reads backup data from an agent. It reserves memory before it reads, and then waits for a turn to be processed.
//!   Oplog and documents have separate memory, and some turns are for the oplog only ([`FrameBudget`]).
//! - [`call`] reads a call of another daemon, within the memory of [`BodyBudget`].
//! - [`json`] reads any other request. Those are small, and need no budget.
//!
//! Waiting for a budget fails only if its semaphore is closed. The client then gets `still_starting`, so that it tries again.

use std::sync::Arc;
use std::time::Duration;

use actix_web::error::PayloadError;
use actix_web::http::header;
use actix_web::{HttpRequest, web};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use headwater_host::shares::{Share, Shares};
use headwater_model::{Parallelism, limits};
use serde::de::DeserializeOwned;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::body_budget::{BodyBudget, BodyPermit};
use crate::error::ApiError;
use crate::{app_data, secrets};

/// The oplog frames of one deployment that a daemon holds in memory, and at least as much of its other frames: two of the
/// largest, or twelve usual sync slices.
const FRAMES_PER_DEPLOYMENT_BYTES: usize = 2 * limits::FRAME_MAX_BYTES;
/// All deployments together get so many such shares, so that two stalled ones leave a full share to the others.
const FRAME_SHARES: usize = 3;

/// The largest body of a caller without a key. The code of a sign-in has a few kilobytes at most.
const KEYLESS_MAX_BYTES: usize = 16 << 10;
/// The largest JSON body, without the rules of a restore.
const JSON_MAX_BYTES: usize = limits::MIB;
/// A client that sends nothing for this long is disconnected.
const PIECE_DEADLINE: Duration = Duration::from_secs(30);
/// A body that is not complete by then is refused. 64 MiB in this time are 220 KiB/s.
const WHOLE_DEADLINE: Duration = Duration::from_secs(300);
/// The same for a call of another daemon, including the wait for memory. No daemon waits longer for an answer.
const CALL_DEADLINE: Duration = Duration::from_secs(60);
/// So many turns to be processed are kept for the oplog, which must not wait behind initial syncs: its source discards old entries.
const FRAMES_FOR_OPLOG: usize = 4;

/// Limits the frames in memory; shared by all workers of a process.
pub(crate) struct FrameBudget {
    /// The turns to be processed. Every frame takes one when it has arrived, so a slow sender holds none.
    all: Arc<Semaphore>,
    /// A frame of documents takes one of these first. There are fewer of them, which leaves turns for the oplog.
    documents: Arc<Semaphore>,
    /// The bytes of oplog frames, by deployment. They are reserved before a body is read.
    oplog_bytes: Shares,
    /// The same for all other frames.
    document_bytes: Shares,
}

/// The turn of one frame to be processed.
pub(crate) struct FramePermits {
    /// `None` for a frame of oplog.
    _of_documents: Option<OwnedSemaphorePermit>,
    _of_all: OwnedSemaphorePermit,
}

/// Whether a frame that is sent to this path contains oplog. All others count as documents.
fn is_oplog_path(path: &str) -> bool {
    path.ends_with("/oplog")
}

impl FrameBudget {
    pub(crate) fn new(parallelism: Parallelism) -> FrameBudget {
        let shares = |each: usize| Shares::new(FRAME_SHARES * each, each);
        let slices = parallelism.slices_stored();
        FrameBudget {
            oplog_bytes: shares(FRAMES_PER_DEPLOYMENT_BYTES),
            document_bytes: shares(FRAMES_PER_DEPLOYMENT_BYTES.max(slices * limits::SYNC_SLICE_TARGET_BYTES)),
            all: Arc::new(Semaphore::new(slices + FRAMES_FOR_OPLOG)),
            documents: Arc::new(Semaphore::new(slices)),
        }
    }

    /// Waits until a frame for this path may be processed.
    async fn acquire(&self, path: &str) -> Result<FramePermits, AcquireError> {
        let of_documents = if is_oplog_path(path) {
            None
        } else {
            Some(self.documents.clone().acquire_owned().await?)
        };
        let of_all = self.all.clone().acquire_owned().await?;
        Ok(FramePermits {
            _of_documents: of_documents,
            _of_all: of_all,
        })
    }
}

/// A received frame with its permit: drop it once the frame is processed.
pub(crate) struct FrameBody {
    pub(crate) bytes: Bytes,
    pub(crate) _permits: (Share, FramePermits),
}

/// Reads a frame.
pub(crate) async fn frame(req: &HttpRequest, payload: web::Payload) -> Result<FrameBody, ApiError> {
    let declared = content_length(req);
    check_length(declared, limits::FRAME_MAX_BYTES)?;

    let budget = app_data::<FrameBudget>(req)?;
    let memory = if is_oplog_path(req.path()) {
        &budget.oplog_bytes
    } else {
        &budget.document_bytes
    };
    let max_bytes = declared.map_or(limits::FRAME_MAX_BYTES, |len| len as usize);
    let share = memory
        .take(req.match_info().query("deployment"), max_bytes as u32)
        .await;
    let share = share.map_err(|_| ApiError::still_starting())?;

    let bytes = read(payload, declared, max_bytes).await?;
    let permits = budget
        .acquire(req.path())
        .await
        .map_err(|_| ApiError::still_starting())?;
    Ok(FrameBody {
        bytes,
        _permits: (share, permits),
    })
}

/// A received call with its share of the memory budget, which can be released once the caller is verified.
pub(crate) struct CallBody {
    pub(crate) bytes: Bytes,
    pub(crate) permit: Option<BodyPermit>,
}

/// Reads a call of another daemon. The largest ones contain a frame, or the whole control state.
/// The size limit depends on the sender and on `kind`, the code of the type of call.
pub(crate) async fn call(
    req: &HttpRequest,
    payload: web::Payload,
    kind: u8,
    budget: &BodyBudget,
) -> Result<CallBody, ApiError> {
    let from = req.peer_addr().map(|from| from.ip());
    let declared = content_length(req);
    let limit = budget.limit(from, kind);
    check_length(declared, limit)?;

    let max_bytes = declared.map_or(limit, |len| len as usize);
    let reading = async {
        let permit = budget.reserve(from, max_bytes).await?;
        let bytes = read_pieces(payload, declared, max_bytes).await?;
        Ok(CallBody { bytes, permit })
    };
    timeout(CALL_DEADLINE, reading)
        .await
        .map_err(|_| ApiError::too_slow())?
}

/// Reads the JSON of a caller without a key, who may take neither much memory nor much time.
pub(crate) async fn keyless_json<T: DeserializeOwned>(req: &HttpRequest, payload: web::Payload) -> Result<T, ApiError> {
    let read = timeout(PIECE_DEADLINE, read(payload, content_length(req), KEYLESS_MAX_BYTES)).await;
    let bytes = read.map_err(|_| ApiError::too_slow())??;
    serde_json::from_slice(&bytes).map_err(|error| ApiError::malformed(&error))
}

/// Reads JSON. Misplaced secrets are removed from the request of an agent; any other request with them is rejected.
pub(crate) async fn json<T: DeserializeOwned>(req: &HttpRequest, payload: web::Payload) -> Result<T, ApiError> {
    let may_have_rules = req
        .match_pattern()
        .is_some_and(|route| route.ends_with("/restores") || route.ends_with("/restores/plan"));
    let for_rules = if may_have_rules { limits::RULES_MAX_BYTES } else { 0 };

    let bytes = read(payload, content_length(req), JSON_MAX_BYTES + for_rules).await?;
    if str::from_utf8(&bytes).is_ok_and(headwater_model::redact::may_have_secret)
        && let Ok(mut value) = serde_json::from_slice(&bytes)
    {
        // Agents relay what their sources say, which must never stop a backup.
        let is_from_agent = req.path().starts_with("/agent/");
        if !is_from_agent {
            let root_path = "";
            secrets::reject_in_json(&value, root_path)?;
        } else if secrets::remove_from_json(&mut value) > 0 {
            return serde_json::from_value(value).map_err(|error| ApiError::malformed(&error));
        }
    }

    serde_json::from_slice(&bytes).map_err(|error| ApiError::malformed(&error))
}

/// The length of the body according to its header.
fn content_length(req: &HttpRequest) -> Option<u64> {
    req.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn check_length(declared: Option<u64>, limit: usize) -> Result<(), ApiError> {
    if declared.is_some_and(|len| len > limit as u64) {
        Err(ApiError::too_large(limit))
    } else {
        Ok(())
    }
}

/// Reads a body of at most `limit` bytes within [`WHOLE_DEADLINE`]. `declared` is the length in its header, which may be false.
async fn read<S>(pieces: S, declared: Option<u64>, limit: usize) -> Result<Bytes, ApiError>
where
    S: Stream<Item = Result<Bytes, PayloadError>> + Unpin,
{
    check_length(declared, limit)?;
    timeout(WHOLE_DEADLINE, read_pieces(pieces, declared, limit))
        .await
        .map_err(|_| ApiError::too_slow())?
}

/// Reads a body with a deadline for each piece. The caller checks `declared`, and sets the deadline for the whole.
async fn read_pieces<S>(mut pieces: S, declared: Option<u64>, limit: usize) -> Result<Bytes, ApiError>
where
    S: Stream<Item = Result<Bytes, PayloadError>> + Unpin,
{
    let mut whole = BytesMut::with_capacity(declared.map_or(0, |len| len as usize));
    while let Some(piece) = timeout(PIECE_DEADLINE, pieces.next())
        .await
        .map_err(|_| ApiError::too_slow())?
    {
        let piece = piece.map_err(|error| ApiError::unreadable_body(&error))?;
        if whole.len() + piece.len() > limit {
            return Err(ApiError::too_large(limit));
        }
        whole.extend_from_slice(&piece);
    }
    Ok(whole.freeze())
}

#[cfg(test)]
mod tests {
    use actix_web::ResponseError;
    use futures::{FutureExt, stream};

    use super::*;

    type Piece = Result<Bytes, PayloadError>;

    fn pieces(of: &[&'static [u8]]) -> impl Stream<Item = Piece> + Unpin + use<> {
        stream::iter(of.iter().map(|p| Ok(Bytes::from_static(p))).collect::<Vec<_>>())
    }

    fn status(result: Result<Bytes, ApiError>) -> u16 {
        result.err().map_or(200, |fault| fault.status_code().as_u16())
    }

    #[test]
    fn initial_syncs_leave_places_for_the_oplog() {
        let budget = FrameBudget::new(Parallelism::default());
        let take_all = |path| std::iter::from_fn(|| budget.acquire(path).now_or_never()).collect::<Vec<_>>();
        let (slices, oplog) = (
            take_all("/agent/v1/oplog/oplog/sync/slice"),
            take_all("/agent/v1/a/b/oplog"),
        );
        assert_eq!((slices.len(), oplog.len()), (12, 4));
        drop((slices, oplog));
        assert_eq!(take_all("/agent/v1/a/b/oplog").len(), 16);
    }

    #[tokio::test]
    async fn a_body_up_to_the_limit_is_read_whole() {
        assert_eq!(read(pieces(&[b"ab", b"c"]), Some(3), 3).await.unwrap(), "abc");
        assert_eq!(read(pieces(&[]), None, 3).await.unwrap(), "");
    }

    #[tokio::test]
    async fn a_body_over_the_limit_is_refused_by_its_length_or_on_the_way() {
        assert_eq!(status(read(pieces(&[]), Some(4), 3).await), 413);
        assert_eq!(status(read(pieces(&[b"ab", b"cd"]), None, 3).await), 413);
        assert_eq!(status(read(pieces(&[b"ab", b"cd"]), Some(1), 3).await), 413);
    }

    #[tokio::test]
    async fn a_body_that_breaks_off_is_refused() {
        let truncated = stream::iter(vec![Ok(Bytes::from_static(b"a")), Err(PayloadError::Incomplete(None))]);
        assert_eq!(status(read(truncated, None, 3).await), 400);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_that_falls_silent_is_refused() {
        let silent = stream::iter(vec![Ok(Bytes::from_static(b"a"))]).chain(stream::pending());
        assert_eq!(status(read(Box::pin(silent), None, 3).await), 408);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_that_trickles_is_refused() {
        let trickle = stream::repeat(()).then(|()| async {
            tokio::time::sleep(PIECE_DEADLINE / 2).await;
            Piece::Ok(Bytes::from_static(b"a"))
        });
        assert_eq!(status(read(Box::pin(trickle), None, limits::MIB).await), 408);
    }
}
