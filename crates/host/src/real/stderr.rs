//! The one writer of standard error. A message that cannot be written is lost, and costs nothing else.

use std::io::{self, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A write that takes longer is blocked. A daemon may pause for so long without losing an election.
const WRITTEN_WITHIN: Duration = Duration::from_millis(200);
/// How many messages wait for a blocked output: about a megabyte, or hours of an ordinary log.
const WAITING_MAX: usize = 4096;

static RELAY: OnceLock<Relay> = OnceLock::new();

/// Like `eprintln!`, which panics if standard error cannot be written.
#[macro_export]
macro_rules! errln {
    ($($argument:tt)+) => {
        $crate::real::stderr::write(::std::format!($($argument)+) + "\n")
    };
}

/// Writes a message, or loses it.
pub fn write(text: String) {
    match RELAY.get() {
        Some(relay) => relay.write(text),
        None => _ = io::stderr().write_all(text.as_bytes()),
    }
}

/// From now on, nothing waits long for a reader that has stopped reading. This suits a service; a command must wait for its
/// pager.
pub fn never_block() -> io::Result<()> {
    let relay = Relay::start(io::stderr())?;
    RELAY.get_or_init(|| relay);
    Ok(())
}

/// Whether [`never_block`] was called.
pub fn never_blocks() -> bool {
    RELAY.get().is_some()
}

/// Whether messages are waiting for a reader that has stopped.
pub fn is_blocked() -> bool {
    RELAY
        .get()
        .is_some_and(|relay| relay.is_blocked.load(Ordering::Relaxed))
}

/// [`write()`] for a library that draws on the terminal.
#[derive(Debug)]
pub struct Canvas;

impl Write for Canvas {
    fn write(&mut self, drawn: &[u8]) -> io::Result<usize> {
        write(String::from_utf8_lossy(drawn).into_owned());
        Ok(drawn.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsRawFd for Canvas {
    fn as_raw_fd(&self) -> RawFd {
        io::stderr().as_raw_fd()
    }
}

/// Writes on a thread of its own. Callers wait for it while the output works, so that the last words of a process are not lost.
struct Relay {
    queue: SyncSender<Message>,
    /// Set by a caller that gave up, and cleared when the queue is empty.
    is_blocked: Arc<AtomicBool>,
}

struct Message {
    text: String,
    written: mpsc::Sender<()>,
}

impl Relay {
    fn start(mut output: impl Write + Send + 'static) -> io::Result<Relay> {
        let (queue, waiting) = mpsc::sync_channel::<Message>(WAITING_MAX);
        let is_blocked = Arc::new(AtomicBool::new(false));
        let relay = Relay {
            queue,
            is_blocked: is_blocked.clone(),
        };

        std::thread::Builder::new().name("stderr".to_owned()).spawn(move || {
            while let Ok(first) = waiting.recv() {
                for message in std::iter::once(first).chain(waiting.try_iter()) {
                    let _ = output.write_all(message.text.as_bytes());
                    let _ = message.written.send(());
                }
                is_blocked.store(false, Ordering::Relaxed);
            }
        })?;
        Ok(relay)
    }

    fn write(&self, text: String) {
        let (written, confirmation) = mpsc::channel();
        if self.queue.try_send(Message { text, written }).is_err() || self.is_blocked.load(Ordering::Relaxed) {
            return;
        }

        if confirmation.recv_timeout(WRITTEN_WITHIN).is_err() {
            self.is_blocked.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_pauses_costs_only_the_messages_beyond_the_queue() {
        let (reader, writer) = io::pipe().unwrap();
        let relay = Relay::start(writer).unwrap();
        for number in 0..2 * WAITING_MAX {
            relay.write(format!("{number:01000}\n"));
        }
        drop(relay);

        let read = io::read_to_string(reader).unwrap();
        let numbers: Vec<usize> = read.lines().map(|line| line.parse().unwrap()).collect();
        assert_eq!(numbers[..WAITING_MAX], Vec::from_iter(0..WAITING_MAX));
        assert!(numbers.len() < 2 * WAITING_MAX);
    }
}
