//! What operators rely on: `doctor`, support bundles, recovery kits, systemd, Kubernetes, monitoring, limits for
//! callers, and the way back from the loss of daemons.

mod actors;
mod advice;
mod agent_routes;
mod apply;
mod callers;
mod chart;
mod compose;
mod doctor;
mod every_route;
mod kubernetes;
mod manual;
mod monitoring;
mod quickstart;
mod recovery_kit;
mod standalone;
mod stopping;
mod support;
mod systemd;
mod terminal;
mod way_back;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use bson::doc;
use headwater_tests::verification::until_complete;
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, filler_data, s3};
use mongodb::{Client, Database};

/// Part of every password in these tests.
const SECRET: &str = "s3cr3t";

pub fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Writes a file that only its owner can read, and returns its path.
fn private_file(folder: &Path, name: &str, text: &str) -> Result<String> {
    let file = folder.join(name);
    std::fs::write(&file, text)?;
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600))?;
    Ok(file.display().to_string())
}

/// Writes the file `credentials`, with the key of MinIO.
fn bucket_credentials(directory: &Path) -> Result<String> {
    let text = format!(
        "[default]\naws_access_key_id={}\naws_secret_access_key={}\n",
        s3::KEY_ID,
        s3::SECRET
    );
    private_file(directory, "credentials", &text)
}

fn is_private(path: &Path) -> Result<bool> {
    Ok(path.metadata()?.permissions().mode() & 0o077 == 0)
}

/// Writes the file of master keys, with a key that repeats one digit.
fn master_keys(folder: &Path, digit: &str) -> Result<String> {
    private_file(folder, "keys", &format!("k1 {}\n", digit.repeat(64)))
}

/// Starts daemon and agent, and backs up a new source that has a login, with encryption.
async fn back_up(env: &TestEnvironment, headwater: &mut Headwater) -> Result<ReplicaSet> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let user = doc! { "createUser": "backup", "pwd": SECRET, "roles": ["backup", "clusterMonitor"] };
    source.client().database("admin").run_command(user).await?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let uri = source.uri().replace("://", &format!("://backup:{SECRET}@"));
    headwater
        .json(&["deployment", "add", "default", "--encrypt", "--uri", &uri])
        .await?;
    until_complete(headwater).await?;
    Ok(source)
}

/// Restarts the source with access control, and returns its database `admin` with all rights.
async fn with_access_control(env: &TestEnvironment, source: &mut ReplicaSet) -> Result<Database> {
    let root = doc! { "createUser": "root", "pwd": "root", "roles": ["root"] };
    source.client().database("admin").run_command(root).await?;
    let member = source.member_mut(0);
    member.stop().await?;
    let key = private_file(env.path(), "members.key", "abcdefgh")?;
    member.spec_mut().arguments.push(format!("--keyFile={key}"));
    member.start_again().await?;
    Ok(Client::with_uri_str(source.uri().replace("://", "://root:root@"))
        .await?
        .database("admin"))
}

fn with_master_keys(env: &TestEnvironment) -> Result<Headwater> {
    Ok(env
        .headwater()?
        .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", &master_keys(env.path(), "a")?))
}
