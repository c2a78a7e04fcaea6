//! Writes the text of `<collection>.metadata.json`. Pure.

use bson::{Bson, Document};
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::timeseries;

use super::{EntryType, json};

/// Options, indexes, UUID, name and type of an item under its new name, as canonical extended JSON in mongodump's order. Indexes
/// on buckets that no user can have defined are left out.
pub fn metadata(item: &Item) -> String {
    let (options, indexes) = match (&item.kind, &item.data) {
        (Kind::View(view), _) => (view.options(), Vec::new()),
        (Kind::TimeSeries, Some(buckets)) => {
            let indexes = buckets
                .indexes
                .iter()
                .filter_map(|index| index_of_series(&buckets.options, index))
                .collect();
            (timeseries::seen_options(&buckets.options), indexes)
        }
        (_, Some(collection)) => (collection.options.clone(), collection.indexes.to_vec()),
        (_, None) => (Document::new(), Vec::new()),
    };

    let mut out = String::from("{");
    if !options.is_empty() {
        out.push_str("\"options\":");
        json::document(&mut out, &options);
        out.push(',');
    }

    out.push_str("\"indexes\":");
    json::value(&mut out, &Bson::from(indexes));
    if let Some(uuid) = item.uuid()
        && item.kind != Kind::TimeSeries
    {
        out.push_str(&format!(",\"uuid\":\"{uuid}\""));
    }

    out.push_str(",\"collectionName\":");
    json::text(&mut out, &item.to.coll);
    out.push_str(&format!(",\"type\":\"{}\"}}", EntryType::of(item).text()));
    out
}

fn index_of_series(buckets: &Document, index: &Document) -> Option<Document> {
    let mut user_index = timeseries::seen_index(buckets, index)?;
    // mongorestore takes a missing version for 1, which a series rejects.
    if let Some(version) = index.get("2dsphereIndexVersion") {
        user_index.insert("2dsphereIndexVersion", version);
    }
    Some(user_index)
}

#[cfg(test)]
mod tests {
    use bson::doc;
    use headwater_model::{CollectionUuid, Namespace};
    use headwater_point_in_time::source::PointInTimeView;

    use super::*;

    fn item(kind: Kind, options: Document, indexes: Vec<Document>) -> Item {
        let mut item = crate::examples::item("shop.old", kind, options, indexes);
        item.to = Namespace::new("shop", "new");
        if let Some(data) = &mut item.data {
            data.uuid = CollectionUuid([0xab; 16]);
        }
        item
    }

    #[test]
    fn metadata_is_written_as_mongodump_does() {
        let id = doc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" };
        let plain = item(Kind::Collection, doc! {}, vec![id.clone()]);
        assert_eq!(
            metadata(&plain),
            r#"{"indexes":[{"v":{"$numberInt":"2"},"key":{"_id":{"$numberInt":"1"}},"name":"_id_"}],"uuid":"abababababababababababababababab","collectionName":"new","type":"collection"}"#
        );
        let capped = item(Kind::Collection, doc! { "capped": true, "size": 4096 }, vec![]);
        assert_eq!(
            metadata(&capped),
            r#"{"options":{"capped":true,"size":{"$numberInt":"4096"}},"indexes":[],"uuid":"abababababababababababababababab","collectionName":"new","type":"collection"}"#
        );
    }

    #[test]
    fn a_view_has_metadata_only() {
        let view = PointInTimeView {
            namespace: Namespace::new("shop", "new"),
            view_on: "orders".into(),
            pipeline: vec![Bson::Document(doc! { "$match": {} })],
            collation: None,
        };
        assert_eq!(
            metadata(&item(Kind::View(view), doc! {}, vec![])),
            r#"{"options":{"viewOn":"orders","pipeline":[{"$match":{}}]},"indexes":[],"collectionName":"new","type":"view"}"#
        );
    }

    #[test]
    fn a_time_series_collection_is_described_as_its_user_sees_it() {
        let options = doc! { "validator": {}, "clusteredIndex": true, "timeseries": { "timeField": "t" } };
        let index = doc! { "key": { "control.min.t": 1, "control.max.t": 1 }, "name": "t_1" };
        assert_eq!(
            metadata(&item(Kind::TimeSeries, options, vec![index])),
            r#"{"options":{"timeseries":{"timeField":"t"}},"indexes":[{"key":{"t":{"$numberInt":"1"}},"name":"t_1"}],"collectionName":"new","type":"timeseries"}"#
        );
    }
}
