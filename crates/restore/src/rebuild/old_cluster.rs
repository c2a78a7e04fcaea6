//! Divides the plan of a cluster among its members, for running servers and for data directories alike. Pure.

use headwater_model::ids::CONFIG_SHARD;
use headwater_point_in_time::naming::{Chosen, Item, Kind};
use headwater_point_in_time::routing::Owned;
use headwater_point_in_time::routing::catalog::Catalog;
use headwater_point_in_time::source::Source;

/// The backup of the old cluster.
pub struct OldCluster {
    /// Its catalog.
    pub catalog: Catalog<dyn Source>,
    /// What its routers showed. The members together must get that.
    pub planned: Chosen,
    /// What is restored to the config servers besides the routing tables and settings: the database `admin`.
    pub config_chosen: Chosen,
    /// What each shard owned, and what of it is restored.
    pub shards: Vec<(Owned, Chosen)>,
}

impl OldCluster {
    /// Each [`Chosen`] is what the request chooses of that source alone.
    pub fn new(catalog: Catalog<dyn Source>, planned: Chosen, of_config: Chosen, shards: Vec<(Owned, Chosen)>) -> Self {
        let is_account = |item: &Item| item.is_account() || item.kind == Kind::AuthSchema;
        // Config servers that are a shard too get the other collections of `admin` with the data of that shard.
        let is_shard = catalog.shards.contains_key(CONFIG_SHARD);
        let of_shard = |(owned, chosen): (Owned, Chosen)| {
            let share = share(chosen, |item| owned.shard() != CONFIG_SHARD || !is_account(item));
            (owned, share)
        };

        OldCluster {
            config_chosen: share(of_config, |item| {
                is_account(item) || (item.to.db == "admin" && !is_shard)
            }),
            shards: shards.into_iter().map(of_shard).collect(),
            catalog,
            planned,
        }
    }
}

/// Some items of a member. Remarks, omissions and search indexes belong to the whole cluster.
fn share(chosen: Chosen, takes: impl Fn(&Item) -> bool) -> Chosen {
    Chosen {
        items: chosen.items.into_iter().filter(takes).collect(),
        selection: chosen.selection,
        accounts: chosen.accounts,
        ..Chosen::default()
    }
}
