//! Removes definitions that the metadata of a dump cannot express. Metadata are extended JSON: text is UTF-8, and some field
//! names denote a type. Tools would misinterpret a definition with such a name, or refuse the whole dump. Pure.

use bson::Bson;

use crate::definitions;
use crate::load::{never_expiring, widened};
use crate::naming::{Chosen, Item, Kind};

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

/// Removes definitions that a dump cannot express, and widens bounds that are too small for the documents. Adds a remark
/// for each change.
pub fn expressible(mut chosen: Chosen) -> Chosen {
    let mut left_out = Vec::new();
    chosen.items.retain(|item| match &item.kind {
        Kind::View(view) if view.pipeline.iter().any(is_beyond_json) => {
            left_out.push(format!("view {}", item.from));
            false
        }
        _ => true,
    });
    for item in &mut chosen.items {
        left_out.extend(leave_out(item));
        chosen.remarks.extend(widen(item));
    }
    let remark = |what: String| {
        format!(
            "{what} is left out: a dump cannot express text that is not UTF-8, nor names such as $date in a definition"
        )
    };
    chosen.remarks.extend(left_out.into_iter().map(remark));
    chosen
}

/// Widens a capped collection that holds more than its bounds allow: a restore of the dump would drop its oldest documents.
fn widen(item: &mut Item) -> Option<String> {
    let name = item.to.clone();
    let data = item.data.as_mut().filter(|data| data.options.contains_key("capped"))?;
    let mut options = data.options.clone();
    let mut bounds = widened(&mut options, data)?;
    data.options = options;
    bounds.insert("collMod", &name.coll);
    Some(format!(
        "{name} holds more than its bounds, so the dump widens them; once it is restored, this command sets them again: {bounds}"
    ))
}

fn leave_out(item: &mut Item) -> Vec<String> {
    let (from, mut left_out) = (item.from.clone(), Vec::new());
    let Some(data) = &mut item.data else { return left_out };
    let options = data.options.iter().filter(|(_, value)| is_beyond_json(value));
    let options: Vec<String> = options.map(|(name, _)| name.clone()).collect();
    for name in options {
        data.options.remove(&name);
        left_out.push(format!("{name} of {from}"));
    }
    data.indexes.iter_mut().for_each(never_expiring);
    data.indexes.retain(|index| {
        let is_written = !index.values().any(is_beyond_json);
        if !is_written {
            let name = index.get("name").map(definitions::shown).unwrap_or_default();
            left_out.push(format!("index {name} of {from}"));
        }
        is_written
    });
    left_out
}

fn is_beyond_json(value: &Bson) -> bool {
    match value {
        Bson::Document(document) => {
            let means_a_type = document
                .keys()
                .next()
                .is_some_and(|name| TYPES.contains(&name.as_str()));
            means_a_type || document.values().any(is_beyond_json)
        }
        Bson::Array(values) => values.iter().any(is_beyond_json),
        value => definitions::has_other_text(value),
    }
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};
    use headwater_model::{CollectionUuid, Namespace};

    use super::*;
    use crate::source::{PointInTimeCollection, PointInTimeView};

    fn item(name: &str, kind: Kind, options: Document, indexes: Vec<Document>) -> Item {
        let name = Namespace::new("shop", name);
        let data = PointInTimeCollection {
            namespace: name.clone(),
            uuid: CollectionUuid([1; 16]),
            options,
            indexes,
            documents: 0,
            bytes: 0,
            is_estimate: false,
        };
        Item {
            from: name.clone(),
            to: name,
            data: (!matches!(kind, Kind::View(_))).then_some(data),
            kind,
            databases: None,
        }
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
            .remarks
            .iter()
            .filter_map(|remark| remark.split(" is left out").next())
            .collect();
        assert_eq!(left_out, ["view shop.v", "validator of shop.c", "index odd of shop.c"]);
    }
}
