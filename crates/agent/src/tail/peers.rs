//! Looks among the other members for the entries that the only member of a direct connection lacks, as after it was synced again.
//!
//! The address of such a *peer* may lead to another server from the agent's network, and a clone has the same `replicaSetId`. So
//! a peer must also have both ends of the gap: the last entry of the backup, and the first one of the directly connected member.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use headwater_model::Optime;

use super::resume_point::{ResumeCheck, ResumePoint, check_entry};
use crate::source::{Hello, Member, SourceError};

/// What a peer must have.
struct Gap {
    set_id: Option<String>,
    after: Optime,
    until: Optime,
}

/// Where the tail continues if `member` has lost the entry `after`, as `detail` describes.
pub(super) async fn locate(
    member: &Member,
    hello: &Hello,
    after: Optime,
    detail: String,
) -> Result<ResumePoint, SourceError> {
    let until = member.oldest().await?;
    if until.ts <= after.ts {
        // The member has another history, to which no entries lead.
        return Ok(ResumePoint::Lost(detail));
    }

    let set_id = member.set_id().await?;
    let gap = Gap { set_id, after, until };
    let addresses = member.peers(hello).await?;
    let mut answers = FuturesUnordered::new();
    for address in &addresses {
        answers.push(ask(member, address, &gap));
    }

    let mut outcome = ResumePoint::Lost(detail.clone());
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(Some(peer)) => return Ok(ResumePoint::AtPeer { peer, until }),
            Ok(None) => {}
            Err(error) => outcome = ResumePoint::Unknown(format!("{detail}; another member cannot be asked: {error}")),
        }
    }
    Ok(outcome)
}

/// The peer at an address if it can fill the gap, and `None` if it never will.
async fn ask(member: &Member, address: &str, gap: &Gap) -> Result<Option<Member>, SourceError> {
    let peer = member.connect_beside(address).await?;
    if peer.set_id().await? != gap.set_id {
        return Ok(None);
    }

    for end in [gap.after, gap.until] {
        match check_entry(&peer, end).await? {
            ResumeCheck::Here => {}
            ResumeCheck::Gone(_) => return Ok(None),
            ResumeCheck::Behind => return Err(SourceError::Lost(format!("{address} is not yet at {end}"))),
        }
    }
    Ok(Some(peer))
}
