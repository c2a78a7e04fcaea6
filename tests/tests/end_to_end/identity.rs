//! Servers, sources and stores that were cloned or set back, and have the names of the original.

mod servers;
mod sources;
mod stores;

use std::path::Path;

use anyhow::Result;
use headwater_tests::slow_link::SlowLink;
use headwater_tests::{Headwater, Mongod, until};
use serde_json::Value;

/// Lets the address of a link lead to another port.
pub async fn redirected(link: SlowLink, port: u16) -> Result<SlowLink> {
    let address = link.address();
    drop(link);
    until("the address to be free", || async {
        Ok(SlowLink::at(&address, port).await.ok())
    })
    .await
}

/// Kills a server, and starts it on other files.
async fn replace_files(server: &mut Mongod, files: &Path) -> Result<()> {
    server.kill()?;
    std::fs::remove_dir_all(server.data())?;
    std::fs::rename(files, server.data())?;
    server.start_again().await
}

/// Waits for an alert with this text, and returns the status.
async fn until_alert(headwater: &Headwater, text: &str) -> Result<Value> {
    let shown = |status: &Value| headwater_tests::shown::alert(status, text).map(|_| status.clone());
    headwater
        .until(&format!("the alert {text:?}"), &["status"], shown)
        .await
}

/// Waits until the first deployment is protected, with so many replica sets, and returns their incarnations.
async fn until_protected(headwater: &Headwater, sets: usize) -> Result<Vec<u64>> {
    let incarnations = |status: &Value| {
        let all = status["replica_sets"].as_array().filter(|all| all.len() == sets)?;
        let numbers = all.iter().map(|set| set["incarnation"].as_u64());
        numbers
            .collect::<Option<_>>()
            .filter(|_| status["deployments"][0]["state"] == "protected")
    };
    headwater.until("the state protected", &["status"], incarnations).await
}
