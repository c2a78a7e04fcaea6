//! What flushes and compactions write, with scattered updates and with busy documents.

use super::*;
use crate::tree::Cursor;

/// Flushes and compacts `updates` scattered updates of 100 bytes so many times, on a base of 60 MB. Returns for each time the
/// bytes that were written for each changed one, and the blocks that were read. Three documents share `busy` further updates.
fn costs_of_scattered_updates(flushes: usize, updates: usize, busy: usize) -> Vec<(f64, f64)> {
    let (mut fixture, mut rng) = (Fixture::new(), SmallRng::seed_from_u64(1));
    (0..100_000).for_each(|id| fixture.insert(id, &"x".repeat(600)));
    fixture.compact_fully();
    let flush = |number| {
        let before = fixture.blocks.traffic();
        (0..updates).for_each(|_| fixture.update(rng.random_range(0..100_000), "u", &format!("{number:0100}")));
        (0..busy).for_each(|n| fixture.update(n as i32 % 3 * 40_000, "u", &format!("{n:0100}")));
        fixture.flush();
        fixture.compact();
        assert!(fixture.layers() <= limits::STACK_MAX_LAYERS.get());
        let after = fixture.blocks.traffic();
        let written = (after.new_bytes - before.new_bytes) as f64;
        (
            written / (100 * (updates + busy)) as f64,
            (after.reads - before.reads) as f64,
        )
    };
    (0..flushes).map(flush).collect()
}

fn mean(costs: &[(f64, f64)]) -> (f64, f64) {
    let of = |part: fn(&(f64, f64)) -> f64| costs.iter().map(part).sum::<f64>() / costs.len() as f64;
    (of(|cost| cost.0), of(|cost| cost.1))
}

#[test]
fn the_cost_of_scattered_updates_hardly_grows_with_their_number() {
    let costs = costs_of_scattered_updates(2000, 40, 0);
    let (all, second, last) = (mean(&costs), mean(&costs[200..400]), mean(&costs[1800..]));
    println!("written and read: {all:.1?}; in the second tenth {second:.1?}; in the last {last:.1?}");
    assert!(all.0 <= 12.0 && last.0 <= 2.0 * second.0 && last.1 <= 2.0 * second.1);
}

#[test]
fn five_megabytes_of_scattered_updates_in_140_images_write_at_most_seven_times_as_much() {
    let written = mean(&costs_of_scattered_updates(5 * 28, 10_000 / 28, 0)).0;
    println!("written: {written:.1}");
    assert!(written <= 7.0);
}

#[test]
fn an_image_after_a_change_of_one_per_cent_costs_at_most_thrice_the_change() {
    let mut fixture = large_base();
    fixture.image();
    let before = fixture.blocks.traffic();
    (0..200).for_each(|n| fixture.insert(n * 97 % 20_000 * 2, &"y".repeat(600)));
    fixture.image();
    let written = fixture.blocks.traffic().new_bytes - before.new_bytes;
    assert!(written < 3 * 200 * 600, "{written}");
}

#[test]
fn skewed_updates_write_at_most_twelve_bytes_for_each_changed_one() {
    let written = mean(&costs_of_scattered_updates(300, 40, 400)).0;
    println!("written: {written:.1}");
    assert!(written <= 12.0);
}

/// Flushes four layers, in each of which a document gets a third of the updates that make it busy.
fn keep_busy(fixture: &mut Fixture, id: i32) {
    for round in 0..4 {
        for _ in 0..limits::BUSY_DOCUMENT_BYTES.get() / 3000 {
            fixture.update(id, "b", &format!("{round:01000}"));
        }
        scatter(fixture, round..round + 1);
    }
}

#[test]
fn a_busy_document_never_has_its_collection_rewritten() {
    let mut fixture = large_base();
    let bottom = |fixture: &Fixture| fixture.head.collection(uuid(1)).unwrap().layers()[0].clone();
    let first_bottom = bottom(&fixture);

    for _ in 0..20 {
        keep_busy(&mut fixture, 2);
        fixture.compact();
    }

    assert_eq!(bottom(&fixture), first_bottom);
    let expected = doc! { "_id": 2, "v": "x".repeat(600), "b": format!("{:01000}", 3) };
    assert_eq!(fixture.get(2), Some(raw(&expected)));
}

#[test]
fn a_busy_document_replaces_its_own_layers_and_not_later_equal_ones() {
    let mut fixture = large_base();
    keep_busy(&mut fixture, 2);
    let job = fixture.head.plan_compaction().remove(0);
    fixture.update(2, "v", "between");
    fixture.flush();
    keep_busy(&mut fixture, 2);
    let expected = fixture.get(2);

    let done = block_on(job.run(fixture.blocks())).unwrap();
    fixture.head.finish_compaction(done);

    assert_eq!(fixture.layers(), 7);
    assert_eq!(fixture.get(2), expected);
}

#[test]
fn a_busy_document_that_no_layer_has_is_still_reported_as_missing() {
    let mut fixture = large_base();
    keep_busy(&mut fixture, 3);
    fixture.compact();

    assert_eq!(fixture.layers(), 2);
    assert_eq!(fixture.compact_fully()[0].key, key_of(3));
}

#[test]
fn a_busy_document_that_is_lost_holds_up_only_its_own_layers() {
    // A block of updates must be small beside the collection, or a full compaction is due anyway.
    let last = 240;
    let mebibyte = "x".repeat(limits::MIB);
    let mut fixture = Fixture::new();
    (0..=last).for_each(|id| fixture.insert(id, &mebibyte));
    fixture.compact_fully();

    let root = fixture.head.collection(uuid(1)).unwrap().layers()[0].root.clone();
    let mut cursor = Cursor::new(fixture.blocks(), Some(&root), Some(key_of(last).0));
    let (leaf, _) = block_on(cursor.next_leaf()).unwrap().unwrap();
    fixture.blocks.lose(leaf.id);
    (0..52).for_each(|_| fixture.update(last, "v", &mebibyte));

    let change = |fixture: &mut Fixture, id| {
        fixture.update(id, "u", "changed");
        fixture.flush();
        fixture.compact();
    };
    // The first compactions meet the loss, and merge as many of those updates as fit a block.
    (0..4).for_each(|id| change(&mut fixture, id));
    let before = fixture.blocks.traffic();
    (4..16).for_each(|id| change(&mut fixture, id));

    let written = fixture.blocks.traffic().new_bytes - before.new_bytes;
    assert!(written < limits::MIB as u64, "{written}");
    assert!(fixture.layers() < 12, "{}", fixture.layers());
}

#[test]
fn changes_that_do_not_pay_are_rewritten_once_in_a_period_whatever_interrupts_that() {
    use headwater_model::erasure::{ErasurePeriod, PERIOD_MIN_MS};
    use headwater_model::retention::Retention;

    const PERIOD_MS: i64 = 403 * 86_400_000;
    const UPGRADE_MS: i64 = 4 * PERIOD_MS;
    let period = ErasurePeriod::of(Retention::default(), PERIOD_MIN_MS);
    let layers_at = |fixture: &mut Fixture, now_ms| {
        fixture.head.give_erasure_turns(period, now_ms);
        fixture.compact();
        fixture.layers()
    };

    let mut fixture = large_base();
    scatter(&mut fixture, 0..1);
    assert_eq!(layers_at(&mut fixture, UPGRADE_MS), 2);

    // The turn comes while space is short, and again just before a restart.
    fixture.head.give_erasure_turns(period, UPGRADE_MS + PERIOD_MS);
    fixture.head.postpone_erasure();
    fixture.compact();
    assert_eq!(fixture.layers(), 2);
    fixture.head.give_erasure_turns(period, UPGRADE_MS + PERIOD_MS);
    fixture.reopen();
    assert_eq!(layers_at(&mut fixture, UPGRADE_MS + PERIOD_MS), 1);

    scatter(&mut fixture, 1..2);
    fixture.reopen();
    assert_eq!(layers_at(&mut fixture, UPGRADE_MS + PERIOD_MS), 2);
    assert_eq!(layers_at(&mut fixture, UPGRADE_MS + 2 * PERIOD_MS), 1);
}
