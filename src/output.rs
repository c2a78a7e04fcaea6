//! Output of commands: tables for people, JSON for scripts. Results go to standard output, everything else to standard error.

pub mod advice;
mod layout;
pub mod terminal;
pub mod times;

use std::io::{ErrorKind, Write};

use headwater_host::errln;
pub use headwater_model::readable::{bytes, seconds};
use serde::Serialize;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
pub use layout::{aligned, fit_to_width};

/// The format of results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable tables.
    #[default]
    Table,
    /// One JSON document.
    Json,
    /// Comma-separated values; for `query` only.
    Csv,
}

impl Format {
    /// Prints a result in this form, and completes the commands that its text advises.
    pub fn print<T: Serialize>(self, result: &T, text: impl FnOnce(&T) -> String) -> Outcome {
        self.print_with_user_text(result, |result| advice::completed(&text(result)))
    }

    /// Prints a result with comments or documents, which may look like advice. The caller completes its own advice.
    pub fn print_with_user_text<T: Serialize>(self, result: &T, text: impl FnOnce(&T) -> String) -> Outcome {
        match self {
            Format::Table | Format::Csv => print(&zoned(text(result).trim_end())),
            Format::Json => {
                let json = serde_json::to_string_pretty(result);
                print(&json.map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?)
            }
        }
    }

    /// Prints a failure to standard error in this form. Its advice is complete already.
    pub fn print_failure(self, error: &CommandError) {
        match self {
            Format::Table | Format::Csv => errln!("{}", zoned(&error.to_string())),
            Format::Json => errln!("{}", error.json()),
        }
    }
}

/// Prints to standard output. A reader that has closed the pipe, such as `head`, is no error.
pub fn print(text: &str) -> Outcome {
    let mut out = std::io::stdout().lock();
    is_pipe_closed(writeln!(out, "{text}").and_then(|()| out.flush())).map(drop)
}

/// Whether a write to standard output found that its reader has gone. Any other error is a failure.
pub fn is_pipe_closed(written: std::io::Result<()>) -> Outcome<bool> {
    match written {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(CommandError::new(
            Exit::Failed,
            format!("cannot write to standard output: {error}"),
        )),
        written => Ok(written.is_err()),
    }
}

/// Prints a plan or a warning to standard error, with complete advice and with its times in the command's zone.
pub fn remark(text: &str) {
    errln!("{}", zoned(&advice::completed(text)));
}

/// A text with its times in the command's zone.
pub fn zoned(text: &str) -> String {
    times::in_zone(text, &terminal::zone())
}

/// Formats rows under a header, to fit the terminal; without rows, returns `none`.
pub fn table(header: &[&str], rows: Vec<Vec<String>>, none: &str) -> String {
    table_with_minor(header, &[], rows, none)
}

/// Like [`table`], with columns that a narrow terminal can do without.
pub fn table_with_minor(header: &[&str], minor: &[&str], rows: Vec<Vec<String>>, none: &str) -> String {
    if rows.is_empty() {
        return none.to_owned();
    }

    let mut lines: Vec<Vec<String>> = vec![header.iter().map(|name| name.to_uppercase()).collect()];
    // The zone changes the width of a time, so it comes before the layout.
    lines.extend(
        rows.iter()
            .map(|row| Vec::from_iter(row.iter().map(|cell| zoned(cell)))),
    );
    fit_to_width(lines, minor, terminal::width())
}

/// Breaks a text into lines of at most `width` columns, between words.
pub fn wrapped(text: &str, width: usize) -> Vec<String> {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let options = textwrap::Options::new(width).break_words(false);
    let lines = textwrap::wrap(&words, options.word_splitter(textwrap::WordSplitter::NoHyphenation));
    lines
        .into_iter()
        .filter(|line| !line.is_empty())
        .map(String::from)
        .collect()
}

/// Formats names and values, one pair a line.
pub fn pairs(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    pairs
        .iter()
        .map(|(name, value)| format!("{name:width$}  {value}\n"))
        .collect()
}

/// A number of things, in the singular where it is one: `1 snapshot`, `2 snapshots`.
pub fn counted(count: usize, thing: &str) -> String {
    match count {
        1 => format!("1 {thing}"),
        count => format!("{count} {thing}s"),
    }
}

/// The line that comes before a result which may lack confirmed writes; empty if it has them all.
pub fn warning(behind: Option<&headwater_protocol::admin::Behind>) -> String {
    behind.map_or_else(String::new, |behind| format!("warning: {behind}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_wrapped_between_words() {
        assert_eq!(wrapped("one two three", 7), ["one two", "three"]);
        assert_eq!(wrapped("interminable word", 5), ["interminable", "word"]);
        assert!(wrapped("", 5).is_empty());
    }

    #[test]
    fn a_single_thing_is_written_in_the_singular() {
        assert_eq!(
            [0, 1, 2].map(|count| counted(count, "fault")),
            ["0 faults", "1 fault", "2 faults"]
        );
    }

    #[test]
    fn a_table_stands_in_columns_and_says_so_when_it_is_empty() {
        let rows = vec![vec!["shop".into(), "active".into()], vec!["wörter".into(), "x".into()]];
        assert_eq!(
            table(&["name", "state"], rows, ""),
            "NAME    STATE\nshop    active\nwörter  x"
        );
        let wide = vec![vec!["注文".into(), "x".into()]];
        assert_eq!(table(&["name", "state"], wide, ""), "NAME  STATE\n注文  x");
        assert_eq!(table(&["name"], vec![], "nothing here"), "nothing here");
    }
}
