//! Notifies systemd of readiness, status and liveness, by the protocol of `sd_notify(3)`. Without `NOTIFY_SOCKET` nothing
//! is sent. The crate `sd-notify` is not used: it lacks abstract sockets, and blocks while the queue is full.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{self as unix, UnixDatagram};
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::select_ok;
use headwater_client::failure::innermost;
use headwater_host::Host;

/// How often the status is sent, so that `systemctl status` is up to date for a person.
const STATUS_EVERY: Duration = Duration::from_secs(2);
/// How long the daemon's own `/livez` may take. The unit's watchdog waits for many such attempts.
const LIVE_WITHIN: Duration = Duration::from_secs(10);

/// Reports the service as ready, and as alive until `stop` resolves; with `livez`, only while one of those says so. `stop`
/// is polled first, so that its signal handlers exist before systemd may send a signal.
pub async fn ready_until(stop: impl Future<Output = ()>, livez: &[String], status: impl Fn() -> String) {
    tokio::select! {
        biased;
        () = stop => notify("STOPPING=1\nSTATUS=stopping"),
        never = keep_alive(livez, status) => never,
    }
}

/// The addresses of `/livez` of the service that listens here, of which one must answer. `[::]` serves IPv4 too, even on a
/// machine without `::1`.
pub fn livez_urls(listen: SocketAddr, is_secured: bool) -> Vec<String> {
    let addresses: Vec<IpAddr> = match listen.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => vec![Ipv4Addr::LOCALHOST.into()],
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => vec![Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()],
        own => vec![own],
    };
    let scheme = if is_secured { "https" } else { "http" };
    let url = |ip| format!("{scheme}://{}/livez", SocketAddr::new(ip, listen.port()));
    addresses.into_iter().map(url).collect()
}

async fn keep_alive(livez: &[String], status: impl Fn() -> String) -> ! {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        std::future::pending::<!>().await;
    }

    let timeout = std::env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok());
    let timeout = timeout.filter(|micros| *micros > 0).map(Duration::from_micros);
    let pause = timeout.map_or(STATUS_EVERY, |timeout| STATUS_EVERY.min(timeout / 2));

    loop {
        let (watchdog, status) = match check_live(livez).await {
            Ok(()) => ("WATCHDOG=1\n", status()),
            Err(reason) => ("", format!("not live: {reason}")),
        };
        // Readiness is repeated, since a message is dropped while systemd's queue is full.
        notify(&format!("READY=1\n{watchdog}STATUS={}", status.replace('\n', " ")));
        tokio::time::sleep(pause).await;
    }
}

async fn check_live(livez: &[String]) -> Result<(), String> {
    if livez.is_empty() {
        // An agent has no port. It is stuck if its worker threads are.
        let host = Host::real().map_err(|error| error.to_string())?;
        return host.spawn(async {}).await.map_err(|error| error.to_string());
    }
    select_ok(livez.iter().map(|url| Box::pin(ask(url)))).await.map(drop)
}

/// Asks through a new connection to the daemon's own port, so that a service that accepts none is not live either.
async fn ask(url: &str) -> Result<(), String> {
    // The certificate names the daemon's public address, and this request neither sends nor trusts anything.
    let client = reqwest::Client::builder()
        .tls_danger_accept_invalid_certs(true)
        .tls_certs_only([]);
    let request = async {
        client
            .no_proxy()
            .timeout(LIVE_WITHIN)
            .build()?
            .get(url)
            .send()
            .await?
            .error_for_status()
    };
    request.await.map(drop).map_err(|error| innermost(&error))
}

fn notify(message: &str) {
    if let Err(error) = send(message) {
        tracing::debug!(%error, "systemd could not be notified");
    }
}

fn send(message: &str) -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => unix::SocketAddr::from_abstract_name(name)?,
        None => unix::SocketAddr::from_pathname(&name)?,
    };

    // The socket is kept, so that a process which can open no more files still reports that.
    static SOCKET: OnceLock<UnixDatagram> = OnceLock::new();
    let socket = match SOCKET.get() {
        Some(socket) => socket,
        None => UnixDatagram::unbound().map(|socket| SOCKET.get_or_init(|| socket))?,
    };
    socket.set_nonblocking(true)?;
    socket.send_to_addr(message.as_bytes(), &address).map(drop)
}
