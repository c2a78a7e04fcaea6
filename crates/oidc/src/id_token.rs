//! Verifies an ID token, as in section 3.1.3.7 of OpenID Connect Core.

use headwater_daemon_context::sign_in::Identity;
use headwater_model::sign_in::Person;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{DecodingKey, Header, Validation};
use serde_json::Value;

use crate::signatures;

/// How far the clocks of provider and daemon may differ.
const LEEWAY_SECONDS: u64 = 60;
/// The limit of OpenID Connect.
const SUBJECT_MAX_BYTES: usize = 255;

/// What a token must say.
pub(crate) struct Expected<'a> {
    pub issuer: &'a str,
    pub client_id: &'a str,
    pub nonce: &'a str,
    /// The claim whose values are wanted.
    pub claim: &'a str,
}

/// The person whom a token names, or why it is not valid. `keys` are the provider's public ones.
pub(crate) fn verify(token: &str, keys: &[Value], expected: &Expected<'_>) -> Result<Identity, String> {
    signatures::use_aws_lc();
    let header = jsonwebtoken::decode_header(token).ok();
    let header = header.filter(|header| signatures::is_accepted(header.alg));
    let header = header.ok_or("the ID token does not name an accepted algorithm, such as RS256 or ES256")?;

    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[expected.issuer]);
    validation.set_audience(&[expected.client_id]);
    validation.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
    validation.validate_nbf = true;
    validation.leeway = LEEWAY_SECONDS;

    for key in keys.iter().filter_map(|key| signing_key(key, &header)) {
        match jsonwebtoken::decode::<Value>(token, &key, &validation) {
            Ok(verified) => return identity(&verified.claims, expected),
            Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
            Err(error) => return Err(reason(error.kind())),
        }
    }
    Err("no key of the provider matches the signature of the ID token".to_owned())
}

/// A key that may have signed a token. Keys are read one by one, since a provider may also list kinds that are not known here.
fn signing_key(key: &Value, header: &Header) -> Option<DecodingKey> {
    let jwk: Jwk = serde_json::from_value(key.clone()).ok()?;
    let is_named = header.kid.is_none() || header.kid == jwk.common.key_id;
    let is_for_signing = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
    let is_for_algorithm = key.get("alg").is_none_or(|name| *name == serde_json::json!(header.alg));

    let key = DecodingKey::from_jwk(&jwk).ok()?;
    (is_named && is_for_signing && is_for_algorithm && key.family() == header.alg.family()).then_some(key)
}

fn reason(kind: &ErrorKind) -> String {
    match kind {
        ErrorKind::InvalidIssuer => "the ID token has another issuer".to_owned(),
        ErrorKind::InvalidAudience => "the ID token has another audience".to_owned(),
        ErrorKind::ExpiredSignature => "the ID token has expired; compare the clocks of provider and daemon".to_owned(),
        ErrorKind::ImmatureSignature => {
            "the ID token is not valid yet; compare the clocks of provider and daemon".to_owned()
        }
        ErrorKind::MissingRequiredClaim(claim) => format!("the ID token lacks the claim {claim}"),
        _ => "the ID token is malformed".to_owned(),
    }
}

/// Checks what OpenID Connect adds to a valid token.
fn identity(claims: &Value, expected: &Expected<'_>) -> Result<Identity, String> {
    if expected.nonce.is_empty() || claims["nonce"] != expected.nonce {
        return Err("the ID token has another nonce".to_owned());
    }

    // A token for several audiences belongs to the party that it names.
    let has_several_audiences = claims["aud"].as_array().is_some_and(|all| all.len() > 1);
    let names_party = has_several_audiences || !claims["azp"].is_null();
    if names_party && claims["azp"] != expected.client_id {
        return Err("the ID token was issued to another party of its audience".to_owned());
    }

    let is_unverified = claims["email_verified"] == false || claims["email_verified"] == "false";
    if expected.claim == "email" && is_unverified {
        return Err("the provider has not verified this e-mail address".to_owned());
    }

    let subject = claims["sub"]
        .as_str()
        .filter(|subject| (1..=SUBJECT_MAX_BYTES).contains(&subject.len()));
    let subject = subject.ok_or("the ID token has no valid subject")?;
    let name = ["preferred_username", "email"]
        .into_iter()
        .find_map(|claim| claims[claim].as_str());
    Ok(Identity {
        person: Person {
            issuer: expected.issuer.to_owned(),
            subject: subject.to_owned(),
        },
        name: name.unwrap_or(subject).to_owned(),
        values: values(claims, expected.claim),
    })
}

/// The texts in a claim. Its name may itself have dots, as a URL does, or lead into nested claims.
fn values(claims: &Value, claim: &str) -> Vec<String> {
    let nested = || claim.split('.').try_fold(claims, |outer, name| outer.get(name));
    match claims.get(claim).or_else(nested) {
        Some(Value::String(value)) => vec![value.clone()],
        Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn judged(claim: &str, mut claims: Value) -> Result<Vec<String>, String> {
        (claims["nonce"], claims["sub"]) = (json!("n"), json!("1"));
        let expected = Expected {
            issuer: "https://login.example.com",
            client_id: "headwater",
            nonce: "n",
            claim,
        };
        identity(&claims, &expected).map(|identity| identity.values)
    }

    #[test]
    fn a_claim_may_be_a_text_a_list_nested_or_named_by_a_url() {
        for (claim, claims) in [
            ("role", json!({ "role": "dba" })),
            ("groups", json!({ "groups": ["dba", 7] })),
            ("realm_access.roles", json!({ "realm_access": { "roles": ["dba"] } })),
            (
                "https://example.com/groups",
                json!({ "https://example.com/groups": ["dba"] }),
            ),
        ] {
            assert_eq!(judged(claim, claims).unwrap(), ["dba"], "{claim}");
        }
        assert!(judged("groups", json!({})).unwrap().is_empty());
    }

    #[test]
    fn another_party_and_an_unverified_address_are_rejected() {
        assert!(judged("groups", json!({ "aud": ["headwater", "other"], "azp": "headwater" })).is_ok());
        assert!(judged("groups", json!({ "aud": ["headwater", "other"] })).is_err());
        assert!(judged("groups", json!({ "aud": "headwater", "azp": "other" })).is_err());
        assert!(judged("email", json!({ "email": "ann@example.com", "email_verified": false })).is_err());
    }
}
