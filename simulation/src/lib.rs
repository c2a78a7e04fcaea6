//! Runs the production code of agent, service, actors, cluster, head, restore and store in one thread, under virtual time,
//! from one seed. `docs/internals/simulation.md` says how to use the simulation and how to extend it.
//!
//! * [`scenario`]: what a world consists of. [`run`]: a seed from beginning to end. [`mod@world`]: the machines and what they
//!   share.
//! * [`entropy`], [`mod@time`], [`process`], [`network`], [`disk`], [`store`]: the environment of a process.
//! * [`mongo`]: the source. [`daemon`], [`agent`]: the production code in its processes, on a [`machine`]; [`http_client`]: its HTTP
//!   clients; [`http_server`]: its HTTP server. [`user`], [`user_actions`], [`cluster_restores`]: requests of users.
//! * [`chaos`]: faults; [`members`]: nodes that join and leave; [`settings`] that change; [`bit_rot`]: flipped bits in the store.
//!   [`mixture`]: further features. [`lasting`], [`obstacles`]: faults that stay.
//!   [`oracle`]: what must hold all the same. [`mutants`], [`mutants_active`]: mutants that the oracles must find.
//! * [`trace`]: the log of a run.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

#[cfg(not(tokio_unstable))]
compile_error!(
    "the simulation seeds tokio, which needs `--cfg tokio_unstable`: see `.cargo/config.toml`; RUSTFLAGS replaces it"
);

/// Makes a seed a tenth faster than the allocator of the C library.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub mod agent;
pub mod alarm;
pub mod bit_rot;
pub mod calendar;
pub mod chaos;
pub mod clock_jump;
pub mod cluster_restores;
pub mod copy;
mod costs;
pub mod daemon;
pub mod disk;
pub mod divergence;
pub mod drill;
pub mod entropy;
pub mod erasure;
pub mod failover;
pub mod follow;
pub mod http_client;
pub mod http_server;
pub mod lasting;
pub mod locked_bucket;
pub mod machine;
pub mod many_shards;
pub mod members;
pub mod mixture;
pub mod mongo;
pub mod mutants;
pub mod mutants_active;
pub mod names;
pub mod network;
pub mod obstacles;
pub mod optional_actors;
pub mod oracle;
pub mod parts;
pub mod process;
pub mod rare_moments;
pub mod run;
pub mod scenario;
pub mod set_back;
pub mod settings;
pub mod skew;
pub mod store;
pub mod store_drill;
pub mod target;
pub mod task_faults;
mod thresholds;
pub mod time;
pub mod trace;
pub mod trash;
pub mod user;
pub mod user_actions;
pub mod world;
