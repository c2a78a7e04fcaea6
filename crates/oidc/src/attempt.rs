//! One sign-in, as its client sees it.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use headwater_model::sign_in::is_protected;
use headwater_protocol::sign_in::SignInRequest;
use reqwest::Url;

use crate::quoted;

/// The secrets that tie the provider's answer to this client.
pub struct Attempt {
    redirect_uri: String,
    state: String,
    nonce: String,
    verifier: String,
}

impl Attempt {
    /// Begins a sign-in whose answer goes to `redirect_uri`. Each call of `random` must give new, unpredictable bytes.
    pub fn new(redirect_uri: String, mut random: impl FnMut() -> [u8; 32]) -> Attempt {
        let mut secret = || URL_SAFE_NO_PAD.encode(random());
        Attempt {
            redirect_uri,
            state: secret(),
            nonce: secret(),
            verifier: secret(),
        }
    }

    /// The page to open; `None` if what a daemon has offered is no safe address of a web page.
    pub fn page(&self, authorization_url: &str) -> Option<String> {
        let mut url = Url::parse(authorization_url)
            .ok()
            .filter(|url| is_protected(url.as_str()))?;
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, self.verifier.as_bytes()));
        url.query_pairs_mut()
            .append_pair("redirect_uri", &self.redirect_uri)
            .append_pair("state", &self.state)
            .append_pair("nonce", &self.nonce)
            .append_pair("code_challenge", &challenge);
        Some(url.into())
    }

    /// Reads an address that the browser was sent to, whole or from its path on. `None` if it is no answer of a provider.
    pub fn answer(&self, address: &str) -> Option<Result<SignInRequest, String>> {
        let url = Url::parse(&self.redirect_uri).ok()?.join(address).ok()?;
        let parameter = |wanted: &str| {
            let found = url.query_pairs().find(|(name, _)| name == wanted);
            found.map(|(_, value)| value.into_owned())
        };

        let error = parameter("error").map(|error| parameter("error_description").unwrap_or(error));
        let code = error.map(Err).or(parameter("code").map(Ok))?;
        if parameter("state").as_ref() != Some(&self.state) {
            return Some(Err(
                "the answer has another state, so it belongs to another sign-in".to_owned()
            ));
        }

        Some(match code {
            Err(error) => Err(format!("the provider says {}", quoted(&error))),
            Ok(code) => Ok(SignInRequest {
                code,
                verifier: self.verifier.clone(),
                nonce: self.nonce.clone(),
                redirect_uri: self.redirect_uri.clone(),
                role: None,
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_with_the_own_state_gives_a_code() {
        let attempt = Attempt::new("http://127.0.0.1:9/".to_owned(), || [0; 32]);
        let state = &attempt.state;
        let code = |address: &str| attempt.answer(address).map(|answer| answer.map(|request| request.code));

        assert_eq!(code(&format!("/?code=a%2Fb&state={state}")), Some(Ok("a/b".to_owned())));
        assert_eq!(
            code(&format!("http://127.0.0.1:9/?state={state}&code=c")),
            Some(Ok("c".to_owned()))
        );
        assert_eq!(code("/favicon.ico"), None);
        for wrong in [
            "/?code=c",
            "/?code=c&state=x",
            &format!("/?error=access_denied&state={state}"),
        ] {
            assert!(matches!(code(wrong), Some(Err(_))), "{wrong}");
        }
        assert_eq!(attempt.page("file:///etc/passwd"), None);
    }
}
