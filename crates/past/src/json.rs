//! Writes documents as Extended JSON, with their fields in order. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headwater_model::Namespace;
use headwater_oplog::raw::{self, Element, kind};
use headwater_point_in_time::definitions;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::DocumentDiff;
use headwater_restore::dump::json;

/// The length of a value, and the number of fields, that a report shows: a few lines of a terminal.
const BRIEF_CHARACTERS: usize = 100;
const EXAMPLE_FIELDS: usize = 10;

/// A document as a value.
pub(crate) fn whole(document: &[u8]) -> Element<'_> {
    Element {
        kind: raw::kind::DOCUMENT,
        name: b"",
        value: document,
    }
}

/// A document in the relaxed form, which has plain numbers and readable dates.
pub(super) fn relaxed(document: &[u8]) -> Result<String, RequestError> {
    text(document, false)
}

/// A document in the canonical or the relaxed form.
pub(super) fn text(document: &[u8], canonical: bool) -> Result<String, RequestError> {
    let mut out = String::with_capacity(document.len());
    write_value(&mut out, whole(document), canonical).map_err(RequestError::internal)?;
    Ok(out)
}

/// One value in the relaxed form, for a report; of a damaged one, the part that can be read.
pub(super) fn of_value(element: Element<'_>) -> String {
    let mut out = String::new();
    _ = write_value(&mut out, element, false);
    out
}

fn shorten(text: String) -> String {
    match text.char_indices().nth(BRIEF_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Like [`of_value`], but shortened, in forms that show how the values differ: with their types, and from near a difference on.
pub(super) fn briefs_in_contrast<const N: usize>(values: [Option<Element<'_>>; N]) -> [Option<String>; N] {
    let present = || values.iter().flatten();
    let is_canonical = present().any(|own| present().any(|other| own != other && of_value(*own) == of_value(*other)));
    let texts = values.map(|value| {
        let mut out = String::new();
        _ = write_value(&mut out, value?, is_canonical);
        Some(out)
    });

    texts.each_ref().map(|own| {
        let own = own.as_ref()?;
        let others = texts.iter().flatten().filter(|other| *other != own);
        let shared = others.map(|other| own.chars().zip(other.chars()).take_while(|(a, b)| a == b).count());
        Some(excerpts(own, shared.collect()))
    })
}

/// The parts of a text around the places at which it begins to differ from others.
fn excerpts(text: &str, differences: BTreeSet<usize>) -> String {
    let characters = Vec::from_iter(text.chars());
    let mut out = String::new();
    let mut end = 0;
    for difference in differences {
        if difference < end {
            continue;
        }

        let is_near = difference < end + BRIEF_CHARACTERS;
        let begin = if is_near {
            end
        } else {
            difference - BRIEF_CHARACTERS / 4
        };
        if begin > end {
            out.push('…');
        }
        end = characters.len().min(begin + BRIEF_CHARACTERS);
        out.extend(&characters[begin..end]);
    }

    match end {
        0 => shorten(text.to_owned()),
        _ if end < characters.len() => out + "…",
        _ => out,
    }
}

/// Whether two states of a document differ in more than the types of numbers and the order of their fields.
pub(super) fn differ_in_value(states: [&Option<Bytes>; 2]) -> bool {
    let [before, after] = states.map(|state| {
        let fields = state.iter().flat_map(|document| raw::elements(document)).flatten();
        BTreeMap::from_iter(fields.map(|field| (field.name, of_value(field))))
    });
    before != after
}

/// Two states of a document, each with its `_id` and its first fields that differ. A long value becomes a shortened text.
pub(super) fn example(name: &Namespace, [before, after]: [&Option<Bytes>; 2]) -> DocumentDiff {
    let side = |own: &Option<Bytes>, other: &Option<Bytes>| {
        let others = other.iter().flat_map(|other| raw::elements(other)).flatten();
        let others: BTreeMap<_, _> = others.map(|field| (field.name, field)).collect();

        let shown = raw::elements(own.as_ref()?).flatten();
        let shown = shown.filter(|field| field.name == b"_id" || others.get(field.name) != Some(field));
        let fields = shown.take(EXAMPLE_FIELDS).map(|field| {
            let mut out = String::new();
            let [value, _] = briefs_in_contrast([Some(field), others.get(field.name).copied()]);
            let value = value.unwrap_or_default();
            json::text(&mut out, &String::from_utf8_lossy(field.name));
            out.push(':');
            if value.ends_with('…') || value.starts_with('…') {
                json::text(&mut out, value.trim_start_matches('"'))
            } else {
                out.push_str(&value)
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

fn write_value(out: &mut String, element: Element<'_>, canonical: bool) -> Result<(), raw::BsonError> {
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
                write_value(out, inner, canonical)?;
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

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn an_example_shows_a_difference_that_one_can_see() {
        let long = |end: &str| doc! { "_id": 1, "a": { "text": "x".repeat(300), "end": end } };
        for (before, after, is_in_value) in [
            (doc! { "_id": 1, "price": 0 }, doc! { "_id": 1, "price": 0_i64 }, false),
            (long("old"), long("new"), true),
        ] {
            let [before, after] = [before, after].map(|state| Some(Bytes::from(state.to_vec().unwrap())));
            let shown = example(&Namespace::new("shop", "orders"), [&before, &after]);
            assert_ne!(shown.before, shown.after);
            serde_json::from_str::<serde_json::Value>(&shown.after.unwrap()).unwrap();
            assert_eq!(differ_in_value([&before, &after]), is_in_value);
        }
    }
}
