//! Keeps the most recent lines of the log in memory, since a daemon cannot read them back from journald or Kubernetes.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};

use headwater_host::real::stderr;
use parking_lot::Mutex;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

/// Lines of its log that a daemon keeps for support bundles: days of normal work, or the last minutes of trouble.
const SUPPORT_LOG_LINES: usize = 2000;
/// The longest of those lines, so that all of them take less than 4 MiB.
const SUPPORT_LOG_LINE_MAX_BYTES: usize = 2000;

static RECENT: Mutex<Recent> = Mutex::new(Recent::EMPTY);

/// Numbered lines, by the statement that logged them. When it is full, the statement with the most lines loses its oldest, so a
/// flood of one message displaces no other.
struct Recent {
    logged: usize,
    lines: BTreeMap<&'static str, VecDeque<(usize, String)>>,
}

impl Recent {
    const EMPTY: Recent = Recent {
        logged: 0,
        lines: BTreeMap::new(),
    };

    fn keep(&mut self, statement: &'static str, line: String) {
        self.logged += 1;
        self.lines.entry(statement).or_default().push_back((self.logged, line));
        if self.logged > SUPPORT_LOG_LINES
            && let Some(longest) = self.lines.values_mut().max_by_key(|lines| lines.len())
        {
            longest.pop_front();
        }
    }

    fn in_order(&self) -> BTreeMap<usize, String> {
        self.lines.values().flatten().cloned().collect()
    }
}

/// Hexadecimal digits of the secret in an API key, a cluster key and a master key.
const KEY_DIGITS: usize = 64;

/// Writes to standard error without secrets, and keeps a copy. The log writes each event with one call.
#[derive(Default)]
pub struct Tee(&'static str);

impl MakeWriter<'_> for Tee {
    type Writer = Tee;

    fn make_writer(&self) -> Tee {
        Tee::default()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Tee {
        Tee(event.name())
    }
}

impl Write for Tee {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = headwater_model::redact::text(&String::from_utf8_lossy(event));
        RECENT.lock().keep(self.0, shortened(text.trim_end()));
        stderr::write(text);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The kept lines without secrets, the oldest first.
pub fn lines() -> Vec<String> {
    let recent = RECENT.lock().in_order();
    recent.values().map(|line| redacted(line)).collect()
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
        if run.len() - end.len() >= KEY_DIGITS {
            format!("***{end}")
        } else {
            run.to_owned()
        }
    });
    runs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_one_message_displaces_no_other() {
        let mut recent = Recent::EMPTY;
        recent.keep("rare", "the store failed".to_owned());
        (0..2 * SUPPORT_LOG_LINES).for_each(|n| recent.keep("denied", n.to_string()));
        let lines = Vec::from_iter(recent.in_order().into_values());
        assert_eq!(lines.len(), SUPPORT_LOG_LINES);
        assert_eq!(
            lines[..2],
            ["the store failed".to_owned(), (SUPPORT_LOG_LINES + 1).to_string()]
        );
    }
}
