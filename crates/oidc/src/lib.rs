//! Signing in through OpenID Connect. `crates/protocol/src/sign_in.rs` describes the flow.
//!
//! [`Attempt`] is the part of the command line, and [`Provider`] that of a daemon. `id_token` decides whether a token is valid,
//! and `signatures` lets the library for tokens use AWS-LC.

mod attempt;
mod id_token;
mod provider;
mod signatures;

pub use attempt::Attempt;
pub use provider::Provider;

/// A text of the provider or of a browser, fit for a message.
fn quoted(text: &str) -> String {
    format!("{:?}", String::from_iter(text.chars().take(200)))
}
