//! A simulated S3 on this machine that records every request: objects in memory, conditions, ranges, and listings in
//! pages. It also accepts requests as a proxy does, and answers as the metadata service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use headwater_host::Host;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The only bucket of the service.
pub const BUCKET: &str = "backups";
/// The page size of Amazon.
const PAGE: usize = 1000;
/// The size of a page that is cut off.
const CUT_PAGE: usize = 3;

/// One request.
#[derive(Clone, Debug)]
pub struct Request {
    /// `LIST` for a listing, otherwise the method.
    pub kind: String,
    /// The key that signed it.
    pub key_id: String,
    /// Whether it came in the form that is sent to a proxy.
    pub as_proxy: bool,
}

/// How the service ends a page of a listing that has more names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Paging {
    /// With a token, as Amazon does.
    #[default]
    Token,
    /// With `IsTruncated` alone, as DigitalOcean describes for Spaces.
    Cut,
    /// The same, and it ignores `start-after`.
    CutFromStart,
    /// The same, and it lists the last names first.
    CutUnordered,
}

#[derive(Default)]
struct State {
    paging: Paging,
    /// How many versions and delete markers a locked bucket would keep.
    versions: usize,
    lists_nothing: bool,
    objects: BTreeMap<String, Vec<u8>>,
    /// The names that a versioned bucket would keep as delete markers, and how many of them listings have passed.
    deleted: BTreeSet<String>,
    deleted_passed: usize,
    requests: Vec<Request>,
    /// If set, only this key is accepted.
    key_id: Option<String>,
}

/// The service, which runs as long as the test.
#[derive(Clone)]
pub struct Service {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Service {
    /// Listens on a free port of `ip`.
    pub async fn start(host: &Host, ip: &str) -> Service {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let service = Service {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
        };
        let (own, tasks) = (service.clone(), host.clone());
        host.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let own = own.clone();
                // A client that disconnects is no error of the service.
                tasks.spawn(async move { own.converse(stream).await.ok() }).detach();
            }
        })
        .detach();
        service
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its URI as a store, with more options.
    pub fn uri(&self, options: &str) -> String {
        format!(
            "s3://{BUCKET}/p?endpoint=http://{}&region=us-east-1{options}",
            self.address
        )
    }

    /// From now on refuses every other key.
    pub fn accept_only(&self, key_id: &str) {
        self.state().key_id = Some(key_id.to_owned());
    }

    pub fn versions(&self) -> usize {
        self.state().versions
    }

    /// From now on its listings lag behind all writes.
    pub fn list_nothing(&self) {
        self.state().lists_nothing = true;
    }

    pub fn page_by(&self, paging: Paging) {
        self.state().paging = paging;
    }

    /// The requests since the last call.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.state().requests)
    }

    /// The number of requests of each kind since the last call.
    pub fn take_counts(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for request in self.take_requests() {
            *counts.entry(request.kind).or_default() += 1;
        }
        counts
    }

    /// How many deleted names listings have passed since the last call.
    pub fn take_deleted_passed(&self) -> usize {
        std::mem::take(&mut self.state().deleted_passed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    async fn converse(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let mut bytes = Vec::new();
        loop {
            let head_ends = loop {
                if let Some(at) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
                    break at + 4;
                }
                if stream.read_buf(&mut bytes).await? == 0 {
                    return Ok(());
                }
            };
            let head = String::from_utf8_lossy(&bytes[..head_ends]).into_owned();
            let length = header(&head, "content-length").map_or(0, |length| length.parse().unwrap());
            while bytes.len() < head_ends + length {
                if stream.read_buf(&mut bytes).await? == 0 {
                    return Ok(());
                }
            }
            let body = bytes[head_ends..head_ends + length].to_vec();
            bytes.drain(..head_ends + length);
            let answer = self.answer(&head, body);
            stream.write_all(&answer).await?;
        }
    }

    fn answer(&self, head: &str, body: Vec<u8>) -> Vec<u8> {
        let mut parts = head.split_whitespace();
        let (method, target) = (parts.next().unwrap(), parts.next().unwrap());
        let (as_proxy, target) = match target.strip_prefix("http://") {
            Some(rest) => (true, &rest[rest.find('/').unwrap()..]),
            None => (false, target),
        };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let authorization = header(head, "authorization").unwrap_or_default();
        let key_id = authorization.split_once("Credential=").map_or("", |(_, rest)| rest);
        let key_id = key_id.split('/').next().unwrap_or_default().to_owned();
        let is_list = query.contains("list-type=2");
        let mut state = self.state();
        state.requests.push(Request {
            kind: if is_list { "LIST" } else { method }.to_owned(),
            key_id: key_id.clone(),
            as_proxy,
        });
        if path.starts_with("/latest/") {
            return whole("200 OK", method, &of_the_machine(path));
        }
        if state.key_id.as_ref().is_some_and(|only| *only != key_id) {
            return fault("403 Forbidden", method, "ExpiredToken");
        }
        let (bucket, key) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
        if bucket != BUCKET {
            let is_azure = authorization.starts_with("SharedKey");
            let code = if is_azure { "ContainerNotFound" } else { "NoSuchBucket" };
            return fault("404 Not Found", method, code);
        }
        if is_list {
            return whole("200 OK", method, listing(&mut state, query).as_bytes());
        }
        match method {
            "PUT" if header(head, "if-none-match").is_some() && state.objects.contains_key(key) => {
                fault("412 Precondition Failed", method, "PreconditionFailed")
            }
            "PUT" => {
                state.versions += 1;
                state.objects.insert(key.to_owned(), body);
                whole("200 OK", method, b"")
            }
            "DELETE" => {
                state.versions += 1;
                state.objects.remove(key);
                state.deleted.insert(key.to_owned());
                whole("204 No Content", method, b"")
            }
            _ => match state.objects.get(key) {
                Some(object) => ranged(method, header(head, "range"), object),
                None => fault("404 Not Found", method, "NoSuchKey"),
            },
        }
    }
}

fn header(head: &str, name: &str) -> Option<String> {
    let mut lines = head.lines().filter_map(|line| line.split_once(':'));
    lines
        .find(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.trim().to_owned())
}

fn response(status: &str, more: &str, length: usize, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nETag: \"e\"\r\nLast-Modified: Fri, 18 Dec 2026 12:00:00 GMT\r\n{more}\r\n"
    );
    [head.as_bytes(), body].concat()
}

fn whole(status: &str, method: &str, body: &[u8]) -> Vec<u8> {
    let shown = if method == "HEAD" { &[] } else { body };
    response(status, "", body.len(), shown)
}

fn fault(status: &str, method: &str, code: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code><Message>as the service says</Message></Error>");
    whole(status, method, body.as_bytes())
}

fn ranged(method: &str, range: Option<String>, object: &[u8]) -> Vec<u8> {
    let Some(range) = range else {
        return whole("200 OK", method, object);
    };
    let (from, to) = range.strip_prefix("bytes=").unwrap().split_once('-').unwrap();
    let (from, to): (usize, usize) = (from.parse().unwrap(), to.parse().unwrap());
    if from >= object.len() {
        return fault("416 Range Not Satisfiable", method, "InvalidRange");
    }
    let to = to.min(object.len() - 1);
    let more = format!("Content-Range: bytes {from}-{to}/{}\r\n", object.len());
    let part = &object[from..=to];
    response("206 Partial Content", &more, part.len(), part)
}

fn listing(state: &mut State, query: &str) -> String {
    let option = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(key, _)| *key == name)
            .map(|(_, value)| value.replace("%2F", "/"))
    };
    let prefix = option("prefix").unwrap_or_default();
    let after = option("continuation-token")
        .or(option("start-after").filter(|_| state.paging != Paging::CutFromStart))
        .unwrap_or_default();
    let is_asked = |key: &String| key.starts_with(&prefix) && *key > after;
    let directory_of = |key: &String| {
        let end = option("delimiter").and(key[prefix.len()..].find('/'))?;
        Some(key[..=prefix.len() + end].to_owned())
    };
    let is_listed = |key: &&String| is_asked(key) && directory_of(key).is_none();
    state.deleted_passed += state.deleted.iter().filter(is_listed).count();

    let asked = state.objects.keys().filter(|key| is_asked(key) && !state.lists_nothing);
    let mut names = Vec::from_iter(asked.map(|key| directory_of(key).unwrap_or_else(|| key.clone())));
    names.dedup();
    if state.paging == Paging::CutUnordered {
        names.reverse();
    }

    let most = if state.paging == Paging::Token { PAGE } else { CUT_PAGE };
    let is_truncated = names.len() > most;
    names.truncate(most);
    let mut next = format!("<IsTruncated>{is_truncated}</IsTruncated>");
    if is_truncated && state.paging == Paging::Token {
        next += &format!("<NextContinuationToken>{}</NextContinuationToken>", names[most - 1]);
    }

    names.sort_by_key(|name| name.ends_with('/'));
    let element = |name: &String| match state.objects.get(name).map(Vec::len) {
        Some(size) => format!(
            "<Contents><Key>{name}</Key><LastModified>2026-12-18T12:00:00.000Z</LastModified><ETag>\"e\"</ETag><Size>{size}</Size></Contents>"
        ),
        None => format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
    };
    let contents: String = names.iter().map(element).collect();
    format!("<ListBucketResult>{contents}{next}</ListBucketResult>")
}

/// The metadata service's answer to an Amazon machine: its role, and the key of that role.
fn of_the_machine(path: &str) -> Vec<u8> {
    let text = match path.rsplit('/').next() {
        Some("token") => "session",
        Some("") => "role",
        _ => {
            r#"{"AccessKeyId": "MACHINE", "SecretAccessKey": "s", "Token": "t", "Expiration": "2099-01-01T00:00:00Z", "Code": "Success"}"#
        }
    };
    text.into()
}
