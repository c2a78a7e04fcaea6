//! The options of `restore --to-dbpath`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::quantity;
use headwater_dbpath::{Claim, Compressor, Options, Subdirectories};
use headwater_model::Parallelism;
use headwater_model::written;
use headwater_protocol::admin::{ClusterHosts, ReplicaSetHosts, RestorePlanView, Topology};
use headwater_restore::dbpath::check;

use super::mongod_conf::MongodConf;
use super::receive::{Directories, free_bytes, unfinished_policy, writer_error};
use crate::cli::support::typed;

/// The smallest oplog of MongoDB.
const OPLOG_MIN_BYTES: u64 = 990 << 20;
/// By default MongoDB takes a twentieth of the free space for the oplog, but no more than this.
const OPLOG_DEFAULT_MAX_BYTES: u64 = 50 << 30;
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
    /// For a new sharded cluster: the servers of each member, which gets the directory DIR/MEMBER. MEMBER is the name of its
    /// replica set or shard; MEMBER=SET/HOST:PORT,… gives the new set another name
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
    /// For a server with storage.directoryPerDB
    #[arg(long, alias = "directoryperdb")]
    directory_per_db: bool,
    /// For a server with storage.wiredTiger.engineConfig.directoryForIndexes
    #[arg(long)]
    directory_for_indexes: bool,
    /// Fit the directory to this mongod.conf: its subdirectories, compressor and oplog size
    #[arg(long, alias = "mongod-conf", value_name = "FILE", value_parser = typed::path())]
    pub mongod_config: Option<PathBuf>,
    /// Build the remaining indexes with a private mongod, so that the directory is complete [default: the mongod in PATH]
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "mongod", value_parser = typed::path())]
    pub mongod: Option<PathBuf>,
    /// Start even if the data would not fit without compression
    #[arg(long)]
    skip_space_check: bool,
    /// For Jobs and init containers: do nothing if the directory has a database, and start over after an unfinished restore
    #[arg(long, conflicts_with = "mongod")]
    pub if_empty: bool,
    /// For Jobs: with --if-empty, fail if the directory has a database that is not from this restore
    #[arg(long, requires = "if_empty")]
    pub reject_other: bool,
}

fn cluster_member(text: &str) -> Result<(String, String), &'static str> {
    // The second form is that of `sh.status()`.
    let (name, hosts) = written::value(text)
        .split_once(['=', '/'])
        .ok_or("write MEMBER=HOST:PORT,HOST:PORT")?;
    Ok((name.trim().to_owned(), hosts.to_owned()))
}

fn oplog_size(text: &str) -> Result<u64, String> {
    match quantity::bytes(text).map_err(|error| error.to_string())? {
        // Users write the least size of MongoDB as 990MB.
        size @ 990_000_000..=OPLOG_MAX_BYTES => Ok(size.max(OPLOG_MIN_BYTES)),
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
    hosts.map(str::to_lowercase).map(|host| {
        if host.contains(':') && !host.ends_with(']') {
            host
        } else {
            host + ":27017"
        }
    })
}

impl Dbpath {
    /// The servers that start on the directories.
    pub fn topology(&self) -> Topology {
        let mut members = BTreeMap::<String, Vec<String>>::new();
        let mut sets = BTreeMap::new();
        for (name, list) in &self.cluster_member {
            let mut list = list.as_str();
            if let Some((set, rest)) = list.split_once('/') {
                sets.insert(name.clone(), written::value(set).to_owned());
                list = rest;
            }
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
                sets,
                only: self.only_member.clone(),
            }),
        }
    }

    /// The settings of the server, if the user has named its file.
    pub fn conf(&self) -> Outcome<MongodConf> {
        self.mongod_config
            .as_deref()
            .map_or_else(|| Ok(MongodConf::default()), MongodConf::read)
    }

    /// Rejects a plan whose directories a server with these settings would not start on.
    pub fn check(&self, conf: &MongodConf, plan: &RestorePlanView) -> Outcome {
        let topology = self.topology();
        let mismatch = match &topology {
            Topology::Standalone => conf.mismatch_with(None, None),
            Topology::ReplicaSet(set) => conf.mismatch_with(Some(set.name.as_str()), None),
            // One file cannot fit all members of a cluster, so it is checked only with `--only-member`.
            Topology::Cluster(cluster) => cluster.only.as_deref().and_then(|only| {
                let role = if only == plan.replica_set.set() {
                    "configsvr"
                } else {
                    "shardsvr"
                };
                conf.mismatch_with(Some(cluster.set_of(only)), Some(role))
            }),
        };

        match mismatch {
            Some(reason) => Err(CommandError::new(Exit::Conflict, reason)),
            None => Ok(()),
        }
    }

    /// The directories below the path of `--to-dbpath`, by the name of their replica set.
    pub fn paths(&self, root: &Path) -> BTreeMap<String, PathBuf> {
        match self.topology() {
            Topology::Standalone => [(String::new(), root.to_owned())].into(),
            Topology::ReplicaSet(set) => [(set.name, root.to_owned())].into(),
            Topology::Cluster(cluster) => match &cluster.only {
                Some(only) => [(cluster.set_of(only).to_owned(), root.to_owned())].into(),
                None => cluster
                    .hosts
                    .keys()
                    .map(|member| (cluster.set_of(member).to_owned(), root.join(member)))
                    .collect(),
            },
        }
    }

    /// The directories for the path of `--to-dbpath`, if all of them can be written.
    pub fn directories(
        &self,
        root: Option<&Path>,
        conf: &MongodConf,
        parallelism: Parallelism,
    ) -> Outcome<Option<Directories>> {
        let root = match root {
            Some(root) => root.to_owned(),
            None if *self == Dbpath::default() => return Ok(None),
            None => {
                let error = CommandError::new(
                    Exit::Usage,
                    "an option for data directories is given without --to-dbpath",
                );
                return Err(error.help("`headwater restore --help` lists these options; omit them"));
            }
        };

        check(&self.topology()).map_err(|reason| CommandError::new(Exit::Usage, reason))?;
        let paths = self.paths(&root);
        for path in paths.values() {
            Claim::check(path, unfinished_policy(self.if_empty)).map_err(|error| writer_error(path, error))?;
        }

        let default_oplog_bytes = (free_bytes(&root).unwrap_or(0) / 20).clamp(OPLOG_MIN_BYTES, OPLOG_DEFAULT_MAX_BYTES);
        let oplog_bytes = self
            .oplog_size
            .or(conf.oplog_bytes.map(|bytes| bytes.min(OPLOG_MAX_BYTES)));
        let options = Options {
            compressor: self.compressor.or(conf.compressor).unwrap_or_default(),
            oplog_bytes: oplog_bytes.unwrap_or(default_oplog_bytes).next_multiple_of(1 << 20),
            subdirectories: Subdirectories {
                per_database: self.directory_per_db || conf.subdirectories.per_database,
                for_indexes: self.directory_for_indexes || conf.subdirectories.for_indexes,
            },
            builds_indexes: self.mongod.is_some(),
            parallelism,
        };
        Ok(Some(Directories {
            root,
            paths,
            options,
            checks_space: !self.skip_space_check,
            stamp: None,
        }))
    }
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
