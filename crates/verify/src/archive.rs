//! Finds packs that a lifecycle rule has moved to an archive class. They are listed, and no restore can read them.

use headwater_cluster::Command;
use headwater_cluster::integrity::{CheckKind, Damage, DamageKind};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::WorkError;
use headwater_model::readable::some_of;
use headwater_store::layout;

use super::run::Run;

impl Run {
    /// Records archived packs as damage, and returns whether there are any. The rest of the check could not read them either.
    pub async fn find_archived(&mut self) -> Result<bool, WorkError> {
        let object = layout::archived(self.set.repository.replica_set());
        let packs = self.set.repository.blocks().archived_packs().await?;
        if packs.is_empty() {
            return self.record_intact(&object).await.map(|()| false);
        }

        let (state, record) = self.set.record()?;
        let detail = format!(
            "{} packs were moved to an archive class: restore them there, remove the lifecycle rule that moved them, and run \
             `headwater verify data {}`. They are {}",
            packs.len(),
            self.set.id.deployment(),
            some_of(&packs, packs.len())
        );
        tracing::error!("damage: {detail}");
        self.progress.faults += 1;
        self.progress.findings.push(detail.clone());

        if self.kind == CheckKind::Scrub {
            // The scrub counts as done for today.
            self.cycle = state
                .integrity_of(&self.set.id)
                .and_then(|known| known.scrub_cycle.clone());
        }

        let damage = Damage {
            kind: DamageKind::Blocks,
            detail,
            found_ms: self.set.ctx.now_ms(),
            blocks: 0,
            // All snapshots count: the tree nodes that say which of them needs a pack may be archived too.
            snapshots: state.stored_snapshots(&self.set.id).map(|(id, _)| id.clone()).collect(),
            head: false,
            oplog: None,
            ranges: Vec::new(),
            unreadable: Default::default(),
        };
        let command = Command::ReportDamage {
            set: self.set.id.clone(),
            epoch: record.epoch,
            object,
            damage,
        };
        submit(&self.set.ctx.control, command).await?;
        Ok(true)
    }
}
