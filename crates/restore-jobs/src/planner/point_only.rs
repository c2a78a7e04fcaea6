//! A plan that fixes only the point in time, for a target that is loaded already.
//!
//! The whole plan replays the oplog, and rejects what a follower has long lived with: a pattern or a rule whose collection was
//! dropped, or damage in documents that the target has.

use std::collections::BTreeMap;

use headwater_point_in_time::naming::Chosen;
use headwater_point_in_time::rules::digest;
use headwater_protocol::admin::{At, RestoreRequest, RestoreRules, RulesView};
use headwater_protocol::error::RequestError;
use headwater_restorable::eras::{cluster_time, shards_at};
use headwater_restorable::plan::plan_at;
use headwater_restorable::subject::Subject;

use super::FixedPlan;
use crate::losses;
use crate::plan_view::view;
use crate::read_back::provenance;
use crate::stored::StoredRequest;

/// Fails unless every member has the point in time. The plan lists no collection, and keeps no image.
pub async fn plan_point(subject: &Subject, request: &RestoreRequest) -> Result<FixedPlan, RequestError> {
    let anchor = subject.anchor();
    let (mut at, time_doubt) = subject.resolve_time(&request.at).await?;
    if let Subject::Cluster(members) = subject {
        at = cluster_time(members, &at).await?;
    }

    let first = plan_at(anchor, &at).await?;
    let mut plans = vec![(anchor.clone(), first.clone())];
    if let Subject::Cluster(members) = subject {
        for (shard, name) in shards_at(anchor, &first).await?.sets {
            let set = members.backup_of(&shard, &name)?;
            if set.id != anchor.id {
                plans.push((set.clone(), plan_at(set, &at).await?));
            }
        }
    }

    let mut view = view(request, &plans, &Chosen::default()).await?;
    view.time_doubt = time_doubt.map(|doubt| doubt.to_string());
    view.after_losses = losses::before(subject, &request.at, &plans).await?;
    view.rules = request.rules.as_ref().map(untried);
    if subject.is_cluster() {
        view.members = plans.iter().map(|(set, _)| set.id.clone()).collect();
    }
    if request.verify {
        view.verify = Some(provenance(&anchor.ctx, view.at, &anchor.record()?.1.source_version));
    }

    let request = RestoreRequest {
        at: At::Position(view.at),
        ..request.clone()
    };
    Ok(FixedPlan {
        stored: StoredRequest::new(request, view, subject.is_cluster()),
        uses: BTreeMap::new(),
    })
}

/// What rules show without the collections to which they apply.
fn untried(rules: &RestoreRules) -> RulesView {
    let is_masked = rules.masks().next().is_some();
    RulesView {
        digest: digest(rules),
        is_filtered: !is_masked || rules.rules.iter().any(|rule| rule.filter.is_some()),
        is_masked,
        collections: Vec::new(),
        trial: None,
    }
}
