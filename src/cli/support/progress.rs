//! Progress on standard error: a bar on a terminal, a line every ten seconds otherwise.

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::Duration;

use console::Term;
use headwater_host::errln;
use headwater_host::real::stderr;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::time::Instant;

use crate::output::{self, bytes, seconds};

/// The rate is averaged over this time.
const WINDOW: Duration = Duration::from_secs(15);
/// How often a line is written where there is no terminal.
pub const LINE_EVERY: Duration = Duration::from_secs(10);
/// As often as `indicatif` draws by default.
const DRAWS_PER_SECOND: u8 = 20;

/// Bytes per second over a moving window.
#[derive(Debug, Default)]
pub struct Rate {
    samples: VecDeque<(Duration, u64)>,
}

impl Rate {
    /// Records how much was done at a time since the start.
    pub fn add(&mut self, at: Duration, done: u64) {
        self.samples.push_back((at, done));
        while self.samples.front().is_some_and(|(oldest, _)| *oldest + WINDOW < at) {
            self.samples.pop_front();
        }
    }

    /// Bytes per second; 0 while nothing is known.
    pub fn per_second(&self) -> u64 {
        let (Some((from, before)), Some((to, now))) = (self.samples.front(), self.samples.back()) else {
            return 0;
        };
        let took = to.saturating_sub(*from).as_secs_f64();
        if took < 0.2 {
            0
        } else {
            (now.saturating_sub(*before) as f64 / took) as u64
        }
    }

    /// Seconds that the rest will take; `None` while there is no rate.
    pub fn remaining(&self, total: u64) -> Option<u64> {
        let done = self.samples.back()?.1;
        let rate = self.per_second();
        (rate > 0).then(|| total.saturating_sub(done).div_ceil(rate))
    }
}

/// The progress of a command.
pub struct Progress {
    bar: Option<ProgressBar>,
    started: Instant,
    line_due: Instant,
    last_step: String,
    rate: Rate,
}

impl Progress {
    /// Starts without showing anything.
    pub fn start() -> Self {
        let bar = std::io::stderr()
            .is_terminal()
            .then(|| ProgressBar::with_draw_target(Some(0), terminal()).with_style(style()));
        let now = Instant::now();
        Progress {
            bar,
            started: now,
            line_due: now,
            last_step: String::new(),
            rate: Rate::default(),
        }
    }

    /// Shows the present step, and the bytes done of a total, which is 0 if unknown.
    pub fn show(&mut self, step: &str, done: u64, total: u64) {
        if stderr::is_blocked() {
            // Outdated progress would crowd the messages out of the queue.
            return;
        }

        let now = Instant::now();
        let total = if total == 0 { 0 } else { total.max(done) };
        self.rate.add(now - self.started, done);
        let summary = summary(done, total, &self.rate);

        if let Some(bar) = &self.bar {
            bar.set_length(total.max(1));
            bar.set_position(done.min(total));
            bar.set_message(summary.clone());
            bar.set_prefix(step.to_owned());
        } else if now >= self.line_due || self.last_step != step {
            errln!("{step}: {summary}");
            self.line_due = now + LINE_EVERY;
        }
        step.clone_into(&mut self.last_step);
    }

    /// Prints a line that stays when the bar is gone.
    pub fn say(&self, line: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| output::remark(line)),
            None => output::remark(line),
        }
    }

    /// Removes the bar.
    pub fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Where the bar is drawn. A process that runs a backup must not wait for a terminal that Ctrl-S has stopped.
fn terminal() -> ProgressDrawTarget {
    let terminal = if stderr::never_blocks() {
        Term::read_write_pair(std::io::stdin(), stderr::Canvas)
    } else {
        Term::buffered_stderr()
    };
    ProgressDrawTarget::term(terminal, DRAWS_PER_SECOND)
}

fn style() -> ProgressStyle {
    let styled = ProgressStyle::with_template("  {prefix} {bar:30.cyan/dim} {msg}");
    styled
        .unwrap_or_else(|_| ProgressStyle::default_bar())
        .progress_chars("━╸─")
}

fn summary(done: u64, total: u64, rate: &Rate) -> String {
    let mut out = if total == 0 {
        bytes(done)
    } else {
        let percent = done as f64 * 100.0 / total as f64;
        format!("{percent:.0} %  {} of about {}", bytes(done), bytes(total))
    };
    if rate.per_second() > 0 {
        out.push_str(&format!("  {}/s", bytes(rate.per_second())));
    }
    if let Some(left) = rate.remaining(total)
        && total > done
    {
        out.push_str(&format!("  about {} left", seconds(left)));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_that_of_the_last_seconds() {
        let mut rate = Rate::default();
        assert_eq!((rate.per_second(), rate.remaining(100)), (0, None));
        for second in 0..=20 {
            rate.add(Duration::from_secs(second), second * 10);
        }
        assert_eq!((rate.per_second(), rate.remaining(300)), (10, Some(10)));
        for second in 21..=60 {
            rate.add(Duration::from_secs(second), 200);
        }
        assert_eq!((rate.per_second(), rate.remaining(300)), (0, None));
    }

    #[test]
    fn progress_is_shown_with_rate_and_what_is_left() {
        let mut rate = Rate::default();
        rate.add(Duration::ZERO, 0);
        rate.add(Duration::from_secs(2), 2 << 20);
        assert_eq!(
            summary(2 << 20, 4 << 20, &rate),
            "50 %  2.0 MiB of about 4.0 MiB  1.0 MiB/s  about 2 s left"
        );
        assert_eq!(summary(2 << 20, 0, &rate), "2.0 MiB  1.0 MiB/s");
    }
}
