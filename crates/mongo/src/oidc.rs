//! Logins by OIDC, with the identity that Kubernetes or a cloud gives this process. The driver runs the login, and caches the token.
//!
//! Its own sources of tokens are not used: they would pass through the proxy of the environment, keep the line end of a token
//! file, and need a second HTTP library.

use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt;
use headwater_host::real::{read_text, use_aws_lc};
use headwater_model::written;
use mongodb::options::oidc::{Callback, IdpServerResponse};
use mongodb::options::{AuthMechanism, ClientOptions, ServerAddress};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// The variable that names further servers which may get the token.
const HOSTS: &str = "HEADWATER_OIDC_HOSTS";
/// Atlas and this machine, as in the specification of the drivers.
const USUAL_HOSTS: &str = "*.mongodb.net,*.mongodbgov.net,localhost,127.0.0.1,::1";
const KUBERNETES_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// The timeout for a cloud's metadata service. That usually answers within a second, so a longer wait would not help.
const DEADLINE: Duration = Duration::from_secs(10);

/// Where a token comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Issuer {
    File(PathBuf),
    /// The URL at the metadata service.
    Azure(String),
    Google(String),
}

/// Checks `authMechanismProperties`. An error does not quote them.
pub fn check(properties: &str) -> Result<(), String> {
    let pairs = properties
        .split(',')
        .map(|pair| pair.split_once(':').filter(|(_, value)| !value.is_empty()));
    let mut pairs = Vec::from_iter(pairs);
    pairs.sort_unstable();
    match pairs[..] {
        [Some(("ENVIRONMENT", "k8s"))] | [Some(("ENVIRONMENT", "azure" | "gcp")), Some(("TOKEN_RESOURCE", _))] => {
            Ok(())
        }
        _ => Err(
            "authMechanism=MONGODB-OIDC needs authMechanismProperties=ENVIRONMENT:k8s, or ENVIRONMENT:azure or \
                  ENVIRONMENT:gcp followed by ,TOKEN_RESOURCE:AUDIENCE; the audience cannot contain a comma"
                .to_owned(),
        ),
    }
}

/// Gives the driver the source of its tokens, if the options ask for OIDC.
///
/// The same token may open the store's bucket. It goes only to allowed hosts, since whoever restores can name any server.
pub fn prepare(options: &mut ClientOptions, variable: impl Fn(&str) -> Option<String>) -> Result<(), String> {
    let credential = options.credential.as_mut();
    let Some(credential) = credential.filter(|found| found.mechanism == Some(AuthMechanism::MongoDbOidc)) else {
        return Ok(());
    };

    // An empty variable counts as unset.
    let variable = |name: &str| Some(written::value(&variable(name)?).to_owned()).filter(|value| !value.is_empty());
    let allowed = format!("{USUAL_HOSTS},{}", variable(HOSTS).unwrap_or_default());
    if let Some(other) = options.hosts.iter().find(|host| !is_among(host, &allowed)) {
        return Err(format!(
            "{other} may not get this machine's OIDC token: add its name, or *.DOMAIN, to {HOSTS} in the environment of \
             the agent or daemon that connects"
        ));
    }
    if options.socks5_proxy.is_some() {
        return Err("a proxy may not get this machine's OIDC token: remove proxyHost".to_owned());
    }

    let properties = credential.mechanism_properties.take().unwrap_or_default();
    let property = |name: &str| properties.get_str(name).unwrap_or_default();
    let client = credential.username.as_deref();
    let issuer = Issuer::of(property("ENVIRONMENT"), property("TOKEN_RESOURCE"), client, variable);

    credential.oidc_callback = Callback::machine(move |_| {
        let issuer = issuer.clone();
        async move {
            let token = issuer.token().await.map_err(|error| {
                mongodb::error::Error::from(std::io::Error::other(format!("there is no OIDC token: {error}")))
            })?;
            Ok(IdpServerResponse::builder().access_token(token).build())
        }
        .boxed()
    });
    Ok(())
}

fn is_among(server: &ServerAddress, patterns: &str) -> bool {
    let ServerAddress::Tcp { host, .. } = server else {
        return false;
    };
    let host = host.to_lowercase();
    patterns
        .to_lowercase()
        .split(',')
        .map(str::trim)
        .any(|pattern| match pattern.strip_prefix('*') {
            Some(domain) if domain.starts_with('.') => host.ends_with(domain),
            _ => host == pattern,
        })
}

impl Issuer {
    /// The variables are those of the drivers' specification and of the clouds' own libraries.
    fn of(
        environment: &str,
        audience: &str,
        client: Option<&str>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Issuer {
        let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let audience = encoded(audience);
        match environment {
            "azure" => {
                let service = variable("AZURE_POD_IDENTITY_AUTHORITY_HOST");
                let service = service
                    .as_deref()
                    .unwrap_or("http://169.254.169.254")
                    .trim_end_matches('/');
                let client = client.map_or(String::new(), |id| format!("&client_id={}", encoded(id)));
                Issuer::Azure(format!(
                    "{service}/metadata/identity/oauth2/token?api-version=2018-02-01&resource={audience}{client}"
                ))
            }
            "gcp" => {
                let host = variable("GCE_METADATA_HOST").unwrap_or_else(|| "metadata.google.internal".to_owned());
                Issuer::Google(format!(
                    "http://{host}/computeMetadata/v1/instance/service-accounts/default/identity?audience={audience}"
                ))
            }
            // `check` allows only "k8s" besides.
            _ => {
                let file = variable("AZURE_FEDERATED_TOKEN_FILE").or_else(|| variable("AWS_WEB_IDENTITY_TOKEN_FILE"));
                Issuer::File(file.as_deref().unwrap_or(KUBERNETES_TOKEN).into())
            }
        }
    }

    /// The driver asks again whenever a server rejects its token.
    async fn token(&self) -> Result<String, String> {
        let text = match self {
            // Kubernetes keeps this small file in memory, so reading it is not worth a thread.
            Issuer::File(file) => read_text(file).map_err(|error| {
                format!(
                    "cannot read {}: {error}; mount the token of the service account",
                    file.display()
                )
            })?,
            Issuer::Google(url) => ask(url, "Metadata-Flavor", "Google").await?,
            Issuer::Azure(url) => {
                let answer: serde_json::Value = ask(url, "Metadata", "true").await?.parse().unwrap_or_default();
                answer["access_token"].as_str().unwrap_or_default().to_owned()
            }
        };

        match written::value(&text) {
            "" => Err("the file or the answer that should hold it has none".to_owned()),
            token => Ok(token.to_owned()),
        }
    }
}

async fn ask(url: &str, header_name: &str, header_value: &str) -> Result<String, String> {
    use_aws_lc();
    let request = async {
        // Metadata services speak plain HTTP, so no root certificates are loaded.
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .timeout(DEADLINE);
        let client = client.redirect(reqwest::redirect::Policy::none()).build()?;
        client
            .get(url)
            .header(header_name, header_value)
            .send()
            .await?
            .error_for_status()?
            .text()
            .await
    };
    request.await.map_err(|error| {
        format!(
            "the metadata service failed ({error}); check ENVIRONMENT, TOKEN_RESOURCE and the identity of this machine"
        )
    })
}

#[cfg(test)]
mod tests;
