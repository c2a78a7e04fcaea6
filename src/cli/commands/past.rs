//! The commands that read the past without a restore, and what they have in common.

mod answer;
pub mod changes;
mod columns;
pub mod diff;
mod incidents;
mod listing;
mod next_command;
pub mod open;
pub mod query;
pub mod rewind;
mod selection;
pub mod undo;
pub mod versions;
mod writing;

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_config::quantity;
use headwater_protocol::admin::At;
use headwater_protocol::past::ReadOptions;

use crate::at::Typed;
use crate::cli::support::deployment_name::Named;
use crate::cli::support::typed_time;

/// The limits of a request.
#[derive(Clone, Debug, Args)]
struct Limits {
    /// Fail after reading this much of the backup [default: 100GB]
    #[arg(long, value_name = "SIZE", value_parser = quantity::bytes)]
    max_read: Option<u64>,
    /// Fail after this time [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = quantity::milliseconds)]
    max_time: Option<u64>,
}

impl Limits {
    fn options(&self, source: &Named) -> ReadOptions {
        ReadOptions {
            replica_set: source.member.clone(),
            max_read_bytes: self.max_read,
            max_seconds: self.max_time.map(|ms| ms.div_ceil(1000)),
        }
    }
}

/// [`typed_time::resolve`] for an optional point in time.
pub(in crate::cli) async fn resolve_time(client: &Client, source: &Named, at: Option<Typed>) -> Outcome<Option<At>> {
    match at {
        Some(at) => typed_time::resolve(client, &source.deployment, at).await.map(Some),
        None => Ok(None),
    }
}

/// Text from the source without characters that a terminal would act on.
pub(in crate::cli) fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() {
            shown.push_str(&format!("\\u{:04x}", u32::from(c)))
        } else {
            shown.push(c)
        }
    }
    shown
}

/// Text as one argument of a command that users paste into a shell.
pub(in crate::cli) fn quoted(text: &str) -> String {
    headwater_model::shell::quoted(&printable(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_argument_and_cannot_steer_the_terminal() {
        assert_eq!(quoted("shop.orders"), "shop.orders");
        assert_eq!(quoted("shop.it's; a\n"), r"'shop.it'\''s; a\u000a'");
    }
}
