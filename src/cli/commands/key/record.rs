//! Records an exported recovery kit in the store, so that the daemons can tell when it is outdated.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_config::Settings;
use headwater_host::Host;
use headwater_model::{MasterKeyId, StoreUri};
use headwater_store::backend::open::{self, Access, StoreUris};
use headwater_store::kit_record::{KitRecord, StoreDigest};
use headwater_store::layout;

use crate::recover::store_error;

/// Records that a kit with these settings and master keys was exported now.
pub async fn write(settings: &Settings, master_keys: BTreeSet<MasterKeyId>) -> Outcome {
    let host = Host::real().map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
    let record = KitRecord {
        exported_ms: host.clock.now_ms(),
        master_keys,
        stores: settings.all_stores().map(StoreDigest::of).collect(),
    };

    if let StoreUri::File(directory) = &settings.store {
        let bytes = record.sealed().map_err(store_error)?;
        return write_as_daemon(directory, &bytes).map_err(|error| file_error("write to", directory, &error));
    }

    let store = StoreUris::one(settings.store.clone());
    let opened = open::open(&store, Access::Probe, &host).await.map_err(store_error)?;
    record.write(opened.objects.as_ref()).await.map_err(store_error)
}

/// An export often runs as root. Opening the directory as a store would then leave files that the daemon cannot read.
fn write_as_daemon(directory: &Path, bytes: &[u8]) -> io::Result<()> {
    let claim = fs::metadata(directory.join(layout::CLAIM))?;
    let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
    temporary.write_all(bytes)?;

    let file = temporary.as_file();
    file.set_permissions(claim.permissions())?;
    if file.metadata()?.uid() != claim.uid() {
        fchown(file, Some(claim.uid()), Some(claim.gid()))?;
    }
    file.sync_all()?;

    temporary.persist(directory.join(layout::KIT))?;
    File::open(directory)?.sync_all()
}
