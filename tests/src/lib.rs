//! The environment of end-to-end tests: real mongods, a load generated from a seed, an independent oracle, an exact
//! comparison, and the `headwater` program as users run it.
//!
//! ```no_run
//! use headwater_tests::{TestEnvironment, ReplicaSetSpec, Scope, WorkloadSpec, Workload, contents, replay};
//!
//! # async fn example() -> anyhow::Result<()> {
//! let env = TestEnvironment::new().await?;
//! let source = env.replica_set(ReplicaSetSpec::single()).await?;
//! let workload = Workload::start(&source, WorkloadSpec::seeded(1)).await?;
//! let middle = source.mark("middle").await?;
//! workload.stop().await?;
//! let model = replay::to(&env, &source, middle).await?;
//! let wanted = contents::read(model.client(), Scope::Everything).await?;
//! # let _ = wanted; Ok(())
//! # }
//! ```

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

pub mod advice;
pub mod azure;
pub mod bank;
pub mod browser;
pub mod certificates;
pub mod contents;
pub mod corpus;
pub mod daemon_logs;
pub mod damage;
pub mod definitions;
pub mod distant_bucket;
pub mod divergence;
pub mod environment;
pub mod filler_data;
pub mod firewall;
pub mod fixtures;
pub mod headwater;
pub mod http_front;
pub mod latent_link;
pub mod log_watch;
pub mod notified;
pub mod open_cost;
pub mod opened;
pub mod proxy;
pub mod released;
pub mod replay;
pub mod s3;
pub mod sharded;
pub mod shown;
pub mod slow_link;
pub mod three_daemons;
pub mod upgrade;
pub mod usage;
pub mod verification;
pub mod webhook;
pub mod wire;
pub mod workload;

pub use azure::Azure;
pub use certificates::{Authority, Certificate};
pub use contents::{Contents, Scope};
pub use environment::{TestEnvironment, is_long_run};
pub use headwater::{Ended, Headwater};
pub use headwater_testkit::{
    Mongod, MongodSpec, Process, ReplicaSet, ReplicaSetSpec, mongod, mongos, ports, process, replica_set, until,
};
pub use log_watch::LogWatch;
pub use proxy::Way;
pub use s3::S3;
pub use sharded::{Cluster, Router, Shared, Transaction};
pub use slow_link::SlowLink;
pub use three_daemons::ThreeDaemons;
pub use webhook::Hook;
pub use workload::{Workload, WorkloadSpec};

// Only its features are wanted: see `Cargo.toml`.
use regex_syntax as _;
