//! Credentials from the usual places, in this order: the URI, the file or profile that it names, the environment
//! (`AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`), `~/.aws/credentials`. Without any of these, `object_store` uses those of
//! the machine (web identity, container, instance). Credentials from a file are read again when the file changes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use headwater_host::Blocking;
use headwater_host::real::{Watched, read_text};
use headwater_model::store_uri::S3Store;
use object_store::aws::AwsCredential;
use object_store::azure::{AzureAccessKey, AzureCredential};
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use object_store::{CredentialProvider, StaticCredentialProvider};

use super::environment::variable;
use crate::backend::secret_file::{first_line, watch};

/// Credentials from a file.
#[derive(Debug)]
struct FromFile<T>(Watched<T>);

#[async_trait]
impl<T: std::fmt::Debug + Send + Sync + 'static> CredentialProvider for FromFile<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        Ok(self.0.current().await)
    }
}

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// The key for S3; `None` if `object_store` has to find one itself.
pub fn amazon(uri: &S3Store, blocking: Arc<dyn Blocking>) -> Result<Option<Provider<AwsCredential>>, String> {
    if let Some((key_id, secret_key)) = uri.key.clone() {
        // A session token in the environment belongs to the key in the environment, not to this one.
        let token = None;
        return Ok(Some(Arc::new(StaticCredentialProvider::new(AwsCredential {
            key_id,
            secret_key,
            token,
        }))));
    }

    let is_configured = uri.credentials_file.is_some() || uri.profile.is_some();
    if !is_configured && variable("AWS_ACCESS_KEY_ID").is_some() {
        return Ok(None);
    }

    let usual = || {
        let set = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
        set.or_else(|| Some(PathBuf::from(variable("HOME")?).join(".aws/credentials")))
    };
    let Some(file) = uri.credentials_file.clone().or_else(usual) else {
        return Ok(None);
    };
    let profile = uri.profile.clone().or_else(|| variable("AWS_PROFILE"));
    let profile = profile.unwrap_or_else(|| "default".to_owned());

    match watch(&file, blocking, move |text| section(text, &profile)) {
        Ok(opened) => Ok(Some(Arc::new(FromFile(opened)))),
        Err(error) if is_configured => Err(format!("credentials file {}: {error}", file.display())),
        Err(error) => {
            if file.is_file() {
                tracing::info!(file = %file.display(), fault = error, "no usable key in this file; using the machine's own credentials");
            }
            Ok(None)
        }
    }
}

/// The key in a section of a credentials file.
fn section(text: &str, profile: &str) -> Result<AwsCredential, String> {
    // Settings that other programs support in this file and Headwater does not.
    const UNSUPPORTED: [&str; 4] = ["credential_process", "source_profile", "sso_session", "sso_start_url"];

    let mut in_profile = false;
    let mut id = None;
    let mut secret = None;
    let mut token = None;
    let mut unsupported = None;
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            in_profile = name.trim() == profile;
        } else if in_profile && let Some((name, value)) = line.split_once('=') {
            let value = Some(value.trim().to_owned());
            match name.trim() {
                "aws_access_key_id" => id = value,
                "aws_secret_access_key" => secret = value,
                "aws_session_token" => token = value,
                name => unsupported = unsupported.or(UNSUPPORTED.into_iter().find(|known| *known == name)),
            }
        }
    }

    match (id, secret, unsupported) {
        (Some(key_id), Some(secret_key), _) => Ok(AwsCredential {
            key_id,
            secret_key,
            token,
        }),
        (_, _, Some(kind)) => Err(format!(
            "section [{profile}] has {kind}, which is not supported: have a program write aws_access_key_id, \
             aws_secret_access_key and aws_session_token there, and renew them"
        )),
        _ => Err(format!(
            "it has no section [{profile}] with aws_access_key_id and aws_secret_access_key (profiles in ~/.aws/config, \
             such as those of AWS SSO, are not supported)"
        )),
    }
}

/// The key of an Azure storage account, from a file.
pub fn azure(file: &Path, blocking: Arc<dyn Blocking>) -> Result<Provider<AzureCredential>, String> {
    let opened = watch(file, blocking, |text| {
        let key = AzureAccessKey::try_new(first_line(text)?.trim());
        // The crate's own error text could contain the key.
        let key = key.map_err(|_| "its first line is not the key of a storage account, which is Base64".to_owned())?;
        Ok(AzureCredential::AccessKey(key))
    });
    let watched = opened.map_err(|error| format!("keyFile {}: {error}", file.display()))?;
    Ok(Arc::new(FromFile(watched)))
}

/// Google's tokens, which are requested with the key in a file.
#[derive(Debug)]
struct GoogleFile(Watched<Provider<GcpCredential>>);

#[async_trait]
impl CredentialProvider for GoogleFile {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        self.0.current().await.get_credential().await
    }
}

/// `builder` with the credentials of a service account or a user, from a file.
pub fn google(
    builder: GoogleCloudStorageBuilder,
    file: &Path,
    blocking: Arc<dyn Blocking>,
) -> Result<GoogleCloudStorageBuilder, String> {
    let template = builder.clone();
    let path = file.to_string_lossy().into_owned();
    let with_file = move |text: &str| {
        if text.contains("\"private_key\"") {
            template.clone().with_service_account_path(&path)
        } else {
            template.clone().with_application_credentials(&path)
        }
    };

    let with_changed_file = with_file.clone();
    let opened = watch(file, blocking, move |text| {
        if text.contains("\"external_account") {
            let advice = "workload identity federation (external_account) is not supported: use the key of a service account, or \
                        the identity of a machine at Google";
            return Err(advice.to_owned());
        }
        let built = with_changed_file(text).build().map_err(|error| error.to_string())?;
        Ok(built.credentials().clone())
    });
    let failed = |error: String| format!("credentialsFile {}: {error}", file.display());
    let opened = opened.map_err(failed)?;

    let text = read_text(file).map_err(|error| failed(error.to_string()))?;
    // The file may also contain the address of the service.
    Ok(with_file(&text).with_credentials(Arc::new(GoogleFile(opened))))
}

#[cfg(test)]
mod tests {
    use headwater_host::Host;

    use super::*;

    #[test]
    fn a_section_of_a_credentials_file_is_read() {
        let text = "# mine\n[default]\naws_access_key_id = A\naws_secret_access_key=s=/+\n\n[ other ]\n\
                    aws_access_key_id=B\naws_secret_access_key=t\naws_session_token=u\nregion=x\n[half]\naws_access_key_id=C\n\
                    [tool]\ncredential_process = /opt/keys\n";
        let all = |profile| section(text, profile).map(|key| (key.key_id, key.secret_key, key.token));
        assert_eq!(all("default"), Ok(("A".into(), "s=/+".into(), None)));
        assert_eq!(all("other"), Ok(("B".into(), "t".into(), Some("u".into()))));
        assert!(all("half").is_err_and(|fault| fault.contains("no section [half] with")));
        assert!(all("none").is_err_and(|fault| fault.contains("AWS SSO")));
        assert!(all("tool").is_err_and(|fault| fault.contains("credential_process, which is not supported")));
    }

    #[tokio::test]
    async fn what_is_no_key_is_refused_without_being_shown() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("key");
        let blocking = Host::real().unwrap().blocking;
        std::fs::write(&file, "hunter2!\n").unwrap();
        let refused = azure(&file, blocking.clone()).unwrap_err();
        assert!(refused.contains("Base64") && !refused.contains("hunter2"), "{refused}");
        std::fs::write(&file, r#"{"type": "external_account", "audience": "x"}"#).unwrap();
        let named = GoogleCloudStorageBuilder::new().with_bucket_name("b");
        let refused = google(named, &file, blocking).map(drop).unwrap_err();
        assert!(refused.contains("federation"), "{refused}");
    }
}
