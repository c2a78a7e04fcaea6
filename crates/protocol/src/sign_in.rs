//! Signing in through OpenID Connect, by the code flow with PKCE.
//!
//! The client makes verifier, state and nonce, and checks the state. It gives the code to any daemon, which redeems it and answers
//! with an API key that expires. So daemons remember nothing between the two requests, and never take a token from a caller.

use headwater_model::KeyRole;
use serde::{Deserialize, Serialize};

use crate::access::CreatedKey;

/// The path of both requests.
pub const PATH: &str = "/api/v1/sign-in";

/// Whether and where people can sign in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInOffer {
    /// The provider's page, with client id, scope and response type. The client adds `redirect_uri`, `state`, `nonce` and
    /// `code_challenge`, which is made by the method S256. Null if the daemon has no provider.
    pub authorization_url: Option<String>,
}

/// The proof of a sign-in at the provider.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInRequest {
    /// The code that the provider has sent to the client.
    pub code: String,
    /// The secret whose hash was the `code_challenge`.
    pub verifier: String,
    /// The `nonce` that the client has sent to the provider.
    pub nonce: String,
    /// The `redirect_uri` that the client has sent to the provider.
    pub redirect_uri: String,
    /// The wanted role; needed only by a person who has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<KeyRole>,
}

/// The result of a sign-in.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignedIn {
    /// The new key; null if the person must choose a role, and sign in again with it.
    pub key: Option<CreatedKey>,
    /// The roles that the person has.
    pub roles: Vec<KeyRole>,
}
