//! Keeps a daemon or an agent at work, whatever happens to its terminal or its log.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;

use headwater_host::errln;
use headwater_host::real::stderr;
use rustix::process::Signal;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::output::Format;

/// Hooks of logrotate and of certificate renewals send SIGHUP by habit, though files are reread without it. SIGXFSZ comes
/// when a log reaches `ulimit -f`.
const IGNORED: [Signal; 2] = [Signal::HUP, Signal::XFSZ];

/// Keeps a hangup, or a blocked or full log, from stopping the process. Must be called within the runtime.
pub fn outlive_terminal_and_log() {
    for ignored in IGNORED {
        // Tokio's handler stays after the listener is dropped.
        if let Err(error) = signal(SignalKind::from_raw(ignored.as_raw())) {
            tracing::warn!(%error, "signal {} cannot be ignored, and would end this process", ignored.as_raw());
        }
    }

    if !logs_to_file()
        && let Err(error) = stderr::never_block()
    {
        tracing::warn!(%error, "the log has no thread, so a reader that stops would stop this process");
    }
    std::panic::set_hook(Box::new(print_panic));
}

/// Prints a result on a thread of its own, since standard output may be blocked too.
pub fn print_json(result: impl Serialize + Send + 'static) {
    let print = move || {
        if let Err(error) = Format::Json.print(&result, |_| String::new()) {
            errln!("warning: {}; the backup continues", error.message);
        }
    };
    if let Err(error) = std::thread::Builder::new().name("stdout".to_owned()).spawn(print) {
        errln!("warning: cannot print the result: {error}; the backup continues");
    }
}

/// Whether standard error is a regular file. A file has no reader that could stop, so the log needs no writer thread, which
/// would cost each message two context switches.
fn logs_to_file() -> bool {
    std::fs::metadata("/dev/stderr").is_ok_and(|output| output.is_file())
}

/// Prints a panic without blocking. The default hook would wait for a blocked log, so the task that has panicked would never end
/// and be restarted.
fn print_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    errln!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));

    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        errln!("{backtrace}");
    }
}
