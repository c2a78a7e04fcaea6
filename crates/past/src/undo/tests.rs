//! Scores what `changes` offers and `undo` makes of it, on generated histories.
//!
//! The search, the selection and the merge are the real ones. A model of the data without the accident judges them. What an undo
//! does to definitions needs a server, so here it only has to select them.

mod accidents;
mod evidence;
mod findings;
mod laws;
mod world;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::executor::block_on;
use headwater_protocol::incidents::{Incident, IncidentState};
use headwater_protocol::past::{Burst, Operation};
use headwater_protocol::undo::{Selection, UndoRequest};
use headwater_store::blocks::Blocks;
use headwater_store::memory_blocks::MemoryBlocks;

use super::catalog::Dropped;
use super::document::Course;
use super::leftovers::Findings;
use super::plan::follow;
use super::{Intent, NEARBY_SECONDS, Survey};
use crate::activity::{Activity, Cause, Finding};
use crate::incidents::{Judgement, MASS_CHANGE};
use crate::journal::{Followed, Journal};
use crate::kind::Kind;
use crate::replay::Event;
use crate::rows::rows;
use crate::runs::{Run, Runs};
use crate::selector::Selector;
use accidents::{ACCIDENTS, Best};
use world::{History, World, encoded, key, position, sizes, uuid};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// The changes up to a time, for a history from time 0 on. The day before is read as a daemon reads it.
fn activity<'a>(history: &History, [since, end]: [i64; 2], runs: &'a Runs) -> Activity<'a> {
    let [begin, since, end] = [0, since, end].map(position);
    let add = |activity: &mut Activity<'_>, [from, to]: [_; 2]| {
        for (event, _) in history
            .events
            .iter()
            .filter(|(event, _)| from < event.at && event.at <= to)
        {
            activity.add(event, event.at > since, Cause::Client).unwrap();
        }
        activity.sort_marks();
    };

    let mut activity = Activity::new(begin, since, end, runs);
    activity.add_sizes(sizes());
    add(&mut activity, [begin, end]);

    // A daemon sees in the documents that a wrong date or rule has made them due.
    let bad = || {
        history
            .events
            .iter()
            .filter(|(_, is_bad)| *is_bad)
            .map(|(event, _)| event)
    };
    let sets_expiry = |event: &Event| event.redefined().is_some_and(|definition| definition.sets_expiry);
    let cause = bad().find(|event| sets_expiry(event) || event.namespace.coll == "tokens");
    if let Some(cause) = cause {
        for event in bad().filter(|event| event.operation == Operation::Delete) {
            activity.add_finding(&Kind::of(event), event.at, Finding::Hastened(cause.at));
        }
    }

    if let Some(day) = Judgement::of(&activity, &Selection::default()).day_before(&activity) {
        add(&mut activity, day);
    }
    activity
}

/// The incidents between two times.
fn search(history: &History, times: [i64; 2], runs: &Runs) -> Vec<Incident> {
    let judgement = Judgement::of(&activity(history, times, runs), &Selection::default());
    judgement.incidents().cloned().collect()
}

/// All rows up to a time.
fn table(history: &History, end: i64, is_folded: bool) -> Vec<Burst> {
    let runs = Runs::default();
    let activity = activity(history, [0, end], &runs);
    let all = Selection::default();
    rows(&activity, &Judgement::of(&activity, &all), &all, is_folded, usize::MAX).rows
}

/// A selector that knows the transactions of its incident.
fn selector(history: &History, selection: &Selection) -> Selector {
    let mut selector = Selector::new(selection).unwrap();
    for (event, _) in &history.events {
        selector.note_transaction(event).unwrap();
    }
    selector
}

/// The numbers of the changes that a selection has.
fn selected(history: &History, selection: &Selection) -> BTreeSet<usize> {
    let selector = selector(history, selection);
    let numbers = 0..history.events.len();
    numbers
        .filter(|number| selector.admits(&history.events[*number].0))
        .collect()
}

fn of_incident(incident: &Incident) -> Selection {
    Selection {
        incident: Some(incident.id.clone().unwrap()),
        ..Selection::default()
    }
}

fn of_row(id: &str) -> Selection {
    Selection {
        rows: vec![id.to_owned()],
        ..Selection::default()
    }
}

/// What an undo has done.
struct Outcome {
    /// Documents that differ from the model and are not named as conflicts, and definitions of the accident that are
    /// not selected.
    damaged: usize,
    /// Good writes that are selected.
    lost: usize,
    conflicts: usize,
    findings: Findings,
    run: Run,
}

async fn undo(history: &History, selection: Selection) -> Outcome {
    let request = serde_json::json!({ "selection": selection, "uri": "", "dry_run": false });
    let mut intent = Intent::new(&serde_json::from_value::<UndoRequest>(request).unwrap()).unwrap();
    intent.selector = selector(history, &selection);
    let [since, until] = intent.selector.bounds().unwrap();
    let end = history.events.last().unwrap().0.at;
    let scratch: Arc<dyn Blocks> = Arc::new(MemoryBlocks::new());
    let (mut survey, mut journal) = (
        Survey::new(&intent, since, until, end),
        Journal::new(&scratch, Followed::new()),
    );
    let (mut damaged, mut lost, mut conflicts) = (0, 0, 0);
    for (event, is_bad) in &history.events {
        let is_selected = intent.selector.follows(event) && intent.selector.admits(event);
        lost += usize::from(is_selected && !is_bad);
        damaged += usize::from(!is_selected && *is_bad && !event.operation.is_of_document());
        let is_manual = matches!(event.operation, Operation::Modify | Operation::CreateIndex);
        conflicts += usize::from(is_selected && (is_manual || event.namespace.coll.starts_with("system.")));
        if event.at.seconds() + NEARBY_SECONDS >= since.seconds() {
            survey.add(event.clone(), 0, &mut journal).await.unwrap();
        }
    }
    let (histories, start) = (journal.finish(), history.at(since));
    // Collections without a selected change stay as they are.
    let names = history
        .events
        .iter()
        .filter(|(event, is_bad)| *is_bad || intent.selector.admits(event));
    let names = BTreeSet::from_iter(names.map(|(event, _)| event.namespace.to_string()));
    let places = [&start, &history.real, &history.clean]
        .into_iter()
        .flat_map(|data| data.keys());
    let places = BTreeSet::from_iter(places.filter(|(name, _)| names.contains(&**name)));
    let mut places = Vec::from_iter(places.into_iter().map(|place| (uuid(&place.0), key(place.1), place)));
    places.sort();
    let mut reader = histories.read();
    for collection in places.chunk_by(|a, b| a.0 == b.0) {
        let uuid = collection[0].0;
        let drops = survey
            .definitions
            .iter()
            .filter(|(event, _)| (event.collection, event.operation) == (uuid, Operation::Drop));
        let drops = drops.map(|(event, is_selected)| Dropped {
            at: event.at,
            is_selected: *is_selected,
            is_replaced: false,
        });
        let (drops, mut changed) = (Vec::from_iter(drops), reader.next_document(uuid).await.unwrap());
        for (_, key, place) in collection {
            // Documents that came and went are in no state.
            while changed.as_ref().is_some_and(|changed| changed < key) {
                changed = reader.next_document(uuid).await.unwrap();
            }
            let mut course = Course::new(&intent, key, &Vec::from_iter(start.get(*place).map(|one| encoded(one))));
            let steps = (changed.as_ref() == Some(key)).then_some(&mut reader);
            follow(&mut course, steps, &drops, &vec![None; drops.len()])
                .await
                .unwrap();
            let result = match course.selected_at {
                Some(_) => course
                    .wanted
                    .as_ref()
                    .map(|wanted| bson::Document::from_reader(&wanted[..]).unwrap()),
                None => history.real.get(*place).map(|one| (**one).clone()),
            };
            match course.conflict() {
                Some(_) => conflicts += 1,
                None => damaged += usize::from(result.as_ref() != history.clean.get(*place).map(|one| &**one)),
            }
        }
    }
    let findings = survey.findings(0);
    let run = Run {
        id: "0000000000000999".parse().unwrap(),
        since,
        until,
        planned: end,
        reverts: Vec::new(),
        footprint: survey.footprint,
        node: None,
        is_complete: true,
    };
    Outcome {
        damaged,
        lost,
        conflicts,
        findings,
        run,
    }
}

/// Undoes an incident together with those of its left rows that have only changes of the accident.
fn undo_with_guilty_rows(history: &History, incident: &Incident) -> Outcome {
    let is_guilty = |row: &String| {
        selected(history, &of_row(row))
            .iter()
            .all(|number| history.events[*number].1)
    };
    let (rows, except_rows) = incident.left.iter().map(|left| left.row.clone()).partition(is_guilty);
    let selection = Selection {
        rows,
        except_rows,
        ..of_incident(incident)
    };
    block_on(undo(history, selection))
}

/// An accident after so much traffic, and the time at which the operator searches.
fn with_accident(seed: u64, traffic: i64, accident: fn(&mut World) -> &mut World) -> (History, i64) {
    let mut world = World::new(seed);
    (world.ms, world.is_bad) = (traffic + world.below(1000), true);
    let end = accident(&mut world).ms + 12_000;
    world.is_bad = false;
    world.traffic([0, end], 12, 1..5);
    (world.finish(), end)
}

#[test]
fn the_offered_command_takes_back_no_good_write_and_with_its_rows_nine_of_ten_accidents() {
    score(&[MINUTE]);
}

#[test]
#[ignore = "repeats the score with a shorter and a longer history"]
fn the_score_holds_for_other_histories() {
    score(&[20_000, 12 * MINUTE]);
}

/// Each accident comes after each of these times of traffic.
fn score(histories: &[i64]) {
    let (mut faults, mut finished, mut finished_by_rows, mut possible) = (Vec::new(), 0, 0, 0);
    let trials = ACCIDENTS
        .iter()
        .flat_map(|one| histories.iter().map(move |traffic| (one, *traffic)));
    for (seed, ((name, best, accident), traffic)) in (0..).zip(trials) {
        let (history, end) = with_accident(seed, traffic, *accident);
        let (found, name) = (
            search(&history, [0, end], &Runs::default()),
            format!("{name}, after {} s", traffic / 1000),
        );
        possible += usize::from(*best != Best::Manual);
        let Some(selection) = found.first().filter(|first| first.id.is_some()).map(of_incident) else {
            println!("{name}: no command");
            continue;
        };
        let Outcome {
            damaged,
            lost,
            conflicts,
            findings,
            run,
        } = block_on(undo(&history, selection));
        let (is_zero, uncertain) = (conflicts == 0 && findings.left.is_empty(), findings.uncertain);
        let (summary, id) = (&found[0].summary, found[0].id.as_deref().unwrap_or_default());
        println!(
            "{name}: {summary}; id of {}, damaged {damaged}, lost {lost}, conflicts {conflicts}, left {:?}",
            id.len(),
            findings.left
        );
        let is_excused = *best == Best::Blurred && uncertain > 0;
        let is_finished = damaged == 0 || is_excused && damaged <= lost;
        let is_finished_by_rows = is_finished || undo_with_guilty_rows(&history, &found[0]).damaged == 0;
        finished += usize::from(*best != Best::Manual && is_finished);
        finished_by_rows += usize::from(*best != Best::Manual && is_finished_by_rows);
        let again = search(&history, [0, end], &Runs::from_iter([run]));
        for (is_wrong, what) in [
            (lost > 0 && !is_excused, "good writes are lost"),
            (
                is_zero && damaged > if is_excused { lost } else { 0 },
                "damage is left with exit code 0",
            ),
            (
                findings.left.is_empty() && damaged >= lost + MASS_CHANGE as usize,
                "the plan does not say what is left",
            ),
            (
                damaged == 0 && findings.left.len() > findings.left_rows.len(),
                "the plan names damage that does not exist",
            ),
            (
                again.iter().any(|one| one.state == IncidentState::Undone) != findings.left_rows.is_empty(),
                "it is not marked as undone exactly if no row is left",
            ),
            (
                findings.left.is_empty() && again.iter().any(|one| one.id == found[0].id && one.selection.is_some()),
                "it is offered again",
            ),
        ] {
            faults.extend(is_wrong.then(|| format!("{name}: {what}")));
        }
    }
    println!("one command finished {finished} of {possible}, and with its rows {finished_by_rows}");
    assert!(faults.is_empty(), "{faults:#?}");
    assert!(4 * finished >= 3 * possible && 10 * finished_by_rows >= 9 * possible);
}

#[test]
fn the_plan_names_an_incident_that_went_on_or_began_before_the_search() {
    let (history, end) = with_accident(1, MINUTE, |w| w.by([77], 100).set("shop.products", 0..400, "price"));
    for (time, wanted) in [
        ([0, 80_000], "the incident went on"),
        ([80_000, end], "came just before"),
    ] {
        let selection = search(&history, time, &Runs::default())[0].selection.clone();
        let left = block_on(undo(&history, selection.unwrap())).findings.left;
        assert!(left.concat().contains(wanted), "{left:?}");
    }
}

#[test]
fn a_loop_in_two_sessions_is_found_at_once_and_without_the_customers() {
    let (history, end) = with_accident(2, MINUTE, |w| {
        w.meanwhile(3000, |w| w.by([1], 2000).set("shop.users", 500..503, "tier"));
        w.by([77, 77, 77, 78], 50)
            .set("shop.users", 0..200, "tier")
            .wait(-11_000)
    });
    let selection = search(&history, [0, end], &Runs::default())[0].selection.clone();
    let outcome = block_on(undo(&history, selection.unwrap()));
    assert_eq!((outcome.damaged, outcome.lost), (0, 0));
}

/// Two hours of traffic and the jobs of those hours on the day before. The jobs depend on the number.
fn without_accident(number: i64) -> History {
    let mut world = World::new(number as u64);
    for day in [-24 * HOUR, 0] {
        let end = day + 2 * HOUR;
        // A release replaces the pool of sessions.
        let release = HOUR + world.below(HOUR - 5 * MINUTE);
        if day < 0 {
            world.traffic([day + 70 * MINUTE, day + 90 * MINUTE], 1, 1..5);
        } else {
            world.traffic([0, release], 1, 1..5);
            world.traffic([release + number % 4 * 15_000, end], 1, 5..9);
        }
        let job = |world: &mut World, period: i64, late: i64, work: &dyn Fn(&mut World, i32)| {
            for time in (day + (number * 7 * MINUTE + 67 * MINUTE) % period..end).step_by(period as usize) {
                world.ms = time + world.below(late);
                let (session, size) = (world.below(1 << 30) as u128, 100 + world.below(150) as i32);
                work(world.by([session], 10), size);
            }
        };
        let purge = |world: &mut World, name: &str, size: i32| {
            world
                .wait(-40_000)
                .by([], 0)
                .insert(name, -size..0)
                .wait(40_000)
                .delete(name, -size..0);
        };
        job(&mut world, MINUTE, 500, &|w, size| {
            purge(w, "shop.tokens", (size - 100) * (size - 100) / 900)
        });
        let nightly = |world: &mut World, work: &dyn Fn(&mut World)| {
            world.ms = day + 80 * MINUTE + world.below(4 * MINUTE);
            work(world);
        };
        match number % 5 {
            0 => job(&mut world, HOUR, 5000, &|w, size| {
                _ = w.scramble("shop.products", 0..size, "price")
            }),
            1 => job(&mut world, 15 * MINUTE, 5000, &|w, size| {
                _ = w.by([], 0).set("crm.leads", 0..size, "score")
            }),
            2 => job(&mut world, 5 * MINUTE, 9000, &|w, size| {
                _ = w.set("shop.products", 0..size, "stock")
            }),
            3 => job(&mut world, 10 * MINUTE, 2000, &|w, size| {
                w.define("shop.report", Operation::Drop)
                    .define("shop.report", Operation::Create)
                    .add("shop.report", size);
            }),
            _ => job(&mut world, 30 * MINUTE, 2000, &|w, size| purge(w, "crm.notes", size)),
        }
        match number % 4 {
            0 => nightly(&mut world, &|w| purge(w, "wiki.pages", 400)),
            1 => nightly(&mut world, &|w| {
                _ = w.by([(900 - day) as u128], 200).scramble("hr.staff", 0..600, "price")
            }),
            2 => nightly(&mut world, &|w| {
                _ = w.define(&format!("shop.log_{}", -day), Operation::Drop)
            }),
            _ => nightly(&mut world, &|w| _ = w.by([], 0).set("shop.users", 0..600, "seen")),
        }
    }
    // These happen only once: a sale, a new feature, an export, and a person who corrects some documents.
    let time = HOUR + world.below(50 * MINUTE);
    match number % 7 {
        0..3 => world.traffic([time, time + 20_000 + number * 1000], 30 + 3 * number, 1..30),
        3 => (0..(2 * HOUR - time) / 2000).for_each(|n| {
            world.ms = time + n * 2000;
            world.by(5..9, 0).set("wiki.pages", [n as i32 % 600], "likes");
        }),
        4 => {
            world.ms = time;
            world
                .define("shop.tmp_export", Operation::Create)
                .insert("shop.tmp_export", 0..500);
            world
                .set("shop.tmp_export", 0..500, "done")
                .define("shop.tmp_export", Operation::Drop);
        }
        _ => {
            world.ms = time;
            world
                .by([66], 9000)
                .set("shop.products", 0..12, "name")
                .by([], 0)
                .delete("shop.users", [3]);
        }
    }
    world.finish()
}

#[test]
fn at_most_two_of_twenty_histories_without_an_accident_get_a_command() {
    let offered = (0..20).filter_map(|number| {
        let found = search(&without_accident(number), [HOUR, 2 * HOUR], &Runs::default());
        found
            .into_iter()
            .find(|one| one.selection.is_some())
            .map(|one| (number, one.summary))
    });
    let offered = Vec::from_iter(offered);
    println!("{} of 20 get a command: {offered:#?}", offered.len());
    assert!(offered.len() <= 2);
}
