//! A read-only server of MongoDB's wire protocol, on one point in time of a backup. `docs/guides/open.md` is its manual.
//!
//! It is a client of the HTTP API like any other, so rights, the audit log and the limits of daemons apply. A daemon only
//! filters and counts; all other stages and the cursors are here.
//!
//! * `listener` and `connection` accept clients for a `server`; `message` is the codec and `login` is SCRAM (both pure).
//! * `commands` answers; `cursors` holds what is not sent yet.
//! * `plan` splits a pipeline between daemon and server (pure), and `run` streams documents through it.
//! * `remote` asks the daemon, `answer` reads its stream, and `catalog` holds the definitions.
//! * `memory` limits what all of them hold.
//!
//! Begin with [`serve`]:
//!
//! ```no_run
//! # async fn open(host: headwater_host::Host, settings: headwater_wire::Settings) -> std::io::Result<()> {
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! println!("connect to mongodb://{}", listener.local_addr()?);
//! headwater_wire::serve(host, listener, settings).await;
//! # Ok(())
//! # }
//! ```

mod answer;
mod catalog;
mod commands;
mod connection;
mod cursors;
mod error;
mod listener;
mod login;
mod memory;
mod message;
mod plan;
mod remote;
mod run;
mod server;

pub use answer::Chunks;
pub use catalog::Catalog;
pub use listener::{Settings, serve};
pub use login::Account;
pub use remote::Daemon;
pub use server::CompleteAdvice;
