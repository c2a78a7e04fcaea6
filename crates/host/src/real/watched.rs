//! Values that are made from files, and made again when these change. Keys, passwords and certificates are renewed, and no
//! process has to be restarted for that.

use std::fmt::{self, Display};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::read_pem;
use crate::{Blocking, blocking};

/// How long a value is used before its files are read again. A renewed key is written minutes before the old one
/// expires, and reading a small file once a second costs nothing compared with the requests that need it.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The PEM text of a CA file; `None` stands for the system's authorities. It also changes when those do.
pub type Authorities = Watched<Option<Vec<u8>>>;

/// Returns the new value if there is one. It blocks.
type Renew<T> = Box<dyn FnMut() -> Option<T> + Send>;

/// The pool on which a value is renewed, and how.
type Source<T> = (Arc<dyn Blocking>, Mutex<Renew<T>>);

/// A value that follows its files. While a file is missing or invalid, for example because it is just being written, the
/// former value is used. Clones share their state.
pub struct Watched<T>(Arc<Inner<T>>);

struct Inner<T> {
    value: Mutex<Arc<T>>,
    last_check: Mutex<Instant>,
    source: Option<Source<T>>,
}

impl<T> Clone for Watched<T> {
    fn clone(&self) -> Self {
        Watched(self.0.clone())
    }
}

impl<T> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watched")
    }
}

impl<T> Inner<T> {
    fn value(&self) -> Arc<T> {
        self.value.lock().clone()
    }

    fn renew(&self) {
        // If the file system hangs, only one thread waits for it.
        let renew = self.source.as_ref().and_then(|(_, renew)| renew.try_lock());
        if let Some(mut renew) = renew
            && let Some(value) = renew()
        {
            *self.value.lock() = Arc::new(value);
        }
    }

    /// If a check of the files is due, returns the pool to run it on. Other callers use the known value meanwhile.
    fn claim_due_check(&self) -> Option<&dyn Blocking> {
        let (blocking, _) = self.source.as_ref()?;
        let mut last_check = self.last_check.lock();
        if last_check.elapsed() < CHECK_INTERVAL {
            return None;
        }
        *last_check = Instant::now();
        Some(blocking.as_ref())
    }
}

impl<T: Send + Sync + 'static> Watched<T> {
    /// A value that never changes.
    pub fn fixed(value: T) -> Self {
        Watched::new(value, None)
    }

    /// Calls `read` now, and again whenever one of the files has changed. Its errors must not quote a secret.
    pub fn open<E: Display>(
        files: Vec<PathBuf>,
        blocking: Arc<dyn Blocking>,
        read: impl Fn() -> Result<T, E> + Send + 'static,
    ) -> Result<Self, E> {
        // A pipe can be read only once.
        let is_pipe = |file: &PathBuf| file.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
        if files.is_empty() || files.iter().any(is_pipe) {
            return read().map(Watched::fixed);
        }

        let mut known = digest(&files);
        let mut reported = None;
        let first = read()?;
        let renew = move || {
            let found = digest(&files);
            if found == known {
                return None;
            }

            let file = files[0].display();
            match read() {
                Ok(value) => {
                    tracing::info!(%file, "a file with credentials or certificates has changed; using the new content");
                    known = found;
                    reported = None;
                    Some(value)
                }
                Err(error) => {
                    // Warn only once about each unusable content.
                    if reported.replace(found) != Some(found) {
                        tracing::warn!(%file, fault = %error, "a changed file cannot be used; still using its previous content");
                    }
                    None
                }
            }
        };
        Ok(Watched::new(first, Some((blocking, Box::new(renew)))))
    }

    fn new(value: T, source: Option<(Arc<dyn Blocking>, Renew<T>)>) -> Self {
        Watched(Arc::new(Inner {
            value: Mutex::new(Arc::new(value)),
            last_check: Mutex::new(Instant::now()),
            source: source.map(|(blocking, renew)| (blocking, Mutex::new(renew))),
        }))
    }

    /// A value that is made from this one and follows it, such as a client from certificates.
    pub fn map<U: Send + Sync + 'static, E: Display>(
        &self,
        make: impl Fn(&T) -> Result<U, E> + Send + 'static,
    ) -> Result<Watched<U>, E> {
        let origin = self.0.clone();
        let mut known = self.0.value();
        let first = make(&known)?;
        let renew: Renew<U> = Box::new(move || {
            origin.renew();
            let found = origin.value();
            if Arc::ptr_eq(&found, &known) {
                return None;
            }
            known = found;

            match make(&known) {
                Ok(value) => Some(value),
                Err(error) => {
                    tracing::warn!(fault = %error, "a changed file cannot be used; still using its previous content");
                    None
                }
            }
        });

        let source = self.0.source.as_ref().map(|(blocking, _)| (blocking.clone(), renew));
        Ok(Watched::new(first, source))
    }

    /// The value for the present content of the files.
    pub async fn current(&self) -> Arc<T> {
        if let Some(pool) = self.0.claim_due_check() {
            let inner = self.0.clone();
            blocking::run(pool, move || inner.renew()).await;
        }
        self.0.value()
    }

    /// The known value, for callers that must never wait for a disk. A later call gets the new one.
    pub fn recent(&self) -> Arc<T> {
        if let Some(pool) = self.0.claim_due_check() {
            let inner = self.0.clone();
            pool.run(Box::new(move || inner.renew()));
        }
        self.0.value()
    }
}

impl Authorities {
    /// Follows a CA file and the system's authorities. `read` reads and checks the file.
    pub fn watch<E: Display>(
        ca_file: Option<&Path>,
        blocking: Arc<dyn Blocking>,
        read: impl Fn(&Path) -> Result<Vec<u8>, E> + Send + 'static,
    ) -> Result<Self, E> {
        let ca_file = ca_file.map(Path::to_owned);
        let system = openssl_probe::probe();
        let files = ca_file.iter().cloned().chain(system.cert_file).chain(system.cert_dir);
        Watched::open(files.collect(), blocking, move || {
            ca_file.as_deref().map(&read).transpose()
        })
    }
}

/// Shows whether files have changed, without keeping their secrets. For a directory, its modification time counts.
fn digest(files: &[PathBuf]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for file in files {
        let content = match file.metadata() {
            Ok(found) if found.is_dir() => format!("{:?}", found.modified().ok()).into_bytes(),
            _ => read_pem(file).unwrap_or_default(),
        };
        hasher.update(blake3::hash(&content).as_bytes());
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Host;
    use crate::real::read_text;

    #[tokio::test]
    async fn a_changed_file_counts_and_half_a_file_does_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        let open = || {
            let path = path.clone();
            Watched::open(vec![path.clone()], Host::real().unwrap().blocking, move || {
                let text = read_text(&path).ok().filter(|text| !text.is_empty());
                text.ok_or("it has no key")
            })
        };
        std::fs::write(&path, "old").unwrap();
        let file = open().unwrap();
        let shouted = file.map(|text| Ok::<_, String>(text.to_uppercase())).unwrap();
        for (text, expected) in [
            (Some("new"), "new"),
            (Some(""), "new"),
            (None, "new"),
            (Some("newer"), "newer"),
        ] {
            match text {
                Some(text) => std::fs::write(&path, text).unwrap(),
                None => std::fs::remove_file(&path).unwrap(),
            }
            *shouted.0.last_check.lock() -= CHECK_INTERVAL;
            assert_eq!(*shouted.current().await, expected.to_uppercase(), "{text:?}");
            assert_eq!(*file.current().await, expected, "{text:?}");
        }
        assert!(!format!("{file:?}").contains("newer"));
        std::fs::remove_file(&path).unwrap();
        assert!(open().is_err());
    }
}
