//! Shards the collections of a load whose target is a mongos.
//!
//! A collection is created, gets the backup's own index for its shard key, is sharded, and is then spread (see `spread`). Without
//! that index the server would add another one.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{Bson, Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::routing::Sharding;

use super::create::{CreatePlan, index_label};
use super::error::list_some;
use super::prepare::Survey;
use super::target::majority;
use super::{Load, LoadError, Target, advice};

/// The cluster behind a mongos.
#[derive(Clone, Debug, Default)]
pub(super) struct TargetCluster {
    /// The shards that are not being removed. It is empty if the user may not list them.
    pub shards: Vec<String>,
    /// How many members the smallest shard announces; 0 if the shards are not known.
    pub fewest_members: usize,
    /// The collections that have ranges in zones, as far as the user may read that. They need not exist.
    pub zoned: BTreeSet<Namespace>,
}

impl TargetCluster {
    pub async fn of(target: &Target) -> Result<TargetCluster, LoadError> {
        let listed = target
            .ask("admin", &doc! { "listShards": 1 })
            .await?
            .unwrap_or_default();
        let shards = listed
            .get_array("shards")
            .into_iter()
            .flatten()
            .filter_map(Bson::as_document);
        let staying = Vec::from_iter(shards.filter(|shard| !shard.get_bool("draining").unwrap_or(false)));
        let texts =
            |field: &str| Vec::from_iter(staying.iter().flat_map(|shard| shard.get_str(field)).map(str::to_owned));
        let fewest_members = texts("host").iter().map(|hosts| hosts.split(',').count()).min();

        let ranges = doc! { "distinct": "tags", "key": "ns" };
        let zoned = target.ask("config", &ranges).await?.unwrap_or_default();
        let zoned = zoned.get_array("values").into_iter().flatten().filter_map(Bson::as_str);
        Ok(TargetCluster {
            shards: texts("_id"),
            fewest_members: fewest_members.unwrap_or(0),
            zoned: zoned.filter_map(Namespace::parse).collect(),
        })
    }
}

/// How an empty collection is sharded.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ShardPlan {
    sharding: Arc<Sharding>,
    /// The index that is created first, visible and without its expiry. `None` if `create` or `shardCollection` brings it.
    pub index: Option<Document>,
    /// The `collMod` that gives this index its expiry or hides it, once all documents are counted.
    pub completion: Option<Document>,
    /// Whether the server adds an index that the backup lacks.
    adds_index: bool,
    /// The `shardCollection` command.
    command: Document,
    placement: Placement,
}

/// Who decides which shards get the documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placement {
    /// The load moves a range to each shard.
    Load,
    /// The server does, by the hashes or by the zones that the name has already.
    Server,
    /// The user may not move chunks, so all go to one shard until the balancer comes.
    Balancer,
}

impl ShardPlan {
    /// Whether an index at the target is the one that the server has added.
    pub fn has_added(&self, index: &Document) -> bool {
        let has_key = index
            .get_document("key")
            .is_ok_and(|key| self.sharding.key.is_prefix_of(key));
        self.adds_index && has_key
    }
}

/// Adds the sharding to a plan, if the item was sharded and the target is a mongos. Pure.
pub(super) fn add_to(plan: &mut CreatePlan, item: &Item, survey: &Survey) {
    let (Some(cluster), Some(data)) = (&survey.cluster, &item.data) else {
        return;
    };
    let Some(sharding) = &data.sharding else { return };

    let stored_index = sharding.index(data);
    let is_key_index = |index: &Document| stored_index.is_some_and(|stored| stored.get("name") == index.get("name"));
    let position = plan.indexes.iter().position(is_key_index);
    let mut index = position.map(|position| plan.indexes.remove(position));
    let completion = index.as_mut().and_then(|index| postpone_options(index, &plan.name));

    // For a series of 6.0, `shardCollection` itself makes an index that no user can create, and makes it again on that release.
    let label = stored_index.map(|stored| index_label(stored, &item.to));
    let is_of_key = |(what, _): &(String, String)| Some(what) == label.as_ref();
    if item.kind == Kind::TimeSeries && survey.features.indexes_bucket_keys_directly() {
        plan.left_out.retain(|omission| !is_of_key(omission));
    }
    let adds_index = stored_index.is_none() || plan.left_out.iter().any(is_of_key);
    if adds_index {
        plan.remarks
            .push(format!("{} gets a new index for its shard key", item.to));
    }

    let placement = if sharding.key.begins_with_hash() || survey.has_zones(item, &plan.name) {
        Placement::Server
    } else if cluster.shards.is_empty() || !survey.rights.may_move_chunks(&item.data_of(&plan.name)) {
        Placement::Balancer
    } else {
        Placement::Load
    };

    let mut command = sharding.command(data, &plan.name);
    command.insert("writeConcern", majority());
    plan.sharding = Some(ShardPlan {
        sharding: sharding.clone(),
        index,
        completion,
        adds_index,
        command,
        placement,
    });
}

/// Takes the options out of an index that it must not have during the load, and returns the command that sets them.
fn postpone_options(index: &mut Document, collection: &Namespace) -> Option<Document> {
    let mut change = doc! { "name": index.get("name") };
    for option in ["expireAfterSeconds", "hidden"] {
        change.extend(index.remove(option).map(|value| (option.to_owned(), value)));
    }
    (change.len() > 1).then(|| doc! { "collMod": &collection.coll, "index": change })
}

/// What the user should know about the sharding before the load begins. Pure.
pub(super) fn warnings(items: &[(&Item, CreatePlan)], survey: &Survey, replaces: bool) -> Vec<String> {
    let names_where = |test: &dyn Fn(&Item, &CreatePlan) -> bool| {
        let found = items.iter().filter(|(item, plan)| test(item, plan));
        let names = Vec::from_iter(found.map(|(item, _)| item.to.clone()));
        (!names.is_empty()).then(|| list_some(&names))
    };

    let unspread = names_where(&|_, plan| {
        plan.sharding
            .as_ref()
            .is_some_and(|own| own.placement == Placement::Balancer)
    });
    let unspread = unspread.map(|names| {
        let advice = advice::sharding(survey.about.provider);
        format!("loaded into one shard, since the user may not move chunks: {names}; {advice}")
    });

    let unzoned = names_where(&|item, _| replaces && survey.has_zones(item, &item.to));
    let unzoned =
        unzoned.map(|names| format!("--drop also removes the ranges of zones that the target has for {names}"));
    unspread.into_iter().chain(unzoned).collect()
}

impl Load<'_> {
    /// Shards a collection that was just created, if its plan says so.
    pub(super) async fn shard(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let Some(own) = &plan.sharding else { return Ok(()) };

        if let Some(index) = &own.index {
            self.create_indexes(&item.to, &plan.name.coll, vec![index.clone()])
                .await?;
        }
        let sharded = self.target.try_run("admin", &own.command).await.map(drop);
        sharded.map_err(|error| self.target.error(&format!("shardCollection of {}", item.to), &error))
    }

    /// Spreads a collection that was just sharded, unless the server or the balancer places its chunks.
    pub(super) async fn place_chunks(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        match (&self.survey.cluster, &plan.sharding) {
            (Some(cluster), Some(own)) if own.placement == Placement::Load => {
                self.spread(item, plan, &own.sharding.key, &cluster.shards).await
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_point_in_time::routing::ShardKey;

    use super::*;
    use crate::load::create::plan_creation;
    use crate::load::features::Features;
    use crate::load::rights::Rights;

    fn survey(zoned: &[&str], actions: &[&str]) -> Survey {
        let privilege = doc! { "resource": { "db": "", "collection": "" }, "actions": actions };
        let status = doc! { "authInfo": { "authenticatedUsers": [1], "authenticatedUserPrivileges": [privilege] } };
        Survey {
            about: Default::default(),
            features: Features::of_release((8, 0)),
            names: BTreeSet::new(),
            stale_state: BTreeSet::new(),
            rights: Rights::of(&status),
            free_bytes: None,
            cluster: Some(TargetCluster {
                shards: vec!["a".to_owned(), "b".to_owned()],
                fewest_members: 1,
                zoned: zoned.iter().copied().filter_map(Namespace::parse).collect(),
            }),
        }
    }

    fn planned(key: &Document, indexes: Vec<Document>, survey: &Survey) -> (Item, CreatePlan) {
        let mut item = crate::examples::item("shop.c", Kind::Collection, doc! {}, indexes);
        item.data.as_mut().unwrap().sharding = Sharding::read(&ShardKey::read(key).unwrap(), &doc! {}).map(Arc::new);
        let mut plan = plan_creation(&item, &item.to, survey.features);
        add_to(&mut plan, &item, survey);
        (item, plan)
    }

    #[test]
    fn the_index_of_the_key_comes_first_and_expires_nothing_during_the_load() {
        let expiring = doc! { "key": { "at": 1 }, "name": "mine", "expireAfterSeconds": 5 };
        let other = doc! { "key": { "x": 1 }, "name": "x_1" };
        let (_, plan) = planned(&doc! { "at": 1 }, vec![other.clone(), expiring], &survey(&[], &[]));

        assert!(plan.can_expire() && plan.remarks.is_empty());
        assert_eq!(plan.indexes, [other]);
        let own = plan.sharding.unwrap();
        assert_eq!(own.index, Some(doc! { "key": { "at": 1 }, "name": "mine" }));
        let expire = doc! { "collMod": "c", "index": { "name": "mine", "expireAfterSeconds": 5 } };
        assert_eq!(own.completion, Some(expire));
    }

    #[test]
    fn a_hidden_index_of_the_key_is_hidden_after_the_load() {
        let key = doc! { "k": "hashed" };
        let hidden = doc! { "key": &key, "name": "mine", "hidden": true };
        let (_, plan) = planned(&key, vec![hidden], &survey(&[], &[]));

        assert!(!plan.can_expire() && plan.indexes.is_empty() && plan.remarks.is_empty());
        let hide = doc! { "collMod": "c", "index": { "name": "mine", "hidden": true } };
        assert_eq!(Vec::from_iter(plan.last_changes()), [&hide]);
    }

    #[test]
    fn an_index_that_the_server_adds_is_announced() {
        let key = doc! { "k": "hashed" };
        let (_, plan) = planned(&key, Vec::new(), &survey(&[], &[]));
        assert_eq!(plan.remarks, ["shop.c gets a new index for its shard key"]);
        let own = plan.sharding.unwrap();
        assert!(own.has_added(&doc! { "key": key }) && !own.has_added(&doc! { "key": { "k": 1 } }));
    }

    #[test]
    fn a_load_moves_chunks_only_if_it_may_and_the_server_does_not_place_them() {
        let (ranged, hashed) = (doc! { "k": 1, "h": "hashed" }, doc! { "h": "hashed" });
        for (key, survey, placement, warning) in [
            (&ranged, survey(&[], &["moveChunk"]), Placement::Load, ""),
            (&ranged, survey(&[], &[]), Placement::Balancer, "role clusterManager"),
            (&hashed, survey(&[], &[]), Placement::Server, ""),
            (
                &ranged,
                survey(&["shop.c"], &["moveChunk"]),
                Placement::Server,
                "removes the ranges of zones",
            ),
        ] {
            let (item, plan) = planned(key, Vec::new(), &survey);
            assert_eq!(plan.sharding.as_ref().unwrap().placement, placement);
            let said = warnings(&[(&item, plan)], &survey, true).join("");
            assert!(
                said.contains(warning) && said.is_empty() == warning.is_empty(),
                "{said}"
            );
        }
    }

    #[test]
    fn a_replica_set_gets_no_shard_key() {
        let survey = Survey {
            cluster: None,
            ..survey(&[], &[])
        };
        assert_eq!(planned(&doc! { "k": 1 }, Vec::new(), &survey).1.sharding, None);
    }
}
