//! Decides in which database a login looks for its user. The first of these that names one counts: the string's `authSource`,
//! the mechanism, the TXT record of a `mongodb+srv` string, and the string's path.
//!
//! That database is called the *source* of the login. A *derived* string, which [`crate::member_uri`] builds for a shard, has
//! hosts in place of the record, so it names the record in the option [`OPTION`].

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use mongodb::options::ClientOptions;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::options::Options;
use crate::pieces::Pieces;

/// The option with the DNS record of a derived string, as `SERVICE:NAME`.
pub const OPTION: &str = "headwaterRecord";
/// The service of a record, unless `srvServiceName` names another.
pub const DEFAULT_SERVICE: &str = "mongodb";

/// The last source that each record gave. Members share it with their cluster, and stay reachable when the record is gone.
static RESOLVED: Mutex<BTreeMap<Record, String>> = Mutex::new(BTreeMap::new());

/// The DNS record that decides the source of a login, as a `mongodb+srv` string without secrets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record(String);

/// Writes the source into the options if the mechanism decides it. Returns the record, if that decides it instead.
pub fn resolve_source(pieces: &Pieces<'_>, options: &mut Options) -> Option<Record> {
    if options.values.contains_key("authsource") {
        return None;
    }

    let is_external = match options.values.get("authmechanism").map(String::as_str) {
        Some("MONGODB-X509" | "MONGODB-OIDC" | "MONGODB-AWS") => true,
        Some("PLAIN") => pieces.database.is_none(),
        _ => false,
    };
    if is_external {
        // The driver would prefer the record, which on Atlas always names `admin`.
        options.values.insert("authsource".to_owned(), "$external".to_owned());
        return None;
    }

    let (service, name) = if pieces.srv {
        let service = options.values.get("srvservicename");
        (service.map_or(DEFAULT_SERVICE, String::as_str), *pieces.hosts.first()?)
    } else {
        options.record.as_ref()?.split_once(':')?
    };
    let database = utf8_percent_encode(pieces.database.as_deref().unwrap_or_default(), NON_ALPHANUMERIC);
    Some(Record(format!(
        "mongodb+srv://user@{name}/{database}?srvServiceName={service}"
    )))
}

impl Record {
    /// Records the source that the driver has resolved for a `mongodb+srv` string.
    pub fn remember(&self, source: Option<String>) {
        let mut resolved = RESOLVED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(source) = source {
            resolved.insert(self.clone(), source);
        }
    }

    /// The source for a derived string; `None` if the record has never answered.
    pub async fn source(&self) -> Option<String> {
        if self.remembered().is_none() {
            self.remember(ClientOptions::parse(&self.0).await.ok()?.credential?.source);
        }
        self.remembered()
    }

    fn remembered(&self) -> Option<String> {
        RESOLVED
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(self)
            .cloned()
    }
}

#[cfg(test)]
mod tests {
    use crate::{ConnectionString, direct_uri, member_uri};

    #[test]
    fn no_record_replaces_the_source_of_an_external_mechanism() {
        for uri in [
            "mongodb+srv://c.example.test/shop?authMechanism=MONGODB-OIDC&authMechanismProperties=ENVIRONMENT:k8s",
            "mongodb+srv://c.example.test/?authMechanism=mongodb-x509",
            "mongodb+srv://ann:x@c.example.test/?authMechanism=PLAIN",
            #[cfg(feature = "aws")]
            "mongodb+srv://c.example.test/?authMechanism=MONGODB-AWS",
        ] {
            let parsed = ConnectionString::parse(uri).unwrap();
            assert!(
                parsed.text.contains("authsource=%24external") && parsed.record.is_none(),
                "{uri}"
            );
        }
    }

    #[tokio::test]
    async fn members_and_their_peers_share_the_source_of_their_cluster() {
        let cluster = "mongodb+srv://ann:x@c.example.test/shop?srvServiceName=db&tls=false";
        let record = ConnectionString::parse(cluster).unwrap().record.unwrap();
        record.remember(Some("accounts".to_owned()));

        let member = member_uri(cluster, "sh0", &["a:1".to_owned()]);
        for uri in [direct_uri(&member, "b:1"), member] {
            let parsed = ConnectionString::parse(&uri).unwrap();
            assert!(
                parsed.warnings().is_empty() && parsed.record.as_ref() == Some(&record),
                "{uri}"
            );
            let login = parsed.options().await.unwrap().credential.unwrap();
            assert_eq!(login.source.as_deref(), Some("accounts"), "{uri}");
        }
    }
}
