//! Parses and checks the file of `apply`, so that a mistake shows before the first request.

use std::collections::BTreeMap;

use headwater_config::quantity::{days, hours, months, weeks, years};
use headwater_config::settings::on_or_off;
use headwater_config::yaml::{self, Scalar};
use headwater_model::pattern::Pattern;
use headwater_model::{DeploymentName, NamespaceFilter, redact, written};
use headwater_protocol::retention::ScheduleChange;
use serde::Deserialize;

use crate::cli::{deployment, schedule};

/// A deployment as the file describes it. It has no `Debug`, since `uri` holds the password.
pub struct Wanted {
    pub name: DeploymentName,
    pub uri: String,
    pub encrypt: Option<bool>,
    pub filter: Option<NamespaceFilter>,
    pub schedule: ScheduleChange,
}

/// Where a connection string is kept.
pub enum Origin<'a> {
    File(&'a str),
    Variable(&'a str),
}

type Fetch<'a> = &'a dyn Fn(Origin<'_>) -> Result<String, String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    deployments: BTreeMap<String, Deployment>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Deployment {
    uri: Scalar,
    uri_file: Scalar,
    uri_env: Scalar,
    encrypt: Scalar,
    schedule: Schedule,
    retention: Retention,
    filter: Option<Filter>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Filter {
    include: Vec<Scalar>,
    exclude: Vec<Scalar>,
}

impl Filter {
    fn parse(&self) -> Result<NamespaceFilter, String> {
        let pattern = |text: &str| match text.contains("://") {
            true => Err("a connection string is not a pattern".to_owned()),
            false => Pattern::new(text).map_err(|fault| fault.to_string()),
        };
        let patterns =
            |key, all: &[Scalar]| Result::from_iter(all.iter().filter_map(|one| one.get(key, pattern).transpose()));
        let filter = NamespaceFilter {
            include: patterns("include", &self.include)?,
            exclude: patterns("exclude", &self.exclude)?,
        };
        filter.check().map(|()| filter)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Schedule {
    interval: Scalar,
    reference_time: Scalar,
    zone: Scalar,
    stop_balancer: Scalar,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Retention {
    base: Scalar,
    daily: Scalar,
    weekly: Scalar,
    monthly: Scalar,
    yearly: Scalar,
    window: Scalar,
}

/// The deployments of a file, ordered by name.
pub fn parse(text: &str, fetch: Fetch<'_>) -> Result<Vec<Wanted>, String> {
    let file = yaml::read::<File>(text)?.filter(|file| !file.deployments.is_empty());
    let file = file.ok_or("the file has no deployments; name at least one under `deployments:`")?;
    let mut wanted = BTreeMap::new();
    for (name, entry) in file.deployments {
        let name = DeploymentName::new(written::value(&name)).map_err(|e| yaml::without_uris(&e.to_string()))?;
        let named = |fault| format!("deployment {name}: {fault}");
        let one = Wanted {
            name: name.clone(),
            uri: entry.uri(fetch).map_err(named)?,
            encrypt: entry.encrypt.get("encrypt", on_or_off).map_err(named)?,
            filter: entry.filter.as_ref().map(Filter::parse).transpose().map_err(named)?,
            schedule: entry.schedule(&name).map_err(named)?,
        };
        if wanted.insert(name.clone(), one).is_some() {
            return Err(format!("deployment {name} appears twice"));
        }
    }
    Ok(wanted.into_values().collect())
}

impl Deployment {
    fn uri(&self, fetch: Fetch<'_>) -> Result<String, String> {
        let inline = |uri: &str| match redact::has_secret(uri) {
            true => Err("a password does not belong in this file; use uriFile or uriEnv".to_owned()),
            false if uri.starts_with('$') || uri.contains("${") => {
                Err("variables are not expanded; use uriEnv".to_owned())
            }
            false => Ok(uri.to_owned()),
        };
        let from = |name: &str, origin: Origin<'_>| match name.contains("://") || name.starts_with('$') {
            true => Err("write only the name of the file or variable that holds the connection string".to_owned()),
            false => fetch(origin),
        };
        let given = [
            self.uri.get("uri", inline)?,
            self.uri_file.get("uriFile", |name| from(name, Origin::File(name)))?,
            self.uri_env.get("uriEnv", |name| from(name, Origin::Variable(name)))?,
        ];
        let mut given = given.into_iter().flatten();
        let (Some(uri), None) = (given.next(), given.next()) else {
            return Err("set exactly one of uri, uriFile and uriEnv".to_owned());
        };
        if headwater_mongo::lacks_password(&uri).is_some() {
            return Err(
                "the connection string has a user but no password; put all of it in uriFile or uriEnv".to_owned(),
            );
        }
        headwater_mongo::check(&uri).map_err(|fault| format!("the connection string is invalid: {fault}"))?;
        Ok(uri)
    }

    fn schedule(&self, name: &DeploymentName) -> Result<ScheduleChange, String> {
        let Deployment {
            schedule, retention, ..
        } = self;
        let reference = schedule.reference_time.get("referenceTime", schedule::reference)?;
        let (reference, its_zone) = reference.map_or((None, None), |found| (Some(found.time), found.zone));
        let zone = schedule.zone.get("zone", |zone| match its_zone {
            Some(_) => Err("referenceTime has a time zone too; remove one of them".to_owned()),
            None => Ok(zone.to_owned()),
        })?;
        let change = ScheduleChange {
            interval_seconds: schedule.interval.get("interval", deployment::interval_seconds)?,
            reference,
            zone: zone.or(its_zone),
            snapshot_retention_days: retention.base.get("base", days)?,
            daily_snapshot_retention_days: retention.daily.get("daily", days)?,
            weekly_snapshot_retention_weeks: retention.weekly.get("weekly", weeks)?,
            monthly_snapshot_retention_months: retention.monthly.get("monthly", months)?,
            yearly_snapshot_retention_years: retention.yearly.get("yearly", years)?,
            point_in_time_window_hours: retention.window.get("window", hours)?,
            stop_balancer: schedule.stop_balancer.get("stopBalancer", on_or_off)?,
        };
        headwater_api::check_schedule(name, &change).map_err(|fault| yaml::without_uris(&fault))?;
        Ok(change)
    }
}
