//! Defines which writes the oplog can tell apart: all, with two exceptions. Neither asks the product.
//!
//! Writes are of one *kind* if they share collection, operation, the paths of an update, and the use of sessions and transactions.
//!
//! * A good write is a **twin** if the accident wrote its kind in the same session, and from that second or an earlier one to that
//!   second or a later one. If all those writes gave a path one value, the twin did so too.
//! * A write of the accident is **drowned** if good traffic wrote as many of its kind, in as short a time, on three separate
//!   occasions.
//!
//! A transaction can be told apart if any of its writes can. So can every command, such as a drop.

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::past::Operation;

use crate::model::Write;
use crate::recording::Label;

const OCCASIONS: usize = 3;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Kind<'a> {
    namespace: &'a str,
    operation: Operation,
    paths: Vec<&'a String>,
    has_session: bool,
    is_transaction: bool,
}

impl<'a> Kind<'a> {
    fn of(write: &'a Write) -> Kind<'a> {
        Kind {
            namespace: &write.place.0,
            operation: write.operation,
            paths: if write.operation == Operation::Update {
                write.changed.keys().collect()
            } else {
                Vec::new()
            },
            has_session: write.session.is_some(),
            is_transaction: write.transaction.is_some(),
        }
    }
}

/// The numbers of the writes that the oplog cannot tell apart.
pub fn indistinct(writes: &[Write]) -> BTreeSet<usize> {
    let mut kinds = BTreeMap::<Kind<'_>, Vec<usize>>::new();
    for (number, write) in writes.iter().enumerate().filter(|(_, write)| !write.is_of_command) {
        kinds.entry(Kind::of(write)).or_default().push(number);
    }

    let mut found = BTreeSet::new();
    for numbers in kinds.values() {
        let labelled = |label: Label| {
            numbers
                .iter()
                .copied()
                .filter(move |number| writes[*number].label == label)
        };
        let [bad, good] =
            [Label::Accident, Label::Good].map(|label| Vec::from_iter(labelled(label).map(|number| &writes[number])));
        if bad.is_empty() {
            continue;
        }

        found.extend(labelled(Label::Good).filter(|number| is_twin(&writes[*number], &bad)));
        if are_drowned(&bad, &good) {
            found.extend(labelled(Label::Accident));
        }
    }

    let transaction = |number: usize| writes[number].session.as_ref().zip(writes[number].transaction);
    let distinct: BTreeSet<_> = (0..writes.len())
        .filter(|number| !found.contains(number))
        .filter_map(transaction)
        .collect();
    found.retain(|number| transaction(*number).is_none_or(|id| !distinct.contains(&id)));
    found
}

fn is_twin(write: &Write, bad: &[&Write]) -> bool {
    let seconds = bad[0].at.seconds()..=bad[bad.len() - 1].at.seconds();
    let mut common = bad[0]
        .changed
        .iter()
        .filter(|(path, value)| bad.iter().all(|other| other.changed.get(*path) == Some(value)));

    seconds.contains(&write.at.seconds())
        && bad.iter().any(|other| other.session == write.session)
        && common.all(|(path, value)| write.changed.get(path) == Some(value))
}

fn are_drowned(bad: &[&Write], good: &[&Write]) -> bool {
    let duration = |writes: &[&Write]| writes[writes.len() - 1].at.seconds() - writes[0].at.seconds();
    let mut occasions = 0;
    let mut counted_until = 0;
    for run in good.windows(bad.len()) {
        if run[0].at.seconds() > counted_until && duration(run) <= duration(bad) {
            occasions += 1;
            counted_until = run[run.len() - 1].at.seconds();
        }
    }
    occasions >= OCCASIONS
}
