//! How far the source was when a request came, and whether an answer reaches that far.

use headwater_backup::replica_set::catch_up::CaughtUp;
use headwater_model::{ReplicaSetId, Ts};
use headwater_protocol::admin::Behind;

/// The present of a deployment, as of one request.
pub struct Present {
    /// The position that an answer must reach; `None` if the source could not be asked.
    pub confirmed: Option<Ts>,
    /// The position up to which every member's oplog is stored.
    pub stored: Ts,
    /// Why a member has not caught up, for people.
    pub obstacle: Option<String>,
    now_ms: i64,
}

impl Present {
    /// For a request that does not mean the present: no answer is behind.
    pub const IRRELEVANT: Present = Present {
        confirmed: Some(Ts::ZERO),
        stored: Ts::ZERO,
        obstacle: None,
        now_ms: 0,
    };

    /// Combines how far each member has caught up.
    pub fn of(members: &[(ReplicaSetId, CaughtUp)], now_ms: i64) -> Present {
        let confirmed: Option<Vec<Ts>> = members.iter().map(|(_, progress)| progress.confirmed).collect();
        let named = |(set, progress): &(ReplicaSetId, CaughtUp)| match (members.len(), progress.obstacle.as_ref()?) {
            (1, reason) => Some(reason.clone()),
            (_, reason) => Some(format!("{}: {reason}", set.set())),
        };

        Present {
            confirmed: confirmed.map(|all| all.into_iter().max().unwrap_or_default()),
            stored: members
                .iter()
                .filter_map(|(_, progress)| progress.stored)
                .min()
                .unwrap_or_default(),
            obstacle: members.iter().find_map(named),
            now_ms,
        }
    }

    /// What to say about an answer that has everything up to `at`; `None` if that is the present.
    pub fn behind(&self, at: Ts) -> Option<Behind> {
        if self.confirmed.is_some_and(|confirmed| at >= confirmed) {
            return None;
        }

        let default_reason =
            || "they are stored, but cannot be restored at present; see `headwater timeline NAME`".to_owned();
        Some(Behind {
            seconds: u64::try_from(self.now_ms / 1000 - i64::from(at.seconds())).unwrap_or(0),
            reason: self.obstacle.clone().unwrap_or_else(default_reason),
        })
    }
}
