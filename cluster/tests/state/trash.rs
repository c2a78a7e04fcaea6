//! Deletions wait in the trash, and holds hold.

use std::collections::BTreeSet;

use headwater_cluster::catalog::{Catalog, CatalogEntry};
use headwater_cluster::trash::{self, Item, Requester, Span, TrashCommand};
use headwater_cluster::{Command, Hold, HoldCause, Level, RejectionKind, State, apply, codec, retention};
use headwater_model::{DeploymentName, limits};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::catalog::recovered;
use crate::samples::{self, LATER_MS, at, deployment, done, set, snapshot};

const DELAY_MS: u64 = 600_000;
const DAY_S: u32 = 86_400;

pub fn requested(command: Command) -> Command {
    let by = Requester {
        key: "mallory".to_owned(),
        at_ms: LATER_MS,
    };
    Command::Trash(TrashCommand::Requested {
        by,
        command: Box::new(command),
    })
}

fn set_delay(ms: u64) -> Command {
    Command::Trash(TrashCommand::SetDelay { seconds: ms / 1000 })
}

/// Snapshots of days 1, 5, 9 and 10, and a head on day 10. The first two have expired, and the window starts at the third.
fn protected(delay_ms: u64) -> State {
    let mut state = State {
        level: Level::THIRD,
        ..samples::routine()
    };
    for (id, day) in [("a", 1), ("b", 5), ("c", 9), ("d", 10)] {
        done(&mut state, &samples::request(id));
        done(&mut state, &samples::complete_at(id, day * DAY_S));
    }
    done(&mut state, &samples::recovery_image(10 * DAY_S + 1));
    done(&mut state, &set_delay(delay_ms));
    state
}

fn hold(day: u32) -> Command {
    let hold = Hold {
        at: at(day * DAY_S + 5).ts,
        window_hours: 0,
        cause: HoldCause::User,
        reason: "audit".to_owned(),
        placed_ms: 1,
        released_ms: None,
        extent: None,
    };
    Command::PlaceHold {
        name: deployment(),
        hold,
    }
}

fn release() -> Command {
    Command::ReleaseHold {
        name: deployment(),
        number: 1,
        released_ms: 2,
    }
}

fn delete(id: &str) -> Command {
    Command::DropSnapshot {
        set: set(),
        id: snapshot(id),
    }
}

fn keep(id: &str, keep: bool) -> Command {
    Command::UpdateSnapshot {
        set: set(),
        id: snapshot(id),
        keep,
        expires_ms: Some(7 * i64::from(DAY_S) * 1000),
    }
}

fn remove() -> Command {
    Command::RemoveDeployment { name: deployment() }
}

fn restore(id: u64, name: Option<&str>) -> Command {
    Command::Trash(TrashCommand::Restore {
        id,
        name: name.map(named),
        now_ms: 0,
    })
}

fn purge(id: u64) -> Command {
    Command::Trash(TrashCommand::Purge { id })
}

fn named(name: &str) -> DeploymentName {
    name.parse().unwrap()
}

fn add_in(wanted: &str) -> Command {
    let mut command = samples::add();
    if let Command::AddDeployment { directory, .. } = &mut command {
        *directory = Some(named(wanted));
    }
    command
}

fn span(state: &State, elapsed_ms: u64) -> Span {
    Span {
        round: state.deletions.round,
        last_id: state.deletions.last_id,
        elapsed_ms,
    }
}

fn wait(state: &mut State, ms: u64) {
    done(state, &Command::Trash(TrashCommand::Age(span(state, ms))));
}

fn is_rejected(state: &mut State, command: &Command, text: &str) {
    let answer = apply(state, command);
    assert!(
        answer.is_refused() && format!("{answer:?}").contains(text),
        "{answer:?}"
    );
}

#[test]
fn retention_goes_on_as_before_a_deletion_until_its_delay_is_over() {
    let mut before = protected(DELAY_MS);
    done(&mut before, &hold(1));
    done(&mut before, &keep("b", true));
    let kept = |state: &State| {
        let plan = retention::plan(state, &set(), LATER_MS).unwrap();
        (
            plan.dropped,
            plan.oplog_needed_from,
            plan.oplog_unneeded,
            state.stored_snapshots(&set()).count(),
        )
    };
    for command in [
        release(),
        keep("b", false),
        samples::schedule(),
        delete("b"),
        delete("d"),
    ] {
        let mut state = before.clone();
        done(&mut state, &requested(command.clone()));
        wait(&mut state, DELAY_MS - 1);
        assert_eq!((state.trash.len(), kept(&state)), (1, kept(&before)), "{command:?}");
        let mut back = state.clone();
        done(&mut back, &restore(1, None));
        assert_eq!((back.trash.len(), kept(&back)), (0, kept(&before)), "{command:?}");
        assert_eq!((&back.snapshots, &back.holds), (&before.snapshots, &before.holds));
        wait(&mut state, 1);
        assert!(state.trash.is_empty() && kept(&state) != kept(&before), "{command:?}");
    }
}

#[test]
fn the_oplog_after_a_deleted_snapshot_stays_and_the_snapshot_returns_for_a_day() {
    let mut state = protected(DELAY_MS);
    for id in ["a", "b", "c"] {
        done(&mut state, &delete(id));
    }
    is_rejected(&mut state, &samples::trim(9 * DAY_S + 9, LATER_MS), "still needed");
    done(
        &mut state,
        &Command::Trash(TrashCommand::Restore {
            id: 1,
            name: None,
            now_ms: LATER_MS,
        }),
    );
    assert_eq!(
        state.snapshots[&(set(), snapshot("a"))].expires_ms,
        Some(LATER_MS + 86_400_000)
    );
}

#[test]
fn a_hold_holds_with_any_delay() {
    for delay_ms in [0, DELAY_MS] {
        let mut state = protected(delay_ms);
        done(&mut state, &hold(5));
        is_rejected(&mut state, &delete("a"), "hold release shop 1");
        done(&mut state, &remove());
        wait(&mut state, u64::MAX);
        is_rejected(&mut state, &purge(1), "hold 1");
        for command in [restore(1, None), release(), delete("a"), remove()] {
            done(&mut state, &command);
        }
        assert_eq!(state.deletions.erasing.is_empty(), delay_ms > 0);
        wait(&mut state, delay_ms);
        assert!(state.trash.is_empty() && state.deletions.erasing.contains_key(&deployment()));
    }
}

#[test]
fn a_later_hold_keeps_a_snapshot_in_the_trash_until_its_release_is_final() {
    let mut state = protected(DELAY_MS);
    done(&mut state, &delete("a"));
    done(&mut state, &hold(5));
    wait(&mut state, DELAY_MS);
    assert_eq!(trash::plan(&state, None, span(&state, DELAY_MS)), None);
    done(&mut state, &release());
    wait(&mut state, DELAY_MS - 1);
    assert_eq!(state.trash.len(), 2);
    wait(&mut state, 1);
    assert!(state.trash.is_empty());
}

#[test]
fn time_counts_once_and_only_for_entries_that_existed_and_a_lower_delay_waits() {
    let mut state = protected(DELAY_MS);
    let measured = Command::Trash(TrashCommand::Age(span(&state, u64::MAX)));
    done(&mut state, &delete("a"));
    done(&mut state, &measured);
    assert_eq!(state.trash[&1].left_ms, DELAY_MS);
    assert_eq!(apply(&mut state, &measured).rejection(), Some(RejectionKind::Stale));
    done(&mut state, &set_delay(0));
    assert_eq!(trash::plan(&state, Some(0), span(&state, 1)), None);
    wait(&mut state, DELAY_MS - 1);
    done(&mut state, &delete("b"));
    wait(&mut state, 1);
    done(&mut state, &delete("c"));
    assert_eq!(Vec::from_iter(state.trash.keys().copied()), [2]);
    done(&mut state, &remove());
    assert_eq!(
        state.trash.len(),
        2,
        "it would take the snapshot that still waits along"
    );
}

#[test]
fn a_name_is_free_at_once_and_a_recovery_keeps_both_deployments_apart() {
    let mut state = protected(DELAY_MS);
    state.deployments.get_mut(&deployment()).unwrap().uri = "mongodb://ann:secret@db".to_owned();
    done(&mut state, &delete("a"));
    done(&mut state, &remove());
    assert!(
        apply(&mut state, &samples::add()).is_refused(),
        "it would share the directory"
    );
    done(&mut state, &add_in("shop.2"));
    done(&mut state, &samples::register());
    assert_eq!(codec::decode::<State>(&codec::encode(&state).unwrap()).unwrap(), state);
    assert!(!format!("{:?}", Catalog::of(&state)).contains("secret"));
    for mut state in [recovered(&Catalog::of(&state)), state] {
        assert_eq!(state.stored_snapshots(&set()).count(), 0);
        is_rejected(&mut state, &restore(1, None), "trash restore 2");
        is_rejected(&mut state, &restore(2, None), "--as");
        done(&mut state, &restore(2, Some("old")));
        done(&mut state, &restore(1, None));
        let state = recovered(&Catalog::of(&state));
        assert_eq!(state.snapshots_of_deployment(&named("old")).count(), 4);
        assert_eq!(state.directory_of(&named("old")), Some(&deployment()));
        assert_eq!(state.directory_of(&deployment()), Some(&named("shop.2")));
        assert_eq!(state.deletions.delay_ms(), DELAY_MS);
    }
}

#[test]
fn a_full_trash_rejects_deletions() {
    let mut state = protected(DELAY_MS);
    let share = limits::TRASH_ENTRIES_PER_DEPLOYMENT;
    for (entries, reason) in [
        (share, "entries of shop, which"),
        (limits::TRASH_ENTRIES_MAX - share, "entries, which"),
    ] {
        for id in Vec::from_iter(state.trash.keys().copied()) {
            state.trash.get_mut(&id).unwrap().name = named("other");
        }
        for _ in 0..entries {
            done(&mut state, &keep("a", true));
            done(&mut state, &keep("a", false));
        }
        is_rejected(&mut state, &remove(), reason);
    }
    done(&mut state, &purge(1));
    done(&mut state, &remove());
}

/// The images of snapshots, wherever the state has them.
fn images(state: &State) -> BTreeSet<String> {
    let snapshots = Catalog::of(state).pieces.into_iter().filter_map(|piece| match piece {
        CatalogEntry::Snapshot { snapshot, .. } => Some(snapshot),
        CatalogEntry::Trash { entry, .. } => match entry.item {
            Item::Snapshot { members, .. } => members.into_values().next(),
            _ => None,
        },
        _ => None,
    });
    snapshots.filter_map(|snapshot| Some(snapshot.image?.name)).collect()
}

#[test]
fn no_commands_lose_a_kept_snapshot_while_no_time_passes() {
    for seed in 0..100 {
        let (mut rng, mut state) = (SmallRng::seed_from_u64(seed), protected(DELAY_MS));
        for id in ["a", "b", "c", "d"] {
            done(&mut state, &keep(id, true));
        }
        let kept = images(&state);
        for step in 0..200 {
            let (id, entry) = (
                ["a", "b"][rng.random_range(0..2)],
                rng.random_range(0..=state.deletions.last_id),
            );
            let command = match rng.random_range(0..24) {
                0 => remove(),
                1 => add_in(&format!("shop.{step}")),
                2 => delete(id),
                3 => keep(id, false),
                4 => samples::expire(id, LATER_MS),
                5 => hold(5),
                6 => release(),
                7 => restore(entry, Some("blog")),
                8..=10 => restore(entry, None),
                11 => Command::Trash(TrashCommand::Age(span(&state, 0))),
                _ => crate::laws::any(&mut rng),
            };
            let before = state.clone();
            assert!(
                !apply(&mut state, &command).is_refused() || state == before,
                "seed {seed}: {command:?}"
            );
            let once = state.clone();
            apply(&mut state, &command);
            assert!(
                state == once && images(&state).is_superset(&kept),
                "seed {seed}: {command:?}"
            );
        }
        assert_eq!(images(&recovered(&Catalog::of(&state))), images(&state), "seed {seed}");
    }
}
