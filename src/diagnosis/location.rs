//! Finds out whether backups would be lost together with this machine, and whether a source runs on it.

use std::path::Path;

use headwater_config::Settings;
use headwater_model::{StoreUri, address, redact};
use headwater_protocol::diagnosis::MachineMarks;

use crate::node;

/// How the names of file systems begin that keep their data on other machines.
const NETWORK_FILE_SYSTEMS: [&str; 7] = ["nfs", "cifs", "smb", "ceph", "lustre", "gpfs", "fuse."];

/// A store that is on this machine, unless a second copy is elsewhere. It reads files.
pub fn store_only_here(settings: &Settings) -> Option<&StoreUri> {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    if settings.copies.iter().any(|copy| !is_here(&copy.uri, &mounts)) {
        return None;
    }
    [&settings.store]
        .into_iter()
        .chain(&settings.oplog_store)
        .find(|store| is_here(store, &mounts))
}

/// Whether all these members of a source run on this machine. It reads files.
pub fn are_here(members: &[MachineMarks]) -> bool {
    let statistics = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let own = MachineMarks {
        host_name: node::host_name(),
        booted_s: statistics
            .lines()
            .find_map(|line| line.strip_prefix("btime ")?.parse().ok()),
    };
    !members.is_empty() && members.iter().all(|member| is_same(member, &own))
}

/// The time of the boot decides if both are known, and otherwise the host name.
fn is_same(one: &MachineMarks, other: &MachineMarks) -> bool {
    match one.booted_s.zip(other.booted_s) {
        Some((one, other)) => one == other,
        None => one.host_name == other.host_name,
    }
}

fn is_here(store: &StoreUri, mounts: &str) -> bool {
    let url = match store {
        StoreUri::File(directory) => {
            let directory = directory.canonicalize().unwrap_or_else(|_| directory.clone());
            return !is_on_network(&directory, mounts);
        }
        StoreUri::Mongodb(store) => Some(&store.connection),
        StoreUri::S3(store) => store.endpoint.as_ref(),
        StoreUri::Google(store) => store.endpoint.as_ref(),
        StoreUri::Azure(store) => store.endpoint.as_ref(),
    };
    url.is_some_and(|url| redact::hosts(url).split(',').all(address::is_local))
}

/// The innermost mount decides, and of two at one place the later one.
fn is_on_network(directory: &Path, mounts: &str) -> bool {
    let above = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let mount_point = fields.next()?.replace("\\040", " ");
        directory
            .starts_with(&mount_point)
            .then_some((mount_point.len(), fields.next()?))
    });
    let innermost = above.max_by_key(|(length, _)| *length);
    innermost.is_some_and(|(_, kind)| NETWORK_FILE_SYSTEMS.iter().any(|name| kind.starts_with(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_here_unless_the_network_leads_to_it() {
        let mounts = "sda / ext4 rw\nauto /nas autofs rw\nnas:/ /nas nfs4 rw\nsdb /nas/disk xfs rw\n";
        for (store, expected) in [
            ("file:/nas/store", false),
            ("file:/nas2/store", true),
            ("file:/nas/disk/store", true),
            ("s3://backups/prod", false),
            ("s3://backups/prod?endpoint=http://minio:9000", false),
            ("s3://backups/prod?endpoint=http://127.0.0.1:9000", true),
            ("mongodb://localhost,[::1]:27018/store", true),
            ("mongodb://localhost,store2/store", false),
        ] {
            assert_eq!(is_here(&store.parse().unwrap(), mounts), expected, "{store}");
        }
    }

    #[test]
    fn a_container_is_on_the_machine_of_its_kernel() {
        let marks = |name: &str, booted_s| MachineMarks {
            host_name: name.to_owned(),
            booted_s,
        };
        let own = marks("db1", Some(7));
        assert!(is_same(&marks("3f2a9c", Some(7)), &own));
        assert!(!is_same(&marks("db1", Some(8)), &own));
        assert!(is_same(&marks("db1", None), &own));
        assert!(!is_same(&marks("db2", None), &own));
    }
}
