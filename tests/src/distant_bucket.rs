//! MinIO behind a link with latency, which counts its requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;

use crate::latent_link::{LatentLink, Line};
use crate::{S3, s3};

/// The round trip to a bucket in another region, or the time to the first byte of one in the same.
pub const LATENCY: Duration = Duration::from_millis(30);

/// Requests by their method; a listing counts as `LIST`.
pub type Requests = BTreeMap<String, u64>;

/// The server and its link. Dropping it removes both.
pub struct DistantBucket {
    requests: Arc<Mutex<Requests>>,
    link: LatentLink,
    _server: S3,
}

impl DistantBucket {
    /// Starts a new server behind such a line.
    pub async fn start(line: impl Into<Line>) -> Result<DistantBucket> {
        let server = S3::start().await?;
        let requests = Arc::<Mutex<Requests>>::default();
        let counted = requests.clone();
        let count = move |request: &[u8]| *counted.lock().entry(kind(request)).or_default() += 1;
        Ok(DistantBucket {
            link: LatentLink::start(server.port(), line, Arc::new(count)).await?,
            requests,
            _server: server,
        })
    }

    /// The URI of a store in the bucket.
    pub fn uri(&self) -> String {
        s3::uri(self.link.port, "store")
    }

    /// The requests since the last call.
    pub fn take_requests(&self) -> Requests {
        std::mem::take(&mut self.requests.lock())
    }
}

fn kind(request: &[u8]) -> String {
    let mut words = request.split(|byte| *byte == b' ').map(String::from_utf8_lossy);
    match (words.next(), words.next()) {
        (_, Some(target)) if target.contains("list-type=") => "LIST".to_owned(),
        (_, Some(target)) if target.ends_with("?delete") => "DELETE".to_owned(),
        (method, _) => method.unwrap_or_default().into_owned(),
    }
}
