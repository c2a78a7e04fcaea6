//! A guess never overrules what the oplog shows.

use bson::doc;

use super::*;

/// Pastes the first command of a search that reads documents, as a daemon does.
fn paste(history: &History, end: i64) -> (Incident, Outcome) {
    let runs = Runs::default();
    let mut activity = activity(history, [0, end], &runs);
    let times = Judgement::of(&activity, &Selection::default()).times_to_read(&activity);
    for (event, [before, after]) in history.versions() {
        let is_read = times
            .iter()
            .any(|[since, until]| *since < event.at && event.at <= *until);
        if is_read && event.operation == Operation::Update {
            activity.add_document(&Kind::of(event), event.at, before.as_deref(), after.as_deref());
        }
    }

    let judgement = Judgement::of(&activity, &Selection::default());
    let first = judgement.incidents().next().expect("nothing stands out").clone();
    let outcome = block_on(undo(history, first.selection.clone().expect("it has no command")));
    (first, outcome)
}

#[test]
fn the_only_traffic_of_a_young_backup_is_no_part_of_an_accident() {
    let applications: [fn(&mut World, i32) -> &mut World; 4] = [
        |w, second| w.by([1], 50).set("shop.users", 20 * second..20 * second + 20, "logins"),
        |w, second| {
            w.by([], 50)
                .scramble("shop.users", 20 * second..20 * second + 20, "logins")
        },
        |w, _| w.by([], 0).set("shop.users", 0..20, "logins").wait(1000),
        |w, second| {
            let login = |_, user: &mut bson::Document| _ = user.insert("logins", 1);
            w.by([], 0)
                .update("shop.users", 17 * second..17 * second + 17, login)
                .wait(1000)
        },
    ];
    for (number, application) in applications.into_iter().enumerate() {
        for (start, seconds) in [(200, 30), (1400, 30), (1400, 8), (15_000, 30), (45_000, 20)] {
            let mut world = World::new(0);
            world.wait(start);
            (0..seconds).for_each(|second| _ = application(&mut world, second));
            let end = world.ms + 500;
            world.is_bad = true;
            world.wait(-700).by([], 0).set("shop.users", 570..600, "tier");

            let history = world.finish();
            let (first, outcome) = paste(&history, end);
            let offered = search(&history, [0, end], &Runs::default());
            let offered = offered.iter().filter(|one| one.selection.is_some()).count();
            let result = (outcome.damaged, outcome.lost, offered);
            assert_eq!(result, (0, 0, 1), "application {number} from {start} ms on: {first:?}");
        }
    }
}

#[test]
fn the_small_statements_of_a_young_backup_do_not_add_up_and_a_loop_that_ends_is_found() {
    let (history, end) = with_accident(0, 28_000, |w| {
        for (number, before) in (0..).zip([26_500, 14_000, 1000]) {
            w.meanwhile(-before, |w| w.set("crm.leads", 12 * number..12 * number + 12, "badge"));
        }
        w.by([1], 100)
            .set("hr.staff", (0..100).map(|number| number * 277 % 600), "channels")
    });

    let (first, outcome) = paste(&history, end);
    let offered = search(&history, [0, end], &Runs::default());
    let offered = offered.iter().filter(|one| one.selection.is_some()).count();
    assert_eq!((outcome.damaged, outcome.lost, offered), (0, 0, 1), "{first:?}");
}

#[test]
fn two_large_statements_are_an_incident_in_a_young_backup_too() {
    let mut world = World::new(0);
    world.is_bad = true;
    world
        .wait(3000)
        .delete("crm.leads", 0..200)
        .wait(9000)
        .delete("crm.leads", 200..400);

    let (first, outcome) = paste(&world.finish(), 15_000);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0), "{first:?}");
}

#[test]
fn a_deletion_after_a_pause_of_a_cleanup_stays() {
    for pause in [-8000, 2000, 20_000] {
        let mut world = World::new(0);
        for number in 0..4 {
            world.ms = (number as i64 + 1) * 50_000;
            world.by([], 0).delete("crm.notes", 10 * number..10 * number + 10);
        }
        let begin = world.wait(70_000).ms;
        world.is_bad = true;
        for number in 5..45 {
            world.delete("crm.notes", 10 * number..10 * number + 10).wait(150);
        }
        world.is_bad = false;
        let (from, ids) = if pause < 0 {
            (begin, 40..50)
        } else {
            (world.ms, 500..510)
        };
        world.ms = from + pause;
        world.delete("crm.notes", ids);
        let end = begin + 40_000;
        world.traffic([0, end], 4, 1..3);

        let (first, outcome) = paste(&world.finish(), end);
        assert_eq!((outcome.damaged, outcome.lost), (0, 0), "after {pause} ms: {first:?}");
    }
}

#[test]
fn a_deletion_soon_after_a_statement_stays() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.delete("crm.notes", 0..400)
            .meanwhile(3000, |w| w.delete("crm.notes", 500..510))
    });

    let (first, outcome) = paste(&history, end);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0), "{first:?}");
}

#[test]
fn a_usual_deletion_right_after_a_statement_stays() {
    let (history, end) = with_accident(0, 2 * MINUTE, |w| {
        for number in 0..10 {
            w.meanwhile(-9000 * (number as i64 + 1), |w| {
                w.delete("crm.notes", 500 + 4 * number..504 + 4 * number)
            });
        }
        w.delete("crm.notes", 0..400)
            .meanwhile(200, |w| w.delete("crm.notes", 590..594))
    });

    let (first, outcome) = paste(&history, end);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0), "{first:?}");
}

#[test]
fn a_new_value_decides_for_the_rest_of_a_transaction() {
    fn book<'w>(world: &'w mut World, session: u128, account: i32, reason: &str) -> &'w mut World {
        let amount = if reason == "ticket" { -2 } else { -500 };
        world
            .by([session], 0)
            .in_transaction()
            .scramble("crm.leads", [account], "balance");
        world.add_with(
            "crm.notes",
            doc! { "account": account, "amount": amount, "reason": reason },
        )
    }

    let mut world = World::new(0);
    for number in 0..150 {
        book(&mut world, 1 + number as u128 % 3, number * 7 % 50, "ticket").wait(2000);
    }
    for account in 0..50 {
        let session = if account % 10 == 9 { 3 } else { 1 + account as u128 % 2 };
        world.is_bad = true;
        book(&mut world, session, account, "monthly fee").wait(100);
        world.is_bad = false;
        if account == 25 {
            book(&mut world, 1, 77, "ticket").wait(20);
        }
    }
    let end = world.ms + 5000;

    let (first, outcome) = paste(&world.finish(), end);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0), "{first:?}");
}

#[test]
fn one_new_value_in_much_of_a_collection_is_found_although_all_traffic_rises_with_it() {
    fn edit(world: &mut World, id: i32, field: &'static str, value: i32, replaces: bool) {
        let change = move |_, page: &mut bson::Document| _ = page.insert(field, value);
        let is_bad = std::mem::take(&mut world.is_bad);
        world.by(1..3, 3).insert("wiki.locks", [id]).is_bad = is_bad;
        if replaces {
            world.replace_with("wiki.pages", [id], change);
        } else {
            world.update("wiki.pages", [id], change);
        }
        world.is_bad = false;
        world.set("hr.staff", [id], "edited").delete("wiki.locks", [id]);
    }

    for (replaces, edit_gap) in [(true, 2000), (false, 2000), (false, 200)] {
        let mut world = World::new(0);
        let end = 5 * MINUTE;
        while world.ms < end {
            let [pause, id, category] = [2 * edit_gap, 280, 5].map(|end| world.below(end));
            edit(
                world.wait(pause),
                320 + id as i32,
                "category",
                category as i32,
                replaces,
            );
        }
        world.ms = 3 * MINUTE;
        for number in 0..320 {
            world.is_bad = true;
            edit(&mut world, number * 77 % 320, "category", 99, replaces);
            world.wait(188);
        }

        let (first, outcome) = paste(&world.finish(), end);
        assert_eq!(
            (outcome.damaged, outcome.lost),
            (0, 0),
            "{replaces}, {edit_gap}: {first:?}"
        );
    }
}

#[test]
fn the_first_batch_of_a_statement_is_not_taken_for_its_traffic() {
    let mut world = World::new(0);
    world.is_bad = true;
    world
        .wait(3000)
        .delete("crm.leads", 0..4)
        .wait(80)
        .delete("crm.leads", 4..60);

    let (first, outcome) = paste(&world.finish(), 5000);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0), "{first:?}");
}

#[test]
fn a_statement_has_a_pace_although_the_clocks_of_its_shards_differ() {
    let mut world = World::new(0);
    world.is_bad = true;
    world
        .wait(MINUTE + 950)
        .update("crm.leads", 0..200, |_, lead| lead.extend(doc! { "a": 1, "b": 1 }));
    world.update("crm.leads", 200..220, |id, lead| _ = lead.insert("a", id));
    let mut history = world.finish();
    for (number, (event, _)) in (0..).zip(&mut history.events[200..]) {
        event.millisecond = 50 * number;
    }

    let (first, outcome) = paste(&history, MINUTE + 5000);
    assert_eq!(outcome.lost, 0, "{first:?}");
    assert!(outcome.damaged == 0 || !first.left.is_empty(), "{first:?}");
}

#[test]
fn time_alone_joins_no_writes_of_different_kinds() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.delete("crm.leads", 0..300)
            .meanwhile(800, |w| w.set("hr.staff", 0..200, "tier"))
    });

    let (first, outcome) = paste(&history, end);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0));
    assert!(first.left[0].summary.contains("200 updates of tier"), "{first:?}");
}

#[test]
fn every_pass_of_a_wrong_expiry_belongs_to_it_however_small_slow_or_late() {
    for operation in [Operation::Modify, Operation::CreateIndex] {
        for pace in [0, 40] {
            let mut world = World::new(0);
            for number in 0..4 {
                world.wait(40_000).delete("crm.leads", 15 * number..15 * number + 15);
            }
            world.is_bad = true;
            world.wait(MINUTE).set_ttl("crm.leads", operation);
            world.wait(20_000).by([], pace).delete("crm.leads", 100..500);
            world.meanwhile(30_000, |w| w.delete("crm.leads", 60..75));
            world.wait(MINUTE).delete("crm.leads", 500..530);
            world.wait(4 * MINUTE).delete("crm.leads", [530]);
            let end = world.ms + 5000;
            world.is_bad = false;
            world.traffic([0, end], 2, 1..3);

            let (first, outcome) = paste(&world.finish(), end);
            assert_eq!(
                (outcome.damaged, outcome.lost),
                (0, 0),
                "{operation:?}, {pace}: {first:?}"
            );
        }
    }
}

#[test]
fn the_plan_names_the_passes_between_the_search_and_the_repair_of_the_rule() {
    for (pass, is_named) in [(60_000, true), (100_000, false)] {
        let mut world = World::new(0);
        world.is_bad = true;
        world.wait(MINUTE).set_ttl("crm.leads", Operation::Modify);
        world.wait(20_000).delete("crm.leads", 100..500);
        world.meanwhile(pass, |w| w.delete("crm.leads", 500..503));
        world.meanwhile(80_000, |w| w.set_ttl("crm.leads", Operation::Modify));

        let (_, outcome) = paste(&world.finish(), 90_000);
        let left = outcome.findings.left.concat();
        assert_eq!(left.contains("3 more deletions"), is_named, "{left}");
    }
}
