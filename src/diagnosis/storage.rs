//! Tests stores, folders and their free space.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use headwater_config::Settings;
use headwater_config::copies::CopySettings;
use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_model::limits::DOCTOR_STORE_S;
use headwater_protocol::diagnosis::Diagnosis;
use headwater_store::backend::open::{self, Access, StoreUris};
use headwater_store::layout;
use headwater_store::objects::{Objects, StoreError, unless_immutable};
use headwater_store::ownership;
use tokio::time::{Instant, timeout};

use crate::{node, output};

/// Tests a store that a daemon works with. Nothing is written to one without a claim, which may be a bare mount point.
pub async fn of_open_store(subject: &str, uri: &StoreUri, objects: &dyn Objects, host: &Host) -> Diagnosis {
    let test = async {
        match ownership::owner(objects).await? {
            Some(_) => round_trip(objects, host).await,
            None => Err(StoreError::NotFound(layout::CLAIM.to_owned())),
        }
    };
    judged(subject, uri, test).await
}

/// Tests a second copy with a new connection. Any daemon may become the one that writes it.
pub async fn of_copy(subject: &str, copy: &CopySettings, host: &Host) -> Diagnosis {
    let places = StoreUris::one(copy.uri.clone());
    let test = async {
        let read = open::open(&places, Access::Read, host).await?;
        if ownership::owner(read.objects.as_ref()).await?.is_none() {
            return Err(StoreError::NotFound(layout::CLAIM.to_owned()));
        }
        round_trip(open::open(&places, Access::Write, host).await?.objects.as_ref(), host).await
    };
    let found = judged(subject, &copy.uri, test).await;
    Diagnosis {
        text: format!("copy {} in {}", copy.name, found.text),
        ..found
    }
}

/// Tests a store without a daemon. A directory is not opened as a store, which would leave folders of this user in it.
pub async fn of_closed_store(subject: &str, uri: &StoreUri, host: &Host) -> Diagnosis {
    if let StoreUri::File(folder) = uri {
        return of_folder(subject, folder, host);
    }
    let mut has_conditions = true;
    let test = async {
        let opened = open::open(&StoreUris::one(uri.clone()), Access::Write, host).await?;
        let tested = round_trip(opened.objects.as_ref(), host).await;
        has_conditions = opened.without_conditions.is_empty() || unless_immutable(tested.clone()).is_err();
        tested
    };
    let found = judged(subject, uri, test).await;
    if has_conditions {
        found
    } else {
        without_conditions(subject, uri)
    }
}

/// The warning for a store that is used only because of `conditions=warn`.
pub fn without_conditions(subject: &str, uri: &StoreUri) -> Diagnosis {
    Diagnosis::new(
        "store",
        subject,
        format!("{uri}: it does not honour conditional writes"),
    )
    .warning("run a single daemon on it, since two could overwrite each other's oplog")
}

/// Tests whether this user can write to a folder, or create it.
pub fn of_folder(subject: &str, folder: &Path, host: &Host) -> Diagnosis {
    let existing = folder.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let probe = existing.join(format!(".probe-{:016x}", host.entropy.number()));
    let written = std::fs::write(&probe, "probe").and(std::fs::remove_file(&probe));
    let (action, folder) = (if existing == folder { "write to" } else { "create" }, folder.display());
    match written {
        Ok(()) => Diagnosis::new("store", subject, format!("this user can {action} {folder}")),
        Err(error) => Diagnosis::new("store", subject, format!("this user cannot {action} {folder}: {error}"))
            .failed("make the daemon's user the owner of this directory, and run this command as that user"),
    }
}

async fn judged(subject: &str, uri: &StoreUri, test: impl Future<Output = Result<(), StoreError>>) -> Diagnosis {
    let began = Instant::now();
    let found = |text: String| Diagnosis::new("store", subject, format!("{uri}: {text}"));
    let help = match uri {
        StoreUri::File(_) => "check that it is mounted, has space, and belongs to the daemon's user",
        _ => "check its address and credentials, and the permissions to write, read, list and delete",
    };
    match timeout(Duration::from_secs(DOCTOR_STORE_S), test).await {
        Ok(Ok(())) => found(format!(
            "write, read, list and delete took {} ms",
            began.elapsed().as_millis()
        )),
        Ok(Err(StoreError::Immutable { detail, .. })) => found(format!(
            "write, read and list work, but it does not allow deleting objects: {detail}"
        ))
        .warning(
            "backups work, and space is freed once it does; without a retention rule, grant the permission to delete",
        ),
        Ok(Err(error)) => found(error.to_string()).failed(help),
        Err(_) => found(format!("it did not answer within {DOCTOR_STORE_S} s")).failed(help),
    }
}

async fn round_trip(objects: &dyn Objects, host: &Host) -> Result<(), StoreError> {
    let key = layout::probe(host.entropy.number(), "doctor");
    let content = Bytes::from(key.clone());
    objects.put_new(&key, content.clone()).await?;
    let (read, listed) = (objects.get(&key).await, objects.list(&key).await);
    let deleted = objects.delete(&key).await;
    if read? == content && listed?.len() == 1 {
        deleted
    } else {
        Err(StoreError::refused(&key, "it does not return what was just written"))
    }
}

/// Tests the free space of the node's folder, and of stores that are directories.
pub fn of_space(subject: &str, settings: &Settings) -> Vec<Diagnosis> {
    let measured = node::directories(settings)
        .0
        .map(|measure| measure())
        .unwrap_or_default();
    let judged = measured.into_iter().map(|directory| {
        let (free, total) = (directory.free_bytes, directory.total_bytes);
        let text = format!(
            "{} has {} of {} free",
            directory.path,
            output::bytes(free),
            output::bytes(total)
        );
        let found = Diagnosis::new("space", subject, text);
        if free < total / 100 * settings.alert_free_space_percent {
            found.warning("add space, or reduce retention: `headwater schedule set`, then `headwater groom run`")
        } else {
            found
        }
    });
    judged.collect()
}
