//! Removes the documents of excluded collections from oplog entries, before they leave the agent.
//!
//! No entry disappears, so the chain of slices and the links within transactions stay as they are. An operation becomes a
//! no-op that names its collection. The first entry that an agent sends also carries its filter. So the stored oplog alone shows
//! what it lacks, and every replay comes to the same result, whenever a user changed the filter.

use std::borrow::Cow;

use headwater_model::{Namespace, NamespaceFilter};

use crate::effect::Effect;
use crate::entry::{Entry, Op};
use crate::raw::{self, BsonError, EMPTY_DOCUMENT, Element, Writer, kind};

/// The field of an entry that has the filter.
pub(crate) const FIELD: &[u8] = b"headwaterFilter";
/// `{omitted: true}`, the body of a no-op that stands for a change.
const OMITTED: &[u8] = b"\x0f\0\0\0\x08omitted\0\x01\0";
/// `{omitted: "i"}`, the same for an insert.
const OMITTED_INSERT: &[u8] = b"\x14\0\0\0\x02omitted\0\x02\0\0\0i\0\0";
/// The BSON string `n`.
const NOOP: &[u8] = b"\x02\0\0\0n\0";
const UNREADABLE: BsonError = BsonError::NoField("headwaterFilter");

/// An entry, or an operation within one, without what the filter leaves out.
pub fn apply<'a>(filter: &NamespaceFilter, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, BsonError> {
    if filter.is_empty() {
        return Ok(bytes.into());
    }
    retain(&|name| filter.includes(name), bytes)
}

/// An entry, or an operation within one, with the documents of the kept collections only.
pub fn retain<'a>(is_kept: &dyn Fn(&Namespace) -> bool, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, BsonError> {
    let entry = Entry::read(bytes)?;
    let is_included = || Namespace::parse(&String::from_utf8_lossy(entry.ns)).is_none_or(|name| is_kept(&name));
    let body = match entry.op {
        Op::Command if entry.command()?.name == b"applyOps" => {
            let operations = map_fields(entry.command()?.value, |operation| {
                retain(is_kept, operation.value).map(Some)
            })?;
            let body = map_fields(entry.o, |field| {
                Ok(Some(replace_if_named(field, b"applyOps", &operations)))
            })?;
            return map_fields(bytes, |field| Ok(Some(replace_if_named(field, b"o", &body)))).map(Cow::Owned);
        }
        _ if entry.op == Op::Command || is_included() => return Ok(bytes.into()),
        // These change nothing, but may quote a document: a pre-image, or the write of a session that a migration moves.
        Op::Noop | Op::Storage => &EMPTY_DOCUMENT[..],
        Op::Insert => OMITTED_INSERT,
        _ => OMITTED,
    };

    let blanked = map_fields(bytes, |field| {
        Ok(match field.name {
            b"op" => Some(NOOP.into()),
            b"o2" => None,
            _ => Some(replace_if_named(field, b"o", body)),
        })
    });
    blanked.map(Cow::Owned)
}

/// The entry with the filter that holds from it on.
pub fn announce(filter: &NamespaceFilter, entry: &[u8]) -> Result<Vec<u8>, BsonError> {
    let mut out = Vec::new();
    let writer = Writer::begin(&mut out);
    for field in raw::elements(entry) {
        raw::element(&mut out, field?);
    }
    raw::name(&mut out, kind::DOCUMENT, FIELD);
    out.extend(bson::serialize_to_vec(filter).map_err(|_| UNREADABLE)?);
    writer.end(&mut out)?;
    Ok(out)
}

/// The filter that [`announce`] has added to an entry.
pub fn announced(entry: &Entry<'_>) -> Result<Option<NamespaceFilter>, BsonError> {
    entry
        .filter
        .map(|filter| bson::deserialize_from_slice(filter).map_err(|_| UNREADABLE))
        .transpose()
}

/// The effect of a no-op, if it stands for a change.
pub(crate) fn omission(noop: &Entry<'_>) -> Option<Effect> {
    let inserted = noop.o == OMITTED_INSERT;
    if !inserted && noop.o != OMITTED {
        return None;
    }
    let collection = noop.collection?;
    Some(Effect::Omitted { collection, inserted })
}

/// `value` if the field has this name, and otherwise the field's own value.
fn replace_if_named<'a>(field: Element<'a>, name: &[u8], value: &'a [u8]) -> Cow<'a, [u8]> {
    Cow::Borrowed(if field.name == name { value } else { field.value })
}

/// A copy of a document in which each field has another value of its type, or is removed.
fn map_fields<'a>(
    document: &'a [u8],
    value: impl Fn(Element<'a>) -> Result<Option<Cow<'a, [u8]>>, BsonError>,
) -> Result<Vec<u8>, BsonError> {
    let mut out = Vec::new();
    let writer = Writer::begin(&mut out);
    for field in raw::elements(document) {
        let field = field?;
        if let Some(value) = value(field)? {
            raw::name(&mut out, field.kind, field.name);
            out.extend_from_slice(&value);
        }
    }
    writer.end(&mut out)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};

    use super::*;

    #[test]
    fn only_the_documents_of_excluded_collections_disappear_at_any_depth() {
        let filter: NamespaceFilter = bson::deserialize_from_document(bson::doc! { "exclude": ["a.out"] }).unwrap();
        let operation =
            |op: &str, ns: &str| rawdoc! { "op": op, "ns": ns, "o": { "pin": 1 }, "o2": { "_id": 2 }, "t": 3 };
        let nested = |inner: RawDocumentBuf| rawdoc! { "op": "c", "o": { "applyOps": [operation("i", "a.in"), inner], "count": 2 } };
        for (op, body) in [
            ("i", rawdoc! { "omitted": "i" }),
            ("u", rawdoc! { "omitted": true }),
            ("n", rawdoc! {}),
        ] {
            let (mut entry, mut wanted) = (
                operation(op, "a.out"),
                rawdoc! { "op": "n", "ns": "a.out", "o": body, "t": 3 },
            );
            for _ in 0..3 {
                assert_eq!(apply(&filter, entry.as_bytes()).unwrap(), wanted.as_bytes());
                (entry, wanted) = (nested(entry), nested(wanted));
            }
        }
        let first = announce(&filter, operation("i", "a.in").as_bytes()).unwrap();
        assert_eq!(announced(&Entry::read(&first).unwrap()), Ok(Some(filter)));
    }
}
