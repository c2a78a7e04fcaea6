//! What the daemons get for the phase of lasting faults: a second copy, a master key, a channel and a follower's target.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_cluster::{Control, State};
use headwater_daemon_context::channels::{Channel, NotifyError};
use headwater_model::{AlertKind, MasterKeyId};
use headwater_protocol::integrity::AlertView;
use headwater_store::sealed::{KeyError, MasterKey, MasterKeys, Secret};

use crate::alarm::Pager;
use crate::mutants::{self, Mutant};
use crate::network::Peer;
use crate::obstacles::{Obstacle, OwnObstacles, Service};
use crate::store::Store;
use crate::target::SharedServer;

/// How long the client of a channel or of a key service waits for an answer.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The services of the phase, and what it watches.
pub struct Equipment {
    /// The store of the second copy.
    pub copy: Store,
    /// The target of the follower.
    pub target: SharedServer,
    /// The service that pages people.
    pub pager: Pager,
    /// The newest control state of each daemon. Whatever one of them shows is committed.
    pub states: RefCell<BTreeMap<Peer, Arc<State>>>,
}

/// The error of a call to a service, if the caller has an obstacle.
async fn pass(obstacle: Option<Obstacle>) -> Result<(), String> {
    match obstacle {
        None => Ok(()),
        Some(Obstacle::Hangs) => {
            tokio::time::sleep(CLIENT_TIMEOUT).await;
            Err("timed out".to_owned())
        }
        Some(_) => Err("permission denied".to_owned()),
    }
}

/// A service that has the master key, as one machine reaches it.
pub struct KeyService(pub OwnObstacles);

#[async_trait]
impl MasterKeys for KeyService {
    async fn current(&self) -> Result<MasterKeyId, KeyError> {
        MasterKeyId::new("master").map_err(|error| KeyError(error.to_string()))
    }

    async fn key(&self, id: &MasterKeyId) -> Result<MasterKey, KeyError> {
        pass(self.0.before(&Service::MasterKey)).await.map_err(KeyError)?;
        Ok(MasterKey::new(id.clone(), Secret::new([7; 32])))
    }
}

/// The pager, as one daemon reaches it.
pub struct PagerClient {
    /// The service.
    pub pager: Pager,
    /// The obstacles of the daemon's machine.
    pub obstacles: OwnObstacles,
    /// The daemon's control state, once it has started.
    pub control: Arc<OnceLock<Control>>,
}

impl PagerClient {
    /// Whether a daemon with the active mutant would not have sent this alert.
    fn withholds(&self, alert: &AlertView) -> bool {
        let is_relayed = alert.kind != AlertKind::NoLeader && self.control.get().is_some_and(|own| !own.is_leader());
        let is_about_key = alert.text.contains("master key");
        (is_relayed && mutants::is(Mutant::OnlyLeaderNotifies)) || (is_about_key && mutants::is(Mutant::LostKeyUntold))
    }
}

impl Channel for PagerClient {
    fn name(&self) -> &'static str {
        self.pager.name()
    }

    fn send(&self, alert: &AlertView) -> BoxFuture<'static, Result<(), NotifyError>> {
        let obstacle = self.obstacles.before(&Service::Channel);
        if obstacle.is_some() || self.withholds(alert) {
            return pass(obstacle).map(|passed| Ok(passed?)).boxed();
        }
        self.pager.send(alert)
    }
}
