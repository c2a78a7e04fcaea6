//! A proxy that shuts single processes out, as a wrong firewall rule does to one machine. All processes of a test have the same
//! address, so it finds the caller of each connection in `/proc`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;

use anyhow::{Context, Result};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::process::Process;

/// The proxy. Dropping it closes all connections.
#[derive(Debug)]
pub struct Firewall {
    address: SocketAddr,
    /// The ids of the processes that are shut out.
    blocked: watch::Sender<BTreeSet<u32>>,
    listening: JoinHandle<()>,
}

impl Firewall {
    /// Starts a proxy to `port` on this machine, which lets every process pass.
    #[expect(
        clippy::disallowed_methods,
        reason = "a proxy of the test environment runs beside the test"
    )]
    pub async fn before(port: u16) -> Result<Firewall> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let (blocked, rules) = watch::channel(BTreeSet::new());

        let listening = tokio::spawn(async move {
            let mut passing = JoinSet::new();
            while let Ok((caller, _)) = listener.accept().await {
                // When one side closes the connection, so does the other. That is no error.
                let forwarding = forward(caller, port, rules.clone());
                passing.spawn(async move { drop(forwarding.await) });
                while passing.try_join_next().is_some() {}
            }
        });
        Ok(Firewall {
            address,
            blocked,
            listening,
        })
    }

    /// The port that it listens on.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The connection string of a MongoDB behind it.
    pub fn uri(&self) -> String {
        format!("mongodb://{}/?directConnection=true", self.address)
    }

    /// Closes the present and all later connections of a process.
    pub fn block(&self, process: &Process) {
        self.blocked.send_modify(|blocked| _ = blocked.insert(process.id()));
    }

    /// Lets every process pass again.
    pub fn open(&self) {
        self.blocked.send_modify(BTreeSet::clear);
    }
}

impl Drop for Firewall {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

async fn forward(mut from: TcpStream, port: u16, mut blocked: watch::Receiver<BTreeSet<u32>>) -> Result<()> {
    // The lookup reads all connections of the machine, so it waits until a process is blocked.
    let ports = (from.peer_addr()?.port(), from.local_addr()?.port());
    let socket = LazyLock::new(move || socket_of(ports.0, ports.1));
    let is_caller = |process: &u32| socket.as_ref().is_ok_and(|socket| has_socket(*process, socket));
    let shut_out = blocked.wait_for(|blocked| blocked.iter().any(is_caller));

    let passing = async {
        let mut to = TcpStream::connect(("127.0.0.1", port)).await?;
        from.set_nodelay(true)?;
        to.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut from, &mut to).await
    };
    tokio::select! {
        biased;
        _ = shut_out => Ok(()),
        ended = passing => Ok(ended.map(drop)?),
    }
}

/// The caller's end of a connection between two ports, as the links in `/proc/PID/fd` name it.
fn socket_of(from: u16, to: u16) -> Result<String> {
    let (from, to) = (format!(":{from:04X}"), format!(":{to:04X}"));
    let table = std::fs::read_to_string("/proc/net/tcp")?;

    let mut rows = table.lines().map(|row| Vec::from_iter(row.split_whitespace()));
    let inode = rows.find_map(|row| match row[..] {
        [_, local, remote, _, _, _, _, _, _, inode, ..] if local.ends_with(&from) && remote.ends_with(&to) => {
            Some(inode)
        }
        _ => None,
    });
    Ok(format!("socket:[{}]", inode.context("the caller has gone")?))
}

fn has_socket(process: u32, socket: &str) -> bool {
    let files = std::fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten();
    let mut links = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    links.any(|link| link.as_os_str() == socket)
}
