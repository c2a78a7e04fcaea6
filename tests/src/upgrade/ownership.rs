//! Makes a certain daemon the owner of the replica set or the leader, by means that users have.

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use serde_json::Value;

use super::plan::{Build, DAEMONS, End};
use super::rolling::Rolling;
use crate::verification;

impl Rolling<'_> {
    /// The other daemons of a build.
    fn others_of(&self, build: Build, but: usize) -> Vec<usize> {
        let others = (0..DAEMONS).filter(|daemon| *daemon != but && self.builds[*daemon] == build);
        others.collect()
    }

    async fn order(&self, what: &str, daemons: &[usize]) -> Result<()> {
        for daemon in daemons {
            let node = self.trio.node_at(*daemon).await?.to_string();
            let order = ["cluster", what, &node];
            self.trio.until(&order.join(" "), &order, |_| Some(())).await?;
        }
        Ok(())
    }

    /// Drains all other daemons, so that this one owns the replica set.
    pub async fn hand_to(&mut self, daemon: usize) -> Result<()> {
        let others: Vec<usize> = (0..DAEMONS).filter(|other| *other != daemon).collect();
        self.order("drain", &others).await?;
        crate::until(&format!("daemon {daemon} to be the owner"), || async {
            Ok((self.trio.owner().await.ok() == Some(daemon)).then_some(()))
        })
        .await
        .with_context(|| self.trio.logs())?;
        self.order("add", &others).await?;
        self.catches_up().await
    }

    /// Moves the replica set from a daemon of the other build to one of this build, by draining its owner or by killing it.
    pub async fn move_to(&mut self, build: Build, end: End) -> Result<()> {
        let owner = self.trio.owner().await?;
        let mut drained = self.others_of(self.builds[owner], owner);
        self.order("drain", &drained).await?;
        match end {
            End::Stopped => {
                self.order("drain", &[owner]).await?;
                drained.push(owner);
                self.trio.until_moved_from(owner).await?;
            }
            End::Killed => self.lose(owner).await?,
        }
        let now = self.trio.owner().await?;
        ensure!(
            self.builds[now] == build,
            "the replica set went from daemon {owner} to daemon {now}\n{}",
            self.trio.logs()
        );
        self.order("add", &drained).await?;
        self.catches_up().await
    }

    /// Kills the owner while no agent runs. So nothing can be sent again, and the next owner must have everything that was
    /// acknowledged.
    async fn lose(&mut self, owner: usize) -> Result<()> {
        self.trio.agent(0)?.kill()?;
        let stored = |status: &Value| {
            let (t, i) = verification::position(verification::set_of(status)?.get("tip")?)?;
            Some(Ts::new(u32::try_from(t).ok()?, u32::try_from(i).ok()?))
        };
        let acknowledged = self.trio.until("the newest stored entry", &["status"], stored).await?;
        self.trio.daemon(owner)?.kill()?;
        self.trio.until_moved_from(owner).await?;
        self.require_restoring().await?;
        self.trio
            .until_applied(acknowledged)
            .await
            .context("something acknowledged is missing")?;
        self.trio.start_daemon(owner).await?;
        self.trio.until_whole().await?;
        self.trio.start_agent(0)
    }

    /// Replaces leaders until one of this build leads. Each is frozen before it is killed: when a leader's port closes, only the
    /// last of the other daemons stands for election, so the first one would never lead.
    pub async fn let_lead(&mut self, build: Build) -> Result<()> {
        // The next leader is random; in the worst case, each of two is equally likely. So 16 failures in a row have a chance
        // of 1 in 65,536.
        for _ in 0..16 {
            let leader = self.trio.leader().await?;
            if self.builds[leader] == build {
                return Ok(());
            }
            let old = self.trio.node_at(leader).await?;
            self.trio.daemon(leader)?.freeze()?;
            let another = |view: &Value| (view.get("leader")?.as_u64()? != old).then_some(());
            self.trio
                .until("another leader", &["cluster", "status"], another)
                .await?;

            self.trio.daemon(leader)?.kill()?;
            self.trio.start_daemon(leader).await?;
            self.trio.until_whole().await?;
        }
        anyhow::bail!("no daemon of the {build:?} build ever leads\n{}", self.trio.logs())
    }

    /// Fails if the restore that was to continue on another daemon has ended already.
    pub async fn require_restoring(&self) -> Result<()> {
        match &self.restoring {
            Some(restoring) => restoring.require_running(&self.trio).await,
            None => Ok(()),
        }
    }

    /// Waits until the head has everything that the source has now.
    pub async fn catches_up(&self) -> Result<()> {
        self.trio.until_applied(self.source.mark("now").await?).await
    }
}
