//! The options of `restore --to-dbpath`, and `headwater build-indexes`, which completes such a restore.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use headwater_client::exit::Exit;
use headwater_client::failure::{Failure, Outcome, file_fault};
use headwater_config::quantity;
use headwater_dbpath::{Claim, Compressor, Options, PENDING_INDEXES};
use headwater_model::written;
use headwater_protocol::admin::{ClusterHosts, ReplicaSetHosts, Topology};
use headwater_restore::dbpath::{check, pending_indexes};
use headwater_restore::load::{LoadFault, Target, build_indexes};
use serde_json::json;

use super::receive::{Directories, failure, free_bytes};
use crate::cli::past::printable;
use crate::cli::{typed, uri};
use crate::output::Format;

/// The bounds within which MongoDB takes a twentieth of the free space for the oplog. The lower one holds for users too.
const OPLOG_BYTES: (u64, u64) = (990 << 20, 50 << 30);
/// The largest oplog of MongoDB.
const OPLOG_MAX_BYTES: u64 = 1 << 50;

/// The options of data directories.
#[derive(Clone, Debug, PartialEq, Default, Args)]
#[command(next_help_heading = "With --to-dbpath")]
#[command(group(ArgGroup::new("replicated").args(["replica_set", "cluster_member"])))]
pub struct Dbpath {
    /// Name of a new replica set whose members start on copies of the directory, without an initial sync
    #[arg(long, value_name = "NAME", requires = "member", value_parser = typed::text)]
    replica_set: Option<String>,
    /// Members of that replica set; may be repeated
    #[arg(long, value_name = "HOST:PORT", num_args = 1.., requires = "replica_set", conflicts_with = "cluster_member")]
    member: Vec<String>,
    /// For a new sharded cluster: the servers of each shard and of the config servers. Each gets the directory DIR/MEMBER
    #[arg(long, value_name = "MEMBER=HOST:PORT,…", value_parser = cluster_member)]
    cluster_member: Vec<(String, String)>,
    /// Write only the directory of this member of the cluster, as DIR itself
    #[arg(
        long,
        value_name = "MEMBER",
        requires = "cluster_member",
        conflicts_with = "replica_set"
    )]
    only_member: Option<String>,
    /// Size of the oplog [default: 5 % of the free space, from 990MiB to 50GiB]
    #[arg(long, value_name = "SIZE", requires = "replicated", value_parser = oplog_size)]
    oplog_size: Option<u64>,
    /// Compressor for collections that do not specify one: snappy, zstd or none [default: snappy]
    #[arg(long, value_name = "NAME", value_parser = compressor)]
    compressor: Option<Compressor>,
    /// Start even if the data would not fit without compression
    #[arg(long)]
    skip_space_check: bool,
}

fn cluster_member(text: &str) -> Result<(String, String), &'static str> {
    // The second form is that of `sh.status()`.
    let (name, hosts) = written::value(text)
        .split_once(['=', '/'])
        .ok_or("write MEMBER=HOST:PORT,HOST:PORT")?;
    Ok((name.trim().to_owned(), hosts.to_owned()))
}

fn oplog_size(text: &str) -> Result<u64, String> {
    match quantity::bytes(text).map_err(|e| e.to_string())? {
        // Users write the least size of MongoDB as 990MB.
        size @ 990_000_000..=OPLOG_MAX_BYTES => Ok(size.max(OPLOG_BYTES.0)),
        _ => Err("MongoDB accepts 990MiB to 1PiB; write a size with its unit, such as 20GiB".to_owned()),
    }
}

fn compressor(text: &str) -> Result<Compressor, &'static str> {
    Compressor::named(&written::value(text).to_lowercase()).ok_or("write snappy, zstd or none")
}

/// The addresses in a list, each with a port.
fn hosts(list: &str) -> impl Iterator<Item = String> {
    let hosts = list
        .split([',', ' ', '\n'])
        .map(written::value)
        .filter(|host| !host.is_empty());
    hosts
        .map(str::to_lowercase)
        .map(|host| match host.contains(':') && !host.ends_with(']') {
            true => host,
            false => host + ":27017",
        })
}

impl Dbpath {
    /// The servers that start on the directories.
    pub fn topology(&self) -> Topology {
        let mut members = BTreeMap::<String, Vec<String>>::new();
        for (name, list) in &self.cluster_member {
            members.entry(name.clone()).or_default().extend(hosts(list));
        }
        match &self.replica_set {
            Some(name) => Topology::ReplicaSet(ReplicaSetHosts {
                name: name.clone(),
                hosts: self.member.iter().flat_map(|list| hosts(list)).collect(),
            }),
            None if members.is_empty() => Topology::Standalone,
            None => Topology::Cluster(ClusterHosts {
                hosts: members,
                only: self.only_member.clone(),
            }),
        }
    }

    /// The directories for the path of `--to-dbpath`, if all of them can be written.
    pub fn directories(&self, root: Option<&Path>) -> Outcome<Option<Directories>> {
        let root = match root {
            Some(root) => root.to_owned(),
            None if *self == Dbpath::default() => return Ok(None),
            None => {
                let failure = Failure::new(
                    Exit::Usage,
                    "an option for data directories is given without --to-dbpath",
                );
                return Err(failure.help("`headwater restore --help` lists these options; omit them"));
            }
        };
        let topology = self.topology();
        check(&topology).map_err(|why| Failure::new(Exit::Usage, why))?;
        let paths: BTreeMap<String, PathBuf> = match topology {
            Topology::Standalone => [(String::new(), root.clone())].into(),
            Topology::ReplicaSet(ReplicaSetHosts { name, .. })
            | Topology::Cluster(ClusterHosts { only: Some(name), .. }) => [(name, root.clone())].into(),
            Topology::Cluster(cluster) => cluster
                .hosts
                .keys()
                .map(|name| (name.clone(), root.join(name)))
                .collect(),
        };
        paths
            .values()
            .try_for_each(|path| Claim::check(path).map_err(|e| failure(path, e)))?;
        let usual = (free_bytes(&root).unwrap_or(0) / 20).clamp(OPLOG_BYTES.0, OPLOG_BYTES.1);
        let options = Options {
            compressor: self.compressor.unwrap_or_default(),
            oplog_bytes: self.oplog_size.unwrap_or(usual).next_multiple_of(1 << 20),
        };
        Ok(Some(Directories {
            root,
            paths,
            options,
            checks_space: !self.skip_space_check,
        }))
    }
}

/// Build the indexes that a restored data directory lacks.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:\n  headwater build-indexes /var/lib/mongodb --to-uri mongodb://localhost:27017\n")]
pub struct BuildIndexes {
    /// Directories that `restore --to-dbpath` has written
    #[arg(value_name = "DIR", required = true, value_parser = typed::path())]
    directories: Vec<PathBuf>,
    /// Connection string of the server, replica set or mongos that serves these directories; omit the password to be
    /// prompted
    #[arg(long, value_name = "URI", env = "HEADWATER_TARGET_URI", hide_env_values = true, value_parser = typed::text)]
    #[arg(required_unless_present = "to_uri_file")]
    to_uri: Option<String>,
    /// Read --to-uri from this file; - for standard input
    #[arg(long, value_name = "FILE")]
    to_uri_file: Option<PathBuf>,
}

impl BuildIndexes {
    /// Runs the command.
    pub async fn run(self, format: Format) -> Outcome {
        let uri = uri::from_file_or(self.to_uri_file.as_deref(), self.to_uri)?;
        let uri = uri::TARGET.with_password(uri.unwrap_or_default())?;
        let (target, mut left_out) = (Target::new(&uri, 1).await.map_err(server_failure)?, Vec::new());
        for directory in &self.directories {
            left_out.extend(build_pending(directory, &target).await?);
        }
        format.print(&json!({ "left_out": left_out }), |_| match left_out.is_empty() {
            true => "The indexes that were left to this command are built.".to_owned(),
            false => left_out
                .iter()
                .map(|line| format!("left out: {}\n", printable(line)))
                .collect(),
        })?;
        match left_out.len() {
            0 => Ok(()),
            count => Err(Failure::new(
                Exit::Incomplete,
                format!("the server has rejected {count} of the indexes"),
            )),
        }
    }
}

/// Builds the indexes that a directory lists, and returns those that the server has rejected.
pub async fn build_pending(directory: &Path, target: &Target) -> Outcome<Vec<String>> {
    let path = directory.join(PENDING_INDEXES);
    let file = match std::fs::read(&path) {
        Err(e) if e.kind() == ErrorKind::NotFound && directory.join("WiredTiger").exists() => Vec::new(),
        file => file.map_err(|e| {
            file_fault("read", &path, &e).help("specify a directory that `restore --to-dbpath` has written")
        })?,
    };
    let chosen = pending_indexes(&file).map_err(|e| Failure::new(Exit::Failed, format!("{}: {e}", path.display())))?;
    let begins = |name: &str| eprintln!("building indexes of {}", printable(name));
    build_indexes(&chosen, target, begins).await.map_err(server_failure)
}

/// The failure of work on a server.
pub fn server_failure(fault: LoadFault) -> Failure {
    let exit = match fault {
        LoadFault::Uri { .. } => Exit::Usage,
        LoadFault::Unfit { .. } => Exit::Conflict,
        _ => Exit::Failed,
    };
    Failure::new(exit, fault.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_and_sizes_are_read_as_people_type_them() {
        let typed = "DB1, \"db2:27018\" [fd00::1],\r\n";
        assert_eq!(
            hosts(typed).collect::<Vec<_>>(),
            ["db1:27017", "db2:27018", "[fd00::1]:27017"]
        );
        assert_eq!(cluster_member("sh0/a:1,b:2"), cluster_member("sh0 =a:1,b:2"));
        assert_eq!(oplog_size("990MB"), Ok(990 << 20));
        assert!(oplog_size("2048").is_err());
    }
}
