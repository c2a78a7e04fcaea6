//! The seam to the identity provider. The crate `oidc` implements it.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use headwater_model::sign_in::{Grant, Person};
use headwater_protocol::sign_in::SignInRequest;

/// How people sign in.
#[derive(Clone, Debug)]
pub struct SignIn {
    /// Who vouches for them.
    pub provider: Arc<dyn IdentityProvider>,
    /// Which roles they get.
    pub grants: Vec<Grant>,
    /// For how many seconds their keys work.
    pub lifetime_seconds: u64,
}

/// What the provider says of somebody who has signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Who it is.
    pub person: Person,
    /// A name for people to read.
    pub name: String,
    /// The values of the claim that grants name.
    pub values: Vec<String>,
}

/// Why nobody is signed in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignInError {
    /// The code or the token is not valid.
    #[error("the sign-in was rejected: {0}")]
    Rejected(String),
    /// The provider does not answer, or not as it should.
    #[error("the identity provider cannot be used: {0}. Existing API keys still work")]
    Unavailable(String),
}

/// An identity provider.
#[async_trait]
pub trait IdentityProvider: Debug + Send + Sync {
    /// See [`headwater_protocol::sign_in::SignInOffer::authorization_url`].
    async fn authorization_url(&self) -> Result<String, SignInError>;

    /// Redeems a code, and verifies the token that it yields.
    async fn redeem(&self, request: &SignInRequest) -> Result<Identity, SignInError>;
}
