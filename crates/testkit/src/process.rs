//! A child process that is killed with its owner.

use std::path::Path;
use std::process::{Child, Command, ExitStatus};

use anyhow::{Context, Result, bail, ensure};
use tokio::net::TcpStream;

use crate::until;

/// A started program. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
}

impl Process {
    /// Starts a program.
    pub fn start(name: &str, command: &mut Command) -> Result<Process> {
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        Ok(Process {
            name: name.to_owned(),
            child,
        })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status; `None` while it runs.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Waits until `port` accepts connections. Fails with the end of `log` if the process ends first.
    pub async fn until_it_listens(&mut self, port: u16, log: &Path) -> Result<()> {
        let name = self.name.clone();
        until(&format!("{name} to listen on port {port}"), || {
            let (ended, name) = (self.ended(), &name);
            async move {
                if let Some(status) = ended? {
                    bail!("{name} ended at its start with {status}:\n{}", log_tail(log));
                }
                Ok(TcpStream::connect(("127.0.0.1", port)).await.ok().map(drop))
            }
        })
        .await
    }

    /// Asks the process to end (SIGTERM), and waits for that.
    pub async fn stop(&mut self) -> Result<ExitStatus> {
        self.signal("TERM")?;
        let what = format!("{} to stop", self.name);
        until(&what, || {
            let ended = self.child.try_wait();
            async move { Ok(ended?) }
        })
        .await
    }

    /// Kills the process, as a power failure would (SIGKILL).
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Freezes the process (SIGSTOP): its connections stay open, but it does not answer.
    pub fn freeze(&self) -> Result<()> {
        self.signal("STOP")
    }

    /// Resumes a frozen process.
    pub fn resume(&self) -> Result<()> {
        self.signal("CONT")
    }

    /// Sends a signal, such as `HUP`.
    pub fn signal(&self, signal: &str) -> Result<()> {
        let sent = Command::new("kill")
            .args([&format!("-{signal}"), &self.child.id().to_string()])
            .status()?;
        ensure!(sent.success(), "cannot send SIG{signal} to {}", self.name);
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// The last lines of a log.
pub fn log_tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(25)..].join("\n")
}
