//! The mark: where a target stands, and who may move it. Pure.
//!
//! It is stored at the target, so it is set back together with the data, and a promotion needs no daemon.

use std::collections::BTreeMap;

use headwater_model::{Epoch, Incarnation, ReplicaSetId, Ts};
use headwater_point_in_time::rules;
use headwater_protocol::admin::{Destination, RestoreRequest, RestoreRules};
use headwater_protocol::read_back::ReadBackReport;
use serde::{Deserialize, Serialize};

use crate::error::FollowError;
use crate::renames::Escape;

/// The format of the mark and of what is stored beside it.
const FORMAT: u32 = 1;

/// A point in time of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Its timestamp.
    pub ts: Ts,
    /// The history of each replica set. In another one, the same timestamp may have other documents.
    pub lineages: BTreeMap<ReplicaSetId, Lineage>,
}

impl Position {
    /// Whether a resync lies between two positions.
    pub(crate) fn is_of_other_incarnation(&self, other: &Position) -> bool {
        self.lineages.iter().any(|(set, own)| {
            let theirs = other.lineages.get(set);
            theirs.is_some_and(|theirs| theirs.incarnation != own.incarnation)
        })
    }
}

/// A stretch of a replica set's history within which the oplog has every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The last repair from the source. A follower that is ahead of the head learns of it only after it has passed it.
    pub repaired: Option<Ts>,
}

/// How far a target is on its way to an ordinary database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// A daemon moves it.
    Following,
    /// Only a promotion moves it.
    Promoting,
    /// Nothing moves it any more, since documents may have expired, and applications may have written.
    Completing,
}

/// What a follower was asked to do.
#[derive(Clone, Debug)]
pub struct Order {
    /// The id of the restore in the control state that does the work, and keeps its images.
    pub record: u64,
    /// The id of the restore that the mark names. It differs if a promotion has found no record of that.
    pub restore: u64,
    /// When it was requested. Another cluster of daemons can give out the same id.
    pub created_ms: i64,
    /// The request with all its rules.
    pub request: RestoreRequest,
    /// Whether applications are kept from writing at the target.
    pub blocks_writes: bool,
}

/// By which right a process takes a target over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It owns the replica set in this epoch, and the target may still lack its mark.
    Begin(Epoch),
    /// It owns the replica set in this epoch, and the target has had its mark.
    Resume(Epoch),
    /// A user has asked for the promotion.
    Promote,
}

/// The state of a target that follows a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Mark {
    pub(crate) format: u32,
    /// Grows with every change.
    pub revision: u64,
    /// Grows with every claim.
    pub epoch: u64,
    /// The epoch of the replica set's last owner that has claimed it.
    pub owner: Epoch,
    /// See [`Order::restore`].
    pub restore: u64,
    /// See [`Order::created_ms`].
    pub created_ms: i64,
    /// The replica set that is followed, or the config servers.
    pub replica_set: ReplicaSetId,
    /// Whether a whole sharded cluster is followed.
    pub is_cluster: bool,
    /// The request, without the connection string and without rules that readers of the target must not see.
    pub request: RestoreRequest,
    /// Identifies the rules with their secret.
    pub rules_digest: Option<String>,
    /// See [`Order::blocks_writes`].
    pub blocks_writes: bool,
    /// Who may move the target.
    pub phase: Phase,
    /// The number of the last step that has begun.
    pub step: u64,
    /// Where the last complete step has ended; `None` during the first load.
    pub at: Option<Position>,
    /// Where the open step ends.
    pub to: Option<Position>,
    /// The ends of the steps since `at` that were given up. A document may be as any of them has it.
    pub abandoned: Vec<Position>,
    /// The target's own cluster time at which it showed exactly `at`.
    pub read_at: Option<Ts>,
    /// What a promotion has read back before it switched expiry on.
    pub verification: Option<ReadBackReport>,
    /// What only a promotion with the backup can add at `at`, each as `what: why`. `None` if the last step has not recorded what it
    /// withholds, as none before release 0.6.0 has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) needs_backup: Option<Vec<String>>,
    /// The collections at `at` that a rename has taken away from their rules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) escapes: Vec<Escape>,
}

impl Mark {
    /// The mark of a target that has nothing yet.
    pub(crate) fn new(order: &Order, replica_set: ReplicaSetId, is_cluster: bool) -> Mark {
        // Lists name the very people whom a filter leaves out.
        let is_public =
            |rules: &RestoreRules| rules.secret.is_none() && rules.lists.is_empty() && rules.fit_into_record();
        let mut request = order.request.clone();
        request.to = Destination::Uri(String::new());
        request.rules = request.rules.filter(is_public);

        Mark {
            format: FORMAT,
            revision: 0,
            epoch: 0,
            owner: Epoch(0),
            restore: order.restore,
            created_ms: order.created_ms,
            replica_set,
            is_cluster,
            request,
            rules_digest: order.request.rules.as_ref().map(rules::digest),
            blocks_writes: order.blocks_writes,
            phase: Phase::Following,
            step: 0,
            at: None,
            to: None,
            abandoned: Vec::new(),
            read_at: None,
            verification: None,
            needs_backup: None,
            escapes: Vec::new(),
        }
    }

    /// Whether the follower has rules that [`Mark::request`] lacks.
    pub fn lacks_rules(&self) -> bool {
        self.rules_digest.is_some() && self.request.rules.is_none()
    }

    /// Whether a new restore with this request can go on from here, as after a cancellation.
    pub fn can_continue(&self, request: &RestoreRequest) -> bool {
        self.selects(request) && self.rules_digest == request.rules.as_ref().map(rules::digest)
    }

    /// Whether the target can still move, and has the collections that a request names.
    fn selects(&self, request: &RestoreRequest) -> bool {
        let own = &self.request;
        self.phase != Phase::Completing
            && own.replica_set == request.replica_set
            && own.include == request.include
            && own.exclude == request.exclude
            && own.rename == request.rename
    }

    /// The mark after a claim. `new` is the one with which the claimant's order would begin.
    pub(crate) fn claimed(found: Option<Mark>, new: &Mark, claim: Claim) -> Result<Mark, FollowError> {
        let is_own = |found: &Mark| (found.restore, found.created_ms) == (new.restore, new.created_ms);
        let mut mark = match (found, claim) {
            (Some(found), _) if is_own(&found) => found,
            (None, Claim::Begin(_)) => new.clone(),
            // A newer restore of the same collections inherits the position of an older one.
            (Some(older), Claim::Begin(_)) if older.selects(&new.request) && older.created_ms <= new.created_ms => {
                Mark {
                    owner: new.owner,
                    restore: new.restore,
                    created_ms: new.created_ms,
                    request: new.request.clone(),
                    // Only a promotion lifts the block, so the mark must not forget it.
                    blocks_writes: older.blocks_writes || new.blocks_writes,
                    phase: Phase::Following,
                    ..older
                }
            }
            (Some(other), Claim::Begin(_)) => {
                return Err(FollowError::Rejected(format!(
                    "the target already follows this backup, as restore {}; promote it, or choose another target",
                    other.restore
                )));
            }
            _ => return Err(FollowError::NoMark),
        };

        if mark.format > FORMAT {
            let message = "a newer release of Headwater has written to the target; use that release";
            return Err(FollowError::Rejected(message.to_owned()));
        }
        if mark.rules_digest != new.rules_digest {
            let message = "the target was restored with other rules; pass the same rules, with the same secret";
            return Err(FollowError::Rejected(message.to_owned()));
        }

        match claim {
            Claim::Promote if mark.phase == Phase::Following => mark.phase = Phase::Promoting,
            Claim::Promote => {}
            _ if mark.phase != Phase::Following => return Err(FollowError::Promoting),
            Claim::Begin(owner) | Claim::Resume(owner) if owner < mark.owner => return Err(FollowError::Fenced),
            Claim::Begin(owner) | Claim::Resume(owner) => mark.owner = owner,
        }
        mark.epoch += 1;
        mark.revision += 1;
        Ok(mark)
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::admin::At;

    use super::*;

    fn mark(restore: u64, rules: Option<RestoreRules>) -> Mark {
        let to = Destination::Uri("mongodb://ada:hunter2@standby".to_owned());
        let order = Order {
            record: restore,
            restore,
            created_ms: restore as i64,
            request: RestoreRequest {
                rules,
                ..RestoreRequest::everything(At::Latest, to)
            },
            blocks_writes: false,
        };
        Mark::new(&order, "shop/rs0".to_owned().try_into().unwrap(), false)
    }

    #[test]
    fn only_a_follower_that_begins_creates_a_mark() {
        let new = mark(7, None);
        assert_eq!(Mark::claimed(None, &new, Claim::Begin(Epoch(1))).unwrap().epoch, 1);

        for claim in [Claim::Resume(Epoch(1)), Claim::Promote] {
            assert_eq!(Mark::claimed(None, &new, claim), Err(FollowError::NoMark));
            assert_eq!(
                Mark::claimed(Some(mark(8, None)), &new, claim),
                Err(FollowError::NoMark)
            );
        }
        let beside_another = Mark::claimed(Some(mark(8, None)), &new, Claim::Begin(Epoch(1)));
        assert!(matches!(beside_another, Err(FollowError::Rejected(_))));
    }

    #[test]
    fn a_later_restore_continues_only_with_the_same_names() {
        let older = Mark {
            step: 9,
            owner: Epoch(5),
            ..mark(7, None)
        };
        let mut later = mark(8, None);
        let continued = Mark::claimed(Some(older.clone()), &later, Claim::Begin(Epoch(1))).unwrap();
        assert_eq!((continued.restore, continued.step), (8, 9));

        later.request.exclude.push("shop.orders".to_owned());
        assert!(Mark::claimed(Some(older), &later, Claim::Begin(Epoch(1))).is_err());
    }

    #[test]
    fn neither_a_former_owner_nor_any_after_a_promotion_gets_the_mark() {
        let new = mark(7, None);
        let owned = Mark::claimed(None, &new, Claim::Begin(Epoch(5))).ok();
        assert_eq!(
            Mark::claimed(owned.clone(), &new, Claim::Resume(Epoch(4))),
            Err(FollowError::Fenced)
        );

        let promoting = Mark::claimed(owned, &new, Claim::Promote).ok();
        assert_eq!(
            Mark::claimed(promoting.clone(), &new, Claim::Resume(Epoch(6))),
            Err(FollowError::Promoting)
        );
        assert_eq!(Mark::claimed(promoting, &new, Claim::Promote).unwrap().epoch, 3);
    }

    #[test]
    fn a_mark_has_no_secret_and_demands_the_same_rules() {
        let rules = serde_json::from_str(r#"{"secret": "hunter2hunter2hunter2", "rules": []}"#).unwrap();
        let masked = mark(7, Some(rules));
        let stored = serde_json::to_string(&masked).unwrap();
        assert!(masked.lacks_rules() && !stored.contains("hunter2"), "{stored}");
        assert_eq!(serde_json::from_str::<Mark>(&stored).unwrap(), masked);

        let unmasked = Mark::claimed(Some(masked), &mark(7, None), Claim::Promote);
        assert!(matches!(unmasked, Err(FollowError::Rejected(_))));
    }
}
