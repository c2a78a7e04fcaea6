//! Rejects as a source a replica set that is itself a backing store of this cluster. Every byte written to it would be
//! an oplog entry that must be stored in turn, and one failure would destroy source and backup together. This file only
//! decides; it has no side effects.

use std::collections::BTreeSet;

use headwater_mongo::ConnectionString;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::backend::mongodb::BackingSet;

const DEFAULT_PORT: &str = "27017";

fn backing_store_error(set: &BackingSet) -> RequestError {
    let message = format!(
        "replica set {} holds the store of this cluster: it would be backed up into itself. Back it up with a cluster \
         that uses another store",
        set.name
    );
    RequestError::new(RequestErrorKind::Invalid, message)
}

/// The host in lower case, with a port.
fn normalize(host: &str) -> String {
    let host = host.trim().to_lowercase();
    match host.rsplit_once(':') {
        Some((_, port)) if !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => format!("{host}:{DEFAULT_PORT}"),
    }
}

fn has_any_host(set: &BackingSet, mut hosts: impl Iterator<Item = String>) -> bool {
    let own: Vec<String> = set.hosts.iter().map(|host| normalize(host)).collect();
    hosts.any(|host| own.contains(&host))
}

/// The hosts that a connection string names, in one spelling; empty if the string cannot be parsed.
pub fn hosts_of(uri: &str) -> BTreeSet<String> {
    ConnectionString::parse(uri).map_or(BTreeSet::new(), |parsed| {
        // An SRV name has no port, so it never equals a host.
        let spelled = |host: &String| if parsed.is_srv() { host.clone() } else { normalize(host) };
        parsed.hosts().iter().map(spelled).collect()
    })
}

/// Rejects a connection string that names a member of a backing store.
pub fn check_uri(uri: &str, sets: &[BackingSet]) -> Result<(), RequestError> {
    let hosts = hosts_of(uri);
    sets.iter()
        .find(|set| has_any_host(set, hosts.iter().cloned()))
        .map_or(Ok(()), |set| Err(backing_store_error(set)))
}

/// Rejects a source that turns out to be a backing store, whichever addresses were used to reach it.
///
/// Names such as `localhost:27017` repeat between machines, so another `replicaSetId` clears a source. The same one alone proves
/// nothing, since a clone has it too.
pub fn check_source(name: &str, hosts: &[String], id: Option<&str>, sets: &[BackingSet]) -> Result<(), RequestError> {
    let has_other_id = |set: &BackingSet| set.id.as_deref().zip(id).is_some_and(|(own, found)| own != found);
    let is_same_set = |set: &&BackingSet| {
        set.name == name && !has_other_id(set) && has_any_host(set, hosts.iter().map(|host| normalize(host)))
    };
    sets.iter()
        .find(is_same_set)
        .map_or(Ok(()), |set| Err(backing_store_error(set)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backing_store_is_known_by_its_members() {
        let sets = [BackingSet {
            name: "store".into(),
            id: None,
            hosts: vec!["A.example".into(), "b:1".into()],
        }];
        for (uri, refused) in [
            ("mongodb://a.example/", true),
            ("mongodb://u:p@x,A.EXAMPLE:27017/?replicaSet=store", true),
            ("mongodb://b:1", true),
            ("mongodb://b:2,c", false),
            ("mongodb+srv://cluster.example", false),
            ("mongodb://b:1/?appName=me@site", true),
        ] {
            assert_eq!(check_uri(uri, &sets).is_err(), refused, "{uri}");
        }
        for (name, host, refused) in [("store", "b:1", true), ("store", "d:1", false), ("rs0", "b:1", false)] {
            assert_eq!(
                check_source(name, &[host.to_owned()], None, &sets).is_err(),
                refused,
                "{name} {host}"
            );
        }
    }

    #[test]
    fn a_source_with_the_names_of_the_store_is_told_apart_by_its_id() {
        let hosts = vec!["localhost:27017".to_owned()];
        let sets = [BackingSet {
            name: "rs0".into(),
            hosts: hosts.clone(),
            id: Some("01".into()),
        }];
        let is_accepted = |id| check_source("rs0", &hosts, id, &sets).is_ok();
        assert_eq!([Some("02"), Some("01"), None].map(is_accepted), [true, false, false]);
    }
}
