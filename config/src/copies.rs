//! The setting `store.copies`: a list in the settings file, and the same YAML as the text of its variable.

use headwater_model::retention::RetentionChange;
use headwater_model::{DeploymentName, StoreUri, limits, written};
use serde::{Deserialize, Serialize};

use crate::retention::{WrittenRetention, parser};
use crate::settings::{on_or_off, time_between};
use crate::yaml;

/// With this interval, the oplog is in a copy within five minutes even if one transfer fails.
const DEFAULT_INTERVAL: &str = "2m";

/// A second copy of all backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopySettings {
    /// Its name in status, alerts and metrics.
    pub name: String,
    /// Its store.
    pub uri: StoreUri,
    /// How long it keeps backups; what is not set is as for a new deployment.
    pub retention: RetentionChange,
    /// Seconds between two transfers of oplog.
    pub interval_seconds: u64,
    /// Whether its object locks are extended.
    pub extend_locks: bool,
}

/// An entry as it was written.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct WrittenCopy {
    /// Its name.
    pub name: String,
    /// Its URI, with secrets.
    pub uri: String,
    retention: Option<WrittenRetention<Option<String>>>,
    interval: Option<String>,
    extend_locks: Option<String>,
}

/// The entries in the text of the setting.
pub fn written_copies(text: &str) -> Result<Vec<WrittenCopy>, String> {
    Ok(yaml::read(text)?.unwrap_or_default())
}

/// Reads and checks the setting.
pub(crate) fn copies(text: &str) -> Result<Vec<CopySettings>, String> {
    let mut all: Vec<CopySettings> = Vec::new();
    for (number, entry) in (1..).zip(written_copies(text)?) {
        let copy = parse_entry(entry).map_err(|error| format!("entry {number}: {error}"))?;
        if all.iter().any(|other| other.name == copy.name || other.uri == copy.uri) {
            return Err(format!(
                "entry {number} repeats the name or the store of an earlier entry"
            ));
        }
        all.push(copy);
    }

    match all.len() {
        ..=limits::COPIES_MAX => Ok(all),
        count => Err(format!(
            "there are {count} copies, and the limit is {}",
            limits::COPIES_MAX
        )),
    }
}

fn parse_entry(entry: WrittenCopy) -> Result<CopySettings, String> {
    let name = DeploymentName::new(written::value(&entry.name));
    let name = name.map_err(|_| "its name must follow the rules for deployment names, such as vault or site-2")?;

    let uri: StoreUri = written::value(&entry.uri).parse()?;
    if matches!(uri, StoreUri::Mongodb(_)) || uri.as_of().is_some() {
        return Err("its uri must be a directory, or a bucket without asOf".to_owned());
    }

    let extend_locks = on_or_off(entry.extend_locks.as_deref().map_or("off", written::value))?;
    if extend_locks && !matches!(uri, StoreUri::S3(_)) {
        return Err(format!(
            "Headwater cannot lock objects in {uri}: use an s3:// bucket, or turn extendLocks off"
        ));
    }

    let retention = entry.retention.unwrap_or_default().parse(|period, text| {
        let text = text.as_deref().map(written::value);
        text.map(parser(period.unit)).transpose()
    })?;
    let interval = entry.interval.as_deref().map_or(DEFAULT_INTERVAL, written::value);

    Ok(CopySettings {
        name: name.to_string(),
        uri,
        retention,
        interval_seconds: time_between(interval, "1s", "1h")? / 1000,
        extend_locks,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, Sources};

    fn from_file(text: &str) -> Result<Vec<CopySettings>, String> {
        let sources = Sources {
            flags: vec![],
            env: &|_| None,
            exists: &|_| false,
            file: Some(("h.yaml", text)),
        };
        Settings::resolve(&sources)
            .map(|settings| settings.copies)
            .map_err(|e| e.to_string())
    }

    #[test]
    fn the_file_and_the_variable_take_the_same_list() {
        let file = "store:\n  copies:\n    - name: vault\n      uri: s3://vault/prod\n      extendLocks: on\n      \
                    retention: {daily: 30, monthly: 13mo, yearly: 7y, window: 3d}\n";
        let variable = "[{name: vault, uri: 's3://vault/prod', extendLocks: true, retention: {daily: 30d, monthly: 13, yearly: 7, window: 72}}]";
        let read = from_file(file).unwrap();
        assert_eq!(
            (
                read[0].retention.point_in_time_window_hours,
                read[0].retention.snapshot_retention_days,
                read[0].interval_seconds
            ),
            (Some(72), None, 120)
        );
        assert_eq!(read[0].retention.yearly_snapshot_retention_years, Some(7));
        assert_eq!(read, copies(variable).unwrap());
        assert_eq!(read, from_file(&file.replace('\n', "\r\n")).unwrap());
        assert_eq!(from_file("store:\n  copies:\n"), Ok(vec![]));
    }

    #[test]
    fn a_mistake_is_named_without_the_secret() {
        for (list, named) in [
            ("[{name: a, url: 's3://k:hush@vault/p'}]", "url"),
            ("[{uri: 's3://k:hush@vault/p'}]", "name"),
            ("[{name: 's3://k:hush@vault/p', uri: 'file:/a'}]", "its name"),
            ("s3://k:hush@vault/p", "expected a list"),
            ("[{name: a, uri: 'mongodb://k:hush@h/d'}]", "a directory"),
            ("[{name: a, uri: 'file:/a', extendLocks: on}]", "cannot lock"),
            ("[{name: a, uri: 'file:/a', retention: {dayly: 3}}]", "dayly"),
            (
                "[{name: a, uri: 'file:/a', retention: {daily: 36h}}]",
                "whole number of days",
            ),
            (
                "[{name: a, uri: 'file:/a'}, {name: b, uri: 'file:/a'}]",
                "earlier entry",
            ),
        ] {
            for error in [
                from_file(&format!("store:\n  copies: {list}\n")).unwrap_err(),
                copies(list).unwrap_err(),
            ] {
                assert!(error.contains(named) && !error.contains("hush"), "{list}: {error}");
            }
        }
    }
}
