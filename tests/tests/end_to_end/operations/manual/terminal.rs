//! One bash into which a test types commands, so that variables, functions and jobs last from one to the next.

use std::fs;
use std::io::{PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use headwater_tests::until::until_with_backoff;
use headwater_tests::{Process, TestEnvironment, until};
use xtask::mongod;

pub struct Terminal {
    bash: Process,
    input: PipeWriter,
    home: PathBuf,
}

impl Terminal {
    /// Starts in an empty home directory, with `headwater` and `mongod` in `PATH` and no other variables.
    pub fn open(env: &TestEnvironment) -> Result<Terminal> {
        let (home, bin) = (env.new_folder("home")?, env.new_folder("bin")?);
        std::os::unix::fs::symlink(env.headwater()?.binary().canonicalize()?, bin.join("headwater"))?;
        let path = format!(
            "{}:{}:{}",
            bin.display(),
            mongod::install(&mongod::default_release())?.display(),
            std::env::var("PATH")?
        );
        let (typed, input) = std::io::pipe()?;
        let mut command = Command::new("bash");
        command.env_clear().env("PATH", path).env("HOME", &home);
        let bash = Process::start("bash", command.current_dir(&home).stdin(typed).process_group(0))?;
        Ok(Terminal { bash, input, home })
    }

    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Runs a command that must succeed, and returns its output.
    pub async fn run(&self, command: &str) -> Result<String> {
        let (has_succeeded, output) = self.attempt(command).await?;
        eprintln!("$ {command}\n{output}");
        ensure!(has_succeeded, "`{command}` failed:\n{output}");
        Ok(output)
    }

    /// Repeats a command that only reads until it succeeds with the wanted output.
    pub async fn watch(&self, command: &str, is_wanted: impl Fn(&str) -> bool) -> Result<String> {
        let wanted = until_with_backoff(command, || async {
            let (has_succeeded, output) = self.attempt(command).await?;
            Ok((has_succeeded && is_wanted(&output)).then_some(output))
        })
        .await;
        eprintln!("$ {command}\n{}", self.output()?);
        wanted
    }

    async fn attempt(&self, command: &str) -> Result<(bool, String)> {
        let status = self.home.join(".status");
        fs::write(&status, "")?;
        writeln!(
            &self.input,
            "{{ {command}\n}} < /dev/null >| ~/.output 2>&1; echo $? >| ~/.status"
        )?;
        let code = until(command, || async {
            Ok(Some(fs::read_to_string(&status)?).filter(|code| code.ends_with('\n')))
        });
        Ok((code.await? == "0\n", self.output()?))
    }

    fn output(&self) -> Result<String> {
        Ok(fs::read_to_string(self.home.join(".output"))?)
    }
}

impl Drop for Terminal {
    /// Kills the jobs too, which are in the process group of bash.
    fn drop(&mut self) {
        let group = format!("kill -KILL -- -{}", self.bash.id());
        let _ = Command::new("bash").args(["-c", &group]).status();
    }
}
