//! The ways in which real applications have misled a search.

use headwater_protocol::incidents::Harm;
use headwater_protocol::past::Routine;

use super::*;

/// Pastes the first command of a search.
fn paste(history: &History, end: i64) -> Outcome {
    let found = search(history, [0, end], &Runs::default());
    block_on(undo(history, found[0].selection.clone().unwrap()))
}

#[track_caller]
fn assert_finished(outcome: &Outcome) {
    assert_eq!(
        (outcome.damaged, outcome.lost, &outcome.findings.left[..]),
        (0, 0, &[][..])
    );
}

/// The harm of each incident, none of which may have a command.
fn harms_without_command(history: &History, end: i64) -> Vec<Harm> {
    let found = search(history, [0, end], &Runs::default());
    assert!(found.iter().all(|one| one.selection.is_none()), "{found:#?}");
    found.iter().map(|one| one.harm).collect()
}

#[test]
fn the_orders_of_a_pooled_session_stay_when_it_sets_wrong_prices() {
    let mut world = World::new(0);
    world.meanwhile(0, |w| w.by([1], 3000).add("shop.orders", 17));
    world.meanwhile(500, |w| w.by([1], 15_000).scramble("shop.products", 500..504, "price"));
    world.meanwhile(200, |w| w.by([2], 900).scramble("shop.products", 510..513, "price"));
    world.meanwhile(0, |w| w.by([3], 500).scramble("shop.report", [1; 98], "beat"));
    world.is_bad = true;
    world.wait(46_300).by([1], 0).scramble("shop.products", 0..150, "price");

    assert_finished(&paste(&world.finish(), 50_000));
}

#[test]
fn an_accident_is_found_whole_although_the_application_stops_with_it() {
    for (sessions, pace, count) in [([1, 1], 20, 200), ([1, 2], 700, 40)] {
        let mut world = World::new(0);
        world.is_bad = true;
        world.ms = 4 * MINUTE;
        for number in 0..count {
            let session = sessions[usize::from(number > count * 2 / 3)];
            world
                .by([session], pace)
                .scramble("shop.users", [number * 277 % 600], "tier");
        }
        let end = world.ms;
        world.is_bad = false;
        world.traffic([0, end], 3, 1..3);

        let outcome = paste(&world.finish(), end + 1000);
        assert_eq!((outcome.damaged, outcome.lost), (0, 0));
    }
}

#[test]
fn one_transaction_is_one_incident() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.by([1], 0).in_transaction().set("wiki.pages", 0..60, "tier");
        w.add("shop.carts", 60).set("shop.orders", 0..60, "latest")
    });

    assert_eq!(search(&history, [0, end], &Runs::default()).len(), 1);
    assert_finished(&paste(&history, end));
}

#[test]
fn the_parents_of_a_cascade_are_left_until_the_user_selects_or_excludes_them() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.delete("crm.notes", 0..78)
            .wait(9)
            .delete("crm.leads", 0..26)
            .wait(9)
            .delete("hr.staff", 0..4)
    });
    let incident = &search(&history, [0, end], &Runs::default())[0];
    let state_after = |outcome: Outcome| search(&history, [0, end], &Runs::from_iter([outcome.run]))[0].state;

    let pasted = paste(&history, end);
    let rows = pasted.findings.left_rows.clone();
    assert_eq!(rows, [0, 1].map(|number| incident.left[number].row.clone()));
    assert!(pasted.findings.left[1].contains("4 deletions in hr.staff"));
    assert_eq!(state_after(pasted), IncidentState::PartlyUndone);

    let with = Selection {
        rows: rows.clone(),
        ..of_incident(incident)
    };
    let with = block_on(undo(&history, with));
    assert_finished(&with);
    assert_eq!(state_after(with), IncidentState::Undone);

    let without = Selection {
        except_rows: rows,
        ..of_incident(incident)
    };
    let without = block_on(undo(&history, without));
    assert_eq!((without.damaged, without.findings.left.len()), (30, 0));
}

#[test]
fn the_record_of_a_migration_goes_with_its_session() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.by([77], 4)
            .scramble("crm.leads", 0..200, "price")
            .wait(300)
            .add("crm.migrations", 1)
    });
    assert_finished(&paste(&history, end));
}

#[test]
fn the_versions_that_a_slow_loop_writes_amid_others_are_a_row_of_their_own() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        for id in 0..40 {
            w.by([1], 0)
                .set("crm.leads", [id], "tier")
                .add("shop.orders", 1)
                .wait(700);
        }
        w
    });

    let outcome = undo_with_guilty_rows(&history, &search(&history, [0, end], &Runs::default())[0]);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0));
}

#[test]
fn a_statement_that_stalls_and_outlasts_its_history_is_one_row() {
    for seed in 0..8 {
        let mut world = World::new(seed);
        world.ms = [300, 20_000][seed as usize % 2];
        world.is_bad = true;
        for id in 0..600 {
            let longest = [1, 1, 40, 900][id as usize / 25 % 4];
            let stall = if id % 97 == 96 { 9000 } else { world.below(longest) };
            let value = if seed < 4 { -1 } else { -1 - id };
            world
                .wait(stall)
                .update("crm.leads", [id], move |_, lead| _ = lead.insert("tier", value));
        }
        let end = world.ms + 2000;
        world.is_bad = false;
        world.traffic([0, end], 10, 1..5);
        let history = world.finish();

        let mut rows = table(&history, end, false);
        rows.retain(|row| row.namespace == "crm.leads");
        assert!(
            rows.len() == 1 && rows[0].row.as_ref().unwrap().len() < 30,
            "seed {seed}: {rows:?}"
        );

        // So young a history cannot show that this is no application, so there need be no incident.
        let outcome = block_on(undo(&history, of_row(rows[0].row.as_ref().unwrap())));
        assert_eq!((outcome.damaged, outcome.lost), (0, 0), "seed {seed}");
    }
}

/// One statement over the first `documents` leads, seconds after the backup began. An overloaded server holds up some of its
/// changes. Also returns the time at which the operator searches.
fn starved(seed: u64, documents: i32, write: impl Fn(&mut World, i32) -> &mut World) -> (History, i64) {
    let mut world = World::new(seed);
    world.ms = 4000 + world.below(20_000);
    world.is_bad = true;

    // The statement takes from a few seconds to over a minute, and has a long stall now and then.
    let (stall_one_in, longest_stall) = [(1, 16), (4, 60), (12, 200), (1, 90), (1, 240)][seed as usize % 5];
    for id in 0..documents {
        for (one_in, longest) in [(stall_one_in, longest_stall), (200, 1500)] {
            if world.below(one_in) == 0 {
                let stall = world.below(longest);
                world.wait(stall);
            }
        }
        write(&mut world, id);
    }

    let end = world.ms + 2000;
    world.is_bad = false;
    if seed % 2 == 1 {
        world.traffic([0, end], 10, 1..5);
    }
    (world.finish(), end)
}

#[test]
fn a_starved_statement_in_a_young_backup_is_one_incident() {
    for (seed, documents) in (0..20).zip([600, 600, 200].into_iter().cycle()) {
        let (history, end) = starved(seed, documents, |w, id| {
            w.update("crm.leads", [id], |_, lead| _ = lead.insert("tier", "none"))
        });

        let found = search(&history, [0, end], &Runs::default());
        let summary = format!("{documents} updates of tier in crm.leads without a session");
        assert_eq!(found.first().map(|one| &one.summary), Some(&summary), "seed {seed}");

        let outcome = paste(&history, end);
        assert_eq!((outcome.damaged, outcome.lost), (0, 0), "seed {seed}");
    }
}

#[test]
fn each_deletion_of_a_starved_statement_is_selected_or_left() {
    for seed in 0..10 {
        let (history, end) = starved(seed, 600, |w, id| w.delete("crm.leads", [id]));

        let found = search(&history, [0, end], &Runs::default());
        let incident = found.first().filter(|one| one.selection.is_some());
        let outcome = incident.map(|incident| undo_with_guilty_rows(&history, incident));
        assert_eq!(outcome.map(|it| (it.damaged, it.lost)), Some((0, 0)), "seed {seed}");
    }
}

#[test]
fn a_worker_that_has_gone_through_its_documents_since_the_backup_began_is_traffic() {
    let mut world = World::new(0);
    world.wait(100).by([], 200);
    world.update("crm.leads", 0..200, |_, lead| _ = lead.insert("tier", "mailed"));
    let end = world.ms;

    assert_eq!(harms_without_command(&world.finish(), end), []);
}

#[test]
fn a_slow_statement_that_sets_a_date_in_new_documents_is_no_queue() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        let expire = |_, token: &mut bson::Document| _ = token.insert("until", bson::DateTime::MIN);
        w.meanwhile(-7000, |w| w.insert("shop.tokens", -70..0));
        w.by([], 20).update("shop.tokens", -70..0, expire)
    });
    assert_eq!(paste(&history, end).damaged, 0);
}

#[test]
fn an_edit_right_after_a_statement_is_known_by_its_own_time_stamp() {
    fn edit(world: &mut World, ids: std::ops::Range<i32>) -> &mut World {
        let now = bson::DateTime::from_millis(world.ms);
        world.update("crm.leads", ids, move |id, lead| {
            lead.extend(bson::doc! { "price": -id, "at": now })
        })
    }
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.meanwhile(-50_000, |w| edit(w.by([], 4000), 500..512));
        edit(w, 0..150).meanwhile(60, |w| edit(w, 400..401))
    });

    let outcome = paste(&history, end);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0));
}

#[test]
fn traffic_with_the_period_of_a_loop_stays() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.meanwhile(5 - 50_000, |w| w.by([1], 500).add("crm.notes", 150));
        w.by([1], 500).set("crm.leads", 0..40, "tier")
    });

    let outcome = paste(&history, end);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0));
}

#[test]
fn an_id_stays_short_beside_forty_left_rows_and_forgets_none() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        for number in 0..20 {
            let name = format!("crm.new{number}");
            w.meanwhile(number - 30, |w| w.define(&name, Operation::Create).add(&name, 1));
        }
        w.define("crm.leads", Operation::Drop)
    });
    let incident = &search(&history, [0, end], &Runs::default())[0];
    let rows = Vec::from_iter(incident.left.iter().map(|left| left.row.clone()));
    assert!(
        rows.len() >= 40 && incident.id.as_ref().unwrap().len() < 160,
        "{incident:?}"
    );

    for undecided in [0, 1] {
        let selection = Selection {
            except_rows: rows[..rows.len() - undecided].to_vec(),
            ..of_incident(incident)
        };
        assert_eq!(block_on(undo(&history, selection)).findings.left.len(), undecided);
    }
}

#[test]
fn a_script_among_customers_is_found_in_a_young_backup() {
    let (history, end) = with_accident(0, 15_000, |w| {
        w.meanwhile(1300, |w| w.by([1], 2500).set("crm.leads", 500..503, "tier"));
        w.by([77], 42).set("crm.leads", 0..189, "tier")
    });

    let outcome = paste(&history, end);
    assert_eq!((outcome.damaged, outcome.lost), (0, 0));
}

#[test]
fn a_queue_is_no_loss_and_stays_listed() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.meanwhile(0, |w| w.by([8], 10).insert("shop.messages", 0..150));
        w.meanwhile(520, |w| w.by([9], 60).add("shop.report", 150));
        w.wait(500).by([9], 60).delete("shop.messages", 0..150)
    });

    assert_eq!(harms_without_command(&history, end), []);
    let rows = table(&history, end, true);
    let queue = rows.iter().find(|row| row.routine == Some(Routine::Queue)).unwrap();
    assert_eq!((queue.count, queue.row.is_some()), (150, true));
}

#[test]
fn a_compaction_is_known_by_its_names() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.meanwhile(-50_000, |w| w.by([1], 900).insert("hr.enxcol_.staff.esc", 0..50));
        w.define("hr.enxcol_.staff.ecoc", Operation::Rename)
            .delete("hr.enxcol_.staff.esc", 0..50)
            .define("hr.enxcol_.staff.ecoc.compact", Operation::Drop)
    });

    assert_eq!(harms_without_command(&history, end), []);
    let rows = table(&history, end, true);
    assert_eq!(
        rows.iter()
            .filter(|row| row.routine == Some(Routine::Compaction))
            .count(),
        3
    );
}

#[test]
fn people_at_work_are_listed_apart() {
    let (history, end) = with_accident(0, 3 * MINUTE, |w| {
        w.by([], 4000)
            .scramble("crm.leads", (0..14).map(|n| n * 277 % 600), "price");
        w.wait(9000).by([], 0).set("crm.notes", 0..25, "tier");
        w.wait(9000).delete("wiki.pages", 0..12).delete("hr.staff", [1]);
        w.wait(9000).set("shop.report", 0..24, "paid")
    });
    assert_eq!(
        harms_without_command(&history, end),
        [Harm::Small, Harm::Small, Harm::Small, Harm::Addition]
    );
}

#[test]
fn light_traffic_has_no_incident_and_one_folded_row_for_each_kind() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        world.traffic([0, 11 * MINUTE], 1, 1..3);
        let history = world.finish();
        assert_eq!(harms_without_command(&history, 12 * MINUTE), []);

        let kinds = BTreeSet::from_iter(history.events.iter().map(|(event, _)| Kind::of(event)));
        assert_eq!(table(&history, 12 * MINUTE, true).len(), kinds.len());
    }
}

#[test]
fn a_burst_amid_its_kind_is_a_row_that_can_be_undone_alone() {
    let (history, end) = with_accident(0, MINUTE, |w| w.by([77], 30).add("shop.orders", 300));
    let rows = table(&history, end, true);
    let burst = rows.iter().find(|row| row.count == 300).unwrap();
    assert_finished(&block_on(undo(&history, of_row(burst.row.as_ref().unwrap()))));
}

#[test]
fn a_partly_undone_incident_ranks_below_an_open_one() {
    let (history, end) = with_accident(0, MINUTE, |w| {
        w.delete("crm.leads", 0..500).wait(20_000).delete("hr.staff", 0..50)
    });
    let failed = Run {
        is_complete: false,
        ..paste(&history, end).run
    };

    let found = search(&history, [0, end], &Runs::from_iter([failed]));
    let states = Vec::from_iter(found.iter().map(|one| one.state));
    assert_eq!(states, [IncidentState::Open, IncidentState::PartlyUndone]);
}

#[test]
fn an_id_of_release_0_4_0_selects_what_it_did() {
    let mut world = World::new(0);
    // The id has the seconds from 1797607503 to 1797607507.
    world.ms = (1_797_607_504 - i64::from(position(0).seconds())) * 1000;
    world.insert("shop.members", 0..3).set("shop.members", 0..2, "tier");
    world.by([1], 0).set("shop.members", [2], "tier");
    world.wait(4000).by([], 0).set("shop.members", [2], "tier");

    let selection = Selection {
        incident: Some("dcjn0krb0hd209bc70n4848".to_owned()),
        ..Selection::default()
    };
    assert_eq!(selected(&world.finish(), &selection), BTreeSet::from([3, 4]));
}

#[test]
fn a_history_beyond_the_memory_keeps_its_counts_and_its_accident() {
    let mut world = World::new(0);
    world.by([1], 0).set("shop.users", [1], "logins");
    world.wait(10 * MINUTE).by([], 0).delete("crm.leads", 0..90);
    let history = world.finish();

    let runs = Runs::default();
    let mut activity = activity(&history, [0, HOUR], &runs);
    let mut login = history.events[0].0.clone();
    for number in 1..800_000 {
        let ms = 4 * number;
        login.at = headwater_model::Ts::new(position(ms).seconds(), 100 + ms as u32 % 1000);
        login.millisecond = (ms % 1000) as u16;
        login.origin.as_mut().unwrap().number = number;
        activity.add(&login, true, Cause::Client).unwrap();
    }
    activity.sort_marks();
    assert!(activity.series[0].marks.len() < 700_000);

    let all = Selection::default();
    let found = rows(&activity, &Judgement::of(&activity, &all), &all, true, usize::MAX).rows;
    let found = Vec::from_iter(found.iter().map(|row| (row.count, row.incident.is_some())));
    assert_eq!(found, [(800_000, false), (90, true)]);
}
