//! The collections that a request about the past reads.

use headwater_head::live::is_users;
use headwater_model::Namespace;

use super::{NamingError, Pattern};

/// A choice of collections by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Namespaces {
    /// No collection.
    Nothing,
    /// One collection; a star in its name is an ordinary character.
    One(Namespace),
    /// Those that match a pattern, with their buckets and state collections.
    Matching(Vec<Pattern>),
    /// Those of users, without the server's own.
    OfUsers,
    /// All that a backup keeps.
    All,
}

impl Namespaces {
    /// Parses patterns; none stands for the collections of users.
    pub fn parse(patterns: &[String]) -> Result<Namespaces, NamingError> {
        if patterns.is_empty() {
            return Ok(Namespaces::OfUsers);
        }
        let patterns: Result<_, _> = patterns.iter().map(|text| Pattern::new(text)).collect();
        Ok(Namespaces::Matching(patterns?))
    }

    /// Whether a collection is chosen.
    pub fn contains(&self, namespace: &Namespace) -> bool {
        let is_named = match self {
            Namespaces::Nothing => false,
            Namespaces::One(name) => name == namespace,
            Namespaces::Matching(patterns) => patterns.iter().any(|pattern| pattern.selects(namespace)),
            Namespaces::OfUsers => is_users(namespace),
            Namespaces::All => true,
        };
        is_named && namespace.is_backed_up()
    }
}
