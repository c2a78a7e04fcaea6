//! Keeps room for new connections. When nearly all are in use, the owner that has the most loses the one that it has not used
//! for the longest time. A deadline would not do: a caller can open connections faster than they expire.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use actix_web::{HttpRequest, web};
use futures::future::{AbortHandle, abortable};
use headwater_model::{eviction, limits};
use parking_lot::Mutex;

/// Who has last used a connection.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// All callers that have shown no valid key count as one, since they may have many addresses.
    WithoutKey,
    /// The API key with this id.
    Key(String),
    /// The daemon with this number.
    Node(u64),
}

/// The client's address, and a number: a client may use its address again for another address of this machine.
type Id = (Option<SocketAddr>, u64);

struct Open {
    owner: Owner,
    used: u64,
    close: AbortHandle,
}

/// The open connections; shared by all workers of a process.
#[derive(Default)]
pub(crate) struct Connections(Mutex<Table>);

#[derive(Default)]
struct Table {
    open: BTreeMap<Id, Open>,
    /// Counts connections and requests, and so orders them.
    events: u64,
    evicted: u64,
}

struct Listed(Arc<Connections>, Id);

impl Drop for Listed {
    fn drop(&mut self) {
        self.0.0.lock().open.remove(&self.1);
    }
}

impl Connections {
    /// Runs `serving`, which owns the socket, until it ends or has to make room.
    pub(crate) async fn serve<E>(
        self: Arc<Self>,
        from: Option<SocketAddr>,
        serving: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let (serving, close) = abortable(serving);
        let id = self.0.lock().add(from, close);
        let _listed = Listed(self, id);
        serving.await.unwrap_or(Ok(()))
    }
}

impl Table {
    fn add(&mut self, from: Option<SocketAddr>, close: AbortHandle) -> Id {
        if self.open.len() >= limits::CONNECTIONS_KEPT
            && let Some((_, id)) = eviction::victim(self.open.iter().map(|(id, open)| (&open.owner, (open.used, *id))))
            && let Some(Open { owner, close, .. }) = self.open.remove(&id)
        {
            close.abort();
            self.evicted += 1;
            if self.evicted.is_power_of_two() {
                tracing::warn!(?owner, from = ?id.0, times = self.evicted, "too many connections: one is closed");
            }
        }
        self.events += 1;
        let (owner, used) = (Owner::WithoutKey, self.events);
        self.open.insert((from, used), Open { owner, used, close });
        (from, used)
    }
}

/// Records who has sent a request on its connection.
pub(crate) fn used_by(http: &HttpRequest, owner: Owner) {
    // The simulation has no connections.
    let Some(connections) = http.app_data::<web::Data<Connections>>() else {
        return;
    };
    let (table, from) = (&mut *connections.0.lock(), http.peer_addr());
    table.events += 1;
    if let Some((_, open)) = table.open.range_mut((from, 0)..(from, u64::MAX)).next_back() {
        (open.owner, open.used) = (owner, table.events);
    }
}
