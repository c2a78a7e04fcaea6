//! A follower's own check for losses, before a step writes anything.
//!
//! The heads watch the whole source, entry by entry. A follower may have only a part of it, and must stay safe if a hold is missing. So
//! it applies the same limits to the two ends of each step, and to its own collections.

use std::collections::BTreeSet;

use headwater_backup::loss::census::{Census, Counted};
use headwater_backup::replica_set::holds::matcher;
use headwater_cluster::{Hold, HoldCause};
use headwater_daemon_context::settings::LossLimits;
use headwater_model::{Namespace, Ts};
use headwater_point_in_time::source::PointInTimeCollection;

use crate::error::FollowError;
use crate::mark::Position;
use crate::point::Point;
use crate::standby::{Claimed, Ledger};

/// A drop reaches all shards within this time, also those on which it is too small to be part of a hold.
const SPREAD_OF_SHARDS_SECONDS: u32 = 2;

/// What counts as a loss, and which ones users have accepted.
pub struct Judge {
    /// The limits of the heads.
    pub limits: LossLimits,
    /// The patterns of the collections that users empty on purpose.
    pub purges: BTreeSet<String>,
    /// The holds of the accepted losses.
    pub accepted: Vec<Hold>,
}

/// What becomes of a step that has a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ruling {
    /// A user has accepted all of it.
    Accepted,
    /// It reaches beyond an accepted loss, so it ends here instead. The next step is judged by itself.
    EndAt(Ts),
    Unaccepted,
}

impl Judge {
    /// Says what the step to `to` would remove from the target, if that is a loss. Without `from`, it counts at the target.
    pub(crate) async fn loss(
        &self,
        target: &Claimed,
        ledger: &Ledger,
        from: Option<&Point>,
        to: &Point,
    ) -> Result<Option<String>, FollowError> {
        let is_purged = matcher(&self.purges);
        let judge = |first: Census, last: Census| {
            let is_left_out = |name: &Namespace| is_purged(name) || to.withholds(name);
            let when = "among the collections of a follower";
            first
                .without(is_left_out)
                .loss(&last.without(is_left_out), self.limits, when)
        };

        let last = estimated(to);
        let Some(from) = from else {
            return Ok(judge(at_target(target, ledger).await?, last));
        };
        let first = estimated(from);
        let loss = judge(first.clone(), last.clone());
        if loss.is_none() || !ledger.mark.is_cluster {
            return Ok(loss);
        }

        // The counts of shards include orphans, whose deletion loses nothing.
        let has_shrunk = |name: &Namespace| first.has_shrunk(name, &last);
        Ok(judge(exact(from, has_shrunk).await?, exact(to, has_shrunk).await?))
    }

    /// Decides about a step that has a loss.
    pub(crate) fn rule(&self, from: &Position, to: &Position) -> Ruling {
        if from.is_of_other_incarnation(to) {
            // Positions of two incarnations cannot be compared.
            let covers = |hold: &Hold| match hold.cause {
                HoldCause::NewIncarnation => hold.extent.is_some() && hold.at >= from.ts,
                cause => cause == HoldCause::Loss && hold.at == from.ts,
            };
            if self.accepted.iter().any(covers) {
                return Ruling::Accepted;
            }
            return Ruling::Unaccepted;
        }

        let mut spans = Vec::from_iter(self.accepted.iter().filter_map(|hold| self.span_of(hold, to)));
        spans.sort();
        let mut accepted_until = from.ts;
        for (before, until) in &spans {
            if *before <= accepted_until {
                accepted_until = accepted_until.max(*until);
            }
        }

        let mut beginnings = spans.iter().map(|(before, _)| *before);
        if to.ts <= accepted_until {
            Ruling::Accepted
        } else if from.ts < accepted_until {
            Ruling::EndAt(accepted_until)
        } else {
            let next = beginnings.find(|before| from.ts < *before && *before < to.ts);
            next.map_or(Ruling::Unaccepted, Ruling::EndAt)
        }
    }

    /// The entries that the acceptance of a hold covers.
    fn span_of(&self, hold: &Hold, to: &Position) -> Option<(Ts, Ts)> {
        let later = |at: Ts, seconds: u32| Ts::end_of_second(at.seconds().saturating_add(seconds));
        let until = match &hold.extent {
            Some(extent) if to.lineages.len() > 1 => later(extent.until, SPREAD_OF_SHARDS_SECONDS),
            Some(extent) => extent.until,
            // Releases before 0.6.0 do not record where a loss ends.
            None if hold.cause == HoldCause::Loss => later(hold.at, self.limits.within_s),
            None => return None,
        };
        Some((hold.at, until))
    }
}

fn count(point: &Point, data: &PointInTimeCollection, documents: Option<u64>) -> Counted {
    let heads = || point.members.values().map(|member| member.data.head());
    let parts = heads().filter_map(|head| head.collection(data.uuid));
    let expires = |definition: &bson::Document| definition.contains_key("expireAfterSeconds");

    Counted {
        documents: documents.unwrap_or_else(|| parts.map(|part| part.live_documents()).sum()),
        shrinks_by_itself: data.is_capped() || expires(&data.options) || data.indexes.iter().any(expires),
        is_derived: heads().any(|head| head.is_derived(data.uuid)),
    }
}

fn collections(point: &Point) -> impl Iterator<Item = &PointInTimeCollection> {
    point.chosen.items.iter().filter_map(|item| item.data.as_ref())
}

/// By the running counts of the heads, which costs no read.
fn estimated(point: &Point) -> Census {
    let mut census = Census::default();
    for data in collections(point) {
        census.add(&data.namespace, count(point, data, None));
    }
    census
}

async fn exact(point: &Point, is_read: impl Fn(&Namespace) -> bool) -> Result<Census, FollowError> {
    let mut census = Census::default();
    for data in collections(point) {
        let mut documents = None;
        if is_read(&data.namespace) {
            documents = Some(point.measure(data).await?.digest.content.documents);
        }
        census.add(&data.namespace, count(point, data, documents));
    }
    Ok(census)
}

async fn at_target(target: &Claimed, ledger: &Ledger) -> Result<Census, FollowError> {
    let mut census = Census::default();
    for owned in ledger.owned.values() {
        if owned.is_current() && !owned.shape.form.is_view() {
            let counted = Counted {
                documents: target.count_stored(owned).await?,
                shrinks_by_itself: owned.withheld.is_some(),
                is_derived: false,
            };
            census.add(&owned.from, counted);
        }
    }
    Ok(census)
}

#[cfg(test)]
mod tests {
    use headwater_cluster::{Extent, Witness};
    use headwater_model::Incarnation;

    use super::*;
    use crate::mark::Lineage;

    fn position(incarnation: u64, ts: u64) -> Position {
        let lineage = Lineage {
            incarnation: Incarnation(incarnation),
            repaired: None,
        };
        Position {
            ts: Ts(ts),
            lineages: [("shop/rs0".parse().unwrap(), lineage)].into(),
        }
    }

    fn accepting(cause: HoldCause, spans: &[(u64, u64)]) -> Judge {
        let hold = |(before, until): &(u64, u64)| Hold {
            at: Ts(*before),
            window_hours: 24,
            cause,
            reason: String::new(),
            placed_ms: 0,
            released_ms: None,
            extent: Some(Extent {
                until: Ts(*until),
                witness: Witness::Cluster,
            }),
        };
        Judge {
            limits: LossLimits::default(),
            purges: BTreeSet::new(),
            accepted: spans.iter().map(hold).collect(),
        }
    }

    #[test]
    fn an_acceptance_covers_its_own_entries_and_no_others() {
        let judge = accepting(HoldCause::Loss, &[(20, 30), (30, 35), (50, 60)]);
        for (from, to, ruling) in [
            (10, 20, Ruling::Unaccepted),
            (10, 25, Ruling::EndAt(Ts(20))),
            (20, 33, Ruling::Accepted),
            (20, 55, Ruling::EndAt(Ts(35))),
            (35, 45, Ruling::Unaccepted),
            (60, 70, Ruling::Unaccepted),
        ] {
            assert_eq!(judge.rule(&position(1, from), &position(1, to)), ruling, "{from}..{to}");
        }
    }

    #[test]
    fn a_new_source_is_accepted_only_with_the_hold_that_has_counted_it() {
        let rule = |judge: &Judge| judge.rule(&position(1, 40), &position(2, 9));
        let mut judge = accepting(HoldCause::NewIncarnation, &[(45, 5)]);
        assert_eq!(rule(&judge), Ruling::Accepted);

        judge.accepted[0].extent = None;
        assert_eq!(rule(&judge), Ruling::Unaccepted);
        assert_eq!(rule(&accepting(HoldCause::Loss, &[(20, 30)])), Ruling::Unaccepted);
    }
}
