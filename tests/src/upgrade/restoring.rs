//! A slow restore, so that daemons can end while it runs.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::environment::TestEnvironment;
use crate::replica_set::{ReplicaSet, ReplicaSetSpec};
use crate::slow_link::SlowLink;
use crate::three_daemons::ThreeDaemons;
use crate::verification;

/// A running restore, and the command that follows it.
#[derive(Debug)]
pub struct Restoring {
    id: String,
    at: Ts,
    follower: Child,
    target: ReplicaSet,
    /// Slows the restore down; removed when dropped.
    _way: SlowLink,
}

impl Restoring {
    /// Starts a restore, and waits until it has written documents.
    pub async fn begin(env: &TestEnvironment, trio: &ThreeDaemons, at: Ts) -> Result<Restoring> {
        let spec = ReplicaSetSpec::single().not_replayable();
        let target = env.replica_set(spec).await?;
        let way = SlowLink::to(target.member(0).port()).await?;
        let known = |list: &Value| Some(list.as_array()?.len());
        let before = trio
            .until("the restores that there were", &["restores", "list"], known)
            .await?;
        let (instant, to) = (at.to_string(), way.uri());
        let restore = [
            "restore",
            "default",
            "--at",
            &instant,
            "--to-uri",
            &to,
            "--with-users",
            "--yes",
        ];
        let follower = Command::from(trio.commands().command(restore))
            .kill_on_drop(true)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let writes = |list: &Value| {
            let all = list.as_array().filter(|all| all.len() > before)?;
            let newest = all.iter().max_by_key(|one| one["id"].as_u64())?;
            let has_begun = newest["documents_done"].as_u64()? > 0;
            has_begun.then(|| newest["id"].to_string())
        };
        let id = trio
            .until("a restore that writes documents", &["restores", "list"], writes)
            .await?;
        Ok(Restoring {
            id,
            at,
            follower,
            target,
            _way: way,
        })
    }

    /// Fails if the restore has ended: then the end of its daemon tested nothing.
    pub async fn require_running(&self, trio: &ThreeDaemons) -> Result<()> {
        let state = |view: &Value| Some(view["state"].as_str()?.to_owned());
        let state = trio
            .until("how the restore stands", &["restores", "show", &self.id], state)
            .await?;
        ensure!(
            state == "running",
            "restore {} was {state} before the loss of its daemon counted",
            self.id
        );
        Ok(())
    }

    /// Waits for the end of the restore, and compares the result with the source at that instant.
    pub async fn finish(self, env: &TestEnvironment, trio: &ThreeDaemons, source: &ReplicaSet) -> Result<()> {
        let followed = self.follower.wait_with_output().await?;
        ensure!(
            followed.status.success(),
            "`headwater restore` ended with {}:\n{}\n{}",
            followed.status,
            String::from_utf8_lossy(&followed.stderr),
            trio.logs()
        );
        let same = verification::equals_past(env, source, self.at, self.target.client()).await;
        same.with_context(|| format!("restore {}, whose daemon was lost on the way", self.id))
    }
}
