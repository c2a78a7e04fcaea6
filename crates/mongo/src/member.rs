//! Connection strings for other hosts than those that a user has named.

use crate::login_source::{DEFAULT_SERVICE, OPTION};

/// Options of a cluster's connection string that must not be used for its members.
const CLUSTER_ONLY_OPTIONS: [&str; 5] = [
    "replicaset",
    "directconnection",
    "loadbalanced",
    "srvmaxhosts",
    "srvservicename",
];

/// The connection string of a cluster's member: login and options of the cluster, other hosts. If the cluster is found
/// by a DNS record (`mongodb+srv`), its members are reached by TLS, which is the default for such strings.
pub fn member_uri(uri: &str, set: &str, hosts: &[String]) -> String {
    with_hosts(uri, &hosts.join(","), format!("replicaSet={set}"))
}

/// Like [`member_uri`], for a direct connection to one server.
pub fn direct_uri(uri: &str, host: &str) -> String {
    with_hosts(uri, host, "directConnection=true".to_owned())
}

fn with_hosts(uri: &str, hosts: &str, topology_option: String) -> String {
    let (scheme, rest) = uri.split_once("://").unwrap_or(("mongodb", uri));
    let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, db) = rest.split_once('/').unwrap_or((rest, ""));
    let login = authority
        .rsplit_once('@')
        .map_or(String::new(), |(login, _)| format!("{login}@"));

    let name_of = |option: &str| option.split('=').next().unwrap_or_default().to_lowercase();
    let mut kept: Vec<String> = options
        .split('&')
        .filter(|option| !option.is_empty() && !CLUSTER_ONLY_OPTIONS.contains(&name_of(option).as_str()))
        .map(str::to_owned)
        .collect();

    // A string with hosts must spell out what `mongodb+srv` implies: TLS, and the record that names the login's database.
    let is_srv = scheme.ends_with("+srv");
    let has_tls = kept
        .iter()
        .any(|option| matches!(name_of(option).as_str(), "tls" | "ssl"));
    if is_srv && !has_tls {
        kept.push("tls=true".to_owned());
    }
    if is_srv && let Some(name) = authority.strip_prefix(&login) {
        let service = options.split('&').rfind(|option| name_of(option) == "srvservicename");
        let service = service
            .and_then(|option| option.split('=').nth(1))
            .unwrap_or(DEFAULT_SERVICE);
        kept.push(format!("{OPTION}={service}:{name}"));
    }

    kept.push(topology_option);
    format!("mongodb://{login}{hosts}/{db}?{}", kept.join("&"))
}

/// Whether a connection string asks that no other member is read.
pub fn is_direct(uri: &str) -> bool {
    uri.to_lowercase().contains("directconnection=true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_reached_with_the_login_and_options_of_the_cluster() {
        let hosts = ["a:1".to_owned(), "b:2".to_owned()];
        for (uri, want) in [
            ("mongodb://m", "mongodb://a:1,b:2/?replicaSet=sh0"),
            ("mongodb://c:9/?replicaSet=cfg", "mongodb://a:1,b:2/?replicaSet=sh0"),
            (
                "mongodb://c:9/?readPreferenceTags=use:backup",
                "mongodb://a:1,b:2/?readPreferenceTags=use:backup&replicaSet=sh0",
            ),
            (
                "mongodb://u:p%40@c:9,d:9/admin?directConnection=true&tls=true&authSource=x",
                "mongodb://u:p%40@a:1,b:2/admin?tls=true&authSource=x&replicaSet=sh0",
            ),
            (
                "mongodb+srv://u:p@c.example/?retryWrites=true",
                "mongodb://u:p@a:1,b:2/?retryWrites=true&tls=true&headwaterRecord=mongodb:c.example&replicaSet=sh0",
            ),
        ] {
            assert_eq!(member_uri(uri, "sh0", &hosts), want, "{uri}");
        }
    }
}
