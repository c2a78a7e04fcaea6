//! Where a daemon gets its master keys: from a file, or from a command that asks a key management service.
//!
//! The command is run once for each key, with the key's name in `HEADWATER_MASTER_KEY_NAME`, and prints the key: 64
//! hexadecimal digits. Nothing that it prints is ever shown or logged.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Once;
use std::time::Duration;

use async_trait::async_trait;
use headwater_config::keys::{
    ENCRYPTION_MASTER_KEY, ENCRYPTION_MASTER_KEY_COMMAND, ENCRYPTION_MASTER_KEY_FILE, Key, variable,
};
use headwater_config::settings::text_of;
use headwater_config::{MasterKeySource, Settings};
use headwater_host::Host;
use headwater_host::real::read_text;
use headwater_model::{MasterKeyId, written};
use headwater_store::sealed::{KeyError, Keyring, MasterKey, MasterKeys, Secret, key_file};

use crate::cli::commands::daemon;
use crate::cli::support::typed;

/// How long the command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// The keyring of a daemon with these settings.
pub fn keyring(settings: &Settings, host: &Host) -> Keyring {
    match settings.master_keys.clone() {
        None => Keyring::default(),
        Some(MasterKeySource::File(path)) => Keyring::new(KeyFile {
            path,
            host: host.clone(),
        }),
        Some(MasterKeySource::Command { command, current }) => Keyring::new(KeyCommand {
            command,
            current,
            settings_file: settings.file.clone(),
        }),
    }
}

/// The master keys that these settings are known to have. A command may have more.
pub fn held(settings: &Settings) -> Vec<MasterKeyId> {
    match &settings.master_keys {
        None => Vec::new(),
        Some(MasterKeySource::File(path)) => read(path).into_iter().flatten().map(|key| key.id).collect(),
        Some(MasterKeySource::Command { current, .. }) => vec![current.clone()],
    }
}

/// Why a daemon that was started with these settings may not know of a newer master key.
pub fn unseen_change(settings: &Settings) -> Option<String> {
    let in_use = match settings.master_keys.as_ref()? {
        MasterKeySource::File(path) => path.to_string_lossy().into_owned(),
        MasterKeySource::Command { command, .. } => {
            let name = variable(ENCRYPTION_MASTER_KEY.path);
            if typed::variable(&name).is_some() {
                return Some(format!("the daemon has read the variable {name} only at its start"));
            }
            command.clone()
        }
    };

    let file = settings.file.as_deref()?;
    let is_other_source = |key: Key| {
        let text = daemon::resolve_from_sources([], Some(file), |sources| text_of(sources, key));
        text.is_ok_and(|text| !text.trim().is_empty() && text.trim() != in_use)
    };
    let changed = [ENCRYPTION_MASTER_KEY_FILE, ENCRYPTION_MASTER_KEY_COMMAND]
        .into_iter()
        .find(|key| is_other_source(*key))?;
    Some(format!(
        "the daemon was started with another {} than {} has",
        changed.path,
        file.display()
    ))
}

/// Keys in a file, which is read for every request.
struct KeyFile {
    path: PathBuf,
    host: Host,
}

impl KeyFile {
    async fn read(&self) -> Result<Vec<MasterKey>, KeyError> {
        let path = self.path.clone();
        let read = self.host.blocking(move || read(&path)).await;
        read.map_err(|error| KeyError(format!("the file {} cannot be used: {error}", self.path.display())))
    }
}

fn read(path: &Path) -> Result<Vec<MasterKey>, String> {
    use std::os::unix::fs::MetadataExt;
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    // Kubernetes and the packages give a file of root to the daemon through its group.
    let is_own =
        std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == metadata.uid()) && metadata.uid() != 0;
    let (forbidden_bits, fix) = if is_own { (0o077, "600") } else { (0o007, "o-rwx") };
    if metadata.mode() & forbidden_bits != 0 {
        // A daemon reads the file every few seconds.
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            tracing::warn!(file = %path.display(), "other users of the machine can read the master keys; chmod {fix}");
        });
    }

    let text = read_text(path).map_err(|error| error.to_string())?;
    key_file::parse(&text)
}

#[async_trait]
impl MasterKeys for KeyFile {
    async fn current(&self) -> Result<MasterKeyId, KeyError> {
        let first = self.read().await?.into_iter().next();
        first
            .map(|key| key.id)
            .ok_or_else(|| KeyError(format!("the file {} contains no key", self.path.display())))
    }

    async fn key(&self, id: &MasterKeyId) -> Result<MasterKey, KeyError> {
        let found = self.read().await?.into_iter().find(|key| key.id == *id);
        let missing = || {
            KeyError(format!(
                "it is not in the file {}; add its line there, no restart is needed",
                self.path.display()
            ))
        };
        found.ok_or_else(missing)
    }
}

/// Keys that a command prints.
struct KeyCommand {
    command: String,
    /// The current key at the start of this process.
    current: MasterKeyId,
    settings_file: Option<PathBuf>,
}

/// The current key as the settings name it now. A restart would lose a data key that is left only in memory, so a rotation must not
/// need one.
fn named_in(file: &Path) -> Result<MasterKeyId, KeyError> {
    let name = daemon::resolve_from_sources([], Some(file), |sources| text_of(sources, ENCRYPTION_MASTER_KEY));
    let id = name
        .map_err(|error| error.message)
        .and_then(|name| MasterKeyId::new(&name).map_err(|error| error.to_string()));
    id.map_err(|error| KeyError(format!("encryption.masterKey cannot be read: {error}")))
}

#[async_trait]
impl MasterKeys for KeyCommand {
    async fn current(&self) -> Result<MasterKeyId, KeyError> {
        match &self.settings_file {
            Some(file) => named_in(file),
            None => Ok(self.current.clone()),
        }
    }

    fn is_remote(&self) -> bool {
        true
    }

    async fn key(&self, id: &MasterKeyId) -> Result<MasterKey, KeyError> {
        let key_error = |what: &str| {
            KeyError(format!(
                "the command {:?} {what}; try it manually with HEADWATER_MASTER_KEY_NAME={id}",
                // An argument or a variable may be a token, and this text reaches logs and support bundles.
                self.command
                    .trim()
                    .split([' ', '\t', '\n', '='])
                    .next()
                    .unwrap_or_default()
            ))
        };

        let mut parts = self.command.split_whitespace();
        let program = parts.next().ok_or_else(|| key_error("is empty"))?;
        let running = tokio::process::Command::new(program)
            .args(parts)
            .env("HEADWATER_MASTER_KEY_NAME", id.as_str())
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, running)
            .await
            .map_err(|_| key_error("took too long"))?
            .map_err(|error| key_error(&format!("could not be run: {error}")))?;

        let printed = zeroize::Zeroizing::new(output.stdout);
        if !output.status.success() {
            return Err(key_error(&format!("exited with {}", output.status)));
        }
        let secret = std::str::from_utf8(&printed)
            .ok()
            .and_then(|text| Secret::from_hex(written::value(text)));
        let secret = secret.ok_or_else(|| key_error("printed something other than 64 hexadecimal digits"))?;
        Ok(MasterKey::new(id.clone(), secret))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> MasterKeyId {
        MasterKeyId::new(text).unwrap()
    }

    fn command(dir: &Path, text: &str) -> KeyCommand {
        let script = dir.join("keys.sh");
        std::fs::write(&script, text).unwrap();
        KeyCommand {
            command: format!("sh {}", script.display()),
            current: id("k1"),
            settings_file: None,
        }
    }

    #[tokio::test]
    async fn a_command_gets_the_name_and_prints_the_key_as_json_or_plainly() {
        let dir = tempfile::tempdir().unwrap();
        let good = format!(
            "test \"$HEADWATER_MASTER_KEY_NAME\" = k1 && echo '\"{}\"'",
            "0A".repeat(32)
        );
        let keys = command(dir.path(), &good);
        assert_eq!(keys.key(&id("k1")).await.unwrap().id, id("k1"));
        let fault = keys.key(&id("k2")).await.unwrap_err().to_string();
        assert!(
            fault.contains("exit status: 1") && fault.contains("HEADWATER_MASTER_KEY_NAME=k2"),
            "{fault}"
        );
        let fault = command(dir.path(), "echo secret-words")
            .key(&id("k1"))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            fault.contains("64 hexadecimal digits") && !fault.contains("secret-words"),
            "{fault}"
        );
    }

    #[tokio::test]
    async fn an_error_quotes_no_values_of_the_command() {
        let keys = KeyCommand {
            command: "TOKEN=secret false --token secret".to_owned(),
            current: id("k1"),
            settings_file: None,
        };
        let fault = keys.key(&id("k1")).await.unwrap_err().to_string();
        assert!(fault.contains("TOKEN") && !fault.contains("secret"), "{fault}");
    }

    #[tokio::test]
    async fn a_file_is_read_again_each_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let host = Host::real().unwrap();
        let keys = KeyFile {
            path: path.clone(),
            host,
        };
        let missing = keys.current().await.unwrap_err().to_string();
        assert!(missing.contains("No such file"), "{missing}");
        std::fs::write(&path, format!("k1 {}\n", "0a".repeat(32))).unwrap();
        assert_eq!(keys.current().await.unwrap(), id("k1"));
        assert!(
            keys.key(&id("k2"))
                .await
                .unwrap_err()
                .to_string()
                .contains("add its line")
        );
        std::fs::write(&path, format!("k2 {}\nk1 {}\n", "0b".repeat(32), "0a".repeat(32))).unwrap();
        assert_eq!(keys.current().await.unwrap(), id("k2"));
        assert_eq!(keys.key(&id("k1")).await.unwrap().id, id("k1"));
    }
}
