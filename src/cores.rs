//! The part of its machine that this process uses.

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::{Settings, max_cores};
use headwater_host::{Host, real};
use headwater_model::Parallelism;
use headwater_model::parallelism::BYTES_PER_CORE;
use headwater_protocol::diagnosis::Diagnosis;

use crate::cli::commands::daemon::resolve_from_sources;
use crate::output::{bytes, counted};

/// The parallelism of a daemon, or of a command that reads the store itself.
pub fn of_settings(settings: &Settings) -> Parallelism {
    real::parallelism(settings.max_cores, None)
}

/// The parallelism of a command without a settings file, which only the environment can cap.
pub fn of_command() -> Outcome<Parallelism> {
    Ok(real::parallelism(resolve_from_sources([], None, max_cores)?, None))
}

/// The real environment with this parallelism.
pub fn host(parallelism: Parallelism) -> Outcome<Host> {
    Host::real_with(parallelism).map_err(|error| CommandError::new(Exit::Failed, error.to_string()))
}

/// What the host of a daemon has derived from its machine and these settings.
pub fn diagnose(subject: &str, host: &Host, settings: &Settings) -> Diagnosis {
    let text = describe(host.parallelism(), real::available_cores(), settings.max_cores);
    Diagnosis::new("parallelism", subject, text)
}

fn describe(parallelism: Parallelism, available: usize, max_cores: Option<usize>) -> String {
    let cores = parallelism.cores();
    let reason = if cores == available {
        String::new()
    } else if max_cores == Some(cores) {
        ", as node.cores says,".to_owned()
    } else {
        format!(", since each needs {},", bytes(BYTES_PER_CORE as u64))
    };

    format!(
        "it uses {cores} of {}{reason} and {} of memory. At once, it stores up to {} slices of initial syncs, merges {} ranges, reads \
         up to {} ahead for restores, and loads {} shards",
        counted(available, "core"),
        bytes(parallelism.memory_bytes() as u64),
        parallelism.slices_stored(),
        parallelism.ranges_merged(),
        bytes(parallelism.read_ahead_bytes() as u64),
        parallelism.shards_loaded(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_says_why_cores_stay_unused() {
        let described =
            |cores, gibibytes: usize, max_cores| describe(Parallelism::new(cores, gibibytes << 30), 16, max_cores);
        assert!(described(16, 64, Some(99)).starts_with("it uses 16 of 16 cores and "));
        assert!(described(4, 64, Some(4)).starts_with("it uses 4 of 16 cores, as node.cores says, and "));
        assert!(described(8, 1, Some(8)).starts_with("it uses 4 of 16 cores, since each needs "));
    }
}
