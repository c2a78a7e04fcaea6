//! The requests of a daemon to the identity provider. None is sent before somebody wants to sign in.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use headwater_client::ca_certificates;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error, innermost};
use headwater_config::sign_in::SignInSettings;
use headwater_daemon_context::sign_in::{Identity, IdentityProvider, SignInError};
use headwater_host::Host;
use headwater_host::real::{Watched, read_text};
use headwater_model::sign_in::is_protected;
use headwater_model::written;
use headwater_protocol::sign_in::SignInRequest;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::id_token::{self, Expected};
use crate::quoted;

/// For each request. A sign-in has three, and a person waits for it.
const DEADLINE: Duration = Duration::from_secs(10);
/// The largest answer. A token with hundreds of groups has some tens of kilobytes.
const ANSWER_MAX_BYTES: usize = 1 << 20;
/// How long the description of the provider is used. Anybody can ask a daemon for it, which must not reach the provider.
const DESCRIPTION_LASTS: Duration = Duration::from_secs(300);

/// What the provider publishes about itself.
#[derive(Deserialize)]
struct Description {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    #[serde(default)]
    scopes_supported: Vec<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// An OpenID Connect provider.
pub struct Provider {
    settings: SignInSettings,
    http: Watched<reqwest::Client>,
    secret: Option<Watched<String>>,
    description: Mutex<Option<(Instant, Arc<Description>)>>,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.settings.issuer)
    }
}

fn read_secret(path: &Path) -> Outcome<String> {
    let text = read_text(path).map_err(|error| file_error("read", path, &error))?;
    let no_secret = || {
        CommandError::new(
            Exit::Usage,
            format!("{} must contain only the client secret", path.display()),
        )
    };
    written::secret(&text).map(str::to_owned).ok_or_else(no_secret)
}

/// Pairs in the encoding of an HTML form.
fn form(base: &Url, pairs: &[(&str, &str)]) -> String {
    let mut url = base.clone();
    url.query_pairs_mut().clear().extend_pairs(pairs);
    url.query().unwrap_or_default().to_owned()
}

fn unavailable(reason: impl Into<String>) -> SignInError {
    SignInError::Unavailable(reason.into())
}

fn endpoint(url: &str) -> Result<Url, SignInError> {
    let parsed = Url::parse(url).ok().filter(|parsed| is_protected(parsed.as_str()));
    parsed.ok_or_else(|| unavailable(format!("it names the address {}, which lacks TLS", quoted(url))))
}

/// Sends a request. The JSON of an answer that has none is null.
async fn send(request: RequestBuilder) -> Result<(StatusCode, Value), SignInError> {
    let failed = |error: reqwest::Error| unavailable(innermost(&error));
    let mut response = request
        .header(ACCEPT, "application/json")
        .send()
        .await
        .map_err(failed)?;

    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&piece);
        if body.len() > ANSWER_MAX_BYTES {
            return Err(unavailable("its answer is too large"));
        }
    }
    Ok((response.status(), serde_json::from_slice(&body).unwrap_or_default()))
}

impl Provider {
    /// Reads the files that the settings name. They are read again when they change.
    pub fn new(settings: &SignInSettings, host: &Host) -> Outcome<Provider> {
        headwater_host::real::use_aws_lc();
        let secured = ca_certificates::is_secured(&settings.issuer);
        let authorities = ca_certificates::watch(settings.ca_file.as_deref(), host)?;
        let http = authorities.map(move |pem| {
            // A proxy of the environment sees nothing of a request with TLS, but all of another one.
            let builder = reqwest::Client::builder().https_only(secured);
            let builder = if secured { builder } else { builder.no_proxy() };
            ca_certificates::with_extra_ca(builder, secured, pem.as_deref())?
                .timeout(DEADLINE)
                .redirect(reqwest::redirect::Policy::none())
                .user_agent(concat!("headwater/", env!("CARGO_PKG_VERSION")))
                .build()
        });
        let http = http.map_err(|error| {
            let message = format!("the HTTP client of access.signIn cannot start: {}", innermost(&error));
            CommandError::new(Exit::Failed, message).help("install CA certificates, or set access.signIn.caFile")
        })?;

        let watch_secret = |path: &Path| {
            let file = path.to_owned();
            let read = move || read_secret(&file);
            Watched::open(vec![path.to_owned()], host.blocking.clone(), read)
        };
        Ok(Provider {
            http,
            secret: settings.client_secret_file.as_deref().map(watch_secret).transpose()?,
            settings: settings.clone(),
            description: Mutex::default(),
        })
    }

    async fn get(&self, url: &str) -> Result<Value, SignInError> {
        match send(self.http.recent().get(endpoint(url)?)).await? {
            (StatusCode::OK, answer) => Ok(answer),
            (status, _) => Err(unavailable(format!("{} answers with status {status}", quoted(url)))),
        }
    }

    async fn description(&self) -> Result<Arc<Description>, SignInError> {
        let known = self.description.lock().clone();
        if let Some((_, description)) = known.filter(|(at, _)| at.elapsed() < DESCRIPTION_LASTS) {
            return Ok(description);
        }

        let issuer = self.settings.issuer.trim_end_matches('/');
        let answer = self.get(&format!("{issuer}/.well-known/openid-configuration")).await?;
        let description = serde_json::from_value::<Description>(answer);
        let description = Arc::new(description.map_err(|_| unavailable("it publishes no OpenID configuration"))?);
        if description.issuer.trim_end_matches('/') != issuer {
            let stated = quoted(&description.issuer);
            return Err(unavailable(format!(
                "it states the issuer {stated}, unlike access.signIn.issuer"
            )));
        }

        *self.description.lock() = Some((Instant::now(), description.clone()));
        Ok(description)
    }

    /// The request that redeems a code. The secret goes into a header, unless the provider takes it only in the body.
    fn token_request(&self, description: &Description, request: &SignInRequest) -> Result<RequestBuilder, SignInError> {
        let url = endpoint(&description.token_endpoint)?;
        let client_id = self.settings.client_id.as_str();
        let mut post = self.http.recent().post(url.clone());
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", request.code.as_str()),
            ("code_verifier", request.verifier.as_str()),
            ("redirect_uri", request.redirect_uri.as_str()),
        ];

        let methods = &description.token_endpoint_auth_methods_supported;
        let takes_header = methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let secret = self.secret.as_ref().map(Watched::recent);
        match &secret {
            Some(secret) if takes_header => {
                let encoded = |text: &str| form(&url, &[("", text)]).split_off(1);
                post = post.basic_auth(encoded(client_id), Some(encoded(secret)));
            }
            Some(secret) => fields.extend([("client_id", client_id), ("client_secret", secret.as_str())]),
            None => fields.push(("client_id", client_id)),
        }

        let post = post.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        Ok(post.body(form(&url, &fields)))
    }
}

#[async_trait]
impl IdentityProvider for Provider {
    async fn authorization_url(&self) -> Result<String, SignInError> {
        let description = self.description().await?;

        // Some providers give a claim only with the scope of its name, and others reject a scope that they do not know.
        let mut scopes = vec!["openid"];
        for scope in ["profile", "email", self.settings.claim.as_str()] {
            if description.scopes_supported.iter().any(|known| known == scope) && !scopes.contains(&scope) {
                scopes.push(scope);
            }
        }

        let mut url = endpoint(&description.authorization_endpoint)?;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.settings.client_id)
            .append_pair("scope", &scopes.join(" "))
            .append_pair("code_challenge_method", "S256");
        Ok(url.into())
    }

    async fn redeem(&self, request: &SignInRequest) -> Result<Identity, SignInError> {
        let description = self.description().await?;
        let (status, answer) = send(self.token_request(&description, request)?).await?;
        let token = match (answer["id_token"].as_str(), answer["error"].as_str()) {
            (Some(token), _) if status == StatusCode::OK => token,
            (_, Some("invalid_grant")) => {
                let reason = "the provider does not take the code, which may be used or too old; sign in again";
                return Err(SignInError::Rejected(reason.to_owned()));
            }
            (_, Some(error)) => {
                let error = quoted(error);
                return Err(unavailable(format!(
                    "it answers {error}; check the client in access.signIn"
                )));
            }
            _ => {
                return Err(unavailable(format!(
                    "it answers with status {status}, and without an ID token"
                )));
            }
        };

        // The keys are read for each token, so a rotation or a withdrawal of one takes effect at once.
        let keys = self.get(&description.jwks_uri).await?;
        let keys = keys["keys"].as_array().map_or(&[][..], Vec::as_slice);
        let expected = Expected {
            issuer: &description.issuer,
            client_id: &self.settings.client_id,
            nonce: &request.nonce,
            claim: &self.settings.claim,
        };
        id_token::verify(token, keys, &expected).map_err(SignInError::Rejected)
    }
}
