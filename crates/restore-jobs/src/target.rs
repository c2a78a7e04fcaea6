//! Checks the target server of a restore before it runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_cluster::Level;
use headwater_host::Host;
use headwater_point_in_time::naming::Chosen;
use headwater_point_in_time::search::SearchIndex;
use headwater_point_in_time::source::Source;
use headwater_protocol::admin::{Destination, RestorePlanView, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::dbpath;
use headwater_restore::load::{LoadError, Target, predict_errors, stray_database};

use super::losses;
use super::request::load_settings;
use super::sharding::{Receiver, ShardingAdvice};

/// What a plan would restore: the outline of the backup, and the selection from it. A target is checked against this.
pub struct RestoreContents {
    pub(super) source: Arc<dyn Source>,
    /// The version of the source's servers.
    pub(super) version: String,
    pub(super) chosen: Chosen,
    pub(super) sharding: ShardingAdvice,
}

/// Rejects a target address with a database in its path, unless it is the database of the login: the user may expect
/// the restore to go there, and it would not.
pub(super) fn refuse_stray_database(request: &RestoreRequest, chosen: &Chosen) -> Result<(), RequestError> {
    let Destination::Uri(uri) = &request.to else {
        return Ok(());
    };
    let Some(database) = stray_database(uri) else {
        return Ok(());
    };

    let from: BTreeSet<&str> = chosen.items.iter().map(|item| item.from.db.as_str()).collect();
    let renames = from
        .iter()
        .take(3)
        .map(|db| format!("--ns-rename '{db}.*={database}.*'"));
    let message = format!(
        "the database {database} in the target's address has no effect on where a restore goes; omit it, and to \
         restore under that name add {}",
        renames.collect::<Vec<_>>().join(" or ")
    );
    Err(RequestError::new(RequestErrorKind::Invalid, message))
}

impl RestoreContents {
    /// Checks the target and adds the findings to the plan. Rejects a restore that cannot succeed. Returns the connection, if
    /// a server has answered.
    pub async fn inspect_target(
        &self,
        request: &RestoreRequest,
        level: Level,
        host: &Host,
        view: &mut RestorePlanView,
    ) -> Result<Option<Target>, RequestError> {
        let uri = match &request.to {
            Destination::Archive => {
                self.sharding.add_to(view, Receiver::Dump);
                return Ok(None);
            }
            Destination::Dbpath(_) => {
                dbpath::foresee(&*self.source, &self.chosen, view).await?;
                return Ok(None);
            }
            Destination::Cluster(_) => {
                let unchecked = "whether the members of the new cluster can be reached, and are fresh";
                view.unchecked.push(unchecked.to_owned());
                return Ok(None);
            }
            Destination::Uri(uri) => uri,
        };

        let target = Target::connect_to_inspect(view.replica_set.deployment(), uri)
            .await
            .map_err(|error| request_error(&error))?
            .on(host);
        let mut settings = load_settings(request, &self.version, level);
        settings.has_fixed_options = request.follow.is_some();
        let prediction = predict_errors(&*self.source, &self.chosen, &target, &settings).await;
        let prediction = match prediction {
            // The target may still be starting.
            Err(LoadError::Unreachable { target, detail }) => {
                view.unreachable = Some(format!("the target {target} cannot be reached: {detail}"));
                // It may turn out to be a mongos, and no later plan is shown.
                if !view.members.is_empty() {
                    self.sharding.add_to(view, Receiver::Mongos);
                }
                return Ok(None);
            }
            Err(error) => {
                let mut rejection = request_error(&error);
                let asks_for_more = request.with_users || request.all_users || request.with_settings;
                if request.follow.is_some() {
                    rejection.message = error.for_follower();
                } else if asks_for_more && matches!(error, LoadError::Exists { .. }) {
                    rejection.message += ". To add only the accounts or settings, pass --skip-collections";
                }
                return Err(losses::prepend_losses(&view.after_losses, rejection));
            }
            Ok(prediction) => prediction,
        };

        view.dropped = prediction.dropped.iter().map(ToString::to_string).collect();
        view.search_indexes = prediction.search_indexes.iter().map(SearchIndex::planned).collect();
        view.unchecked = prediction.unchecked;
        view.remarks.extend(prediction.remarks);
        view.left_out.extend(prediction.left_out);

        let receiver = if prediction.is_mongos {
            Receiver::Mongos
        } else {
            Receiver::ReplicaSet
        };
        self.sharding.add_to(view, receiver);
        Ok(Some(target))
    }
}

fn request_error(error: &LoadError) -> RequestError {
    let kind = match error {
        LoadError::Uri { .. } => RequestErrorKind::Invalid,
        LoadError::Source(_) => RequestErrorKind::Unavailable,
        _ => RequestErrorKind::Conflict,
    };
    RequestError::new(kind, error.to_string())
}
