//! Runs the seeds that every change must pass, and tests the simulation itself.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use simulation::lasting::faults::LastingDraw;
use simulation::mongo::cluster::ClusterDraw;
use simulation::mutants::Mutant;
use simulation::obstacles::Service;
use simulation::run::{Drill, Options, Outcome, run};
use simulation::scenario::{Draw, Mode};
use simulation::task_faults::{ALL_THE_TIME, AT_THE_START};
use simulation::trace::MARKS;

const SWARM: Options = Options {
    mode: Mode::Swarm,
    print: false,
    mutant: None,
    drill: None,
};

/// The seeds that every change must pass.
const EVERY_CHANGE: std::ops::Range<u64> = 0..10;
/// These and a few drills must reach every mark.
const STANDARD: std::ops::Range<u64> = 0..200;

/// The seeds of a short drill. Each takes some seconds of a core, so the gate has fewer than the long run.
fn drill_seeds() -> std::ops::Range<u64> {
    if std::env::var_os("HEADWATER_LONG").is_some() {
        0..8
    } else {
        0..3
    }
}

/// Maps the items on all cores, at the lowest priority, so that tests with real servers can run meanwhile. The results have
/// no order.
fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicU64::new(0);
    let results = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                // On Linux, this holds for this thread and those that it starts.
                rustix::process::nice(19).unwrap();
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
            Some(format!("seed {}: {violation}\n    {}", outcome.seed, outcome.command))
        })
        .collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

fn with_drills(seeds: std::ops::Range<u64>) -> Vec<Outcome> {
    let mut outcomes = all(seeds, SWARM);
    for drill in [
        Drill::HalfBegun,
        Drill::OldDamage,
        Drill::RareMoments,
        Drill::OptionalActors,
    ]
    .map(Some)
    {
        outcomes.extend(all(0..2, Options { drill, ..SWARM }));
    }
    outcomes
}

#[test]
fn one_seed_with_every_fault_passes() {
    none_failed(&all([EVERY_CHANGE.start], SWARM));
}

#[test]
fn no_seed_fails() {
    none_failed(&with_drills(EVERY_CHANGE.start + 1..EVERY_CHANGE.end));
}

#[test]
#[ignore = "takes ten minutes on every core"]
fn the_standard_seeds_pass_and_reach_every_fault_and_rare_branch() {
    let outcomes = with_drills(STANDARD);
    none_failed(&outcomes);
    let mut marks: BTreeMap<&str, u64> = BTreeMap::new();
    for outcome in &outcomes {
        for (mark, count) in &outcome.summary.marks {
            *marks.entry(mark).or_default() += count;
        }
    }
    let missing: Vec<_> = MARKS.iter().filter(|mark| !marks.contains_key(*mark)).collect();
    assert!(missing.is_empty(), "never reached: {missing:?}");
    // The end-to-end test of thresholds must cross those that are not listed.
    let is_known = |mark: &&str| MARKS.contains(mark) || mark.starts_with("threshold: ");
    let unlisted: Vec<_> = marks.keys().filter(|mark| !is_known(mark)).collect();
    assert!(unlisted.is_empty(), "not in the list of marks: {unlisted:?}");
}

/// Mutants. Each must be found within so many seeds, counted from 0.
const MUTANTS: [(Mutant, u64); 27] = [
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
    (Mutant::ProcessesBearOneName, 8),
    (Mutant::ScanReadsStale, 6),
    (Mutant::ListingForgetsCollection, 4),
    (Mutant::GroomDeletesPack, 6),
    (Mutant::GroomDeletesImage, 6),
    (Mutant::TrimTakesNeeded, 6),
    (Mutant::RestoreAlters, 6),
    (Mutant::RestoreStopsShort, 6),
    (Mutant::OplogRots, 8),
    (Mutant::SnapshotVanishes, 2),
    (Mutant::RotUnnoticed, 8),
    (Mutant::VoteForgotten, 4),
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

/// Mutants that faults hide: the large slice after an outage raises the memory that a head may use.
const MUTANTS_WITHOUT_FAULTS: [(Mutant, u64); 1] = [(Mutant::MemtableUnbounded, 16)];

/// Mutants that show only after a scan has missed a document. A third of the seeds whose scans may do so find this one.
const MUTANTS_OF_MISSING_SCANS: [(Mutant, u64); 1] = [(Mutant::FetchFindsNothing, 16)];

/// Mutants that show only after a rollback at the source, which few elections cause. Each must be found within so many seeds whose
/// sources hold elections.
const MUTANTS_OF_ROLLBACKS: [(Mutant, u64); 1] = [(Mutant::TailReadsLocal, 8)];

/// Mutants that show only if writes take effect late. Each must be found within so many seeds that have such writes.
const MUTANTS_OF_LATE_WRITES: [(Mutant, u64); 1] = [(Mutant::StoreOverwrites, 16)];

#[test]
#[ignore = "takes three minutes on every core"]
fn every_mutant_is_found() {
    let finds = |bug: Mutant, seed: u64, mode: Mode| {
        let options = Options {
            mode,
            mutant: Some(bug),
            ..SWARM
        };
        run(seed, options).violation.is_some()
    };
    let all = |_: u64| true;
    let with_cluster = |seed: u64| ClusterDraw::of(seed).is_some();
    let with_late_writes = |seed: u64| Draw::of(seed, Mode::Swarm).store.late > 0;
    let with_missing_scans = |seed: u64| Draw::of(seed, Mode::Swarm).mongo.scan_misses;
    let with_rollbacks = |seed: u64| {
        let draw = Draw::of(seed, Mode::Swarm);
        draw.mongo.members > 1 && draw.chaos.election.is_some()
    };
    let missed_among =
        |mutants: &[(Mutant, u64)], mode: Mode, counts: &(dyn Fn(u64) -> bool + Sync)| -> Vec<(Mutant, u64)> {
            let is_missed = |(bug, within): &(Mutant, u64)| {
                let seeds = (0..).filter(|seed| counts(*seed));
                !seeds.take(*within as usize).any(|seed| finds(*bug, seed, mode))
            };
            let missed = in_parallel(mutants, |mutant| is_missed(mutant).then_some(*mutant));
            missed.into_iter().flatten().collect()
        };
    let mut missed = missed_among(&MUTANTS, Mode::Swarm, &all);
    missed.extend(missed_among(&MUTANTS_OF_CLUSTERS, Mode::Swarm, &with_cluster));
    missed.extend(missed_among(&MUTANTS_OF_LATE_WRITES, Mode::Swarm, &with_late_writes));
    missed.extend(missed_among(
        &MUTANTS_OF_MISSING_SCANS,
        Mode::Swarm,
        &with_missing_scans,
    ));
    missed.extend(missed_among(&MUTANTS_OF_ROLLBACKS, Mode::Swarm, &with_rollbacks));
    missed.extend(missed_among(&MUTANTS_WITHOUT_FAULTS, Mode::Lite, &all));
    assert!(missed.is_empty(), "the oracles do not see {missed:?}");
}

/// Requires that an oracle with this text finds the mutant within a few worlds without faults, in one that passes without it.
fn is_found(bug: Mutant, drill: Option<Drill>, by: &str) {
    is_found_among(bug, drill, by, 0..4);
}

/// The seeds whose worlds without faults suit a mutant.
fn suitable_seeds(suits: impl Fn(&Draw) -> bool) -> impl Iterator<Item = u64> {
    (0..).filter(move |seed| suits(&Draw::of(*seed, Mode::Lite)))
}

/// Like [`is_found`], within the worlds of these seeds.
fn is_found_among(bug: Mutant, drill: Option<Drill>, by: &str, mut seeds: impl Iterator<Item = u64>) {
    let sound = Options {
        mode: Mode::Lite,
        drill,
        ..SWARM
    };
    let mutated = Options {
        mutant: Some(bug),
        ..sound
    };
    let finds = |seed: &u64| run(*seed, mutated).violation.is_some_and(|text| text.contains(by));
    let seed = seeds.find(finds).expect("no oracle sees the mutant");
    none_failed(&[run(seed, sound)]);
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutant_of_tasks_is_found() {
    is_found(Mutant::TaskOutlivesOwner, None, "a task ends with its owner");
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutant_of_standbys_is_found() {
    is_found(
        Mutant::StandbyLosesWrite,
        Some(Drill::Loss),
        "a standby is where it is said to be",
    );
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutant_of_losses_is_found() {
    is_found(Mutant::LossesUnseen, Some(Drill::Loss), "which nobody has accepted");
}

#[test]
fn no_follower_passes_a_loss_and_no_backup_from_before_it_expires() {
    let drill = Some(Drill::Loss);
    let seeds = if drill_seeds().end > 3 { 0..8 } else { 0..1 };
    none_failed(&all(seeds, Options { drill, ..SWARM }));
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutant_of_window_images_is_found() {
    // It needs three window images that stay, and five recovery images lie between two of them.
    let keeps_several = |draw: &Draw| draw.short_window.is_none() && draw.safety_s >= 20 * draw.recovery_image_seconds;
    let seeds = suitable_seeds(keeps_several).take(4);
    is_found_among(Mutant::WindowImageStale, None, "a restore equals the source", seeds);
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutant_of_markers_is_found() {
    is_found(Mutant::MarkerLost, None, "only another history");
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutant_of_saved_listings_is_found() {
    is_found(Mutant::SavedListingTakenForWhole, Some(Drill::Costs(10)), "");
}

/// Requires that an oracle with this text finds the mutant within a few seeds whose lasting faults suit it, in one that passes
/// without it. That phase comes last, so every other oracle has missed the mutant by then.
fn is_found_under_lasting_faults(bug: Mutant, by: &str, suits: impl Fn(&LastingDraw) -> bool) {
    let seeds = suitable_seeds(|draw| suits(&LastingDraw::of(draw))).take(8);
    is_found_among(bug, None, by, seeds);
}

/// How many machines lack a service under the lasting faults.
fn lacking(draw: &LastingDraw, service: &Service) -> usize {
    let lacked = draw.faults.obstacles.keys();
    lacked.filter(|(_, lacked)| lacked == service).count()
}

fn only_source() -> Service {
    Service::Source("rs0".to_owned())
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutants_of_placement_are_found() {
    for (bug, service) in [
        (Mutant::DaemonsHideAbilities, Service::Store),
        (Mutant::AgentsHideAbilities, only_source()),
    ] {
        let suits = |draw: &LastingDraw| draw.faults.allow_progress(&draw.layout) && lacking(draw, &service) > 0;
        is_found_under_lasting_faults(bug, "work goes to a process that can do it", suits);
    }
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutants_of_notifications_are_found() {
    let by = "a backup that stops has an alert";
    let can_notify =
        |draw: &LastingDraw| draw.faults.allow_notifications(&draw.layout) && !draw.faults.delay_decisions();

    is_found_under_lasting_faults(Mutant::OnlyLeaderNotifies, by, |draw| {
        let is_stopped = lacking(draw, &only_source()) == draw.layout.agents.len();
        can_notify(draw) && is_stopped && lacking(draw, &Service::Channel) > 0
    });
    is_found_under_lasting_faults(Mutant::LostKeyUntold, by, |draw| {
        let keyless = lacking(draw, &Service::MasterKey);
        can_notify(draw) && keyless == draw.layout.daemons.len() && keyless == draw.faults.obstacles.len()
    });
}

#[test]
fn a_world_without_faults_is_clean() {
    let lite = Options {
        mode: Mode::Lite,
        ..SWARM
    };
    none_failed(&all(drill_seeds(), lite));
}

#[test]
#[ignore = "takes a minute on every core"]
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
    none_failed(&all(drill_seeds(), drill));
}

#[test]
fn a_store_that_hangs_fails_an_fsync_or_loses_a_block_shows_it_and_the_backup_recovers() {
    let drill = Options {
        drill: Some(Drill::Store),
        ..SWARM
    };
    none_failed(&all(drill_seeds(), drill));
}

#[test]
fn a_backup_whose_uploads_fail_slowly_is_not_protected_until_one_succeeds() {
    let drill = Options {
        drill: Some(Drill::Uploads),
        ..SWARM
    };
    none_failed(&all(0..2, drill));
}

#[test]
fn a_lost_owner_or_agent_is_followed_within_seconds() {
    let drill = Options {
        drill: Some(Drill::Failover),
        ..SWARM
    };
    none_failed(&all(0..4, drill));
}

#[test]
#[ignore = "takes minutes"]
fn the_plan_of_fifty_shards_ends_however_slow_the_store_is() {
    let drill = Options {
        mode: Mode::Lite,
        drill: Some(Drill::ManyShards),
        ..SWARM
    };
    let outcomes = all(0..1, drill);
    none_failed(&outcomes);
    assert!(outcomes[0].summary.marks.contains_key("cut: cluster restored as one"));
}

#[test]
#[ignore = "takes half a minute on every core"]
fn a_task_or_a_stream_that_panics_starts_again() {
    let drill = Some(Drill::Tasks);
    let outcomes = all(0..2, Options { drill, ..SWARM });
    none_failed(&outcomes);

    for file in AT_THE_START.iter().chain(&ALL_THE_TIME) {
        let mark = format!("panic: {file}");
        let is_reached = outcomes.iter().any(|outcome| outcome.summary.marks.contains_key(&mark));
        assert!(is_reached, "never reached: {mark}");
    }
}

fn days_pass(seeds: std::ops::Range<u64>, days: u32) {
    let drill = Some(Drill::Days(days));
    let outcomes = all(seeds, Options { drill, ..SWARM });
    none_failed(&outcomes);
    for mark in ["calendar: the store was healed", "calendar: the copy was healed"] {
        assert!(
            outcomes.iter().any(|outcome| outcome.summary.marks.contains_key(mark)),
            "never reached: {mark}"
        );
    }
}

#[test]
fn every_promise_holds_for_a_month() {
    days_pass(0..1, 30);
}

#[test]
#[ignore = "takes many minutes"]
fn every_promise_holds_for_a_year() {
    days_pass(2..3, 365);
}

fn erased_documents_leave(seed: u64, days: u32) {
    let drill = Some(Drill::Erasure(days));
    let outcomes = all(seed..seed + 1, Options { drill, ..SWARM });
    none_failed(&outcomes);
    for mark in ["erasure: the store was searched", "erasure: the copy was searched"] {
        assert!(outcomes[0].summary.marks.contains_key(mark), "{mark}");
    }
}

#[test]
fn erased_documents_leave_store_and_copy_by_the_stated_time() {
    erased_documents_leave(1, 22);
}

#[test]
#[ignore = "takes many minutes"]
fn erased_documents_leave_throughout_a_year() {
    erased_documents_leave(2, 365);
}

#[test]
#[ignore = "mutants are in the matrix"]
fn the_mutant_of_erasure_is_found() {
    is_found(Mutant::NothingErased, Some(Drill::Erasure(22)), "erased values");
}

#[test]
#[ignore = "takes many minutes"]
fn the_twelfth_month_costs_no_more_than_the_fourth() {
    let drill = Some(Drill::Costs(360));
    none_failed(&all(2..3, Options { drill, ..SWARM }));
}

#[test]
fn whatever_is_set_back_or_cloned_no_snapshot_is_deleted_and_a_channel_is_told() {
    let drill = Options {
        drill: Some(Drill::SetBack),
        ..SWARM
    };
    // The seed chooses the fault: here one daemon, and all.
    none_failed(&all(0..2, drill));
}

#[test]
#[ignore = "takes two minutes on every core; the gate sets back one daemon, and all"]
fn a_store_or_copy_that_is_set_back_and_a_clone_lose_no_snapshot_either() {
    let drill = Some(Drill::SetBack);
    // Seeds 6, 13 and 20 set the copy back while it is written, each with another history.
    none_failed(&all((2..14).chain([20]), Options { drill, ..SWARM }));
}

#[test]
#[ignore = "takes half a minute on every core"]
fn clocks_that_all_jump_cost_no_backup() {
    let drill = Options {
        drill: Some(Drill::ClockJump),
        ..SWARM
    };
    none_failed(&all(0..4, drill));
}

#[test]
fn a_deployment_returns_from_the_trash_and_leaves_the_store_only_after_the_delay() {
    let drill = Options {
        drill: Some(Drill::Trash),
        ..SWARM
    };
    none_failed(&all(0..1, drill));
}

#[test]
#[ignore = "takes a minute on every core"]
fn neither_a_busy_document_nor_young_packs_hold_up_others() {
    let drill = Some(Drill::Skew);
    let outcomes = all(0..2, Options { drill, ..SWARM });
    none_failed(&outcomes);
    let mark = "head: a busy document was written whole";
    assert!(outcomes.iter().any(|outcome| outcome.summary.marks.contains_key(mark)));
}

#[test]
#[ignore = "takes a minute on every core"]
fn a_copy_that_fails_and_lags_offers_only_what_it_has_and_misses_nothing() {
    let drill = Some(Drill::Copy);
    let outcomes = all(0..4, Options { drill, ..SWARM });
    none_failed(&outcomes);
    for mark in ["copy: a pack was groomed", "copy: a deployment was erased"] {
        assert!(
            outcomes.iter().any(|outcome| outcome.summary.marks.contains_key(mark)),
            "never reached: {mark}"
        );
    }
}

#[test]
#[ignore = "takes half a minute on every core"]
fn every_lasting_loss_of_protection_reaches_a_channel_while_any_daemon_lives() {
    let drill = Some(Drill::Alarm);
    none_failed(&all(0..2, Options { drill, ..SWARM }));
}

#[test]
#[ignore = "runs ten seeds twice; the second tier compares the traces of one"]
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

    let (first, second) = std::thread::scope(|scope| {
        let first = scope.spawn(trace);
        let second = trace();
        (first.join().unwrap(), second)
    });
    assert!(first == second, "two runs of one seed differ");
}
