//! Daemon and agent speak systemd's protocol. `cargo xtask check-package boot` runs them under a real systemd.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use anyhow::{Result, ensure};
use headwater_tests::{Process, TestEnvironment, until};
use rlimit::Resource;

pub async fn receive(socket: &UnixDatagram, wanted: &str) -> Result<()> {
    socket.set_nonblocking(true)?;
    until(wanted, || async {
        let mut message = [0; 1024];
        let length = socket.recv(&mut message).unwrap_or(0);
        Ok(str::from_utf8(&message[..length])?
            .lines()
            .any(|line| line == wanted)
            .then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_liveness_and_the_stop_are_reported() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let headwater = env.headwater()?;
    let name = env.path().join("notify").display().to_string();
    let of_daemon = UnixDatagram::bind(&name)?;
    let mut command = headwater.command([
        "daemon",
        "--listen",
        &format!("127.0.0.1:{}", headwater.port()),
        "--dir",
    ]);
    command
        .arg(headwater.node_folder())
        .env("NOTIFY_SOCKET", &name)
        .env("WATCHDOG_USEC", "2000000");
    let daemon = Process::start("the daemon", &mut command)?;
    receive(&of_daemon, "READY=1").await?;
    headwater.json(&["status"]).await?;
    receive(&of_daemon, "STATUS=node 1; 1 of 1 nodes answer").await?;

    let of_agent = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
    let mut headwater = headwater.with_env("NOTIFY_SOCKET", &format!("@{name}"));
    headwater.start_agent().await?;
    receive(&of_agent, "READY=1").await?;
    for (process, socket) in [(headwater.agent()?, of_agent), (&mut { daemon }, of_daemon)] {
        receive(&socket, "WATCHDOG=1").await?;
        // A full queue would drop the next message.
        while socket.recv(&mut [0; 1024]).is_ok() {}
        ensure!(process.stop().await?.success());
        receive(&socket, "STOPPING=1").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watchdog_is_not_fed_while_the_service_takes_no_request() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let name = env.path().join("notify").display().to_string();
    env.expect_error("Too many open files");
    let socket = UnixDatagram::bind(&name)?;
    let mut headwater = env.headwater()?.with_env("NOTIFY_SOCKET", &name);
    headwater.start_daemon().await?;
    receive(&socket, "WATCHDOG=1").await?;
    // Once its start has written all files, the daemon may open no more, and so makes and accepts no connection.
    let store = format!("file:{}/store", headwater.node_folder().display());
    let drill = ["cluster", "recover", "--dry-run", "--store", &store];
    until("a catalog", || async { Ok(headwater.json(&drill).await.ok()) }).await?;
    while socket.recv(&mut [0; 1024]).is_ok() {}
    receive(&socket, "WATCHDOG=1").await?;
    let (daemon, (_, most)) = (headwater.daemon()?.id().try_into()?, Resource::NOFILE.get()?);
    rlimit::prlimit(daemon, Resource::NOFILE, Some((0, most)), None)?;
    let message = until("the status to say so", || async {
        let mut message = [0; 1024];
        let length = socket.recv(&mut message).unwrap_or(0);
        Ok(Some(str::from_utf8(&message[..length])?.to_owned()).filter(|text| text.contains("STATUS=not live")))
    });
    ensure!(!message.await?.contains("WATCHDOG"));
    rlimit::prlimit(daemon, Resource::NOFILE, Some((most, most)), None)?;
    receive(&socket, "WATCHDOG=1").await
}
