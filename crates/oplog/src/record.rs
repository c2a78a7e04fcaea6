//! What one layer holds for one document, and how the records of two layers are combined.
//!
//! [`Record::compose`] is associative, so layers can be merged in any grouping. That is why updates can be written
//! without reading the older layers.
//!
//! A *place* is the position of a document in a capped collection; see [`CappedOrder`].
//!
//! | older ∘ newer | `Document` | `Deleted` | `Changes` |
//! |---|---|---|---|
//! | `Document` | the newer, at the older's place | `Deleted` | the changed document |
//! | `Deleted` | the newer, at a fresh place | `Deleted` | a new document from the first upsert on, else `Deleted` |
//! | `Changes` | the newer | `Deleted` | both, in order |

mod layout;

use bytes::Bytes;

use crate::diff::{DiffError, NameOrder, v1, v2};
use crate::raw::{self, BsonError, Writer};

pub use layout::{DOCUMENT as PLAIN_DOCUMENT, RecordError};

/// What one layer holds for one document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The whole document.
    Document {
        /// Its BSON.
        doc: Bytes,
        /// Its position in a capped collection.
        place: CappedOrder,
    },
    /// The document does not exist.
    Deleted,
    /// Pending updates, oldest first. The document that they change is in an older layer.
    Changes(Vec<Change>),
}

/// A document's position in a capped collection, where the order is part of the data. Either all records of a
/// collection have places, or none has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CappedOrder {
    /// The collection is not capped.
    None,
    /// If an older layer has the document, it keeps its place there; otherwise it takes this one.
    Keep(u64),
    /// The document takes this place, because the older one was deleted in between.
    Fresh(u64),
}

impl CappedOrder {
    /// The number; 0 if there is none.
    pub fn number(self) -> u64 {
        match self {
            CappedOrder::None => 0,
            CappedOrder::Keep(place) | CappedOrder::Fresh(place) => place,
        }
    }

    /// The same place, to be taken whatever older layers have.
    pub fn fresh(self) -> CappedOrder {
        match self {
            CappedOrder::Keep(place) => CappedOrder::Fresh(place),
            other => other,
        }
    }
}

/// One pending update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The update.
    pub body: ChangeBody,
    /// The document to start from if there is none, `{_id: …}`. `None`: a missing document stays missing.
    pub upsert: Option<Bytes>,
    /// The place of a document that `upsert` creates in a capped collection ([`CappedOrder::Keep`]).
    pub place: CappedOrder,
}

/// The kinds of updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeBody {
    /// A delta of a server from 5.0 on: the `diff` document.
    V2(Bytes),
    /// `$set` and `$unset` of a server up to 4.4, or of a user's applyOps.
    V1 {
        /// The document with the modifiers; a `$v` in it is ignored.
        modifiers: Bytes,
        /// The order in which the server visits names.
        order: NameOrder,
    },
    /// A whole document without `_id`: the old `_id` is kept and comes first.
    ReplaceExceptId(Bytes),
}

/// The result of a record if no older layer has the document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResolvedRecord {
    /// The document, and its place (0 if the collection is not capped).
    Document {
        /// Its BSON.
        doc: Bytes,
        /// Its place.
        place: u64,
    },
    /// The document does not exist.
    Absent,
    /// Updates of a document that was never read. It must be fetched from the source.
    Missing(Vec<Change>),
}

impl Change {
    /// The document after the update.
    pub fn apply(&self, document: &[u8]) -> Result<Bytes, DiffError> {
        let after = match &self.body {
            ChangeBody::V2(diff) => v2::apply(document, diff)?,
            ChangeBody::V1 { modifiers, order } => v1::apply(document, modifiers, *order)?,
            ChangeBody::ReplaceExceptId(body) => replace_except_id(document, body)?,
        };
        Ok(after.into())
    }
}

fn replace_except_id(document: &[u8], body: &[u8]) -> Result<Vec<u8>, BsonError> {
    let id = raw::id_of(document)?;
    let mut out = Vec::with_capacity(body.len() + id.value.len() + 5);
    let writer = Writer::begin(&mut out);
    raw::element(&mut out, id);
    for field in raw::elements(body) {
        raw::element(&mut out, field?);
    }
    writer.end(&mut out)?;
    Ok(out)
}

impl Record {
    /// Combines two records of the same document. Fails only if an update cannot be applied to the document.
    pub fn compose(older: Record, newer: Record) -> Result<Record, DiffError> {
        Ok(match (older, newer) {
            (_, Record::Deleted) => Record::Deleted,
            (Record::Document { doc, place }, Record::Changes(changes)) => Record::Document {
                doc: apply_all(doc, &changes)?,
                place,
            },
            (Record::Deleted, Record::Changes(changes)) => match apply_from_first_upsert(&changes)? {
                Some((doc, place)) => Record::Document {
                    doc,
                    place: place.fresh(),
                },
                None => Record::Deleted,
            },
            (Record::Changes(mut older), Record::Changes(newer)) => {
                older.extend(newer);
                Record::Changes(older)
            }
            (older, Record::Document { doc, place }) => Record::Document {
                doc,
                place: older.place_for(place),
            },
        })
    }

    /// The place of a whole document from a newer layer.
    fn place_for(&self, newer: CappedOrder) -> CappedOrder {
        match (self, newer) {
            (_, CappedOrder::Fresh(_)) => newer,
            (Record::Document { place, .. }, _) => *place,
            (Record::Deleted, _) => newer.fresh(),
            (Record::Changes(changes), _) => changes
                .iter()
                .find(|change| change.upsert.is_some())
                .map_or(newer, |upsert| upsert.place),
        }
    }

    /// The result if no older layer has the document.
    pub fn resolve(self) -> Result<ResolvedRecord, DiffError> {
        Ok(match self {
            Record::Document { doc, place } => ResolvedRecord::Document {
                doc,
                place: place.number(),
            },
            Record::Deleted => ResolvedRecord::Absent,
            Record::Changes(changes) if changes.first().is_some_and(|change| change.upsert.is_none()) => {
                ResolvedRecord::Missing(changes)
            }
            Record::Changes(changes) => match apply_from_first_upsert(&changes)? {
                Some((doc, place)) => ResolvedRecord::Document {
                    doc,
                    place: place.number(),
                },
                None => ResolvedRecord::Absent,
            },
        })
    }

    /// About how many bytes of memory it takes.
    pub fn weight(&self) -> usize {
        let held = match self {
            Record::Document { doc, .. } => doc.len(),
            Record::Deleted => 0,
            Record::Changes(changes) => changes.iter().map(Change::weight).sum(),
        };
        size_of::<Record>() + held
    }

    /// A copy with its own buffers, so that it does not keep a larger buffer alive.
    pub fn detached(self) -> Record {
        let own = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        match self {
            Record::Document { doc, place } => Record::Document { doc: own(doc), place },
            Record::Deleted => Record::Deleted,
            Record::Changes(changes) => Record::Changes(changes.into_iter().map(Change::detached).collect()),
        }
    }
}

impl Change {
    fn bytes(&self) -> &Bytes {
        match &self.body {
            ChangeBody::V2(bytes) | ChangeBody::ReplaceExceptId(bytes) => bytes,
            ChangeBody::V1 { modifiers, .. } => modifiers,
        }
    }

    /// About how many bytes of memory it takes.
    pub fn weight(&self) -> usize {
        size_of::<Change>() + self.bytes().len() + self.upsert.as_ref().map_or(0, Bytes::len)
    }

    /// A copy with its own buffers.
    pub fn detached(self) -> Change {
        let own = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let body = match self.body {
            ChangeBody::V2(diff) => ChangeBody::V2(own(diff)),
            ChangeBody::V1 { modifiers, order } => ChangeBody::V1 {
                modifiers: own(modifiers),
                order,
            },
            ChangeBody::ReplaceExceptId(body) => ChangeBody::ReplaceExceptId(own(body)),
        };
        Change {
            body,
            upsert: self.upsert.map(own),
            place: self.place,
        }
    }
}

fn apply_all(doc: Bytes, changes: &[Change]) -> Result<Bytes, DiffError> {
    changes.iter().try_fold(doc, |doc, change| change.apply(&doc))
}

/// The document that the changes create if there is none: it starts with the first upsert.
fn apply_from_first_upsert(changes: &[Change]) -> Result<Option<(Bytes, CappedOrder)>, DiffError> {
    for (at, change) in changes.iter().enumerate() {
        if let Some(start) = &change.upsert {
            return Ok(Some((apply_all(start.clone(), &changes[at..])?, change.place)));
        }
    }
    Ok(None)
}
