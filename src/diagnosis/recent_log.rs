//! Keeps the most recent lines of the log in memory, since a daemon cannot read them back from journald or Kubernetes.

use std::collections::VecDeque;
use std::io::{self, Write};

use headwater_model::limits::{SUPPORT_LOG_LINE_MAX_BYTES, SUPPORT_LOG_LINES};
use parking_lot::Mutex;

static RECENT: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// Hexadecimal digits of the secret in an API key, a cluster key and a master key.
const KEY_DIGITS: usize = 64;

/// Writes to standard error without secrets, and keeps a copy. The log writes each event with one call.
pub struct Tee;

impl Write for Tee {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = headwater_model::redact::text(&String::from_utf8_lossy(event));
        let line = shortened(text.trim_end());
        {
            let mut recent = RECENT.lock();
            if recent.len() == SUPPORT_LOG_LINES {
                recent.pop_front();
            }
            recent.push_back(line);
        }
        io::stderr().write_all(text.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// The kept lines without secrets, the oldest first.
pub fn lines() -> Vec<String> {
    let recent = RECENT.lock().clone();
    recent.iter().map(|line| redacted(line)).collect()
}

/// Truncates a long line at a space: half of a secret would not be recognised as one.
fn shortened(line: &str) -> String {
    if line.len() <= SUPPORT_LOG_LINE_MAX_BYTES {
        return line.to_owned();
    }
    let space = line.as_bytes()[..SUPPORT_LOG_LINE_MAX_BYTES]
        .iter()
        .rposition(|byte| *byte == b' ');
    format!("{} …", &line[..space.unwrap_or(0)])
}

/// A line without anything that looks like a key, and with only the scheme and hosts of each URL. The path goes too,
/// because it is the secret of a webhook.
pub fn redacted(line: &str) -> String {
    let without_login = |token: &str| match token.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{}/***", headwater_model::redact::hosts(token)),
        None => token.to_owned(),
    };
    let line = line.split(' ').map(without_login).collect::<Vec<_>>().join(" ");
    let runs = line.split_inclusive(|c: char| !c.is_ascii_hexdigit()).map(|run| {
        let end = run.trim_start_matches(|c: char| c.is_ascii_hexdigit());
        match run.len() - end.len() >= KEY_DIGITS {
            true => format!("***{end}"),
            false => run.to_owned(),
        }
    });
    runs.collect()
}
