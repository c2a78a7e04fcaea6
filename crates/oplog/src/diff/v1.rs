//! `$v: 1` modifiers, the update format of servers up to 4.4 (`docs/internals/oplog.md`, "Updates"): `$set` and `$unset` with
//! dotted paths.
//!
//! All paths are merged into one tree, and the children of each node are visited in the order of their names. New
//! fields are added in that order. Server versions differ only in how they sort the names.
//!
//! ```text
//! modifiers      {$set: {"b.y": 1, "a": 2, "b.x": 3}}
//! tree           a, b(x, y)
//! applied to {}  {a: 2, b: {x: 3, y: 1}}
//! ```

use std::borrow::Cow;
use std::cmp::Ordering;

use headwater_model::limits;

use super::DiffError;
use crate::key::DocumentKey;
use crate::raw::{self, BsonError, Element, Writer, kind};

/// The order in which the server that wrote the update visits names on the same level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameOrder {
    /// By bytes, as servers up to 4.4 do.
    Bytewise,
    /// Array indexes by number, all else by bytes, as servers from 5.0 on do.
    Numeric,
}

impl NameOrder {
    fn compare(self, a: &[u8], b: &[u8]) -> Ordering {
        match self {
            NameOrder::Numeric if is_index(a) && is_index(b) => a.len().cmp(&b.len()).then_with(|| a.cmp(b)),
            _ => a.cmp(b),
        }
    }
}

/// Applies modifiers to a document and returns the new one.
pub fn apply(document: &[u8], modifiers: &[u8], order: NameOrder) -> Result<Vec<u8>, DiffError> {
    let mut out = Vec::with_capacity(document.len() + modifiers.len());
    Branch::read(modifiers, order)?.apply_to_document(&mut out, document, 0)?;
    Ok(out)
}

/// Whether the modifiers can be replayed. If so, [`apply`] can fail only because of size or a damaged document.
pub fn check(modifiers: &[u8], order: NameOrder) -> Result<(), DiffError> {
    Branch::read(modifiers, order).map(|_| ())
}

/// The order in which a server wrote these modifiers, if it can be seen: a server logs fields in the order in which it set them.
pub fn detect_name_order(modifiers: &[u8]) -> Result<Option<NameOrder>, BsonError> {
    let set = raw::find(modifiers, "$set")?.and_then(|set| set.document());
    let mut previous: Option<&[u8]> = None;
    for path in set.into_iter().flat_map(raw::elements) {
        let path = path?.name;
        let dot = |b: &u8| *b == b'.';
        // The first parts in which two consecutive paths differ reveal the order, if the two orders disagree about them.
        let differing = previous.and_then(|previous| previous.split(dot).zip(path.split(dot)).find(|(a, b)| a != b));
        if let Some((first, second)) = differing {
            let bytewise = NameOrder::Bytewise.compare(first, second);
            if bytewise != NameOrder::Numeric.compare(first, second) {
                return Ok(Some(match bytewise {
                    Ordering::Less => NameOrder::Bytewise,
                    _ => NameOrder::Numeric,
                }));
            }
        }
        previous = Some(path);
    }
    Ok(None)
}

fn is_index(name: &[u8]) -> bool {
    matches!(name, [b'0'] | [b'1'..=b'9', ..]) && name.iter().all(u8::is_ascii_digit)
}

/// The array index that a name stands for; `None` if it is not one. Saturates, since a huge index is rejected later.
fn array_index(name: &[u8]) -> Option<usize> {
    let digits = |sum: usize, digit: &u8| sum.saturating_mul(10).saturating_add(usize::from(digit - b'0'));
    is_index(name).then(|| name.iter().fold(0, digits))
}

#[derive(Clone, Copy)]
enum Kind {
    Set,
    Unset,
}

enum Node<'a> {
    Set(Element<'a>),
    Unset,
    Branch(Branch<'a>),
}

/// Child nodes by name, in the order in which they are visited.
struct Branch<'a> {
    order: NameOrder,
    children: Vec<(&'a [u8], Node<'a>)>,
}

impl<'a> Branch<'a> {
    fn read(modifiers: &'a [u8], order: NameOrder) -> Result<Self, DiffError> {
        let mut root = Branch {
            order,
            children: Vec::new(),
        };
        for operator in raw::elements(modifiers) {
            let operator = operator?;
            let kind = match operator.name {
                b"$v" => continue,
                b"$set" => Kind::Set,
                b"$unset" => Kind::Unset,
                _ => return Err(DiffError::NotReplayable),
            };
            let paths = operator
                .document()
                .ok_or(DiffError::Grammar("a modifier is not an object"))?;
            for path in raw::elements(paths) {
                root.add(path?, kind)?;
            }
        }
        Ok(root)
    }

    /// Adds the leaf for a dotted path, and the branches that lead to it.
    fn add(&mut self, path: Element<'a>, kind: Kind) -> Result<(), DiffError> {
        let mut parts = path.name.split(|&b| b == b'.').peekable();
        let mut branch = self;
        let mut depth = 0;
        while let Some(part) = parts.next() {
            let order = branch.order;
            let found = branch.position(part);
            let node = match (found, parts.peek().is_some()) {
                (Ok(at), true) => &mut branch.children[at].1,
                (Ok(_), false) => return Err(DiffError::Grammar("two paths conflict")),
                (Err(at), has_more_parts) => {
                    let node = match kind {
                        _ if has_more_parts => Node::Branch(Branch {
                            order,
                            children: Vec::new(),
                        }),
                        Kind::Set => Node::Set(path),
                        Kind::Unset => Node::Unset,
                    };
                    branch.children.insert(at, (part, node));
                    &mut branch.children[at].1
                }
            };

            branch = match node {
                Node::Branch(inner) => inner,
                _ if parts.peek().is_none() => return Ok(()),
                _ => return Err(DiffError::Grammar("two paths conflict")),
            };
            depth += 1;
            if depth >= limits::BSON_MAX_DEPTH {
                return Err(BsonError::TooDeep.into());
            }
        }
        Ok(())
    }

    /// The position of the child with this name, or the position to insert it.
    fn position(&self, name: &[u8]) -> Result<usize, usize> {
        // The numeric order is not transitive (2 < 10 < 1a < 2), so a binary search could miss a name that exists.
        if self.order == NameOrder::Numeric
            && let Some(at) = self.children.iter().position(|(other, _)| *other == name)
        {
            return Ok(at);
        }
        self.children
            .binary_search_by(|(other, _)| self.order.compare(other, name))
    }

    /// Writes the changed document: first its existing fields in their order, then the new ones.
    fn apply_to_document(&self, out: &mut Vec<u8>, document: &[u8], depth: usize) -> Result<(), DiffError> {
        let writer = Writer::begin(out);
        let mut found = vec![false; self.children.len()];
        for field in raw::elements(document) {
            let field = field?;
            match self.position(field.name) {
                // If a name occurs twice, the modifier applies to the first field.
                Ok(at) if !found[at] => {
                    found[at] = true;
                    self.children[at].1.apply_to_field(out, field, depth)?;
                }
                _ => raw::element(out, field),
            }
        }

        for ((name, node), _) in self.children.iter().zip(&found).filter(|(_, found)| !**found) {
            node.create(out, name)?;
        }
        Ok(writer.end(out)?)
    }

    fn apply_to_array(&self, out: &mut Vec<u8>, array: &[u8], depth: usize) -> Result<(), DiffError> {
        let mut items = raw::elements(array)
            .map(|item| {
                item.map(|item| Item {
                    kind: item.kind,
                    name: item.name.into(),
                    value: item.value.into(),
                })
            })
            .collect::<Result<Vec<_>, _>>()?;

        // In order, because one modifier may pad the array with elements that a later one changes.
        for (name, node) in &self.children {
            let Some(at) = array_index(name) else { continue };
            match items.get_mut(at) {
                Some(item) => node.apply_to_item(item, depth)?,
                None => {
                    let mut created = Vec::new();
                    if node.create(&mut created, name)? {
                        pad(&mut items, at)?;
                        // `created` is a whole element: the type byte, the name with its zero, and the value.
                        items.push(Item {
                            kind: created[0],
                            name: (*name).into(),
                            value: created.split_off(name.len() + 2).into(),
                        });
                    }
                }
            }
        }

        let writer = Writer::begin(out);
        for item in &items {
            raw::element(
                out,
                Element {
                    kind: item.kind,
                    name: &item.name,
                    value: &item.value,
                },
            );
        }
        Ok(writer.end(out)?)
    }
}

/// The most null elements that the server inserts before a new one.
const PADDING_MAX: usize = 1_500_000;

/// Fills the array with nulls, up to the length `to`.
fn pad(items: &mut Vec<Item<'_>>, to: usize) -> Result<(), DiffError> {
    if to - items.len() > PADDING_MAX {
        return Err(DiffError::Grammar("an array index too far beyond the end"));
    }
    for at in items.len()..to {
        let name = raw::decimal(at, &mut [0; 20]).to_vec();
        items.push(Item {
            kind: kind::NULL,
            name: name.into(),
            value: Cow::Borrowed(&[]),
        });
    }
    Ok(())
}

/// An element of an array while it is changed.
struct Item<'a> {
    kind: u8,
    name: Cow<'a, [u8]>,
    value: Cow<'a, [u8]>,
}

impl Node<'_> {
    fn apply_to_field(&self, out: &mut Vec<u8>, old: Element<'_>, depth: usize) -> Result<(), DiffError> {
        let is_id = depth == 0 && old.name == b"_id";
        match self {
            Node::Set(new) => {
                if is_id && DocumentKey::of_id(new.kind, new.value)? != DocumentKey::of_id(old.kind, old.value)? {
                    return Err(DiffError::Id);
                }
                raw::element(out, Element { name: old.name, ..*new });
            }
            Node::Unset if is_id => raw::element(out, old),
            Node::Unset => {}
            Node::Branch(branch) => match old.kind {
                kind::DOCUMENT => {
                    raw::name(out, old.kind, old.name);
                    branch.apply_to_document(out, old.value, depth + 1)?;
                }
                kind::ARRAY => {
                    raw::name(out, old.kind, old.name);
                    branch.apply_to_array(out, old.value, depth + 1)?;
                }
                // A path through a scalar has no effect; the other paths still apply.
                _ => raw::element(out, old),
            },
        }
        Ok(())
    }

    fn apply_to_item(&self, item: &mut Item<'_>, depth: usize) -> Result<(), DiffError> {
        match self {
            Node::Set(new) => {
                item.kind = new.kind;
                item.value = new.value.to_vec().into();
            }
            Node::Unset => {
                item.kind = kind::NULL;
                item.value = Cow::Borrowed(&[]);
            }
            Node::Branch(branch) => {
                let mut out = Vec::new();
                match item.kind {
                    kind::DOCUMENT => branch.apply_to_document(&mut out, &item.value, depth + 1)?,
                    kind::ARRAY => branch.apply_to_array(&mut out, &item.value, depth + 1)?,
                    _ => return Ok(()),
                }
                item.value = out.into();
            }
        }
        Ok(())
    }

    /// Writes the field for a path that does not exist, with objects on the way, never arrays. If the tree only unsets
    /// fields, it writes nothing and returns `false`.
    fn create(&self, out: &mut Vec<u8>, name: &[u8]) -> Result<bool, DiffError> {
        match self {
            Node::Set(new) => {
                raw::element(out, Element { name, ..*new });
                Ok(true)
            }
            Node::Unset => Ok(false),
            Node::Branch(branch) => {
                let start = out.len();
                raw::name(out, kind::DOCUMENT, name);
                let writer = Writer::begin(out);
                let mut has_fields = false;
                for (name, node) in &branch.children {
                    has_fields |= node.create(out, name)?;
                }
                writer.end(out)?;
                if !has_fields {
                    out.truncate(start);
                }
                Ok(has_fields)
            }
        }
    }
}
