//! The tasks that openraft starts.

use headwater_host::ExitReason;
use openraft::AsyncRuntime;

use super::host;
use crate::raft::runtime::{AppRuntime, within};

#[tokio::test]
async fn a_panic_in_any_task_of_raft_ends_the_process() {
    let (host, exits) = host();
    let replication = async { AppRuntime::spawn(async { panic!("a defect") }).await };
    let ended: Result<(), _> = within(&host, replication).await;
    assert!(AppRuntime::is_panic(&ended.unwrap_err()));

    tokio::task::yield_now().await;
    assert!(matches!(exits.0.lock().unwrap()[..], [ExitReason::Defect(_)]));
}
