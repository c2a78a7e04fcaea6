//! Reads and writes definitions without changing a byte: options, indexes, views, documents of `config`.
//!
//! Code works on a definition as a [`Document`], but a server accepts more than a `Document` can hold: text that is not UTF-8,
//! duplicate field names, options of a regular expression in any order. Such a value is *sealed*: its original bytes are carried
//! in a binary value of a subtype that no server and no driver uses. [`encode`] restores the bytes, so that the definition
//! reaches the target unchanged.
//!
//! Do not read definitions with `bson::deserialize_from_slice::<Document>`: it interprets extended JSON. A view may well compare
//! with `{ $date: "2020" }`, which is an ordinary document to the server.

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, RawDocument, RawDocumentBuf};
use headwater_oplog::raw::{self, BsonError, Element, Writer, kind};

/// The subtype of sealed values. They contain the type byte of the value, then its bytes. If a user stored a binary value of this
/// subtype, it is sealed as well.
const SEALED: BinarySubtype = BinarySubtype::UserDefined(0xF7);

/// Reads a definition. Values that a `Document` cannot hold are sealed.
pub fn decode(definition: &[u8]) -> Result<Document, String> {
    read(definition).ok_or_else(|| match raw::elements(definition).find_map(Result::err) {
        Some(error) => error.to_string(),
        None => "a name in it is not UTF-8, or occurs twice".to_owned(),
    })
}

/// Returns the bytes that [`decode`] read. Also accepts a document that was built here.
pub fn encode(document: &Document) -> Result<RawDocumentBuf, String> {
    let mut out = Vec::new();
    write(&mut out, document).map_err(|error| error.to_string())?;
    RawDocumentBuf::from_bytes(out).map_err(|error| error.to_string())
}

/// The type byte and the bytes of a sealed value.
pub fn sealed(value: &Bson) -> Option<(u8, &[u8])> {
    match value {
        Bson::Binary(Binary { subtype, bytes }) if *subtype == SEALED => {
            bytes.split_first().map(|(kind, value)| (*kind, value))
        }
        _ => None,
    }
}

/// A name for people. Bytes that are not UTF-8 are replaced.
pub fn shown(name: &Bson) -> String {
    match (name, sealed(name)) {
        (Bson::String(name), _) => name.clone(),
        (_, Some((kind::STRING, bytes))) => {
            let text = bytes.get(4..bytes.len().saturating_sub(1)).unwrap_or_default();
            String::from_utf8_lossy(text).into_owned()
        }
        _ => String::new(),
    }
}

/// Whether a definition contains text that is not UTF-8, which JSON cannot express.
pub fn has_other_text(value: &Bson) -> bool {
    match value {
        Bson::Document(document) => document.values().any(has_other_text),
        Bson::Array(values) => values.iter().any(has_other_text),
        value => sealed(value).is_some_and(|(kind, bytes)| match kind {
            kind::DOCUMENT | kind::ARRAY => {
                let mut elements = raw::elements(bytes).flatten();
                elements
                    .any(|element| std::str::from_utf8(element.name).is_err() || has_other_text(&self::value(element)))
            }
            kind::BINARY => false,
            // Skip the length, which is a number; the rest is text.
            kind::STRING | kind::CODE | kind::SYMBOL => {
                std::str::from_utf8(bytes.get(4..).unwrap_or_default()).is_err()
            }
            _ => std::str::from_utf8(bytes).is_err(),
        }),
    }
}

/// `None` if a field name is not UTF-8 or occurs twice, which a `Document` cannot express.
fn read(document: &[u8]) -> Option<Document> {
    let mut decoded = Document::new();
    for element in raw::elements(document) {
        let element = element.ok()?;
        let name = std::str::from_utf8(element.name).ok()?;
        if decoded.insert(name, value(element)).is_some() {
            return None;
        }
    }
    Some(decoded)
}

/// Converts a value, and seals it if a `Document` cannot hold it.
pub fn value(element: Element<'_>) -> Bson {
    let decoded = match element.kind {
        kind::DOCUMENT => read(element.value).map(Bson::Document),
        kind::ARRAY => array(element.value),
        _ => scalar(element),
    };
    decoded.unwrap_or_else(|| {
        let bytes = [&[element.kind], element.value].concat();
        Bson::Binary(Binary { subtype: SEALED, bytes })
    })
}

fn array(array: &[u8]) -> Option<Bson> {
    let mut values = Vec::new();
    for (index, element) in raw::elements(array).enumerate() {
        let element = element.ok()?;
        // Some old drivers numbered the elements differently; a `Document` would lose that.
        if element.name != index.to_string().as_bytes() {
            return None;
        }
        values.push(value(element));
    }
    Some(Bson::Array(values))
}

/// `None` if the value would not be written as the same bytes again.
fn scalar(element: Element<'_>) -> Option<Bson> {
    // The BSON library converts only documents, so the value is wrapped in one.
    let mut wrapper = Vec::new();
    let writer = Writer::begin(&mut wrapper);
    raw::element(&mut wrapper, Element { name: b"v", ..element });
    writer.end(&mut wrapper).ok()?;

    let decoded = Document::try_from(RawDocument::from_bytes(&wrapper).ok()?).ok()?;
    let is_same = bson::serialize_to_vec(&decoded).is_ok_and(|again| again == wrapper);
    let value = decoded.get("v").filter(|value| is_same && sealed(value).is_none());
    value.cloned()
}

fn write(out: &mut Vec<u8>, document: &Document) -> Result<(), EncodeError> {
    let writer = Writer::begin(out);
    for (name, value) in document {
        write_value(out, name.as_bytes(), value)?;
    }
    Ok(writer.end(out)?)
}

fn write_value(out: &mut Vec<u8>, name: &[u8], value: &Bson) -> Result<(), EncodeError> {
    match value {
        Bson::Document(document) => {
            raw::name(out, kind::DOCUMENT, name);
            write(out, document)
        }
        Bson::Array(values) => {
            raw::name(out, kind::ARRAY, name);
            let writer = Writer::begin(out);
            for (index, value) in values.iter().enumerate() {
                write_value(out, index.to_string().as_bytes(), value)?;
            }
            Ok(writer.end(out)?)
        }
        value => {
            if let Some((kind, value)) = sealed(value) {
                raw::element(out, Element { kind, name, value });
                return Ok(());
            }

            let wrapper = bson::serialize_to_vec(&bson::doc! { "v": value })?;
            if let Some(element) = raw::elements(&wrapper).next().transpose()? {
                raw::element(out, Element { name, ..element });
            }
            Ok(())
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum EncodeError {
    #[error(transparent)]
    Raw(#[from] BsonError),
    #[error(transparent)]
    Bson(#[from] bson::error::Error),
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    /// Builds a document from fields, each given by type, name and value.
    fn made(fields: &[(u8, &[u8], &[u8])]) -> Vec<u8> {
        let mut out = Vec::new();
        let writer = Writer::begin(&mut out);
        for (kind, name, value) in fields {
            raw::element(
                &mut out,
                Element {
                    kind: *kind,
                    name,
                    value,
                },
            );
        }
        writer.end(&mut out).unwrap();
        out
    }

    #[test]
    fn what_looks_like_extended_json_stays_what_it_is() {
        let odd = doc! {
            "a": { "$date": "2020-01-01" },
            "b": { "$literal": { "$numberLong": "5" } },
            "c": { "$oid": "507f1f77bcf86cd799439011" },
            "d": [{ "$uuid": 1 }, { "$binary": {} }],
        };
        let bytes = bson::serialize_to_vec(&odd).unwrap();
        assert_eq!(decode(&bytes), Ok(odd.clone()));
        assert_eq!(encode(&odd).unwrap().as_bytes(), bytes);
    }

    #[test]
    fn what_no_document_can_hold_comes_back_byte_for_byte() {
        let latin = [&4i32.to_le_bytes()[..], b"Gr\xfc\0"].concat();
        let number = 7i32.to_le_bytes();
        let twice = made(&[(kind::INT32, b"a", &number), (kind::INT32, b"a", &number)]);
        let name = made(&[(kind::INT32, b"Gr\xfc", &number)]);
        let own = [&3i32.to_le_bytes()[..], &[0xF7], b"own"].concat();
        let misnumbered = made(&[(kind::STRING, b"7", &latin)]);
        let within = made(&[(kind::DOCUMENT, b"twice", &twice), (kind::STRING, b"latin", &latin)]);
        let all = made(&[
            (kind::STRING, b"latin", &latin),
            (kind::DOCUMENT, b"twice", &twice),
            (kind::DOCUMENT, b"name", &name),
            (kind::ARRAY, b"array", &misnumbered),
            (kind::REGEX, b"regex", b"a\0xi\0"),
            (kind::BINARY, b"own", &own),
            (kind::DOCUMENT, b"within", &within),
            (kind::INT32, b"plain", &number),
        ]);
        let read = decode(&all).unwrap();
        assert_eq!(read.get("plain"), Some(&Bson::Int32(7)));
        // Only values that need it are sealed, so the rest of a definition can be read and changed.
        assert!(read.get_document("within").unwrap().contains_key("latin"));
        assert!(sealed(read.get("latin").unwrap()).is_some());
        assert_eq!(encode(&read).unwrap().as_bytes(), all);
    }

    #[test]
    fn names_that_no_document_can_have_are_refused_at_the_top() {
        let number = 7i32.to_le_bytes();
        for wrong in [
            made(&[(kind::INT32, b"a", &number), (kind::INT32, b"a", &number)]),
            made(&[(kind::INT32, b"Gr\xfc", &number)]),
            b"\x07\0\0\0\x10".to_vec(),
        ] {
            assert!(decode(&wrong).is_err());
        }
    }
}
