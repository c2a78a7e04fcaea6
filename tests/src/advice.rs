//! Pastes the commands that the product prints into a shell. `tests/advice.txt` lists the test for each message.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use headwater_model::shell::quoted;
use serde_json::Value;

use crate::{Ended, Headwater};

impl Headwater {
    /// Waits for an alert of this kind that has not ended, and returns its text.
    pub async fn alert(&self, kind: &str) -> Result<String> {
        let text = |alerts: &Value| {
            let is_wanted = |alert: &&Value| alert["kind"] == kind && alert["ended"].is_null();
            let alert = alerts.as_array()?.iter().find(is_wanted)?;
            alert["text"].as_str().map(str::to_owned)
        };
        self.until(kind, &["alerts", "list"], text).await
    }

    /// Runs a command line that must end with this code, and returns all that it prints.
    pub async fn printed(&self, line: &str, code: i32) -> Result<String> {
        let ended = Headwater::end(self.shell(line)).await?;
        ensure!(ended.code == code, "{line}: {ended:?}");
        Ok(ended.stdout + &ended.stderr)
    }

    /// Runs the first `headwater COMMAND …` of a text, and requires that it succeeds. `values` replace its placeholders.
    pub async fn paste(&self, text: &str, command: &str, values: &[(&str, &str)]) -> Result<Ended> {
        let line = copied(text, command, values)?;
        let ended = self.confirmed(&line).await?;
        ensure!(ended.code == 0, "headwater {line}: {ended:?}");
        Ok(ended)
    }

    /// Runs a command line, and agrees if it asks for a confirmation, as a user at a terminal would.
    pub async fn confirmed(&self, line: &str) -> Result<Ended> {
        let ended = Headwater::end(self.shell(line)).await?;
        if ended.stderr.contains("This needs a confirmation") {
            return Headwater::end(self.shell(&format!("{line} --yes"))).await;
        }
        Ok(ended)
    }

    /// Like [`Headwater::paste`], for a command that keeps running: the caller starts it.
    pub fn pasted(&self, text: &str, command: &str, values: &[(&str, &str)]) -> Result<Command> {
        Ok(self.shell(&copied(text, command, values)?))
    }

    /// A shell that runs the program with these arguments, in the directory of these processes.
    pub fn shell(&self, line: &str) -> Command {
        let plain = self.command(["status"]);
        let variables = plain.get_envs().filter_map(|(name, value)| Some((name, value?)));

        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("exec \"$0\" {line}")]).arg(self.binary());
        shell.envs(variables).current_dir(self.folder()).stdin(Stdio::null());
        shell
    }
}

/// The arguments of a printed command, which ends at a backtick or with its line.
fn copied(text: &str, command: &str, values: &[(&str, &str)]) -> Result<String> {
    let found = text.split_once(&format!("headwater {command}"));
    let (_, rest) = found.with_context(|| format!("`headwater {command}` is not in: {text}"))?;
    let arguments = rest.split(['`', '\n']).next().unwrap_or_default();

    let fill = |word: &str| match values.iter().find(|(placeholder, _)| *placeholder == word) {
        Some((_, value)) => quoted(value),
        None => word.to_owned(),
    };
    let words: Vec<String> = arguments.split(' ').map(fill).collect();
    Ok(format!("{command}{}", words.join(" ")))
}
