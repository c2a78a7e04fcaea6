//! Mutants: bugs that are added on purpose, to test that the oracles find them. An oracle that never finds anything proves
//! nothing.
//!
//! They are at the edges of the simulated world, never in production code. The simulation changes the disk, the store or the
//! answers of a process as a program with that bug would.

use std::cell::Cell;

use bytes::Bytes;
use headwater_store::layout;

/// A mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Flushes of the control state's disk succeed without doing anything.
    DiskForgetsFlush,
    /// Creating an object overwrites an existing one.
    StoreOverwrites,
    /// Listings leave out the last object.
    ListForgetsLast,
    /// Some writes of oplog slices are acknowledged and lost.
    OplogWriteLost,
    /// Some writes of packs are acknowledged and lost.
    PackWriteLost,
    /// Some manifests of images are acknowledged and lost.
    ManifestLost,
    /// An oplog slice is acknowledged before it is stored.
    AckBeforeStored,
    /// Some oplog slices are acknowledged and dropped.
    SliceDropped,
    /// Sync slices are acknowledged and dropped.
    SyncSliceDropped,
    /// The tail reads entries that are not majority-committed.
    TailReadsLocal,
    /// The tail skips an entry.
    TailSkipsEntry,
    /// The tail delivers a damaged update.
    TailAltersEntry,
    /// The scan skips a document.
    ScanSkipsDocument,
    /// Documents that the scan missed are not found when they are requested.
    FetchFindsNothing,
    /// Cursors break often, and the scan continues at another server that reports the same process id.
    ProcessesBearOneName,
    /// The scan reads from a server that lags.
    ScanReadsStale,
    /// The listing of collections leaves one out.
    ListingForgetsCollection,
    /// Some new oplog slices get the bytes of the previous one.
    MisdirectedWrite,
    /// A daemon restarts with an old state of its disk.
    DiskOfYesterday,
    /// A groom deletes packs that it does not know from a listing.
    GroomDeletesPack,
    /// A groom deletes the newest image.
    GroomDeletesImage,
    /// Trimming the oplog deletes a slice that is still needed.
    TrimTakesNeeded,
    /// A document is changed in a restore.
    RestoreAlters,
    /// A restore ends one entry too early.
    RestoreStopsShort,
    /// A snapshot disappears from the control state.
    SnapshotVanishes,
    /// Bits flip in a stored oplog slice.
    OplogRots,
    /// A checkpoint orders transactions by the position of their commit entries, not by their `commitTimestamp`.
    CheckpointByCommitEntry,
    /// A checkpoint includes all transactions that are prepared by then, whenever they commit.
    CheckpointTakesPrepared,
    /// A checkpoint is sealed without one of the members.
    CheckpointWithoutMember,
    /// The tail skips the writes of migrations.
    TailSkipsMigrated,
    /// When a cluster is restored, one member has an earlier time than the others.
    MembersApart,
    /// When a cluster is restored as a single source, orphans are included.
    MergedWithOrphans,
    /// Values on a daemon's own disk have no checksum that would reveal a flipped bit.
    RotUnnoticed,
    /// A daemon forgets its vote in Raft.
    VoteForgotten,
    /// The memtable grows without limit.
    MemtableUnbounded,
    /// An old daemon counts as upgraded, so that others send it messages that it cannot read.
    LevelRaisedEarly,
    /// A backup is shown as protected though it does not continue.
    ShownAsProtected,
    /// A task goes on after its owner has dropped it.
    TaskOutlivesOwner,
    /// A window image has the documents of an earlier one.
    WindowImageStale,
    /// A marker is confirmed without having been written.
    MarkerLost,
    /// The saved listing of the packs is taken for the whole directory.
    SavedListingTakenForWhole,
    /// Blocks and packs are rewritten only where that pays, as before 0.6.0.
    NothingErased,
    /// A follower skips a document.
    StandbyLosesWrite,
    /// Daemons do not tell each other what they can do.
    DaemonsHideAbilities,
    /// Agents do not report which sources they reach.
    AgentsHideAbilities,
    /// Only the leader delivers the alerts of the control state.
    OnlyLeaderNotifies,
    /// A missing master key raises no alert.
    LostKeyUntold,
    /// Neither heads nor followers see a loss.
    LossesUnseen,
}

/// All mutants.
pub const ALL: [Mutant; 48] = [
    Mutant::DiskForgetsFlush,
    Mutant::StoreOverwrites,
    Mutant::ListForgetsLast,
    Mutant::OplogWriteLost,
    Mutant::PackWriteLost,
    Mutant::ManifestLost,
    Mutant::AckBeforeStored,
    Mutant::SliceDropped,
    Mutant::SyncSliceDropped,
    Mutant::TailReadsLocal,
    Mutant::TailSkipsEntry,
    Mutant::TailAltersEntry,
    Mutant::ScanSkipsDocument,
    Mutant::FetchFindsNothing,
    Mutant::ProcessesBearOneName,
    Mutant::ScanReadsStale,
    Mutant::ListingForgetsCollection,
    Mutant::MisdirectedWrite,
    Mutant::DiskOfYesterday,
    Mutant::GroomDeletesPack,
    Mutant::GroomDeletesImage,
    Mutant::TrimTakesNeeded,
    Mutant::RestoreAlters,
    Mutant::RestoreStopsShort,
    Mutant::SnapshotVanishes,
    Mutant::OplogRots,
    Mutant::CheckpointByCommitEntry,
    Mutant::CheckpointTakesPrepared,
    Mutant::CheckpointWithoutMember,
    Mutant::TailSkipsMigrated,
    Mutant::MembersApart,
    Mutant::MergedWithOrphans,
    Mutant::RotUnnoticed,
    Mutant::VoteForgotten,
    Mutant::MemtableUnbounded,
    Mutant::LevelRaisedEarly,
    Mutant::ShownAsProtected,
    Mutant::TaskOutlivesOwner,
    Mutant::WindowImageStale,
    Mutant::MarkerLost,
    Mutant::SavedListingTakenForWhole,
    Mutant::NothingErased,
    Mutant::StandbyLosesWrite,
    Mutant::DaemonsHideAbilities,
    Mutant::AgentsHideAbilities,
    Mutant::OnlyLeaderNotifies,
    Mutant::LostKeyUntold,
    Mutant::LossesUnseen,
];

thread_local! {
    static MUTANTS: Cell<Option<Mutant>> = const { Cell::new(None) };
    static COUNT: Cell<u64> = const { Cell::new(0) };
}

/// Activates a mutant in the world of this thread.
pub fn plant(bug: Option<Mutant>) {
    MUTANTS.set(bug);
    COUNT.set(0);
}

/// Whether this mutant is active.
pub fn is(bug: Mutant) -> bool {
    MUTANTS.get() == Some(bug)
}

/// Whether this mutant is active and acts now, which it does at every `nth` call.
pub fn strikes(bug: Mutant, nth: u64) -> bool {
    if !is(bug) {
        return false;
    }
    let count = COUNT.get() + 1;
    COUNT.set(count);
    count.is_multiple_of(nth)
}

/// Whether an active mutant loses this write.
pub fn lost_write(key: &str) -> bool {
    is_slice(key) && strikes(Mutant::OplogWriteLost, 17)
        || key.ends_with(".pack") && strikes(Mutant::PackWriteLost, 3)
        || key.contains("/images/") && strikes(Mutant::ManifestLost, 2)
        || key.starts_with(layout::MARKERS) && strikes(Mutant::MarkerLost, 2)
}

/// Whether this key is that of an oplog slice.
pub fn is_slice(key: &str) -> bool {
    key.contains("/oplog/") && !key.contains("/manifest/")
}

/// Whether an active mutant replaces the bytes of this write.
pub fn misdirected(key: &str) -> bool {
    is_slice(key) && strikes(Mutant::MisdirectedWrite, 11)
}

/// A message without the abilities that it reports, if `bug` is active. A message that is no JSON stays as it is.
pub fn without_abilities(bug: Mutant, body: Bytes) -> Bytes {
    if !is(bug) {
        return body;
    }
    match std::str::from_utf8(&body) {
        Ok(text) if text.starts_with('{') => text.replace("\"abilities\":", "\"ignored\":").into(),
        _ => body,
    }
}

/// Finds a mutant by its name.
pub fn named(name: &str) -> Option<Mutant> {
    ALL.into_iter().find(|bug| format!("{bug:?}") == name)
}
