//! Completion in real shells.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use headwater_tests::{Headwater, TestEnvironment};

use crate::live::Live;

/// `completions`: the printed script works in bash. Without a terminal, it can only show that its function is registered.
pub async fn bash_completes(live: &Live) -> Result<()> {
    let script = "source <(headwater completions bash); complete -p headwater";
    prints(live, "bash", script, "_clap_complete_headwater").await
}

/// Only fish can complete without a terminal.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zsh and fish"]
async fn zsh_and_fish_complete() -> Result<()> {
    let live = Live::start(TestEnvironment::new().await?, |headwater| headwater).await?;
    crate::backups::deployments(&live).await?;
    let script = "source <(headwater completions zsh); print $_comps[headwater]";
    prints(&live, "zsh", script, "_clap_dynamic_completer_headwater").await?;
    let script = "headwater completions fish | source; complete -C 'headwater timeline s'";
    prints(&live, "fish", script, "shop").await
}

/// Runs a script in which `headwater` is the program under test and calls its service, and checks its output.
async fn prints(live: &Live, shell: &str, script: &str, wanted: &str) -> Result<()> {
    let headwater = live.headwater.command(["status"]);
    let folder = Path::new(headwater.get_program()).parent().context("no folder")?;
    let path = format!("{}:{}", folder.display(), std::env::var("PATH")?);
    let mut command = Command::new(shell);
    for (name, value) in headwater.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    // Shells write files into the home directory.
    let home = live.headwater.folder();
    command.envs([("HOME", home), ("ZDOTDIR", home)]).env("PATH", path);
    command.args(["-c", script]).stdin(Stdio::null());
    let ended = Headwater::end(command).await;
    let ended = ended.with_context(|| format!("cannot run {shell}: install it"))?;
    ensure!(
        ended.stdout.contains(wanted) && ended.stderr.is_empty(),
        "{shell}: {ended:?}"
    );
    Ok(())
}
