//! What the defaults have left out of a restore, and the command that adds it without loading the collections again.

use std::path::Path;

use headwater_model::Ts;
use headwater_protocol::admin::{At, Destination, RestorePlanView};
use headwater_protocol::redact;

use super::Restore;
use crate::cli::commands::past::quoted;
use crate::output::advice;

/// Accounts, settings or both, in words.
pub(super) fn kinds(accounts: bool, settings: bool) -> Option<&'static str> {
    match (accounts, settings) {
        (true, true) => Some("accounts and settings"),
        (true, false) => Some("accounts"),
        (false, true) => Some("settings"),
        (false, false) => None,
    }
}

impl Restore {
    /// The command that adds the missing accounts and settings. A restore of selected collections gets no such advice, since its
    /// target usually has them.
    pub(super) fn addition(&self, plan: &RestorePlanView) -> Option<String> {
        let missing = plan.not_requested;
        let what = kinds(missing.accounts, missing.settings)?;
        if !self.ns_include.is_empty() || self.skip_collections {
            return None;
        }

        let name = match self.source.as_ref().and_then(|named| named.member.as_ref()) {
            Some(_) => plan.replica_set.to_string(),
            None => plan.replica_set.deployment().to_string(),
        };
        let at = match &self.at.at {
            At::Snapshot(id) => format!("snapshot:{id}"),
            _ => Ts::from(plan.at).to_string(),
        };
        let mut words = vec![format!(
            "headwater restore {} --at {at} --skip-collections",
            quoted(&name)
        )];

        let flags = [
            ("--with-users", missing.accounts),
            ("--with-settings", missing.settings),
            ("--allow-older-target", self.allow_older_target),
        ];
        for (flag, is_needed) in flags {
            if is_needed {
                words.push(flag.to_owned());
            }
        }
        words.extend(self.from.as_typed());

        let command = advice::command(&words.join(" "));
        Some(format!("to add the {what}: {command} {}", self.target_of_addition()))
    }

    fn target_of_addition(&self) -> String {
        let file = self.to_uri_file.as_deref().filter(|file| *file != Path::new("-"));
        if let Some(file) = file {
            return format!("--to-uri-file {}", quoted(&file.to_string_lossy()));
        }

        match self.destination() {
            Destination::Uri(uri) if redact::argument(&uri) == uri => format!("--to-uri {}", quoted(&uri)),
            // Only a mongos may write to a cluster that is complete.
            to if to.new_cluster().is_some() => "--to-uri MONGOS".to_owned(),
            _ => "--to-uri URI".to_owned(),
        }
    }
}
