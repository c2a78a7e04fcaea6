//! How far the source is: for every report, and on an order of the service.
//!
//! Only the primary knows what a majority has confirmed. An agent that reads one secondary alone takes what that member has heard
//! of the primary in its heartbeats.

use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_model::{Optime, Ts};
use headwater_protocol::agent::{ProbeOrder, ProbeResult};
use tokio::time::{Instant, sleep, timeout};

use crate::context::StreamContext;
use crate::source::hello::optime;
use crate::source::{Member, SourceError};

/// How long a server of the source may take to answer before the source is reported as silent.
const SOURCE_WITHIN: Duration = Duration::from_secs(2);
/// How long a probe may take: members exchange a heartbeat every two seconds.
const PROBE_WITHIN: Duration = Duration::from_secs(3);
/// Pause between two attempts of a probe. A heartbeat that arrives within it may have been sent before the probe began.
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// How long a majority may take to commit a no-op entry before it is written again.
const NOOP_WITHIN_MS: i32 = 5_000;
/// The `state` of the primary in the reply to `replSetGetStatus`.
const STATE_PRIMARY: i32 = 1;

/// What a secondary has heard of its primary.
#[derive(Debug, PartialEq, Eq)]
struct PrimaryHeartbeat {
    /// The primary's newest entry.
    newest: Optime,
    /// The newest entry that a majority of the voting members has.
    committed: Optime,
    /// When that was heard, and the present time, by the secondary's clock in milliseconds.
    heard_ms: i64,
    now_ms: i64,
}

impl PrimaryHeartbeat {
    /// Reads the reply to `replSetGetStatus`; `None` if the member sees no primary.
    fn of(status: &Document) -> Option<PrimaryHeartbeat> {
        let members: Vec<&Document> = status
            .get_array("members")
            .ok()?
            .iter()
            .filter_map(Bson::as_document)
            .collect();
        let position = |member: &Document| optime(member.get_document("optime").ok()?);
        let primary = members
            .iter()
            .find(|member| member.get_i32("state").is_ok_and(|state| state == STATE_PRIMARY))?;

        // A member's own commit point ends where its own oplog does, so that of the set is computed from all positions.
        // The reply does not tell who votes, so all count.
        let mut positions: Vec<Optime> = members.iter().filter_map(|member| position(member)).collect();
        positions.sort_by(|a, b| b.cmp(a));
        let majority = usize::try_from(status.get_i32("writeMajorityCount").ok()?).ok()?;

        Some(PrimaryHeartbeat {
            newest: position(primary)?,
            committed: *positions.get(majority.checked_sub(1)?)?,
            heard_ms: primary.get_datetime("lastHeartbeat").ok()?.timestamp_millis(),
            now_ms: status.get_datetime("date").ok()?.timestamp_millis(),
        })
    }

    async fn ask(member: &Member) -> Option<PrimaryHeartbeat> {
        let status = timeout(SOURCE_WITHIN, member.command("admin", doc! { "replSetGetStatus": 1 })).await;
        PrimaryHeartbeat::of(&status.ok()?.ok()?)
    }
}

/// Records the position of the source. The source may be silent for a while; only the tail decides when the stream ends.
///
/// Returns whether the primary has answered, or the only server of a direct connection.
pub(crate) async fn record(ctx: &StreamContext) -> bool {
    // This process may be suspended before it reads the answer, so the answer is dated by its request.
    let began = Instant::now();
    let answer = match timeout(SOURCE_WITHIN, ctx.source.primary_or_only_member()).await {
        found @ Ok(Ok(_)) => found,
        _ => timeout(SOURCE_WITHIN, ctx.source.reader()).await,
    };
    let Ok(Ok((member, hello))) = answer else { return false };

    let now_ms = ctx.host.clock.now_ms();
    let is_direct = ctx.source.is_direct();
    let heartbeat = if is_direct && !hello.primary {
        PrimaryHeartbeat::ask(&member).await
    } else {
        None
    };

    ctx.status.change(|state| {
        state.source_ahead_ms = hello
            .clock_ms
            .map(|clock_ms| clock_ms - now_ms)
            .or(state.source_ahead_ms);
        // Without a primary, a secondary answers, which may be far behind. Then only a newer position counts as a sign of life.
        if hello.primary || heartbeat.is_some() || hello.newest > state.source_newest {
            state.source_heard = Some(began);
        }

        state.source_newest = state
            .source_newest
            .max(hello.newest)
            .max(heartbeat.as_ref().map(|heard| heard.newest));
        state.heard_committed = state.heard_committed.max(heartbeat.map(|heard| heard.committed));
        state.only_secondary = (is_direct && !hello.primary).then(|| member.address().to_owned());
        if hello.primary && !is_direct {
            state.members.clone_from(&hello.members);
            state.members.sort();
        }
    });

    if let Some(at) = hello.majority {
        ctx.status.set_source_position(at);
    }
    hello.primary || is_direct
}

/// Finds the position of the newest confirmed write. If the order needs a later one, writes a no-op to reach it.
pub(crate) async fn probe(ctx: &StreamContext, order: ProbeOrder) -> ProbeResult {
    let probing = async {
        loop {
            let at = newest_confirmed(ctx).await;
            if at.is_some_and(|at| at >= order.at_least) {
                return at;
            }

            let written = match at {
                Some(_) => write_noop(ctx, "latest").await.ok(),
                None => None,
            };
            if written.is_some_and(|at| at >= order.at_least) {
                return written;
            }
            sleep(PROBE_PAUSE).await;
        }
    };

    ProbeResult {
        number: order.number,
        confirmed: timeout(PROBE_WITHIN, probing).await.ok().flatten(),
    }
}

/// A position at or after every write that a majority had confirmed before this call.
async fn newest_confirmed(ctx: &StreamContext) -> Option<Ts> {
    let (member, hello) = ctx.source.primary_or_only_member().await.ok()?;
    if hello.primary {
        // A new primary knows the commit point only once a majority has an entry of its own term.
        let term = hello.newest?.term;
        return hello
            .majority
            .filter(|committed| committed.term == term)
            .map(|committed| committed.ts);
    }

    // A secondary must wait for a heartbeat that the primary sent after this call began.
    let fresh_after_ms = PrimaryHeartbeat::ask(&member).await?.now_ms + PROBE_PAUSE.as_millis() as i64;
    loop {
        sleep(PROBE_PAUSE).await;
        let heard = PrimaryHeartbeat::ask(&member).await?;
        if heard.heard_ms > fresh_after_ms {
            return Some(heard.newest.ts);
        }
    }
}

/// Writes a no-op entry at the primary, and returns its position once a majority has it.
pub(crate) async fn write_noop(ctx: &StreamContext, purpose: &str) -> Result<Ts, SourceError> {
    let command = doc! {
        "appendOplogNote": 1, "data": { "headwater": purpose },
        "writeConcern": { "w": "majority", "wtimeout": NOOP_WITHIN_MS },
    };
    let (primary, _) = ctx.source.primary().await?;
    let reply = primary.command("admin", command).await?;
    match reply.get("writeConcernError") {
        // Without a majority the entry may be rolled back.
        Some(error) => Err(SourceError::answer(error)),
        None => reply
            .get_timestamp("operationTime")
            .map(Ts::from)
            .map_err(SourceError::answer),
    }
}

#[cfg(test)]
mod tests {
    use bson::{DateTime, Timestamp};

    use super::*;

    #[test]
    fn a_secondary_tells_the_position_of_the_set_and_not_its_own() {
        let at = |time| Optime::new(Ts::new(time, 1), 2);
        let member = |state: i32, time| {
            let position = doc! { "ts": Timestamp { time, increment: 1 }, "t": 2_i64 };
            doc! { "state": state, "optime": position, "lastHeartbeat": DateTime::from_millis(5) }
        };
        let status = |members: Vec<Document>| doc! { "date": DateTime::from_millis(9), "writeMajorityCount": 2, "members": members };
        let heard = PrimaryHeartbeat::of(&status(vec![
            member(2, 10),
            member(1, 90),
            member(2, 80),
            doc! { "state": 7 },
        ]));
        assert_eq!(
            heard,
            Some(PrimaryHeartbeat {
                newest: at(90),
                committed: at(80),
                heard_ms: 5,
                now_ms: 9
            })
        );
        assert_eq!(PrimaryHeartbeat::of(&status(vec![member(2, 10), member(8, 0)])), None);
    }
}
