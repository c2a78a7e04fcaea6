//! Sends an archive so that an incomplete one is never taken for complete.
//!
//! The length is not known in advance, so the archive is sent in chunks, and only the last chunk marks it as complete. If the
//! archive fails on the way, the connection is closed without that chunk, and every HTTP client reports an error.

use actix_web::HttpResponse;
use actix_web::http::header;
use bytes::Bytes;
use futures::{Stream, stream};
use headwater_restore_jobs::pipe::ArchiveStream;

use crate::audit::{Entry, Streaming};
use crate::endpoint::{Content, Output};

/// Why the stream was interrupted. Only the log shows it; the client just sees a closed connection.
#[derive(Debug)]
struct Interrupted(String);

impl std::fmt::Display for Interrupted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "archive stream interrupted: {}", self.0)
    }
}

impl std::error::Error for Interrupted {}

/// An answer that streams an archive.
pub(crate) struct Archive(pub(crate) ArchiveStream);

impl Output for Archive {
    fn content() -> Content {
        Content::Bytes("application/octet-stream")
    }

    fn into_response(self, entry: &mut Option<Entry>) -> HttpResponse {
        streaming_response("application/octet-stream", self.0, entry.take())
    }
}

/// An answer whose body is a stream.
pub(crate) fn streaming_response(
    media_type: &'static str,
    stream: ArchiveStream,
    entry: Option<Entry>,
) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(media_type)
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .streaming(pieces(stream, entry.map(Entry::streaming)))
}

fn pieces(archive: ArchiveStream, entry: Option<Streaming>) -> impl Stream<Item = Result<Bytes, Interrupted>> {
    stream::unfold(Some((archive, entry)), |state| async {
        let (mut archive, mut entry) = state?;
        let piece = archive.next().await;

        // The audit log has the outcome before the reader has it.
        if let Some(outcome) = archive.outcome()
            && let Some(entry) = entry.take()
        {
            entry.end(outcome).await;
        }

        match piece? {
            Ok(piece) => Some((Ok(piece), Some((archive, entry)))),
            Err(error) => {
                tracing::warn!(reason = error.message, "archive stream interrupted");
                Some((Err(Interrupted(error.message)), None))
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use actix_web::{App, HttpServer, web};
    use headwater_protocol::error::{RequestError, RequestErrorKind};
    use headwater_restore_jobs::pipe::pipe;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const CLOSING_CHUNK: &[u8] = b"0\r\n\r\n";

    #[derive(Clone, Copy)]
    enum End {
        Finished,
        Failed,
        Vanished,
    }

    async fn served(end: web::Data<End>) -> HttpResponse {
        let (writer, stream) = pipe(4);
        #[expect(clippy::disallowed_methods, reason = "it ends with the answer to one request")]
        actix_web::rt::spawn(async move {
            for piece in [&b"first"[..], b"", b"second"] {
                writer.write(Bytes::from_static(piece)).await.unwrap();
            }
            // Wait until the pieces were sent, so that the failure comes in the middle of the archive.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            match **end {
                End::Finished => writer.finish().await.unwrap(),
                End::Failed => {
                    writer
                        .fail(RequestError::new(RequestErrorKind::Internal, "block damaged"))
                        .await
                }
                End::Vanished => drop(writer),
            }
        });
        Archive(stream).into_response(&mut None)
    }

    async fn received(end: End) -> Vec<u8> {
        let server = HttpServer::new(move || {
            App::new()
                .app_data(web::Data::new(end))
                .route("/", web::get().to(served))
        });
        let server = server.workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
        let address = server.addrs()[0];
        let server = server.run();
        let handle = server.handle();
        let ask = async {
            let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
            socket
                .write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
                .await
                .unwrap();
            let mut answer = Vec::new();
            // An interrupted connection may end in an error. Only what had arrived matters.
            let _ = socket.read_to_end(&mut answer).await;
            handle.stop(false).await;
            answer
        };
        futures::join!(server, ask).1
    }

    fn holds(answer: &[u8], part: &[u8]) -> bool {
        answer.windows(part.len()).any(|w| w == part)
    }

    #[actix_web::test]
    async fn a_whole_archive_ends_with_the_closing_chunk() {
        let answer = received(End::Finished).await;
        assert!(holds(&answer, b"first") && holds(&answer, b"second"));
        assert!(answer.ends_with(CLOSING_CHUNK), "{}", String::from_utf8_lossy(&answer));
    }

    #[actix_web::test]
    async fn an_archive_that_fails_midway_never_ends_with_the_closing_chunk() {
        for end in [End::Failed, End::Vanished] {
            let answer = received(end).await;
            assert!(answer.starts_with(b"HTTP/1.1 200") && holds(&answer, b"second"));
            assert!(!holds(&answer, CLOSING_CHUNK), "{}", String::from_utf8_lossy(&answer));
        }
    }
}
