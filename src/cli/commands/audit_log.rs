//! `headwater access log`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::{Feature, Ts};
use headwater_protocol::access::{AuditPage, AuditView};
use headwater_protocol::admin::At;
use headwater_protocol::needs::Needs;
use jiff::Timestamp;
use jiff::civil::Date;

use crate::cli::support::from_store::{FromStore, Wanted};
use crate::output::{self, Format, table};
use crate::{at, restore_point};

/// The options of the command.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater access log
  headwater access log --since 2027-01-01 --output json
  headwater access log --store s3://backups/prod\n")]
pub struct AuditLog {
    /// Read and verify the whole log in the store from this time on, such as 2027-01-01 or -30d [default: only recent entries]
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    since: Option<Timestamp>,
    /// Leave out the entries from this time on
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true, requires = "since")]
    until: Option<Timestamp>,
    #[command(flatten)]
    from: FromStore,
}

/// A date means its beginning.
fn time(text: &str) -> Result<Timestamp, String> {
    let now = restore_point::now();
    let is_date = !text.contains(':');
    if is_date && let Ok(date) = text.trim().parse::<Date>() {
        let midnight = date.to_zoned_datetime(now.time_zone().clone());
        return midnight.map(|time| time.timestamp()).map_err(|error| error.to_string());
    }

    let ms = match at::parse(text, &now)? {
        At::WallClock(ms) => ms,
        At::Position(position) => i64::from(Ts::from(position).seconds()) * 1000,
        At::Latest | At::Snapshot(_) => {
            return Err("write a date such as 2027-01-01, or a time ago such as -30d".to_owned());
        }
    };
    Timestamp::from_millisecond(ms).map_err(|error| error.to_string())
}

impl AuditLog {
    /// The store that the command must read by itself, if any.
    pub fn store(&self) -> Option<Wanted> {
        self.from.wanted(None)
    }

    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        if self.since.is_none() && self.store().is_none() {
            let entries: Vec<AuditView> = client.get("/api/v1/access/log").await?;
            if format == Format::Table {
                output::remark("these are the recent entries; --since reads the whole log from the store");
            }
            return format.print_with_user_text(&entries, |entries| text(entries));
        }

        if self.store().is_none() {
            client
                .require(&Needs::default().when(true, "--since", Feature::StoredAudit))
                .await?;
        }
        let (mut entries, faults) = read_all(client, self.since.unwrap_or(Timestamp::UNIX_EPOCH)).await?;
        if let Some(until) = self.until {
            entries.retain(|entry| !entry.at.parse().is_ok_and(|at: Timestamp| at >= until));
        }

        format.print_with_user_text(&entries, |entries| text(entries))?;
        if faults.is_empty() {
            return Ok(());
        }

        let message = format!("the audit log is not intact: {}", Vec::from_iter(faults).join("; "));
        let help = "read a second copy with --store, or an earlier version of the bucket; then find out who can write to the store";
        Err(CommandError::new(Exit::Damaged, message).help(help))
    }
}

/// The entries of all pages, newest first, and the faults.
async fn read_all(client: &Client, since: Timestamp) -> Outcome<(Vec<AuditView>, BTreeSet<String>)> {
    let mut entries = Vec::new();
    let mut faults = BTreeSet::new();
    let mut after = String::new();
    loop {
        let path = format!("/api/v1/access/stored-log?since={since}{after}");
        let page: AuditPage = client.get_patiently(&path).await?;
        entries.extend(page.entries);
        faults.extend(page.faults);
        match page.next {
            Some(next) => after = format!("&after={next}"),
            None => return Ok((newest_first(entries), faults)),
        }
    }
}

/// Keeps the last version of each entry, which has its outcome.
fn newest_first(versions: Vec<AuditView>) -> Vec<AuditView> {
    let by_id = BTreeMap::from_iter(versions.into_iter().map(|entry| (entry.id.clone(), entry)));
    let mut entries = Vec::from_iter(by_id.into_values());
    entries.sort_by(|a, b| (&b.at, b.number).cmp(&(&a.at, a.number)));
    entries
}

fn text(entries: &[AuditView]) -> String {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let row = |entry: &AuditView| {
        let outcome = match (&entry.outcome, &entry.unreadable) {
            (Some(outcome), _) => outcome.clone(),
            (None, Some(reason)) => format!("encrypted: {reason}"),
            (None, None) => "not known".to_owned(),
        };
        vec![
            entry.at.clone(),
            or_dash(entry.caller.clone()),
            or_dash(entry.peer.clone().unwrap_or_default()),
            entry.what.clone(),
            or_dash(entry.deployment.as_ref().map(ToString::to_string).unwrap_or_default()),
            or_dash(entry.details.to_string()),
            outcome,
        ]
    };
    table(
        &["at", "who", "from", "what", "deployment", "details", "outcome"],
        entries.iter().map(row).collect(),
        "The audit log has no entry.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_takes_dates_times_and_spans_but_no_snapshot() {
        assert_eq!(
            time("2026-01-31T10:00:00Z").unwrap().to_string(),
            "2026-01-31T10:00:00Z"
        );
        let midnight = time("2026-01-31")
            .unwrap()
            .to_zoned_datetime(restore_point::now().time_zone().clone());
        assert_eq!(midnight.datetime().to_string(), "2026-01-31T00:00:00");
        assert!(time("-400d").unwrap() < time("-30d").unwrap());
        assert!(time("latest").is_err());
    }
}
