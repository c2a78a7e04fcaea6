//! What the control state, the store and the API share of the audit log.

use serde::{Deserialize, Serialize};

use crate::{limits, redact};

/// Which data an action was about, and what it has changed. It never has filters of documents, their ids, or secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AuditDetails {
    /// What the action was about, in a few words.
    pub subject: Option<String>,
    /// The collections, or patterns of them.
    pub collections: Vec<String>,
    /// How many further collections did not fit into the entry.
    pub collections_left_out: u64,
    /// The point in time of the data, or their span.
    pub at: Option<String>,
    /// Where the data went, or the server that was contacted.
    pub target: Option<String>,
    /// The settings and options of the request.
    pub settings: Vec<AuditedSetting>,
}

/// A value that a request has asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditedSetting {
    /// The name of the setting.
    pub name: String,
    /// The value that it replaces, if there was one.
    pub old: Option<String>,
    /// The new value.
    pub new: String,
}

impl AuditDetails {
    /// Details that have only a subject.
    pub fn about(subject: impl Into<String>) -> AuditDetails {
        AuditDetails {
            subject: Some(subject.into()),
            ..AuditDetails::default()
        }
    }

    /// Whether they say nothing.
    pub fn is_empty(&self) -> bool {
        *self == AuditDetails::default()
    }

    /// Adds a change of a setting, if the request has a new value for it.
    pub fn change(mut self, name: &str, old: Option<impl ToString>, new: Option<impl ToString>) -> AuditDetails {
        self.settings.extend(new.map(|new| AuditedSetting {
            name: name.to_owned(),
            old: old.map(|old| old.to_string()),
            new: new.to_string(),
        }));
        self
    }

    /// Adds an option, if the request has it.
    pub fn option(self, name: &str, value: Option<impl ToString>) -> AuditDetails {
        self.change(name, None::<String>, value)
    }

    /// Adds an option without a value, if it is on.
    pub fn flag(self, name: &str, is_on: bool) -> AuditDetails {
        self.option(name, is_on.then_some(true))
    }

    /// These details with what was learned later, such as the point in time that `latest` has meant.
    pub fn refined(mut self, later: AuditDetails) -> AuditDetails {
        if !later.collections.is_empty() {
            self.collections = later.collections;
            self.collections_left_out = later.collections_left_out;
        }

        let is_replaced = |known: &AuditedSetting| later.settings.iter().any(|setting| setting.name == known.name);
        self.settings.retain(|known| !is_replaced(known));
        self.settings.extend(later.settings);

        AuditDetails {
            subject: later.subject.or(self.subject),
            at: later.at.or(self.at),
            target: later.target.or(self.target),
            ..self
        }
    }

    /// These details without secrets, and within the limits of an entry.
    pub fn bounded(self) -> AuditDetails {
        let bounded = |text: String| {
            let mut text = redact::text(&text);
            if text.len() > limits::AUDIT_TEXT_MAX_BYTES {
                text.truncate(text.floor_char_boundary(limits::AUDIT_TEXT_MAX_BYTES - '…'.len_utf8()));
                text.push('…');
            }
            text
        };

        let count = self.collections.len();
        let mut bytes = 0;
        let fits = |name: &String| {
            bytes += name.len() + 1;
            bytes <= limits::AUDIT_COLLECTIONS_MAX_BYTES
        };
        let collections = Vec::from_iter(self.collections.into_iter().map(bounded).take_while(fits));

        let settings = self.settings.into_iter().take(limits::AUDIT_SETTINGS_MAX);
        let settings = settings.map(|setting| AuditedSetting {
            name: setting.name,
            old: setting.old.map(bounded),
            new: bounded(setting.new),
        });
        AuditDetails {
            subject: self.subject.map(bounded),
            collections_left_out: self.collections_left_out + (count - collections.len()) as u64,
            collections,
            at: self.at.map(bounded),
            target: self.target.map(bounded),
            settings: settings.collect(),
        }
    }
}

impl std::fmt::Display for AuditDetails {
    /// Leaves the subject out, since the outcome of an entry repeats it.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut parts = Vec::new();
        match self.collections_left_out {
            0 if self.collections.is_empty() => {}
            0 => parts.push(self.collections.join(", ")),
            more => parts.push(format!("{} and {more} more", self.collections.join(", "))),
        }
        parts.extend(self.at.iter().map(|at| format!("at {at}")));
        parts.extend(self.target.iter().map(|target| format!("to {target}")));

        parts.extend(self.settings.iter().map(|AuditedSetting { name, old, new }| match old {
            Some(old) => format!("{name} from {old} to {new}"),
            None => format!("{name} {new}"),
        }));
        f.write_str(&parts.join("; "))
    }
}

/// The name of an object of the stored audit log. Names sort in the order in which a cluster writes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuditObjectName {
    /// How often its cluster had been recovered. A recovery from a copy that lags thus reuses no name of another store.
    pub recoveries: u64,
    /// One more than that of its predecessor.
    pub number: u64,
}

/// What identifies an object of the stored audit log. Its successor has this, and the control state has that of the newest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLink {
    /// Its name.
    pub name: AuditObjectName,
    /// BLAKE3 of its bytes, in hexadecimal.
    pub hash: String,
    /// No entry in it or before it is newer, in milliseconds since 1970.
    pub newest_ms: i64,
    /// From when on it may be missing, in milliseconds since 1970.
    pub expires_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_have_no_secret_and_say_what_did_not_fit() {
        let details = AuditDetails {
            collections: (0..1000).map(|number| format!("shop.orders{number}")).collect(),
            target: Some("mongodb://ann:hunter2@host/".to_owned()),
            ..AuditDetails::about("é".repeat(1000))
        };

        let bounded = details.bounded();
        assert_eq!(bounded.collections.len() as u64 + bounded.collections_left_out, 1000);
        assert!(bounded.collections.concat().len() <= limits::AUDIT_COLLECTIONS_MAX_BYTES);
        assert!(!bounded.to_string().contains("hunter2"));
        assert!(bounded.subject.as_ref().unwrap().ends_with("é…"));
        assert_eq!(bounded.clone().bounded(), bounded);
    }

    #[test]
    fn what_is_learned_later_replaces_what_was_asked_for() {
        let asked = AuditDetails {
            collections: vec!["shop.*".to_owned()],
            at: Some("latest".to_owned()),
            target: Some("host:1".to_owned()),
            ..AuditDetails::default().flag("drop", true).flag("verify", false)
        };
        let learned = AuditDetails {
            collections: vec!["shop.orders".to_owned()],
            at: Some("17,1".to_owned()),
            ..AuditDetails::default().change("daily", Some(7), Some(0))
        };
        assert_eq!(
            asked.refined(learned).to_string(),
            "shop.orders; at 17,1; to host:1; drop true; daily from 7 to 0"
        );
    }
}
