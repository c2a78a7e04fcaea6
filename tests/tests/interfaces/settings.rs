//! The settings of a daemon: the type, range and default of each.

use anyhow::{Result, ensure};
use headwater_config::keys::{self, KEYS, Key};
use headwater_config::settings::EXAMPLE;
use headwater_config::{Settings, Sources, file};
use headwater_tests::released::List;

/// A value of each type, the most general type first. A setting has the first type whose value it accepts.
const KINDS: [(&str, &str); 20] = [
    ("a text", "some text"),
    ("a header", "Authorization: Bearer token"),
    ("a name", "name"),
    ("HOST:PORT", "backup1:7480"),
    ("ADDRESS:PORT", "127.0.0.1:7480"),
    ("a store", "s3://bucket/prefix"),
    ("a URL", "https://host/path"),
    ("a mail server", "smtp://host:587"),
    ("an e-mail address", "name@example.com"),
    ("a PagerDuty key", "0123456789abcdef0123456789abcdef"),
    ("a time", "36h"),
    ("a size", "64MiB"),
    ("on or off", "on"),
    ("a short time", "200ms"),
    ("a percentage", "50%"),
    ("a list of copies", "[{name: vault, uri: s3://vault/prod}]"),
    ("a list of grants", "[{value: dba, role: viewer}]"),
    ("a number", "2000000"),
    ("a number of periods", "7"),
    ("required or optional", "required"),
];
/// The smallest and the largest accepted value are chosen from these.
const TIMES: [&str; 14] = [
    "0s", "1s", "10s", "30s", "1m", "10m", "1h", "1d", "7d", "30d", "52w", "53w", "520w", "5200w",
];
const SHORT_TIMES: [&str; 6] = ["10ms", "50ms", "100ms", "500ms", "1s", "5s"];
const SIZES: [&str; 10] = [
    "0KiB", "1KiB", "1MiB", "16MiB", "1GiB", "16GiB", "64GiB", "65GiB", "1024GiB", "65536GiB",
];

/// Whether a daemon accepts this value. Some settings are valid only together with others.
pub fn takes(key: Key, value: &str) -> bool {
    let mut flags = vec![(key, "--probe", value.to_owned())];
    let with: &[(&str, &str)] = match key.path {
        "net.tls.certFile" => &[("net.tls.keyFile", "k")],
        "net.tls.keyFile" | "net.tls.caFile" => &[("net.tls.certFile", "c"), ("net.tls.keyFile", "k")],
        "alerts.webhookHeader" => &[("alerts.webhook", "https://host")],
        "alerts.email" | "alerts.emailFrom" | "alerts.smtp" => &[
            ("alerts.email", "a@example.com"),
            ("alerts.emailFrom", "b@example.com"),
            ("alerts.smtp", "smtp://host"),
        ],
        "access.signIn.issuer" => &[
            ("access.signIn.clientId", "c"),
            ("access.signIn.grants", "[{value: v, role: viewer}]"),
        ],
        "encryption.masterKeyCommand" => &[("encryption.masterKey", "m")],
        _ => &[],
    };
    for (path, value) in with.iter().filter(|(path, _)| *path != key.path) {
        let other = KEYS.into_iter().find(|key| key.path == *path);
        flags.extend(other.map(|key| (key, "--probe", (*value).to_owned())));
    }
    let sources = Sources {
        flags,
        env: &|_| None,
        exists: &|_| false,
        file: None,
    };
    Settings::resolve(&sources).is_ok()
}

/// The present path of a setting, and its former one.
pub fn names(key: Key) -> impl Iterator<Item = &'static str> {
    [Some(key.path), key.former()].into_iter().flatten()
}

/// Every setting, under each of its names.
pub fn list() -> Result<List> {
    let mut list = List::default();
    let defaults = file::parse("example", EXAMPLE)?;
    for key in KEYS {
        let kind = KINDS.iter().find(|(_, value)| takes(key, value));
        ensure!(kind.is_some(), "{} takes none of {KINDS:?}", key.path);
        let mut facts = Vec::new();
        facts.extend(kind.map(|(kind, _)| format!("takes {kind}")));
        if let Some(default) = defaults.get(key.path).filter(|default| !default.text.is_empty()) {
            facts.push(format!("default {}", default.text));
        }
        let steps: &[&str] = match kind {
            Some(("a time", _)) => &TIMES,
            Some(("a short time", _)) => &SHORT_TIMES,
            Some(("a size", _)) => &SIZES,
            _ => &[],
        };
        let allowed: Vec<&&str> = steps.iter().filter(|step| takes(key, step)).collect();
        facts.extend(allowed.first().map(|least| format!("from {least}")));
        facts.extend(allowed.last().map(|most| format!("to {most}")));
        for path in names(key) {
            list.add(path, [format!("variable {}", keys::variable(path))]);
            list.add(path, facts.clone());
        }
    }
    Ok(list)
}

/// The present list, with the ranges of a released list wherever these are still accepted: a wider range is compatible.
pub fn within(released: &List) -> Result<List> {
    let mut present = list()?;
    for name in released.names() {
        let Some(key) = Key::named(name) else {
            continue;
        };
        for bound in ["from", "to"] {
            let limits = released.facts_after(name, bound).filter(|limit| takes(key, limit));
            let limits: Vec<String> = limits.map(|limit| format!("{bound} {limit}")).collect();
            present.add(name, limits);
        }
    }
    Ok(present)
}

/// Each setting sets the value that a daemon works with, in its unit.
pub fn values_are_read() -> Result<()> {
    let text = "store:\n  oplogInterval: 2s\nalerts:\n  freeSpace: 3%\n  lossShare: 20%\n  lossWithin: 3m\n  oplogLag: 7m\nencryption:\n  byDefault: \"on\"\n  \
                masterKeyFile: keys\nchecks:\n  fullScanInterval: 3d\n  restoreTestInterval: 2h\n  sourceInterval: 5h\n\
                snapshots:\n  windowImageEntries: 5000\n  windowImageBudget: 200GiB\n";
    let settings = Settings::resolve(&Sources {
        flags: Vec::new(),
        env: &|_| None,
        exists: &|_| false,
        file: Some(("headwater.yaml", text)),
    })?;
    let values = [
        settings.alert_loss_percent,
        settings.alert_loss_within_seconds,
        settings.alert_oplog_behind_seconds,
        settings.scrub_cycle_days,
        settings.verification_interval_seconds,
        settings.comparison_interval_seconds,
    ];
    ensure!(values == [20, 180, 420, 3, 7200, 18_000], "{values:?}");
    ensure!((settings.oplog_interval_ms, settings.alert_free_space_percent) == (Some(2000), 3));
    ensure!(settings.window_image_entries == 5000);
    ensure!(settings.window_image_budget_bytes == Some(200 << 30));
    ensure!(settings.encrypt, "encryption.byDefault does nothing");
    Ok(())
}
