//! Follows a cascade by the ids in its documents. Pure.
//!
//! A cascade is an action that changes related documents, such as a user and their orders. The *members* are the changes that
//! an incident has already. A *relative* is a change whose document refers to that of a member, or the other way round.
//!
//! If a script deletes 20 users, the deletions of orders with their ids are relatives. They become members if most of the users
//! have one, and if traffic would hardly have hit just those orders. The items of those orders are found in the next pass.

use std::collections::BTreeSet;

use headwater_protocol::incidents::Evidence;
use headwater_protocol::past::Operation;

use super::evidence::Members;
use super::precedent::{Precedents, is_negligible};
use super::thresholds::{MARGIN, STATEMENT_GAP};
use crate::activity::{Content, MarkId, MarkIds, Span};
use crate::time::{Millis, PAUSE};

/// Documents are merely popular if they had more than one earlier change for this many relatives.
const POPULAR_ONE_IN: usize = 10;

/// How the document of a relative is related to that of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// The relative removes a reference to a document that the member deletes.
    Orphan,
    /// The member refers to the relative.
    Parent,
    /// The relative refers to the member.
    Child,
}

/// Picks some of the ids in a document.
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
struct RelativeSearch<'a> {
    precedents: &'a Precedents<'a>,
    members: &'a [MarkId],
    /// The hashes of the members' `_id`s.
    keys: &'a BTreeSet<u64>,
    relation: Relation,
    /// The ids by which the members have that relation.
    index: Index,
    /// The window of the whole incident.
    window: Span,
}

impl Precedents<'_> {
    /// Adds the changes of related documents, and then those of their relatives. What chance can explain becomes doubtful.
    pub fn follow_references(&self, members: &mut Members) {
        let activity = self.activity;
        let mut pending = Vec::from_iter(members.certain().iter().copied());
        pending.retain(|mark_id| !activity.contents(*mark_id).is_empty());

        while !pending.is_empty() {
            let window = activity.span(members.certain()).widened(MARGIN);
            let others = self.changes_of_other_kinds(members.certain(), &window);

            let mut found = MarkIds::new();
            for same_kind in pending.chunk_by(|a, b| a.series == b.series) {
                let contents = same_kind.iter().flat_map(|mark_id| activity.contents(*mark_id));
                let keys = BTreeSet::from_iter(contents.filter_map(|content| content.keys.first().copied()));
                for relation in [Relation::Orphan, Relation::Parent, Relation::Child] {
                    if relation == Relation::Orphan && activity.kind(same_kind[0]).operation != Operation::Delete {
                        continue;
                    }

                    let search = RelativeSearch {
                        precedents: self,
                        members: same_kind,
                        keys: &keys,
                        relation,
                        index: self.index(same_kind, relation.ids_of_member()),
                        window,
                    };
                    for candidates in &others {
                        found.extend(search.certain_relatives(candidates, &mut members.doubtful));
                    }
                }
            }

            members.select(found.iter().copied(), Evidence::Reference);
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

impl RelativeSearch<'_> {
    /// The candidates, all of one kind, that certainly belong. It tries the relatives in the whole window, and then only those
    /// right beside their members. Plausible relatives are added to `doubtful` in any case.
    fn certain_relatives(&self, candidates: &[MarkId], doubtful: &mut MarkIds) -> Vec<MarkId> {
        let activity = self.precedents.activity;
        let is_insert = activity.kind(candidates[0]).operation == Operation::Insert;

        for reach in [self.window.duration(), STATEMENT_GAP] {
            let mut relatives = self.relatives(candidates, reach);
            let needs_majority = self.relation != Relation::Orphan;
            if relatives.is_empty() || (needs_majority && !self.cover_most_members(&relatives, reach)) {
                break;
            }

            // Earlier inserts made what the incident has damaged.
            relatives.retain(|mark_id| !is_insert || activity.mark(*mark_id).first > self.window.first);
            doubtful.extend(&relatives);

            // People go on adding to what they work on, so an insert is certain only right beside its member.
            let may_be_later_work = is_insert && reach > STATEMENT_GAP;
            if !may_be_later_work && self.are_beyond_chance(&relatives, reach) {
                return relatives;
            }
        }
        Vec::new()
    }

    /// The candidates whose documents are all related to a member that changed within `reach` of them.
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

    /// Whether a document is that of a member. Another change of it is no cascade, and may well be its correction.
    fn is_member(&self, content: &Content) -> bool {
        content.keys.first().is_some_and(|key| self.keys.contains(key))
    }

    /// Whether most members have one of the relatives. Traffic touches only a few.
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
        let Some(&MarkId { series: series_id, .. }) = relatives.first() else {
            return false;
        };

        // If these documents are merely popular, traffic has changed them just before the incident too.
        let just_before = Span {
            begin: self.window.begin + MARGIN - PAUSE,
            end: self.window.begin - 1,
            ..self.window
        };
        let earlier = activity.client_mark_ids(series_id, activity.series[series_id].during(&just_before));
        let earlier_relatives = self.relatives(&earlier, self.window.duration() + PAUSE);
        if POPULAR_ONE_IN * earlier_relatives.len() > relatives.len() {
            return false;
        }

        // An ordinary change hits one of the parents with the probability of their share of the collection.
        let parents = match self.relation {
            Relation::Parent => relatives,
            Relation::Orphan | Relation::Child => self.members,
        };
        let size = activity.size(&activity.kind(parents[0]).namespace, self.window.first);
        let share = (activity.span(parents).count as f64 / size.max(1) as f64).min(1.0);

        // Even a kind that the history lacks can come once in a time of that length.
        let observed = self.precedents.active_time_before(self.window.begin).max(1) as f64;
        let usual_gap = self.precedents.usual_gap(series_id, self.window.begin);
        let time = self.window.duration().min(2 * reach) as f64;
        let by_chance = share * time / usual_gap.unwrap_or(observed);
        is_negligible(by_chance, activity.span(relatives).count)
    }
}
