//! What the store means for the state of every backup on this node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_cluster::Level;
use headwater_cluster::alerts::Condition;
use headwater_host::ExitReason;
use headwater_model::BackupState;
use headwater_store::health::StoreTrouble;

use crate::node::Node;

/// How long a daemon goes on after a failed fsync: long enough to open the alert and to send it. Then it ends, since only
/// another process can write to that store again.
const ENDS_AFTER: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Why nothing in an emptied store can be restored, and what to do.
pub const EMPTIED: &str = "the store has lost the objects of this cluster: check that it is mounted, and that no other \
                           program or lifecycle rule deletes objects there";

/// Starts the task that ends the process after a failed fsync.
pub(super) fn spawn(node: &Arc<Node>) {
    drop(node.ctx.host.spawn(end_after_failed_fsync(Arc::downgrade(node))));
}

async fn end_after_failed_fsync(node: Weak<Node>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        if let Some((span, StoreTrouble::NotDurable(error))) = node.store_health.trouble()
            && span >= ENDS_AFTER
        {
            let text = format!("an fsync of the store failed ({error}); check its disk, and start this daemon again");
            return node.ctx.host.exit.exit(ExitReason::Storage(text));
        }
    }
}

impl Node {
    /// The conditions that the store causes.
    pub(crate) fn store_conditions(&self) -> Vec<Condition> {
        let now_ms = self.ctx.host.clock.now_ms();
        let ago_ms = |span: Duration| Some(now_ms - i64::try_from(span.as_millis()).unwrap_or(0));
        let level = self.ctx.control.state().level;
        let trouble = self.store_health.trouble().map(|(span, trouble)| {
            let (state, reason) = described(trouble, level);
            Condition::problem(state, ago_ms(span), reason)
        });
        let emptied = *self.store_emptied.lock();
        let emptied =
            emptied.map(|since| Condition::problem(BackupState::Damaged, ago_ms(since.elapsed()), EMPTIED.to_owned()));
        trouble.into_iter().chain(emptied).collect()
    }
}

fn described(trouble: StoreTrouble, level: Level) -> (BackupState, String) {
    const GOES_ON: &str = "Nothing acknowledged is lost, and the backup continues by itself";
    // A daemon of an earlier release cannot read the newer state in the answer of another one.
    let unreachable = match level >= Level::THIRD {
        true => BackupState::StoreUnreachable,
        false => BackupState::Behind,
    };
    match trouble {
        StoreTrouble::Full => (
            BackupState::StoreFull,
            format!("the store is full: free or add space. {GOES_ON}"),
        ),
        StoreTrouble::Silent(None) => (
            unreachable,
            format!("the store does not answer: check its service or disk, and the network to it. {GOES_ON}"),
        ),
        StoreTrouble::Silent(Some(error)) => (unreachable, format!("requests to the store fail ({error}). {GOES_ON}")),
        StoreTrouble::NotDurable(error) => (
            unreachable,
            format!(
                "an fsync of the store failed ({error}): check its disk. This daemon acknowledges nothing more, and ends with \
                 exit code 74"
            ),
        ),
    }
}
