//! What tests of a cluster check at the end.

use anyhow::{Context, Result};
use headwater_model::Ts;
use rand::rngs::SmallRng;
use serde_json::Value;

use super::ThreeDaemons;
use crate::{ReplicaSet, TestEnvironment, verification};

impl ThreeDaemons {
    /// Waits for the first restorable point.
    pub async fn until_complete(&self) -> Result<()> {
        self.until("a first restorable point", &["status"], |status| {
            let set = verification::set_of(status)?;
            (set.get("phase")?.as_str()? == "complete" && !set.get("restorable")?.is_null()).then_some(())
        })
        .await
    }

    /// Waits until the head has applied everything up to `ts`, whichever node owns it.
    pub async fn until_applied(&self, ts: Ts) -> Result<()> {
        let applied = |status: &Value| {
            let at = verification::position(verification::set_of(status)?.get("applied")?)?;
            (at >= (u64::from(ts.seconds()), u64::from(ts.ordinal()))).then_some(())
        };
        self.until("a head that has caught up", &["status"], applied).await
    }

    /// Takes a snapshot and waits until it is complete. Repeats the request while it is refused.
    pub async fn until_snapshot_taken(&self) -> Result<()> {
        let id = self
            .until(
                "a snapshot to be asked for",
                &["snapshot", "take", "default"],
                |taken| Some(taken.get("id")?.as_str()?.to_owned()),
            )
            .await?;
        let complete = |shown: &Value| (shown.get("complete")? == true).then_some(());
        self.until(
            "a snapshot to be complete",
            &["snapshot", "show", "default", &id],
            complete,
        )
        .await
    }

    /// Restores the newest state and compares it with the source.
    pub async fn comes_back(&self, env: &TestEnvironment, source: &ReplicaSet) -> Result<()> {
        let end = source.mark("end").await?;
        self.until_applied(end).await?;
        let target = verification::restored_on(env, self.commands(), source.release(), &end.to_string()).await;
        let target = target.with_context(|| self.logs())?;
        verification::compare(source.client(), target.client(), "the end").await
    }

    /// Restores so many random entries, and compares each with a model that a server replayed from the source's oplog.
    pub async fn instants_come_back(
        &self,
        env: &TestEnvironment,
        source: &ReplicaSet,
        random: &mut SmallRng,
        count: usize,
    ) -> Result<()> {
        let points_in_time = verification::points_in_time(self.commands(), source, random, count, 50).await?;
        verification::all_come_back(env, self.commands(), source, &points_in_time).await
    }
}
