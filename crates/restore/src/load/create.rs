//! Builds the commands that create a collection as it was at the source. Pure.
//!
//! Begin with [`plan_creation`], which gives the [`CreatePlan`] of an item. If a target rejects its commands, `strip_optional` and
//! `without_collation_version` give weaker ones to try.

use bson::{Bson, Document, Uuid, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::source::PointInTimeCollection;
use headwater_point_in_time::timeseries;

use super::data_collection::DataCollection;
use super::features::Features;
use super::sharding::ShardPlan;

/// How an item is created.
#[derive(Clone, Debug, PartialEq)]
pub struct CreatePlan {
    /// The name under which it is created: its own, or a temporary one.
    pub name: Namespace,
    /// The `create` command; `None` for what every server has already.
    pub create: Option<Document>,
    /// Where the documents go.
    pub data: DataCollection,
    /// Index specifications, to be built once all documents are written.
    pub indexes: Vec<Document>,
    /// The `collMod` that sets the expiry, once all documents are counted: until then the server must not delete any.
    pub expire: Option<Document>,
    /// The `collMod` that sets the bounds of a capped collection that holds more than they allow, once all documents are counted:
    /// until then the server would drop the oldest.
    pub bounds: Option<Document>,
    /// Whether the index that the server adds to a new series is dropped, because the series had another one or none.
    pub drops_automatic_index: bool,
    /// How it is sharded before it gets documents, if the target is a mongos.
    pub(super) sharding: Option<ShardPlan>,
    /// What the target gets in another form, for people.
    pub remarks: Vec<String>,
    /// What it cannot get, with the reason.
    pub left_out: Vec<(String, String)>,
}

impl CreatePlan {
    /// Whether the server deletes documents by their age once the collection has its indexes and options.
    pub(super) fn can_expire(&self) -> bool {
        let expires = |index: &Document| index.contains_key("expireAfterSeconds");
        let mut of_key_index = self.last_changes().flat_map(|change| change.get_document("index"));
        self.expire.is_some() || self.indexes.iter().any(expires) || of_key_index.any(expires)
    }

    /// The `collMod` commands that must wait until all documents are counted.
    pub(super) fn last_changes(&self) -> impl Iterator<Item = &Document> {
        let of_key_index = self.sharding.as_ref().and_then(|sharding| sharding.completion.as_ref());
        self.bounds.iter().chain(&self.expire).chain(of_key_index)
    }

    /// How many indexes the load creates, with that of the shard key.
    pub(super) fn secondary_indexes(&self) -> u64 {
        let of_key = self.sharding.as_ref().and_then(|sharding| sharding.index.as_ref());
        self.indexes.iter().chain(of_key).count() as u64
    }

    /// A plan that creates nothing, for a collection that every server has already.
    fn nothing(name: &Namespace) -> CreatePlan {
        CreatePlan {
            name: name.clone(),
            create: None,
            data: DataCollection::ordinary(name.clone()),
            indexes: Vec::new(),
            expire: None,
            bounds: None,
            drops_automatic_index: false,
            sharding: None,
            remarks: Vec::new(),
            left_out: Vec::new(),
        }
    }
}

/// Decides how an item is created under the name `name`, at a target with these features.
pub fn plan_creation(item: &Item, name: &Namespace, features: Features) -> CreatePlan {
    let to = &item.to;
    let Some(data) = &item.data else {
        return match &item.kind {
            Kind::View(view) => {
                let mut create = doc! { "create": &name.coll };
                create.extend(view.options());
                CreatePlan {
                    create: Some(create),
                    ..CreatePlan::nothing(name)
                }
            }
            _ => CreatePlan::nothing(name),
        };
    };

    let (supported_options, remarks) = features.options(&data.options, to);
    let mut plan = CreatePlan {
        data: DataCollection::of(item, name, &supported_options, features),
        remarks,
        ..CreatePlan::nothing(name)
    };
    let options = match item.kind {
        Kind::Collection => supported_options,
        Kind::TimeSeries => timeseries::seen_options(&supported_options),
        // Accounts and settings are merged into collections that every server has.
        _ => return CreatePlan::nothing(name),
    };

    if data.options.get_bool("recordPreImages").is_ok_and(|is_on| is_on) && !options.contains_key("recordPreImages") {
        let reason = "the target does not support it; run collMod with changeStreamPreAndPostImages: { enabled: true }";
        plan.left_out
            .push((format!("recordPreImages of {to}"), reason.to_owned()));
    }
    plan.drops_automatic_index =
        timeseries::automatic_index(&data.options).is_some_and(|index| !data.indexes.contains(&index));

    let mut create = doc! { "create": &name.coll };
    for (option, value) in options {
        match option.as_str() {
            // State of the source server, not options.
            "temp" | "uuid" => {}
            "autoIndexId" => {
                if value == Bson::Boolean(false) {
                    plan.remarks.push(format!(
                        "{to} gets an index on _id, which it lacked: servers from 4.0 on require it"
                    ));
                }
            }
            "expireAfterSeconds" => plan.expire = Some(doc! { "collMod": &name.coll, "expireAfterSeconds": value }),
            _ => {
                create.insert(option, value);
            }
        }
    }
    if item.kind == Kind::Collection && data.is_capped() {
        plan.bounds = widen_capped(&mut create, data);
    }

    // The index on `_id` and a clustered index come with `create`. All others are built after the documents.
    for index in data.indexes.iter() {
        if index.get_str("name").is_ok_and(|index_name| index_name == "_id_") {
            if is_of_version_1(index) {
                create.insert("idIndex", portable_index(index));
            }
        } else if !index.contains_key("clustered") {
            let specification = match item.kind {
                Kind::TimeSeries => timeseries::seen_index(&data.options, index),
                _ => Some(portable_index(index)),
            };
            match specification {
                Some(specification) => plan
                    .indexes
                    .push(features.index(pin_index_options(specification, &data.options))),
                None => plan.left_out.push((
                    index_label(index, to),
                    "only the server itself can create it".to_owned(),
                )),
            }
        }
    }

    plan.create = Some(create);
    plan
}

/// The name of an index in the list of what was left out.
pub(crate) fn index_label(index: &Document, to: &Namespace) -> String {
    let name = index
        .get("name")
        .map(headwater_point_in_time::definitions::shown)
        .unwrap_or_default();
    format!("index {name} of {to}")
}

/// The command that creates the collection of an item's documents under the UUID that it had; `None` for an item without
/// documents of its own. For a time-series collection this creates what stores the buckets: its own `create` finds that
/// and adds the view, if the target has views for time series.
pub(super) fn with_uuid(item: &Item, plan: &CreatePlan, features: Features) -> Option<Document> {
    let data = item.data.as_ref()?;
    let plain_create = plan.create.as_ref()?;
    let name = if features.stores_series_under_own_name() {
        item.to.clone()
    } else {
        item.to_data()
    };

    let mut create = match item.kind {
        Kind::Collection => plain_create.clone(),
        Kind::TimeSeries => {
            let (mut options, _) = features.options(&data.options, &item.to);
            if features.stores_series_under_own_name() {
                // Such a collection is clustered, too, but has no validator.
                options = timeseries::seen_options(&options);
                options.insert("clusteredIndex", true);
            }
            let mut create = doc! { "create": &name.coll };
            let options = options.into_iter();
            create.extend(options.filter(|(name, _)| !matches!(name.as_str(), "uuid" | "expireAfterSeconds")));
            create
        }
        _ => return None,
    };

    let id_index = data
        .indexes
        .iter()
        .find(|index| index.get_str("name").is_ok_and(|name| name == "_id_"));
    if let Some(id_index) = id_index
        && !data.is_clustered()
    {
        // `applyOps` does not create the index on `_id` by itself, except a clustered one.
        create.insert("idIndex", portable_index(id_index));
    }

    let uuid = Uuid::from_bytes(data.uuid.0);
    let entry = doc! { "op": "c", "ns": format!("{}.$cmd", name.db), "ui": uuid, "o": create };
    Some(doc! { "applyOps": [entry] })
}

/// Additional size of a widened capped collection while its documents are written, since the server's overhead for each is not
/// known.
const CAPPED_SLACK: u64 = 1 << 20;

/// Widens the bounds of a capped collection that holds more than they allow, because documents grew or the bounds were lowered.
/// Returns the command that sets the original bounds afterwards: servers from 6.0 on then delete nothing before the next insert.
pub(crate) fn widen_capped(create: &mut Document, data: &PointInTimeCollection) -> Option<Document> {
    let bound = |name| create.get(name).and_then(number).and_then(|n| u64::try_from(n).ok());
    let size = bound("size").unwrap_or(0);
    let max = bound("max").unwrap_or(0);
    if data.bytes <= size && (max == 0 || data.documents <= max) {
        return None;
    }

    let mut restore_bounds = doc! { "collMod": create.get_str("create").unwrap_or_default() };
    if data.bytes > size {
        let needed = data.bytes.saturating_add(CAPPED_SLACK).max(size) as i64;
        let original_size = create.insert("size", needed);
        restore_bounds.insert("cappedSize", original_size);
    }
    if max > 0 && data.documents > max {
        let original_max = create.remove("max");
        restore_bounds.insert("cappedMax", original_max);
    }
    Some(restore_bounds)
}

/// An index as it must be sent to the target, so that servers neither add defaults of their own nor interpret a value
/// differently.
fn pin_index_options(mut index: Document, options: &Document) -> Document {
    // Without a collation the index would get that of the collection. Servers list none for an index that compares
    // bytes. An index of version 1 always compares bytes, and is rejected if it names a collation.
    if options.contains_key("collation") && !index.contains_key("collation") && !is_of_version_1(&index) {
        index.insert("collation", doc! { "locale": "simple" });
    }
    make_expiry_creatable(&mut index);
    index
}

/// Rewrites an index with an expiry that a server lists, but would reject or misread in that form.
pub(crate) fn make_expiry_creatable(index: &mut Document) {
    replace_nan_expiry(index);
    // The server rejects an expiry together with the two fields that it lists as the key of a text index.
    if index.contains_key("expireAfterSeconds")
        && let Some(key) = text_key(index)
    {
        index.insert("key", key);
    }
}

/// Replaces an expiry of NaN: some servers treat it as 0 and delete every document, newer ones never delete any.
pub(crate) fn replace_nan_expiry(index: &mut Document) {
    let seconds = index.get("expireAfterSeconds").and_then(Bson::as_f64);
    if seconds.is_some_and(f64::is_nan) {
        index.insert("expireAfterSeconds", i32::MAX);
    }
}

/// The key of a text index as its user wrote it, which is the fields that have a weight.
fn text_key(index: &Document) -> Option<Document> {
    let listed = index.get_document("key").ok()?;
    let weights = index.get_document("weights").ok()?;
    let mut key = Document::new();
    for (name, value) in listed {
        match name.as_str() {
            "_fts" => key.extend(weights.keys().map(|field| (field.clone(), Bson::from("text")))),
            "_ftsx" => {}
            _ => _ = key.insert(name, value.clone()),
        }
    }
    listed.contains_key("_fts").then_some(key)
}

/// Options that decide how documents are stored, or whether they can be. All others can be left out.
const ESSENTIAL: [&str; 9] = [
    "create",
    "capped",
    "size",
    "max",
    "collation",
    "timeseries",
    "clusteredIndex",
    "idIndex",
    "viewOn",
];

/// A `create` command without the options that the documents do not need, and the names of these options. `None` if there are
/// none, or if the command creates a view.
pub(super) fn strip_optional(command: &Document) -> Option<(Document, Vec<String>)> {
    if command.contains_key("viewOn") {
        return None;
    }

    if let Ok(entries) = command.get_array("applyOps") {
        let entry = entries.first()?.as_document()?;
        let (created, removed) = strip_optional(entry.get_document("o").ok()?)?;
        let mut entry = entry.clone();
        entry.insert("o", created);
        let mut command = command.clone();
        command.insert("applyOps", vec![entry]);
        return Some((command, removed));
    }

    let is_kept = |name: &str| ESSENTIAL.contains(&name) || name == "writeConcern";
    let removed: Vec<String> = command.keys().filter(|name| !is_kept(name)).cloned().collect();
    let mut command = command.clone();
    removed.iter().for_each(|name| _ = command.remove(name));
    (!removed.is_empty()).then_some((command, removed))
}

pub(crate) fn number(value: &Bson) -> Option<i64> {
    match value {
        Bson::Int32(n) => Some(i64::from(*n)),
        Bson::Int64(n) => Some(*n),
        Bson::Double(n) => Some(*n as i64),
        _ => None,
    }
}

/// An index without what one server lists and another rejects: the namespace, which servers before 4.4 wrote into every
/// index, and the collation `simple`, which servers from 9.0 on list for indexes of version 1.
pub(crate) fn portable_index(index: &Document) -> Document {
    let mut index = index.clone();
    index.remove("ns");
    if is_of_version_1(&index) {
        index.remove("collation");
    }
    index
}

fn is_of_version_1(index: &Document) -> bool {
    index.get("v").and_then(number) == Some(1)
}

/// The command without the versions of its collations, since the target may support only another version. `None` if it names
/// none.
pub(super) fn without_collation_version(command: &Document) -> Option<Document> {
    fn strip(document: &mut Document) -> bool {
        let collation = document.get_document_mut("collation");
        collation.is_ok_and(|c| c.remove("version").is_some())
    }

    let mut command = command.clone();
    let mut changed = strip(&mut command);
    if let Ok(index) = command.get_document_mut("idIndex") {
        changed |= strip(index);
    }

    for entry in command.get_array_mut("applyOps").into_iter().flatten() {
        let created = entry
            .as_document_mut()
            .and_then(|entry| entry.get_document_mut("o").ok());
        if let Some(created) = created
            && let Some(bare) = without_collation_version(created)
        {
            *created = bare;
            changed = true;
        }
    }

    if let Ok(indexes) = command.get_array_mut("indexes") {
        for index in indexes.iter_mut().filter_map(Bson::as_document_mut) {
            changed |= strip(index);
        }
    }
    changed.then_some(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan_creation(item: &Item) -> CreatePlan {
        super::plan_creation(item, &item.to, Features::of_release((6, 0)))
    }

    fn item(kind: Kind, options: Document, indexes: Vec<Document>) -> Item {
        Item {
            to: Namespace::new("shop", "new"),
            ..crate::examples::item("shop.old", kind, options, indexes)
        }
    }

    #[test]
    fn options_are_kept_as_they_were() {
        let options = doc! {
            "capped": true, "size": 4096_i64, "max": 3, "validator": { "a": { "$exists": true } },
            "storageEngine": { "wiredTiger": { "configString": "block_compressor=zlib" } }, "validationAction": "warn",
        };
        let mut expected = doc! { "create": "new" };
        expected.extend(options.clone());
        assert_eq!(
            plan_creation(&item(Kind::Collection, options, vec![])).create,
            Some(expected)
        );
    }

    #[test]
    fn marks_of_the_source_are_not_kept() {
        let options = doc! { "temp": false, "uuid": 1, "autoIndexId": false };
        let made = plan_creation(&item(Kind::Collection, options, vec![]));
        assert_eq!(made.create, Some(doc! { "create": "new" }));
        assert_eq!(made.remarks.len(), 1);
    }

    #[test]
    fn an_old_id_index_stays_old_and_a_clustered_one_is_not_built_apart() {
        let old = doc! { "v": 1, "key": { "_id": 1 }, "name": "_id_", "ns": "shop.old" };
        let made = plan_creation(&item(Kind::Collection, doc! {}, vec![old]));
        let id_index = doc! { "v": 1, "key": { "_id": 1 }, "name": "_id_" };
        assert_eq!(made.create, Some(doc! { "create": "new", "idIndex": id_index }));
        let clustered = doc! { "v": 2, "key": { "_id": 1 }, "name": "cl", "unique": true, "clustered": true };
        let other = doc! { "v": 2, "key": { "a": 1 }, "name": "a_1", "ns": "shop.old", "expireAfterSeconds": 5 };
        let made = plan_creation(&item(
            Kind::Collection,
            doc! { "clusteredIndex": {} },
            vec![clustered, other],
        ));
        assert_eq!(
            made.indexes,
            [doc! { "v": 2, "key": { "a": 1 }, "name": "a_1", "expireAfterSeconds": 5 }]
        );
    }

    #[test]
    fn nothing_expires_before_it_was_counted() {
        let options = doc! { "clusteredIndex": true, "timeseries": { "timeField": "t" }, "expireAfterSeconds": 60_i64 };
        let made = plan_creation(&item(Kind::TimeSeries, options, vec![]));
        assert_eq!(
            made.create,
            Some(doc! { "create": "new", "timeseries": { "timeField": "t" } })
        );
        assert_eq!(
            made.expire,
            Some(doc! { "collMod": "new", "expireAfterSeconds": 60_i64 })
        );
    }

    #[test]
    fn a_series_keeps_its_uuid_however_the_target_stores_it() {
        let options = doc! {
            "validator": {}, "clusteredIndex": true, "timeseries": { "timeField": "t" }, "expireAfterSeconds": 60_i64,
        };
        let item = item(Kind::TimeSeries, options, vec![]);
        let created = |release| {
            let features = Features::of_release(release);
            let command = with_uuid(&item, &super::plan_creation(&item, &item.to, features), features).unwrap();
            let entry = command.get_array("applyOps").unwrap()[0].as_document().unwrap().clone();
            entry.get_document("o").unwrap().clone()
        };
        let buckets = doc! {
            "create": "system.buckets.new", "validator": {}, "clusteredIndex": true, "timeseries": { "timeField": "t" },
        };
        assert_eq!(created((6, 0)), buckets);
        assert_eq!(created((8, 3)), buckets);
        let series = doc! {
            "create": "new", "clusteredIndex": true, "timeseries": { "timeField": "t", "fixedBucketing": false },
        };
        assert_eq!(created((9, 0)), series);
    }

    #[test]
    fn a_capped_collection_that_holds_more_than_its_bounds_gets_them_afterwards() {
        let made = |bytes: u64, documents: u64| {
            let mut item = item(
                Kind::Collection,
                doc! { "capped": true, "size": 4096, "max": 10 },
                vec![],
            );
            let data = item.data.as_mut().unwrap();
            (data.bytes, data.documents) = (bytes, documents);
            let made = plan_creation(&item);
            (made.create.unwrap(), made.bounds)
        };
        let within = doc! { "create": "new", "capped": true, "size": 4096, "max": 10 };
        assert_eq!(made(4096, 10), (within, None));
        let (create, bounds) = made(6000, 20);
        assert_eq!(
            create,
            doc! { "create": "new", "capped": true, "size": 6000_i64 + (1 << 20) }
        );
        assert_eq!(
            bounds,
            Some(doc! { "collMod": "new", "cappedSize": 4096, "cappedMax": 10 })
        );
        let (create, bounds) = made(100, 20);
        assert_eq!(create, doc! { "create": "new", "capped": true, "size": 4096 });
        assert_eq!(bounds, Some(doc! { "collMod": "new", "cappedMax": 10 }));
    }

    #[test]
    fn an_index_without_a_collation_does_not_get_that_of_its_collection() {
        let german = doc! { "locale": "de" };
        let indexes = vec![
            doc! { "v": 2, "key": { "_id": 1 }, "name": "_id_", "collation": german.clone() },
            doc! { "v": 2, "key": { "a": 1 }, "name": "a_1" },
            doc! { "v": 2, "key": { "b": 1 }, "name": "b_1", "collation": german.clone() },
            doc! { "v": 1, "key": { "c": 1 }, "name": "c_1" },
            doc! { "v": 1, "key": { "d": 1 }, "name": "d_1", "collation": { "locale": "simple" } },
        ];
        let simple = doc! { "locale": "simple" };
        let collations = |options: Document| -> Vec<Option<Document>> {
            let made = plan_creation(&item(Kind::Collection, options, indexes.clone()));
            made.indexes
                .iter()
                .map(|index| index.get_document("collation").cloned().ok())
                .collect()
        };
        assert_eq!(
            collations(doc! { "collation": german.clone() }),
            [Some(simple), Some(german.clone()), None, None]
        );
        assert_eq!(collations(doc! {}), [None, Some(german), None, None]);
    }

    #[test]
    fn a_text_index_with_an_expiry_has_the_key_of_its_user() {
        let listed = doc! { "p": 1, "_fts": "text", "_ftsx": 1, "s": -1 };
        let index = |more: Document| {
            let mut index = doc! { "v": 2, "key": listed.clone(), "name": "t", "weights": { "a": 1, "b": 3 } };
            index.extend(more);
            let made = plan_creation(&item(Kind::Collection, doc! {}, vec![index]));
            made.indexes[0].get_document("key").unwrap().clone()
        };
        assert_eq!(index(doc! {}), listed);
        let own = doc! { "p": 1, "a": "text", "b": "text", "s": -1 };
        assert_eq!(index(doc! { "expireAfterSeconds": 5 }), own);
    }

    #[test]
    fn an_expiry_that_is_no_number_deletes_nothing() {
        let index = doc! { "v": 2, "key": { "a": 1 }, "name": "a_1", "expireAfterSeconds": f64::NAN };
        let made = plan_creation(&item(Kind::Collection, doc! {}, vec![index]));
        assert_eq!(made.indexes[0].get("expireAfterSeconds"), Some(&Bson::Int32(i32::MAX)));
    }

    #[test]
    fn a_collection_can_be_made_without_what_its_documents_do_not_need() {
        let command =
            doc! { "create": "c", "capped": true, "size": 4096, "validator": { "$odd": 1 }, "writeConcern": {} };
        let (created, without) = strip_optional(&command).unwrap();
        assert_eq!(
            created,
            doc! { "create": "c", "capped": true, "size": 4096, "writeConcern": {} }
        );
        assert_eq!(without, ["validator"]);
        assert_eq!(strip_optional(&created), None);
        assert_eq!(
            strip_optional(&doc! { "create": "v", "viewOn": "c", "pipeline": [] }),
            None
        );
        let nested = doc! { "applyOps": [{ "op": "c", "o": command }], "writeConcern": {} };
        let (nested, without) = strip_optional(&nested).unwrap();
        assert_eq!(
            nested,
            doc! { "applyOps": [{ "op": "c", "o": created }], "writeConcern": {} }
        );
        assert_eq!(without, ["validator"]);
    }

    #[test]
    fn collation_versions_are_taken_out_wherever_they_stand() {
        let collation = doc! { "locale": "en", "version": "57.1" };
        let bare = doc! { "locale": "en" };
        let create =
            doc! { "create": "c", "collation": collation.clone(), "idIndex": { "collation": collation.clone() } };
        let stripped = doc! { "create": "c", "collation": bare.clone(), "idIndex": { "collation": bare.clone() } };
        assert_eq!(without_collation_version(&create), Some(stripped));
        let indexes = doc! { "createIndexes": "c", "indexes": [{ "collation": collation }] };
        let stripped = doc! { "createIndexes": "c", "indexes": [{ "collation": bare }] };
        assert_eq!(without_collation_version(&indexes), Some(stripped));
        assert_eq!(without_collation_version(&doc! { "create": "c" }), None);
    }
}
