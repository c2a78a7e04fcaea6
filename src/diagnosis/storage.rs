//! Tests stores, directories, their speed and their free space.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use headwater_config::Settings;
use headwater_daemon_context::probed_store::ProbedStore;
use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_model::store_uri::Conditions;
use headwater_protocol::diagnosis::Diagnosis;
use headwater_store::backend::open::{self, Access, StoreUris};
use headwater_store::backend::probe::{self, Depth, Fault, Verdict};
use headwater_store::objects::StoreError;
use tokio::time::{Instant, timeout};

use crate::{node, output};

/// Seconds that `doctor` waits for a store: twice what the driver of MongoDB needs to name an unreachable server.
const DOCTOR_STORE_S: u64 = 20;

/// From this time of an fsync on, a command takes over two seconds: the leader and a follower each need two of them.
const SLOW_FSYNC: Duration = Duration::from_millis(500);

/// Tests a store or second copy of a running daemon. Any daemon may become the one that writes a copy.
pub async fn diagnose_open_store(subject: &str, store: &ProbedStore, host: &Host) -> Diagnosis {
    let mut diagnosis = diagnose_store(subject, &store.uri, store.probe(Depth::Full, host)).await;
    if let Some(name) = store.copy_name() {
        diagnosis.text = format!("copy {name} in {}", diagnosis.text);
    }
    diagnosis
}

/// Tests a store without a daemon. A directory is not opened as a store, which would leave directories of this user in it.
pub async fn diagnose_closed_store(subject: &str, uri: &StoreUri, host: &Host) -> Diagnosis {
    if let StoreUri::File(directory) = uri {
        return diagnose_directory(subject, directory, host);
    }
    let test = async {
        let opened = open::open(&StoreUris::one(uri.clone()), Access::Probe, host).await?;
        probe::run(opened.objects.as_ref(), Depth::Full, host).await
    };
    diagnose_store(subject, uri, test).await
}

/// Tests whether this user can write to a directory, or create it.
pub fn diagnose_directory(subject: &str, directory: &Path, host: &Host) -> Diagnosis {
    let existing = nearest_existing(directory);
    let probe = existing.join(format!(".probe-{:016x}", host.entropy.number()));
    let written = std::fs::write(&probe, "probe").and(std::fs::remove_file(&probe));

    let action = if existing == directory { "write to" } else { "create" };
    let directory = directory.display();
    match written {
        Ok(()) => Diagnosis::new("store", subject, format!("this user can {action} {directory}")),
        Err(error) => Diagnosis::new(
            "store",
            subject,
            format!("this user cannot {action} {directory}: {error}"),
        )
        .failed("make the daemon's user the owner of this directory, and run this command as that user"),
    }
}

fn nearest_existing(directory: &Path) -> &Path {
    directory
        .ancestors()
        .find(|path| path.exists())
        .unwrap_or(Path::new("."))
}

/// Measures an fsync in the node's directory. `None` if no file can be written there, which other tests explain.
pub async fn diagnose_flush(subject: &str, directory: &Path, host: &Host) -> Option<Diagnosis> {
    let own = directory.to_owned();
    let measure = host.blocking(move || {
        let mut file = tempfile::tempfile_in(nearest_existing(&own)).ok()?;
        file.write_all(b"probe").ok()?;
        let began = Instant::now();
        Some(file.sync_data().map(|()| began.elapsed()))
    });

    let diagnosis =
        |text: String| Diagnosis::new("disk", subject, format!("a flush to {} {text}", directory.display()));
    let help = "move node.dir to a faster disk: a slow one delays commands and failovers, and one that takes over 2 s may stop them";
    let Ok(measured) = timeout(Duration::from_secs(DOCTOR_STORE_S), measure).await else {
        return Some(diagnosis(format!("did not end within {DOCTOR_STORE_S} s")).failed(help));
    };

    Some(match measured? {
        Ok(taken) if taken < SLOW_FSYNC => diagnosis(format!("took {} ms", taken.as_millis())),
        Ok(taken) => diagnosis(format!("took {} ms", taken.as_millis())).warning(help),
        Err(error) => diagnosis(format!("failed: {error}")).failed("check the disk and its free space"),
    })
}

async fn diagnose_store(
    subject: &str,
    uri: &StoreUri,
    test: impl Future<Output = Result<Verdict, StoreError>>,
) -> Diagnosis {
    let began = Instant::now();
    let diagnosis = |text: String| Diagnosis::new("store", subject, format!("{uri}: {text}"));
    let help = match uri {
        StoreUri::File(_) => "check that it is mounted, has space, and belongs to the daemon's user",
        _ => "check its address and credentials, and the permissions to write, read, list and delete",
    };
    let verdict = match timeout(Duration::from_secs(DOCTOR_STORE_S), test).await {
        Ok(Ok(verdict)) => verdict,
        Ok(Err(error)) => return diagnosis(error.to_string()).failed(help),
        Err(_) => return diagnosis(format!("it did not answer within {DOCTOR_STORE_S} s")).failed(help),
    };

    match (verdict.fault, verdict.hindrance) {
        (None, None) => diagnosis(format!(
            "write, read, list and delete took {} ms",
            began.elapsed().as_millis()
        )),
        (None, Some(StoreError::Immutable { detail, .. })) => diagnosis(format!(
            "write, read and list work, but it does not allow deleting objects: {detail}"
        ))
        .warning(
            "backups work, and space is freed once it does; without a retention rule, grant the permission to delete",
        ),
        (Some(Fault::IgnoresConditions | Fault::RejectsConditions), None | Some(StoreError::Immutable { .. }))
            if uri.conditions() == Conditions::Warn =>
        {
            diagnosis("it does not honour conditional writes".to_owned())
                .warning("run a single daemon on it, since two could overwrite each other's oplog")
        }
        (Some(fault), None | Some(StoreError::Immutable { .. })) => diagnosis(fault.to_string()).failed(fault.fix()),
        (_, Some(error)) => diagnosis(error.to_string()).failed(help),
    }
}

/// Tests the free space of the node's directory, and of stores that are directories.
pub fn diagnose_space(subject: &str, settings: &Settings) -> Vec<Diagnosis> {
    let measured = node::directories(settings)
        .0
        .map(|measure| measure())
        .unwrap_or_default();
    let diagnoses = measured.into_iter().map(|directory| {
        let free = directory.free_bytes;
        let total = directory.total_bytes;
        let text = format!(
            "{} has {} of {} free",
            directory.path,
            output::bytes(free),
            output::bytes(total)
        );
        let diagnosis = Diagnosis::new("space", subject, text);
        if free < total / 100 * settings.alert_free_space_percent {
            diagnosis.warning(
                "add space, or reduce retention: `headwater schedule set NAME --window DURATION`, then \
             `headwater groom run NAME`",
            )
        } else {
            diagnosis
        }
    });
    diagnoses.collect()
}
