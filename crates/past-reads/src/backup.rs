//! Gives searches and undos the backup that a daemon has.

use std::sync::Arc;

use async_trait::async_trait;
use headwater_model::Ts;
use headwater_past::Lines;
use headwater_past::backup::{self, Backup};
use headwater_past::dataset::Dataset;
use headwater_past::replay::{Interest, Replay};
use headwater_past::stretches::Stretch;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;
use headwater_store::blocks::Blocks;

use crate::reading::{Reading, Uuids};
use crate::search::Window;

/// Drops the replica sets from a window. It lists them in the order of the subject, so an index identifies each.
pub(crate) fn without_sets(window: Window<'_>) -> backup::Window {
    window.into_iter().map(|(_, stretches)| stretches).collect()
}

#[async_trait]
impl Backup for Reading {
    async fn stretches(&self, since: Ts, until: Ts) -> Result<backup::Window, RequestError> {
        let since = At::Position(since.into());
        let until = At::Position(until.into());
        let (window, _) = self.window(Some(&since), Some(&until), 0).await?;
        Ok(without_sets(window))
    }

    async fn replay<'a>(
        &'a self,
        member: usize,
        stretch: &Stretch,
        interest: &'a Interest,
        out: &'a Lines,
    ) -> Result<Option<Replay<'a>>, RequestError> {
        let set = self.subject.sets()[member];
        self.start_replay(set, stretch, interest, out).await
    }

    async fn member_before(
        &self,
        member: usize,
        stretch: &Stretch,
        names: &Namespaces,
    ) -> Result<Dataset, RequestError> {
        let set = self.subject.sets()[member];
        let data = self.materialize(set, &stretch.start, names, Uuids::new(), self.scratch.clone());
        Ok(Dataset::of_replica_set(stretch.start.until, data.await?))
    }

    async fn deployment_at(&self, at: Ts, names: &Namespaces) -> Result<Dataset, RequestError> {
        self.open(&At::Position(at.into()), names).await
    }

    fn is_cluster(&self) -> bool {
        self.subject.is_cluster()
    }

    fn source_version(&self) -> String {
        let set = self.subject.anchor();
        let state = set.ctx.control.state();
        let record = state.replica_sets.get(&set.id);
        record.map(|record| record.source_version.clone()).unwrap_or_default()
    }

    fn scratch(&self) -> &Arc<dyn Blocks> {
        &self.scratch
    }
}
