//! Opening the backing stores that the settings name.

use std::sync::Arc;

use futures::future::BoxFuture;
use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_model::store_uri::Conditions;

use super::bucket;
use super::directory::DirectoryObjects;
use super::mongodb::{self, BackingSet};
use super::probe::{self, Fault};
use super::read_only::ReadOnly;
use crate::layout::{self, StoreSelector};
use crate::objects::{Objects, StoreError};
use crate::ownership;
use crate::split::SplitObjects;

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
            (layout::oplog::NAME, self.oplog.as_ref().unwrap_or(&self.blocks)),
            (layout::sync::NAME, self.sync.as_ref().unwrap_or(&self.blocks)),
        ]
    }

    /// The store of an object with this key.
    pub fn uri_of(&self, key: &str) -> &StoreUri {
        let separate = match StoreSelector::of(key) {
            StoreSelector::Blocks => &None,
            StoreSelector::Oplog => &self.oplog,
            StoreSelector::Sync => &self.sync,
        };
        separate.as_ref().unwrap_or(&self.blocks)
    }
}

/// What a process does with a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It needs the rights to read and to list. Opening the store creates, tests and removes nothing.
    Read,
    /// It needs the right to write, too. Opening the store probes it.
    Write,
    /// Like `Write`, for a caller that only wants to run the probe itself.
    Probe,
}

/// The open stores, and one store that combines them.
pub struct OpenedStores {
    /// All objects, whichever store they are in.
    pub objects: Arc<dyn Objects>,
    /// Each store with its address, that of the blocks first.
    pub stores: Vec<(StoreUri, Arc<dyn Objects>)>,
    /// The MongoDB replica sets among the stores: none of them may become a source.
    pub backing_sets: Vec<BackingSet>,
    /// The stores that failed the probe, and are used as `conditions=warn` allows. They are safe for
    /// a single daemon only.
    pub accepted_faults: Vec<(StoreUri, Fault)>,
}

impl OpenedStores {
    /// The stores besides that of the blocks.
    pub fn separate_stores(&self) -> impl Iterator<Item = &Arc<dyn Objects>> {
        self.stores.iter().skip(1).map(|(_, objects)| objects)
    }

    /// The store with this address.
    pub fn at(&self, address: &StoreUri) -> &Arc<dyn Objects> {
        let found = self.stores.iter().find(|(uri, _)| uri == address);
        found.map_or(&self.objects, |(_, objects)| objects)
    }

    /// Rejects stores from which a part was moved away.
    pub async fn require_not_moved(&self, uris: &StoreUris) -> Result<(), StoreError> {
        for (part, uri) in uris.parts() {
            if let Some(to) = ownership::moved_away(self.at(uri).as_ref(), part).await? {
                let detail =
                    format!("the {part} slices are no longer stored in {uri} but in {to}: change the settings");
                return Err(StoreError::refused(layout::CLAIM, detail));
            }
        }
        Ok(())
    }
}

/// Opens all stores; fails if one of them does not keep its promises.
pub fn open<'a>(
    uris: &'a StoreUris,
    access: Access,
    host: &'a Host,
) -> BoxFuture<'a, Result<OpenedStores, StoreError>> {
    Box::pin(async move {
        let mut findings = Findings::default();
        let blocks = open_one(&uris.blocks, access, host, &mut findings).await?;
        let mut stores = vec![(uris.blocks.clone(), blocks.clone())];

        let mut separate = [None, None];
        for (opened, uri) in separate.iter_mut().zip([&uris.oplog, &uris.sync]) {
            if let Some(uri) = uri.as_ref().filter(|uri| **uri != uris.blocks) {
                let objects = open_one(uri, access, host, &mut findings).await?;
                stores.push((uri.clone(), objects.clone()));
                *opened = Some(objects);
            }
        }

        let objects = match separate {
            [None, None] => blocks,
            [oplog, sync] => Arc::new(SplitObjects { blocks, oplog, sync }),
        };
        Ok(OpenedStores {
            objects,
            stores,
            backing_sets: findings.backing_sets,
            accepted_faults: findings.accepted_faults,
        })
    })
}

/// What the stores have shown of themselves while they were opened; see [`OpenedStores`].
#[derive(Default)]
struct Findings {
    backing_sets: Vec<BackingSet>,
    accepted_faults: Vec<(StoreUri, Fault)>,
}

async fn open_one(
    uri: &StoreUri,
    access: Access,
    host: &Host,
    findings: &mut Findings,
) -> Result<Arc<dyn Objects>, StoreError> {
    let mut of_bucket = |opened: bucket::OpenedBucket| {
        if let Some(fault) = opened.fault {
            findings.accepted_faults.push((uri.clone(), fault));
        }
        opened.objects
    };

    let blocking = host.blocking.clone();
    let objects: Arc<dyn Objects> = match uri {
        StoreUri::File(directory) => Arc::new(match access {
            Access::Read => DirectoryObjects::open_to_read(directory, blocking).await?,
            Access::Write | Access::Probe => DirectoryObjects::open_with_reserve(directory, blocking).await?,
        }),
        StoreUri::S3(config) => of_bucket(bucket::amazon(config, access, host).await?),
        StoreUri::Google(config) => of_bucket(bucket::google(config, access, host).await?),
        StoreUri::Azure(config) => of_bucket(bucket::azure(config, access, host).await?),
        StoreUri::Mongodb(config) => {
            let (objects, set) = mongodb::connect(config, access, host).await?;
            findings.backing_sets.push(set);
            objects
        }
    };

    if access == Access::Write && matches!(uri, StoreUri::File(_) | StoreUri::Mongodb(_)) {
        match probe::admit(objects.as_ref(), Conditions::Required, host).await {
            Ok(_) => {}
            Err(error @ StoreError::Refused { .. }) => return Err(error),
            // Opening has shown that the settings are right, and a daemon can restore from a store that takes no writes.
            Err(error) => tracing::warn!(%error, "the store is not tested"),
        }
    }

    Ok(match access {
        Access::Read => Arc::new(ReadOnly(objects)),
        Access::Write | Access::Probe => objects,
    })
}
