//! Format 1 of the control state: what Headwater 0.1.0 wrote, and all that it reads.
//!
//! Format 1 is bincode, which stores fields by position: without the types of 0.1.0 its bytes mean nothing. Those types
//! are frozen as [`Shape`]s in [`shapes`] and [`raft_shapes`]. [`read()`] gives every field and variant its name back,
//! so that today's types find what they know by that name, and [`write()`] goes the other way. Today's types may
//! therefore gain fields and variants; `codec` says how.
//!
//! If a value holds something for which 0.1.0 had no place, [`write()`] returns an error: a cluster with a daemon of
//! 0.1.0 is never sent anything that this daemon cannot read.
//!
//! Nothing in this folder changes any more, except to correct a difference from what 0.1.0 does.

pub(crate) mod raft_shapes;
pub(crate) mod read;
pub(crate) mod shapes;
pub(crate) mod write;

use std::fmt;

use headwater_model::limits;

pub(crate) use read::read;
pub(crate) use write::write;

/// What the bytes of a value consist of.
#[derive(Debug)]
pub enum Shape {
    /// Nothing.
    Unit,
    /// One byte, 0 or 1.
    Bool,
    /// One byte.
    U8,
    /// An integer of variable length.
    U16,
    /// Encoded as [`Shape::U16`].
    U32,
    /// Encoded as [`Shape::U16`].
    U64,
    /// A signed integer of variable length in zigzag encoding, so that small negative numbers are short too.
    I16,
    /// Encoded as [`Shape::I16`].
    I64,
    /// A length, then UTF-8.
    Str,
    /// As [`Shape::Str`]: `deployment/set`.
    ReplicaSetId,
    /// One byte, 0 or 1, then the value if there is one.
    Option(&'static Shape),
    /// A length, then the elements.
    List(&'static Shape),
    /// A length, then keys and values in turn.
    Map(&'static Shape, &'static Shape),
    /// The elements.
    Tuple(&'static [&'static Shape]),
    /// A fixed number of elements of one shape.
    Array(usize, &'static Shape),
    /// The fields, in this order.
    Struct(Named),
    /// The number of the variant, then what it holds.
    Enum(Named),
}

/// Fields in the order of their bytes, or variants in the order of their numbers, with their names.
pub type Named = &'static [(&'static str, &'static Shape)];

/// Why bytes or a value do not fit a shape.
#[derive(Debug)]
pub(crate) struct Misfit(String);

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Misfit {}

impl serde::ser::Error for Misfit {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Misfit(message.to_string())
    }
}

fn misfit(message: impl Into<String>) -> Misfit {
    Misfit(message.into())
}

/// Integers and texts are encoded by bincode itself.
fn config() -> impl bincode::config::Config {
    // The limit bounds how much memory a hostile length can make us allocate.
    bincode::config::standard().with_limit::<{ limits::CONTROL_STATE_MAX_BYTES }>()
}

#[cfg(test)]
mod tests;
