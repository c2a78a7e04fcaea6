//! The result of `restore --to-dbpath`: what the directories lack, and the commands that follow.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use headwater_dbpath::{Builder, Seed, Subdirectories, Written};
use headwater_model::Ts;
use headwater_protocol::admin::{At, RestoreView, Topology};
use headwater_protocol::redact;
use serde::Serialize;

use crate::cli::commands::past::{printable, quoted};
use crate::output::pairs;

/// The version of ICU in MongoDB's own builds.
const USUAL_ICU: &str = "57.1";
/// Where a mongod or mongos listens by default.
const LOCAL: &str = "mongodb://localhost:27017";

/// A finished restore to data directories.
#[derive(Serialize)]
pub struct Done {
    #[serde(flatten)]
    pub restore: RestoreView,
    directories: Vec<Written>,
    /// The commands that write the directories of further hosts.
    repeat: Vec<String>,
    /// The commands that start the servers, in order.
    start: Vec<Start>,
    /// The command that completes the indexes, and so says that the servers are usable.
    build_indexes: String,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Start {
    /// Where the command runs; `None` if any host will do.
    host: Option<String>,
    command: String,
}

/// The servers that start on the directories.
pub struct Servers<'a> {
    pub topology: &'a Topology,
    pub subdirectories: Subdirectories,
    /// Their `mongod.conf`.
    pub conf: Option<&'a Path>,
}

impl Done {
    pub fn new(mut restore: RestoreView, mut directories: Vec<Written>, servers: &Servers<'_>, at: &At) -> Done {
        // The config servers come first, since they are started first.
        directories.sort_by_key(|directory| !directory.replica_set.as_ref().is_some_and(|set| set.is_config));
        restore.documents_done = directories.iter().map(|directory| directory.documents).sum();
        restore.bytes_done = directories.iter().map(|directory| directory.bytes).sum();

        let is_cluster = matches!(servers.topology, Topology::Cluster(_));
        let is_merged = !is_cluster && !restore.plan.members.is_empty();
        let mut warnings = list_unwritten(&mut restore, &directories, is_merged);
        let paths = Vec::from_iter(directories.iter().map(|directory| path(&directory.path))).join(" ");
        if directories
            .iter()
            .any(|directory| directory.path.metadata().is_ok_and(|found| found.uid() == 0))
        {
            warnings.push(format!(
                "only root can open the files; for a server that runs as mongodb: chown -R mongodb: {paths}"
            ));
        }

        let mut start: Vec<Start> = directories
            .iter()
            .flat_map(|directory| start_commands(directory, servers))
            .collect();
        let at = match at {
            At::Snapshot(id) => format!("snapshot:{id}"),
            _ => Ts::from(restore.plan.at).to_string(),
        };

        let arguments = std::env::args_os()
            .skip(1)
            .map(|argument| argument.to_string_lossy().into_owned());
        let command = command_for_other_hosts(arguments, &at);
        let command_for = |directory: &Written| format!("{command} --to-dbpath {}", path(&directory.path));

        let (repeat, uri): (Vec<String>, String) = match servers.topology {
            Topology::Standalone => (Vec::new(), LOCAL.to_owned()),
            Topology::ReplicaSet(set) => {
                let repeat = if set.hosts.len() > 1 {
                    directories.iter().map(command_for).collect()
                } else {
                    Vec::new()
                };
                (
                    repeat,
                    format!("mongodb://{}/?replicaSet={}", set.hosts.join(","), set.name),
                )
            }
            Topology::Cluster(cluster) => {
                let config = cluster.address(restore.plan.replica_set.set());
                start.push(Start {
                    host: None,
                    command: format!("mongos --configdb {}", quoted(&config)),
                });
                let command_for_member = |member: &String| {
                    let is_own = |directory: &&Written| {
                        directory
                            .replica_set
                            .as_ref()
                            .is_some_and(|set| set.name == cluster.set_of(member))
                    };
                    // With --only-member, every host has the same path.
                    let directory = directories.iter().find(is_own).or(directories.first())?;
                    Some(format!("{} --only-member {member}", command_for(directory)))
                };
                (
                    cluster.hosts.keys().filter_map(command_for_member).collect(),
                    LOCAL.to_owned(),
                )
            }
        };

        if repeat.iter().any(|command| command.contains("***")) {
            warnings.push("replace *** with the credentials in the commands for other hosts".to_owned());
        }
        Done {
            restore,
            directories,
            repeat,
            start,
            build_indexes: format!("headwater build-indexes {paths} --to-uri {}", quoted(&uri)),
            warnings,
        }
    }

    /// The lines after those of every restore.
    pub fn text(&self) -> String {
        if super::verdict::differs(&self.restore) {
            return String::new();
        }

        let servers = self
            .directories
            .first()
            .map(|directory| directory.servers.join(" or "))
            .unwrap_or_default();
        let mut lines = vec![(
            "servers",
            format!("MongoDB {servers}, run by the owner of the files, with your settings for authentication and TLS"),
        )];

        if !self.repeat.is_empty() {
            lines.push((
                "other hosts",
                "get a copy of their directory before any server starts on it, or run".to_owned(),
            ));
            lines.extend(self.repeat.iter().map(|command| ("", command.clone())));
        }

        lines.extend(self.start.iter().map(|Start { host, command }| match host {
            Some(host) => ("start", format!("{command}  # on {host}")),
            None => ("start", command.clone()),
        }));
        lines.push(("then", self.build_indexes.clone()));
        lines.extend(self.warnings.iter().map(|warning| ("warning", warning.clone())));
        format!("\n\n{}", pairs(&lines))
    }
}

/// Adds the indexes that were not written to the lists of a restore. Returns the warnings.
/// `is_merged` says that the shards of a cluster were restored into one directory.
fn list_unwritten(restore: &mut RestoreView, directories: &[Written], is_merged: bool) -> Vec<String> {
    let mut warnings = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for index in directories.iter().flat_map(|directory| &directory.unwritten_indexes) {
        let name = printable(&format!("index {} of {}", index.name, index.namespace));
        let (list, fix) = match index.built_by {
            Builder::Start => (&mut restore.remarks, "the server builds it during its first start"),
            Builder::Members => (&mut restore.remarks, "the members build it after their start"),
            Builder::Command => (
                &mut restore.left_out,
                "`headwater build-indexes DIR --to-uri URI` builds it",
            ),
            Builder::Nobody => (
                &mut restore.left_out,
                "remove the duplicates, and `headwater build-indexes DIR --to-uri URI` builds it",
            ),
        };

        let line = format!("{name}: {}; {fix}", index.reason);
        // Each shard reports the same index.
        if seen.insert(line.clone()) {
            list.push(line);
        }

        if is_merged && (index.unique || index.built_by == Builder::Start) {
            warnings.insert(format!(
                "{name} was not checked for equal keys on different shards; if its build fails, restore with --to-uri"
            ));
        }
        if index.unique {
            warnings.insert(format!(
                "the unique {name} is not enforced until it is built: keep applications disconnected"
            ));
        }
    }

    let unusual = directories
        .iter()
        .flat_map(|directory| &directory.collation_versions)
        .filter(|version| *version != USUAL_ICU);
    warnings.extend(unusual.map(|version| {
        format!(
            "the collations need a mongod with ICU {}, as the source had; MongoDB's own builds have {USUAL_ICU}",
            printable(version)
        )
    }));
    warnings.into_iter().collect()
}

fn path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

fn start_commands(directory: &Written, servers: &Servers<'_>) -> Vec<Start> {
    let is_cluster = matches!(servers.topology, Topology::Cluster(_));
    let mut words = vec![format!("mongod --dbpath {}", path(&directory.path))];
    words.extend(servers.conf.map(|conf| format!("--config {}", path(conf))));
    words.extend(servers.subdirectories.arguments().map(str::to_owned));
    let command = words.join(" ");

    let Some(Seed {
        name,
        members,
        is_config,
    }) = &directory.replica_set
    else {
        return vec![Start { host: None, command }];
    };

    let role = match (is_config, is_cluster) {
        (true, _) => " --configsvr",
        (_, true) => " --shardsvr",
        _ => "",
    };
    let start = |member: &String| {
        let (host, port) = member.rsplit_once(':').unwrap_or_default();
        let ipv6 = if host.starts_with('[') { " --ipv6" } else { "" };
        let host = host.trim_matches(['[', ']']);
        Start {
            host: Some(host.to_owned()),
            command: format!("{command} --replSet {name}{role}{ipv6} --bind_ip {host} --port {port}"),
        }
    };
    members.iter().map(start).collect()
}

/// The command with these arguments, for a fixed point in time, and without its directory, its member and passwords.
fn command_for_other_hosts(mut arguments: impl Iterator<Item = String>, at: &str) -> String {
    let mut words = vec!["headwater".to_owned()];
    while let Some(argument) = arguments.next() {
        let (flag, value) = argument
            .split_once('=')
            .map_or((&*argument, None), |(flag, value)| (flag, Some(value)));
        match (flag, value) {
            ("--at" | "--only-member" | "--to-dbpath", None) => _ = arguments.next(),
            ("--at" | "--only-member" | "--to-dbpath", Some(_)) => {}
            ("--store", None) => {
                let store = arguments.next().unwrap_or_default();
                words.extend([flag.to_owned(), quoted(&redact::argument(&store))]);
            }
            ("--store", Some(store)) => words.push(quoted(&format!("{flag}={}", redact::argument(store)))),
            _ if argument.contains('@') => words.push(quoted(&redact::text(&argument))),
            _ => words.push(quoted(&argument)),
        }
    }
    format!("{} --at {at}", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repeated_command_has_a_fixed_time_and_no_password() {
        let again = |line: &str| command_for_other_hosts(line.split('|').map(str::to_owned), "5,1");
        let typed =
            "restore|--at|-15m|--only-member=sh0|--to-dbpath|x|--ns-include|my data.*|--store|s3://b/p?region=eu";
        assert_eq!(
            again(typed),
            "headwater restore --ns-include 'my data.*' --store 's3://b/p?region=eu' --at 5,1"
        );
        assert!(!again("restore|--at=latest|--store=mongodb://ann:hush@db/backups").contains("hush"));
        assert_eq!(
            again("restore|--store|s3://id:hush@b/p?region=eu&proxy=http%3A%2F%2Fu%3Ahush%40p"),
            "headwater restore --store 's3://***@b/p?region=eu&proxy=***@p' --at 5,1"
        );
    }
}
