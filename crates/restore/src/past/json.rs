//! Writes documents as Extended JSON, with their fields in order. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_model::Namespace;
use headwater_oplog::raw::{self, Element, kind};
use headwater_protocol::agent::Refusal;
use headwater_protocol::past::DocumentDiff;

use super::whole;
use crate::definitions;
use crate::dump::json;

/// The length of a value, and the number of fields, that a report shows: a few lines of a terminal.
const BRIEF_CHARACTERS: usize = 100;
const EXAMPLE_FIELDS: usize = 10;

/// A document in the relaxed form, which has plain numbers and readable dates.
pub(super) fn relaxed(document: &[u8]) -> Result<String, Refusal> {
    text(document, false)
}

/// A document in the canonical or the relaxed form.
pub(super) fn text(document: &[u8], canonical: bool) -> Result<String, Refusal> {
    let mut out = String::with_capacity(document.len());
    value(&mut out, whole(document), canonical).map_err(Refusal::internal)?;
    Ok(out)
}

/// One value in the relaxed form, for a report; of a damaged one, the part that can be read.
pub(super) fn of_value(element: Element<'_>) -> String {
    let mut out = String::new();
    _ = value(&mut out, element, false);
    out
}

/// Like [`of_value`], but shortened.
pub(super) fn brief(element: Element<'_>) -> String {
    let text = of_value(element);
    match text.char_indices().nth(BRIEF_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Two states of a document, each with its `_id` and its first fields that differ. A long value becomes a shortened text.
pub(super) fn example(name: &Namespace, [before, after]: [&Option<Bytes>; 2]) -> DocumentDiff {
    let side = |own: &Option<Bytes>, other: &Option<Bytes>| {
        let others = other.iter().flat_map(|other| raw::elements(other)).flatten();
        let others: BTreeMap<_, _> = others.map(|field| (field.name, field)).collect();
        let shown = raw::elements(own.as_ref()?).flatten();
        let shown = shown.filter(|field| field.name == b"_id" || others.get(field.name) != Some(field));
        let fields = shown.take(EXAMPLE_FIELDS).map(|field| {
            let (mut out, value) = (String::new(), brief(field));
            json::text(&mut out, &String::from_utf8_lossy(field.name));
            out.push(':');
            match value.ends_with('…') {
                true => json::text(&mut out, value.trim_start_matches('"')),
                false => out.push_str(&value),
            }
            out
        });
        Some(format!("{{{}}}", Vec::from_iter(fields).join(",")))
    };
    DocumentDiff {
        namespace: name.to_string(),
        before: side(before, after),
        after: side(after, before),
    }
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
