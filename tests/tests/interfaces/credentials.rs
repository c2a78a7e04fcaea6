//! Keys that the user supplies, and logins that are given apart from the connection string.

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use headwater_tests::{Headwater, Process, TestEnvironment, until};
use serde_json::json;
use tokio::net::TcpSocket;

const USER: &str = "a@b";
const PASSWORD: &str = "c/d";
/// Both as a connection string has them.
const LOGIN: &str = "mongodb://a%40b:c%2Fd@";

/// One way to give the user and the password.
struct Login {
    flags: String,
    variables: Vec<(&'static str, &'static str)>,
}

impl Login {
    fn all(env: &TestEnvironment) -> Result<[Login; 3]> {
        let user = env.path().join("user");
        let password = env.path().join("password");
        std::fs::write(&user, USER)?;
        std::fs::write(&password, PASSWORD)?;

        Ok([
            Login {
                flags: format!("--user {USER} --password-file {}", password.display()),
                variables: Vec::new(),
            },
            Login {
                flags: format!("--user-file {}", user.display()),
                variables: vec![("HEADWATER_SOURCE_PASSWORD", PASSWORD)],
            },
            Login {
                flags: format!("--password-file {}", password.display()),
                variables: vec![("HEADWATER_SOURCE_USER", USER)],
            },
        ])
    }

    fn command(&self, headwater: &Headwater, line: &str) -> std::process::Command {
        let mut command = headwater.command(format!("{line} {}", self.flags).split(' '));
        command.envs(self.variables.iter().copied());
        command
    }
}

/// Starts a daemon with keys from files, each of which must get the role of its setting.
pub async fn supplied_keys(env: &TestEnvironment) -> Result<Headwater> {
    let settings = [
        ("HEADWATER_ACCESS_ADMIN_KEY_FILE", "admin"),
        ("HEADWATER_ACCESS_OPERATOR_KEY_FILE", "operator"),
    ];
    let mut headwater = env.headwater()?;
    for (variable, role) in settings {
        let file = headwater.folder().join(role).display().to_string();
        headwater
            .json(&["encryption", "new", "--kind", "api", "--to", &file])
            .await?;
        headwater = headwater.with_env(variable, &file);
    }
    headwater.start_daemon().await?;

    for (_, role) in settings {
        let key = headwater.folder().join(role);
        let caller = until("the daemon to admit a supplied key", async || {
            let (status, caller) = headwater.request("GET /api/v1/access/caller", Some(&key), None).await?;
            Ok((status == 200).then_some(caller))
        })
        .await?;
        let caller: serde_json::Value = serde_json::from_slice(&caller)?;
        ensure!(caller["role"] == role, "{caller}");
    }
    Ok(headwater)
}

/// Each command passes each form of a login on to the agents. The daemon must have no agent, which would try the source.
pub async fn logins(env: &TestEnvironment, headwater: &Headwater) -> Result<()> {
    let unused = TcpSocket::new_v4()?;
    unused.bind("127.0.0.1:0".parse()?)?;
    let uri = format!("mongodb://{}/?serverSelectionTimeoutMS=500", unused.local_addr()?);
    let logins = Login::all(env)?;

    // Each command waits a while for an agent, so they run side by side.
    let add_and_update = async |(number, login): (usize, &Login)| {
        headwater
            .json(&["deployment", "add", &format!("update-{number}"), "--uri", &uri])
            .await?;
        for verb in ["add", "update"] {
            let line = format!("deployment {verb} {verb}-{number} --uri {uri}");
            let ended = Headwater::end(login.command(headwater, &line)).await?;
            ensure!(ended.code == 0, "{line} {}: {ended:?}", login.flags);
        }
        Ok(())
    };
    try_join_all(logins.iter().enumerate().map(add_and_update)).await?;

    let ordered = orders(headwater, "an-agent").await?;
    ensure!(ordered.matches(LOGIN).count() == 2 * logins.len(), "{ordered}");

    for login in &logins {
        quickstart(&env.headwater()?, &uri, login).await?;
    }
    Ok(())
}

async fn quickstart(headwater: &Headwater, uri: &str, login: &Login) -> Result<()> {
    let node = headwater.node_folder();
    let line = format!(
        "quickstart --uri {uri} --dir {} --listen 127.0.0.1:{}",
        node.display(),
        headwater.port()
    );
    let mut command = login.command(headwater, &line);
    // A quickstart leaves its address for the user's other commands there.
    command.env("XDG_STATE_HOME", headwater.folder());
    let _running = Process::start("headwater quickstart", &mut command)?;

    let ordered = until("the order for the agent of the quickstart", async || {
        let Ok(agent) = std::fs::read_to_string(node.join("agent.id")) else {
            return Ok(None);
        };
        let ordered = orders(headwater, agent.trim()).await.unwrap_or_default();
        Ok(ordered.contains("mongodb://").then_some(ordered))
    })
    .await?;
    ensure!(ordered.contains(LOGIN), "{}: {ordered}", login.flags);
    Ok(())
}

async fn orders(headwater: &Headwater, agent: &str) -> Result<String> {
    let request = json!({ "agent": agent, "host": "h", "version": "0.4.0" });
    Ok(headwater.orders_by_http(&request).await?["deployments"].to_string())
}
