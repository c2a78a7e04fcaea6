//! Writes the table of one index from its sorted stretches, and checks uniqueness, which no server does at its start.

use crate::error::Result;
use crate::index::{Spec, Stretch, record_id};
use crate::pool::Jobs;
use crate::table::{Blocks, Finished, Layout, Table};
use crate::writer::DirectoryContext;

/// The part of its keys that an index must not repeat.
#[derive(Clone, Copy)]
enum Unique {
    Nothing,
    /// The index of `_id` has the record id in the value.
    WholeKey,
    BeforeRecordId {
        is_clustered: bool,
    },
}

impl Unique {
    fn part_of(self, key: &[u8]) -> Option<&[u8]> {
        match self {
            Unique::Nothing => None,
            Unique::WholeKey => Some(key),
            Unique::BeforeRecordId { is_clustered } => Some(record_id::strip(key, is_clustered)),
        }
    }
}

/// Finds equal neighbours among the unique parts of ascending keys. No such part is empty.
#[derive(Default)]
struct Repeats {
    first: Vec<u8>,
    last: Vec<u8>,
    has_any: bool,
}

impl Repeats {
    fn see(&mut self, part: &[u8]) {
        if self.first.is_empty() {
            self.first = part.to_vec();
        }
        self.has_any |= part == self.last;
        part.clone_into(&mut self.last);
    }

    fn append(&mut self, later: Repeats) {
        if !later.first.is_empty() {
            self.see(&later.first);
            self.has_any |= later.has_any;
            self.last = later.last;
        }
    }
}

/// The table of an index that is being written.
pub(crate) struct IndexTable<'a> {
    table: Table,
    layout: Layout,
    unique: Unique,
    encoding: Jobs<'a, (Blocks, Repeats)>,
    repeats: Repeats,
}

impl<'a> IndexTable<'a> {
    /// `collection` is the layout of the table that it refers to.
    pub fn create(context: &DirectoryContext<'a>, ident: &str, spec: Spec<'_>, collection: Layout) -> Result<Self> {
        let is_clustered = matches!(collection, Layout::Clustered(_));
        let unique = if spec.is_on_id() {
            Unique::WholeKey
        } else if spec.is_unique() {
            Unique::BeforeRecordId { is_clustered }
        } else {
            Unique::Nothing
        };

        Ok(IndexTable {
            table: Table::create(context.claim, ident, spec.layout())?,
            layout: spec.layout(),
            unique,
            encoding: Jobs::new(context.pool),
            repeats: Repeats::default(),
        })
    }

    /// Takes the next stretch.
    pub fn add(&mut self, stretch: Stretch) -> Result<()> {
        let IndexTable { layout, unique, .. } = *self;
        match self.encoding.start(move || encode(stretch, layout, unique))? {
            Some(earlier) => self.append(earlier),
            None => Ok(()),
        }
    }

    fn append(&mut self, (leaves, repeats): (Blocks, Repeats)) -> Result<()> {
        self.repeats.append(repeats);
        Ok(self.table.append(leaves)?.write()?)
    }

    /// The table; `None` if two documents have the same unique key.
    pub fn finish(mut self) -> Result<Option<Finished>> {
        while let Some(encoded) = self.encoding.take_oldest()? {
            self.append(encoded)?;
        }
        if self.repeats.has_any {
            return Ok(None);
        }
        Ok(Some(self.table.finish()?))
    }
}

fn encode(stretch: Stretch, layout: Layout, unique: Unique) -> Result<(Blocks, Repeats)> {
    let mut leaves = layout.leaves();
    let mut repeats = Repeats::default();
    stretch.for_each(|key, value| {
        if let Some(part) = unique.part_of(key) {
            repeats.see(part);
        }
        Ok(leaves.push(key, value)?)
    })?;

    leaves.seal()?;
    Ok((leaves.done, repeats))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeat_is_found_within_a_stretch_and_between_two() {
        let has_repeat = |stretches: &[&[u8]]| {
            let mut all = Repeats::default();
            for stretch in stretches {
                let mut own = Repeats::default();
                stretch.chunks(1).for_each(|part| own.see(part));
                all.append(own);
            }
            all.has_any
        };

        assert!(!has_repeat(&[b"", b"ab", b"c", b"", b"de"]));
        assert!(has_repeat(&[b"a", b"bcc", b"d"]));
        assert!(has_repeat(&[b"a", b"bc", b"", b"cd"]));
    }
}
