//! A model of the object locks of S3: a fixed list of versions, a default retention, and the date of each lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use headwater_store::backend::bucket::S3Bucket;
use jiff::Timestamp;
use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use parking_lot::Mutex;

/// With [`PAGE`] and [`LATENCY`], an extension takes ten steps and several seconds, so a fault can interrupt it.
const VERSIONS: usize = 100;
const PAGE: usize = 10;
const LATENCY: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
struct Locks {
    added_days: u32,
    until: BTreeMap<usize, Timestamp>,
}

/// The bucket. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct LockedBucket(Arc<Mutex<Locks>>);

impl LockedBucket {
    /// The production client, connected to this model.
    pub fn client(&self) -> object_store::Result<S3Bucket> {
        let builder = AmazonS3Builder::new()
            .with_bucket_name("locked")
            .with_endpoint("https://s3.invalid")
            .with_access_key_id("daemon")
            .with_secret_access_key("secret");
        Ok(S3Bucket {
            store: builder.with_http_connector(self.clone()).build()?,
            http: HttpClient::new(self.clone()),
            prefix: String::new(),
            shown: "s3://locked".to_owned(),
        })
    }

    /// The days of the default retention.
    pub fn days(&self) -> u32 {
        1 + self.0.lock().added_days
    }

    /// Adds a day to the default retention, which makes an extension due.
    pub fn add_a_day(&self) {
        self.0.lock().added_days += 1;
    }

    /// When the first lock ends; `None` while a version has none.
    pub fn first_expiry(&self) -> Option<Timestamp> {
        let locks = self.0.lock();
        (0..VERSIONS).map(|n| locks.until.get(&n).copied()).min()?
    }

    /// Whether an extension has reached some versions and not all.
    pub fn is_partly_extended(&self) -> bool {
        self.first_expiry() != self.0.lock().until.values().max().copied()
    }

    /// The body of the response; `None` for a request that the model lacks.
    fn answer(&self, request: &HttpRequest) -> Option<String> {
        let pairs = request.uri().query()?.split('&');
        let query: BTreeMap<_, _> = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
        let number = |name: &str| query.get(name)?.parse::<usize>().ok();
        if query.contains_key("object-lock") {
            return Some(format!(
                "<ObjectLockConfiguration><Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>{}</Days>\
                 </DefaultRetention></Rule></ObjectLockConfiguration>",
                self.days()
            ));
        }
        if query.contains_key("versions") {
            return Some(page(number("key-marker").map_or(0, |last| last + 1)));
        }
        let body = str::from_utf8(request.body().as_bytes()?).ok()?;
        let (date, _) = body.split_once("<RetainUntilDate>")?.1.split_once('<')?;
        self.0.lock().until.insert(number("versionId")?, date.parse().ok()?);
        Some(String::new())
    }
}

fn page(first: usize) -> String {
    let version = |n: usize| {
        format!(
            "<Version><Key>{n:03}</Key><VersionId>{n}</VersionId><Size>1</Size>\
             <LastModified>2023-01-01T00:00:00Z</LastModified></Version>"
        )
    };
    format!(
        "<ListVersionsResult>{}<IsTruncated>{}</IsTruncated><NextKeyMarker>{:03}</NextKeyMarker></ListVersionsResult>",
        (first..first + PAGE).map(version).collect::<String>(),
        first + PAGE < VERSIONS,
        first + PAGE - 1
    )
}

#[async_trait]
impl HttpService for LockedBucket {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        tokio::time::sleep(LATENCY).await;
        let body = self.answer(&request);
        let body = body.unwrap_or_else(|| panic!("the model lacks the request {}", request.uri()));
        Ok(HttpResponse::new(body.into()))
    }
}

impl HttpConnector for LockedBucket {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
