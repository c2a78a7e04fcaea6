//! How the command line finds a service: by flag or environment variable, else the quickstart of the same user.
//!
//! A quickstart writes its address and the path of its key file to `$XDG_STATE_HOME/headwater/local.json`
//! (`~/.local/state/headwater/local.json`). `headwater login` writes the keys of sign-ins to `logins.json` beside it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use headwater_client::ca_certificates;
use headwater_client::client::Access;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_model::written;
use serde::{Deserialize, Serialize};

use crate::keys;

/// What a quickstart writes for other commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Local {
    /// The URL of its service.
    pub url: String,
    /// The file with its administrator's key.
    pub key_file: PathBuf,
}

/// The path of `local.json`; `None` without a home directory.
pub fn pointer_path(env: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    Some(xdg_directory(env, "XDG_STATE_HOME", ".local/state")?.join("headwater/local.json"))
}

/// Where a quickstart stores its data by default.
pub fn data_dir(env: &dyn Fn(&str) -> Option<String>) -> PathBuf {
    xdg_directory(env, "XDG_DATA_HOME", ".local/share")
        .map_or_else(|| "headwater-data".into(), |base| base.join("headwater"))
}

fn xdg_directory(env: &dyn Fn(&str) -> Option<String>, variable: &str, in_home: &str) -> Option<PathBuf> {
    let absolute = |name| env(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute(variable).or_else(|| Some(absolute("HOME")?.join(in_home)))
}

/// Writes `local.json`.
pub fn write_pointer(path: &Path, local: &Local) -> Outcome {
    write_json(path, local)
}

fn write_json(path: &Path, contents: &impl Serialize) -> Outcome {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(|error| file_error("create the directory", directory, &error))?;
    }
    let text =
        serde_json::to_string_pretty(contents).map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
    keys::write_private(path, &format!("{text}\n"))
}

fn find(env: &dyn Fn(&str) -> Option<String>) -> Option<Local> {
    let text = std::fs::read_to_string(pointer_path(env)?).ok()?;
    serde_json::from_str(&text).ok()
}

/// The key of a sign-in.
#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    /// The key, with its secret.
    pub key: String,
    /// When it stops working, as RFC 3339.
    pub expires: String,
}

fn logins_path(env: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    Some(pointer_path(env)?.with_file_name("logins.json"))
}

/// The sign-ins of this user, by the address of a service.
fn logins(env: &dyn Fn(&str) -> Option<String>) -> BTreeMap<String, Login> {
    let text = logins_path(env).and_then(|path| std::fs::read_to_string(path).ok());
    text.and_then(|text| serde_json::from_str(&text).ok())
        .unwrap_or_default()
}

/// Stores the key of a sign-in for these addresses, and returns the path of its file.
pub fn remember_login(services: &[String], login: &Login, env: &dyn Fn(&str) -> Option<String>) -> Outcome<PathBuf> {
    let homeless =
        || CommandError::new(Exit::Usage, "there is no directory for the key").help("set HOME or XDG_STATE_HOME");
    let path = logins_path(env).ok_or_else(homeless)?;

    let mut all = logins(env);
    all.extend(services.iter().map(|url| (url.clone(), login.clone())));
    write_json(&path, &all)?;
    Ok(path)
}

/// The key of a sign-in is sent only to the addresses that it was made for.
fn login_for(services: &[String], env: &dyn Fn(&str) -> Option<String>) -> Option<Login> {
    let all = logins(env);
    let login = all.get(services.first()?)?;
    let has_it = |url: &String| all.get(url).is_some_and(|other| other.key == login.key);
    services.iter().all(has_it).then(|| login.clone())
}

/// The addresses to call: the given ones, else the quickstart's, else the default.
pub fn services(given: &[String], env: &dyn Fn(&str) -> Option<String>) -> Outcome<Vec<String>> {
    let given = parse_service_urls(given)?;
    Ok(match find(env) {
        _ if !given.is_empty() => given,
        Some(local) => vec![local.url],
        None => vec![format!("http://{}", headwater_config::settings::DEFAULT_LISTEN)],
    })
}

/// Finds the service to call and the API key for it.
pub fn access(
    given: &[String],
    key_file: Option<&Path>,
    ca_file: Option<&Path>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Outcome<Access> {
    let services = services(given, env)?;

    // The quickstart's own key is sent only to the quickstart.
    let quickstart_key = find(env)
        .filter(|local| services.iter().all(|url| *url == local.url))
        .map(|local| local.key_file);
    let key = match key_file.map(Path::to_owned).or(quickstart_key) {
        Some(path) => read_own_key(&path)?,
        None => key_of_login(&services, env)?,
    };
    Ok(Access {
        services,
        key,
        ca_pem: ca_certificates::read(ca_file)?,
    })
}

fn key_of_login(services: &[String], env: &dyn Fn(&str) -> Option<String>) -> Outcome<String> {
    let Some(login) = login_for(services, env) else {
        let error = CommandError::new(Exit::Auth, "no API key was found for this service");
        let help = "pass --key-file or set HEADWATER_KEY_FILE; the key is admin.key in the daemon's directory. With an identity \
                    provider, run `headwater login`";
        return Err(error.help(help));
    };

    let expires = login.expires.parse::<jiff::Timestamp>();
    if expires.is_ok_and(|expires| expires <= crate::restore_point::now().timestamp()) {
        let error = CommandError::new(Exit::Auth, format!("your sign-in expired at {}", login.expires));
        return Err(error.help(format!("run `headwater login --service {}`", services.join(","))));
    }
    Ok(login.key)
}

/// Reads the API key of a command. The key of a service is often there, but not for this user.
fn read_own_key(path: &Path) -> Outcome<String> {
    let help = "pass --key-file or set HEADWATER_KEY_FILE; if Headwater runs as a service, its key is \
                /var/lib/headwater/admin.key, which needs sudo";
    keys::read(path).map_err(|error| if error.help.is_some() { error } else { error.help(help) })
}

/// Checks the addresses of a service. Empty entries of a list are ignored; a list without any address is rejected.
pub fn parse_service_urls(texts: &[String]) -> Outcome<Vec<String>> {
    let is_empty = |text: &String| written::value(text).is_empty();
    if let Some(first) = texts.first()
        && texts.iter().all(is_empty)
    {
        return Err(invalid_url(first));
    }
    texts
        .iter()
        .filter(|text| !is_empty(text))
        .map(|text| parse_service_url(text))
        .collect()
}

/// Checks an address of a service, and removes a slash at its end.
fn parse_service_url(text: &str) -> Outcome<String> {
    // With quotes around a list, the first address begins with a quote and the last one ends with one.
    let trimmed = written::value(text).trim_matches(['"', '\'']).trim_end_matches('/');
    let address = written::http(trimmed).filter(|(_, host)| !host.is_empty() && !host.contains(['/', '?', '#', '@']));
    match address {
        Some((scheme, host)) => Ok(format!("{scheme}://{host}")),
        None => Err(invalid_url(text)),
    }
}

fn invalid_url(text: &str) -> CommandError {
    let error = CommandError::new(Exit::Usage, format!("{text:?} is not the address of a service"));
    error.help("write http://HOST:PORT, or https://HOST:PORT for a service with TLS")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Place(tempfile::TempDir);

    impl Place {
        fn with_quickstart(url: &str) -> Self {
            let place = Place(tempfile::tempdir().unwrap());
            let key_file = place.0.path().join("admin.key");
            std::fs::write(&key_file, "own-key\n").unwrap();
            std::fs::write(place.0.path().join("other.key"), "other-key\n").unwrap();
            let path = pointer_path(&|name| place.env(name)).unwrap();
            write_pointer(
                &path,
                &Local {
                    url: url.into(),
                    key_file,
                },
            )
            .unwrap();
            place
        }

        fn env(&self, name: &str) -> Option<String> {
            (name == "XDG_STATE_HOME").then(|| self.0.path().to_str().unwrap().to_owned())
        }

        fn access(&self, services: &[&str], key_file: Option<&str>) -> Outcome<Access> {
            let services: Vec<String> = services.iter().map(|s| (*s).to_owned()).collect();
            let key_file = key_file.map(|name| self.0.path().join(name));
            access(&services, key_file.as_deref(), None, &|name| self.env(name))
        }
    }

    #[test]
    fn a_local_quickstart_is_found_by_itself() {
        let found = Place::with_quickstart("http://127.0.0.1:9000")
            .access(&[], None)
            .ok()
            .unwrap();
        assert_eq!(
            (found.services[0].as_str(), found.key.as_str()),
            ("http://127.0.0.1:9000", "own-key")
        );
    }

    #[test]
    fn a_key_found_by_itself_is_not_sent_elsewhere() {
        let place = Place::with_quickstart("http://127.0.0.1:9000");
        assert_eq!(
            place.access(&["http://elsewhere:1"], None).err().unwrap().exit,
            Exit::Auth
        );
        let given = place.access(&["http://elsewhere:1"], Some("other.key")).ok().unwrap();
        assert_eq!(given.key, "other-key");
    }

    #[test]
    fn a_given_key_takes_precedence_over_one_that_is_found() {
        let place = Place::with_quickstart("http://127.0.0.1:9000");
        assert_eq!(place.access(&[], Some("other.key")).ok().unwrap().key, "other-key");
    }

    #[test]
    fn only_addresses_are_services() {
        assert_eq!(parse_service_url("http://h:1/").unwrap(), "http://h:1");
        assert_eq!(parse_service_url("https://h:1").unwrap(), "https://h:1");
        let several = ["\"HTTP://a:1", " http://b:1\"\r", ""].map(str::to_owned);
        assert_eq!(parse_service_urls(&several).unwrap(), ["http://a:1", "http://b:1"]);
        assert_eq!(parse_service_urls(&[String::new()]).unwrap_err().exit, Exit::Usage);
        for wrong in [
            "",
            "h:1",
            "ftp://h",
            "http://",
            "https://",
            "http://u@h",
            "http://h/path",
        ] {
            assert_eq!(parse_service_url(wrong).unwrap_err().exit, Exit::Usage, "{wrong}");
        }
    }
}
