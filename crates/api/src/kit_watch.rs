//! Compares the last exported recovery kit with what the backups need now.
//!
//! An export tells only the store. Stores bill their requests, so the record is read often only while somebody waits for a new one.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_cluster::alerts::{AlertKind, KitStanding};
use headwater_cluster::times::rfc3339;
use headwater_cluster::{State, data_keys};
use headwater_daemon_context::context::NodeContext;
use headwater_model::{MasterKeyId, StoreUri};
use headwater_protocol::admin::KitView;
use headwater_store::kit_record::{KitRecord, StoreDigest};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

const UNRECORDED: &str = "no export of a recovery kit is recorded, so nobody is told when yours is outdated: export one with \
                          `headwater key export --config FILE --to-dir DIR`";

/// Who wants to know of the kit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asker {
    /// A user, who may just have exported one.
    User,
    /// The leader's check of the alerts.
    Monitor,
}

impl Asker {
    /// The pause between two reads while a new kit is expected.
    fn pause(self) -> Duration {
        match self {
            Asker::User => Duration::from_secs(2),
            Asker::Monitor => Duration::from_secs(15),
        }
    }

    /// How long it waits for the store. A status must also arrive while the store hangs.
    fn patience(self) -> Duration {
        match self {
            Asker::User => Duration::from_secs(1),
            Asker::Monitor => Duration::from_secs(3),
        }
    }
}

/// What this daemon last read of the kit.
#[derive(Default)]
pub(crate) struct KitWatch(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    /// When a read last began.
    asked: Option<Instant>,
    /// The master keys that were in use at the last read that succeeded. With other keys, its result may be outdated.
    keys_in_use: BTreeSet<MasterKeyId>,
    standing: KitStanding,
}

impl KitWatch {
    /// The result of the last read, if that still holds.
    pub(crate) fn standing(&self, state: &State) -> KitStanding {
        let seen = self.0.lock();
        if seen.keys_in_use == keys_in_use(state) {
            seen.standing.clone()
        } else {
            KitStanding::Unread
        }
    }

    /// What users see of the kit; `None` while the store has not answered.
    pub(crate) fn view(&self, state: &State) -> Option<KitView> {
        let (exported, lacks) = match self.standing(state) {
            KitStanding::Unread => return None,
            KitStanding::Unrecorded => (None, Vec::new()),
            KitStanding::Exported { at_ms, lacks } => (Some(rfc3339(at_ms)), lacks),
        };

        // Without encryption, a recovery needs only the store's address.
        let is_needed = data_keys::all(state).next().is_some();
        let remark = (exported.is_none() && is_needed).then(|| UNRECORDED.to_owned());
        Some(KitView {
            exported,
            lacks,
            remark,
        })
    }

    /// Reads the record again if that is due.
    pub(crate) async fn refresh(&self, ctx: &NodeContext, state: &State, asker: Asker) {
        let has_alert =
            (state.alerts.values()).any(|alert| alert.kind == AlertKind::KitOutdated && alert.ended_ms.is_none());
        let expects_news = match self.standing(state) {
            KitStanding::Unread => true,
            KitStanding::Unrecorded => has_alert || asker == Asker::User,
            KitStanding::Exported { lacks, .. } => has_alert || !lacks.is_empty(),
        };
        let pause = if expects_news {
            asker.pause()
        } else {
            ctx.tuning.probe_interval
        };

        let keys_in_use = keys_in_use(state);
        {
            let mut seen = self.0.lock();
            let is_due = seen.keys_in_use != keys_in_use || seen.asked.is_none_or(|asked| asked.elapsed() >= pause);
            if !is_due {
                return;
            }
            seen.asked = Some(Instant::now());
        }

        // A store that does not answer has alerts of its own.
        if let Ok(Ok(record)) = timeout(asker.patience(), KitRecord::read(ctx.objects.as_ref())).await {
            let mut seen = self.0.lock();
            seen.standing = judge(record, &keys_in_use, &ctx.tuning.recovery_stores);
            seen.keys_in_use = keys_in_use;
        }
    }
}

fn keys_in_use(state: &State) -> BTreeSet<MasterKeyId> {
    data_keys::all(state).map(|(_, key)| key.master.clone()).collect()
}

fn judge(record: Option<KitRecord>, keys_in_use: &BTreeSet<MasterKeyId>, stores: &[StoreUri]) -> KitStanding {
    let Some(record) = record else {
        return KitStanding::Unrecorded;
    };

    let keys = keys_in_use.difference(&record.master_keys);
    let stores = stores
        .iter()
        .filter(|store| !record.stores.contains(&StoreDigest::of(store)));
    let keys = keys.map(|key| format!("master key {key}"));
    let stores = stores.map(|store| format!("the address of {store}"));
    KitStanding::Exported {
        at_ms: record.exported_ms,
        lacks: keys.chain(stores).collect(),
    }
}
