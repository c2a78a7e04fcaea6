//! Finds collections that delete documents by their age. Pure.

use bson::{Bson, Document};
use headwater_point_in_time::naming::{Chosen, Item, Kind};

use crate::load::create;

const OPTION: &str = "expireAfterSeconds";

/// Describes, for people, which collections will delete documents by themselves once they are restored.
pub fn expiring(chosen: &Chosen) -> Vec<String> {
    let items = chosen.items.iter();
    let described = items.flat_map(|item| expiries(item).map(move |how| format!("{}: {how}", item.to)));
    described.collect()
}

/// Removes every expiry, so that restored documents stay, however old they are.
pub fn without_expiry(mut chosen: Chosen) -> Chosen {
    for data in chosen.items.iter_mut().filter_map(|item| item.data.as_mut()) {
        data.options.remove(OPTION);
        data.change_indexes(|indexes| {
            for index in indexes {
                index.remove(OPTION);
                if let Ok(original) = index.get_document_mut("originalSpec") {
                    original.remove(OPTION);
                }
            }
        });
    }
    chosen
}

fn expiries(item: &Item) -> impl Iterator<Item = String> {
    let data = match item.kind {
        Kind::Collection | Kind::TimeSeries => item.data.as_ref(),
        _ => None,
    };

    let of_collection = data.and_then(|data| {
        let field = match data.options.get_document("timeseries") {
            Ok(timeseries) => timeseries.get_str("timeField").unwrap_or_default(),
            Err(_) => "_id",
        };
        Some(describe_expiry(data.options.get(OPTION)?, field))
    });

    // The index of a clustered collection repeats the expiry of the collection: report it once.
    let is_own = |index: &&Document| !index.contains_key("clustered");
    let indexes = data.into_iter().flat_map(|data| data.indexes.iter()).filter(is_own);
    let of_indexes = indexes.filter_map(|index| Some(describe_expiry(index.get(OPTION)?, first_field(index)?)));
    of_collection.into_iter().chain(of_indexes)
}

fn first_field(index: &Document) -> Option<&str> {
    index.get_document("key").ok()?.keys().next().map(String::as_str)
}

fn describe_expiry(seconds: &Bson, field: &str) -> String {
    let seconds = create::number(seconds).unwrap_or(0);
    const UNITS: [(i64, &str); 4] = [(86_400, "day"), (3600, "hour"), (60, "minute"), (1, "second")];
    let is_whole = |(size, _): &&(i64, &str)| seconds >= *size && seconds % size == 0;
    let (size, unit) = UNITS.iter().find(is_whole).unwrap_or(&(1, "second"));

    let number = seconds / size;
    let plural = if number == 1 { "" } else { "s" };
    format!("documents are deleted {number} {unit}{plural} after the time in their field {field}")
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    fn chosen(kind: Kind, options: Document, indexes: Vec<Document>) -> Chosen {
        let item = crate::examples::item("shop.c", kind, options, indexes);
        Chosen {
            items: vec![item],
            ..Chosen::default()
        }
    }

    #[test]
    fn every_kind_of_expiry_is_reported_and_can_be_left_off() {
        let index = doc! { "v": 2, "key": { "at": 1 }, "name": "at_1", "expireAfterSeconds": 3600 };
        let series = doc! { "timeseries": { "timeField": "t" }, "expireAfterSeconds": 172_800_i64 };
        for (chosen, expected) in [
            (
                chosen(Kind::Collection, doc! {}, vec![index]),
                "documents are deleted 1 hour after the time in their field at",
            ),
            (
                chosen(Kind::TimeSeries, series, vec![]),
                "documents are deleted 2 days after the time in their field t",
            ),
            (
                chosen(
                    Kind::Collection,
                    doc! { "clusteredIndex": {}, "expireAfterSeconds": 7200 },
                    vec![],
                ),
                "documents are deleted 2 hours after the time in their field _id",
            ),
        ] {
            assert_eq!(expiring(&chosen), [format!("shop.c: {expected}")]);
            let without = without_expiry(chosen);
            assert!(expiring(&without).is_empty());
            let data = without.items[0].data.as_ref().unwrap();
            assert!(!format!("{data:?}").contains("expireAfterSeconds"));
        }
    }
}
