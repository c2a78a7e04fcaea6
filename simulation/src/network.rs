//! The network: messages between processes. Delay and loss of each one are drawn when it is sent.
//!
//! A call is two messages. Each may be late, lost, or meet an interrupted link; a request may arrive twice. A caller whose
//! answer was lost waits until its own timeout, as with a real network.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use headwater_protocol::internal;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{mpsc, oneshot};

use crate::trace;

/// How slow and unreliable a network is.
#[derive(Clone, Copy, Debug)]
pub struct NetworkDraw {
    /// The usual maximum delay of a message, in milliseconds.
    pub delay_ms: u64,
    /// How many of a thousand messages take up to a hundred times as long.
    pub slow: u32,
    /// How many of a thousand messages are lost.
    pub lost: u32,
    /// How many of a thousand requests arrive twice.
    pub twice: u32,
}

/// The name of an endpoint: `d1` is a daemon, `a1` an agent, `user` a user.
pub type Peer = &'static str;

/// An HTTP request.
#[derive(Clone, Debug)]
pub struct Request {
    /// `GET`, `POST` or `DELETE`.
    pub method: &'static str,
    /// The path of the URL, with its query.
    pub path: String,
    /// Headers, without those that follow from the body.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Bytes,
}

impl Request {
    fn name(&self) -> String {
        let Request {
            method,
            path,
            headers,
            body,
        } = self;
        let kind = headers.iter().find(|(name, _)| *name == internal::KIND);
        let kind = kind.map_or(String::new(), |(_, kind)| format!(" kind {kind}"));
        format!("{method} {path}{kind} {} bytes", body.len())
    }
}

/// An HTTP answer.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The seal of an answer between daemons.
    pub seal: Option<String>,
    /// The whole body.
    pub body: Bytes,
}

/// Why there is no answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NoReply {
    /// No process listens at that endpoint.
    Refused,
    /// The request or its answer was lost.
    Lost,
    /// The answer broke off.
    Interrupted,
}

impl fmt::Debug for NoReply {
    /// Writes the text that traces contain. It never changes, so that traces of different versions can be compared.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NoReply::Refused => "Refused",
            NoReply::Lost => "Lost",
            NoReply::Interrupted => "Cut",
        })
    }
}

/// A request that has arrived at a process.
pub struct Delivery {
    /// The sender.
    pub from: Peer,
    /// The request.
    pub request: Request,
    /// Where the answer goes.
    pub answer: oneshot::Sender<Result<Answer, NoReply>>,
}

/// The future that answers a request.
pub type Serving = LocalBoxFuture<'static, Result<Answer, NoReply>>;

struct Sent {
    from: Peer,
    to: Peer,
    request: Request,
    answer: oneshot::Sender<Result<Answer, NoReply>>,
}

struct Links {
    rng: SmallRng,
    draw: NetworkDraw,
    listeners: BTreeMap<Peer, mpsc::UnboundedSender<Delivery>>,
    /// Interrupted links, in one direction each: from, to.
    interrupted: BTreeSet<(Peer, Peer)>,
}

/// The network, for the world. Clones share their state.
#[derive(Clone)]
pub struct Network {
    links: Rc<RefCell<Links>>,
    socket: Socket,
}

/// The network, for processes: usable from any task.
#[derive(Clone)]
pub struct Socket(mpsc::UnboundedSender<Sent>);

impl Network {
    /// Starts the network on the world's `LocalSet`.
    pub fn start(seed: u64, draw: NetworkDraw) -> Network {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let network = Network {
            links: Rc::new(RefCell::new(Links {
                rng: SmallRng::seed_from_u64(seed),
                draw,
                listeners: BTreeMap::new(),
                interrupted: BTreeSet::new(),
            })),
            socket: Socket(sender),
        };
        let carrier = network.clone();
        crate::process::spawn(async move {
            while let Some(sent) = receiver.recv().await {
                carrier.carry(sent);
            }
        });
        network
    }

    /// The network, as processes call others.
    pub fn socket(&self) -> Socket {
        self.socket.clone()
    }

    /// Lets a process answer for `peer`, in place of the one that did before. Each request is a task within that process.
    pub fn listen(&self, peer: Peer, serve: impl Fn(Peer, Request) -> Serving + 'static) {
        let (sender, mut receiver) = mpsc::unbounded_channel::<Delivery>();
        self.links.borrow_mut().listeners.insert(peer, sender);
        crate::process::spawn(async move {
            while let Some(delivery) = receiver.recv().await {
                let serving = serve(delivery.from, delivery.request);
                crate::process::spawn(async move {
                    // The caller may no longer wait.
                    let _ = delivery.answer.send(serving.await);
                });
            }
        });
    }

    /// Interrupts the link from one endpoint to another.
    pub fn interrupt(&self, from: Peer, to: Peer) {
        trace::mark("network: link cut");
        trace::line(&format!("network: {from} no longer reaches {to}"));
        self.links.borrow_mut().interrupted.insert((from, to));
    }

    /// Restores all links.
    pub fn reconnect(&self) {
        self.links.borrow_mut().interrupted.clear();
        trace::line("network: all links are whole");
    }

    /// Ends all faults of the network.
    pub fn heal(&self) {
        self.reconnect();
        let mut links = self.links.borrow_mut();
        (links.draw.lost, links.draw.twice, links.draw.slow) = (0, 0, 0);
    }

    /// Whether `from` reaches `to`.
    pub fn reaches(&self, from: Peer, to: Peer) -> bool {
        !self.links.borrow().interrupted.contains(&(from, to))
    }

    fn fate(&self, from: Peer, to: Peer) -> (Duration, bool) {
        let mut links = self.links.borrow_mut();
        let draw = links.draw;
        let mut delay = links.rng.random_range(0..=draw.delay_ms);
        if links.rng.random_range(0..1000) < draw.slow {
            trace::mark("network: late message");
            delay *= links.rng.random_range(2..=100);
        }
        let lost = links.rng.random_range(0..1000) < draw.lost;
        if lost {
            trace::mark("network: message lost");
        }
        let interrupted = links.interrupted.contains(&(from, to));
        (Duration::from_millis(delay), lost || interrupted)
    }

    fn carry(&self, sent: Sent) {
        let twice = {
            let mut links = self.links.borrow_mut();
            let twice = links.draw.twice;
            links.rng.random_range(0..1000) < twice
        };
        if twice {
            trace::mark("network: message doubled");
            let (answer, _) = oneshot::channel();
            let copy = Sent {
                from: sent.from,
                to: sent.to,
                request: sent.request.clone(),
                answer,
            };
            crate::process::spawn(self.clone().deliver(copy));
        }
        crate::process::spawn(self.clone().deliver(sent));
    }

    async fn deliver(self, sent: Sent) {
        let Sent {
            from,
            to,
            request,
            answer,
        } = sent;
        let (delay, lost) = self.fate(from, to);
        tokio::time::sleep(delay).await;
        // Loss is drawn when the message is sent, but a link that was interrupted meanwhile counts as well.
        if lost || !self.reaches(from, to) {
            let _ = answer.send(Err(NoReply::Lost));
            return;
        }
        trace::fine(&format!("{from} → {to} {}", request.name()));
        let listener = self.links.borrow().listeners.get(to).cloned();
        let (reply, replied) = oneshot::channel();
        let delivery = Delivery {
            from,
            request,
            answer: reply,
        };
        if listener.is_none_or(|listener| listener.send(delivery).is_err()) {
            let _ = answer.send(Err(NoReply::Refused));
            return;
        }
        let Ok(replied) = replied.await else {
            trace::mark("network: answer died with its process");
            let _ = answer.send(Err(NoReply::Refused));
            return;
        };
        let (delay, lost) = self.fate(to, from);
        tokio::time::sleep(delay).await;
        match &replied {
            Ok(Answer { status, body, .. }) => trace::fine(&format!("{from} ← {to} {status} {} bytes", body.len())),
            Err(silence) => {
                trace::mark("network: answer broke off");
                trace::fine(&format!("{from} ← {to} {silence:?}"));
            }
        }
        let lost = lost || !self.reaches(to, from);
        if lost {
            trace::mark("network: answer lost");
        }
        // The caller may no longer wait.
        let _ = answer.send(if lost { Err(NoReply::Lost) } else { replied });
    }
}

impl Socket {
    /// Sends a request and waits for the answer. Never returns if either is lost, so callers need a timeout.
    pub async fn ask(&self, from: Peer, to: Peer, request: Request) -> Result<Answer, NoReply> {
        let (answer, answered) = oneshot::channel();
        let sent = Sent {
            from,
            to,
            request,
            answer,
        };
        if self.0.send(sent).is_err() {
            return Err(NoReply::Refused);
        }
        match answered.await {
            Ok(Err(NoReply::Lost)) | Err(_) => std::future::pending().await,
            Ok(answer) => answer,
        }
    }
}
