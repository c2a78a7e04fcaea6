//! The accidents of the score. The first half follows public reports and trials on real servers.

use bson::{Document, doc};
use headwater_protocol::past::Operation::{Create, CreateIndex, Drop, DropIndex, Modify, Rename};

use super::world::{SIZE, World};

const USERS: &str = "shop.users";
const PRODUCTS: &str = "shop.products";
const ORDERS: &str = "shop.orders";
const LEADS: &str = "crm.leads";
const ALL: std::ops::Range<i32> = 0..SIZE;
/// The session of a script. The application has 1 to 4.
const SCRIPT: [u128; 1] = [77];

/// What the oplog allows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Best {
    /// The accident is taken back, and nothing else.
    Exact,
    /// Some good writes look like those of the accident.
    Blurred,
    /// An undo cannot do it, or the oplog does not show it.
    Manual,
}

pub type Accident = (&'static str, Best, fn(&mut World) -> &mut World);

fn six_flags(_: i32, document: &mut Document) {
    (0..6).for_each(|bit| _ = document.insert(format!("f{bit}"), 0));
}

fn increment(_: i32, document: &mut Document) {
    *document.get_i32_mut("price").unwrap() += 5;
}

fn repeat(world: &mut World, times: i32, step: impl Fn(&mut World, i32) -> &mut World) -> &mut World {
    (0..times).for_each(|number| _ = step(world, number));
    world
}

fn upserts(world: &mut World) -> &mut World {
    repeat(world, 150, |w, n| w.add(LEADS, 1).replace(LEADS, [2 * n, 2 * n + 1]))
}

/// One statement on a busy server: its first and last eight seconds have a write every `pace` milliseconds.
fn uneven(world: &mut World, pace: i64, step: i32, write: fn(&mut World, Vec<i32>) -> &mut World) -> &mut World {
    let (ids, slow) = (Vec::from_iter(ALL.map(|n| n * step % SIZE)), 8000 / pace as usize);
    let (begin, rest) = ids.split_at(slow);
    let (peak, end) = rest.split_at(rest.len() - slow);
    for (pace, ids) in [(pace, begin), (0, peak), (pace, end)] {
        write(world.by([], pace), ids.to_vec());
    }
    world
}

pub const ACCIDENTS: [Accident; 60] = {
    use Best::{Blurred, Exact, Manual};
    [
        ("deleteMany({})", Exact, |w| w.delete(USERS, ALL)),
        ("$rename", Exact, |w| {
            w.update(USERS, ALL, |id, d| _ = (d.remove("f5"), d.insert("g", id)))
        }),
        ("$pull", Exact, |w| {
            w.update(PRODUCTS, ALL, |_, d| _ = d.insert("tags", vec![1]))
        }),
        ("$inc, twice", Exact, |w| {
            w.update(PRODUCTS, ALL, increment)
                .wait(3000)
                .update(PRODUCTS, ALL, increment)
        }),
        ("nested $set", Exact, |w| {
            w.update(USERS, ALL, |_, d| _ = d.insert("prefs", doc! { "spam": 0, "lang": 0 }))
        }),
        ("loop of replacements", Exact, |w| {
            w.by(SCRIPT, 90).replace(PRODUCTS, 0..400)
        }),
        ("loop of $mul", Exact, |w| {
            w.by(SCRIPT, 90).scramble(PRODUCTS, 0..400, "price")
        }),
        ("loop of $set", Exact, |w| {
            w.by(SCRIPT, 90).set(PRODUCTS, 0..400, "price")
        }),
        ("slow script, and a proper deletion", Exact, |w| {
            w.meanwhile(9000, |w| w.by([1], 0).delete(USERS, [5]))
                .by(SCRIPT, 88)
                .set(PRODUCTS, 0..400, "price")
        }),
        ("three batches", Exact, |w| {
            repeat(w, 3, |w, n| w.set(USERS, 200 * n..200 * n + 200, "tier").wait(8000))
        }),
        ("six fields", Exact, |w| w.update(USERS, 0..128, six_flags)),
        ("deleteMany, then a temporary collection", Exact, |w| {
            w.delete(ORDERS, 0..300).meanwhile(1000, |w| {
                w.define("shop.work", Create)
                    .add("shop.work", 900)
                    .define("shop.work", Drop)
            })
        }),
        ("two databases and a ransom note", Exact, |w| {
            w.define(LEADS, Drop)
                .define("crm.notes", Drop)
                .wait(400)
                .define("hr.staff", Drop);
            w.meanwhile(300, |w| w.define("read.me", Create).add("read.me", 1))
        }),
        ("three databases", Exact, |w| {
            w.define(LEADS, Drop)
                .define("hr.staff", Drop)
                .define("wiki.pages", Drop)
        }),
        ("tests against production", Exact, |w| {
            repeat(w, 10, |w, _| {
                w.by([], 0)
                    .delete(USERS, -3..SIZE)
                    .delete(LEADS, ALL)
                    .wait(100)
                    .by(SCRIPT, 1)
                    .insert(USERS, -3..0)
                    .wait(1500)
            })
        }),
        ("mongoimport --mode upsert", Exact, |w| upserts(w.by(SCRIPT, 1))),
        ("$merge", Exact, upserts),
        ("mongorestore --drop", Exact, |w| {
            w.define(LEADS, Drop)
                .define(USERS, Drop)
                .meanwhile(0, |w| w.define(LEADS, Create).define(USERS, Create));
            w.wait(200).by(70..74, 1).insert(LEADS, 0..500).insert(USERS, 0..500)
        }),
        ("$out", Exact, |w| {
            w.meanwhile(0, |w| {
                w.define("crm.tmp.agg_out.1", Create).add("crm.tmp.agg_out.1", 50)
            })
            .define(LEADS, Drop)
        }),
        ("rename with dropTarget", Exact, |w| {
            w.define(LEADS, Drop).define("crm.notes", Rename)
        }),
        ("time series", Manual, |w| w.define("shop.system.buckets.metrics", Drop)),
        ("wrong validator", Manual, |w| w.define(USERS, Modify)),
        ("script among customers", Exact, |w| {
            repeat(w, 4, |w, n| {
                w.by(SCRIPT, 5).set(USERS, 50 * n..50 * n + 50, "tier");
                w.meanwhile(500, |w| w.by([n as u128 + 1], 0).set(USERS, [500 + n], "tier"))
                    .wait(2000)
            })
        }),
        ("shard key of 40 documents", Exact, |w| {
            repeat(w, 10, |w, n| {
                w.by(SCRIPT, 0)
                    .in_transaction()
                    .delete(LEADS, [4 * n])
                    .insert(LEADS, [4 * n]);
                w.by(SCRIPT, 20).set(LEADS, 4 * n + 1..4 * n + 4, "tier")
            })
        }),
        ("drop", Exact, |w| w.define(USERS, Drop)),
        ("dropped index", Exact, |w| w.define(ORDERS, DropIndex)),
        ("$unset", Exact, |w| w.update(USERS, ALL, |_, d| _ = d.remove("f5"))),
        ("fifteen documents", Exact, |w| w.set(USERS, 0..15, "tier")),
        ("a tenant in three collections", Exact, |w| {
            w.delete(USERS, 0..40)
                .wait(900)
                .delete(ORDERS, 0..200)
                .delete(LEADS, 0..25)
        }),
        ("a loop deletes from three collections", Exact, |w| {
            repeat(w.by(SCRIPT, 60), 100, |w, n| {
                w.delete(USERS, [n]).delete(ORDERS, [n]).delete(LEADS, [n])
            })
        }),
        ("a transaction", Exact, |w| {
            w.by(SCRIPT, 0)
                .in_transaction()
                .delete(ORDERS, 0..300)
                .set(USERS, [7], "tier")
        }),
        ("bulkWrite", Exact, |w| w.by(SCRIPT, 0).scramble(PRODUCTS, ALL, "price")),
        ("four workers", Exact, |w| w.by(70..74, 40).set(PRODUCTS, ALL, "price")),
        ("a hundred parallel writes", Exact, |w| {
            w.by(100..200, 1).set(PRODUCTS, ALL, "price")
        }),
        ("an endpoint of the application", Exact, |w| {
            w.by(1..5, 2).set(USERS, ALL, "tier")
        }),
        ("a loop without retryable writes", Exact, |w| {
            w.by([], 80).scramble(PRODUCTS, 0..400, "price")
        }),
        ("a script on a busy field", Exact, |w| {
            w.by(SCRIPT, 50).set(PRODUCTS, 0..500, "stock")
        }),
        ("a slow script on a busy field", Exact, |w| {
            w.by(SCRIPT, 500).set(USERS, 0..120, "logins")
        }),
        ("updateMany on a field that sessions write", Exact, |w| {
            w.set(PRODUCTS, ALL, "stock")
        }),
        ("updateMany on a field that has no sessions", Exact, |w| {
            w.set(USERS, ALL, "seen")
        }),
        ("$mul on a field that has no sessions", Blurred, |w| {
            w.scramble(USERS, ALL, "seen")
        }),
        ("a slow loop on a field that has no sessions", Manual, |w| {
            w.by([], 100).scramble(USERS, 0..300, "seen")
        }),
        ("a statement that stalls", Exact, |w| {
            w.set(USERS, 0..300, "tier")
                .wait(4000)
                .set(USERS, 300..304, "tier")
                .wait(3000)
                .set(USERS, 304..600, "tier")
        }),
        ("a customer corrects the field", Exact, |w| {
            w.set(USERS, ALL, "tier").meanwhile(3000, |w| w.set(USERS, [9], "tier"))
        }),
        ("an import, then the mistake", Exact, |w| {
            w.meanwhile(-2000, |w| w.add(LEADS, 200)).delete(LEADS, ALL)
        }),
        ("a migration with three statements", Exact, |w| {
            w.set(USERS, ALL, "tier")
                .wait(1500)
                .delete(LEADS, 0..99)
                .wait(1500)
                .define(ORDERS, DropIndex)
        }),
        ("an import into the wrong collection", Exact, |w| {
            w.by(SCRIPT, 1).add(PRODUCTS, 900)
        }),
        ("a replayed import of orders", Exact, |w| {
            w.by(SCRIPT, 1).add(ORDERS, 900)
        }),
        ("wrong dates of expiry", Exact, |w| {
            w.set("shop.tokens", 0..400, "until")
                .wait(50_000)
                .delete("shop.tokens", 0..400)
        }),
        ("a wrong TTL index", Manual, |w| {
            w.set_ttl(LEADS, CreateIndex).wait(40_000).delete(LEADS, 0..200)
        }),
        ("a new job strikes three times", Exact, |w| {
            repeat(w, 3, |w, n| w.delete(LEADS, 90 * n..90 * n + 90).wait(45_000))
        }),
        ("six fields on an overloaded server", Exact, |w| {
            w.by([], 40).update(USERS, 0..192, six_flags)
        }),
        ("a deletion whose end stalls", Exact, |w| {
            w.delete(LEADS, 0..190).wait(3500).delete(LEADS, 190..192)
        }),
        ("$inc at an uneven speed", Exact, |w| {
            uneven(w, 140, 1, |w, ids| w.update(PRODUCTS, ids, increment))
        }),
        ("a deletion at an uneven speed", Exact, |w| {
            uneven(w, 80, 1, |w, ids| w.delete(LEADS, ids))
        }),
        ("a deletion by an index, at an uneven speed", Exact, |w| {
            uneven(w, 80, 277, |w, ids| w.delete(LEADS, ids))
        }),
        ("a deletion by an index that nearly stalls", Exact, |w| {
            uneven(w, 250, 277, |w, ids| w.delete(LEADS, ids))
        }),
        ("an uneven $mul on a field that has no sessions", Blurred, |w| {
            uneven(w, 120, 1, |w, ids| w.scramble(USERS, ids, "seen"))
        }),
        ("the same by an index", Blurred, |w| {
            uneven(w, 120, 277, |w, ids| w.scramble(USERS, ids, "seen"))
        }),
        ("300 collections", Exact, |w| {
            repeat(w, 300, |w, n| w.define(&format!("tenant{n}.data"), Drop).wait(20))
        }),
    ]
};
