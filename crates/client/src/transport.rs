//! Calls other daemons over HTTP. Messages are sealed with the cluster's key: see `protocol::internal`.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_cluster::{Addresses, Network};
use headwater_host::real::{Authorities, Watched};
use headwater_host::{Host, Transport, TransportError};
use headwater_protocol::internal::{self, ClusterKey, Envelope};
use parking_lot::Mutex;
use reqwest::StatusCode;

use crate::ca_certificates;
use crate::failure::innermost;

const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// The longest that any call waits, whatever deadline its caller set.
const CALL_DEADLINE: Duration = Duration::from_secs(120);
/// The end of the messages about a node that has another cluster key.
const KEY_REJECTED: &str = "rejects this node's cluster key: start all daemons with the same --cluster-key";

/// A client for requests to other daemons. Clones share their state.
#[derive(Clone)]
pub struct HttpTransport(Arc<Inner>);

struct Inner {
    http: Watched<reqwest::Client>,
    scheme: &'static str,
    host: Host,
    key: ClusterKey,
    /// The cluster and the number of this node; unknown until it has joined.
    identity: OnceLock<(String, u64)>,
    addresses: Addresses,
    /// Nodes that rejected the cluster's key at the last call, so that the log says it once for each.
    rejecting: Mutex<BTreeSet<String>>,
}

impl HttpTransport {
    /// Creates a client that knows no addresses yet.
    ///
    /// With `tls` it calls every node by `https`, and trusts these authorities.
    pub fn new(host: Host, key: ClusterKey, tls: Option<&Authorities>) -> reqwest::Result<Self> {
        headwater_host::real::use_aws_lc();
        let secured = tls.is_some();
        let http = tls.unwrap_or(&Watched::fixed(None)).map(move |pem| {
            ca_certificates::with_ca(reqwest::Client::builder(), secured, pem.as_deref())?
                .connect_timeout(CONNECT_DEADLINE)
                .timeout(CALL_DEADLINE)
                .no_proxy()
                .redirect(reqwest::redirect::Policy::none())
                .tcp_nodelay(true)
                .build()
        })?;

        Ok(HttpTransport(Arc::new(Inner {
            http,
            scheme: if tls.is_some() { "https" } else { "http" },
            host,
            key,
            identity: OnceLock::new(),
            addresses: Addresses::default(),
            rejecting: Mutex::default(),
        })))
    }
}

impl Network for HttpTransport {
    fn set_identity(&self, cluster: &str, node: u64) {
        let _ = self.0.identity.set((cluster.to_owned(), node));
    }

    fn addresses(&self) -> &Addresses {
        &self.0.addresses
    }
}

impl Inner {
    async fn call(&self, peer: u64, kind: u8, body: Vec<u8>) -> Result<Vec<u8>, TransportError> {
        let address = self.addresses.of(peer).ok_or(TransportError::UnknownPeer(peer))?;
        let failed = |reason: String| TransportError::Unreachable { peer, reason };
        let mut nonce = [0; 16];
        self.host.entropy.fill(&mut nonce);
        let envelope = Envelope::new(self.identity.get(), peer, kind, nonce);

        // A heartbeat must not wait for a disk, so it takes the client with the CA certificates that were read last.
        let mut request = self
            .http
            .recent()
            .post(format!("{}://{address}{}", self.scheme, internal::PATH));
        for (name, value) in self.key.headers(&envelope, &body) {
            request = request.header(name, value);
        }

        let response = request.body(body).send().await;
        let response = response.map_err(|error| {
            if is_refused(&error) {
                TransportError::Refused(peer)
            } else {
                failed(innermost(&error))
            }
        })?;

        let status = response.status();
        let seal = response
            .headers()
            .get(internal::SEAL)
            .and_then(|seal| seal.to_str().ok());
        let seal = seal.map(str::to_owned);
        let answer = response.bytes().await.map_err(|error| failed(innermost(&error)))?;

        match seal {
            Some(seal) if status.is_success() && self.key.is_answer(&nonce, &answer, &seal) => {
                self.rejecting.lock().remove(&address);
                Ok(answer.into())
            }
            _ if status == StatusCode::UNAUTHORIZED => {
                if self.rejecting.lock().insert(address.clone()) {
                    tracing::error!("the node at {address} {KEY_REJECTED}");
                }
                Err(failed(format!("at {address} it {KEY_REJECTED}")))
            }
            _ => Err(failed(format!(
                "at {address} it answers with status {status}: {}",
                error_message(&answer)
            ))),
        }
    }
}

/// Whether a refused connection is among the causes of an error.
fn is_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    let kind = error.downcast_ref().map(std::io::Error::kind);
    kind == Some(std::io::ErrorKind::ConnectionRefused) || error.source().is_some_and(is_refused)
}

/// The message of an error, for the log only: it is not sealed, so it may be forged.
fn error_message(answer: &[u8]) -> String {
    let error: Option<headwater_protocol::error::RequestError> = serde_json::from_slice(answer).ok();
    error.map_or_else(
        || "no Headwater daemon of this cluster".to_owned(),
        |error| error.message,
    )
}

impl Transport for HttpTransport {
    fn call(&self, peer: u64, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let inner = self.0.clone();
        async move {
            let host = inner.host.clone();
            // The call runs on the process's own runtime. A connection must not depend on an actor's thread, which may be
            // busy.
            let task = host.spawn(async move { inner.call(peer, kind, body).await });
            task.await.unwrap_or_else(|ended| {
                Err(TransportError::Unreachable {
                    peer,
                    reason: ended.to_string(),
                })
            })
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_node_with_another_key_is_named_with_the_cure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let transport = HttpTransport::new(Host::real().unwrap(), ClusterKey::new("ours"), None).unwrap();
        transport.addresses().know([(2, address.clone())]);
        let refuse = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let read = stream.read(&mut [0; 4096]).await.unwrap();
            assert!(read > 0);
            let answer = b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            stream.write_all(answer).await.unwrap();
        };
        let (answer, ()) = tokio::join!(transport.call(2, 1, b"hello".to_vec()), refuse);
        let error = answer.unwrap_err().to_string();
        assert!(error.contains(&address) && error.contains("--cluster-key"), "{error}");
        assert_eq!(*transport.0.rejecting.lock(), BTreeSet::from([address]));
    }

    #[tokio::test]
    async fn a_closed_port_is_distinguished_from_a_broken_connection() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let transport = HttpTransport::new(Host::real().unwrap(), ClusterKey::new("ours"), None).unwrap();
        transport
            .addresses()
            .know([(2, socket.local_addr().unwrap().to_string())]);
        assert_eq!(transport.call(2, 1, Vec::new()).await, Err(TransportError::Refused(2)));
        let listener = socket.listen(1).unwrap();
        let close = async { drop(listener.accept().await) };
        let (answer, ()) = tokio::join!(transport.call(2, 1, Vec::new()), close);
        assert!(matches!(answer, Err(TransportError::Unreachable { .. })), "{answer:?}");
    }
}
