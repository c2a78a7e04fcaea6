//! Runs the seeds that every change must pass and those that once found a bug, and tests the simulation itself.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use simulation::mongo::cluster::ClusterDraw;
use simulation::mutants::Mutant;
use simulation::run::{Drill, Options, Outcome, run};
use simulation::scenario::{Draw, Mode};
use simulation::trace::MARKS;

const SWARM: Options = Options {
    mode: Mode::Swarm,
    print: false,
    mutant: None,
    drill: None,
};

/// The seeds that every change must pass.
const EVERY_CHANGE: std::ops::Range<u64> = 0..200;

/// Seeds that found a bug in production code, with the bug.
const FOUND: [(u64, &str); 47] = [
    (
        13,
        "a node that does not own a shard could not plan a restore from a snapshot with transactions open in it: planning wrote blocks",
    ),
    (
        19,
        "the error of an initial sync that failed in its very last step was shown permanently, since nothing cleared it",
    ),
    (
        40,
        "a restore to the time of a checkpoint read the oplog after it, which was damaged and not needed",
    ),
    (
        61,
        "a second arrival of the end of the transfer put an initial sync that was validating back to building permanently",
    ),
    (
        70,
        "the timeline listed a complete snapshot and omitted its range, if it was completed while the timeline was computed",
    ),
    (
        82,
        "a checkpoint requested at a node whose clock is minutes behind the leader's always failed at once",
    ),
    (
        117,
        "an agent that died between starting the oplog and the initial sync left an incarnation that no agent could ever begin",
    ),
    (
        150,
        "a transfer never continued if its end was stored, but the answer of the store and then the agent were lost",
    ),
    (
        179,
        "after a resync the position of the old head was shown as that of the new one",
    ),
    (
        182,
        "the instant of a shard's own first snapshot was restored while a transaction was prepared and neither committed nor \
         aborted",
    ),
    (
        183,
        "a restore requested while the slices of an initial sync were removed found one missing, and was refused",
    ),
    (
        186,
        "an archive was interrupted before the reason was recorded: a request right afterwards got no reason",
    ),
    (
        231,
        "a snapshot of a shard whose oplog could not be opened for damage was offered and could not be restored",
    ),
    (
        315,
        "a checkpoint whose oplog was released was offered, and refused as if it needed that oplog",
    ),
    (
        440,
        "instants were offered that only the recovery image led to, which the next recovery image replaced",
    ),
    (
        534,
        "of a segment that was damaged in two places the first was forgotten, and the instants in it were offered",
    ),
    (
        767,
        "nothing, but the oracle did not know that a slice may have been used when a daemon acknowledges it after a pause",
    ),
    (
        10104,
        "a single daemon that died before it had elected itself asked without a pause whether it leads, until time passed",
    ),
    (
        10116,
        "a node that lost its disk was never removed if its replacement died while it was given its vote",
    ),
    (
        10172,
        "a node that was about to get its vote was shown as one that has it, and a disk was deleted in reliance on it",
    ),
    (
        10233,
        "blocks that only the head needed rotted, and snapshots taken from it afterwards were offered",
    ),
    (
        10392,
        "(the simulation: a snapshot may expire between the listing and the request)",
    ),
    (10405, "the same as 10116, after the leader died"),
    (10474, "the same as 10104"),
    (121, "a checkpoint of a head known to be damaged was offered"),
    (
        11353,
        "damage that a reader had found was recorded again after its repair, and kept undamaged snapshots from being offered",
    ),
    (
        11825,
        "(the simulation: a daemon that is behind learns of an expired snapshot together with the newer one that replaced it)",
    ),
    (
        10843,
        "the oplog before a damaged segment could not be read when the reader looked ahead into it",
    ),
    (
        10516,
        "a change of the members whose leader died in the middle was never completed: majorities of both groups were needed \
         permanently",
    ),
    (
        12269,
        "a write that took effect late brought a slice back into an ended incarnation that was half removed: it could neither \
         be opened nor removed, and the oplog of the current one was no longer trimmed",
    ),
    (12953, "the same as 12269, with a slice that was not acknowledged"),
    (
        12606,
        "a repair that was interrupted before its pack was condemned was not continued, and a restore at another node read the \
         damaged copy of a block that was undamaged elsewhere",
    ),
    (14612, "the same as 12606, after a groom that failed"),
    (
        16374,
        "a node that started while it was taken out of its cluster got its vote back, and its disk was deleted in reliance on \
         its removal",
    ),
    (
        20088,
        "an instant was restored from a snapshot of an ended incarnation although a transaction was prepared and neither \
         committed nor aborted",
    ),
    (
        22111,
        "blocks that a failed groom had taken into memory were alive for the next groom, which deleted their packs and wrote nothing",
    ),
    (
        23303,
        "the first node began in a store that it had not claimed yet, and no other node could ever use it",
    ),
    (
        16340,
        "(the simulation: a damaged disk that is refused proves nothing about the log)",
    ),
    (
        17327,
        "(the simulation: a stop whose answer was lost may take effect after the restart)",
    ),
    (
        22947,
        "(the simulation: a request to protect the source was still being sent when the cluster was considered idle)",
    ),
    (
        30745,
        "a node that was notified of its removal got its vote back when all nodes died before it was removed, and its disk was \
         deleted",
    ),
    (
        26912,
        "a check found blocks of a damaged pack that the head had written again and not made durable yet: snapshots were offered \
         that no other node could read",
    ),
    (
        34763,
        "(the simulation: a slice that is damaged between its write and its acknowledgement was stored)",
    ),
    (
        25508,
        "(the simulation: if enough snapshots are being taken already, the user waits for one of them)",
    ),
    (
        44042,
        "with as many snapshots waiting as may wait, the scheduled one was requested first and refused, and none was ever taken \
         again",
    ),
    (
        52444,
        "the first snapshot of a member got the same four random letters as a checkpoint of the same second, and became a part \
         of it",
    ),
    (
        71123,
        "(the simulation: an index cannot be created under a name that exists)",
    ),
];

/// Maps the items on all cores; the results have no order.
fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicU64::new(0);
    let results = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let result = work(item);
                    results.lock().unwrap().push(result);
                }
            });
        }
    });
    results.into_inner().unwrap()
}

fn all(seeds: impl IntoIterator<Item = u64>, options: Options) -> Vec<Outcome> {
    let mut outcomes = in_parallel(&Vec::from_iter(seeds), |seed| run(*seed, options));
    outcomes.sort_by_key(|outcome| outcome.seed);
    outcomes
}

fn none_failed(outcomes: &[Outcome]) {
    let failed: Vec<String> = outcomes
        .iter()
        .filter_map(|outcome| {
            let violation = outcome.violation.as_ref()?;
            Some(format!(
                "seed {}: {violation}\n    cargo run -p simulation -- --seed {} --trace",
                outcome.seed, outcome.seed
            ))
        })
        .collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn no_seed_fails_and_together_they_reach_every_fault_and_rare_branch() {
    let outcomes = all(EVERY_CHANGE, SWARM);
    none_failed(&outcomes);
    let mut marks: BTreeMap<&str, u64> = BTreeMap::new();
    for outcome in &outcomes {
        for (mark, count) in &outcome.summary.marks {
            *marks.entry(mark).or_default() += count;
        }
    }
    let missing: Vec<_> = MARKS.iter().filter(|mark| !marks.contains_key(*mark)).collect();
    assert!(missing.is_empty(), "never reached: {missing:?}");
    let unlisted: Vec<_> = marks.keys().filter(|mark| !MARKS.contains(mark)).collect();
    assert!(unlisted.is_empty(), "not in the list of marks: {unlisted:?}");
}

#[test]
#[ignore = "takes a minute, and its seeds are other runs by now"]
fn seeds_that_found_something_once_stay_clean() {
    none_failed(&all(FOUND.map(|(seed, _)| seed), SWARM));
}

/// Mutants. Each must be found within so many seeds, counted from 0.
const MUTANTS: [(Mutant, u64); 30] = [
    (Mutant::DiskForgetsFlush, 16),
    (Mutant::DiskOfYesterday, 16),
    (Mutant::ListForgetsLast, 4),
    (Mutant::OplogWriteLost, 6),
    (Mutant::MisdirectedWrite, 6),
    (Mutant::PackWriteLost, 6),
    (Mutant::ManifestLost, 4),
    (Mutant::AckBeforeStored, 6),
    (Mutant::SliceDropped, 6),
    (Mutant::SyncSliceDropped, 4),
    (Mutant::TailSkipsEntry, 8),
    (Mutant::TailAltersEntry, 6),
    (Mutant::ScanSkipsDocument, 6),
    (Mutant::FetchFindsNothing, 20),
    (Mutant::ProcessesBearOneName, 8),
    (Mutant::ScanReadsStale, 6),
    (Mutant::ListingForgetsCollection, 4),
    (Mutant::GroomDeletesPack, 6),
    (Mutant::GroomDeletesImage, 6),
    (Mutant::TrimTakesNeeded, 6),
    (Mutant::RestoreAlters, 6),
    (Mutant::RestoreStopsShort, 6),
    (Mutant::OplogRots, 8),
    (Mutant::TailReadsLocal, 4),
    (Mutant::SnapshotVanishes, 2),
    (Mutant::RotUnnoticed, 8),
    (Mutant::VoteForgotten, 4),
    (Mutant::MemtableUnbounded, 12),
    (Mutant::LevelRaisedEarly, 12),
    (Mutant::ShownAsProtected, 14),
];

/// Mutants of sharded clusters. Each must be found within so many seeds that have a cluster.
const MUTANTS_OF_CLUSTERS: [(Mutant, u64); 6] = [
    (Mutant::CheckpointByCommitEntry, 4),
    (Mutant::CheckpointTakesPrepared, 6),
    (Mutant::CheckpointWithoutMember, 2),
    (Mutant::TailSkipsMigrated, 6),
    (Mutant::MembersApart, 4),
    (Mutant::MergedWithOrphans, 12),
];

/// Mutants that show only if writes take effect late. Each must be found within so many seeds that have such writes.
const MUTANTS_OF_LATE_WRITES: [(Mutant, u64); 1] = [(Mutant::StoreOverwrites, 16)];

#[test]
#[ignore = "takes three minutes on every core"]
fn every_mutant_is_found() {
    let finds = |bug: Mutant, seed: u64| {
        let options = Options {
            mutant: Some(bug),
            ..SWARM
        };
        run(seed, options).violation.is_some()
    };
    let all = |_: u64| true;
    let with_cluster = |seed: u64| ClusterDraw::of(seed).is_some();
    let with_late_writes = |seed: u64| Draw::of(seed, Mode::Swarm).store.late > 0;
    let missed_among = |mutants: &[(Mutant, u64)], counts: &(dyn Fn(u64) -> bool + Sync)| -> Vec<(Mutant, u64)> {
        let is_missed = |(bug, within): &(Mutant, u64)| {
            let seeds = (0..).filter(|seed| counts(*seed));
            !seeds.take(*within as usize).any(|seed| finds(*bug, seed))
        };
        let missed = in_parallel(mutants, |mutant| is_missed(mutant).then_some(*mutant));
        missed.into_iter().flatten().collect()
    };
    let mut missed = missed_among(&MUTANTS, &all);
    missed.extend(missed_among(&MUTANTS_OF_CLUSTERS, &with_cluster));
    missed.extend(missed_among(&MUTANTS_OF_LATE_WRITES, &with_late_writes));
    assert!(missed.is_empty(), "the oracles do not see {missed:?}");
}

#[test]
fn a_world_without_faults_is_clean() {
    let lite = Options {
        mode: Mode::Lite,
        ..SWARM
    };
    none_failed(&all(0..8, lite));
}

#[test]
fn ten_days_after_every_database_was_dropped_the_last_instant_before_is_restored() {
    let drill = Options {
        mode: Mode::Lite,
        drill: Some(Drill::Ransom),
        ..SWARM
    };
    none_failed(&all(1..2, drill));
}

#[test]
fn a_source_that_differs_from_its_oplog_is_found_and_repaired() {
    let drill = Options {
        drill: Some(Drill::Divergence),
        ..SWARM
    };
    none_failed(&all(0..8, drill));
}

#[test]
fn a_store_that_hangs_fails_an_fsync_or_loses_a_block_shows_it_and_the_backup_recovers() {
    let drill = Options {
        drill: Some(Drill::Store),
        ..SWARM
    };
    none_failed(&all(0..8, drill));
}

#[test]
fn a_seed_is_the_same_run_in_two_processes() {
    let hashes = |threads: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_simulation"))
            .args(["--seeds", "0..10", "--hash", "--threads", threads])
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let mut hashes: Vec<String> = text
            .lines()
            .filter(|line| line.contains(" trace "))
            .map(str::to_owned)
            .collect();
        hashes.sort();
        hashes
    };
    let (one, other) = (hashes("1"), hashes("2"));
    assert_eq!(one.len(), 10);
    assert_eq!(one, other);
    let traces: std::collections::BTreeSet<_> = one.iter().map(|line| line.split(" trace ").nth(1)).collect();
    assert_eq!(traces.len(), 10, "every seed is a run of its own");
}

#[test]
fn the_same_seed_prints_the_same_trace_byte_for_byte() {
    let trace = || {
        let output = Command::new(env!("CARGO_BIN_EXE_simulation"))
            .args(["--seed", "7", "--trace"])
            .output()
            .unwrap();
        assert!(output.stdout.len() > 10_000);
        output.stdout
    };
    assert!(trace() == trace(), "two runs of one seed differ");
}
