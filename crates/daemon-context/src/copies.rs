//! The second copies in the settings of a node. `headwater_second_copy` writes them, and checks heal from them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::Retention;
use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_store::backend::open::{Access, StoreUris, open};
use headwater_store::health::{Monitored, StoreHealth};
use headwater_store::objects::{Objects, StoreError};
use tokio::sync::OnceCell;

/// One entry of `store.copies`. Cheap to clone.
#[derive(Clone)]
pub struct CopyTarget {
    /// Its name.
    pub name: String,
    /// The address of its store.
    pub uri: StoreUri,
    /// How long it keeps backups. No API key changes that.
    pub retention: Retention,
    /// The time between two transfers of oplog.
    pub interval: Duration,
    /// The store. It is opened at its first use, so that a lost copy keeps no daemon from starting.
    pub store: Arc<OnceCell<Arc<dyn Objects>>>,
    /// What the requests of this process to it have shown.
    pub health: Arc<StoreHealth>,
}

impl CopyTarget {
    /// Opens the store, once.
    pub async fn objects(&self, host: &Host) -> Result<Arc<dyn Objects>, StoreError> {
        let open_store = || async {
            let uris = StoreUris::one(self.uri.clone());
            let opened = open(&uris, Access::Write, host).await?;
            Ok(opened.objects)
        };
        let objects = self.store.get_or_try_init(open_store).await?.clone();
        let health = self.health.clone();
        Ok(Arc::new(Monitored { objects, health }))
    }
}

impl fmt::Debug for CopyTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.name, self.uri)
    }
}
