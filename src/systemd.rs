//! Notifies systemd of readiness, status and liveness, by the protocol of `sd_notify(3)`. Without `NOTIFY_SOCKET` nothing
//! is sent.

use std::convert::Infallible;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use headwater_host::Host;

/// How often the status is sent, so that `systemctl status` is up to date for a person.
const STATUS_EVERY: Duration = Duration::from_secs(2);

/// Reports the service as ready, and as alive until `stop` resolves. `stop` is polled first, so that its signal handlers
/// exist before systemd may send a signal.
pub async fn ready_until(stop: impl Future<Output = ()>, status: impl Fn() -> String) {
    tokio::select! {
        biased;
        () = stop => notify("STOPPING=1\nSTATUS=stopping"),
        never = keep_alive(status) => match never {},
    }
}

async fn keep_alive(status: impl Fn() -> String) -> Infallible {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return std::future::pending().await;
    }
    let timeout = std::env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok());
    let timeout = timeout.filter(|micros| *micros > 0).map(Duration::from_micros);
    let pause = timeout.map_or(STATUS_EVERY, |timeout| STATUS_EVERY.min(timeout / 2));
    let host = Host::real();
    loop {
        // Readiness is repeated, since a message is dropped while systemd's queue is full.
        notify(&format!("READY=1\nWATCHDOG=1\nSTATUS={}", status().replace('\n', " ")));
        tokio::time::sleep(pause).await;
        // The watchdog shall also end a process whose worker threads are all stuck.
        if let Ok(host) = &host {
            let _ = host.spawn(async {}).await;
        }
    }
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
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(message.as_bytes(), &address).map(drop)
}
