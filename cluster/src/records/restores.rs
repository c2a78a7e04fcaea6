//! Restores: waiting, running or ended.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{ReplicaSetId, Ts, limits};
use serde::{Deserialize, Serialize};

use super::followers::Following;
use super::replica_sets::ImageRef;
use crate::text::shorten;

/// What a restore reads of one replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedImage {
    /// The image with which it begins.
    pub image: ImageRef,
    /// The position up to which it applies the oplog; that of the image itself if it applies none.
    pub until: Ts,
}

/// The progress of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreProgress {
    /// Running or ended.
    pub state: RestoreState,
    /// The present step: `preparing`, `documents`, `indexes`, `verifying`.
    pub step: String,
    /// Documents written.
    pub done_documents: u64,
    /// Bytes of BSON written.
    pub done_bytes: u64,
    /// Bytes of BSON expected.
    pub total_bytes: u64,
    /// Why it failed; while it runs, what hinders it.
    pub error: Option<String>,
    /// What was left out, or created differently from the source; see [`crate::restores::stored_warnings`].
    #[serde(rename = "notes")]
    pub remarks: Vec<String>,
    /// What the target refused, limited in the same way; empty below level 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// When it ended, milliseconds since 1970; see [`crate::restores::end_time`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<i64>,
    /// Where to continue after a crash, for the node that carries the restore out.
    pub cursor_json: String,
}

/// Whether a restore runs, or how it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreState {
    /// Waiting or running.
    Running,
    /// Everything was written to the target and verified there.
    Finished,
    /// It ended without success.
    Failed,
    /// A user cancelled it.
    Cancelled,
}

/// A requested restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// Chosen by the submitter, so that a repeated request is the same restore.
    pub token: u64,
    /// The request, for the node that carries the restore out.
    pub request_json: String,
    /// The replica set whose owner carries the restore out.
    pub replica_set: ReplicaSetId,
    /// Running or ended.
    pub state: RestoreState,
    /// The present step.
    pub step: String,
    /// Documents written.
    pub done_documents: u64,
    /// Bytes of BSON written.
    pub done_bytes: u64,
    /// Bytes of BSON expected.
    pub total_bytes: u64,
    /// Why it failed; while it runs, what hinders it, which is retried.
    pub error: Option<String>,
    /// What was left out, or created differently from the source, for people.
    #[serde(rename = "notes")]
    pub remarks: Vec<String>,
    /// What the target refused, each with its reason; empty below level 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// When it was asked for, milliseconds since 1970.
    pub created_ms: i64,
    /// When it ended, milliseconds since 1970; see [`crate::restores::end_time`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<i64>,
    /// Where to continue after a crash, for the node that carries the restore out.
    pub cursor_json: String,
    /// The pieces of a cursor or of rules that are too long for one command, by their names. From level 6 on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub text_pieces: BTreeMap<String, String>,
    /// The images with which it begins. They and the oplog after them are kept while the restore runs.
    pub uses: BTreeMap<ReplicaSetId, ImageRef>,
    /// What it found when it read its target back, for users. From level 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_back_json: Option<String>,
    /// Present if it follows the backup. From level 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub following: Option<Following>,
}

/// A part of a long cursor or of long rules. The name of a cursor's piece is a hash, so one that has not changed is not sent again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextPiece {
    /// Its name.
    pub name: String,
    /// Its text.
    pub text: String,
}

impl TextPiece {
    /// How a `cursor_json` begins that only names its pieces.
    const LIST: &str = "in pieces:";
    /// How the name of a piece begins that has a part of long rules, which a full store has rejected. It stays while the restore runs
    /// or has a cursor.
    pub const OF_RULES: &str = "rules:";

    /// Cuts a text into parts of at most `room` bytes, which must be enough for any character.
    pub fn cut(mut rest: &str, room: usize) -> impl Iterator<Item = &str> {
        std::iter::from_fn(move || {
            let part;
            (part, rest) = rest.split_at(rest.floor_char_boundary(room));
            (!part.is_empty()).then_some(part)
        })
    }

    /// The `cursor_json` of a cursor that consists of these pieces.
    pub fn list(pieces: &[TextPiece]) -> String {
        let names = Vec::from_iter(pieces.iter().map(|piece| piece.name.as_str()));
        format!("{}{}", TextPiece::LIST, names.join(","))
    }

    /// The names in such a list, in their order; none for any other cursor.
    pub fn names_in(cursor_json: &str) -> impl Iterator<Item = &str> {
        let list = cursor_json.strip_prefix(TextPiece::LIST);
        list.into_iter().flat_map(|list| list.split(','))
    }
}

/// A restore that has read its target back. This record outlasts that of the restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedRestore {
    /// The number of the restore.
    pub id: u64,
    /// The position that it restored.
    pub at: Ts,
    /// When it got its verdict, milliseconds since 1970.
    pub ended_ms: i64,
    /// Documents compared.
    pub documents: u64,
    /// Whether the target had what was sent.
    pub is_equal: bool,
    /// Whether it restored less than the whole backup.
    pub is_partial: bool,
}

impl Restore {
    /// The images of a replica set that it keeps from expiry while it runs.
    pub fn pinned<'a>(&'a self, set: &ReplicaSetId) -> impl Iterator<Item = &'a ImageRef> + use<'a> {
        let ahead = self.following.as_ref().and_then(|following| following.ahead.get(set));
        self.uses.get(set).into_iter().chain(ahead)
    }

    /// Replaces the cursor, and forgets the pieces that the new one does not name. While it stays, those of the next may arrive.
    pub(crate) fn set_cursor(&mut self, cursor_json: &str) {
        if cursor_json != self.cursor_json || self.state != RestoreState::Running {
            let named = BTreeSet::from_iter(TextPiece::names_in(cursor_json));
            let needs_rules = self.state == RestoreState::Running || !cursor_json.is_empty();
            self.text_pieces.retain(|name, _| {
                named.contains(name.as_str()) || needs_rules && name.starts_with(TextPiece::OF_RULES)
            });
            cursor_json.clone_into(&mut self.cursor_json);
        }
    }

    /// The present progress, which its owner changes and reports.
    pub fn progress(&self) -> RestoreProgress {
        RestoreProgress {
            state: self.state,
            step: self.step.clone(),
            done_documents: self.done_documents,
            done_bytes: self.done_bytes,
            total_bytes: self.total_bytes,
            error: self.error.clone(),
            remarks: self.remarks.clone(),
            left_out: self.left_out.clone(),
            ended_ms: self.ended_ms,
            cursor_json: self.cursor_json.clone(),
        }
    }
}

/// Truncates both lists and their texts, and adds how many texts are missing. What was left out has priority, since a
/// user has to act on it.
pub fn stored_warnings(left_out: &[String], remarks: &[String]) -> (Vec<String>, Vec<String>) {
    let left_out = first_with_count(
        left_out,
        limits::RESTORE_REMARKS_KEPT - limits::RESTORE_REMARKS_AT_LEAST,
    );
    // The line "and N more" of the first list takes the place of a remark.
    let remarks = first_with_count(remarks, limits::RESTORE_REMARKS_KEPT - left_out.len());
    (left_out, remarks)
}

fn first_with_count(remarks: &[String], limit: usize) -> Vec<String> {
    let mut kept = shorten_all(&remarks[..remarks.len().min(limit)]);
    let more = remarks.len() - kept.len();
    if more > 0 {
        kept.push(format!("and {more} more"));
    }
    kept
}

pub(crate) fn shorten_all(remarks: &[String]) -> Vec<String> {
    let short = |remark: &String| shorten(remark, limits::RESTORE_REMARK_MAX_BYTES);
    remarks
        .iter()
        .take(limits::RESTORE_REMARKS_KEPT + 1)
        .map(short)
        .collect()
}
