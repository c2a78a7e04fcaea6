//! What is known of a data directory before the first document.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use headwater_dbpath::{foreseen_doubt, servers_for};
use headwater_model::limits::REPLICA_SET_MEMBERS_MAX;
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::Chosen;
use headwater_point_in_time::routing::Routing;
use headwater_point_in_time::source::{Source, SourceError};
use headwater_protocol::admin::{ClusterHosts, RestorePlanView, Topology};

use super::contents::Compatibility;
use crate::load::index_label;

/// Checks the names and addresses of the new servers, which no server checks before it has the data.
pub fn check(topology: &Topology) -> Result<(), String> {
    let sets = match topology {
        Topology::Standalone => Vec::new(),
        Topology::ReplicaSet(set) => vec![(set.name.as_str(), &set.hosts)],
        Topology::Cluster(cluster) => match &cluster.only {
            Some(only) if !cluster.hosts.contains_key(only) => {
                return Err(format!(
                    "{only:?} is not a member with hosts; specify one that has hosts"
                ));
            }
            // The name of a member becomes that of a directory.
            _ if let Some(member) = cluster.hosts.keys().find(|member| !is_name(member)) => {
                return Err(format!(
                    "{member:?} is not a valid replica set name; use letters, digits and -_."
                ));
            }
            _ => cluster
                .hosts
                .iter()
                .map(|(member, hosts)| (cluster.set_of(member), hosts))
                .collect(),
        },
    };

    let mut addresses = BTreeSet::new();
    let mut names = BTreeSet::new();
    for (name, hosts) in sets {
        if !names.insert(name) {
            return Err(format!(
                "two replica sets would be called {name}; give each its own name"
            ));
        }
        if !is_name(name) {
            return Err(format!(
                "{name:?} is not a valid replica set name; use letters, digits and -_."
            ));
        }
        if !(1..=REPLICA_SET_MEMBERS_MAX).contains(&hosts.len()) {
            return Err(format!(
                "the replica set {name} needs 1 to {REPLICA_SET_MEMBERS_MAX} members"
            ));
        }

        for host in hosts {
            if !is_address(host) {
                return Err(format!("{host:?} is not a valid member address; write HOST:PORT"));
            }
            if !addresses.insert(host.to_lowercase()) {
                return Err(format!("{host} is named twice; give each member its own host or port"));
            }
        }
    }

    let is_local = |host: &String| {
        ["localhost:", "127.", "[::1]"]
            .iter()
            .any(|start| host.starts_with(start))
    };
    if addresses.iter().any(is_local) && !addresses.iter().all(is_local) {
        Err("MongoDB rejects a mixture of localhost and other hosts; use names that all members can reach".to_owned())
    } else {
        Ok(())
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphanumeric() || c == '_')
        && text.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c))
}

fn is_address(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = bracketed.map_or(is_name(host), |ip| ip.parse::<Ipv6Addr>().is_ok());
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// A warning for each replica set that gets the name of its shard in place of its own.
pub fn renamed_sets<'a>(routing: &'a Routing, new: &'a ClusterHosts) -> impl Iterator<Item = String> {
    let by_shard = routing
        .shards()
        .iter()
        .filter(|(shard, _)| new.hosts.contains_key(*shard) && !new.sets.contains_key(*shard));
    by_shard.filter(|(shard, set)| shard != set).map(|(shard, set)| {
        format!(
            "the replica set of shard {shard} was called {set}, and will be called {shard}: change replSetName, or write \
             --cluster-member {set}=… to keep the name"
        )
    })
}

/// Adds to a plan which servers fit, and which indexes they have to build.
pub async fn foresee(source: &dyn Source, chosen: &Chosen, view: &mut RestorePlanView) -> Result<(), SourceError> {
    let compatibility = Compatibility::of(source).await?.text;
    view.remarks.push(match servers_for(&compatibility) {
        Ok(servers) => format!("MongoDB {} starts on this directory", servers.join(" or ")),
        Err(untested) => format!("{untested}; restore with --to-uri"),
    });
    view.feature_compatibility = Some(compatibility);

    for item in &chosen.items {
        let Some(data) = &item.data else { continue };
        let to = &item.to;

        for index in data.indexes.iter().filter(|index| !index.contains_key("clustered")) {
            let doubt = definitions::encode(index).ok().and_then(|index| foreseen_doubt(&index));
            let name = index_label(index, to);
            match doubt {
                _ if data.documents == 0 => {}
                Some(doubt) => view
                    .remarks
                    .push(format!("a server has to build {name}, unless it is empty: {doubt}")),
                None if index.contains_key("collation") => {
                    view.unchecked
                        .push(format!("whether {name} has text, for which a server has to build it"));
                }
                None => {}
            }
        }

        if data.options.get_document("clusteredIndex").is_ok() && data.options.contains_key("collation") {
            view.unchecked.push(format!(
                "whether an _id of {to} has text, with which only --to-uri can restore it"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use headwater_protocol::admin::ReplicaSetHosts;

    use super::*;

    #[test]
    fn a_configuration_that_servers_would_reject_is_rejected_first() {
        for (name, hosts, error) in [
            ("rs-0", "db1.example:1 10.0.0.1:2 [fd00::1]:3", ""),
            ("../rs", "a:1", "not a valid replica set name"),
            ("rs", "", "needs 1 to 50"),
            ("rs", "a:70000", "HOST:PORT"),
            ("rs", "mongodb://a:1", "HOST:PORT"),
            ("rs", "fd00::1", "HOST:PORT"),
            ("rs", "a:1 A:1", "twice"),
            ("rs", "a:1 localhost:1", "mixture"),
        ] {
            let (name, hosts) = (name.to_owned(), hosts.split_whitespace().map(str::to_owned).collect());
            let found = check(&Topology::ReplicaSet(ReplicaSetHosts { name, hosts }))
                .err()
                .unwrap_or_default();
            assert!(
                found.contains(error) && found.is_empty() == error.is_empty(),
                "{error}: {found}"
            );
        }
    }
}
