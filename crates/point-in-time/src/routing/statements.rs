//! Statements for mongosh that give restored collections what they lack of their sharding.

use std::collections::BTreeSet;

use bson::{Bson, Document, doc};
use headwater_model::{Namespace, limits};
use serde_json::json;

use super::{RoutingError, Sharding, documents};
use crate::naming::{Chosen, Item};
use crate::source::{PointInTimeCollection, Source};

/// The zones of a cluster, as its config servers store them.
#[derive(Clone, Debug, Default)]
pub struct Zones {
    /// The documents of `config.shards`, with the zones of each in `tags`.
    shards: Vec<Document>,
    /// The documents of `config.tags`.
    ranges: Vec<Document>,
}

/// Whether the bounds of zones may be shown. They are values of documents, which rules may hide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bounds {
    /// Each range gets its statement.
    Shown,
    /// A comment stands for the ranges of a collection.
    Hidden,
}

impl Zones {
    /// Reads them from the config servers.
    pub async fn read(config: &dyn Source) -> Result<Zones, RoutingError> {
        Ok(Zones {
            shards: documents(config, "shards").await?,
            ranges: documents(config, "tags").await?,
        })
    }

    /// The statements that put the chosen collections into their zones. They name the shards of the source.
    pub fn statements(&self, chosen: &Chosen, bounds: Bounds) -> Vec<String> {
        let mut zones = BTreeSet::new();
        let mut of_ranges = Vec::new();
        for (item, data, _) in sharded(chosen) {
            let stored_name = data.namespace.to_string();
            let is_own = |range: &&Document| range.get_str("ns").is_ok_and(|name| name == stored_name);
            let ranges = Vec::from_iter(self.ranges.iter().filter(is_own));
            zones.extend(ranges.iter().filter_map(|range| range.get_str("tag").ok()));

            let name = routed_name(item, data).to_string();
            match bounds {
                Bounds::Shown => of_ranges.extend(ranges.iter().map(|range| range_statement(&name, range))),
                Bounds::Hidden if ranges.is_empty() => {}
                Bounds::Hidden => of_ranges.push(format!(
                    "// a plan without rules shows the ranges of the zones of {}",
                    json!(name)
                )),
            }
        }

        let mut statements = Vec::new();
        for shard in &self.shards {
            let tags = shard.get_array("tags").into_iter().flatten().filter_map(Bson::as_str);
            let assign = |zone: &str| admin_command(&doc! { "addShardToZone": shard.get("_id"), "zone": zone });
            statements.extend(tags.filter(|zone| zones.contains(zone)).map(assign));
        }
        statements.extend(of_ranges);
        statements
    }
}

fn range_statement(name: &str, range: &Document) -> String {
    admin_command(&doc! {
        "updateZoneKeyRange": name, "min": range.get("min"), "max": range.get("max"), "zone": range.get("tag"),
    })
}

/// The chosen collections that were sharded.
pub fn sharded(chosen: &Chosen) -> impl Iterator<Item = (&Item, &PointInTimeCollection, &Sharding)> {
    chosen.items.iter().filter_map(|item| {
        let data = item.data.as_ref()?;
        Some((item, data, data.sharding.as_deref()?))
    })
}

/// The name under which a cluster like the source tracks a restored collection. For a time series before 9.0, that is the name of
/// its buckets.
fn routed_name(item: &Item, data: &PointInTimeCollection) -> Namespace {
    if data.namespace == item.from {
        item.to.clone()
    } else {
        item.to_data()
    }
}

/// The statements that shard the chosen collections, once these have their documents and indexes.
pub fn of_shard_keys(chosen: &Chosen) -> Vec<String> {
    let mut statements = Vec::new();
    for (item, data, sharding) in sharded(chosen) {
        if sharding.index(data).is_none() {
            statements.push(format!(
                r#"db.getSiblingDB({}).getCollection({}).createIndex({}, {{ collation: {{ locale: "simple" }} }})"#,
                json!(item.to.db),
                json!(item.to.coll),
                object(&sharding.user_key(data))
            ));
        }
        statements.push(admin_command(&sharding.command(data, &item.to)));
    }
    statements
}

/// The statements that give the chosen collections their own settings of the balancer.
pub fn of_balancing(chosen: &Chosen) -> Vec<String> {
    let mut statements = Vec::new();
    for (item, data, sharding) in sharded(chosen) {
        let name = routed_name(item, data).to_string();
        if sharding.is_balancer_off {
            statements.push(format!("sh.disableBalancing({})", json!(name)));
        }

        let mut command = doc! { "configureCollectionBalancing": name };
        if let Some(bytes) = sharding.chunk_bytes {
            command.insert("chunkSize", (bytes / limits::MIB as i64) as i32);
        }
        if sharding.is_merger_off {
            command.insert("enableAutoMerger", false);
        }
        if command.len() > 1 {
            statements.push(admin_command(&command));
        }
    }
    statements
}

fn admin_command(command: &Document) -> String {
    format!("db.adminCommand({})", object(command))
}

fn object(document: &Document) -> String {
    let field = |(name, value): (&String, &Bson)| format!("{}: {}", json!(name), expression(value));
    format!("{{ {} }}", Vec::from_iter(document.iter().map(field)).join(", "))
}

/// A value in JavaScript, whose own numbers would round a hash.
fn expression(value: &Bson) -> String {
    match value {
        Bson::Document(document) => object(document),
        Bson::MinKey => "MinKey()".to_owned(),
        Bson::MaxKey => "MaxKey()".to_owned(),
        Bson::Int64(number) => format!(r#"NumberLong("{number}")"#),
        Bson::Int32(_) | Bson::String(_) | Bson::Boolean(_) | Bson::Null => {
            value.clone().into_relaxed_extjson().to_string()
        }
        _ => format!("EJSON.deserialize({})", value.clone().into_canonical_extjson()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::naming::Kind;
    use crate::routing::ShardKey;

    /// `old.c`, which is restored as `new."c`.
    fn chosen(row: &Document) -> Chosen {
        let mut data = PointInTimeCollection::example("old.c", doc! { "collation": { "locale": "de" } });
        let key = ShardKey::read(&doc! { "k": "hashed" }).unwrap();
        data.sharding = Sharding::read(&key, row).map(Into::into);
        let mut item = Item::new(data.namespace.clone(), Kind::Collection, Some(data));
        item.to = Namespace::new("new", "\"c");
        Chosen {
            items: vec![item],
            ..Chosen::default()
        }
    }

    #[test]
    fn a_key_without_an_index_gets_one_and_names_stay_text() {
        assert_eq!(
            of_shard_keys(&chosen(&doc! {})),
            [
                r#"db.getSiblingDB("new").getCollection("\"c").createIndex({ "k": "hashed" }, { collation: { locale: "simple" } })"#,
                r#"db.adminCommand({ "shardCollection": "new.\"c", "key": { "k": "hashed" }, "collation": { "locale": "simple" } })"#,
            ]
        );
        assert!(of_shard_keys(&chosen(&doc! { "unsplittable": true })).is_empty());
    }

    #[test]
    fn only_a_collection_with_its_own_settings_of_the_balancer_needs_statements() {
        assert!(of_balancing(&chosen(&doc! { "noBalance": false, "enableAutoMerge": true })).is_empty());
        let row = doc! { "noBalance": true, "maxChunkSizeBytes": 7_i64 << 20, "enableAutoMerge": false };
        assert_eq!(
            of_balancing(&chosen(&row)),
            [
                r#"sh.disableBalancing("new.\"c")"#,
                r#"db.adminCommand({ "configureCollectionBalancing": "new.\"c", "chunkSize": 7, "enableAutoMerger": false })"#,
            ]
        );
    }

    #[test]
    fn zones_keep_exact_bounds_unless_rules_may_hide_them() {
        let range = |ns: &str, zone: &str| {
            doc! { "ns": ns, "tag": zone, "min": { "k": i64::MAX - 1 }, "max": { "k": Bson::MaxKey } }
        };
        let zones = Zones {
            shards: vec![doc! { "_id": "sh0", "tags": ["eu", "us"] }, doc! { "_id": "sh1" }],
            ranges: vec![range("old.c", "eu"), range("old.other", "us")],
        };
        let assignment = r#"db.adminCommand({ "addShardToZone": "sh0", "zone": "eu" })"#;
        assert_eq!(
            zones.statements(&chosen(&doc! {}), Bounds::Shown),
            [
                assignment,
                r#"db.adminCommand({ "updateZoneKeyRange": "new.\"c", "min": { "k": NumberLong("9223372036854775806") }, "max": { "k": MaxKey() }, "zone": "eu" })"#,
            ]
        );
        assert_eq!(
            zones.statements(&chosen(&doc! {}), Bounds::Hidden),
            [
                assignment,
                r#"// a plan without rules shows the ranges of the zones of "new.\"c""#
            ]
        );
    }
}
