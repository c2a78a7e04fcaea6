//! Accepts clients until they have been silent for too long.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use headwater_host::Host;
use headwater_host::real::TlsAcceptor;
use headwater_model::limits;
use headwater_protocol::past::DefinitionsRequest;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::cursors::Cursors;
use crate::remote::Remote;
use crate::server::{CompleteAdvice, Server};
use crate::{Account, Catalog, Daemon, connection};

/// How often idle cursors are closed, and how long the listener waits after an error such as too many open files.
const TICK: Duration = Duration::from_secs(1);

/// What a server shows, and on which terms.
pub struct Settings {
    /// The name of the deployment, for messages.
    pub name: String,
    /// Where documents are read.
    pub daemon: Box<dyn Daemon>,
    /// The request that opened the point in time.
    pub opened: DefinitionsRequest,
    /// The answer to it.
    pub catalog: Catalog,
    /// The login that clients need, if any.
    pub account: Option<Account>,
    /// The certificate, if clients must use TLS.
    pub tls: Option<TlsAcceptor>,
    /// The server ends after this time without a command. The heartbeats of drivers do not count.
    pub idle_timeout: Duration,
    /// Only the caller knows the command line that advised commands must repeat.
    pub complete_advice: CompleteAdvice,
}

/// Serves clients, and returns after the idle timeout.
pub async fn serve(host: Host, listener: TcpListener, settings: Settings) {
    let (running, mut running_commands) = watch::channel(0);
    let time = bson::DateTime::from_millis(i64::from(settings.catalog.at.t) * 1000);
    let server = Arc::new(Server {
        title: format!(
            "the backup of {} at {}",
            settings.name,
            time.try_to_rfc3339_string().unwrap_or_default()
        ),
        remote: Arc::new(Remote::new(host, settings.daemon, settings.opened, settings.catalog)),
        cursors: Cursors::default(),
        account: settings.account,
        tls: settings.tls,
        complete_advice: settings.complete_advice,
        started: Instant::now(),
        running,
    });

    let until_idle = async {
        loop {
            let is_unchanged = timeout(settings.idle_timeout, running_commands.changed())
                .await
                .is_err();
            if is_unchanged && *running_commands.borrow() == 0 {
                break;
            }
        }
    };
    tokio::select! {
        () = until_idle => {}
        () = accept(&server, listener) => {}
    }
}

async fn accept(server: &Arc<Server>, listener: TcpListener) {
    let permits = Arc::new(Semaphore::new(limits::OPEN_CONNECTIONS_MAX));
    let mut clients = FuturesUnordered::new();
    loop {
        match (
            timeout(TICK, listener.accept()).await,
            permits.clone().try_acquire_owned(),
        ) {
            (Ok(Ok((stream, peer))), Ok(permit)) => {
                let shared_server = server.clone();
                let client = server.remote.host.spawn(async move {
                    // A broken connection concerns only its client.
                    _ = connection::serve(&shared_server, stream, peer).await;
                    drop(permit);
                });
                clients.push(client);
            }
            (Ok(Err(_)), _) => sleep(TICK).await,
            // No client came, or there are too many: dropping its stream closes the connection.
            _ => {}
        }

        // Removes the tasks of clients that have left.
        while let Some(Some(_)) = clients.next().now_or_never() {}
        server.cursors.expire();
    }
}
