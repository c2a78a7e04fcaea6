//! People who sign in through an identity provider, and the roles that they get.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{DeploymentName, KeyRole};

/// Somebody whom a provider vouches for. A name or an e-mail address can change hands, so neither identifies a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Person {
    /// The provider.
    pub issuer: String,
    /// The id that the provider has given the person.
    pub subject: String,
}

/// A role for those whose claim has a value, such as the members of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The value.
    pub value: String,
    /// The role.
    pub role: KeyRole,
    /// The deployments that the role is for; empty for all.
    pub deployments: BTreeSet<DeploymentName>,
}

/// The roles that these values of the claim give, each with the deployments of all its grants; empty for all.
pub fn granted(grants: &[Grant], values: &[String]) -> BTreeMap<KeyRole, BTreeSet<DeploymentName>> {
    let mut roles = BTreeMap::new();
    for grant in grants.iter().filter(|grant| values.contains(&grant.value)) {
        let scope = roles.entry(grant.role).or_insert_with(|| grant.deployments.clone());
        if scope.is_empty() || grant.deployments.is_empty() {
            scope.clear();
        } else {
            scope.extend(grant.deployments.iter().cloned());
        }
    }
    roles
}

/// Whether nobody between this machine and an address can read or change what is sent: it has TLS, or is on this machine.
pub fn is_protected(url: &str) -> bool {
    match url.split_once("://") {
        Some(("https", rest)) => !rest.is_empty(),
        Some(("http", rest)) => {
            let authority = rest.split('/').next().unwrap_or_default();
            let is_port = |text: &str| text.parse::<u16>().is_ok();
            let is_host = |host: &str| {
                let rest = authority.strip_prefix(host);
                rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port))
            };
            ["127.0.0.1", "[::1]", "localhost"].into_iter().any(is_host)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_of_one_role_add_up_and_those_of_others_do_not_widen_it() {
        let grant = |value: &str, role, deployments: &[&str]| Grant {
            value: value.to_owned(),
            role,
            deployments: deployments.iter().map(|name| name.parse().unwrap()).collect(),
        };
        let grants = [
            grant("shop", KeyRole::Restorer, &["shop"]),
            grant("dba", KeyRole::Restorer, &[]),
            grant("blog", KeyRole::Restorer, &["blog"]),
            grant("staff", KeyRole::Viewer, &[]),
        ];
        let of = |values: &str| {
            let values = Vec::from_iter(values.split(' ').map(str::to_owned));
            Vec::from_iter(
                granted(&grants, &values)
                    .into_iter()
                    .map(|(role, scope)| (role, scope.len())),
            )
        };

        assert_eq!(of("guests DBA"), []);
        assert_eq!(of("shop staff"), [(KeyRole::Viewer, 0), (KeyRole::Restorer, 1)]);
        assert_eq!(of("shop blog"), [(KeyRole::Restorer, 2)]);
        assert_eq!(of("shop dba blog"), [(KeyRole::Restorer, 0)]);
    }

    #[test]
    fn only_tls_and_this_machine_are_protected() {
        for url in [
            "https://login.example.com",
            "http://127.0.0.1:80/x",
            "http://localhost",
            "http://[::1]:9/",
        ] {
            assert!(is_protected(url), "{url}");
        }
        let lookalikes = [
            "http://127.0.0.1.example.com",
            "http://localhost:1@example.com/",
            "http://localhost@x",
        ];
        for url in ["http://example.com", "javascript://localhost", "localhost", "https://"]
            .iter()
            .chain(&lookalikes)
        {
            assert!(!is_protected(url), "{url}");
        }
    }
}
