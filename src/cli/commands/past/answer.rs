//! Receives the lines of an answer about the past. An answer without its last line is a failure.

use std::collections::VecDeque;

use headwater_client::client::{Client, next_piece};
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_protocol::admin::Position;
use headwater_protocol::needs::Request;
use headwater_protocol::past::PastLine;
use indicatif::ProgressBar;
use serde::Serialize;

use super::printable;
use crate::cli::support::deployment_name::Named;
use crate::cli::support::progress::LINE_EVERY;
use crate::output::{self, Format, bytes};
use crate::restore_point;

/// What an answer says beside its results.
#[derive(Debug, Default, Serialize)]
pub struct Facts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    pub remarks: Vec<String>,
    pub bytes_read: u64,
}

impl Facts {
    /// Prints instants and remarks to standard error; JSON has them in its result.
    pub fn report(&self, format: Format) {
        if format == Format::Json {
            return;
        }

        for (name, position) in [("at", self.at), ("from", self.from), ("to", self.to)] {
            if let Some(position) = position {
                output::remark(&format!("{name:4} {}", restore_point::position(position)));
            }
        }
        for remark in &self.remarks {
            output::remark(&format!("warning: {}", printable(remark)));
        }
    }

    /// Prints the remarks that the plan did not have.
    pub fn report_new_remarks(&self, plan: &Facts, format: Format) {
        let remarks = self.remarks.iter().filter(|remark| !plan.remarks.contains(remark));
        Facts {
            remarks: remarks.cloned().collect(),
            ..Facts::default()
        }
        .report(format);
    }
}

/// An answer that is arriving. Dropping it stops the work of the daemon.
pub struct Answer {
    pub facts: Facts,
    response: reqwest::Response,
    lines: VecDeque<Vec<u8>>,
    /// The start of a line whose end has not arrived.
    partial: Vec<u8>,
    /// Shown on a terminal until the first result.
    spinner: ProgressBar,
    /// The lines of progress so far, which come once a second.
    ticks: u64,
}

impl Answer {
    pub async fn ask(client: &Client, source: &Named, route: &str, request: &impl Request) -> Outcome<Answer> {
        let path = format!("/api/v1/deployments/{}/{route}", source.deployment);
        Ok(Answer {
            facts: Facts::default(),
            response: client.post_stream(&path, request).await?,
            lines: VecDeque::new(),
            partial: Vec::new(),
            spinner: ProgressBar::new_spinner(),
            ticks: 0,
        })
    }

    /// The next result, or `None` when the answer is complete. It must not be called again after that.
    pub async fn next(&mut self) -> Outcome<Option<PastLine>> {
        let result = loop {
            match self.line().await? {
                PastLine::At(at) => self.facts.at = Some(at),
                PastLine::From(from) => self.facts.from = Some(from),
                PastLine::To(to) => self.facts.to = Some(to),
                PastLine::Count(count) => self.facts.count = Some(count),
                PastLine::Remark(remark) => self.facts.remarks.push(remark),
                PastLine::Progress(read) => self.show_progress(read),
                PastLine::Error(error) => break Err(error.into()),
                PastLine::End(read) => {
                    self.facts.bytes_read = read;
                    break Ok(None);
                }
                result => break Ok(Some(result)),
            }
        };

        if !self.spinner.is_finished() {
            self.spinner.finish_and_clear();
        }
        result
    }

    /// Without a terminal, a long wait for the first result gets a line now and then.
    fn show_progress(&mut self, read: u64) {
        let message = format!("{} read", bytes(read));
        self.ticks += 1;
        if self.spinner.is_hidden() && !self.spinner.is_finished() && self.ticks.is_multiple_of(LINE_EVERY.as_secs()) {
            output::remark(&format!("searching the backup: {message}"));
        }
        self.spinner.set_message(message);
    }

    async fn line(&mut self) -> Outcome<PastLine> {
        loop {
            if let Some(line) = self.lines.pop_front() {
                return serde_json::from_slice(&line).map_err(|error| headwater_client::client::unreadable(&error));
            }

            let Some(chunk) = next_piece(&mut self.response).await? else {
                return Err(
                    CommandError::new(Exit::Unreachable, "the answer is incomplete").help("run the command again")
                );
            };
            for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
                self.partial.extend_from_slice(piece);
                if piece.ends_with(b"\n") {
                    self.lines.push_back(std::mem::take(&mut self.partial));
                }
            }
        }
    }
}
