//! The pipe from the writer of an archive to its reader. The archive is complete only if the writer says so: if the
//! writer panics or is dropped, the stream ends with an error, and never looks complete.

use bytes::Bytes;
use headwater_host::stall::excused;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use tokio::sync::mpsc;

enum ArchiveChunk {
    Bytes(Bytes),
    Failed(RequestError),
    End,
    Last(Bytes, Result<(), RequestErrorKind>),
}

/// The writer's end of the pipe.
pub struct ArchiveWriter(mpsc::Sender<ArchiveChunk>);

/// The reader's end of the pipe.
pub struct ArchiveStream {
    pieces: mpsc::Receiver<ArchiveChunk>,
    outcome: Option<Result<(), RequestErrorKind>>,
}

/// The reader has closed the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReaderClosed;

/// Makes a pipe that holds up to `pieces` pieces before the writer must wait for the reader.
pub fn pipe(pieces: usize) -> (ArchiveWriter, ArchiveStream) {
    let (sender, receiver) = mpsc::channel(pieces.max(1));
    let stream = ArchiveStream {
        pieces: receiver,
        outcome: None,
    };
    (ArchiveWriter(sender), stream)
}

impl ArchiveWriter {
    /// Sends a piece; waits while the pipe is full.
    pub async fn write(&self, piece: Bytes) -> Result<(), ReaderClosed> {
        excused(self.0.send(ArchiveChunk::Bytes(piece)))
            .await
            .map_err(|_| ReaderClosed)
    }

    /// Ends the stream with an error: the archive cannot be completed.
    pub async fn fail(self, error: RequestError) {
        // If the reader is gone, the reason is of no use.
        let _ = self.0.send(ArchiveChunk::Failed(error)).await;
    }

    /// Marks the archive as complete.
    pub async fn finish(self) -> Result<(), ReaderClosed> {
        self.0.send(ArchiveChunk::End).await.map_err(|_| ReaderClosed)
    }

    /// Ends the stream with a piece that itself tells the reader the outcome of the work.
    pub async fn finish_with(self, piece: Bytes, outcome: Result<(), RequestErrorKind>) -> Result<(), ReaderClosed> {
        self.0
            .send(ArchiveChunk::Last(piece, outcome))
            .await
            .map_err(|_| ReaderClosed)
    }
}

impl ArchiveStream {
    /// How the writer's work has ended; `None` while more may come.
    pub fn outcome(&self) -> Option<Result<(), RequestErrorKind>> {
        self.outcome
    }

    /// The next piece; `None` only after the writer has finished. After an `Err` nothing more comes.
    pub async fn next(&mut self) -> Option<Result<Bytes, RequestError>> {
        if self.outcome.is_some() {
            return None;
        }

        match self.pieces.recv().await {
            Some(ArchiveChunk::Bytes(piece)) => Some(Ok(piece)),
            Some(ArchiveChunk::Last(piece, outcome)) => {
                self.outcome = Some(outcome);
                Some(Ok(piece))
            }
            Some(ArchiveChunk::End) => {
                self.outcome = Some(Ok(()));
                None
            }
            Some(ArchiveChunk::Failed(error)) => {
                self.outcome = Some(Err(error.kind));
                Some(Err(error))
            }
            None => {
                self.outcome = Some(Err(RequestErrorKind::Internal));
                let message = "the archive was interrupted before its end: start the restore again";
                Some(Err(RequestError::new(RequestErrorKind::Internal, message)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(mut stream: ArchiveStream) -> (usize, Option<RequestErrorKind>) {
        let mut pieces = 0;
        while let Some(piece) = stream.next().await {
            match piece {
                Ok(_) => pieces += 1,
                Err(why) => {
                    assert!(stream.next().await.is_none());
                    return (pieces, Some(why.kind));
                }
            }
        }
        (pieces, None)
    }

    #[tokio::test]
    async fn a_stream_is_whole_only_when_its_maker_said_so() {
        let (writer, stream) = pipe(4);
        writer.write(Bytes::from_static(b"a")).await.unwrap();
        writer.finish().await.unwrap();
        assert_eq!(read(stream).await, (1, None));

        let (writer, stream) = pipe(4);
        writer.write(Bytes::from_static(b"a")).await.unwrap();
        writer
            .fail(RequestError::new(RequestErrorKind::StoreFull, "injected"))
            .await;
        assert_eq!(read(stream).await, (1, Some(RequestErrorKind::StoreFull)));
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a task that panics, in a test")]
    async fn a_maker_that_vanishes_leaves_an_error() {
        let (writer, stream) = pipe(4);
        writer.write(Bytes::from_static(b"a")).await.unwrap();
        drop(writer);
        assert_eq!(read(stream).await, (1, Some(RequestErrorKind::Internal)));

        let (writer, stream) = pipe(1);
        let maker = tokio::spawn(async move {
            writer.write(Bytes::from_static(b"a")).await.unwrap();
            panic!("injected");
        });
        assert_eq!(read(stream).await, (1, Some(RequestErrorKind::Internal)));
        assert!(maker.await.is_err());
    }

    #[tokio::test]
    async fn a_writer_learns_that_its_reader_is_gone() {
        let (writer, stream) = pipe(1);
        drop(stream);
        assert_eq!(writer.write(Bytes::new()).await, Err(ReaderClosed));
    }
}
