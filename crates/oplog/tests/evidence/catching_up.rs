//! Initial syncs of every captured oplog. At whatever moment each document was read, applying the whole oplog
//! afterwards must give the final state.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use headwater_oplog::Interpreter;

use crate::captures::check;
use crate::copy::{Copy, Grouping};
use crate::vectors::{self, Capture};

/// The state of the source before each entry, and at the end.
fn states(capture: &Capture) -> Vec<Copy> {
    let mut copy = Copy::of(capture.version, &capture.pre);
    let mut states = vec![copy.clone()];
    let mut interpreter = Interpreter::new(capture.version);
    let mut effects = Vec::new();
    for entry in &capture.oplog {
        interpreter.interpret(entry, &mut effects).unwrap();
        effects.drain(..).for_each(|effect| copy.apply(effect));
        states.push(copy.clone());
    }
    states
}

/// A pseudorandom moment between `from` and `last`, always the same for the same `of`.
fn moment(of: impl Hash, from: usize, last: usize) -> usize {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    from + hasher.finish() as usize % (last - from + 1)
}

/// The result of a scan that lists collections at one moment and reads each document at a later one. A capped
/// collection is read in the order that it has at a single moment.
fn scanned(states: &[Copy], seed: u64) -> Copy {
    let last = states.len() - 1;
    let listed = moment(seed, 0, last);
    let mut copy = states[listed].clone();
    for (uuid, collection) in &mut copy.collections {
        let at = |key: &headwater_oplog::DocumentKey| match collection.capped() {
            Some(_) => moment((seed, uuid.0), listed, last),
            None => moment((seed, uuid.0, key), listed, last),
        };
        let mut read = BTreeMap::new();
        for (now, state) in states.iter().enumerate().skip(listed) {
            let there = state
                .collections
                .get(uuid)
                .map(|there| there.settled(Grouping::OldestFirst));
            for (key, (doc, place)) in there.into_iter().flatten() {
                if at(&key) == now {
                    read.insert((place, key), doc);
                }
            }
        }
        let mut unread = collection.unread();
        read.into_iter().for_each(|((_, key), doc)| unread.put(key, doc));
        *collection = unread;
    }
    copy
}

#[test]
fn the_oplog_leads_from_whatever_a_scan_read_to_the_state_at_its_end() {
    let mut wrong = Vec::new();
    for file in vectors::FILES {
        for capture in vectors::captures(file) {
            let states = states(&capture);
            for seed in 0..20 {
                let mut copy = scanned(&states, seed);
                copy.begin_layer();
                let mut interpreter = Interpreter::new(capture.version);
                let mut effects = Vec::new();
                for entry in &capture.oplog {
                    interpreter.interpret(entry, &mut effects).unwrap();
                    effects.drain(..).for_each(|effect| copy.apply(effect));
                }
                let found = check(&capture, &copy, Grouping::OldestFirst);
                wrong.extend(found.into_iter().map(|what| format!("{what} (scan {seed})")));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
