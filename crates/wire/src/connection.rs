//! Reads the requests of one client, and writes the replies.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use headwater_model::limits;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::commands::{self, Peer};
use crate::error::Error;
use crate::memory::{MemoryTracker, Reservation};
use crate::message::{HEADER_BYTES, Header};
use crate::server::Server;

/// The time for a handshake or one message, and the longest silence before a login: six heartbeats of a driver.
const DEADLINE: Duration = Duration::from_secs(60);

pub async fn serve(server: &Server, stream: TcpStream, address: SocketAddr) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let peer = Peer::new(server, address);
    match &server.tls {
        Some(tls) => serve_requests(server, timeout(DEADLINE, tls.accept(stream)).await??, peer).await,
        None => serve_requests(server, stream, peer).await,
    }
}

async fn serve_requests(
    server: &Server,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut peer: Peer,
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let memory = &server.remote.memory;
    loop {
        let (max_silence, max_bytes) = if peer.may_read {
            (Duration::MAX, limits::OPEN_MESSAGE_MAX_BYTES)
        } else {
            (DEADLINE, limits::OPEN_HANDSHAKE_MAX_BYTES)
        };
        let mut header = Header([0; HEADER_BYTES]);
        timeout(max_silence, stream.read_exact(&mut header.0)).await??;

        let (mut body, _request_memory) = match reserve_body(&header, max_bytes, memory) {
            Ok((bytes, reservation)) => (vec![0; bytes], reservation),
            Err(error) => return send(&mut stream, header.reply(&error.reply())).await,
        };
        timeout(DEADLINE, stream.read_exact(&mut body)).await??;
        let request = match header.request(&body) {
            Ok(request) => request,
            Err(error) => return send(&mut stream, header.reply(&error.reply())).await,
        };

        // A client that closes its connection cancels its command. If it sends more data instead, the command goes on.
        let has_closed = async { !stream.fill_buf().await.is_ok_and(|unread| !unread.is_empty()) };
        let reply = tokio::select! {
            biased;
            reply = commands::answer(server, &mut peer, &request) => reply,
            true = has_closed => return Ok(()),
        };
        if request.wants_reply {
            let reply = reply.unwrap_or_else(|mut error| {
                // Complete advice has addresses and paths, which a client must not see before its login.
                if peer.may_read {
                    error.message = (server.complete_advice)(&error.message);
                }
                error.reply()
            });
            let message = header.reply(&reply);
            drop(reply);

            // A cursor has moved on already, so its reply is sent even if the memory is full.
            let _reply_memory = memory.reserve(message.len());
            send(&mut stream, message).await?;
        }
    }
}

/// The length of a message's body, and the reservation of its memory.
fn reserve_body(
    header: &Header,
    max_bytes: usize,
    memory: &MemoryTracker,
) -> Result<(usize, Option<Reservation>), Error> {
    let bytes = header.body_bytes(max_bytes)?;
    // A small message is not counted, so that cursors can be closed while the memory is full.
    if bytes <= limits::OPEN_HANDSHAKE_MAX_BYTES {
        return Ok((bytes, None));
    }
    Ok((bytes, Some(memory.reserve(bytes)?)))
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), message: Vec<u8>) -> io::Result<()> {
    timeout(DEADLINE, stream.write_all(&message)).await??;
    timeout(DEADLINE, stream.flush()).await?
}
