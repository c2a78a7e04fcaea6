//! Recognises who runs a server, since that decides which roles exist and how a user gets them. Pure.

use mongodb::bson::{Bson, Document};

/// `AtlasError`, with which the proxy before the free and Flex clusters of Atlas rejects a command.
pub const SHARED_TIER_ERROR: i32 = 8000;

const DOMAINS: [(&str, Provider); 4] = [
    (".mongodb.net", Provider::Atlas),
    (".mongodbgov.net", Provider::Atlas),
    (".mongo.ondigitalocean.com", Provider::DigitalOcean),
    (".ionos.com", Provider::Ionos),
];
/// Atlas gives these tags to every member of a dedicated cluster.
const ATLAS_TAGS: [&str; 3] = ["nodeType", "provider", "region"];

/// A service that hosts MongoDB. Its users and roles are managed in that service, and not by commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// MongoDB Atlas.
    Atlas,
    /// DigitalOcean's managed MongoDB.
    DigitalOcean,
    /// The managed MongoDB of IONOS.
    Ionos,
}

impl Provider {
    /// The provider of one of these addresses.
    pub fn of_hosts(hosts: impl IntoIterator<Item = impl AsRef<str>>) -> Option<Provider> {
        hosts.into_iter().find_map(|host| {
            let name = host.as_ref().split(':').next()?.trim_end_matches('.').to_lowercase();
            let (_, provider) = DOMAINS.iter().find(|(domain, _)| name.ends_with(domain))?;
            Some(*provider)
        })
    }

    /// The provider that a reply to `hello` shows, also through a tunnel or under a private name.
    pub fn of_hello(hello: &Document) -> Option<Provider> {
        let tags = hello.get_document("tags");
        if tags.is_ok_and(|tags| ATLAS_TAGS.iter().all(|tag| tags.contains_key(tag))) {
            return Some(Provider::Atlas);
        }
        Provider::of_hosts(hello.get_array("hosts").ok()?.iter().filter_map(Bson::as_str))
    }

    /// Its name, for people.
    pub fn name(self) -> &'static str {
        match self {
            Provider::Atlas => "Atlas",
            Provider::DigitalOcean => "DigitalOcean",
            Provider::Ionos => "IONOS",
        }
    }

    /// The advice to give the user some rights.
    pub fn grant(self, rights: &str) -> String {
        format!(
            "give the database user {rights} in {} itself, not in mongosh",
            self.name()
        )
    }
}

#[cfg(test)]
mod tests {
    use mongodb::bson::doc;

    use super::*;

    #[test]
    fn a_provider_shows_in_hosts_or_tags() {
        for (hello, provider) in [
            (
                doc! { "hosts": ["b:1", "a.x1.MongoDB.net.:27017"] },
                Some(Provider::Atlas),
            ),
            (
                doc! { "hosts": ["db-1.mongo.ondigitalocean.com"] },
                Some(Provider::DigitalOcean),
            ),
            (
                doc! { "hosts": ["m-1.mongodb.de-txl.ionos.com:27017"] },
                Some(Provider::Ionos),
            ),
            (
                doc! { "tags": { "nodeType": "ELECTABLE", "provider": "AWS", "region": "US_EAST_1" } },
                Some(Provider::Atlas),
            ),
            (
                doc! { "hosts": ["a.mongodb.net.example:1"], "tags": { "region": "east" } },
                None,
            ),
        ] {
            assert_eq!(Provider::of_hello(&hello), provider, "{hello}");
        }
    }
}
