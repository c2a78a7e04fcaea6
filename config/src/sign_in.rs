//! The settings below `access.signIn`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use headwater_model::sign_in::{Grant, is_protected};
use headwater_model::{DeploymentName, KeyRole, written};
use serde::{Deserialize, Serialize};

use crate::settings::{Lookup, SettingsError, path_if_any, time_between};
use crate::{keys, yaml};

/// A working day.
const DEFAULT_LIFETIME_SECONDS: u64 = 8 * 3600;

/// How people sign in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignInSettings {
    /// The address of the provider, as its tokens state it.
    pub issuer: String,
    /// Who Headwater is to the provider.
    pub client_id: String,
    /// The file with the secret of that client; `None` for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// Further authorities for the provider's certificate.
    pub ca_file: Option<PathBuf>,
    /// For how many seconds the key of a sign-in works.
    pub lifetime_seconds: u64,
    /// The claim whose values the grants name.
    pub claim: String,
    /// At least one grant.
    pub grants: Vec<Grant>,
}

/// A grant as it was written.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenGrant {
    value: String,
    role: String,
    /// An empty list is told from none, since it must not come to mean all deployments.
    deployments: Option<Vec<String>>,
}

pub(crate) fn sign_in(lookup: &Lookup<'_>) -> Result<Option<SignInSettings>, SettingsError> {
    let text = |text: &str| Ok(text.to_owned());
    let lifetime = |text: &str| Ok(time_between(text, "1m", "7d")? / 1000);
    let settings = SignInSettings {
        issuer: String::new(),
        client_id: lookup.get(keys::SIGN_IN_CLIENT_ID, String::new(), text)?,
        client_secret_file: lookup.get(keys::SIGN_IN_CLIENT_SECRET_FILE, None, path_if_any)?,
        ca_file: lookup.get(keys::SIGN_IN_CA_FILE, None, path_if_any)?,
        lifetime_seconds: lookup.get(keys::SIGN_IN_LIFETIME, DEFAULT_LIFETIME_SECONDS, lifetime)?,
        claim: lookup.get(keys::SIGN_IN_CLAIM, "groups".to_owned(), text)?,
        grants: lookup.get(keys::SIGN_IN_GRANTS, Vec::new(), grants)?,
    };

    lookup.get(keys::SIGN_IN_ISSUER, None, |issuer| {
        let fault = if issuer.is_empty() {
            return Ok(None);
        } else if !is_protected(issuer) || issuer.contains(['?', '#', '@', ' ']) {
            "write the provider's issuer, such as https://login.example.com; http:// works only on this machine"
        } else if settings.client_id.is_empty() {
            "clientId is missing"
        } else if settings.claim.is_empty() || settings.grants.is_empty() {
            "it needs a claim and grants, or nobody could sign in"
        } else {
            return Ok(Some(SignInSettings {
                issuer: issuer.to_owned(),
                ..settings.clone()
            }));
        };
        Err(fault.to_owned())
    })
}

fn grants(text: &str) -> Result<Vec<Grant>, String> {
    let entries: Vec<WrittenGrant> = yaml::read(text)?.unwrap_or_default();
    let numbered = (1..).zip(entries);
    numbered
        .map(|(number, entry)| grant(entry).map_err(|error| format!("entry {number}: {error}")))
        .collect()
}

fn grant(entry: WrittenGrant) -> Result<Grant, String> {
    let is_named =
        |role: &KeyRole| *role != KeyRole::Agent && role.text().eq_ignore_ascii_case(written::value(&entry.role));
    let role = KeyRole::ALL.into_iter().find(is_named);
    let role = role.ok_or("its role must be viewer, operator, restorer, auditor or admin")?;

    let names = entry.deployments.iter().flatten();
    let names = names.map(|name| DeploymentName::new(written::value(name)).map_err(|error| error.to_string()));
    let deployments = names.collect::<Result<BTreeSet<_>, _>>()?;
    if entry.deployments.is_some() && deployments.is_empty() {
        return Err("its list of deployments is empty; leave it out to grant all".to_owned());
    }
    if !deployments.is_empty() && matches!(role, KeyRole::Admin | KeyRole::Auditor) {
        return Err(format!("the role {role} cannot be limited to deployments"));
    }

    match written::value(&entry.value) {
        "" => Err("its value is empty".to_owned()),
        value => Ok(Grant {
            value: value.to_owned(),
            role,
            deployments,
        }),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Settings, Sources};

    use super::*;

    const FILE: &str = "access:
  signIn:
    issuer: https://login.example.com
    clientId: 12345
    grants:
      - {value: 4711, role: Restorer, deployments: [shop]}
";

    fn read(text: &str) -> Result<Option<SignInSettings>, String> {
        let sources = Sources {
            flags: vec![],
            env: &|_| None,
            exists: &|_| false,
            file: Some(("headwater.yaml", text)),
        };
        let settings = Settings::resolve(&sources).map_err(|error| error.to_string())?;
        Ok(settings.sign_in)
    }

    #[test]
    fn numbers_stay_texts_and_the_rest_has_defaults() {
        let settings = read(FILE).unwrap().unwrap();
        assert_eq!((&*settings.client_id, &*settings.claim), ("12345", "groups"));
        assert_eq!(
            (&*settings.grants[0].value, settings.grants[0].role),
            ("4711", KeyRole::Restorer)
        );
        assert_eq!(read(""), Ok(None));
    }

    #[test]
    fn a_mistake_never_grants_more() {
        for (right, wrong, fault) in [
            ("https:", "http:", "only on this machine"),
            ("clientId: 12345", "", "clientId is missing"),
            ("Restorer", "agent", "its role must be"),
            ("Restorer", "admin", "cannot be limited"),
            ("[shop]", "[]", "is empty"),
            ("deployments", "deployment", "takes a list of grants"),
        ] {
            let error = read(&FILE.replace(right, wrong)).unwrap_err();
            assert!(error.contains(fault), "{wrong}: {error}");
        }
    }
}
