//! Checks and damage in the control state.

use headwater_cluster::catalog::{Catalog, CatalogEntry};
use headwater_cluster::integrity::{Check, CheckState};
use headwater_cluster::retention;
use headwater_cluster::{Command, Level, Response, State, apply};
use headwater_model::{Incarnation, KeepReason, limits};

use crate::samples::{
    ask_check, at, complete, complete_at, deployment, done, full, image, repair, report_damage, request, routine, set,
    snapshot, update_check,
};

fn checks(state: &State) -> Vec<(u64, Check)> {
    let known = state.integrity_of(&set()).unwrap();
    known.checks.iter().map(|(n, check)| (*n, check.clone())).collect()
}

#[test]
fn a_check_is_asked_for_once_and_its_end_stands() {
    let mut state = routine();
    for _ in 0..2 {
        assert_eq!(done(&mut state, &ask_check(5)), Response::CheckAsked { number: 1 });
    }
    done(&mut state, &update_check(1, CheckState::Running));
    done(&mut state, &update_check(1, CheckState::Finished));
    done(&mut state, &update_check(1, CheckState::Running));
    assert_eq!(checks(&state)[0].1.standing.state, CheckState::Finished);
    assert!(apply(&mut state, &update_check(2, CheckState::Running)).is_refused());
}

#[test]
fn only_so_many_checks_wait_and_are_remembered() {
    let mut state = routine();
    for token in 0..limits::CHECKS_WAITING_PER_SET as u64 {
        done(&mut state, &ask_check(token));
    }
    assert!(apply(&mut state, &ask_check(99)).is_refused());
    for number in 1..=limits::CHECKS_WAITING_PER_SET as u64 {
        done(&mut state, &update_check(number, CheckState::Finished));
    }
    let left: Vec<u64> = checks(&state).into_iter().map(|(number, _)| number).collect();
    assert_eq!(left, [4, 5, 6, 7, 8]);
}

#[test]
fn damage_names_snapshots_that_exist_and_those_that_come_from_a_damaged_head() {
    let mut state = full();
    let damaged = |state: &State, id: &str| state.damage_of(&set(), &snapshot(id)).is_some();
    assert!(damaged(&state, "daily-1") && !damaged(&state, "gone") && !damaged(&state, "daily-2"));
    assert!(state.damage_of_head(&set()).is_some());
    done(&mut state, &complete("daily-2"));
    assert!(damaged(&state, "daily-2"), "it was taken from a damaged head");
    let drop = |id| Command::DropSnapshot {
        set: set(),
        id: snapshot(id),
    };
    done(&mut state, &drop("daily-1"));
    assert!(!damaged(&state, "daily-1"));
    done(
        &mut state,
        &Command::ClearDamage {
            set: set(),
            epoch: headwater_model::Epoch(1),
            object: "p".to_owned(),
        },
    );
    assert!(!damaged(&state, "daily-2"));
    done(&mut state, &request("daily-3"));
    done(&mut state, &complete("daily-3"));
    assert!(!damaged(&state, "daily-3"));
}

#[test]
fn an_object_that_is_damaged_in_two_places_keeps_both() {
    let mut state = routine();
    let damage_between = |from: u32, until: u32| {
        let mut command = report_damage("segment");
        if let Command::ReportDamage { damage, .. } = &mut command {
            damage.oplog = Some((Incarnation(1), at(from), at(until)));
        }
        command
    };
    for (from, until) in [(110, 120), (150, 160), (130, 140)] {
        done(&mut state, &damage_between(from, until));
    }
    let known = state.integrity_of(&set()).unwrap();
    assert_eq!(known.damage["segment"].oplog, Some((Incarnation(1), at(110), at(160))));
}

#[test]
fn a_removed_deployment_leaves_nothing_behind() {
    let mut state = full();
    done(&mut state, &report_damage("q"));
    done(&mut state, &Command::RemoveDeployment { name: deployment() });
    assert!(state.integrity.is_empty());
}

#[test]
fn a_record_that_has_overflowed_covers_every_object() {
    let mut state = routine();
    done(&mut state, &report_damage("a"));
    assert!(state.integrity[&set()].covers("a"));
    assert!(!state.integrity[&set()].covers("b"));

    for n in 0..limits::DAMAGE_KEPT_PER_SET.get() {
        done(&mut state, &report_damage(&format!("pack {n}")));
    }
    assert!(state.integrity[&set()].covers("b"));
}

#[test]
fn what_is_damaged_beyond_the_bound_is_known_together_and_no_snapshot_of_it_is_forgotten() {
    let mut state = routine();
    for n in 0..limits::DAMAGE_KEPT_PER_SET.get() + 5 {
        done(&mut state, &report_damage(&format!("pack {n}")));
    }
    let known = &state.integrity_of(&set()).unwrap().damage;
    assert_eq!(known.len(), limits::DAMAGE_KEPT_PER_SET.get());
    let of_one = known["pack 0"].blocks;
    assert_eq!(known["more objects"].blocks, 6 * of_one);
    assert_eq!(known["more objects"].snapshots, known["pack 0"].snapshots);
}

#[test]
fn lost_oplog_beyond_the_bound_is_known_for_every_incarnation() {
    let mut state = routine();
    state.level = Level::SIXTH;
    for n in 0..limits::DAMAGE_KEPT_PER_SET.get() {
        done(&mut state, &report_damage(&format!("pack {n}")));
    }
    for (incarnation, seconds) in [(1, 200), (2, 300), (3, 400), (2, 500)] {
        let mut report = report_damage(&format!("slice {seconds}"));
        if let Command::ReportDamage { damage, .. } = &mut report {
            damage.oplog = Some((Incarnation(incarnation), at(seconds), at(seconds + 1)));
        }
        done(&mut state, &report);
    }

    for (incarnation, seconds) in [(1, 200), (2, 300), (3, 400), (2, 500)] {
        let is_known = state.is_oplog_damaged_after(&set(), Incarnation(incarnation), at(seconds));
        assert!(is_known, "{incarnation} at {seconds}");
    }
    assert_eq!(
        state.integrity[&set()].damage.len(),
        limits::DAMAGE_KEPT_PER_SET.get() + 2
    );
}

#[test]
fn of_a_pack_that_is_gone_nothing_is_damaged() {
    let mut state = routine();
    done(&mut state, &report_damage("p"));
    done(&mut state, &report_damage("q"));
    let gone = Command::PacksRemoved {
        set: set(),
        epoch: state.replica_sets[&set()].epoch,
        packs: vec!["p".to_owned()],
    };
    done(&mut state, &gone);
    let known = &state.integrity_of(&set()).unwrap().damage;
    assert_eq!(known.keys().collect::<Vec<_>>(), ["q"]);
}

#[test]
fn a_repair_comes_after_every_image_and_stays_while_the_window_needs_it() {
    let mut state = routine();
    done(&mut state, &request("before"));
    done(&mut state, &complete_at("before", 5_000));
    assert!(apply(&mut state, &repair("repaired", 5_000)).is_refused());
    assert!(apply(&mut state, &repair("before", 6_000)).is_refused());
    for _ in 0..2 {
        done(&mut state, &repair("repaired", 6_000));
    }
    assert_eq!(state.repairs_of(&set()).len(), 1);
    assert_eq!(state.replica_sets[&set()].recovery_image, Some(image(6_000)));
    let differed = |seconds| state.repair_after(&set(), Incarnation(1), at(seconds).ts).is_some();
    assert!(differed(5_999) && !differed(6_000));
    let kept = retention::plan(&state, &set(), 7_000_000).unwrap().kept;
    let (_, reasons) = kept.iter().find(|(id, _)| *id == snapshot("repaired")).unwrap();
    assert!(reasons.contains(&KeepReason::Repair), "{reasons:?}");
    let pieces = Catalog::of(&state).pieces;
    assert!(pieces.iter().any(|piece| matches!(piece, CatalogEntry::Repair { .. })));
}
