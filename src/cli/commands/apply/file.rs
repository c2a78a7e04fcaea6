//! Parses and checks the file of `apply`, so that a mistake shows before the first request.

use std::collections::BTreeMap;
use std::fmt;

use headwater_config::retention::{WrittenRetention, parser};
use headwater_config::settings::on_or_off;
use headwater_config::yaml::{self, Scalar};
use headwater_model::pattern::Pattern;
use headwater_model::{DeploymentName, NamespaceFilter, redact, written};
use headwater_protocol::retention::ScheduleChange;
use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::cli::commands::{deployment, schedule};

/// A deployment as the file describes it. It has no `Debug`, since `uri` holds the password.
#[derive(PartialEq)]
pub struct Wanted {
    pub name: DeploymentName,
    pub uri: String,
    pub encrypt: Option<bool>,
    pub filter: Option<NamespaceFilter>,
    pub schedule: ScheduleChange,
}

/// Where a value is kept.
pub enum Origin<'a> {
    File(&'a str),
    Variable(&'a str),
}

/// The kind of value that a file or variable holds.
/// Blanks and quotes belong to a user or a password, but not to a connection string.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Uri,
    Login,
}

type Fetch<'a> = &'a dyn Fn(Origin<'_>, Part) -> Result<String, String>;

/// Keys that begin with `x-` are ignored, as in Compose files: they hold the anchors that deployments share.
struct File {
    deployments: BTreeMap<String, Deployment>,
}

impl<'de> Deserialize<'de> for File {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(File {
            deployments: BTreeMap::new(),
        })
    }
}

impl<'de> Visitor<'de> for File {
    type Value = File;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the key `deployments`")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<File, A::Error> {
        while let Some(key) = entries.next_key::<String>()? {
            match key.as_str() {
                "deployments" => self.deployments = entries.next_value()?,
                _ if key.starts_with("x-") => _ = entries.next_value::<IgnoredAny>()?,
                _ => return Err(A::Error::unknown_field(&key, &["deployments"])),
            }
        }
        Ok(self)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Deployment {
    uri: Scalar,
    uri_file: Scalar,
    uri_env: Scalar,
    user: Scalar,
    user_file: Scalar,
    user_env: Scalar,
    password_file: Scalar,
    password_env: Scalar,
    encrypt: Scalar,
    schedule: Schedule,
    retention: WrittenRetention<Scalar>,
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
        let pattern = |text: &str| {
            if text.contains("://") {
                Err("a connection string is not a pattern".to_owned())
            } else {
                Pattern::new(text).map_err(|error| error.to_string())
            }
        };
        let patterns = |key, values: &[Scalar]| {
            let parsed = values.iter().filter_map(|value| value.get(key, pattern).transpose());
            parsed.collect::<Result<Vec<_>, _>>()
        };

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

/// The deployments of a file, ordered by name.
pub fn parse(text: &str, fetch: Fetch<'_>) -> Result<Vec<Wanted>, String> {
    let file = yaml::read::<File>(text)?.filter(|file| !file.deployments.is_empty());
    let file = file.ok_or("the file has no deployments; name at least one under `deployments:`")?;

    let mut wanted = BTreeMap::new();
    for (name, entry) in file.deployments {
        let name =
            DeploymentName::new(written::value(&name)).map_err(|error| yaml::without_uris(&error.to_string()))?;
        let with_name = |error| format!("deployment {name}: {error}");
        let deployment = Wanted {
            name: name.clone(),
            uri: entry.uri(fetch).map_err(with_name)?,
            encrypt: entry.encrypt.get("encrypt", on_or_off).map_err(with_name)?,
            filter: entry
                .filter
                .as_ref()
                .map(Filter::parse)
                .transpose()
                .map_err(with_name)?,
            schedule: entry.schedule(&name).map_err(with_name)?,
        };
        if wanted.insert(name.clone(), deployment).is_some() {
            return Err(format!("deployment {name} appears twice"));
        }
    }
    Ok(wanted.into_values().collect())
}

/// The value of `key`, which is in the file itself, or in a file or variable: for `uri`, that of `uriFile` or `uriEnv`.
fn one_of(
    key: &str,
    inline: Option<String>,
    file: &Scalar,
    variable: &Scalar,
    part: Part,
    fetch: Fetch<'_>,
) -> Result<Option<String>, String> {
    let from = |name: &str, origin: Origin<'_>| {
        if name.contains("://") || name.starts_with('$') {
            Err("write only the name of the file or variable that holds the value".to_owned())
        } else {
            fetch(origin, part)
        }
    };
    let given = [
        inline,
        file.get(&format!("{key}File"), |name| from(name, Origin::File(name)))?,
        variable.get(&format!("{key}Env"), |name| from(name, Origin::Variable(name)))?,
    ];

    let mut given = given.into_iter().flatten();
    match (given.next(), given.next()) {
        (value, None) => Ok(value),
        _ => Err(format!("set exactly one of the keys that give the {key}")),
    }
}

impl Deployment {
    fn uri(&self, fetch: Fetch<'_>) -> Result<String, String> {
        let inline = |uri: &str| {
            if redact::has_secret(uri) {
                Err(
                    "a password does not belong in this file; use passwordFile, passwordEnv, uriFile or uriEnv"
                        .to_owned(),
                )
            } else if uri.starts_with('$') || uri.contains("${") {
                Err("variables are not expanded; use uriEnv".to_owned())
            } else {
                Ok(uri.to_owned())
            }
        };
        let uri = one_of(
            "uri",
            self.uri.get("uri", inline)?,
            &self.uri_file,
            &self.uri_env,
            Part::Uri,
            fetch,
        )?;
        let uri = uri.ok_or("set exactly one of uri, uriFile and uriEnv")?;

        let user = self.user.get("user", |user| Ok(user.to_owned()))?;
        let user = one_of("user", user, &self.user_file, &self.user_env, Part::Login, fetch)?;
        let password = one_of(
            "password",
            None,
            &self.password_file,
            &self.password_env,
            Part::Login,
            fetch,
        )?;

        let uri = headwater_mongo::with_login(&uri, user.as_deref(), password.as_deref())?;
        if headwater_mongo::user_without_password(&uri).is_some() {
            return Err("the connection string has a user but no password; set passwordFile or passwordEnv".to_owned());
        }
        headwater_mongo::check(&uri).map_err(|error| format!("the connection string is invalid: {error}"))?;
        Ok(uri)
    }

    fn schedule(&self, name: &DeploymentName) -> Result<ScheduleChange, String> {
        let Deployment {
            schedule, retention, ..
        } = self;
        let reference = schedule.reference_time.get("referenceTime", schedule::reference)?;
        let (reference, reference_zone) = reference.map_or((None, None), |found| (Some(found.time), found.zone));
        let zone = schedule.zone.get("zone", |zone| match reference_zone {
            Some(_) => Err("referenceTime has a time zone too; remove one of them".to_owned()),
            None => Ok(zone.to_owned()),
        })?;

        let change = ScheduleChange {
            interval_seconds: schedule.interval.get("interval", deployment::interval_seconds)?,
            reference,
            zone: zone.or(reference_zone),
            retention: retention.parse(|period, value| value.get(period.name, parser(period.unit)))?,
            stop_balancer: schedule.stop_balancer.get("stopBalancer", on_or_off)?,
        };
        headwater_api::check_schedule(name, &change).map_err(|error| yaml::without_uris(&error))?;
        Ok(change)
    }
}
