//! Reads what a `mongod.conf` requires of a data directory.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_config::yaml;
use headwater_dbpath::{Compressor, Subdirectories};
use headwater_model::written;
use serde_json::Value;

/// A file with every setting of mongod and its comments has a tenth of that.
const FILE_MAX_BYTES: u64 = 1 << 20;

/// The settings that concern a data directory.
#[derive(Debug, Default, PartialEq)]
pub struct MongodConf {
    pub subdirectories: Subdirectories,
    pub compressor: Option<Compressor>,
    pub oplog_bytes: Option<u64>,
    set: Option<String>,
    role: Option<String>,
}

/// The values of a file by their dotted names, in lower case.
type Settings = BTreeMap<String, String>;

fn flatten(name: String, value: &Value, settings: &mut Settings) {
    match value {
        Value::Object(fields) => {
            for (field, value) in fields {
                let dot = if name.is_empty() { "" } else { "." };
                flatten(format!("{name}{dot}{}", field.to_lowercase()), value, settings);
            }
        }
        Value::String(text) => _ = settings.insert(name, text.clone()),
        other => _ = settings.insert(name, other.to_string()),
    }
}

/// mongod reads YAML, and the `name = value` lines of its early releases.
fn settings(text: &str) -> Result<Settings, String> {
    let lines = text
        .lines()
        .filter_map(|line| line.split('#').next())
        .filter(|line| !line.trim().is_empty());
    let parse_legacy_line = |line: &str| {
        let (name, value) = line.split_once('=').filter(|(name, _)| !name.contains(':'))?;
        Some((name.trim().to_lowercase(), value.trim().to_owned()))
    };
    // The file has the old format only if every line has it.
    if let Some(old) = lines.map(parse_legacy_line).collect() {
        return Ok(old);
    }

    let whole = yaml::read::<BTreeMap<String, Value>>(text)?;
    let mut settings = Settings::new();
    for (name, value) in whole.unwrap_or_default() {
        flatten(name.to_lowercase(), &value, &mut settings);
    }
    Ok(settings)
}

impl MongodConf {
    /// Reads a file.
    pub fn read(path: &Path) -> Outcome<MongodConf> {
        let mut bytes = Vec::new();
        let read = std::fs::File::open(path).and_then(|file| file.take(FILE_MAX_BYTES).read_to_end(&mut bytes));
        read.map_err(|error| file_error("read", path, &error))?;
        let text = written::text(&bytes).map_err(|error| error.to_string());
        let conf = text.and_then(|text| MongodConf::parse(&text));
        conf.map_err(|reason| CommandError::new(Exit::Usage, format!("{}: {reason}", path.display())))
    }

    fn parse(text: &str) -> Result<MongodConf, String> {
        let all = settings(text)?;
        // An expansion directive takes its value from a command or a URL. That matters for the whole file and for `storage`.
        let is_relevant_expansion = |name: &&String| {
            (name.ends_with("__exec") || name.ends_with("__rest"))
                && ["__", "storage."].iter().any(|start| name.starts_with(start))
        };
        if let Some(name) = all.keys().find(is_relevant_expansion) {
            return Err(format!(
                "only mongod can expand {name}; specify the file that `mongod --outputConfig` prints"
            ));
        }

        // A setting has a new name in YAML, and an old one in `name = value` lines.
        let get = |new: &str, old: &str| {
            [new, old]
                .iter()
                .find_map(|name| all.get(&name.to_lowercase()))
                .map(|text| written::value(text))
        };
        let flag = |new: &str, old: &str| match get(new, old).map(str::to_lowercase).as_deref() {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(format!("{new} is neither true nor false")),
        };

        let engine = get("storage.engine", "storageEngine").filter(|engine| *engine != "wiredTiger");
        if engine.is_some() || flag("security.enableEncryption", "enableEncryption")? {
            return Err(
                "a data directory is written for wiredTiger without encryption at rest; restore with --to-uri"
                    .to_owned(),
            );
        }

        let mut role = get("sharding.clusterRole", "");
        for old in ["configsvr", "shardsvr"] {
            role = role.or(flag(old, old)?.then_some(old));
        }

        let oplog = get("replication.oplogSizeMB", "oplogSize")
            .map(str::parse::<u64>)
            .transpose();
        let oplog = oplog.map_err(|_| "replication.oplogSizeMB is no whole number".to_owned())?;
        let compressor = "storage.wiredTiger.collectionConfig.blockCompressor";
        let set = get("replication.replSetName", "replSet").or_else(|| get("replication.replSet", ""));

        Ok(MongodConf {
            subdirectories: Subdirectories {
                per_database: flag("storage.directoryPerDB", "directoryperdb")?,
                for_indexes: flag(
                    "storage.wiredTiger.engineConfig.directoryForIndexes",
                    "wiredTigerDirectoryForIndexes",
                )?,
            },
            // A server reads the tables of any compressor, so one that the writer lacks is no obstacle.
            compressor: get(compressor, "wiredTigerCollectionBlockCompressor").and_then(Compressor::named),
            oplog_bytes: oplog.filter(|size| *size > 0).map(|size| size.saturating_mul(1 << 20)),
            set: set.and_then(|set| set.split('/').next()).map(str::to_owned),
            role: role.map(str::to_owned),
        })
    }

    /// Why a server with these settings would not work on the directory of this replica set, with this role in a cluster.
    pub fn mismatch_with(&self, set: Option<&str>, role: Option<&str>) -> Option<String> {
        if let Some(configured) = self.role.as_deref().filter(|configured| Some(*configured) != role) {
            return Some(format!(
                "the mongod.conf has the role {configured}, and the directory is for {}; specify the file of that server, or write a \
                 cluster's member with --cluster-member and --only-member",
                role.unwrap_or("no sharded cluster")
            ));
        }

        let configured = self.set.as_deref().filter(|configured| Some(*configured) != set)?;
        Some(match (set, role) {
            (Some(set), Some(_)) => format!(
                "the mongod.conf has the replica set {configured}, and the directory is for {set}; \
                 write --cluster-member MEMBER={configured}/HOST:PORT"
            ),
            (Some(set), None) => {
                format!(
                    "the mongod.conf has the replica set {configured}, and the directory is for {set}; write --replica-set {configured}"
                )
            }
            (None, _) => {
                format!(
                    "the mongod.conf has the replica set {configured}; add --replica-set {configured} --member HOST:PORT"
                )
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_write_the_file_gives_the_same_settings() {
        let wanted = MongodConf {
            subdirectories: Subdirectories {
                per_database: true,
                for_indexes: true,
            },
            compressor: Some(Compressor::Zstd),
            oplog_bytes: Some(2048 << 20),
            set: Some("rs0".to_owned()),
            role: Some("shardsvr".to_owned()),
        };
        for text in [
            "# mongod.conf\r\nstorage:\r\n  directoryPerDB: true\r\n  wiredTiger:\r\n    engineConfig: {directoryForIndexes: 'true'}\r\n    \
             collectionConfig.blockCompressor: zstd\r\nreplication:\r\n  replSetName: \"rs0\"\r\n  oplogSizeMB: 2048\r\n\
             sharding.clusterRole: shardsvr\r\nsetParameter:\r\nnet: {bindIp: [a, b], tls: {certificateKeyFilePassword: {__exec: x}}}",
            "directoryperdb = true # a: b\nwiredTigerDirectoryForIndexes=true\n\nwiredTigerCollectionBlockCompressor=zstd\n\
             replSet=rs0/db1:27017\noplogSize=2048\nshardsvr=true",
        ] {
            assert_eq!(MongodConf::parse(text).as_ref(), Ok(&wanted), "{text}");
        }
        assert_eq!(MongodConf::parse("# nothing\n"), Ok(MongodConf::default()));
        assert_eq!(wanted.mismatch_with(Some("rs0"), Some("shardsvr")), None);
        assert!(
            wanted
                .mismatch_with(Some("sh0"), Some("shardsvr"))
                .unwrap()
                .contains("MEMBER=rs0/")
        );
        assert!(
            wanted
                .mismatch_with(Some("rs0"), None)
                .unwrap()
                .contains("role shardsvr")
        );
    }

    #[test]
    fn a_file_that_no_directory_fits_is_rejected() {
        for (text, why) in [
            ("storage: {engine: inMemory}", "--to-uri"),
            ("security:\n  enableEncryption: true", "--to-uri"),
            ("storage: {directoryPerDB: maybe}", "neither true nor false"),
            ("__rest: https://example.org/conf", "--outputConfig"),
            ("storage:\n\tdirectoryPerDB: true", "tab"),
        ] {
            let error = MongodConf::parse(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
