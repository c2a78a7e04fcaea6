//! The benchmarks and long tests that `cargo xtask` starts, as `harness TASK ARGUMENTS…`.
//!
//! They are one program, because each further one compiles the generic code of the driver and of `headwater_tests` again.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

mod bank;
mod bench;
mod compare;
mod encryption_cost;
mod failover;
mod fixtures;
mod installed;
mod many_deployments;
mod past_cost;
mod replica_set;
mod stall;
mod store_rates;
mod upgrade;

use anyhow::{Context, Result, bail};
use futures::FutureExt;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (task, arguments) = arguments
        .split_first()
        .context("`cargo xtask --help` lists the tasks")?;
    let task = match task.as_str() {
        "bank" => bank::run(arguments).boxed_local(),
        "bench" => bench::run(arguments).boxed_local(),
        "compare" => compare::run(arguments).boxed_local(),
        "encryption_cost" => encryption_cost::run(arguments).boxed_local(),
        "failover" => failover::run(arguments).boxed_local(),
        "fixtures" => fixtures::run(arguments).boxed_local(),
        "installed" => installed::run(arguments).boxed_local(),
        "many_deployments" => many_deployments::run(arguments).boxed_local(),
        "past_cost" => past_cost::run(arguments).boxed_local(),
        "replica_set" => replica_set::run(arguments).boxed_local(),
        "stall" => stall::run(arguments).boxed_local(),
        "store_rates" => store_rates::run(arguments).boxed_local(),
        "upgrade" => upgrade::run(arguments).boxed_local(),
        other => bail!("there is no task {other}; `cargo xtask --help` lists them"),
    };
    task.await
}
