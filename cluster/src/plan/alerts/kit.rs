//! The alert about a recovery kit that no longer opens the backups.

use super::problem::Problem;
use crate::records::alerts::AlertKind;
use crate::times::rfc3339;

/// What is known about the last exported recovery kit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KitStanding {
    /// The store has not answered.
    #[default]
    Unread,
    /// No export is known. That raises no alert, since releases before 0.6.0 recorded none.
    Unrecorded,
    /// A kit was exported.
    Exported {
        /// When, in milliseconds since 1970.
        at_ms: i64,
        /// The master keys and stores that the backups need and the kit lacks, for people.
        lacks: Vec<String>,
    },
}

impl KitStanding {
    /// The problem of an outdated kit.
    pub fn problem(&self) -> Option<Problem> {
        let KitStanding::Exported { at_ms, lacks } = self else {
            return None;
        };

        let reason = format!(
            "the kit that was exported at {} lacks {}, so a recovery with it may fail: export a new one with \
             `headwater key export --config FILE --to-dir DIR`",
            rfc3339(*at_ms),
            lacks.join(" and ")
        );
        (!lacks.is_empty()).then(|| Problem {
            key: Some(String::new()),
            ..Problem::of(AlertKind::KitOutdated, "recovery kit".to_owned(), &reason)
        })
    }
}
