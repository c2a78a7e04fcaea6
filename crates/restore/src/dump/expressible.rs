//! Fits what is restored to a dump, and says what its user must do for mongorestore to give the same result as a load. Pure.
//!
//! The metadata of a dump are extended JSON: text is UTF-8, and some field names denote a type. Tools would misinterpret a
//! definition with such a name, or reject the whole dump, so it is left out.

use std::sync::Arc;

use bson::{Bson, Document};
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::{Chosen, Item, Kind};
use headwater_point_in_time::timeseries::{automatic_index, seen_index};

use crate::load::{index_label, make_expiry_creatable, widen_capped};

/// Names that denote a type if they are the first of a document.
const TYPES: [&str; 18] = [
    "$binary",
    "$code",
    "$date",
    "$dbPointer",
    "$maxKey",
    "$minKey",
    "$numberDecimal",
    "$numberDouble",
    "$numberInt",
    "$numberLong",
    "$oid",
    "$regularExpression",
    "$scope",
    "$symbol",
    "$timestamp",
    "$undefined",
    "$uuid",
    "$ref",
];

/// Leaves out the definitions that a dump cannot express. Adds a remark for each change, and for each step after the dump.
pub fn expressible(mut chosen: Chosen) -> Chosen {
    let mut left_out = Vec::new();
    chosen.items.retain(|item| match &item.kind {
        Kind::View(view) if view.pipeline.iter().any(is_inexpressible) => {
            left_out.push(format!("view {}", item.from));
            false
        }
        _ => true,
    });

    for item in &mut chosen.items {
        left_out.extend(leave_out(item));
        chosen.remarks.extend(widen(item));
        if let Some((remark, replaced)) = fit_automatic_index(item) {
            match replaced {
                Some(index) => chosen.left_out.push(format!(
                    "{}: {remark}, which conflicts with it",
                    index_label(&index, &item.to)
                )),
                None => chosen
                    .remarks
                    .push(format!("{remark}, which it lacked: drop it afterwards")),
            }
        }
        chosen.left_out.extend(untranslatable_indexes(item));
    }

    let reason = "a dump cannot express text that is not UTF-8, nor names such as $date in a definition";
    chosen
        .left_out
        .extend(left_out.into_iter().map(|what| format!("{what}: {reason}")));

    if let Some(item) = chosen.items.iter().find(|item| item.is_validated()) {
        chosen.remarks.push(format!(
            "{} validates its documents: run mongorestore with --bypassDocumentValidation, or it skips those that are not valid",
            item.to
        ));
    }
    chosen
}

/// The indexes of a series that only the server itself can create.
fn untranslatable_indexes(item: &Item) -> Vec<String> {
    let (Kind::TimeSeries, Some(data)) = (&item.kind, &item.data) else {
        return Vec::new();
    };

    data.indexes
        .iter()
        .filter(|index| seen_index(&data.options, index).is_none() && !index.contains_key("clustered"))
        .map(|index| format!("{}: only the server itself can create it", index_label(index, &item.to)))
        .collect()
}

/// A dump cannot keep the server from creating the automatic index of a series, and mongorestore fails on an index that
/// conflicts with that one. Returns a sentence about the automatic index, and the one that it takes the place of.
fn fit_automatic_index(item: &mut Item) -> Option<(String, Option<Document>)> {
    if item.kind != Kind::TimeSeries {
        return None;
    }

    let data = item.data.as_mut()?;
    let automatic = automatic_index(&data.options).filter(|index| !data.indexes.contains(index))?;
    let name = automatic.get_str("name").ok()?;
    let remark = format!(
        "mongorestore gives {} the index {name} on MongoDB 6.3 or later",
        item.to
    );

    let conflicts = |index: &&mut Document| {
        let is_same = |field: &str| index.get(field) == automatic.get(field);
        is_same("name") || ["key", "collation", "partialFilterExpression"].into_iter().all(is_same)
    };
    let replaced = Arc::make_mut(&mut data.indexes).iter_mut().find(conflicts);
    Some((
        remark,
        replaced.map(|other| std::mem::replace(other, automatic.clone())),
    ))
}

/// Widens a capped collection that holds more than its bounds allow: a restore of the dump would drop its oldest documents.
fn widen(item: &mut Item) -> Option<String> {
    let name = item.to.clone();
    let data = item.data.as_mut().filter(|data| data.options.contains_key("capped"))?;
    let mut options = data.options.clone();
    let mut bounds = widen_capped(&mut options, data)?;
    data.options = options;

    // A document displays its strings without escapes.
    let collection = serde_json::Value::from(name.coll.as_str());
    bounds.remove("collMod");
    let fields: String = bounds
        .iter()
        .map(|(field, bound)| format!(r#", "{field}": {bound}"#))
        .collect();
    let command = format!(r#"{{ "collMod": {collection}{fields} }}"#);
    Some(format!(
        "{name} holds more than its bounds, so the dump widens them; once it is restored, this command sets them again: {command}"
    ))
}

/// Removes the options and indexes that extended JSON cannot express, and returns their names.
fn leave_out(item: &mut Item) -> Vec<String> {
    let from = item.from.clone();
    let mut left_out = Vec::new();
    let Some(data) = &mut item.data else { return left_out };

    let options = data.options.iter().filter(|(_, value)| is_inexpressible(value));
    let options: Vec<String> = options.map(|(name, _)| name.clone()).collect();
    for name in options {
        data.options.remove(&name);
        left_out.push(format!("{name} of {from}"));
    }

    data.change_indexes(|indexes| {
        indexes.iter_mut().for_each(make_expiry_creatable);
        indexes.retain(|index| {
            let is_written = !index.values().any(is_inexpressible);
            if !is_written {
                left_out.push(index_label(index, &from));
            }
            is_written
        });
    });
    left_out
}

fn is_inexpressible(value: &Bson) -> bool {
    match value {
        Bson::Document(document) => {
            let means_a_type = document
                .keys()
                .next()
                .is_some_and(|name| TYPES.contains(&name.as_str()));
            means_a_type || document.values().any(is_inexpressible)
        }
        Bson::Array(values) => values.iter().any(is_inexpressible),
        value => definitions::has_other_text(value),
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;
    use headwater_model::Namespace;
    use headwater_point_in_time::source::PointInTimeView;

    use super::*;

    fn item(name: &str, kind: Kind, options: Document, indexes: Vec<Document>) -> Item {
        crate::examples::item(&format!("shop.{name}"), kind, options, indexes)
    }

    #[test]
    fn a_capped_collection_that_holds_more_than_its_size_is_made_larger() {
        let options = doc! { "capped": true, "size": 4096 };
        let mut small = item("small", Kind::Collection, options.clone(), vec![]);
        let mut full = item("full", Kind::Collection, options, vec![]);
        small.data.as_mut().unwrap().bytes = 4096;
        full.data.as_mut().unwrap().bytes = 1 << 20;
        let written = expressible(Chosen {
            items: vec![small, full],
            ..Chosen::default()
        });
        let size = |at: usize| written.items[at].data.as_ref().unwrap().options.get("size").cloned();
        assert_eq!(size(0), Some(Bson::Int32(4096)));
        assert!(size(1).unwrap().as_i64().unwrap() > 1 << 20);
        assert_eq!(written.remarks.len(), 1);
        assert!(
            written.remarks[0].contains(r#""cappedSize": 4096"#),
            "{}",
            written.remarks[0]
        );
    }

    #[test]
    fn what_readers_would_take_for_another_type_is_left_out_and_named() {
        let view = |name: &str, matched: Document| {
            let pipeline = vec![Bson::Document(doc! { "$match": matched })];
            let view = PointInTimeView {
                namespace: Namespace::new("shop", name),
                view_on: "c".to_owned(),
                pipeline,
                collation: None,
            };
            item(name, Kind::View(view), doc! {}, vec![])
        };
        let odd = doc! { "at": { "$gt": { "$date": "2020" } } };
        let plain = doc! { "at": { "$type": "string", "$gt": 5 } };
        let index = |name: &str, filter: &Document| doc! { "name": name, "partialFilterExpression": filter.clone() };
        let options = doc! { "validator": odd.clone(), "validationLevel": "strict" };
        let indexes = vec![index("odd", &odd), index("plain", &plain)];
        let written = expressible(Chosen {
            items: vec![
                view("v", odd),
                view("w", plain),
                item("c", Kind::Collection, options, indexes),
            ],
            ..Chosen::default()
        });
        let names: Vec<&str> = written.items.iter().map(|item| item.from.coll.as_str()).collect();
        assert_eq!(names, ["w", "c"]);
        let data = written.items[1].data.as_ref().unwrap();
        assert_eq!((data.options.len(), data.indexes.len()), (1, 1));
        let left_out: Vec<&str> = written
            .left_out
            .iter()
            .filter_map(|line| line.split(": ").next())
            .collect();
        assert_eq!(left_out, ["view shop.v", "validator of shop.c", "index odd of shop.c"]);
    }
}
