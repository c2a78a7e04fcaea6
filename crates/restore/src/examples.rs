//! Collections and items for the tests of this crate.

use bson::Document;
use headwater_model::{CollectionUuid, Namespace};
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::source::PointInTimeCollection;

/// A collection without documents and indexes, whose UUID is the beginning of its name.
pub fn collection(name: &str, options: Document) -> PointInTimeCollection {
    let uuid = CollectionUuid(std::array::from_fn(|index| {
        name.as_bytes().get(index).copied().unwrap_or(0)
    }));
    PointInTimeCollection::empty(Namespace::parse(name).unwrap(), uuid, options, Vec::new())
}

/// An item without documents that keeps its name.
pub fn item(name: &str, kind: Kind, options: Document, indexes: Vec<Document>) -> Item {
    let name = Namespace::parse(name).unwrap();
    let data = PointInTimeCollection::empty(name.clone(), CollectionUuid([1; 16]), options, indexes);
    let data = (!matches!(kind, Kind::View(_))).then_some(data);
    Item::new(name, kind, data)
}
