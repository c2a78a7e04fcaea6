//! What output adapts to on a terminal: its width, and the user's time zone. A pipe or a file gets every column, and UTC.

use std::io::IsTerminal;
use std::sync::OnceLock;

use jiff::tz::TimeZone;

/// The width of a terminal that reports none, such as a serial line.
const USUAL_WIDTH: usize = 80;

struct Terminal {
    width: usize,
    zone: TimeZone,
}

static TERMINAL: OnceLock<Terminal> = OnceLock::new();

/// If standard output is a terminal, fits all later output to it, and shows times in this zone.
pub fn detect(zone: TimeZone) {
    let stdout = std::io::stdout();
    if !stdout.is_terminal() {
        return;
    }

    let width = match rustix::termios::tcgetwinsize(&stdout) {
        Ok(size) if size.ws_col > 0 => usize::from(size.ws_col),
        _ => USUAL_WIDTH,
    };
    TERMINAL.get_or_init(|| Terminal { width, zone });
}

/// The number of columns; `None` without a terminal.
pub fn width() -> Option<usize> {
    TERMINAL.get().map(|terminal| terminal.width)
}

/// The zone of all times that this command prints.
pub fn zone() -> TimeZone {
    TERMINAL.get().map_or(TimeZone::UTC, |terminal| terminal.zone.clone())
}
