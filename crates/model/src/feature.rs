//! The features that came after the first release, each with its level. Code asks for a feature, and only the table here
//! names levels.
//!
//! While daemons are upgraded one after the other, a daemon of any release may lead the cluster or take over a replica set
//! at any moment. So no daemon writes anything new before the leader has raised the cluster's level, which it does when
//! every node reports a higher one. A node that is silent may come back with its old program, and counts as level 1 until
//! it is removed. A level is never lowered.

use serde::{Deserialize, Serialize};

/// A feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// The level of daemons that do not report one.
    pub const FIRST: Level = Level(1);
    /// The level of format 2 of the control state.
    pub const SECOND: Level = Level(2);
    /// The level of release 0.3.0.
    pub const THIRD: Level = Level(3);
    /// The level of release 0.4.0.
    pub const FOURTH: Level = Level(4);
    /// The level of release 0.5.0.
    pub const FIFTH: Level = Level(5);
    /// The level of release 0.6.0.
    pub const SIXTH: Level = Level(6);
    /// The level of this program. A feature names its own level instead, since this one rises with every release.
    pub const OWN: Level = Level::SIXTH;

    /// Whether daemons of this level have a feature.
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.level()
    }

    /// Whether it is the level that the control state does not store.
    pub fn is_first(&self) -> bool {
        *self == Level::FIRST
    }

    /// The first release that has this level.
    pub fn first_release(self) -> String {
        format!("0.{}.0", self.0)
    }

    /// The level of a release such as `0.3.1`; `None` for one that is numbered in another way.
    pub fn of_release(version: &str) -> Option<Level> {
        let (minor, _patch) = version.strip_prefix("0.")?.split_once('.')?;
        minor.parse().ok().map(Level)
    }
}

impl Default for Level {
    fn default() -> Self {
        Level::FIRST
    }
}

macro_rules! features {
    ($($level:ident { $($feature:ident: $meaning:literal,)* })*) => {
        /// Something that a daemon of an earlier release cannot read or do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[doc = $meaning] $feature,)*)*
        }

        impl Feature {
            /// The level that brought it.
            pub fn level(self) -> Level {
                match self {
                    $($(Feature::$feature => Level::$level,)*)*
                }
            }
        }
    };
}

features! {
    SECOND {
        Format2: "Format 2 of the control state, with its new fields and commands.",
        RewordedAlerts: "The text of an open alert follows its problem.",
        SeparateReadAudit: "Reads of the past have their own share of the audit log.",
        ResumableRestores: "A failed restore keeps its cursor.",
        RestoreEndTime: "A restore records when it ended.",
        RestoreOmissions: "A restore goes on without what the target rejects, and lists it.",
        NoExpiry: "A restore can turn TTL indexes off.",
        OlderTarget: "A restore can write to an older MongoDB.",
        ServerSettings: "A restore can have the settings of the server.",
        AccountsByDatabase: "A restore of some databases has only their accounts.",
        CorrectedTimetable: "A shorter snapshot interval takes effect at once.",
        SchedulePreview: "A change of a schedule can be shown without being made.",
        SourceChange: "A deployment can get another connection string.",
        LeafSlices: "Agents send finished leaves in an initial sync.",
        OplogKeyIndex: "Segments of the oplog have an index of their keys.",
        SourceComparison: "A backup is compared with its source, and repaired from it.",
        VerificationBases: "A replay check records the images that it began with.",
    }
    THIRD {
        Trash: "Deletions wait in the trash, and the leader carries them out.",
        HeldSnapshots: "The control state rejects the deletion of a snapshot that a hold keeps.",
        ObjectLocks: "The control state records the object locks of the stores.",
        Copies: "Second copies.",
        Filters: "A deployment backs up only some collections.",
        AlertDelivery: "An alert records which recipients have it, and keeps undelivered episodes.",
        DeploymentShares: "Each deployment has its own share of restores, tokens, alerts and the audit log.",
        DamagedRanges: "Damage is recorded by range of documents, which a restore can skip.",
        StoreUnreachable: "The state `store_unreachable`.",
        CatchingUp: "A request can wait until the backup has every confirmed write.",
        SourceMembers: "The control state records the members of each source.",
        HeadStops: "The control state records the oplog entry at which a head stops.",
        ImageCounts: "A head counts its documents before it writes an image.",
        ScanStretches: "Agents scan a large collection in stretches.",
        HeldNoops: "Agents hold back slices that have only no-ops.",
        DataDirectories: "A restore can write data directories.",
        SettingsOnRequest: "A restore has the settings of the server on request, whatever its patterns.",
        ReplaceByRename: "A restore fills a collection under another name, and then renames it.",
        MergeByKey: "A restore merges the documents of shards in the order of their keys.",
        ChangeSelection: "Changes are selected by fields, sessions, transactions and runs.",
    }
    FOURTH {
        SourceIdentity: "The control state records the id of each source, and writes to another server need consent.",
        RestoredClusters: "A restored sharded cluster continues in the same deployment.",
        HistoryMarkers: "Markers in the stores prove that they share a history with the control state.",
        SnapshotCoverage: "A snapshot records what it lacks, and yields its tiers to a better one.",
        WindowImages: "Recovery images are kept within the point-in-time window.",
        RetentionByReach: "Retention considers how far the stored oplog reaches from each image.",
        SavedListings: "A groom saves its listing of the store.",
        FilterTrash: "A narrower filter leaves an entry in the trash.",
        CopyChecks: "A second copy can be checked.",
        CopyReach: "A second copy records its oldest point in time, and what it lacks.",
        SearchIndexes: "Agents send the catalog of search indexes.",
        YearlySnapshots: "The yearly tier of retention.",
        RestoreRules: "A restore can filter and mask documents.",
        RenamedReplicaSets: "The data directories of a cluster can have new names for their replica sets.",
        Incidents: "Unusual changes are grouped into incidents.",
        AgentKeysForAll: "The key of an agent can cover all deployments.",
    }
    FIFTH {
        ReadBack: "A restore reads its target back, and the control state keeps its verdict.",
        LostSegments: "A segment of the oplog can hold the place of lost slices.",
        WindowImageBudget: "A groom measures the window images, and drops those beyond their budget.",
        ClockSteps: "The control state records the steps of each source's clock.",
        ExpiryTime: "Backups expire by a time that follows no jump of a clock.",
        CheckpointNumbers: "Checkpoints are numbered in the order in which they were opened.",
        KeyFiles: "The control state knows the key files of each node, and the keys that were replaced or revoked.",
        RulesVersion2: "Rules have a version and lists, long ones lie in the store, and chunks follow their files.",
        Rows: "Each row of a search for changes has an id, by which an undo selects it.",
        UnreadableAccounts: "Accounts and settings that the agent may not read are left out.",
        SkippedCollections: "A restore can bring only accounts and settings.",
        Followers: "A restore can follow the backup, until a user promotes its target.",
    }
    SIXTH {
        AlertChecks: "A daemon reports when it last checked the alerts.",
        Forwarding: "The leader passes a request on to an owner that the caller does not reach.",
        LossExtents: "A hold records how far its loss reaches, and losses are also judged for clusters, resyncs and followers.",
        GuardedPromotions: "A promotion at `latest` is withdrawn if it meets a loss, or if the source takes further writes.",
        Drills: "The control state records the last drill of each deployment.",
        CreatedKeyInFile: "A file that gets a key from `access create` revokes the key that it had.",
        PendingRotations: "The control state records the rotations that have not reached the store.",
        DamageByIncarnation: "Beyond the limit of single records, lost oplog is recorded for each incarnation.",
        TextPieces: "The control state keeps a long cursor or long rules of a restore, in pieces.",
        EarlyExpiryChoices: "A snapshot of a sharded cluster can be kept or given a date before it is complete.",
        RecordedDecisions: "An undo that has nothing to write records that it has settled its selection.",
        RestoresThroughMongos: "A restore writes through a mongos, and shards the collections there.",
        KeyLifetimes: "An API key can expire, and records its creator.",
        Floor: "The control state has a least retention and may require encryption.",
        StoredAudit: "Audit entries have details and an address, the store keeps them, and the role `auditor` reads them.",
        SignIn: "A key can belong to a person who has signed in through an identity provider.",
        Sweeps: "The control state records when the packs of each store were last rewritten for their dead blocks.",
        OverlappingUploads: "Agents upload several slices of one part at once.",
        RepairsByReach: "The snapshot of a repair stays while the stored oplog leads to it from an earlier snapshot.",
        ReclaimedCopyChecks: "A second copy that was reclaimed shows a problem until it is checked.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_rises_with_the_version() {
        assert_eq!(Level::of_release(env!("CARGO_PKG_VERSION")), Some(Level::OWN));
        assert_eq!(Level::of_release(&Level::THIRD.first_release()), Some(Level::THIRD));
    }
}
