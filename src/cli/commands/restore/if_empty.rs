//! `restore --to-dbpath --if-empty`: a command that can run any number of times, as a Job or an init container does.
//!
//! It decides before it opens the store, so a pod still starts when that is down, or when the point in time has long expired.

use std::path::{Path, PathBuf};

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_dbpath::{Finished, PENDING_INDEXES, SEARCH_INDEXES};
use headwater_protocol::admin::{At, RestoreRequest};
use jiff::{SignedDuration, ZonedDateTime};
use serde::Serialize;
use serde_json::json;

use crate::at::Typed;
use crate::cli::commands::past::quoted;

/// A point in time as it was typed.
#[derive(Clone, Debug)]
pub struct TypedAt {
    pub at: At,
    /// See [`Typed::is_ago`].
    pub is_ago: bool,
    /// Whether the text means the same whenever it is read.
    pub is_fixed: bool,
}

impl TypedAt {
    pub fn parse(text: &str, now: &ZonedDateTime) -> Result<TypedAt, String> {
        let Typed { at, is_ago } = Typed::parse(text, now)?;
        // A text that is relative, or lacks its date or year, means something else more than a year later.
        let later = now.saturating_add(SignedDuration::from_hours(400 * 24));
        let is_fixed = at != At::Latest && crate::at::parse(text, &later).is_ok_and(|then| then == at);
        Ok(TypedAt { at, is_ago, is_fixed })
    }

    /// Rejects a point in time that members, or attempts, would each understand differently.
    pub fn require_fixed(&self) -> Outcome {
        if self.is_fixed {
            return Ok(());
        }
        let error = CommandError::new(
            Exit::Usage,
            "--if-empty needs a fixed point in time, so that all members get the same data",
        );
        Err(error.help("pass a snapshot id, a position or a date with its time; `headwater timeline NAME` shows them"))
    }
}

/// What a directory records of its request: all that decides its documents, and no secret.
pub fn stamp(deployment: Option<&str>, request: &RestoreRequest) -> String {
    let rules = request.rules.as_ref().map(headwater_point_in_time::rules::digest);
    let request = RestoreRequest {
        rules: None,
        ..request.clone()
    };
    json!({ "deployment": deployment, "request": request, "rules": rules }).to_string()
}

/// The result of a command that has nothing to do.
#[derive(Debug, Serialize)]
pub struct NothingToDo {
    skipped: Vec<PathBuf>,
    warnings: Vec<String>,
}

impl NothingToDo {
    /// Examines the directories; `None` if they are still to be written. A finished directory is from this restore if it has
    /// recorded the same [`stamp`], and it is *opened* once a server has started on it.
    pub fn of(paths: Vec<PathBuf>, stamp: &str, rejects_other: bool) -> Outcome<Option<NothingToDo>> {
        let found = Vec::from_iter(paths.iter().filter_map(|path| Some((path, Finished::at(path)?))));
        let Some((first, _)) = found.first() else {
            return Ok(None);
        };
        if found.len() < paths.len() {
            let error = CommandError::new(
                Exit::Conflict,
                format!("only some directories are complete, such as {}", first.display()),
            );
            return Err(error.help("write each of the others with --only-member"));
        }

        let mut warnings = Vec::new();
        for (path, finished) in &found {
            let shown = path.display();
            match (&finished.stamp, finished.is_opened) {
                (Some(recorded), true) if recorded == stamp => {}
                (Some(recorded), false) if recorded == stamp => warnings.extend(missing_index_advice(path)),
                (_, true) | (None, false) if rejects_other => {
                    let message =
                        format!("nothing was restored, since {shown} has a database that is not from this restore");
                    return Err(CommandError::new(Exit::Conflict, message)
                        .help("if you do not need that database, stop its server and empty the directory; or restore elsewhere"));
                }
                (_, true) => warnings.push(format!("{shown} has a database that is not from this restore")),
                (None, false) => warnings.push(format!(
                    "{shown} was restored without --if-empty, so its point in time is unchecked"
                )),
                // Members of different points in time would start, and disagree without an error.
                (Some(_), false) => {
                    let message =
                        format!("{shown} has the finished restore of another point in time, or with other options");
                    return Err(CommandError::new(Exit::Conflict, message)
                        .help("no server has opened it; empty it, or restore elsewhere"));
                }
            }
        }

        Ok(Some(NothingToDo {
            skipped: paths,
            warnings,
        }))
    }

    pub fn text(&self) -> String {
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}\n"));
        let paths = Vec::from_iter(self.skipped.iter().map(|path| path.display().to_string())).join(", ");
        format!(
            "{}Nothing was restored, since {paths} has a database already.",
            String::from_iter(warnings)
        )
    }
}

/// Repeats the advice of the first run for a directory that still lacks indexes.
fn missing_index_advice(path: &Path) -> Option<String> {
    let lacks_any = [PENDING_INDEXES, SEARCH_INDEXES]
        .iter()
        .any(|name| path.join(name).exists());
    let path = quoted(&path.to_string_lossy());
    lacks_any.then(|| format!("some indexes need a server; once it runs: headwater build-indexes {path} --to-uri URI"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_in_time_is_fixed_only_if_it_never_moves() {
        let now: ZonedDateTime = "2026-11-22T16:00[UTC]".parse().unwrap();
        for (texts, is_fixed) in [
            (["latest", "-15m", "15:25", "yesterday 15:00"], false),
            (
                [
                    "2026-11-22 10:33",
                    "2026-11-22T10:33:11Z",
                    "1795343591,42",
                    "snapshot:20261122T103311Z-ab12",
                ],
                true,
            ),
        ] {
            for text in texts {
                assert_eq!(TypedAt::parse(text, &now).unwrap().is_fixed, is_fixed, "{text}");
            }
        }
    }
}
