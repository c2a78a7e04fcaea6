//! A secret in a file, which is read again when the file changes: keys are renewed every hour, passwords are rotated,
//! and no daemon has to be restarted for that.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use headwater_host::real::read_text;
use headwater_host::{Blocking, blocking};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the content is used before the file is read again. A renewed key is written minutes before the old one
/// expires, and reading a small file once a second costs nothing compared with the requests that need it.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Read<T> = dyn Fn(&str) -> Result<T, String> + Send + Sync;

/// The content of such a file. While the file is missing or invalid, for example because it is just being written, its
/// former content is used.
pub struct SecretFile<T> {
    path: PathBuf,
    read: Arc<Read<T>>,
    blocking: Arc<dyn Blocking>,
    known: Mutex<Known<T>>,
}

struct Known<T> {
    value: Arc<T>,
    /// Shows whether the text has changed; the text itself is not kept in memory.
    text: blake3::Hash,
    looked: Instant,
    fault: Option<String>,
}

impl<T> fmt::Debug for SecretFile<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretFile({})", self.path.display())
    }
}

impl<T: Send + Sync + 'static> SecretFile<T> {
    /// Reads the file for the first time, and blocks meanwhile. `read` parses its text, or says what is wrong with it.
    pub fn open(
        path: &Path,
        blocking: Arc<dyn Blocking>,
        read: impl Fn(&str) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<SecretFile<T>, String> {
        let text = read_text(path).map_err(|e| e.to_string())?;
        let known = Known {
            value: Arc::new(read(&text)?),
            text: blake3::hash(text.as_bytes()),
            looked: Instant::now(),
            fault: None,
        };
        Ok(SecretFile {
            path: path.to_owned(),
            read: Arc::new(read),
            blocking,
            known: Mutex::new(known),
        })
    }

    /// The present content of the file.
    pub async fn current(&self) -> Arc<T> {
        let before = {
            let mut known = self.known.lock();
            if known.looked.elapsed() < CHECK_INTERVAL {
                return known.value.clone();
            }
            // Other callers use the known value meanwhile, in case the file system is slow.
            known.looked = Instant::now();
            known.text
        };
        let (path, read) = (self.path.clone(), self.read.clone());
        let found = blocking::run(self.blocking.as_ref(), move || {
            let text = read_text(&path).map_err(|e| e.to_string())?;
            let hash = blake3::hash(text.as_bytes());
            Ok((hash != before).then(|| (hash, read(&text))))
        });
        let found = found.await;
        let mut known = self.known.lock();
        let fault = match found {
            Ok(None) => None,
            Ok(Some((text, Ok(value)))) => {
                tracing::info!(file = %self.path.display(), "the credentials in this file have changed; using the new ones");
                (known.text, known.value) = (text, Arc::new(value));
                None
            }
            Ok(Some((_, Err(fault)))) | Err(fault) => Some(fault),
        };
        if let Some(fault) = fault.as_ref().filter(|fault| known.fault.as_ref() != Some(fault)) {
            let file = self.path.display();
            tracing::warn!(%file, fault, "the credentials in this file cannot be read; still using the previous ones");
        }
        known.fault = fault;
        known.value.clone()
    }
}

/// The secret of a file that contains nothing else: its first line that is not empty, unchanged, since blanks, quotes
/// and a # may be part of a password.
pub fn first_line(text: &str) -> Result<String, String> {
    let line = text.lines().find(|line| !line.trim().is_empty());
    line.map(str::to_owned)
        .ok_or_else(|| "it is empty and should contain a secret".to_owned())
}

#[cfg(test)]
mod tests {
    use headwater_host::Host;

    use super::*;

    #[test]
    fn a_password_is_the_first_line_that_says_anything() {
        assert_eq!(first_line("\n \n#a \"b\" \nmore\n").unwrap(), "#a \"b\" ");
        assert!(first_line(" \n").is_err());
    }

    #[tokio::test]
    async fn a_changed_file_counts_and_half_a_file_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        std::fs::write(&path, "old\n").unwrap();
        let blocking = Host::real().unwrap().blocking;
        let file = SecretFile::open(&path, blocking.clone(), first_line).unwrap();
        let later = || file.known.lock().looked -= CHECK_INTERVAL;
        for (text, due) in [
            (Some("new\n"), "new"),
            (Some(""), "new"),
            (None, "new"),
            (Some("newer\n"), "newer"),
        ] {
            match text {
                Some(text) => std::fs::write(&path, text).unwrap(),
                None => std::fs::remove_file(&path).unwrap(),
            }
            later();
            assert_eq!(*file.current().await, due, "{text:?}");
        }
        assert!(!format!("{file:?}").contains("newer"));
        std::fs::remove_file(&path).unwrap();
        assert!(SecretFile::open(&path, blocking, first_line).is_err());
    }
}
