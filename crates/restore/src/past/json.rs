//! Writes documents as Extended JSON, with their fields in order. Pure.

use headwater_oplog::raw::{self, Element, kind};
use headwater_protocol::agent::Refusal;

use crate::definitions;
use crate::dump::json;

/// A document in the relaxed form, which has plain numbers and readable dates.
pub(super) fn relaxed(document: &[u8]) -> Result<String, Refusal> {
    text(document, false)
}

/// A document in the canonical or the relaxed form.
pub(super) fn text(document: &[u8], canonical: bool) -> Result<String, Refusal> {
    let mut out = String::with_capacity(document.len());
    let whole = Element {
        kind: kind::DOCUMENT,
        name: b"",
        value: document,
    };
    value(&mut out, whole, canonical).map_err(Refusal::internal)?;
    Ok(out)
}

fn value(out: &mut String, element: Element<'_>, canonical: bool) -> Result<(), raw::BsonFault> {
    match element.kind {
        kind::DOCUMENT | kind::ARRAY => {
            let is_array = element.kind == kind::ARRAY;
            out.push(if is_array { '[' } else { '{' });
            for (n, inner) in raw::elements(element.value).enumerate() {
                let inner = inner?;
                if n > 0 {
                    out.push(',');
                }
                if !is_array {
                    json::text(out, &String::from_utf8_lossy(inner.name));
                    out.push(':');
                }
                value(out, inner, canonical)?;
            }
            out.push(if is_array { ']' } else { '}' });
        }
        kind::STRING => json::text(out, &String::from_utf8_lossy(element.text().unwrap_or_default())),
        kind::INT32 | kind::INT64 | kind::DOUBLE | kind::DATE if !canonical => {
            out.push_str(&definitions::value(element).into_relaxed_extjson().to_string());
        }
        _ => json::value(out, &definitions::value(element)),
    }
    Ok(())
}
