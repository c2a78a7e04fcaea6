//! Today's types can hold everything that format 1 can, and whatever they can hold beyond that does not fit into it.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{Shape, read, write};
use crate::codec::Stored;
use crate::command::Command;
use crate::identity::Identity;
use crate::raft::image::ImageHeader;
use crate::raft::records::{EntryRecord, LogIdRecord, VoteRecord};
use crate::raft::wire::{Answer, AppendAnswer, AppendCall, ImageCall, SubmitAnswer, VoteAnswer, VoteCall};
use crate::state::State;

/// Bytes of any value of a shape. Lists and maps have one element at most: more would have to be in order.
fn any(shape: &Shape, rng: &mut SmallRng, out: &mut Vec<u8>) {
    match shape {
        Shape::Unit => {}
        Shape::Bool => out.push(rng.random_range(0..2)),
        Shape::U8 | Shape::U16 | Shape::U32 | Shape::U64 | Shape::I16 | Shape::I64 => {
            out.push(rng.random_range(0..251))
        }
        Shape::Str => out.extend(b"\x100707070707070707"),
        Shape::ReplicaSetId => out.extend(b"\x08shop/rs0"),
        Shape::Option(inner) | Shape::List(inner) => {
            let some = rng.random_range(0..2);
            out.push(some);
            (0..some).for_each(|_| any(inner, rng, out));
        }
        Shape::Map(key, value) => {
            let some = rng.random_range(0..2);
            out.push(some);
            (0..some).for_each(|_| [key, value].iter().for_each(|shape| any(shape, rng, out)));
        }
        Shape::Array(length, element) => (0..*length).for_each(|_| any(element, rng, out)),
        Shape::Tuple(elements) => elements.iter().for_each(|element| any(element, rng, out)),
        Shape::Struct(fields) => fields.iter().for_each(|(_, field)| any(field, rng, out)),
        Shape::Enum(variants) => {
            let number = rng.random_range(0..variants.len());
            out.push(number as u8);
            any(variants[number].1, rng, out);
        }
    }
}

/// Today's type has a place for every field and every variant of 0.1.0; otherwise something would be lost.
fn holds_everything<T: Stored>() {
    for seed in 0..2000 {
        let mut bytes = Vec::new();
        any(T::SHAPE, &mut SmallRng::seed_from_u64(seed), &mut bytes);
        let value: T = read(T::SHAPE, &bytes).unwrap_or_else(|error| panic!("{} {seed}: {error}", T::WHAT));
        assert_eq!(write(T::SHAPE, &value).unwrap(), bytes, "{} {seed}", T::WHAT);
        // Bincode encodes today's type to the same bytes as its frozen shape.
        let plain = bincode::serde::encode_to_vec(&value, super::config()).unwrap();
        assert_eq!(plain, bytes, "{} {seed}", T::WHAT);
    }
}

#[test]
fn todays_types_hold_everything_that_0_1_0_could_say() {
    holds_everything::<State>();
    holds_everything::<Command>();
    holds_everything::<Identity>();
    holds_everything::<ImageHeader>();
    holds_everything::<EntryRecord>();
    holds_everything::<Option<LogIdRecord>>();
    holds_everything::<VoteRecord>();
    holds_everything::<Answer<AppendAnswer>>();
    holds_everything::<AppendCall>();
    holds_everything::<ImageCall>();
    holds_everything::<Answer<SubmitAnswer>>();
    holds_everything::<Answer<VoteAnswer>>();
    holds_everything::<VoteCall>();
}

/// A type as it was in an old version, and as it is today.
static BEFORE: Shape = Shape::Struct(&[
    ("kept", &Shape::U32),
    ("gone", &Shape::Str),
    ("renamed", &Shape::Bool),
    (
        "kind",
        &Shape::Enum(&[("One", &Shape::Unit), ("Two", &Shape::Struct(&[("size", &Shape::U8)]))]),
    ),
]);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Now {
    kept: Option<u64>,
    #[serde(rename = "renamed")]
    better: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    added: Vec<u32>,
    kind: Kind,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Kind {
    Zero,
    One,
    Two {
        size: u8,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        colour: Option<String>,
    },
}

fn now(kind: Kind) -> Now {
    Now {
        kept: Some(300),
        better: true,
        added: vec![],
        kind,
    }
}

#[test]
fn a_type_that_gained_lost_renamed_and_reordered_reads_what_was_written_before() {
    let two = Kind::Two { size: 9, colour: None };
    let bytes = b"\xfb\x2c\x01\x03old\x01\x01\x09";
    assert_eq!(read::<Now>(&BEFORE, bytes).unwrap(), now(two));
    assert_eq!(
        read::<Now>(&BEFORE, b"\xfb\x2c\x01\x00\x01\x00").unwrap(),
        now(Kind::One)
    );
    assert!(
        read::<Now>(&BEFORE, b"\xfb\x2c\x01\x00\x01\x02").is_err(),
        "no such variant"
    );
}

#[test]
fn what_says_nothing_new_is_written_as_before_and_anything_new_does_not_fit() {
    let two = |colour| Kind::Two { size: 9, colour };
    assert_eq!(
        write(&BEFORE, &now(two(None))).unwrap(),
        b"\xfb\x2c\x01\x00\x01\x01\x09"
    );
    let unfit = [
        (now(Kind::Zero), "there was no variant Zero"),
        (now(two(Some("red".to_owned()))), "there was no field colour here"),
        (
            Now {
                added: vec![1],
                ..now(Kind::One)
            },
            "there was no field added here",
        ),
        (
            Now {
                kept: Some(1 << 40),
                ..now(Kind::One)
            },
            "too large",
        ),
        (
            Now {
                kept: None,
                ..now(Kind::One)
            },
            "nothing where there was",
        ),
    ];
    for (value, reason) in unfit {
        let error = write(&BEFORE, &value).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
