//! Inserts, updates and deletes.

use bytes::Bytes;

use super::EntryProblem;
use crate::diff::{NameOrder, v1, v2};
use crate::effect::Effect;
use crate::entry::{Entry, Op};
use crate::key::DocumentKey;
use crate::raw::{self, BsonError, Element, Writer};
use crate::record::{CappedOrder, Change, ChangeBody};

/// How to interpret an operation.
pub struct Rules {
    /// The order of names for `$v: 1` updates that do not show it.
    pub order: NameOrder,
    /// Whether an update of a document that does not exist creates it.
    pub upsert: bool,
    /// Whether capped collections lose documents without a log entry. If so, the head may still have an old version of
    /// an inserted document, at a place that is no longer valid.
    pub capped_removals_unlogged: bool,
}

/// Appends the effect of the operation. Its fields are slices of `bytes`.
pub fn interpret(
    rules: &Rules,
    bytes: &Bytes,
    operation: &Entry<'_>,
    effects: &mut Vec<Effect>,
) -> Result<(), EntryProblem> {
    if let Op::Unknown(name) = operation.op {
        return Err(EntryProblem::UnknownOperation(
            String::from_utf8_lossy(name).into_owned(),
        ));
    }

    let collection = operation.collection.ok_or(EntryProblem::NoUuid)?;
    let named = bytes.slice_ref(operation.ns);
    effects.push(match operation.op {
        Op::Insert => Effect::Put {
            collection,
            named,
            key: DocumentKey::of_document(operation.o)?,
            doc: bytes.slice_ref(operation.o),
            // Where updates are upserts, inserts may also replace a document.
            moves_to_capped_end: rules.capped_removals_unlogged || !rules.upsert,
            inserted: true,
        },
        Op::Delete => Effect::Delete {
            collection,
            named,
            key: DocumentKey::of_document(operation.o)?,
        },
        // The caller handles commands and no-ops, so this is an update.
        _ => {
            let id = raw::id_of(operation.o2.ok_or(BsonError::NoField("o2"))?)?;
            let key = DocumentKey::of_id(id.kind, id.value)?;
            match read_update(rules, bytes, operation.o)? {
                Update::Whole(new_key) if new_key != key => return Err(crate::diff::DiffError::Id.into()),
                Update::Whole(key) => Effect::Put {
                    collection,
                    named,
                    key,
                    doc: with_id_first(bytes, operation.o)?,
                    moves_to_capped_end: false,
                    inserted: false,
                },
                Update::Part(body) => {
                    let upsert = if rules.upsert { Some(id_document(id)?) } else { None };
                    Effect::Change {
                        collection,
                        named,
                        key,
                        change: Change {
                            body,
                            upsert,
                            place: CappedOrder::None,
                        },
                    }
                }
            }
        }
    });
    Ok(())
}

/// A document that replaces another one. The entry has the fields in the order of the user, but the server stores `_id` as
/// the first one after every update (`ensureIdFieldIsFirst` in its source).
fn with_id_first(bytes: &Bytes, document: &[u8]) -> Result<Bytes, BsonError> {
    let is_id = |field: &raw::Element<'_>| field.name == b"_id";
    if raw::elements(document).next().transpose()?.as_ref().is_some_and(is_id) {
        return Ok(bytes.slice_ref(document));
    }

    let mut out = Vec::with_capacity(document.len());
    let writer = Writer::begin(&mut out);
    raw::element(&mut out, raw::id_of(document)?);
    for field in raw::elements(document) {
        let field = field?;
        if !is_id(&field) {
            raw::element(&mut out, field);
        }
    }
    writer.end(&mut out)?;
    Ok(out.into())
}

enum Update {
    /// The body is the new document; this is its key.
    Whole(DocumentKey),
    Part(ChangeBody),
}

fn read_update(rules: &Rules, bytes: &Bytes, body: &[u8]) -> Result<Update, EntryProblem> {
    // Only a whole document has an `_id`. It may have a field `$v` as well.
    if let Some(id) = raw::find(body, "_id")? {
        return Ok(Update::Whole(DocumentKey::of_id(id.kind, id.value)?));
    }

    let first = raw::elements(body).next().transpose()?;
    // `$v` is the first field if a server wrote the delta, but it can be anywhere in a user's `applyOps`.
    let version = raw::find(body, "$v")?;
    match version.and_then(|v| v.number()) {
        Some(2) => {
            let diff = raw::find(body, "diff")?
                .and_then(|diff| diff.document())
                .ok_or(BsonError::NoField("diff"))?;
            v2::check(diff)?;
            Ok(Update::Part(ChangeBody::V2(bytes.slice_ref(diff))))
        }
        Some(1) => read_modifiers(rules, bytes, body),
        _ if first.is_some_and(|first| first.name.starts_with(b"$")) => read_modifiers(rules, bytes, body),
        _ => Ok(Update::Part(ChangeBody::ReplaceExceptId(bytes.slice_ref(body)))),
    }
}

fn read_modifiers(rules: &Rules, bytes: &Bytes, body: &[u8]) -> Result<Update, EntryProblem> {
    // Upserts come from a user's `applyOps`, where names are in the order of the user, not of the server.
    let visible_order = if rules.upsert {
        None
    } else {
        v1::detect_name_order(body)?
    };
    let order = visible_order.unwrap_or(rules.order);
    v1::check(body, order)?;
    Ok(Update::Part(ChangeBody::V1 {
        modifiers: bytes.slice_ref(body),
        order,
    }))
}

/// `{_id: …}`
fn id_document(id: Element<'_>) -> Result<Bytes, BsonError> {
    let mut out = Vec::with_capacity(id.value.len() + 10);
    let writer = Writer::begin(&mut out);
    raw::element(&mut out, id);
    writer.end(&mut out)?;
    Ok(out.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_that_replaces_another_is_stored_with_its_id_first() {
        let document = |document: bson::Document| Bytes::from(bson::serialize_to_vec(&document).unwrap());
        let first = document(bson::doc! { "_id": 5.0, "a": 1, "b": { "_id": 2 } });
        let last = document(bson::doc! { "a": 1, "b": { "_id": 2 }, "_id": 5.0 });
        assert_eq!(with_id_first(&last, &last).unwrap(), first);
        assert_eq!(with_id_first(&first, &first).unwrap(), first);
    }
}
