//! Writes canonical extended JSON v2, with fields in their original order. Pure.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bson::{Bson, Document, doc};
use headwater_oplog::raw;
use headwater_point_in_time::definitions;

/// Writes a document.
pub fn document(out: &mut String, document: &Document) {
    out.push('{');
    for (n, (name, value)) in document.iter().enumerate() {
        if n > 0 {
            out.push(',');
        }
        text(out, name);
        out.push(':');
        self::value(out, value);
    }
    out.push('}');
}

/// Writes a string.
pub fn text(out: &mut String, text: &str) {
    out.push_str(&serde_json::Value::from(text).to_string());
}

/// Writes any value.
pub fn value(out: &mut String, bson: &Bson) {
    if let Some((kind, bytes)) = definitions::sealed(bson) {
        return raw_value(out, kind, bytes);
    }
    match bson {
        Bson::Document(inner) => document(out, inner),
        Bson::Array(values) => {
            out.push('[');
            for (n, each) in values.iter().enumerate() {
                if n > 0 {
                    out.push(',');
                }
                value(out, each);
            }
            out.push(']');
        }
        Bson::JavaScriptCodeWithScope(code) => {
            out.push_str("{\"$code\":");
            text(out, &code.code);
            out.push_str(",\"$scope\":");
            document(out, &code.scope);
            out.push('}');
        }
        // The library's conversion may change the order of fields, which a scalar does not have.
        scalar => out.push_str(&scalar.clone().into_canonical_extjson().to_string()),
    }
}

/// Writes a value that a `Bson` cannot hold. JSON can repeat a field name in a document, but replaces text that is not UTF-8.
fn raw_value(out: &mut String, kind: u8, bytes: &[u8]) {
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let is_array = kind == raw::kind::ARRAY;
    match kind {
        raw::kind::DOCUMENT | raw::kind::ARRAY => {
            out.push(if is_array { '[' } else { '{' });
            for (n, element) in raw::elements(bytes).flatten().enumerate() {
                if n > 0 {
                    out.push(',');
                }
                if !is_array {
                    text(out, &lossy(element.name));
                    out.push(':');
                }
                value(out, &definitions::value(element));
            }
            out.push(if is_array { ']' } else { '}' });
        }
        raw::kind::STRING => text(out, &lossy(bytes.get(4..bytes.len() - 1).unwrap_or_default())),
        raw::kind::REGEX => {
            let mut parts = bytes.split(|byte| *byte == 0).map(lossy);
            let pattern = parts.next().unwrap_or_default();
            let options = parts.next().unwrap_or_default();
            value(
                out,
                &Bson::Document(doc! { "$regularExpression": { "pattern": pattern, "options": options } }),
            );
        }
        raw::kind::BINARY => {
            let subtype = bytes.get(4).copied().unwrap_or_default();
            let data = bytes.get(5..).unwrap_or_default();
            let base64 = BASE64_STANDARD.encode(data);
            let subtype = format!("{subtype:02x}");
            value(
                out,
                &Bson::Document(doc! { "$binary": { "base64": base64, "subType": subtype } }),
            );
        }
        // Code and symbols that are not UTF-8.
        _ => text(out, &lossy(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use bson::{Binary, Timestamp, spec::BinarySubtype};

    use super::*;

    #[test]
    fn every_type_is_written_canonically_and_in_order() {
        let uuid = Binary {
            subtype: BinarySubtype::Uuid,
            bytes: vec![1; 16],
        };
        for (doc, json) in [
            (
                doc! { "z": 1, "a": 2_i64 },
                r#"{"z":{"$numberInt":"1"},"a":{"$numberLong":"2"}}"#,
            ),
            (
                doc! { "d": 1.0, "e": 0.1 },
                r#"{"d":{"$numberDouble":"1.0"},"e":{"$numberDouble":"0.1"}}"#,
            ),
            (
                doc! { "n": f64::NAN, "i": f64::NEG_INFINITY },
                r#"{"n":{"$numberDouble":"NaN"},"i":{"$numberDouble":"-Infinity"}}"#,
            ),
            (
                doc! { "s": "a\"\u{1}ü", "b": true, "n": Bson::Null },
                "{\"s\":\"a\\\"\\u0001ü\",\"b\":true,\"n\":null}",
            ),
            (
                doc! { "a": [1, { "y": [], "b": {} }] },
                r#"{"a":[{"$numberInt":"1"},{"y":[],"b":{}}]}"#,
            ),
            (
                doc! { "t": Timestamp { time: 1, increment: 2 } },
                r#"{"t":{"$timestamp":{"i":2,"t":1}}}"#,
            ),
            (
                doc! { "d": bson::DateTime::from_millis(-1) },
                r#"{"d":{"$date":{"$numberLong":"-1"}}}"#,
            ),
            (
                doc! { "u": uuid },
                r#"{"u":{"$binary":{"base64":"AQEBAQEBAQEBAQEBAQEBAQ==","subType":"04"}}}"#,
            ),
            (
                doc! { "x": Bson::MinKey, "y": Bson::MaxKey },
                r#"{"x":{"$minKey":1},"y":{"$maxKey":1}}"#,
            ),
            (doc! { "$a.b": { "$gt": 1 } }, r#"{"$a.b":{"$gt":{"$numberInt":"1"}}}"#),
        ] {
            let mut out = String::new();
            document(&mut out, &doc);
            let parsed: serde_json::Value = serde_json::from_str(&out).unwrap();
            let expected: serde_json::Value = serde_json::from_str(json).unwrap();
            assert_eq!(parsed, expected);
            assert_eq!(out.len(), json.len(), "{out}");
            assert!(json.contains("timestamp") || out == json, "{out}");
        }
    }

    #[test]
    fn what_no_document_can_hold_is_written_as_far_as_json_can() {
        let mut raw = bson::RawDocumentBuf::new();
        raw.append(bson::raw::cstr!("a"), 1);
        raw.append(bson::raw::cstr!("a"), 2);
        let mut outer = bson::RawDocumentBuf::new();
        outer.append(bson::raw::cstr!("twice"), raw);
        let mut bytes = outer.into_bytes();
        let read = definitions::decode(&bytes).unwrap();
        let mut out = String::new();
        document(&mut out, &read);
        assert_eq!(out, r#"{"twice":{"a":{"$numberInt":"1"},"a":{"$numberInt":"2"}}}"#);
        bytes = bson::serialize_to_vec(&doc! { "s": "Gruen", "r": bson::Regex { pattern: "u".try_into().unwrap(), options: "".try_into().unwrap() } }).unwrap();
        bytes
            .iter_mut()
            .filter(|byte| **byte == b'u')
            .for_each(|byte| *byte = 0xfc);
        let mut out = String::new();
        document(&mut out, &definitions::decode(&bytes).unwrap());
        // The subtype that marks values which a `Document` cannot hold. Users may have it, too.
        let binary = bson::Binary {
            subtype: BinarySubtype::UserDefined(0xF7),
            bytes: vec![1, 2],
        };
        let users = bson::serialize_to_vec(&doc! { "b": binary }).unwrap();
        let mut written = String::new();
        document(&mut written, &definitions::decode(&users).unwrap());
        assert_eq!(written, r#"{"b":{"$binary":{"base64":"AQI=","subType":"f7"}}}"#);
        let text = "Gr\u{fffd}en";
        assert_eq!(
            out,
            format!(
                "{{\"s\":\"{text}\",\"r\":{{\"$regularExpression\":{{\"pattern\":\"\u{fffd}\",\"options\":\"\"}}}}}}"
            )
        );
    }
}
