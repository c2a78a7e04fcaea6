//! The settings of a node and an agent.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use headwater_model::limits::{self, MIB};
use headwater_model::retention::{Floor, PERIODS, RetentionChange};
use headwater_model::{KeyRole, MasterKeyId, StoreUri, written};

use crate::channels::{self, Channels};
use crate::copies::{CopySettings, copies};
use crate::file::{self, FileValue};
use crate::keys::{self, Key};
use crate::paths;
use crate::quantity::{bytes, duration_text, milliseconds, months};
use crate::sign_in::{SignInSettings, sign_in};

/// A settings file with every key, what it means, and its default.
pub const EXAMPLE: &str = include_str!("../headwater.example.yaml");
/// Where the service listens by default: only reachable from this machine.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:7480";
/// The default directory of a node.
pub const DEFAULT_DIR: &str = "/var/lib/headwater";
/// Default seconds between snapshots.
pub const DEFAULT_SNAPSHOT_INTERVAL_SECONDS: u64 = 6 * 3600;

/// Default milliseconds between heartbeats, for nodes at one site.
pub const DEFAULT_HEARTBEAT_MS: u64 = 120;

/// Settings that passed every check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The settings file. A running daemon reads it again for the name of the current master key.
    pub file: Option<PathBuf>,
    /// The node's own directory.
    pub dir: PathBuf,
    /// The most cores that the process uses for large work; `None` for all.
    pub max_cores: Option<usize>,
    /// Where the service listens.
    pub listen: SocketAddr,
    /// Where other nodes reach this one, `host:port`; `None` for where it listens.
    pub advertise: Option<String>,
    /// How connections are encrypted; `None` if they are not.
    pub tls: Option<Tls>,
    /// Nodes of the cluster to join, `host:port`; empty to start a new cluster.
    pub join: Vec<String>,
    /// The file with the cluster's key; `None` for the one in the node's own directory.
    pub cluster_key: Option<PathBuf>,
    /// Milliseconds between the heartbeats of the cluster's leader. Each must be answered before the next.
    pub heartbeat_ms: u64,
    /// The files with API keys that the user supplies, each for all deployments.
    pub api_keys: Vec<(KeyRole, PathBuf)>,
    /// How people sign in; `None` if they use API keys only.
    pub sign_in: Option<SignInSettings>,
    /// Where backups are stored.
    pub store: StoreUri,
    /// Where oplog slices are stored; `None` for the same place.
    pub oplog_store: Option<StoreUri>,
    /// Where sync slices are stored; `None` for the same place.
    pub sync_store: Option<StoreUri>,
    /// Seconds that deletions wait in the trash; `None` leaves the cluster's delay as it is.
    pub deletion_delay_seconds: Option<u64>,
    /// Whether the object locks in the stores of blocks and oplog are extended.
    pub extend_locks: bool,
    /// The age at which an oplog slice is stored; `None` for what suits the store.
    pub oplog_interval_ms: Option<u64>,
    /// The second copies.
    pub copies: Vec<CopySettings>,
    /// Where master keys come from; `None` if there are none.
    pub master_keys: Option<MasterKeySource>,
    /// Whether a new deployment is encrypted if the command that adds it does not say so.
    pub encrypt: bool,
    /// The least protection of every deployment.
    pub floor: Floor,
    /// Months that the store and its copies keep the audit log.
    pub audit_kept_months: u32,
    /// Seconds between snapshots of a deployment without a setting of its own.
    pub snapshot_interval_seconds: u64,
    /// Oplog entries between two window images; 0 for none.
    pub window_image_entries: u64,
    /// Bytes that the window images of one replica set may take; `None` for a share of its other blocks.
    pub window_image_budget_bytes: Option<u64>,
    /// Bytes of changes that a head holds in memory before it flushes them.
    pub memtable_budget_bytes: usize,
    /// Bytes of blocks held in memory.
    pub block_cache_bytes: usize,
    /// Days in which everything stored is read once; 0 for never.
    pub scrub_cycle_days: u64,
    /// Bytes per second that checks read.
    pub check_bytes_per_second: u64,
    /// Seconds between replay checks; 0 for none.
    pub verification_interval_seconds: u64,
    /// Seconds within which a drill is expected; 0 for never.
    pub drill_interval_seconds: u64,
    /// Seconds between comparisons with the source; 0 for none.
    pub comparison_interval_seconds: u64,
    /// Seconds between probes of every store and copy.
    pub probe_interval_seconds: u64,
    /// How people are notified of alerts.
    pub channels: Channels,
    /// Age of the newest oplog entry that raises an alert, in seconds.
    pub alert_oplog_behind_seconds: u64,
    /// Silence of a deployment's agents that raises an alert, in seconds.
    pub alert_agent_down_seconds: u64,
    /// Silence of a node that raises an alert, in seconds.
    pub alert_node_down_seconds: u64,
    /// Percentage of the data whose disappearance raises an alert; 0 for never.
    pub alert_loss_percent: u64,
    /// The number of seconds within which it must disappear.
    pub alert_loss_within_seconds: u64,
    /// Percentage of free space below which a directory is nearly full; 0 for never.
    pub alert_free_space_percent: u64,
    /// Bytes per second that the agent of a quickstart reads in initial syncs; `None` for no limit.
    pub agent_read_rate: Option<u64>,
}

/// A node's certificate, and the authorities that it trusts, in PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// Its certificate chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authorities that it trusts; `None` for the system's.
    pub ca: Option<PathBuf>,
}

/// Where master keys come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MasterKeySource {
    /// A file with master keys.
    File(PathBuf),
    /// A command that prints the requested key.
    Command {
        /// Program and arguments, separated by white space.
        command: String,
        /// The key that wraps new data keys.
        current: MasterKeyId,
    },
}

/// Invalid settings; the error says where the mistake is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The file is not YAML made of sections with values.
    #[error("{file}: not a settings file of sections with values: {fault}")]
    Syntax {
        /// The file.
        file: String,
        /// The parser's message.
        fault: String,
    },
    /// A key that does not exist.
    #[error("{origin}: unknown setting {key}; {}", match meant {
        Some(meant) => format!("did you mean {meant}?"),
        None => "`headwater explain settings` shows every one".to_owned(),
    })]
    UnknownKey {
        /// Where it is.
        origin: String,
        /// The key as typed.
        key: String,
        /// The most similar known key.
        meant: Option<String>,
    },
    /// A setting that is in the file under its former name as well.
    #[error("{origin}: {former} is the former name of {key}, which is set too; remove one of them")]
    Twice {
        /// Where the second one is.
        origin: String,
        /// The key.
        key: &'static str,
        /// Its former name.
        former: &'static str,
    },
    /// A value that is not valid for its key.
    #[error("{origin}: {key} ({meaning}): {fault}")]
    Value {
        /// Where it is.
        origin: String,
        /// The key.
        key: &'static str,
        /// What the key means.
        meaning: &'static str,
        /// Why it is not valid, and what would be.
        fault: String,
    },
}

/// What the program has read, in order of precedence.
pub struct Sources<'a> {
    /// Flags that were given: key, flag as typed, value.
    pub flags: Vec<(Key, &'static str, String)>,
    /// The environment.
    pub env: &'a dyn Fn(&str) -> Option<String>,
    /// Whether a path exists.
    pub exists: &'a dyn Fn(&Path) -> bool,
    /// Name and text of the settings file.
    pub file: Option<(&'a str, &'a str)>,
}

impl Settings {
    /// Combines and checks the settings.
    ///
    /// ```
    /// # use headwater_config::{Settings, Sources};
    /// let file = Some(("headwater.yaml", "snapshots:\n  interval: 2h\n"));
    /// let settings = Settings::resolve(&Sources { flags: vec![], env: &|_| None, exists: &|_| false, file }).unwrap();
    /// assert_eq!(settings.snapshot_interval_seconds, 7200);
    /// ```
    pub fn resolve(sources: &Sources<'_>) -> Result<Settings, SettingsError> {
        let lookup = Lookup::new(sources)?;
        let dir = lookup.get(keys::NODE_DIR, DEFAULT_DIR.into(), directory)?;

        Ok(Settings {
            file: sources.file.map(|(name, _)| name.into()),
            max_cores: cores(&lookup)?,
            listen: lookup.get(keys::NET_LISTEN, SocketAddr::from(([127, 0, 0, 1], 7480)), address)?,
            advertise: lookup.get(keys::NET_ADVERTISE, None, |text| Ok(peers(text)?.into_iter().next()))?,
            tls: tls(&lookup)?,
            join: lookup.get(keys::CLUSTER_JOIN, Vec::new(), peers)?,
            cluster_key: lookup.get(keys::CLUSTER_KEY, None, path_if_any)?,
            heartbeat_ms: lookup.get(keys::CLUSTER_HEARTBEAT, DEFAULT_HEARTBEAT_MS, |text| {
                // With less, a node with a busy disk would count as dead. With more, a command could time out before a
                // new leader is elected.
                time_between(text, "50ms", "500ms")
            })?,
            api_keys: api_keys(&lookup)?,
            sign_in: sign_in(&lookup)?,
            store: lookup.get(keys::STORE_URI, StoreUri::File(dir.join("store")), StoreUri::from_str)?,
            oplog_store: lookup.get(keys::STORE_OPLOG_URI, None, store_if_any)?,
            sync_store: lookup.get(keys::STORE_SYNC_URI, None, store_if_any)?,
            deletion_delay_seconds: lookup.get(keys::STORE_DELETION_DELAY, None, |text| match text {
                "" => Ok(None),
                text => Ok(Some(time_between(text, "0s", "52w")?.div_ceil(1000))),
            })?,
            oplog_interval_ms: lookup.get(keys::STORE_OPLOG_INTERVAL, None, oplog_interval)?,
            extend_locks: lookup.get(keys::STORE_EXTEND_LOCKS, false, on_or_off)?,
            copies: lookup.get(keys::STORE_COPIES, Vec::new(), copies)?,
            master_keys: master_keys(&lookup)?,
            encrypt: lookup.get(keys::ENCRYPTION_BY_DEFAULT, false, on_or_off)?,
            floor: floor(&lookup)?,
            audit_kept_months: lookup.get(keys::AUDIT_KEEP, limits::AUDIT_KEPT_MONTHS, audit_months)?,
            snapshot_interval_seconds: lookup.get(
                keys::SNAPSHOTS_INTERVAL,
                DEFAULT_SNAPSHOT_INTERVAL_SECONDS,
                |text| Ok(time_between(text, "1m", "52w")? / 1000),
            )?,
            window_image_budget_bytes: lookup.get(keys::SNAPSHOTS_WINDOW_IMAGE_BUDGET, None, |text| match text {
                "" => Ok(None),
                text => bytes(text).map(Some).map_err(|error| error.to_string()),
            })?,
            window_image_entries: lookup.get(
                keys::SNAPSHOTS_WINDOW_IMAGE_ENTRIES,
                limits::WINDOW_IMAGE_ENTRIES,
                entry_count,
            )?,
            memtable_budget_bytes: lookup.get(keys::HEAD_MEMTABLE_BUDGET, limits::MEMTABLE_BUDGET_BYTES, size)?,
            block_cache_bytes: lookup.get(keys::HEAD_BLOCK_CACHE, limits::BLOCK_CACHE_BYTES, size)?,
            scrub_cycle_days: lookup.get(keys::CHECKS_FULL_SCAN_INTERVAL, 7, |text| {
                Ok(time_between(text, "0s", "52w")?.div_ceil(86_400_000))
            })?,
            check_bytes_per_second: lookup.get(keys::CHECKS_READ_RATE, 64 << 20, |text| Ok(size(text)? as u64))?,
            verification_interval_seconds: seconds(&lookup, keys::CHECKS_RESTORE_TEST_INTERVAL, 86_400, "0s")?,
            drill_interval_seconds: seconds(&lookup, keys::CHECKS_DRILL_INTERVAL, 0, "0s")?,
            comparison_interval_seconds: seconds(&lookup, keys::CHECKS_SOURCE_INTERVAL, 86_400, "0s")?,
            probe_interval_seconds: seconds(
                &lookup,
                keys::CHECKS_STORE_INTERVAL,
                limits::STORE_PROBE_INTERVAL_S,
                "1s",
            )?,
            channels: channels::channels(&lookup)?,
            alert_oplog_behind_seconds: seconds(&lookup, keys::ALERTS_OPLOG_LAG, 300, "1m")?,
            alert_agent_down_seconds: seconds(&lookup, keys::ALERTS_AGENT_DOWN, 120, "10s")?,
            alert_node_down_seconds: seconds(&lookup, keys::ALERTS_NODE_DOWN, 300, "10s")?,
            alert_loss_percent: lookup.get(keys::ALERTS_LOSS_FRACTION, 50, percent)?,
            alert_loss_within_seconds: seconds(&lookup, keys::ALERTS_LOSS_WITHIN, 600, "1m")?,
            alert_free_space_percent: lookup.get(keys::ALERTS_FREE_SPACE, limits::SPACE_LOW_PERCENT, percent)?,
            agent_read_rate: read_rate(&lookup)?,
            dir,
        })
    }

    /// Every store and second copy.
    pub fn all_stores(&self) -> impl Iterator<Item = &StoreUri> {
        let first = [&self.store]
            .into_iter()
            .chain(&self.oplog_store)
            .chain(&self.sync_store);
        first.chain(self.copies.iter().map(|copy| &copy.uri))
    }
}

/// Reads only [`Settings::agent_read_rate`], for `headwater agent`. It succeeds even if the settings of a daemon are wrong.
pub fn agent_read_rate(sources: &Sources<'_>) -> Result<Option<u64>, SettingsError> {
    read_rate(&Lookup::new(sources)?)
}

/// Reads only [`Settings::max_cores`], for an agent or a command.
pub fn max_cores(sources: &Sources<'_>) -> Result<Option<usize>, SettingsError> {
    cores(&Lookup::new(sources)?)
}

/// A setting as it was written, with its secrets; empty if it is not set.
pub fn text_of(sources: &Sources<'_>, key: Key) -> Result<String, SettingsError> {
    Lookup::new(sources)?.get(key, String::new(), |text| Ok(text.to_owned()))
}

fn floor(lookup: &Lookup<'_>) -> Result<Floor, SettingsError> {
    let mut retention = RetentionChange::default();
    for (period, key) in PERIODS.iter().zip(keys::POLICY_RETENTION) {
        let least = lookup.get(key, None, |text| {
            if text.is_empty() {
                return Ok(None);
            }
            match crate::retention::parser(period.unit)(text)? {
                0 => Ok(None),
                count if count <= period.unit.limit() => Ok(Some(count)),
                _ => Err(format!(
                    "it can be at most {} {}s",
                    period.unit.limit(),
                    period.unit.name()
                )),
            }
        })?;
        retention.set(period, least);
    }

    let requires_encryption = lookup.get(keys::POLICY_ENCRYPTION, false, |text| {
        match text.to_lowercase().as_str() {
            "required" => Ok(true),
            "optional" | "" => Ok(false),
            _ => Err("write required or optional".to_owned()),
        }
    })?;
    Ok(Floor {
        retention,
        requires_encryption,
    })
}

fn audit_months(text: &str) -> Result<u32, String> {
    match months(text)? {
        count @ 1..=1200 => Ok(count),
        _ => Err("it must be 1 to 1200 months".to_owned()),
    }
}

fn cores(lookup: &Lookup<'_>) -> Result<Option<usize>, SettingsError> {
    lookup.get(keys::NODE_CORES, None, |text| match text.parse() {
        Ok(0) => Ok(None),
        Ok(cores) => Ok(Some(cores)),
        Err(_) if text.is_empty() => Ok(None),
        Err(_) => Err(format!(
            "{text:?} is not a whole number of cores; write one such as 4, or 0 for all"
        )),
    })
}

fn read_rate(lookup: &Lookup<'_>) -> Result<Option<u64>, SettingsError> {
    lookup.get(keys::AGENT_READ_RATE, None, |text| match bytes(text) {
        Ok(0) => Ok(None),
        _ => Ok(Some(size(text)? as u64)),
    })
}

/// Looks up settings in their sources.
pub(crate) struct Lookup<'a> {
    sources: &'a Sources<'a>,
    file: std::collections::BTreeMap<&'static str, FileValue>,
}

impl<'a> Lookup<'a> {
    fn new(sources: &'a Sources<'a>) -> Result<Self, SettingsError> {
        let mut file = std::collections::BTreeMap::new();
        if let Some((name, text)) = sources.file {
            file = file::parse(name, text)?;
            paths::locate(&mut file, name, text, sources.exists);
        }
        Ok(Lookup { sources, file })
    }

    /// The text with the highest precedence for a key, and where it comes from. An empty environment variable is ignored.
    fn origin_and_text(&self, key: Key) -> Option<(String, String)> {
        let flag = self.sources.flags.iter().find(|(k, ..)| *k == key);
        if let Some((_, flag, text)) = flag {
            return Some(((*flag).to_owned(), text.clone()));
        }

        for path in [Some(key.path), key.former()].into_iter().flatten() {
            let variable = keys::variable(path);
            if let Some(text) = (self.sources.env)(&variable).filter(|text| !written::value(text).is_empty()) {
                return Some((variable, text));
            }
        }

        let name = self.sources.file.map_or("", |(name, _)| name);
        self.file
            .get(key.path)
            .map(|value| (format!("{name}:{}", value.line), value.text.clone()))
    }

    /// The value of a key, parsed from the text with the highest precedence.
    pub(crate) fn get<T>(
        &self,
        key: Key,
        default: T,
        read: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, SettingsError> {
        let Some((origin, text)) = self.origin_and_text(key) else {
            return Ok(default);
        };
        read(written::value(&text)).map_err(|fault| SettingsError::Value {
            origin,
            key: key.path,
            meaning: key.meaning,
            fault,
        })
    }
}

pub(crate) fn path_if_any(text: &str) -> Result<Option<PathBuf>, String> {
    Ok((!text.is_empty()).then(|| PathBuf::from(text)))
}

fn api_keys(lookup: &Lookup<'_>) -> Result<Vec<(KeyRole, PathBuf)>, SettingsError> {
    let mut files = Vec::new();
    for (role, key) in [
        (KeyRole::Admin, keys::ACCESS_ADMIN_KEY_FILE),
        (KeyRole::Operator, keys::ACCESS_OPERATOR_KEY_FILE),
        (KeyRole::Agent, keys::ACCESS_AGENT_KEY_FILE),
    ] {
        files.extend(lookup.get(key, None, path_if_any)?.map(|file| (role, file)));
    }
    Ok(files)
}

fn tls(lookup: &Lookup<'_>) -> Result<Option<Tls>, SettingsError> {
    let cert = lookup.get(keys::NET_TLS_CERT_FILE, None, path_if_any)?;
    let ca = lookup.get(keys::NET_TLS_CA_FILE, None, |text| match (path_if_any(text)?, &cert) {
        (Some(_), None) => Err("it needs a certFile".to_owned()),
        (ca, _) => Ok(ca),
    })?;
    let key = lookup.get(keys::NET_TLS_KEY_FILE, None, |text| match (path_if_any(text)?, &cert) {
        (Some(_), None) => Err("certFile is missing".to_owned()),
        (key, _) => Ok(key),
    })?;

    // `certFile` is looked up again so that the error for a missing `keyFile` has a line to point to.
    lookup.get(keys::NET_TLS_CERT_FILE, None, |text| match (path_if_any(text)?, &key) {
        (None, _) => Ok(None),
        (Some(_), None) => Err("keyFile is missing".to_owned()),
        (Some(cert), Some(key)) => Ok(Some(Tls {
            cert,
            key: key.clone(),
            ca: ca.clone(),
        })),
    })
}

fn oplog_interval(text: &str) -> Result<Option<u64>, String> {
    if text.is_empty() {
        return Ok(None);
    }

    let least = duration_text(limits::OPLOG_SLICE_MAX_AGE_MS);
    let most = duration_text(limits::requests::OPLOG_INTERVAL_MAX_MS);
    time_between(text, &least, &most).map(Some)
}

fn entry_count(text: &str) -> Result<u64, String> {
    let digits = text.replace(['_', ' '], "");
    digits
        .parse()
        .map_err(|_| format!("{text:?} is not a number of entries; write one such as 2000000"))
}

fn percent(text: &str) -> Result<u64, String> {
    let number = text.strip_suffix('%').unwrap_or(text).trim().parse();
    let in_range = number.ok().filter(|number| *number <= 100);
    in_range.ok_or_else(|| format!("{text:?} is not a percentage from 0% to 100%"))
}

fn store_if_any(text: &str) -> Result<Option<StoreUri>, String> {
    (!text.is_empty()).then(|| text.parse()).transpose()
}

fn directory(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        Err("the path is empty".to_owned())
    } else {
        Ok(text.into())
    }
}

/// Addresses with ports, separated by commas or spaces. People often paste them with `http://` or `https://`.
fn peers(text: &str) -> Result<Vec<String>, String> {
    let parts = text.split([',', ';', ' ', '\t', '\n']).filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let bare = written::http(part).map_or(part, |(_, rest)| rest).trim_end_matches('/');
            let is_valid = bare.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty() && !host.contains(['/', '@', ' ']) && port.parse::<u16>().is_ok_and(|port| port > 0)
            });
            if is_valid {
                Ok(bare.to_owned())
            } else {
                Err(format!("{part:?} is not HOST:PORT; use, for example, backup1:7480"))
            }
        })
        .collect()
}

fn address(text: &str) -> Result<SocketAddr, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not an address with a port; use, for example, {DEFAULT_LISTEN}"))
}

/// Parses a duration into milliseconds, and requires it to lie within these bounds.
pub(crate) fn time_between(text: &str, least: &str, most: &str) -> Result<u64, String> {
    let read = |text| milliseconds(text).map_err(|error| error.to_string());
    let value = read(text)?;
    let from = read(least)?;
    let to = read(most)?;
    if (from..=to).contains(&value) {
        Ok(value)
    } else {
        Err(format!("{text} is outside {least} to {most}"))
    }
}

/// Looks up a duration from `least` to 52 weeks, in seconds.
fn seconds(lookup: &Lookup<'_>, key: Key, default: u64, least: &str) -> Result<u64, SettingsError> {
    lookup.get(key, default, |text| Ok(time_between(text, least, "52w")? / 1000))
}

/// Parses a switch.
pub fn on_or_off(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" => Ok(true),
        "off" | "false" | "no" => Ok(false),
        _ => Err(format!("{text:?} is neither on nor off")),
    }
}

fn master_keys(lookup: &Lookup<'_>) -> Result<Option<MasterKeySource>, SettingsError> {
    let text_if_any = |text: &str| Ok((!text.trim().is_empty()).then(|| text.trim().to_owned()));
    let current = lookup.get(keys::ENCRYPTION_MASTER_KEY, None, |text| {
        let name = (!text.is_empty()).then(|| MasterKeyId::new(text)).transpose();
        name.map_err(|error| error.to_string())
    })?;
    let file = lookup.get(keys::ENCRYPTION_MASTER_KEY_FILE, None, text_if_any)?;

    lookup.get(
        keys::ENCRYPTION_MASTER_KEY_COMMAND,
        file.clone().map(|file| MasterKeySource::File(file.into())),
        |text| match (text_if_any(text)?, &file, &current) {
            (None, file, _) => Ok(file.clone().map(|file| MasterKeySource::File(file.into()))),
            (Some(_), Some(_), _) => Err("masterKeyFile is set too; remove one of them".to_owned()),
            (Some(_), None, None) => Err("set masterKey to the name of the current key".to_owned()),
            (Some(command), None, Some(current)) => Ok(Some(MasterKeySource::Command {
                command,
                current: current.clone(),
            })),
        },
    )
}

fn size(text: &str) -> Result<usize, String> {
    let least = MIB;
    let most = 64_usize << 30;
    let value = bytes(text).map_err(|error| error.to_string())?;
    let in_range = usize::try_from(value).ok().filter(|v| (least..=most).contains(v));
    in_range.ok_or_else(|| format!("{text} is outside {} to {} KiB", least >> 10, most >> 10))
}

#[cfg(test)]
mod tests;
