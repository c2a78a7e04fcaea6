//! Whether a rule leaves documents that a geospatial, text or hashed index rejects. Pure.
//!
//! A target finds that out only when it builds the index, after all documents. Other kinds of index take any value.

use bson::{Document, RawBson};
use headwater_protocol::admin::{Mask, MaskKind, RestoreRule};
use headwater_query::parse_value;

use super::path::{ANY, Kept, covers, overlap};
use crate::source::PointInTimeCollection;

/// The fields that make a GeoJSON object or a pair of coordinates. An object may have others, such as a name.
const GEOMETRY: [&str; 12] = [
    "type",
    "coordinates",
    "geometries",
    "crs",
    "x",
    "y",
    "lng",
    "lon",
    "lat",
    "longitude",
    "latitude",
    ANY,
];
/// The values that a text index takes as the language of a document.
const LANGUAGES: &str = "none da danish nl dutch en english fi finnish fr french de german hu hungarian it italian nb norwegian \
                         pt portuguese ro romanian ru russian es spanish sv swedish tr turkish";

/// The doubts about the indexes of a collection.
pub(super) fn doubts(rule: &RestoreRule, data: &PointInTimeCollection) -> Vec<String> {
    let mut doubts = Vec::new();
    for index in data.indexes.iter() {
        for (field, order) in index.get_document("key").into_iter().flatten() {
            let kind = order.as_str().unwrap_or_default();
            let fix = match kind {
                "2d" | "2dsphere" if breaks_geometry(rule, field) => {
                    format!(
                        "needs a whole location in {field}; remove all of that field, or set it to another location"
                    )
                }
                "hashed" if rule.mask.iter().any(|mask| sets_array(mask, field)) => {
                    format!("takes no array in {field}; set another value")
                }
                "text"
                    if rule
                        .mask
                        .iter()
                        .any(|mask| breaks_language(mask, language_field(index))) =>
                {
                    format!(
                        "takes only a language in {}; remove that field instead",
                        language_field(index)
                    )
                }
                _ => continue,
            };
            let name = index.get_str("name").unwrap_or_default();
            doubts.push(format!("the {kind} index {name} {fix}"));
        }
    }
    doubts
}

fn set_value(mask: &Mask) -> Option<RawBson> {
    match &mask.with {
        MaskKind::Set(text) => parse_value(text).ok(),
        _ => None,
    }
}

fn sets_array(mask: &Mask, field: &str) -> bool {
    covers(field, &mask.path) && covers(&mask.path, field) && matches!(set_value(mask), Some(RawBson::Array(_)))
}

fn breaks_geometry(rule: &RestoreRule, field: &str) -> bool {
    let lacks = |part: &str| Kept::of(&format!("{field}.{part}"), rule) != Kept::All;
    let is_cut = Kept::of(field, rule) == Kept::Part && (lacks("type") || lacks("coordinates"));

    let depth = field.split('.').count();
    let breaks = |mask: &Mask| match (mask.path.split('.').nth(depth), set_value(mask)) {
        (None, Some(RawBson::Null | RawBson::Array(_) | RawBson::Document(_))) => false,
        (None, _) => mask.with != MaskKind::Remove && covers(field, &mask.path),
        // A constant may be another coordinate.
        (Some(_), Some(RawBson::Array(_) | RawBson::Int32(_) | RawBson::Double(_))) => false,
        (Some(part), _) => GEOMETRY.contains(&part),
    };
    let mut masks = rule.mask.iter().filter(|mask| overlap(&mask.path, field));
    is_cut || (Kept::of(field, rule) != Kept::Nothing && masks.any(breaks))
}

fn language_field(index: &Document) -> &str {
    index.get_str("language_override").unwrap_or("language")
}

fn breaks_language(mask: &Mask, field: &str) -> bool {
    let is_language = |text: &str| {
        LANGUAGES
            .split_whitespace()
            .any(|language| language == text.to_lowercase())
    };
    let stays_valid = match set_value(mask) {
        Some(RawBson::String(text)) => is_language(&text),
        _ => mask.with == MaskKind::Remove,
    };
    mask.path == field && !stays_valid
}
