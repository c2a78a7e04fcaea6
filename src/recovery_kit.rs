//! Plans a recovery kit: the files that, with the stores, suffice to recover on a new machine.

use std::path::{PathBuf, absolute};

use headwater_config::copies::written_copies;
use headwater_config::keys::{STORE_COPIES, STORE_OPLOG_URI, STORE_SYNC_URI, STORE_URI};
use headwater_config::paths::{SELF_CONTAINED, with_files};
use headwater_config::settings::text_of;
use headwater_config::{MasterKeySource, Settings, SettingsError, Sources};
use headwater_model::StoreUri;
use headwater_model::retention::{Floor, PERIODS, Period};
use headwater_model::store_uri::S3Store;
use serde_json::json;

use crate::cli::support::typed;

/// The name of the kit's settings file.
pub const SETTINGS: &str = "recovery.yaml";

/// What a kit consists of.
pub struct Kit {
    /// The text of [`SETTINGS`]. It names the copies by paths relative to the kit.
    pub settings: String,
    /// The name and the text of a settings file for each second copy.
    pub second_settings: Vec<(String, String)>,
    /// The files to copy.
    pub copies: Vec<CopiedFile>,
    /// What a recovery needs beyond the kit, for people.
    pub not_included: Vec<String>,
}

/// A file of the daemon's machine that goes into a kit.
#[derive(Clone)]
pub struct CopiedFile {
    /// Its name in the kit.
    pub name: String,
    /// Where it is now.
    pub path: PathBuf,
    /// For a file with AWS credentials, the only profile that is copied.
    profile: Option<Profile>,
}

/// The names of a profile. They differ if `AWS_PROFILE` has chosen it, since a new machine lacks that variable.
#[derive(Clone)]
struct Profile {
    here: String,
    in_kit: String,
}

impl Profile {
    fn of(store: &S3Store, variable: Option<String>) -> Profile {
        let default = || "default".to_owned();
        Profile {
            here: store.profile.clone().or(variable).unwrap_or_else(default),
            in_kit: store.profile.clone().unwrap_or_else(default),
        }
    }
}

impl CopiedFile {
    /// What the kit gets of the file's text. Other profiles have the keys of other people and accounts.
    pub fn needed_part(&self, text: &str) -> String {
        let Some(profile) = &self.profile else {
            return text.to_owned();
        };

        let mut part = format!("[{}]\n", profile.in_kit);
        let mut is_in_profile = false;
        for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                is_in_profile = name.trim() == profile.here;
            } else if is_in_profile && line.starts_with("aws_") {
                part.push_str(&format!("{line}\n"));
            }
        }
        part
    }
}

/// The section with the floor. Without it, a recovered cluster would begin to lower the floor that the store has.
fn policy(floor: &Floor) -> String {
    if floor.is_empty() {
        return String::new();
    }

    let least = |period: &Period| format!("{}: {}{}", period.name, floor.least(period), period.unit.suffix());
    let periods = Vec::from_iter(PERIODS.iter().map(least)).join(", ");
    let encryption = if floor.requires_encryption {
        "required"
    } else {
        "optional"
    };
    format!("policy:\n  retention: {{{periods}}}\n  encryption: {encryption}\n")
}

impl Kit {
    /// The kit of a daemon with these settings. Addresses, certificates and channels belong to the lost machine.
    ///
    /// If the store `has_encrypted` deployments, the kit encrypts new ones too. Otherwise a user who adds the source again under
    /// another name would store it in plain text.
    pub fn plan(sources: &Sources<'_>, has_encrypted: bool) -> Result<Kit, SettingsError> {
        let settings = Settings::resolve(sources)?;
        let mut kit = Kit {
            settings: format!("{SELF_CONTAINED}\nstore:\n"),
            second_settings: Vec::new(),
            copies: Vec::new(),
            not_included: Vec::new(),
        };

        let stores = [
            (STORE_URI, Some(&settings.store)),
            (STORE_OPLOG_URI, settings.oplog_store.as_ref()),
            (STORE_SYNC_URI, settings.sync_store.as_ref()),
        ];
        for (key, store) in stores {
            if let Some(store) = store {
                let name = key.path.trim_start_matches("store.");
                let uri = kit.add_store(name, store, &text_of(sources, key)?);
                kit.set(name, &uri);
            }
        }

        // The settings of each second copy repeat the sections that begin here.
        let shared_from = kit.settings.len();
        kit.settings.push_str(&policy(&settings.floor));
        kit.settings.push_str("encryption:\n");
        kit.settings.push_str(
            "  # byDefault applies only to deployments that you add later. Encrypted backups stay encrypted.\n",
        );
        kit.set(
            "byDefault",
            if settings.encrypt || has_encrypted { "on" } else { "off" },
        );
        match settings.master_keys {
            Some(MasterKeySource::File(file)) => {
                kit.set("masterKeyFile", "master.keys");
                kit.copies.push(CopiedFile {
                    name: "master.keys".to_owned(),
                    path: file,
                    profile: None,
                });
            }
            Some(MasterKeySource::Command { command, current }) => {
                kit.set("masterKeyCommand", &command);
                kit.set("masterKey", current.as_str());
                kit.not_included
                    .push("the master keys: keep the program of masterKeyCommand, and its access to them".to_owned());
            }
            None => {}
        }

        // The settings are valid, so their list can be read.
        let as_written = written_copies(&text_of(sources, STORE_COPIES)?).unwrap_or_default();
        for (copy, written) in settings.copies.iter().zip(as_written) {
            let uri = kit.add_store(&format!("copy-{}", copy.name), &copy.uri, &written.uri);
            let text = format!(
                "{SELF_CONTAINED}\nstore:\n  uri: {}\n{}",
                json!(uri),
                &kit.settings[shared_from..]
            );
            kit.second_settings.push((format!("recovery-{}.yaml", copy.name), text));
        }

        kit.not_included
            .push("the passwords of the sources: restores need none, continuing a backup does".to_owned());
        Ok(kit)
    }

    fn set(&mut self, name: &str, value: &str) {
        // A string of JSON is one of YAML.
        self.settings.push_str(&format!("  {name}: {}\n", json!(value)));
    }

    /// Adds the files that the options of a store name, and returns a URI that names the copies.
    fn add_store(&mut self, name: &str, store: &StoreUri, uri: &str) -> String {
        if let StoreUri::File(directory) = store {
            let directory = absolute(directory).unwrap_or_else(|_| directory.clone());
            self.not_included.push(format!(
                "the backups in {}: that directory must outlive this machine",
                directory.display()
            ));
            return StoreUri::File(directory).to_string();
        }

        let (address, _) = uri.split_once('?').unwrap_or((uri, ""));
        let mut has_login = address.contains('@') || matches!(store, StoreUri::Mongodb(_));
        let uri = with_files(uri, |option, path| {
            has_login |= !option.eq_ignore_ascii_case("caFile");
            let copy = format!("{name}.{option}");
            let profile = match store {
                StoreUri::S3(bucket) if option.eq_ignore_ascii_case("credentialsFile") => {
                    Some(Profile::of(bucket, typed::variable("AWS_PROFILE")))
                }
                _ => None,
            };
            self.copies.push(CopiedFile {
                name: copy.clone(),
                path: path.into(),
                profile,
            });
            Some(copy)
        });
        if !has_login {
            self.not_included.push(format!(
                "the credentials of {store}, which come from the environment or the machine"
            ));
        }
        uri
    }

    /// The instructions that are saved with the kit. `deployments` are those that the store has.
    pub fn instructions(&self, deployments: &[String]) -> String {
        let second = self
            .second_settings
            .iter()
            .map(|(file, _)| format!("If the store is lost too, {file} takes the place of {SETTINGS}.\n\n"));
        format!(
            "Recovery kit of Headwater {version}. It opens every backup: keep it in a safe place, apart from the store.\n\n\
             If the lost machine ran MongoDB and a quickstart, with systemd or Compose, follow the steps that\n\
             `headwater explain runbook lost-server` prints. The name of the backup is {name}.\n\n\
             Otherwise, get the data back by a restore. This needs no daemon, and only reads the store:\n\n  \
             headwater restore {name} --config {SETTINGS} --at latest --with-users --to-uri mongodb://HOST\n\n\
             If data was lost at the source, choose a point in time before that for --at. This lists them:\n\n  \
             headwater timeline --config {SETTINGS}\n\n\
             The commands work in any directory, if you pass the path of {SETTINGS}.\n\n\
             To continue the backups after every daemon is lost, recover the cluster. The dry run changes nothing,\n\
             but the recovery locks the former daemons out:\n\n  \
             headwater cluster recover --config {SETTINGS} --dry-run\n  \
             headwater cluster recover --config {SETTINGS} --dir node\n  \
             headwater daemon --config {SETTINGS} --dir node\n\n\
             The daemon keeps running. Start an agent in a second terminal:\n\n  \
             headwater agent --key-file node/agent.key\n\n\
             The store keeps no passwords, so enter the connection string of each source again, in a third terminal:\n\n  \
             headwater deployment add {name} --key-file node/admin.key --uri URI\n\n\
             {second}Not in this kit:\n- {missing}\n",
            name = match deployments {
                [only] => only.as_str(),
                _ => "NAME",
            },
            version = env!("CARGO_PKG_VERSION"),
            second = second.collect::<String>(),
            missing = self.not_included.join("\n- "),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_of_a_kit_keep_the_floor() {
        fn sources(text: &str) -> Sources<'_> {
            Sources {
                flags: Vec::new(),
                env: &|_| None,
                exists: &|_| false,
                file: Some(("/etc/headwater.yaml", text)),
            }
        }
        let floor_of = |text: &str| Settings::resolve(&sources(text)).unwrap().floor;

        let text =
            "store:\n  copies: [{name: vault, uri: 'file:/vault'}]\npolicy:\n  retention: {daily: 7d, monthly: 13}\n";
        let kit = Kit::plan(&sources(text), false).unwrap();
        assert_eq!(floor_of(text).to_string(), "daily 7d, monthly 13mo");
        assert_eq!(
            [floor_of(&kit.settings), floor_of(&kit.second_settings[0].1)],
            [floor_of(text); 2]
        );
    }
}
