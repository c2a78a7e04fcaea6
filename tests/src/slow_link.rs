//! A slow proxy before a server, so that a transfer takes about the same time on fast and slow machines.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// Bytes that pass at once on a connection.
const CHUNK_BYTES: usize = 16 << 10;
/// The time for each chunk, however small.
const CHUNK_TAKES: Duration = Duration::from_millis(4);

/// The proxy. Dropping it closes all connections.
#[derive(Debug)]
pub struct SlowLink {
    address: SocketAddr,
    listening: JoinHandle<()>,
}

impl SlowLink {
    /// Starts a proxy to `port` on this machine. It passes at most 4 MB/s to the server on each connection, and answers at
    /// once.
    pub async fn to(port: u16) -> Result<SlowLink> {
        SlowLink::at("127.0.0.1:0", port).await
    }

    /// Like [`SlowLink::to`], listening on this address.
    #[expect(
        clippy::disallowed_methods,
        reason = "a proxy of the test environment runs beside the test"
    )]
    pub async fn at(address: &str, port: u16) -> Result<SlowLink> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let listening = tokio::spawn(async move {
            // When this task is dropped, so are all connections.
            let mut passing = tokio::task::JoinSet::new();
            while let Ok((caller, _)) = listener.accept().await {
                // When one side closes the connection, so does the other. That is no error.
                passing.spawn(async move { drop(forward(caller, port).await) });
                while passing.try_join_next().is_some() {}
            }
        });
        Ok(SlowLink { address, listening })
    }

    /// Where it listens, as `HOST:PORT`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// The connection string of the server behind the proxy.
    pub fn uri(&self) -> String {
        format!("mongodb://{}/?directConnection=true", self.address)
    }
}

impl Drop for SlowLink {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

async fn forward(from: TcpStream, port: u16) -> Result<()> {
    let to = TcpStream::connect(("127.0.0.1", port)).await?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let ((mut questions, mut back), (mut answers, mut there)) = (from.into_split(), to.into_split());
    let slowly = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let length = questions.read(&mut chunk).await?;
            if length == 0 {
                return anyhow::Ok(());
            }
            tokio::time::sleep(CHUNK_TAKES).await;
            there.write_all(&chunk[..length]).await?;
        }
    };
    tokio::select! {
        ended = slowly => ended,
        ended = tokio::io::copy(&mut answers, &mut back) => Ok(ended.map(drop)?),
    }
}
