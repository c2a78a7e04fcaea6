//! Follows a cascade by the ids in its documents. Pure.
//!
//! A cascade is an action that changes related documents, such as a user and their orders. The *members* are the changes that
//! an incident has already. A *relative* is a change whose document refers to that of a member, or the other way round.

use std::collections::BTreeSet;

use headwater_protocol::past::Operation;

use super::MASS;
use super::groups::{MARGIN, Members};
use super::precedent::{Precedents, is_negligible};
use super::suspects::STATEMENT_GAP;
use crate::activity::{Content, MarkId, MarkIds, Millis, PAUSE, Span};

/// What the document of a change is to those of an incident.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// It no longer refers to one that is deleted.
    Orphan,
    /// They refer to it.
    Parent,
    /// It refers to them.
    Child,
}

/// Some of the ids in a document.
type Ids = fn(&Content) -> &[u64];

impl Relation {
    fn ids_of_relative(self) -> Ids {
        match self {
            Relation::Orphan => |content| &content.removed,
            Relation::Parent => |content| &content.keys,
            Relation::Child => |content| &content.references,
        }
    }

    fn ids_of_member(self) -> Ids {
        match self {
            Relation::Parent => |content| &content.references,
            Relation::Orphan | Relation::Child => |content| &content.keys,
        }
    }
}

/// Ids, each with the times of the changes that have it.
struct Index(BTreeSet<(u64, Millis)>);

impl Index {
    /// Whether a change within `reach` of `time` has one of the ids.
    fn has_any(&self, ids: &[u64], time: Millis, reach: Millis) -> bool {
        ids.iter()
            .any(|id| self.0.range((*id, time - reach)..=(*id, time + reach)).next().is_some())
    }
}

/// The search for the relatives of an incident's changes of one kind.
struct Family<'a> {
    precedents: &'a Precedents<'a>,
    members: &'a [MarkId],
    /// Their `_id`s.
    keys: &'a BTreeSet<u64>,
    relation: Relation,
    /// The ids by which the members have that relation.
    index: Index,
    /// The seconds of the whole incident.
    seconds: Span,
}

impl Precedents<'_> {
    /// Adds the changes of related documents, and then those of their relatives. What chance can explain is only doubted.
    pub fn follow_references(&self, members: &mut Members) {
        let activity = self.activity;
        let mut pending = Vec::from_iter(members.named.iter().copied());
        pending.retain(|mark_id| !activity.contents(*mark_id).is_empty());

        while !pending.is_empty() {
            let seconds = activity.span(&members.named).widened(MARGIN);
            let others = self.of_other_kinds(&members.named, &seconds);

            let mut found = MarkIds::new();
            for own in pending.chunk_by(|a, b| a.series == b.series) {
                let contents = own.iter().flat_map(|mark_id| activity.contents(*mark_id));
                let keys = BTreeSet::from_iter(contents.filter_map(|content| content.keys.first().copied()));
                for relation in [Relation::Orphan, Relation::Parent, Relation::Child] {
                    if relation == Relation::Orphan && activity.kind(own[0]).operation != Operation::Delete {
                        continue;
                    }

                    let family = Family {
                        precedents: self,
                        members: own,
                        keys: &keys,
                        relation,
                        index: self.index(own, relation.ids_of_member()),
                        seconds,
                    };
                    for candidates in &others {
                        found.extend(family.certain_among(candidates, &mut members.doubtful));
                    }
                }
            }

            members.named.extend(&found);
            pending = found.into_iter().collect();
        }
    }

    fn index(&self, mark_ids: &[MarkId], ids: Ids) -> Index {
        let entries = mark_ids.iter().flat_map(|mark_id| {
            let time = self.activity.mark(*mark_id).begin;
            let contents = self.activity.contents(*mark_id).iter();
            contents.flat_map(ids).map(move |id| (*id, time))
        });
        Index(entries.collect())
    }
}

impl Family<'_> {
    /// The relatives among changes of one kind: all in the incident's seconds, or else those right beside their members.
    fn certain_among(&self, candidates: &[MarkId], doubtful: &mut MarkIds) -> Vec<MarkId> {
        let activity = self.precedents.activity;
        let is_insert = activity.kind(candidates[0]).operation == Operation::Insert;

        for reach in [self.seconds.duration(), STATEMENT_GAP] {
            let mut relatives = self.relatives(candidates, reach);
            if relatives.is_empty() || self.relation != Relation::Orphan && !self.cover_most_members(&relatives, reach)
            {
                break;
            }
            // Earlier inserts made what the incident has damaged.
            relatives.retain(|mark_id| !is_insert || activity.mark(*mark_id).first > self.seconds.first);
            doubtful.extend(&relatives);

            // People go on adding to what they work on, so only the same request counts.
            let may_be_sequel = is_insert && reach > STATEMENT_GAP;
            if !may_be_sequel && self.are_beyond_chance(&relatives, reach) {
                return relatives;
            }
        }
        Vec::new()
    }

    fn relatives(&self, candidates: &[MarkId], reach: Millis) -> Vec<MarkId> {
        let activity = self.precedents.activity;
        let is_relative = |mark_id: &MarkId| {
            let time = activity.mark(*mark_id).begin;
            let is_same_collection = activity.kind(*mark_id).namespace == activity.kind(self.members[0]).namespace;
            let is_related = |content: &Content| {
                self.index
                    .has_any(self.relation.ids_of_relative()(content), time, reach)
                    && !(is_same_collection && self.is_member(content))
            };

            let contents = activity.contents(*mark_id);
            !contents.is_empty() && contents.iter().all(is_related)
        };
        candidates.iter().copied().filter(is_relative).collect()
    }

    /// Another change of a damaged document is no cascade, and may well be its correction.
    fn is_member(&self, content: &Content) -> bool {
        content.keys.first().is_some_and(|key| self.keys.contains(key))
    }

    /// Whether most members have one of the relatives. Traffic comes to only a few.
    fn cover_most_members(&self, relatives: &[MarkId], reach: Millis) -> bool {
        let activity = self.precedents.activity;
        let index = self.precedents.index(relatives, self.relation.ids_of_relative());

        let mut majority = 0;
        for mark_id in self.members {
            for content in activity.contents(*mark_id) {
                let ids = self.relation.ids_of_member()(content);
                let has_relative = index.has_any(ids, activity.mark(*mark_id).begin, reach);
                majority += if has_relative { 1 } else { -1 };
            }
        }
        majority > 0
    }

    /// Whether traffic would hardly have come to just these documents at just that time.
    fn are_beyond_chance(&self, relatives: &[MarkId], reach: Millis) -> bool {
        let activity = self.precedents.activity;
        let Some(&MarkId { series, .. }) = relatives.first() else {
            return false;
        };

        // If these documents are merely popular, traffic has changed them just before the incident too.
        let just_before = Span {
            begin: self.seconds.begin + MARGIN - PAUSE,
            end: self.seconds.begin - 1,
            ..self.seconds
        };
        let earlier = activity.of_clients(series, activity.series[series].during(&just_before));
        let habitual = self.relatives(&earlier, self.seconds.duration() + PAUSE);
        if MASS as usize * habitual.len() > relatives.len() {
            return false;
        }

        let parents = match self.relation {
            Relation::Parent => relatives,
            Relation::Orphan | Relation::Child => self.members,
        };
        let size = activity.size(&activity.kind(parents[0]).namespace, self.seconds.first);
        let share = (activity.span(parents).count as f64 / size.max(1) as f64).min(1.0);

        // Even a kind that the history lacks can come once in a time of that length.
        let observed = self.precedents.observed(self.seconds.begin).max(1) as f64;
        let usual_gap = self.precedents.usual_gap(series, self.seconds.begin);
        let time = self.seconds.duration().min(2 * reach) as f64;
        let by_chance = share * time / usual_gap.unwrap_or(observed);
        is_negligible(by_chance, activity.span(relatives).count)
    }
}
