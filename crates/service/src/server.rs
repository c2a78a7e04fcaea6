//! Listens for connections and serves them.

use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_http::HttpService;
use actix_service::{IntoServiceFactory, Service, ServiceFactoryExt, apply_fn_factory, fn_service, map_config};
use actix_web::dev::AppConfig;
use actix_web::{App, web};
use headwater_api::Api;
use headwater_host::real::TlsAcceptor;
use headwater_model::limits;
use tokio::net::TcpStream;

use crate::accept::accept;
use crate::connections::Connections;
use crate::internal::PeerEndpoint;

/// A connection that has not sent the head of a request by then is closed.
const HEAD_DEADLINE: Duration = Duration::from_secs(10);
/// How long an idle connection is kept. Agents send more often than this, so their connections stay open.
const KEEP_ALIVE: Duration = Duration::from_secs(75);
/// How long requests in progress may take when the process ends.
const DRAIN_SECONDS: u64 = 10;

/// Where and how a service listens.
pub struct Listen {
    /// The address.
    pub at: SocketAddr,
    /// A socket that is bound to it already, for a caller that lets the system choose the port.
    pub socket: Option<TcpListener>,
    /// The TLS settings; `None` for connections without TLS. With them, plain connections are refused.
    pub tls: Option<TlsAcceptor>,
}

/// Serves until `stop` resolves, then finishes the requests in progress and returns. Fails if the address is not available.
/// `peers` is for calls of other daemons.
pub async fn serve(
    api: Arc<Api>,
    peers: PeerEndpoint,
    listen: Listen,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let workers = api.access.host().parallelism().http_workers();
    let wiring = crate::wiring(api, peers);
    let Listen { at, socket, tls } = listen;
    let secured = tls.is_some();
    let builder = actix_server::Server::build()
        .workers(workers)
        .max_concurrent_connections(limits::CONNECTIONS_MAX / workers)
        .shutdown_timeout(DRAIN_SECONDS)
        .disable_signals();
    let ending = builder.graceful_shutdown_signal();
    let connections = Arc::<Connections>::default();

    // The same as actix-web's own server, except for `accept` and `connections`.
    let factory = move || {
        let tls = tls.clone();
        let ending = ending.clone();
        let connections = connections.clone();

        let app = App::new()
            .app_data(web::Data::from(connections.clone()))
            .configure(&wiring)
            .into_factory()
            .map_err(|error: actix_web::Error| error.error_response());

        let http = HttpService::build()
            .graceful_shutdown_signal(move || {
                let ending = ending.clone();
                async move { ending.notified().await }
            })
            .keep_alive(KEEP_ALIVE)
            .client_request_timeout(HEAD_DEADLINE)
            .client_disconnect_timeout(Duration::from_secs(5))
            .h1(map_config(app, |_| AppConfig::default()));

        let service = fn_service(move |stream| accept(stream, tls.clone())).and_then(http);
        apply_fn_factory(service, move |stream: TcpStream, service| {
            connections.clone().serve(stream.peer_addr().ok(), service.call(stream))
        })
    };

    let bound = match socket {
        Some(socket) => builder.listen("service", socket, factory),
        None => builder.bind("service", at, factory),
    };
    let server = bound?.run();
    tracing::info!(listen = %at, tls = secured, "service listens");

    let handle = server.handle();
    let stopping = async move {
        stop.await;
        handle.stop(true).await;
    };
    tokio::pin!(server, stopping);
    tokio::select! {
        biased;
        ended = &mut server => ended,
        () = &mut stopping => server.await,
    }
}
