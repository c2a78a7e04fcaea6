//! What holds for every row and every incident, on random histories. The checks read only the changes and the printed ids.

use std::collections::BTreeMap;

use headwater_protocol::incidents::Evidence;

use super::*;
use crate::time::millis;

const SEEDS: u64 = 30;
const COLLECTIONS: [&str; 4] = ["shop.users", "shop.products", "crm.leads", "hr.staff"];

/// Traffic with one mass change, which the application or a script makes, and stray writes around that.
struct Sample {
    history: History,
    incidents: Vec<Incident>,
    /// The time of the last change of the mass change.
    over: i64,
}

/// What happens from a second after the mass change on.
#[derive(Clone, Copy)]
enum Sequel {
    Traffic,
    Silence,
    Turmoil,
}

fn sample(seed: u64, sequel: Sequel) -> Sample {
    let mut world = World::new(seed);
    let begin = 40_000 + world.below(MINUTE);
    let name = COLLECTIONS[world.below(4) as usize];
    let sessions = [&[][..], &[1], &[1, 2, 3], &[77]][world.below(4) as usize];
    let pace = [0, 3, 40, 150][world.below(4) as usize];
    let shape = world.below(5);

    world.ms = begin;
    for id in 0..40 + world.below(80) as i32 {
        let session = sessions.get(id as usize / 7 % sessions.len().max(1)).copied();
        world.by(session, 0).wait(pace);
        match shape {
            0 => world.delete(name, [id]),
            1 => world.scramble(name, [id], "price"),
            2 => world.scramble("shop.products", [id], "stock"),
            // These have a kind of change that the traffic has too.
            3 if session.is_some() => world.in_transaction().delete(name, [id]).add("shop.orders", 1),
            _ => world.scramble(name, [id], "tier").add("crm.notes", 1),
        };
    }
    let over = world.ms;

    for field in ["a", "b", "c", "d"] {
        world.ms = begin - 900 + world.below(over - begin + 1800);
        let session = [None, Some(1), Some(77), Some(88)][world.below(4) as usize];
        if world.by(session, 0).below(2) == 0 && session.is_some() {
            world.in_transaction().set("shop.users", [599], "logins");
        }
        world.set("wiki.pages", [1], field);
    }

    let rate = [2, 10, 25][world.below(3) as usize];
    let end = over + MINUTE;
    world.traffic([0, end], rate, 1..5);
    if let Sequel::Turmoil = sequel {
        world.traffic([over + 6000, over + 16_000], 100, 1..9);
        for (number, field) in (0..40).zip(["a", "b", "c", "d"].iter().cycle()) {
            world.ms = over + 6000 + number * 1000;
            world
                .by([1, 77], 0)
                .set("wiki.pages", [2], field)
                .add("shop.report", 30);
        }
    }

    let mut history = world.finish();
    if let Sequel::Silence = sequel {
        history.events.retain(|(event, _)| time(event) <= over + 1000);
    }
    let end = time(&history.events.last().unwrap().0) + 1000;
    Sample {
        incidents: search(&history, [0, end], &Runs::default()),
        history,
        over,
    }
}

fn time(event: &Event) -> i64 {
    millis(event.at) + i64::from(event.millisecond) - millis(position(0))
}

fn transaction(event: &Event) -> Option<(u128, i64)> {
    event
        .origin
        .filter(|origin| origin.is_transaction)
        .map(|origin| origin.id())
}

/// Checks each incident of each sample, with the numbers of its changes. The check returns how many cases it has met.
fn for_all_incidents(check: impl Fn(&History, &Incident, &BTreeSet<usize>) -> usize) {
    let mut cases = 0;
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let Sample { history, incidents, .. } = sample(seed, Sequel::Traffic);
        for incident in &incidents {
            cases += check(&history, incident, &selected(&history, &of_incident(incident)));
        }
    }
    assert!(cases >= SEEDS as usize, "only {cases} cases");
}

#[test]
fn only_a_transaction_adds_a_usual_kind_of_change() {
    for_all_incidents(|history, _, own| {
        let event = |number: &usize| &history.events[*number].0;
        let is_usual = |event: &Event| {
            ["orders", "carts"].contains(&event.namespace.coll.as_str())
                || ["logins", "seen", "views"].contains(&Kind::of(event).fields.as_str())
        };
        let unusual = own.iter().map(event).filter(|event| !is_usual(event));
        let transactions = BTreeSet::from_iter(unusual.filter_map(transaction));

        let usual = Vec::from_iter(own.iter().map(event).filter(|event| is_usual(event)));
        for event in &usual {
            assert!(
                transaction(event).is_some_and(|id| transactions.contains(&id)),
                "{event:?}"
            );
        }
        usual.len()
    });
}

#[test]
fn every_selected_change_has_evidence_and_a_guess_selects_one_kind() {
    for_all_incidents(|history, incident, own| {
        let counted: u64 = incident.evidence.iter().map(|count| count.changes).sum();
        assert_eq!(counted, own.len() as u64, "{incident:?}");

        let is_guessed = incident.evidence.iter().all(|count| count.kind == Evidence::Pace);
        let kinds = BTreeSet::from_iter(own.iter().map(|number| Kind::of(&history.events[*number].0)));
        assert!(!is_guessed || kinds.len() == 1, "{incident:?}");
        1
    });
}

#[test]
fn no_incident_splits_a_transaction() {
    for_all_incidents(|history, _, own| {
        let transactions = BTreeSet::from_iter(own.iter().filter_map(|number| transaction(&history.events[*number].0)));
        for (number, (event, _)) in history.events.iter().enumerate() {
            if transaction(event).is_some_and(|id| transactions.contains(&id)) {
                assert!(own.contains(&number), "{event:?}");
            }
        }
        transactions.len()
    });
}

#[test]
fn later_changes_or_their_absence_change_no_incident() {
    let mut found = 0;
    for seed in 0..SEEDS {
        let [usual, silent, wild] = [Sequel::Traffic, Sequel::Silence, Sequel::Turmoil].map(|sequel| {
            let Sample {
                history,
                incidents,
                over,
            } = sample(seed, sequel);
            let earlier = incidents.iter().filter(|one| one.first.t <= position(over).seconds());
            let described = earlier.map(|one| (one.harm, one.summary.clone(), selected(&history, &of_incident(one))));

            // The sequels have changes of this kind too, and the rule is about other kinds.
            BTreeSet::from_iter(described.filter(|(_, summary, _)| !summary.contains("stock")))
        });

        for other in [silent, wild] {
            let differing = Vec::from_iter(usual.symmetric_difference(&other).map(|(_, summary, _)| summary));
            assert!(differing.is_empty(), "seed {seed}: {differing:?}");
        }
        found += usual.len();
    }
    assert!(found >= SEEDS as usize / 2, "only {found} incidents");
}

#[test]
fn each_rare_change_of_its_seconds_is_included_by_its_script_or_named_as_left() {
    for_all_incidents(|history, incident, own| {
        let events = Vec::from_iter(history.events.iter().map(|(event, _)| event));
        let mut by_kind = BTreeMap::<Kind, Vec<&Event>>::new();
        for number in own {
            by_kind
                .entry(Kind::of(events[*number]))
                .or_default()
                .push(events[*number]);
        }
        let mass = by_kind.into_values().max_by_key(Vec::len).unwrap();
        let seconds = time(mass[0]) - 1000..=time(mass[mass.len() - 1]) + 1000;
        let sessions = BTreeSet::from_iter(mass.iter().filter_map(|event| Some(event.origin?.session)));

        let earlier = events.iter().filter(|event| time(event) < *seconds.start());
        let known = BTreeSet::from_iter(earlier.map(|event| Kind::of(event)));
        let left = BTreeSet::from_iter(
            incident
                .left
                .iter()
                .flat_map(|left| selected(history, &of_row(&left.row))),
        );
        assert!(left.is_disjoint(own));

        let mut named = 0;
        for (number, event) in events.iter().enumerate() {
            if seconds.contains(&time(event)) && !known.contains(&Kind::of(event)) && !own.contains(&number) {
                let session = event.origin.map(|origin| origin.session);
                let mut of_session = events
                    .iter()
                    .filter(|other| other.origin.map(|origin| origin.session) == session);
                // The pool has the low numbers.
                let is_of_script = session.is_some_and(|session| session >> 64 > 4 && sessions.contains(&session))
                    && of_session.all(|other| !known.contains(&Kind::of(other)));
                assert!(!is_of_script && left.contains(&number), "{event:?}");
                named += 1;
            }
        }
        named
    });
}

#[test]
fn each_change_is_in_one_row_and_an_id_selects_exactly_its_row() {
    for seed in 0..SEEDS / 3 {
        let Sample { history, over, .. } = sample(seed, Sequel::Traffic);
        let mut all = Vec::new();
        for row in table(&history, over + 2 * MINUTE, seed % 2 == 0) {
            let own = selected(&history, &of_row(row.row.as_ref().unwrap()));
            assert_eq!(own.len() as u64, row.count, "seed {seed}: {row:?}");
            all.extend(own);
        }

        all.sort_unstable();
        assert!(all.into_iter().eq(0..history.events.len()), "seed {seed}");
    }
}
