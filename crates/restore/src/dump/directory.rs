//! Writes a dump directory. All files are first written to `<root>.partial`, which is renamed to `<root>` once they are durable:
//! a directory with that name is always complete. A mount point cannot be renamed, so there the files are moved up from
//! `dump.partial` within it, which stays until the last one has arrived.
//!
//! Files and directories are created and renamed by blocking calls. A call of `tokio::fs` goes on after its future is dropped, so it could
//! create a name after an interrupted command has removed the partial directory.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::future::try_join_all;
use headwater_host::Host;
use headwater_model::Namespace;
use tokio::fs::{self, File};

use super::file::DumpFile;
use super::file_name::file_name;

/// Files that are written at once. Archives interleave only a few collections.
const OPEN_MAX: usize = 16;
/// Written files that are synced at once, so that the file system commits its journal once for all. They stay open until then,
/// since a file that is opened again may not report an earlier error.
const SYNCED_AT_ONCE: usize = 32;

/// Why the directory cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// A file or directory with this name exists.
    #[error("{0} already exists: choose another name, or remove it")]
    Exists(PathBuf),
    /// The directory cannot be replaced by a new one.
    #[error("{path} is {what}: specify a new directory inside it, such as {}", path.join("dump").display())]
    Fixed {
        /// The directory.
        path: PathBuf,
        /// The reason.
        what: &'static str,
    },
    /// The file system treats the names of two collections as one.
    #[error(
        "{namespace} would share {path} with another collection: the file system ignores case, or changes names; give one of them another \
         name with --ns-rename, or write an archive with --to-archive"
    )]
    Shared {
        /// The second collection.
        namespace: Namespace,
        /// The file of both.
        path: PathBuf,
    },
    /// The name of the database cannot be that of a directory.
    #[error("{0:?} is not a valid directory name; rename the database")]
    Database(String),
    /// The file system failed.
    #[error("{path} cannot be written: {source}")]
    Io {
        /// The path that failed.
        path: PathBuf,
        /// The error of the system.
        source: std::io::Error,
    },
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> DirectoryError + '_ {
    |source| DirectoryError::Io {
        path: path.to_owned(),
        source,
    }
}

/// The mode of a new file, before the umask. Accounts have the hashes of their passwords, so only the owner may read them.
pub fn file_mode(has_accounts: bool) -> u32 {
    if has_accounts { 0o600 } else { 0o666 }
}

/// Checks whether a new directory can get the name `root`: it must be free, or that of an empty directory.
pub fn check_root(root: &Path) -> Result<(), DirectoryError> {
    let fixed = |what| DirectoryError::Fixed {
        path: root.to_owned(),
        what,
    };
    // Paths such as ".", ".." and "/" have no last name to which `.partial` could be added.
    if root.file_name().is_none() {
        return Err(fixed("a directory in use"));
    }

    let Ok(metadata) = root.symlink_metadata() else {
        return Ok(());
    };
    if !metadata.is_dir() {
        return Err(DirectoryError::Exists(root.to_owned()));
    }

    let mut entries = std::fs::read_dir(root).map_err(io(root))?;
    if entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == LOST_AND_FOUND)) {
        Ok(())
    } else {
        Err(DirectoryError::Exists(root.to_owned()))
    }
}

/// A new file system has this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// Where the files are until the dump is complete.
pub fn partial_of(root: &Path) -> PathBuf {
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    let is_mount_point = device(root).is_some_and(|own| Some(own) != device(parent(root)));
    if is_mount_point || root.join(LOST_AND_FOUND).exists() {
        // No database has a dot in its name.
        return root.join("dump.partial");
    }

    let mut name = root.file_name().unwrap_or_default().to_owned();
    name.push(".partial");
    root.with_file_name(name)
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|p| !p.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Writes the files of a dump directory.
pub struct DirectoryWriter {
    host: Host,
    root: PathBuf,
    partial: PathBuf,
    open: BTreeMap<PathBuf, DumpFile>,
    /// The files that were written, and are not durable yet.
    unsynced: Vec<(PathBuf, DumpFile)>,
    /// The files that were created.
    created: BTreeSet<PathBuf>,
}

impl DirectoryWriter {
    /// Creates the partial directory, if [`check_root`] allows it.
    pub fn create(root: &Path, host: &Host) -> Result<Self, DirectoryError> {
        check_root(root)?;
        let partial = partial_of(root);
        std::fs::create_dir_all(parent(&partial)).map_err(io(parent(&partial)))?;
        match std::fs::create_dir(&partial) {
            Ok(()) => Ok(DirectoryWriter {
                host: host.clone(),
                root: root.to_owned(),
                partial,
                open: BTreeMap::new(),
                unsynced: Vec::new(),
                created: BTreeSet::new(),
            }),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Err(DirectoryError::Exists(partial)),
            Err(error) => Err(io(&partial)(error)),
        }
    }

    /// Writes `prelude.json`, from which newer tools read the version of the source.
    pub async fn prelude(&mut self, server_version: &str) -> Result<(), DirectoryError> {
        let text = serde_json::json!({
            "ServerVersion": server_version,
            "ToolVersion": concat!("headwater ", env!("CARGO_PKG_VERSION")),
        });
        let path = self.partial.join("prelude.json");
        let name = Namespace::new("prelude", "json");
        self.append_to(&name, path.clone(), text.to_string().into()).await?;
        self.close_file(path).await
    }

    /// Writes the metadata file of a collection or view.
    pub async fn metadata(&mut self, namespace: &Namespace, text: &str) -> Result<(), DirectoryError> {
        let path = self.path(namespace, ".metadata.json")?;
        self.append_to(namespace, path.clone(), text.to_owned().into()).await?;
        self.close_file(path).await
    }

    /// Appends documents. Empty `bytes` still create the file.
    pub async fn documents(&mut self, namespace: &Namespace, bytes: Bytes) -> Result<(), DirectoryError> {
        let path = self.path(namespace, ".bson")?;
        self.append_to(namespace, path, bytes).await
    }

    /// Closes the file of a collection, once all its documents were written.
    pub async fn end(&mut self, namespace: &Namespace) -> Result<(), DirectoryError> {
        let path = self.path(namespace, ".bson")?;
        self.close_file(path).await
    }

    /// Makes all files durable and gives the directory its final name.
    pub async fn finish(mut self) -> Result<(), DirectoryError> {
        while let Some(path) = self.open.keys().next().cloned() {
            self.close_file(path).await?;
        }
        self.sync_files().await?;

        let mut entries = fs::read_dir(&self.partial).await.map_err(io(&self.partial))?;
        while let Some(entry) = entries.next_entry().await.map_err(io(&self.partial))? {
            if entry.path().is_dir() {
                sync_directory(&entry.path()).await?;
            }
        }
        sync_directory(&self.partial).await?;

        if self.partial.starts_with(&self.root) {
            // The root is a volume. No `await` may come between these moves: a cancellation would leave half a dump there.
            for entry in std::fs::read_dir(&self.partial).map_err(io(&self.partial))? {
                let entry = entry.map_err(io(&self.partial))?;
                let to = self.root.join(entry.file_name());
                std::fs::rename(entry.path(), &to).map_err(io(&to))?;
            }
            sync_directory(&self.root).await?;
            fs::remove_dir(&self.partial).await.map_err(io(&self.partial))?;
            return sync_directory(&self.root).await;
        }

        std::fs::rename(&self.partial, &self.root).map_err(io(&self.root))?;
        sync_directory(parent(&self.root)).await
    }

    /// The path of a collection's file. Names come from an archive, so none may lead out of the directory.
    fn path(&self, namespace: &Namespace, ending: &str) -> Result<PathBuf, DirectoryError> {
        let db = namespace.db.as_str();
        if db.is_empty() || db == "." || db == ".." || db.contains(['/', '\\', '\0']) {
            return Err(DirectoryError::Database(db.to_owned()));
        }
        Ok(self
            .partial
            .join(db)
            .join(format!("{}{ending}", file_name(&namespace.coll))))
    }

    async fn append_to(&mut self, namespace: &Namespace, path: PathBuf, bytes: Bytes) -> Result<(), DirectoryError> {
        if !self.open.contains_key(&path) {
            if self.open.len() >= OPEN_MAX
                && let Some(other) = self.open.keys().next().cloned()
            {
                self.close_file(other).await?;
            }

            if let Some(directory) = path.parent() {
                std::fs::create_dir_all(directory).map_err(io(directory))?;
            }

            let is_new = self.created.insert(path.clone());
            let has_accounts =
                namespace.db == "admin" && matches!(namespace.coll.as_str(), "system.users" | "system.roles");
            let opened = std::fs::OpenOptions::new()
                .write(true)
                .create_new(is_new)
                .mode(file_mode(has_accounts))
                .open(&path);
            let file = opened.map_err(|error| match error.kind() {
                std::io::ErrorKind::AlreadyExists => DirectoryError::Shared {
                    namespace: namespace.clone(),
                    path: path.clone(),
                },
                _ => io(&path)(error),
            })?;
            let file = DumpFile::new(file, &self.host).map_err(io(&path))?;
            self.open.insert(path.clone(), file);
        }

        match self.open.get_mut(&path) {
            Some(file) => file.append(bytes).await.map_err(io(&path)),
            None => Ok(()),
        }
    }

    async fn close_file(&mut self, path: PathBuf) -> Result<(), DirectoryError> {
        let Some(mut file) = self.open.remove(&path) else {
            return Ok(());
        };
        // The file may be opened again, and is then continued at its end.
        file.flush().await.map_err(io(&path))?;

        self.unsynced.push((path, file));
        if self.unsynced.len() >= SYNCED_AT_ONCE {
            self.sync_files().await?;
        }
        Ok(())
    }

    async fn sync_files(&mut self) -> Result<(), DirectoryError> {
        let sync = |(path, mut file): (PathBuf, DumpFile)| async move { file.sync().await.map_err(io(&path)) };
        try_join_all(self.unsynced.drain(..).map(sync)).await.map(drop)
    }
}

async fn sync_directory(path: &Path) -> Result<(), DirectoryError> {
    File::open(path)
        .await
        .map_err(io(path))?
        .sync_all()
        .await
        .map_err(io(path))
}
