//! Accepts connections. If TLS is configured, a client without TLS gets an answer that says to use `https://`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use actix_http::error::DispatchError;
use headwater_host::real::TlsAcceptor;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The TLS handshake must be complete by then.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);
/// The first byte of every TLS connection: the type of a handshake record (RFC 8446, 5.1).
const HANDSHAKE: u8 = 22;

/// A connection, secured or plain.
pub(crate) trait Connection: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Connection for T {}

/// An accepted connection, and the address of the client.
pub(crate) type AcceptedConnection = (Box<dyn Connection>, Option<SocketAddr>);

/// Accepts a connection, or closes it.
pub(crate) async fn accept(
    mut stream: TcpStream,
    tls: Option<TlsAcceptor>,
) -> Result<AcceptedConnection, DispatchError> {
    // Send each answer at once, without waiting until the client has acknowledged the previous one.
    let _ = stream.set_nodelay(true);
    let from = stream.peer_addr().ok();
    let Some(tls) = tls else {
        return Ok((Box::new(stream), from));
    };

    let secured = async {
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first != [HANDSHAKE] {
            reject(&mut stream).await?;
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the client does not use TLS",
            ));
        }
        tls.accept(stream).await
    };

    match timeout(HANDSHAKE_DEADLINE, secured).await {
        Ok(Ok(secured)) => Ok((Box::new(secured), from)),
        Ok(Err(error)) => {
            tracing::debug!(?from, %error, "a connection was not secured");
            Err(DispatchError::Io(error))
        }
        Err(_) => Err(DispatchError::SlowRequestTimeout),
    }
}

async fn reject(stream: &mut TcpStream) -> io::Result<()> {
    let message = "this service requires TLS: write https:// instead of http://";
    let body = serde_json::to_string(&RequestError::new(RequestErrorKind::Invalid, message))?;
    let head = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\nconnection: close";
    let answer = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());

    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;

    // Read what the client still sends: closing a connection with unread bytes resets it, and the client would lose the answer.
    let mut rest = tokio::io::sink();
    let mut bounded = tokio::io::AsyncReadExt::take(stream, 1 << 16);
    tokio::io::copy(&mut bounded, &mut rest).await.map(drop)
}
