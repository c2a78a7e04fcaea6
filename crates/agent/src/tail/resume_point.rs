//! Finds a server from which the tail can continue after a given entry, and detects when that entry is permanently
//! gone: `docs/internals/oplog.md`, "Reading the oplog".

use headwater_model::Optime;

use super::peers;
use crate::repeats::repeated;
use crate::source::oplog::ReadConcern;
use crate::source::{Member, Source, SourceError};

/// What one server has at the position of the entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResumeCheck {
    /// Exactly that entry.
    Here,
    /// Its majority-committed view ends before it. This is normal after a restart, and on a lagging member.
    Behind,
    /// The oplog was truncated there, or has a different entry.
    Gone(String),
}

/// Judges the first entry that a server returned for `ts >= after.ts`; `newest` is the last entry of its view.
///
/// Only the exact entry proves that nothing is missing. Positions are not consecutive, so a gap does not show, and a
/// read from a truncated position silently starts later.
pub fn classify_first_entry(after: Optime, first: Option<Optime>, newest: Option<Optime>) -> ResumeCheck {
    match first {
        Some(first) if first == after => ResumeCheck::Here,
        Some(first) if first.ts == after.ts => ResumeCheck::Gone(format!(
            "the entry {} has term {} at the source and term {} in the backup: these are different oplogs",
            first.ts, first.term, after.term
        )),
        Some(first) => ResumeCheck::Gone(format!(
            "expected the entry {after}, but the next one is {first}: the oplog was truncated or rolled back, or \
             the member was synced again; a larger oplog keeps entries longer"
        )),
        None => match newest {
            // `newest` was read later. So a view that ends after the position may have advanced past it in between.
            Some(newest) if newest.ts < after.ts && newest.term > after.term => ResumeCheck::Gone(format!(
                "the backup ends at {after}, the source at {newest}, an earlier position in a later term: these are \
                 different oplogs"
            )),
            _ => ResumeCheck::Behind,
        },
    }
}

/// Where the tail can continue.
pub enum ResumePoint {
    /// At this server.
    At(Member),
    /// At a member that a direct connection does not name.
    AtPeer {
        /// That member.
        peer: Member,
        /// The entry at which the named one can take over again.
        until: Optime,
    },
    /// The only member of a direct connection has lost the entry, and a peer that may have it cannot be asked.
    Unknown(String),
    /// At no server now, for this reason.
    Wait(String),
    /// At no server ever: the primary and every server that answers have lost the entry.
    Lost(String),
}

pub(super) async fn check_entry(node: &Member, after: Optime) -> Result<ResumeCheck, SourceError> {
    let first = node.entry_from(after.ts).await?;
    let newest = if first.is_none() {
        Some(node.newest(ReadConcern::Majority).await?)
    } else {
        None
    };

    Ok(match classify_first_entry(after, first, newest) {
        // An oplog that is too small loses its oldest entries first.
        ResumeCheck::Gone(_) if node.oldest().await?.ts <= after.ts => ResumeCheck::Gone(format!(
            "the oplog has earlier entries, but not {after}: the source was restored or rolled back"
        )),
        check => check,
    })
}

/// Looks for the entry `after` at all members: first at a secondary (or the primary if `primary_first`), then at the others.
pub async fn locate(source: &Source, after: Optime, primary_first: bool) -> Result<ResumePoint, SourceError> {
    let (preferred, hello) = if primary_first {
        source.primary().await?
    } else {
        source.reader().await?
    };

    let first_check = check_entry(&preferred, after).await?;
    let detail = match first_check {
        ResumeCheck::Here => return Ok(ResumePoint::At(preferred)),
        ResumeCheck::Behind => format!("{} is not yet at {after}", preferred.address()),
        ResumeCheck::Gone(ref detail) => format!("at {}: {detail}", preferred.address()),
    };
    if source.is_direct() {
        return match first_check {
            ResumeCheck::Gone(_) => peers::locate(&preferred, &hello, after, detail).await,
            _ => Ok(ResumePoint::Wait(detail)),
        };
    }

    let mut primary_lost = hello.primary && matches!(first_check, ResumeCheck::Gone(_));
    for address in hello
        .members
        .iter()
        .filter(|address| address.to_lowercase() != preferred.address())
    {
        let node = source.member(address);
        match check_entry(&node, after).await {
            Ok(ResumeCheck::Here) => return Ok(ResumePoint::At(node)),
            Ok(ResumeCheck::Behind) => {}
            Ok(ResumeCheck::Gone(_)) => {
                primary_lost |= node.hello().await.is_ok_and(|hello| hello.primary);
            }
            Err(error) => {
                repeated!(warn, address, member = %address, "cannot be asked for the oplog position: {error}")
            }
        }
    }

    Ok(if primary_lost {
        ResumePoint::Lost(detail)
    } else {
        ResumePoint::Wait(detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_model::Ts;

    fn at(seconds: u32, term: i64) -> Optime {
        Optime::new(Ts::new(seconds, 1), term)
    }

    #[test]
    fn only_the_exact_entry_proves_that_nothing_is_missing() {
        assert_eq!(classify_first_entry(at(5, 2), Some(at(5, 2)), None), ResumeCheck::Here);
        assert!(
            matches!(
                classify_first_entry(at(5, 2), Some(at(6, 2)), None),
                ResumeCheck::Gone(_)
            ),
            "truncated"
        );
        assert!(
            matches!(
                classify_first_entry(at(5, 2), Some(at(5, 3)), None),
                ResumeCheck::Gone(_)
            ),
            "another term"
        );
    }

    #[test]
    fn an_empty_answer_means_behind_unless_the_terms_prove_another_oplog() {
        assert_eq!(
            classify_first_entry(at(5, 2), None, Some(at(4, 2))),
            ResumeCheck::Behind
        );
        assert_eq!(
            classify_first_entry(at(5, 2), None, Some(at(4, 1))),
            ResumeCheck::Behind
        );
        assert!(matches!(
            classify_first_entry(at(5, 2), None, Some(at(4, 3))),
            ResumeCheck::Gone(_)
        ));
        assert_eq!(
            classify_first_entry(at(5, 2), None, Some(at(6, 3))),
            ResumeCheck::Behind,
            "it came meanwhile"
        );
    }
}
