//! Key files: created once, and readable by their owner only.

use std::io::Write;
use std::path::{Path, PathBuf};

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_host::Entropy;
use headwater_host::real::OsEntropy;
use headwater_host::real::read_text;
use headwater_model::limits::KEY_MAX_BYTES;
use headwater_model::written;
use headwater_protocol::access;
use tempfile::NamedTempFile;

/// Random bytes of a cluster's key, which is written in hexadecimal digits.
const KEY_BYTES: usize = 32;

/// The keys of a node, as its users and agents send them.
#[derive(Clone)]
pub struct Keys {
    /// For the users' API.
    pub admin: String,
    /// For the agents' API.
    pub agent: String,
}

/// The file with the administrator's key, within a node's directory.
pub fn admin_file(dir: &Path) -> PathBuf {
    dir.join("admin.key")
}

/// The file with the agent's key, within a node's directory.
pub fn agent_file(dir: &Path) -> PathBuf {
    dir.join("agent.key")
}

/// The file with the key that all daemons of a cluster share, within a node's directory.
pub fn cluster_file(dir: &Path) -> PathBuf {
    dir.join("cluster.key")
}

/// The cluster's key: from `file` if one is given, else from the node's directory. Only a node that begins a cluster `may_create`
/// one.
pub fn load_cluster_key(dir: &Path, file: Option<&Path>, may_create: bool) -> Outcome<String> {
    let kept = cluster_file(dir);
    match file {
        Some(file) => read(file).map_err(add_cluster_key_advice(&kept)),
        None if kept.exists() || !may_create => read(&kept).map_err(add_cluster_key_advice(&kept)),
        None => write_line(&kept, new_cluster_key()),
    }
}

/// Stores a cluster key that was given by a setting in the node's directory, for starts without that setting. The caller must
/// have locked the directory.
pub fn store_cluster_key(dir: &Path, key: &str) -> Outcome {
    let kept = cluster_file(dir);
    // A stored key that differs or cannot be read is replaced: the given one counts.
    if read(&kept).is_ok_and(|known| known == key) {
        return Ok(());
    }
    write_line(&kept, key.to_owned())?;
    tracing::info!(file = %kept.display(), "the cluster's key is stored in this node's directory");
    Ok(())
}

fn add_cluster_key_advice(kept: &Path) -> impl Fn(CommandError) -> CommandError {
    move |error| {
        error.help(format!(
            "pass the cluster's key with --cluster-key, or copy cluster.key from the directory of a node of the \
             cluster to {}",
            kept.display()
        ))
    }
}

/// Reads the keys in a node's directory, and creates those that are missing.
pub fn read_or_create_node_keys(dir: &Path) -> Outcome<Keys> {
    std::fs::create_dir_all(dir).map_err(|error| file_error("create the directory", dir, &error))?;
    Ok(Keys {
        admin: read_or_make(&admin_file(dir))?,
        agent: read_or_make(&agent_file(dir))?,
    })
}

fn read_or_make(path: &Path) -> Outcome<String> {
    if !path.exists() {
        return write_line(path, new_api_key());
    }
    let key = read(path)?;
    match access::key_id(&key) {
        Some(_) => Ok(key),
        None => {
            let error = CommandError::new(Exit::Auth, format!("{} contains no API key", path.display()));
            Err(error.help("remove the file: the daemon creates a new one, and the former key stops working"))
        }
    }
}

/// A random API key.
pub fn new_api_key() -> String {
    let mut id = [0; 4];
    let mut secret = [0; 32];
    OsEntropy.fill(&mut id);
    OsEntropy.fill(&mut secret);
    access::key_text(id, secret)
}

/// A random key for the daemons of a cluster.
pub fn new_cluster_key() -> String {
    random_hex(KEY_BYTES)
}

/// A key file that does not exist yet. Its name appears only with its whole content.
pub struct NewFile {
    path: PathBuf,
    temporary: NamedTempFile,
}

impl NewFile {
    /// Fails if the file exists or cannot be written, so that no key is created in vain.
    pub fn prepare(path: &Path) -> Outcome<NewFile> {
        if path.symlink_metadata().is_ok() {
            let error = CommandError::new(Exit::Conflict, format!("{} already exists", path.display()));
            return Err(error.help("choose another name: it may hold the only copy of a key"));
        }
        let temporary = NamedTempFile::new_in(directory_of(path)).map_err(|error| file_error("write", path, &error))?;
        Ok(NewFile {
            path: path.to_owned(),
            temporary,
        })
    }

    /// Writes the key for its owner alone, and returns a sentence that says so.
    pub fn write(self, key: &str) -> Outcome<String> {
        let NewFile { path, mut temporary } = self;
        let write = || {
            writeln!(temporary, "{key}")?;
            temporary.as_file().sync_all()?;
            temporary.persist_noclobber(&path)?;
            std::fs::File::open(directory_of(&path))?.sync_all()
        };
        write().map_err(|error| file_error("write", &path, &error))?;
        Ok(format!("The key is in {}.", path.display()))
    }
}

fn directory_of(file: &Path) -> &Path {
    let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Reads a key file.
pub fn read(path: &Path) -> Outcome<String> {
    let text = read_text(path).map_err(|error| file_error("read the key file", path, &error))?;
    key_in(&text).map(str::to_owned).map_err(|error| {
        let error = CommandError::new(
            Exit::Auth,
            format!("{} does not contain a key: {error}", path.display()),
        );
        error.help("a key file must contain one key on one line")
    })
}

/// The key in a text, without comments, white space and quotes around it. An error never quotes the text, which may be a
/// secret.
fn key_in(text: &str) -> Result<&str, String> {
    let lines = (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty());
    let mut lines: Vec<(usize, &str)> = lines.collect();

    // Users may choose any text without spaces as the cluster's key, also one with a # or quotes. So a single line is
    // never a comment, and quotes are removed only around generated keys. Otherwise daemons of two releases would read
    // two keys in one file.
    if lines.len() > 1 {
        lines.retain(|(_, line)| !line.starts_with('#'));
    }
    let (number, line) = match lines[..] {
        [] => return Err("it is empty or contains only comments".to_owned()),
        [only] => only,
        [_, (second, _), ..] => return Err(format!("line {second} is an extra line")),
    };

    let bare = written::value(line);
    let is_cluster_key = bare.len() == 2 * KEY_BYTES && bare.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_generated = is_cluster_key || access::key_id(bare).is_some();
    let key = if is_generated { bare } else { line };

    if key.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(format!("line {number} contains white space or a control character"));
    }
    if key.len() > KEY_MAX_BYTES {
        return Err(format!("line {number} is too long for a key"));
    }
    Ok(key)
}

/// The id of an agent: created at its first start, and stored in a file.
pub fn agent_id(path: &Path) -> Outcome<String> {
    if path.exists() {
        read(path)
    } else {
        write_line(path, random_hex(8))
    }
}

/// The id of an agent that names no file for it. The directory of a mounted secret is read-only.
pub fn agent_id_beside(key_file: &Path) -> Outcome<String> {
    let file = key_file.with_file_name("agent.id");
    agent_id(&file).or_else(|error| {
        if file.exists() {
            return Err(error);
        }
        tracing::warn!(
            "{}; this agent gets a new id at each start, which delays its work by some seconds: name a writable file \
             with --id-file",
            error.message
        );
        Ok(random_hex(8))
    })
}

fn write_line(path: &Path, text: String) -> Outcome<String> {
    write_private(path, &format!("{text}\n"))?;
    Ok(text)
}

fn random_hex(len: usize) -> String {
    let mut bytes = vec![0_u8; len];
    OsEntropy.fill(&mut bytes);
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Writes a file that only its owner can read. After a crash it is complete or absent.
pub fn write_private(path: &Path, text: &str) -> Outcome {
    use std::os::unix::fs::OpenOptionsExt;
    let temporary = path.with_extension(format!("new-{}", std::process::id()));
    let write = || {
        let mut file = std::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)
    };
    write().map_err(|error| file_error("write", path, &error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_nodes_keys_are_made_once_and_are_its_owners_alone() {
        let dir = tempfile::tempdir().unwrap();
        let node = dir.path().join("node");
        let first = read_or_create_node_keys(&node).unwrap();
        assert_ne!(first.admin, first.agent);
        assert!(first.admin.starts_with("hw_") && first.agent.starts_with("hw_"));
        assert_eq!(read_or_create_node_keys(&node).unwrap().admin, first.admin);
        let mode = std::fs::metadata(admin_file(&node)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_key_of_another_form_is_refused_with_the_cure() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(admin_file(dir.path()), "ab".repeat(32)).unwrap();
        let failure = read_or_create_node_keys(dir.path()).err().unwrap();
        assert_eq!(failure.exit, Exit::Auth);
        assert!(failure.help.unwrap().contains("remove the file"));
    }

    #[test]
    fn a_cluster_key_that_was_named_is_kept_for_the_next_start() {
        let dir = tempfile::tempdir().unwrap();
        let named = dir.path().join("named");
        let kept = cluster_file(dir.path());
        let missing = load_cluster_key(dir.path(), None, false).unwrap_err();
        assert!(missing.help.unwrap().contains("--cluster-key"));
        for key in ["first", "second"] {
            std::fs::write(&named, format!("{key}\n")).unwrap();
            assert_eq!(load_cluster_key(dir.path(), Some(&named), false).unwrap(), key);
            store_cluster_key(dir.path(), key).unwrap();
            assert_eq!(
                load_cluster_key(dir.path(), None, true).unwrap(),
                key,
                "without the option"
            );
        }
        let mode = std::fs::metadata(&kept).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        std::fs::remove_file(&named).unwrap();
        assert!(
            load_cluster_key(dir.path(), Some(&named), true).is_err(),
            "none is made elsewhere"
        );
        assert_eq!(load_cluster_key(dir.path(), None, true).unwrap(), "second");
    }

    #[test]
    fn a_key_is_found_in_what_people_and_shells_write() {
        let made = access::key_text([7; 4], [8; 32]);
        for text in [
            format!("  {made} \n"),
            format!("# of the agent\n\n\"{made}\"\n# keep it safe\n"),
            format!("'{made}'"),
        ] {
            assert_eq!(key_in(&text), Ok(made.as_str()), "{text:?}");
        }
        for chosen in ["#chosen", "\"chosen\"", "Chosen"] {
            assert_eq!(key_in(&format!("{chosen}\n")), Ok(chosen));
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("k");
        // PowerShell redirects output like this: with a byte order mark and CRLF.
        let printed = format!("\u{feff}{made}\r\n");
        std::fs::write(
            &path,
            printed.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
        )
        .unwrap();
        assert_eq!(read(&path).unwrap(), made);
    }

    #[test]
    fn what_is_no_key_is_reported_by_its_line_and_never_shown() {
        for (text, expected) in [
            ("", "empty"),
            ("# a\n# b\n", "empty"),
            ("\nsecret secret\n", "line 2 contains white space"),
            ("secret\n# b\nsecret\n", "line 3 is an extra line"),
        ] {
            let fault = key_in(text).unwrap_err();
            assert!(fault.contains(expected) && !fault.contains("secret"), "{fault}");
        }
    }

    #[test]
    fn what_is_no_key_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("k");
        assert_eq!(read(&path).unwrap_err().exit, Exit::Failed);
        for wrong in ["", "\n", "two keys\n", "a\nb\n", &"x".repeat(5000)] {
            std::fs::write(&path, wrong).unwrap();
            assert_eq!(read(&path).unwrap_err().exit, Exit::Auth);
        }
    }

    #[test]
    fn an_agent_keeps_its_id_if_it_can_and_runs_if_it_cannot() {
        let dir = tempfile::tempdir().unwrap();
        let id = |key: &str| agent_id_beside(&dir.path().join(key)).unwrap();
        assert_eq!(id("agent.key"), id("agent.key"));
        // Even root cannot write there.
        assert_ne!(id("absent/agent.key"), id("absent/agent.key"));
    }

    #[test]
    fn a_new_key_never_replaces_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("k");
        let first = NewFile::prepare(&path).unwrap();
        let second = NewFile::prepare(&path).unwrap();
        first.write("first").unwrap();
        assert!(second.write("second").is_err());
        assert_eq!(NewFile::prepare(&path).err().unwrap().exit, Exit::Conflict);
        assert_eq!(read(&path).unwrap(), "first");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }
}
