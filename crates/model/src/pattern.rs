//! Patterns over namespaces.

use serde::{Deserialize, Serialize};

use crate::Namespace;

/// The text is not a pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a collection: write db.coll, db.* or *")]
pub struct InvalidPattern(String);

/// Text with `*` in it, split at the stars.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Glob {
    literals: Vec<String>,
}

impl Glob {
    /// Splits a text.
    pub fn new(text: &str) -> Self {
        Glob {
            literals: text.split('*').map(str::to_owned).collect(),
        }
    }

    /// The number of stars.
    pub fn stars(&self) -> usize {
        self.literals.len() - 1
    }

    /// The text that each star matches, or `None` if `text` does not match. Earlier stars match as little as possible.
    pub fn captures<'t>(&self, text: &'t str) -> Option<Vec<&'t str>> {
        let [first, between @ .., last] = self.literals.as_slice() else {
            // A glob without a star matches only its own text.
            let is_equal = self.literals.first().is_some_and(|only| only == text);
            return is_equal.then(Vec::new);
        };

        let mut rest = text.strip_prefix(first.as_str())?;
        let mut captures = Vec::with_capacity(self.stars());
        for literal in between {
            let (capture, after) = rest.split_once(literal.as_str())?;
            captures.push(capture);
            rest = after;
        }
        captures.push(rest.strip_suffix(last.as_str())?);
        Some(captures)
    }

    /// The text with `captures` in place of its stars.
    pub fn fill(&self, captures: &[&str]) -> String {
        let mut out = String::new();
        for (n, literal) in self.literals.iter().enumerate() {
            out.push_str(literal);
            out.push_str(captures.get(n).copied().unwrap_or_default());
        }
        out
    }
}

/// A pattern `db.coll` with stars. A star before the first dot matches only within the database name. A pattern without a dot,
/// such as `*`, is compared with the full name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pattern {
    text: String,
    db: Option<Glob>,
    rest: Glob,
}

impl Pattern {
    /// Reads a pattern.
    pub fn new(text: &str) -> Result<Self, InvalidPattern> {
        let malformed = || InvalidPattern(text.to_owned());
        let (db, rest) = match text.split_once('.') {
            Some(("", _) | (_, "")) => return Err(malformed()),
            Some((db, rest)) => (Some(Glob::new(db)), rest),
            None if text.contains('*') => (None, text),
            None => return Err(malformed()),
        };
        Ok(Pattern {
            text: text.to_owned(),
            db,
            rest: Glob::new(rest),
        })
    }

    /// The text of the pattern.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the pattern matches a namespace.
    pub fn matches(&self, namespace: &Namespace) -> bool {
        self.with_captures(namespace, |_| ()).is_some()
    }

    /// Whether the pattern matches a namespace or its [owner](Namespace::owner).
    pub fn selects(&self, namespace: &Namespace) -> bool {
        self.matches(namespace) || namespace.owner().is_some_and(|(owner, _)| self.matches(&owner))
    }

    /// Whether the pattern can match a name in this database.
    pub fn reaches_into(&self, db: &str) -> bool {
        self.db.as_ref().is_none_or(|glob| glob.captures(db).is_some())
    }

    /// Whether the pattern matches one name at most in each database.
    pub fn names_one_collection(&self) -> bool {
        self.db.is_some() && self.rest.stars() == 0
    }

    /// Whether the pattern matches every name in this database.
    pub fn covers(&self, db: &str) -> bool {
        self.reaches_into(db) && self.rest.literals.iter().all(String::is_empty)
    }

    /// Calls `f` with the text that each star matches; `None` if the pattern does not match.
    pub fn with_captures<T>(&self, namespace: &Namespace, f: impl FnOnce(&[&str]) -> T) -> Option<T> {
        match &self.db {
            Some(db) => {
                let mut captures = db.captures(&namespace.db)?;
                captures.extend(self.rest.captures(&namespace.coll)?);
                Some(f(&captures))
            }
            None => Some(f(&self.rest.captures(&namespace.to_string())?)),
        }
    }

    /// The number of stars.
    pub fn stars(&self) -> usize {
        self.db.as_ref().map_or(0, Glob::stars) + self.rest.stars()
    }
}

impl TryFrom<String> for Pattern {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Pattern, InvalidPattern> {
        Pattern::new(&text)
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> String {
        pattern.text
    }
}
