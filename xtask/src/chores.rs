//! Runs cargo and other programs for the xtask commands.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use xtask::builds::is_set_by_cargo;

/// A program that a command runs. It is printed first, and its failure ends the command.
pub struct Step<'a> {
    program: PathBuf,
    arguments: Vec<&'a str>,
    variables: Vec<(&'a str, String)>,
}

/// Runs `cargo` with these arguments in the workspace.
pub fn cargo<'a>(arguments: &[&'a str]) -> Step<'a> {
    program(cargo_program(), arguments)
}

/// Builds these programs of the workspace and nothing else, in a profile such as `dev`.
pub fn build<'a>(profile: &'a str, programs: &[&'a str]) -> Step<'a> {
    // The whole workspace is selected, so that dependencies have the features that the tests have compiled them with.
    let mut step = cargo(&["build", "--workspace", "--profile", profile]);
    step.arguments
        .extend(programs.iter().flat_map(|program| ["--bin", program]));
    step
}

/// Builds `headwater` and the harness of `tests/`, and returns the step that runs a task of the harness.
pub fn harness<'a>(profile: &'a str, task: &'a str, arguments: &[&'a str]) -> Result<Step<'a>> {
    build(profile, &["headwater", "harness"]).run()?;
    Ok(built(profile, "harness", &[&[task], arguments].concat()))
}

/// Runs two chores at once, of which one mostly waits, as for a download.
pub fn side_by_side(one: impl FnOnce() -> Result<()>, other: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    std::thread::scope(|scope| {
        let other = scope.spawn(other);
        one()?;
        other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs a program of this workspace that is already built.
pub fn built<'a>(profile: &str, name: &str, arguments: &[&'a str]) -> Step<'a> {
    let directory = if profile == "dev" { "debug" } else { profile };
    program(target().join(directory).join(name), arguments)
}

/// Runs any program in the workspace.
pub fn program<'a>(program: impl Into<PathBuf>, arguments: &[&'a str]) -> Step<'a> {
    Step {
        program: program.into(),
        arguments: arguments.to_vec(),
        variables: Vec::new(),
    }
}

/// The folder into which cargo builds.
pub fn target() -> PathBuf {
    workspace().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The folder of the workspace.
pub fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn cargo_program() -> PathBuf {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()).into()
}

impl<'a> Step<'a> {
    /// Adds an environment variable.
    pub fn with(mut self, name: &'a str, value: impl Into<String>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// Runs the program and shows its output.
    pub fn run(self) -> Result<()> {
        let name = self
            .program
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let shown = format!("{name} {}", self.arguments.join(" "));
        eprintln!("── {shown}");
        let mut command = command(&self.program, &self.arguments);
        command.envs(self.variables);
        let status = command
            .status()
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        if !status.success() {
            bail!("`{shown}` failed");
        }
        Ok(())
    }
}

/// Runs a subcommand that cargo does not ship, in its pinned version.
pub fn plugin<'a>(name: &'a str, arguments: &[&'a str]) -> Result<Step<'a>> {
    let path = xtask::tools::program(&format!("cargo-{name}"))?;
    Ok(program(path, &[&[name], arguments].concat()))
}

fn command(program: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(workspace());
    // Cargo sets variables for this program. If the cargo below got them, it would take some for changes and compile again.
    let of_this = std::env::vars_os().map(|(name, _)| name);
    for name in of_this.filter(|name| name.to_str().is_some_and(is_set_by_cargo)) {
        command.env_remove(name);
    }
    command
}
