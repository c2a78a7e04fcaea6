//! `headwater schedule`: when snapshots are taken, and how long they are kept.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::quantity::{duration_text, milliseconds};
use headwater_config::retention::parser;
use headwater_model::retention::{PERIODS, Period, Retention, RetentionChange, Tier, Unit};
use headwater_model::{DeploymentName, Feature};
use headwater_protocol::admin::SnapshotView;
use headwater_protocol::needs::Request;
use headwater_protocol::retention::{ScheduleChange, ScheduleView};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::cli::commands::snapshot;
use crate::cli::support::{complete, deployment_name, preview, weakening};
use crate::confirm;
use crate::output::{Format, counted, pairs, table};

/// Show and change when snapshots are taken and how long they are kept.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  headwater schedule show shop
  headwater schedule set shop --interval 1h --base 2d --daily 7d --weekly 4w --monthly 13mo --yearly 7y
  headwater schedule set shop --reference-time '02:00 Europe/Berlin'\n")]
pub enum Schedule {
    /// Show the schedule, the next ten snapshots, and why each existing one is kept
    #[command(before_help = "Examples:\n  headwater schedule show shop\n")]
    Show {
        /// Deployment [default: the only one]
        #[arg(add = complete::deployments())]
        name: Option<DeploymentName>,
    },
    /// Change the schedule; existing snapshots keep their expiry dates
    #[command(before_help = "Examples:
  headwater schedule set shop --interval 1h --dry-run
  headwater schedule set shop --interval 1d --reference-time '02:00 Europe/Berlin'
  headwater schedule set shop --base 5d --daily 30d --weekly 0 --monthly 0 --window 48h\n")]
    #[command(override_usage = "headwater schedule set <OPTIONS> <NAME>")]
    Set {
        /// Deployment
        #[arg(add = complete::deployments())]
        name: DeploymentName,
        #[command(flatten)]
        change: Change,
        /// Show the next snapshots and what would expire, without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation; there is no prompt without a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

/// Settings that are left out stay as they are.
#[derive(Debug, Args)]
#[group(required = true, multiple = true, args = ["interval", "reference", "zone"])]
pub struct Change {
    /// Time between snapshots, at least a minute
    #[arg(long, alias = "snapshot-interval", value_name = "DURATION", value_parser = seconds)]
    interval: Option<u64>,
    /// Time of day that snapshots are aligned to, optionally with its time zone: 02:00, '02:00 Europe/Berlin', '02:00
    /// +01:00'. A named zone follows daylight saving time
    #[arg(long = "reference-time", visible_alias = "at", alias = "reference")]
    #[arg(value_name = "HH:MM [ZONE]", value_parser = reference)]
    reference: Option<Reference>,
    /// Time zone of --reference-time: a name such as Europe/Berlin, UTC, or an offset such as +01:00
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    zone: Option<String>,
    #[command(flatten)]
    retention: RetentionFlags,
    /// Stop the balancer of a sharded cluster while a snapshot is taken
    #[arg(long, value_name = "yes|no", value_parser = yes_or_no(), ignore_case = true, group = "Change")]
    stop_balancer: Option<bool>,
}

/// A flag for each period of a retention.
#[derive(Debug)]
struct RetentionFlags(RetentionChange);

impl Args for RetentionFlags {
    fn augment_args(command: Command) -> Command {
        command.args(PERIODS.iter().map(|period| {
            let value_name = match period.unit {
                Unit::Hours => "HOURS",
                Unit::Days => "DAYS",
                Unit::Weeks => "WEEKS",
                Unit::Months => "MONTHS",
                Unit::Years => "YEARS",
            };
            Arg::new(period.name)
                .long(period.name)
                .visible_aliases((period.tier == Some(Tier::Base)).then_some("keep-all"))
                .help(period.help)
                .value_name(value_name)
                .value_parser(parser(period.unit))
                .group("Change")
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RetentionFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = RetentionFlags(RetentionChange::default());
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for period in PERIODS {
            if let Some(count) = matches.get_one(period.name) {
                self.0.set(period, Some(*count));
            }
        }
        Ok(())
    }
}

/// Accepts the other spellings of yes and no that release 0.1.0 accepted, but shows only these two.
fn yes_or_no() -> impl TypedValueParser<Value = bool> {
    const YES: [&str; 6] = ["yes", "y", "true", "t", "on", "1"];
    const NO: [&str; 6] = ["no", "n", "false", "f", "off", "0"];
    let shown = |value: &'static str| PossibleValue::new(value).hide(!matches!(value, "yes" | "no"));
    PossibleValuesParser::new(YES.into_iter().chain(NO).map(shown))
        .map(|value| YES.contains(&value.to_lowercase().as_str()))
}

fn seconds(text: &str) -> Result<u64, String> {
    milliseconds(text)
        .map(|ms| ms / 1000)
        .map_err(|error| error.to_string())
}

/// A time of day, and the time zone if one was written after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Reference {
    pub time: String,
    pub zone: Option<String>,
}

/// Gives the hour two digits, as the service wants it. Whether the time and the zone exist is checked by the service.
pub(in crate::cli) fn reference(text: &str) -> Result<Reference, String> {
    let mut parts = text.split_whitespace();
    let time = parts.next().ok_or("the time of day is missing, such as 02:00")?;
    let zone = parts.next().map(str::to_owned);
    if let Some(more) = parts.next() {
        return Err(format!(
            "{more:?} is unexpected: write a time and a time zone, such as '02:00 Europe/Berlin'"
        ));
    }

    let time = match time.find(':') {
        Some(1) => format!("0{time}"),
        _ => time.to_owned(),
    };
    Ok(Reference { time, zone })
}

impl Change {
    /// The change in the form of the API.
    fn request(self) -> Outcome<ScheduleChange> {
        let (reference, zone) = match self.reference {
            Some(Reference { time, zone }) => (Some(time), zone),
            None => (None, None),
        };
        if zone.is_some() && self.zone.is_some() {
            let error = CommandError::new(
                Exit::Usage,
                "there are two time zones: one in the reference time, and one in --zone",
            );
            return Err(error.help("specify only one"));
        }

        Ok(ScheduleChange {
            interval_seconds: self.interval,
            reference,
            zone: zone.or(self.zone),
            retention: self.retention.0,
            stop_balancer: self.stop_balancer,
        })
    }
}

impl Schedule {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let route = |name: &DeploymentName| format!("/api/v1/deployments/{name}/schedule");
        match self {
            Schedule::Show { name } => {
                let name = deployment_name::or_only(client, name).await?;
                let view: ScheduleView = client.get(&route(&name)).await?;
                format.print(&view, text)
            }
            Schedule::Set {
                name,
                change,
                dry_run: false,
                yes,
            } => {
                let request = change.request()?;
                if confirm::will_ask(yes, format) {
                    let current: ScheduleView = client.get(&route(&name)).await?;
                    let changed = request.retention.applied_to(current.retention);
                    if let Some(about) = weakening::of_retention(&name, current.retention, changed) {
                        confirm::if_interactive(&about, name.as_str(), yes, format)?;
                    }
                }
                format.print(&client.post(&route(&name), &request).await?, text)
            }
            Schedule::Set { name, change, .. } => {
                let current: ScheduleView = client.get(&route(&name)).await?;
                let changed = fetch_preview(client, &route(&name), &change.request()?).await?;
                format.print(&changed, |changed| preview_text(&current, changed))
            }
        }
    }
}

/// The schedule as a change would make it.
pub(in crate::cli) async fn fetch_preview(
    client: &Client,
    route: &str,
    change: &ScheduleChange,
) -> Outcome<ScheduleView> {
    let json = serde_json::to_string(change).map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
    let json = utf8_percent_encode(&json, NON_ALPHANUMERIC);
    let needs = change
        .needs()
        .when(true, "a preview of a schedule", Feature::SchedulePreview);
    client.get_needing(&needs, &format!("{route}?change={json}")).await
}

fn preview_text(current: &ScheduleView, changed: &ScheduleView) -> String {
    let would_expire = |view: &&SnapshotView| {
        let was_kept = current
            .snapshots
            .iter()
            .any(|known| known.id == view.id && !known.kept_because.is_empty());
        view.complete && view.kept_because.is_empty() && was_kept
    };
    let expiring: Vec<&str> = changed
        .snapshots
        .iter()
        .filter(would_expire)
        .map(|view| view.id.as_str())
        .collect();

    let mut lines = vec!["Existing snapshots keep their expiry dates.".to_owned()];
    if !expiring.is_empty() {
        lines.push(format!(
            "These are kept for the point-in-time window only, and would expire now: {}.",
            expiring.join(", ")
        ));
    }

    let old_hours = current.retention.point_in_time_window_hours;
    let new_hours = changed.retention.point_in_time_window_hours;
    if new_hours < old_hours {
        lines.push(format!(
            "The point-in-time window would shrink from {old_hours} h to {new_hours} h: before it, only the points in time of snapshots could be \
             restored."
        ));
    }
    format!("{}\n{}\n\n{}", preview::HEAD, text(changed), lines.join("\n"))
}

fn text(view: &ScheduleView) -> String {
    let periods = Vec::from_iter(PERIODS.iter().map(|period| period_row(period, view.retention)));
    let mut facts = vec![
        ("deployment", view.deployment.to_string()),
        (
            "snapshots every",
            duration_text(view.interval_seconds.saturating_mul(1000)),
        ),
        ("aligned to", format!("{} {}", view.reference, zone_text(&view.zone))),
    ];
    facts.extend(periods.iter().map(|(label, length)| (label.as_str(), length.clone())));
    facts.push((
        "stops the balancer",
        if view.stop_balancer { "yes" } else { "no" }.to_owned(),
    ));
    let facts = pairs(&facts);

    let rows = view.snapshots.iter().map(|snapshot| {
        vec![
            snapshot.id.to_string(),
            snapshot::expires(snapshot),
            snapshot::retention_reason(snapshot),
        ]
    });
    let header = ["snapshot", "expires", "kept because"];
    let kept = table(&header, rows.collect(), "There is no snapshot yet.");
    format!("{facts}\nNext snapshots:\n  {}\n\n{kept}", view.next.join("\n  "))
}

fn period_row(period: &Period, retention: Retention) -> (String, String) {
    let label = match period.tier {
        Some(Tier::Base) => "keep all for".to_owned(),
        Some(tier) => format!("keep {} for", tier.name()),
        None => "point-in-time window".to_owned(),
    };
    let length = match period.of(retention) {
        0 => "off".to_owned(),
        count => counted(count as usize, period.unit.name()),
    };
    (label, length)
}

fn zone_text(zone: &str) -> &str {
    match zone {
        "+00:00" => "UTC",
        zone => zone,
    }
}

#[cfg(test)]
mod tests {
    use headwater_config::quantity::{days, hours, months, weeks};

    use super::*;

    #[test]
    fn times_take_the_form_that_they_have_everywhere() {
        assert_eq!(
            (hours("168"), hours("7d"), days("2w"), weeks("4w")),
            (Ok(168), Ok(168), Ok(14), Ok(4))
        );
        assert_eq!(
            (months("13"), months("13mo"), months("13 mo")),
            (Ok(13), Ok(13), Ok(13))
        );
        assert_eq!(
            months("1y").unwrap_err(),
            "\"1y\" is not a number of months, such as 13 or 13mo"
        );
        assert_eq!(days("36h").unwrap_err(), "36h is not a whole number of days");
    }

    #[test]
    fn a_reference_time_may_have_its_zone_behind_it() {
        let read = |text| reference(text).map(|read| (read.time, read.zone));
        let zone = |name: &str| Some(name.to_owned());
        assert_eq!(read("4:30"), Ok(("04:30".to_owned(), None)));
        assert_eq!(
            read("14:30 Europe/Berlin"),
            Ok(("14:30".to_owned(), zone("Europe/Berlin")))
        );
        assert_eq!(read(" 2:00  -05:30 "), Ok(("02:00".to_owned(), zone("-05:30"))));
        for wrong in ["", "02:00 Europe/Berlin summer"] {
            assert!(reference(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_dry_run_names_the_snapshots_that_would_go() {
        let view = |hours: u32, because: &[&str]| -> ScheduleView {
            serde_json::from_value(serde_json::json!({
                "deployment": "shop", "interval_seconds": 3600, "reference": "00:00", "zone": "+00:00",
                "snapshot_retention_days": 2, "daily_snapshot_retention_days": 7, "weekly_snapshot_retention_weeks": 4,
                "monthly_snapshot_retention_months": 13, "point_in_time_window_hours": hours, "next": [], "snapshots": [{
                    "id": "s1", "replica_set": "shop/rs0", "incarnation": 1, "at": { "t": 5, "i": 1 }, "created": "",
                    "complete": true, "logical_bytes": 1, "stored_bytes": 1, "documents": 1, "collections": 1,
                    "reason": "schedule", "kept_because": because,
                }],
            }))
            .unwrap()
        };
        let shown = preview_text(&view(24, &["window"]), &view(1, &[]));
        assert!(
            shown.contains("would expire now: s1.") && shown.contains("from 24 h to 1 h"),
            "{shown}"
        );
        let shown = preview_text(&view(1, &["its date"]), &view(1, &["its date"]));
        assert!(!shown.contains("s1.") && !shown.contains("shrink"), "{shown}");
    }
}
