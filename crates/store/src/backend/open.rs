//! Opening the backing stores that the settings name.

use std::sync::Arc;

use headwater_host::Host;
use headwater_model::StoreUri;

use super::bucket;
use super::directory::DirectoryObjects;
use super::mongodb::{self, BackingSet};
use super::split::{SplitObjects, StoreSelector, place};
use crate::objects::{Objects, StoreError};
use crate::ownership;

/// The addresses of the stores. All nodes of a cluster must have the same ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreUris {
    /// The store of blocks, images, and everything that has no store of its own.
    pub blocks: StoreUri,
    /// The store of oplog slices, if it is another one.
    pub oplog: Option<StoreUri>,
    /// The store of sync slices, if it is another one.
    pub sync: Option<StoreUri>,
}

impl StoreUris {
    /// One store for everything.
    pub fn one(uri: StoreUri) -> StoreUris {
        StoreUris {
            blocks: uri,
            oplog: None,
            sync: None,
        }
    }

    /// The parts that can have a store of their own, with their stores.
    pub fn parts(&self) -> [(&'static str, &StoreUri); 2] {
        [
            ("oplog", self.oplog.as_ref().unwrap_or(&self.blocks)),
            ("sync", self.sync.as_ref().unwrap_or(&self.blocks)),
        ]
    }

    /// The store of an object with this key.
    pub fn of(&self, key: &str) -> &StoreUri {
        let apart = match place(key) {
            StoreSelector::Blocks => &None,
            StoreSelector::Oplog => &self.oplog,
            StoreSelector::Sync => &self.sync,
        };
        apart.as_ref().unwrap_or(&self.blocks)
    }
}

/// The open stores, and one store that combines them.
pub struct Opened {
    /// All objects, whichever store they are in.
    pub objects: Arc<dyn Objects>,
    /// Each store with its address, that of the blocks first.
    pub stores: Vec<(StoreUri, Arc<dyn Objects>)>,
    /// The MongoDB replica sets among the stores: none of them may become a source.
    pub backing_sets: Vec<BackingSet>,
}

impl Opened {
    /// The stores besides that of the blocks.
    pub fn separate_stores(&self) -> impl Iterator<Item = &Arc<dyn Objects>> {
        self.stores.iter().skip(1).map(|(_, objects)| objects)
    }

    /// The store with this address.
    pub fn at(&self, place: &StoreUri) -> &Arc<dyn Objects> {
        let found = self.stores.iter().find(|(uri, _)| uri == place);
        found.map_or(&self.objects, |(_, objects)| objects)
    }

    /// Refuses stores from which a part was moved away.
    pub async fn require_in_use(&self, places: &StoreUris) -> Result<(), StoreError> {
        for (part, place) in places.parts() {
            if let Some(to) = ownership::moved_away(self.at(place).as_ref(), part).await? {
                let detail =
                    format!("the {part} slices are no longer stored in {place} but in {to}: change the settings");
                return Err(StoreError::refused(ownership::KEY, detail));
            }
        }
        Ok(())
    }
}

/// Opens all stores; fails if one of them does not keep its promises.
pub async fn open(places: &StoreUris, host: &Host) -> Result<Opened, StoreError> {
    let mut backing_sets = Vec::new();
    let blocks = open_one(&places.blocks, host, &mut backing_sets).await?;
    let mut stores = vec![(places.blocks.clone(), blocks.clone())];
    let mut apart = [None, None];
    for (opened, uri) in apart.iter_mut().zip([&places.oplog, &places.sync]) {
        if let Some(uri) = uri.as_ref().filter(|uri| **uri != places.blocks) {
            let objects = open_one(uri, host, &mut backing_sets).await?;
            stores.push((uri.clone(), objects.clone()));
            *opened = Some(objects);
        }
    }
    let objects = match apart {
        [None, None] => blocks,
        [oplog, sync] => Arc::new(SplitObjects { blocks, oplog, sync }),
    };
    Ok(Opened {
        objects,
        stores,
        backing_sets,
    })
}

async fn open_one(
    uri: &StoreUri,
    host: &Host,
    backing_sets: &mut Vec<BackingSet>,
) -> Result<Arc<dyn Objects>, StoreError> {
    match uri {
        StoreUri::File(folder) => Ok(Arc::new(DirectoryObjects::open(folder, host.blocking.clone()).await?)),
        StoreUri::S3(place) => bucket::amazon(place, host).await,
        StoreUri::Google(place) => bucket::google(place, host).await,
        StoreUri::Azure(place) => bucket::azure(place, host).await,
        StoreUri::Mongodb(place) => {
            let (objects, set) = mongodb::connect(place, host).await?;
            backing_sets.push(set);
            Ok(objects)
        }
    }
}
