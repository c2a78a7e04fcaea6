//! Checks images: their manifests, and everything they refer to.
//!
//! A *walk* reads the manifest and the tree nodes of each image that is in use. A block that is missing or damaged is a *fault*.
//! The faults are grouped into one *finding* for each pack, since damage is recorded by object. To *heal* is to fetch what is
//! lost from a second copy.
//!
//! Retention and grooms go on during a check. So a fault counts only if its image is still in use afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_backup::tasks::window_images;
use headwater_cluster::ImageRef;
use headwater_cluster::integrity::{CheckKind, DamageKind};
use headwater_daemon_context::work::WorkError;
use headwater_head::Image;
use headwater_head::inspect::{BlockError, Inspection};
use headwater_model::{Incarnation, Phase};
use headwater_store::blocks::Blocks;
use headwater_store::layout;
use headwater_store::objects::StoreError;

use super::damage::repair_or_record;
use super::finding::{Finding, LOST_PACK};
use super::from_copies::{heal_blocks, heal_manifest, healed_text};
use super::living::{ImageUser, living_images};
use super::run::Run;

/// How many recovery images are checked if each is replaced while it is read.
const RECOVERY_IMAGES_MAX: u32 = 3;

/// How many of the needed blocks a walk has seen.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WalkExtent {
    /// Those of one snapshot.
    OneSnapshot,
    /// Perhaps not all: a manifest could not be read, or an initial sync needs leaves that no image refers to yet.
    Incomplete,
    /// All of them, so any other block is not needed.
    Complete,
}

impl Run {
    /// Checks every image that is in use, or only that of the requested snapshot.
    pub async fn check_images(&mut self) -> Result<(), WorkError> {
        let store = self.set.repository.blocks().clone();
        let counts_before = self.progress.counts;

        // Only blocks that are in no pack are healed here; the others are healed with their pack. The walk is repeated after
        // that, since a healed tree node may show that its children are lost too.
        let findings = loop {
            let findings = self.block_findings().await?;
            let lost = findings.iter().flat_map(|finding| &finding.lost).copied();
            let in_no_pack = lost.filter(|id| !store.contains(*id)).collect();
            match heal_blocks(&self.set, &in_no_pack).await {
                0 => break findings,
                count => self.count_healed(&format!("{count} blocks")),
            }
            self.progress.counts = counts_before;
        };

        for finding in findings {
            self.record_finding(finding).await?;
        }
        Ok(())
    }

    /// Counts something that a copy has healed.
    pub fn count_healed(&mut self, what: &str) {
        self.progress.repaired += 1;
        self.progress.findings.push(healed_text(what));
    }

    /// Records anew what the known damage of blocks affects, after some were stored again. Nothing counts as a fault of this
    /// check, and only the damaged packs are read.
    pub async fn reassess_blocks(&mut self) -> Result<(), WorkError> {
        let store = self.set.repository.blocks().clone();
        let state = self.set.state()?;
        let mut findings = self.block_findings().await?;

        let known = state
            .integrity_of(&self.set.id)
            .into_iter()
            .flat_map(|known| &known.damage);
        for (pack, damage) in known.filter(|(pack, damage)| damage.kind.is_of_blocks() && layout::packs::is_pack(pack))
        {
            if findings.iter().all(|found| found.object != *pack) {
                let lost = store.blocks_in(pack).intersection(&store.lost()).copied().collect();
                findings.push(Finding {
                    lost,
                    ..Finding::new(damage.kind, pack, &damage.detail)
                });
            }
        }

        for finding in findings {
            repair_or_record(&self.set, finding, false).await?;
        }
        Ok(())
    }

    /// Walks the images, and returns what is wrong with their blocks.
    async fn block_findings(&mut self) -> Result<Vec<Finding>, WorkError> {
        let store = self.set.repository.blocks().clone();
        let stored = Arc::new(store.read_stored().await?);
        let blocks: Arc<dyn Blocks> = stored.clone();
        let mut inspection = Inspection::default();
        if self.kind == CheckKind::Data && self.snapshot.is_some() {
            inspection.read_leaves = true;
        }

        let counts_before = self.progress.counts;
        let mut walked = BTreeSet::new();
        let mut recovery_images = 0;
        let mut all_read = true;
        loop {
            // Images come and go during the walk, so each round chooses from the present state.
            let state = self.set.state()?;
            let wanted = |users: &ImageUser| match &self.snapshot {
                Some(id) => users.snapshots.contains(id),
                None => !users.snapshots.is_empty() || recovery_images < RECOVERY_IMAGES_MAX,
            };
            let mut left = living_images(&state, &self.set.id).into_iter();
            let Some((name, users)) = left.find(|(name, users)| !walked.contains(name) && wanted(users)) else {
                break;
            };
            recovery_images += u32::from(users.head);
            walked.insert(name.clone());

            let image = self.check_manifest(&name, &users).await?;
            all_read &= image.is_some();
            if let Some(image) = image {
                let faults_before = inspection.faults.len();
                inspection.image(&blocks, &image).await?;
                let now = self.set.state()?;
                if inspection.faults.len() > faults_before && !living_images(&now, &self.set.id).contains_key(&name) {
                    // The image was removed during the check, so its blocks may be gone.
                    inspection.faults.truncate(faults_before);
                }
            }

            let counts = &mut self.progress.counts;
            counts.images = counts_before.images + walked.len() as u64;
            counts.nodes = counts_before.nodes + inspection.nodes;
            counts.leaves = counts_before.leaves + inspection.leaves;
            counts.bytes = counts_before.bytes + inspection.bytes;
            self.report_progress().await?;
        }

        if self.snapshot.is_none() {
            self.check_window_images(&blocks, &mut inspection).await?;
        }
        if self.snapshot.is_some() && walked.is_empty() {
            return Err(WorkError::Blocked(
                "the snapshot is not complete, or was dropped".to_owned(),
            ));
        }

        // Blocks that the head has written again since their pack was lost count as present. The flush makes that true
        // for other nodes, too.
        store.flush().await?;

        let knows_all_needed_blocks = all_read && self.set.record()?.1.phase == Phase::Complete;
        let extent = if self.snapshot.is_some() {
            WalkExtent::OneSnapshot
        } else if knows_all_needed_blocks {
            WalkExtent::Complete
        } else {
            WalkExtent::Incomplete
        };
        let mut findings = findings_by_pack(
            inspection.faults,
            |id| store.pack_of(&id),
            &store.damaged_packs(),
            extent,
        );

        for (key, detail) in stored.unsound() {
            let finding = findings.entry(key.clone()).or_insert_with(|| Finding::blocks(key, ""));
            finding.detail = detail.clone();
            finding.lost.extend(store.blocks_in(key));
        }

        // Blocks whose pack is not known are recorded under one made-up name.
        let unlocated = layout::packs::unknown(self.set.repository.replica_set());
        match findings.get_mut(LOST_PACK) {
            Some(finding) => finding.object = unlocated,
            None if extent == WalkExtent::Complete => self.record_intact(&unlocated).await?,
            None => {}
        }
        Ok(findings.into_values().collect())
    }

    /// Drops the window images if one lacks something. That is no finding, since no point in time depends on them.
    async fn check_window_images(
        &self,
        blocks: &Arc<dyn Blocks>,
        inspection: &mut Inspection,
    ) -> Result<(), WorkError> {
        let faults_before = inspection.faults.len();
        for named in self.set.record()?.1.window_images {
            let image = match self.set.repository.images(named.incarnation).get(&named.name).await {
                Err(StoreError::Damaged { .. } | StoreError::NotFound(_)) => None,
                read => Image::decode(&read?).ok(),
            };
            if let Some(image) = &image {
                inspection.image(blocks, image).await?;
            }

            let is_damaged = inspection.faults.drain(faults_before..).count() > 0 || image.is_none();
            // It may have expired during the check.
            if is_damaged && self.set.record()?.1.window_images.contains(&named) {
                return window_images::drop_after_damage(&self.set).await;
            }
        }
        Ok(())
    }

    /// Reads the manifest of an image, and compares it with the control state. `None` if it is missing, damaged or differs.
    async fn check_manifest(
        &mut self,
        name: &(Incarnation, String),
        needed: &ImageUser,
    ) -> Result<Option<Image>, WorkError> {
        let mut read = self.set.repository.images(name.0).get(&name.1).await;
        if matches!(read, Err(StoreError::Damaged { .. } | StoreError::NotFound(_)))
            && living_images(&*self.set.state()?, &self.set.id).contains_key(name)
            && let Some(manifest) = heal_manifest(&self.set, name.0, &name.1).await?
        {
            self.count_healed(&format!("the manifest of image {}", name.1));
            read = Ok(manifest);
        }

        let decoded = match read {
            Ok(bytes) => Image::decode(&bytes).map_err(|error| error.to_string()),
            Err(StoreError::Damaged { detail, .. }) => Err(detail),
            Err(StoreError::NotFound(_)) => Err("it is missing".to_owned()),
            Err(other) => return Err(other.into()),
        };

        let directory = layout::images::directory(&layout::prefix(self.set.repository.replica_set()), name.0);
        let object = layout::images::key(&directory, &name.1);
        let problem = match &decoded {
            Ok(image) => needed.image.as_ref().and_then(|named| mismatch(image, named)),
            Err(detail) => Some(detail.clone()),
        };
        let Some(detail) = problem else {
            self.record_intact(&object).await?;
            return Ok(decoded.ok());
        };

        let now = self.set.state()?;
        if living_images(&now, &self.set.id).contains_key(name) {
            self.record_finding(Finding {
                needed: Some(needed.clone()),
                ..Finding::new(DamageKind::Image, &object, &detail)
            })
            .await?;
        }
        Ok(None)
    }
}

/// Describes how an image differs from what the control state says of it.
fn mismatch(image: &Image, named: &ImageRef) -> Option<String> {
    let own = (image.applied, image.replay_from, image.incarnation);
    let counts = (image.totals.documents, image.totals.collections, image.totals.bytes);
    let recorded = (named.at, named.replay_from, named.incarnation);
    let recorded_counts = (named.documents, named.collections, named.logical_bytes);
    if own == recorded && counts == recorded_counts {
        return None;
    }

    Some(format!(
        "it holds {counts:?} documents, collections and bytes at {}, but the control state records {recorded_counts:?} \
         at {}",
        image.applied, named.at
    ))
}

/// Groups faulty blocks by the pack that should have them. Each of the `damaged` packs, whose index is unreadable, gets a finding
/// too, unless only one snapshot was walked. If a complete walk has located every block, no image needs those packs.
fn findings_by_pack(
    faults: Vec<BlockError>,
    pack_of: impl Fn(headwater_model::BlockId) -> Option<String>,
    damaged: &[String],
    extent: WalkExtent,
) -> BTreeMap<String, Finding> {
    let mut findings: BTreeMap<String, Finding> = BTreeMap::new();
    let is_needless = extent == WalkExtent::Complete && faults.iter().all(|fault| pack_of(fault.id).is_some());
    for fault in faults {
        let (object, kind) = match (pack_of(fault.id), damaged.first()) {
            (Some(pack), _) => (pack, DamageKind::Blocks),
            // If a pack has an unreadable index, a missing block was most likely in it.
            (None, Some(pack)) => (pack.clone(), DamageKind::PackIndex),
            (None, None) => (LOST_PACK.to_owned(), DamageKind::Blocks),
        };
        let detail = format!("block {}: {}", fault.id, fault.detail);
        let finding = findings
            .entry(object.clone())
            .or_insert_with(|| Finding::blocks(&object, &detail));
        finding.kind = kind;
        finding.lost.insert(fault.id);
    }

    for pack in damaged {
        if extent == WalkExtent::OneSnapshot && !findings.contains_key(pack) {
            continue;
        }
        let detail = "its index cannot be read";
        let finding = findings
            .entry(pack.clone())
            .or_insert_with(|| Finding::blocks(pack, detail));
        finding.kind = DamageKind::PackIndex;
        finding.detail = detail.to_owned();
        finding.is_needless = is_needless;
    }
    findings
}
