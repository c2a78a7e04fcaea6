//! A store or second copy of a running daemon, with the verdict of its last probe. `doctor` and the leader's regular probe both
//! record theirs here; alerts and the admission of daemons read it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::alerts::StoreSafety;
use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_model::store_uri::Conditions;
use headwater_store::backend::open::{Access, OpenedStores, StoreUris, open};
use headwater_store::backend::probe::{self, Depth, Fault, Verdict};
use headwater_store::objects::{Objects, StoreError};
use headwater_store::{layout, ownership};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::context::NodeContext;

/// A store, and what its probes have shown.
pub struct ProbedStore {
    /// Its address.
    pub uri: StoreUri,
    kind: Kind,
    finding: Mutex<Finding>,
    /// When the last regular probe began, or else when the process did. It outlasts a leader's term, so elections delay no probe.
    last_turn: Mutex<Instant>,
}

enum Kind {
    /// It has been open since the start. A fault that was accepted then stays, since the connection may now hide it.
    Primary {
        objects: Arc<dyn Objects>,
        accepted: Option<Fault>,
    },
    /// Each probe connects to it, since only the leader has it open.
    Copy { name: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Unknown,
    Sound,
    Broken(Fault),
}

impl ProbedStore {
    fn new(uri: &StoreUri, kind: Kind, finding: Finding) -> Arc<ProbedStore> {
        Arc::new(ProbedStore {
            uri: uri.clone(),
            kind,
            finding: Mutex::new(finding),
            last_turn: Mutex::new(Instant::now()),
        })
    }

    /// The stores that were just opened.
    pub fn primaries(opened: &OpenedStores) -> Vec<Arc<ProbedStore>> {
        let stores = opened.stores.iter().map(|(uri, objects)| {
            let objects = objects.clone();
            let accepted = opened
                .accepted_faults
                .iter()
                .find(|(faulty_uri, _)| faulty_uri == uri)
                .map(|(_, fault)| *fault);
            let finding = accepted.map_or(Finding::Unknown, Finding::Broken);
            ProbedStore::new(uri, Kind::Primary { objects, accepted }, finding)
        });
        stores.collect()
    }

    /// A second copy.
    pub fn copy(name: String, uri: &StoreUri) -> Arc<ProbedStore> {
        ProbedStore::new(uri, Kind::Copy { name }, Finding::Unknown)
    }

    /// Its name, if it is a second copy.
    pub fn copy_name(&self) -> Option<&str> {
        match &self.kind {
            Kind::Primary { .. } => None,
            Kind::Copy { name } => Some(name),
        }
    }

    /// The subject of its alert.
    pub fn subject(&self) -> String {
        match self.copy_name() {
            Some(name) => format!("copy {name}"),
            None => format!("store {}", self.uri),
        }
    }

    /// Probes it, and records the verdict. A store that does not answer keeps its former one.
    pub async fn probe(&self, depth: Depth, host: &Host) -> Result<Verdict, StoreError> {
        let objects = self.open_if_claimed(host).await?;
        let mut verdict = probe::run(objects.as_ref(), depth, host).await?;
        if let Kind::Primary { accepted, .. } = &self.kind {
            verdict.fault = accepted.or(verdict.fault);
        }

        match verdict.fault {
            Some(fault) => *self.finding.lock() = Finding::Broken(fault),
            None if depth == Depth::Full => *self.finding.lock() = Finding::Sound,
            // A light probe cannot see every fault, so it clears none.
            None => {}
        }
        Ok(verdict)
    }

    /// Its objects. Nothing is written to a store without a claim, which may be a bare mount point.
    async fn open_if_claimed(&self, host: &Host) -> Result<Arc<dyn Objects>, StoreError> {
        if let Kind::Primary { objects, .. } = &self.kind {
            require_claim(objects.as_ref()).await?;
            return Ok(objects.clone());
        }

        let uris = StoreUris::one(self.uri.clone());
        let read_only = open(&uris, Access::Read, host).await?.objects;
        require_claim(read_only.as_ref()).await?;
        Ok(open(&uris, Access::Probe, host).await?.objects)
    }

    /// Whether the regular probe is due; if so, the next interval begins. A broken store gets none, since it would keep a
    /// version of each write that it should have rejected.
    pub fn take_turn(&self, interval: Duration) -> bool {
        let mut last_turn = self.last_turn.lock();
        let is_due = last_turn.elapsed() >= interval && self.fault().is_none();
        if is_due {
            *last_turn = Instant::now();
        }
        is_due
    }

    /// Whether it has no verdict that could begin or end an alert.
    pub fn is_unknown(&self) -> bool {
        *self.finding.lock() == Finding::Unknown
    }

    /// Forgets that it was sound, since the former leader may have found a fault later.
    pub fn forget_soundness(&self) {
        let mut finding = self.finding.lock();
        if *finding == Finding::Sound {
            *finding = Finding::Unknown;
        }
    }

    fn fault(&self) -> Option<Fault> {
        match *self.finding.lock() {
            Finding::Broken(fault) => Some(fault),
            Finding::Unknown | Finding::Sound => None,
        }
    }

    fn safety(&self, daemons: usize) -> StoreSafety {
        let has_one_writer = daemons <= 1 || self.copy_name().is_some();
        match *self.finding.lock() {
            Finding::Unknown => StoreSafety::Unknown,
            Finding::Sound => StoreSafety::Safe,
            // The user has accepted the fault in the store's URI, which is safe while only one daemon writes.
            Finding::Broken(_) if has_one_writer && self.uri.conditions() == Conditions::Warn => StoreSafety::Safe,
            Finding::Broken(fault) => StoreSafety::Unsafe(format!("{fault}: {}", fault.fix())),
        }
    }
}

impl fmt::Debug for ProbedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.subject())
    }
}

async fn require_claim(objects: &dyn Objects) -> Result<(), StoreError> {
    let owner = ownership::owner(objects).await?;
    owner
        .map(drop)
        .ok_or_else(|| StoreError::NotFound(layout::CLAIM.to_owned()))
}

/// The verdicts for the alerts. Only those of the leader count, since no other daemon keeps them current.
pub fn safeties(ctx: &NodeContext) -> Vec<(String, StoreSafety)> {
    let daemons = ctx.control.state().nodes.len();
    let is_leader = ctx.control.is_leader();
    let stores = ctx.tuning.probed_stores.iter().map(|store| {
        let safety = if is_leader {
            store.safety(daemons)
        } else {
            StoreSafety::Unknown
        };
        (store.subject(), safety)
    });
    stores.collect()
}

/// Why the stores cannot be shared with another daemon, if they cannot.
pub fn why_unshareable(stores: &[Arc<ProbedStore>]) -> Option<String> {
    let mut primaries = stores.iter().filter(|store| store.copy_name().is_none());
    primaries.find_map(|store| {
        Some(format!(
            "{}: {}: run a single daemon, or move the backups to another service: see `headwater store move --help`",
            store.uri,
            store.fault()?
        ))
    })
}
