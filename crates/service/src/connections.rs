//! Keeps room for new connections. When nearly all are in use, the owner that has the most loses the one that it has not used
//! for the longest time. A deadline would not do: a caller can open connections faster than they expire.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use actix_web::{HttpRequest, web};
use futures::future::{AbortHandle, abortable};
use headwater_model::{eviction, limits};
use parking_lot::Mutex;

/// Beyond so many connections, each new one closes another. The rest is room for those that are being closed.
const CONNECTIONS_KEPT: usize = limits::CONNECTIONS_MAX - 32;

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

struct OpenConnection {
    owner: Owner,
    /// The value of [`Table::events`] at its last request.
    last_used: u64,
    close: AbortHandle,
}

/// The open connections; shared by all workers of a process.
#[derive(Default)]
pub(crate) struct Connections(Mutex<Table>);

#[derive(Default)]
struct Table {
    open: BTreeMap<Id, OpenConnection>,
    /// Counts connections and requests, and so orders them.
    events: u64,
    evicted: u64,
}

/// Removes a connection from the table when it is dropped.
struct Registration {
    connections: Arc<Connections>,
    id: Id,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.connections.0.lock().open.remove(&self.id);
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
        let _registration = Registration { connections: self, id };
        serving.await.unwrap_or(Ok(()))
    }
}

impl Table {
    fn add(&mut self, from: Option<SocketAddr>, close: AbortHandle) -> Id {
        if self.open.len() >= CONNECTIONS_KEPT
            && let Some((_, id)) =
                eviction::victim(self.open.iter().map(|(id, open)| (&open.owner, (open.last_used, *id))))
            && let Some(OpenConnection { owner, close, .. }) = self.open.remove(&id)
        {
            close.abort();
            self.evicted += 1;
            if self.evicted.is_power_of_two() {
                tracing::warn!(?owner, from = ?id.0, times = self.evicted, "too many connections: one is closed");
            }
        }

        self.events += 1;
        let id = (from, self.events);
        let connection = OpenConnection {
            owner: Owner::WithoutKey,
            last_used: self.events,
            close,
        };
        self.open.insert(id, connection);
        id
    }
}

/// Records who has sent a request on its connection.
pub(crate) fn record_use(http: &HttpRequest, owner: Owner) {
    // The simulation has no connections.
    let Some(connections) = http.app_data::<web::Data<Connections>>() else {
        return;
    };

    let table = &mut *connections.0.lock();
    let from = http.peer_addr();
    table.events += 1;
    if let Some((_, open)) = table.open.range_mut((from, 0)..(from, u64::MAX)).next_back() {
        open.owner = owner;
        open.last_used = table.events;
    }
}
