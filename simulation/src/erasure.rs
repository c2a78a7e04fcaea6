//! The drill of erasure. A quiet source deletes and overwrites a few scattered documents of a large collection, too few for a
//! rewrite to pay. By the time that the manual states, no decoded block or oplog entry of the store or the copy may have them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bson::{Bson, doc};
use bytes::Bytes;
use headwater_model::retention::RetentionChange;
use headwater_protocol::admin::{At, Timeline};
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::retention::ScheduleChange;
use headwater_store::layout;
use headwater_store::objects::Objects;
use headwater_store::pack::format;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::sleep;

use crate::calendar::{self, Aim, DAY_S, HALF, ask};
use crate::mongo::operations::{Place, write};
use crate::mongo::set::{self, Mongo};
use crate::names::deployment;
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store::Store;
use crate::store_drill::{self, failed};
use crate::user::UserRequest;
use crate::world::World;
use crate::{copy, time, trace, user_actions};

/// With a kilobyte each, these are several times the size below which every rewrite counts as cheap.
const PEOPLE: u32 = 3000;
/// One in so many is deleted at a time, and another one overwritten. That touches nearly every leaf.
const ONE_IN: u32 = 100;
/// What the manual adds to the periods: the snapshot interval, and a week.
const MARGIN_DAYS: u32 = 1 + 7;
/// Each secret is this, and six digits.
const MARK: &str = "secret-";

/// Like the drill of a year, but with one daemon, and no writes other than its own.
pub fn adapt(draw: &mut Draw) {
    calendar::adapt(draw, Aim::Costs);
    draw.daemons = 1;
    draw.workload.rate = 0;
    // A copy that keeps nothing lets a short run see its limit. Odd seeds have one.
    draw.workload.busy = (draw.seed % 2) as u32;
}

fn secret(number: u32) -> String {
    format!("{MARK}{number:06}")
}

/// A person has two secrets: their id, and their phone number.
fn phone_of(person: u32) -> u32 {
    PEOPLE + person
}

fn add_people(mongo: &mut Mongo, rng: &mut SmallRng) -> Place {
    let uuid = mongo.new_uuid();
    // The workload leaves this database alone.
    let people = Place::create(mongo, "bank", "people", uuid, &["_id"]);
    for person in 0..PEOPLE {
        let mut noise = [0; 500];
        rng.fill_bytes(&mut noise);
        let document = doc! { "_id": secret(person), "phone": secret(phone_of(person)), "notes": hex::encode(noise) };
        let insert = people.insert(mongo, document);
        write(mongo, insert);
    }
    people
}

/// Deletes and overwrites the documents of one round, and returns the secrets that are gone from the source.
fn erase(mongo: &mut Mongo, people: &Place, round: u32) -> Result<BTreeSet<u32>, Violation> {
    let mut erased = BTreeSet::new();
    for person in (2 * round..PEOPLE - 1).step_by(ONE_IN as usize) {
        let find = |person| people.find(mongo, &Bson::String(secret(person)));
        let found = find(person).zip(find(person + 1));
        let ((deleted, document), (changed, other)) = found.ok_or_else(|| failed("the source has lost a person"))?;

        write(mongo, people.delete(deleted, &document));
        write(mongo, people.set(changed, other, "phone", Bson::Null));
        erased.extend([person, phone_of(person), phone_of(person + 1)]);
    }
    Ok(erased)
}

/// The blocks of a pack, or the payloads of the frames that an object begins with. Any other object is taken as it is.
fn decoded(objects: &dyn Objects, key: &str, bytes: &Bytes) -> Result<Vec<Bytes>, Violation> {
    if layout::packs::is_pack(key) {
        let naming = objects.naming();
        let entries = format::verify(&naming, bytes).map_err(failed)?;
        let unpack = |entry: &format::Entry| {
            let stored = bytes.slice(entry.offset as usize..(entry.offset + entry.stored) as usize);
            format::unpack_block(&naming, entry.id, &stored).map_err(failed)
        };
        return entries.iter().map(unpack).collect();
    }

    let kinds = [
        FrameKind::OplogSlice,
        FrameKind::SyncSlice,
        FrameKind::Documents,
        FrameKind::Image,
    ];
    let mut parts = Vec::new();
    let mut rest = bytes.clone();
    while rest.starts_with(b"HWF1") {
        let kind = kinds.into_iter().find(|kind| kind.begins(&rest));
        let kind = kind.ok_or_else(|| failed(format!("{key} has a frame that the search cannot read")))?;
        let (frame, after) = Frame::open_first(kind, rest).map_err(failed)?;
        parts.push(frame.payload().map_err(failed)?);
        rest = after;
    }
    parts.push(rest);
    Ok(parts)
}

/// The secrets that somebody can decode from the objects of a store whose keys contain a text.
fn secrets_in(store: &Store, part_of_key: &str) -> Result<BTreeSet<u32>, Violation> {
    let objects = store.bare();
    let mut found = BTreeSet::new();
    for (key, bytes) in objects
        .contents()
        .into_iter()
        .filter(|(key, _)| key.contains(part_of_key))
    {
        for part in decoded(&objects, &key, &bytes)? {
            let text = String::from_utf8_lossy(&part);
            let after_marks = text.split(MARK).skip(1);
            found.extend(after_marks.filter_map(|after| after.get(..6)?.parse::<u32>().ok()));
        }
    }
    Ok(found)
}

/// Fails if a store has one of the secrets, or lacks the last person, who is never erased.
fn require_gone(name: &str, store: &Store, erased: &BTreeSet<u32>, days: u32) -> Result<(), Violation> {
    let found = secrets_in(store, "")?;
    if !found.contains(&(PEOPLE - 1)) {
        return Err(failed(format!("the search does not find a living document in {name}")));
    }

    trace::mark(&format!("erasure: {name} was searched"));
    match found.intersection(erased).count() {
        0 => Ok(()),
        count => Err(failed(format!(
            "{name} has {count} of {} erased values after {days} days",
            erased.len()
        ))),
    }
}

/// Runs the drill for so many days. The retention is an eighth of those, from 3 to 30 days, and some documents go once in each.
pub async fn drill(world: &Rc<World>, days: u32) -> Result<(), Violation> {
    let source = &world.parts.oracle.sets()[0];
    let store = world.parts.oracle.store();
    let copied = world.parts.copy.as_ref().ok_or_else(|| failed("there is no copy"))?;
    let name = deployment().ok_or_else(|| failed("there is no deployment"))?;

    store_drill::protect(world).await?;
    copied.heal();
    let people = add_people(&mut set::lock(source), &mut world.parts.rng("erasure"));
    let retention_days = (days / 8).clamp(3, 30);
    let retention = RetentionChange {
        snapshot_retention_days: Some(2),
        daily_snapshot_retention_days: Some(retention_days),
        weekly_snapshot_retention_weeks: Some(0),
        monthly_snapshot_retention_months: Some(0),
        ..RetentionChange::default()
    };
    let change = ScheduleChange {
        retention,
        ..ScheduleChange::default()
    };
    ask::<serde_json::Value>(world, UserRequest::Schedule(name.clone(), change)).await?;
    sleep(2 * HALF).await;

    let copy_days = copy::retention_days(&world.parts.draw).max(1);
    let limits = [
        ("the store", store, 3 * retention_days + MARGIN_DAYS),
        ("the copy", copied, retention_days + 2 * copy_days + MARGIN_DAYS),
    ];
    let mut rounds = Vec::new();
    let mut written = 0;
    let mut verdict = Ok(());
    for day in 0..days {
        time::skip(Duration::from_secs(DAY_S.into()) - 2 * HALF);
        sleep(HALF).await;
        // The first day has stored the collection.
        if day % retention_days == 1 {
            let round = day / retention_days;
            rounds.push((day, erase(&mut set::lock(source), &people, round)?));
        }
        sleep(HALF).await;

        if day == 2 && !secrets_in(store, "/oplog/")?.contains(&0) {
            return Err(failed("the search does not find yesterday's deletion in the oplog"));
        }

        if day == 0 {
            let packs = store
                .bare()
                .contents()
                .into_iter()
                .filter(|(key, _)| layout::packs::is_pack(key));
            println!(
                "the source takes {} bytes in packs",
                packs.map(|(_, bytes)| bytes.len()).sum::<usize>()
            );
        }

        let costs = store.take_costs();
        written += if day > 0 { costs.written } else { 0 };
        for (name, store, limit) in limits {
            if let Some((_, erased)) = rounds.iter().find(|(erased_on, _)| erased_on + limit == day) {
                // The days go on, so that a run with the mutant prints its costs too.
                verdict = verdict.and(require_gone(name, store, erased, limit));
            }
        }
        world.parts.oracle.violation().map_or(Ok(()), Err)?;
    }
    println!("{written} bytes were written to the store in {days} days, with a retention of {retention_days}");

    let timeline: Timeline = ask(world, UserRequest::Timeline(name)).await?;
    let range = timeline
        .ranges
        .first()
        .ok_or_else(|| failed("nothing can be restored"))?;
    let restored = user_actions::restore(world, 0, &range.replica_set, At::Position(range.range.to), true).await;
    restored.ok_or_else(|| failed("the rewritten backup was not restored"))?;
    verdict
}
