//! Reads the changes of a member's catalog from the stored oplog, from one image to the next.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::Ts;
use headwater_point_in_time::plan::{Base, Plan, restorable};
use headwater_point_in_time::routing::history::{self, Change, Step, Watched};
use headwater_point_in_time::routing::operations::Operation;
use headwater_protocol::error::RequestError;

use super::inventory::inventory;
use super::materialize::definitions_at;

/// How far back the begin of a rename or a drop is looked for, in seconds. It waits for locks only, so it is stuck by then.
const CATALOG_HISTORY_S: u32 = 6 * 3600;

/// The steps after an image, up to a position.
pub async fn steps(set: &ReplicaSetContext, base: &Base, until: Ts) -> Result<Vec<Step>, RequestError> {
    if until <= base.at.ts {
        return Ok(Vec::new());
    }

    let start = definitions_at(set, &plan_from(base, base.at.ts)).await?;
    let reader = set.oplog_to_read(base.incarnation).await?.read(start.at());
    history::read(start, reader, until).await
}

fn plan_from(base: &Base, until: Ts) -> Plan {
    Plan {
        base: base.clone(),
        until,
        verbatim: false,
    }
}

/// The steps of a member up to an instant.
pub(super) struct History {
    set: Arc<ReplicaSetContext>,
    /// The image after which they begin.
    base: Base,
    /// Older images from which the instant can be reached, the newest last.
    earlier: Vec<Base>,
    pub steps: Vec<Step>,
}

impl History {
    /// The steps since the image of a plan.
    pub async fn of(set: &Arc<ReplicaSetContext>, plan: &Plan) -> Result<History, RequestError> {
        let (mut earlier, ranges, _) = inventory(set).await?;
        earlier.retain(|base| {
            let reach = restorable(std::slice::from_ref(base), &ranges);
            base.incarnation == plan.incarnation()
                && base.is_damaged() == plan.base.is_damaged()
                && base.at.ts < plan.base.at.ts
                && reach.iter().any(|range| range.to >= plan.until)
        });

        // The last image before the limit is the oldest one that is of use.
        let limit = plan.until.seconds().saturating_sub(CATALOG_HISTORY_S);
        let oldest_useful = earlier.iter().rposition(|base| base.at.ts.seconds() <= limit);
        earlier.drain(..oldest_useful.unwrap_or(0));

        Ok(History {
            set: set.clone(),
            base: plan.base.clone(),
            earlier,
            steps: steps(set, &plan.base, plan.until).await?,
        })
    }

    /// Adds the steps since the next older image; `false` if there is none.
    async fn go_back(&mut self) -> Result<bool, RequestError> {
        let Some(base) = self.earlier.pop() else {
            return Ok(false);
        };
        self.steps.splice(..0, steps(&self.set, &base, self.base.at.ts).await?);
        self.base = base;
        Ok(true)
    }

    /// Goes back to a position, as far as possible. Returns whether every step after it is known.
    pub async fn extend_back_to(&mut self, since: Ts) -> Result<bool, RequestError> {
        while self.base.at.ts > since && self.go_back().await? {}
        Ok(self.base.at.ts <= since)
    }

    /// Goes back to the begin of an operation that this member coordinates, and returns the position before it.
    pub async fn begin_of(&mut self, operation: &Operation) -> Result<Option<Ts>, RequestError> {
        let begin = Change::Inserted(Watched::Operations, operation.key.clone());
        loop {
            let found = self.steps.iter().rfind(|step| step.change == begin).map(Step::before);
            if found.is_some() || !self.go_back().await? {
                return Ok(found);
            }
        }
    }

    /// The plan of a position within the history. All begin with one image, since a restore keeps only one of each member.
    pub fn plan(&self, until: Ts) -> Plan {
        plan_from(&self.base, until)
    }
}
