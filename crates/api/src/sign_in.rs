//! Signing in through an identity provider. A sign-in only creates an ordinary API key that expires.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use headwater_cluster::Key;
use headwater_cluster::audit::REFUSED;
use headwater_daemon_context::sign_in::{Identity, SignIn, SignInError};
use headwater_model::audit::AuditDetails;
use headwater_model::sign_in::granted;
use headwater_model::{DeploymentName, Feature, KeyName, KeyRole};
use headwater_protocol::access::CreatedKey;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::sign_in::{PATH, SignInOffer, SignInRequest, SignedIn};
use tokio::sync::SemaphorePermit;

use crate::access::{Access, Principal, hash};
use crate::audit::{Action, AuditOutcome};

/// The action in logs.
const ACTION: &str = "login";
/// The part of a key's name that people read. The rest of its 64 bytes is for the digest.
const READABLE_NAME_MAX_BYTES: usize = 48;

type Scope = BTreeSet<DeploymentName>;

fn request_error(error: SignInError) -> RequestError {
    let kind = match error {
        SignInError::Rejected(_) => RequestErrorKind::Unauthorized,
        SignInError::Unavailable(_) => RequestErrorKind::Unavailable,
    };
    RequestError::new(kind, error.to_string())
}

/// The name of all keys of a person. Its digest keeps apart those who have the same name at the provider, or choose it.
fn key_name(identity: &Identity) -> Result<KeyName, RequestError> {
    let readable = |c: char| {
        if c.is_ascii_alphanumeric() || "._-".contains(c) {
            c
        } else {
            '_'
        }
    };
    let name = identity.name.trim_start_matches(['.', '-']).chars().map(readable);
    let name = String::from_iter(name.take(READABLE_NAME_MAX_BYTES));

    let person = &identity.person;
    let digest = hash(&format!("{}\n{}", person.issuer, person.subject));
    let name = if name.is_empty() { "person" } else { &name };
    KeyName::new(&format!("{name}-{}", &digest[..8])).map_err(RequestError::internal)
}

/// The role for the key; `None` if the person must choose.
fn choose(roles: &BTreeMap<KeyRole, Scope>, wanted: Option<KeyRole>) -> Result<Option<KeyRole>, String> {
    let all = Vec::from_iter(roles.keys().copied());
    match (&all[..], wanted) {
        ([], _) => Err("no role; an administrator can add a grant to access.signIn.grants".to_owned()),
        (all, Some(wanted)) if all.contains(&wanted) => Ok(Some(wanted)),
        (all, Some(wanted)) => {
            let all = Vec::from_iter(all.iter().map(|role| role.text()));
            Err(format!("no grant of the role {wanted}, only of {}", all.join(", ")))
        }
        ([only], None) => Ok(Some(*only)),
        (_, None) => Ok(None),
    }
}

impl Access {
    fn provider_permit(&self) -> Result<SemaphorePermit<'_>, RequestError> {
        let busy = |_| {
            RequestError::new(
                RequestErrorKind::Unavailable,
                "too many sign-ins are under way; try again",
            )
        };
        self.sign_ins.try_acquire().map_err(busy)
    }

    /// Whether and where people can sign in.
    pub async fn sign_in_offer(&self) -> Result<SignInOffer, RequestError> {
        let Some(sign_in) = &self.ctx.tuning.sign_in else {
            return Ok(SignInOffer {
                authorization_url: None,
            });
        };

        let _permit = self.provider_permit()?;
        let url = sign_in.provider.authorization_url().await.map_err(request_error)?;
        Ok(SignInOffer {
            authorization_url: Some(url),
        })
    }

    /// Signs a person in. A failure is logged like a rejected key.
    pub async fn sign_in(&self, request: SignInRequest, peer: Option<IpAddr>) -> Result<SignedIn, RequestError> {
        let signed_in = self.try_sign_in(request, peer).await;
        signed_in.inspect_err(|error| self.log_rejection(None, peer, ACTION, &error.message))
    }

    async fn try_sign_in(&self, request: SignInRequest, peer: Option<IpAddr>) -> Result<SignedIn, RequestError> {
        let conflict = |message: &str| RequestError::new(RequestErrorKind::Conflict, message);
        let sign_in = self.ctx.tuning.sign_in.as_ref();
        let sign_in = sign_in.ok_or_else(|| conflict("this daemon has no identity provider; set access.signIn"))?;
        if !self.ctx.control.state().has(Feature::SignIn) {
            return Err(conflict(
                "people can sign in once every daemon runs Headwater 0.6.0 or newer",
            ));
        }

        let permit = self.provider_permit()?;
        let identity = sign_in.provider.redeem(&request).await.map_err(request_error)?;
        drop(permit);

        let name = key_name(&identity)?;
        let mut grants = granted(&sign_in.grants, &identity.values);
        let roles = Vec::from_iter(grants.keys().copied());
        let role = choose(&grants, request.role);
        let role = role.map_err(|lack| RequestError::new(RequestErrorKind::Forbidden, format!("{name} has {lack}")))?;

        let key = match role.and_then(|role| grants.remove_entry(&role)) {
            Some(grant) => Some(self.issue(sign_in, identity, grant, peer).await?),
            None => None,
        };
        Ok(SignedIn { key, roles })
    }

    /// Creates the key of a person, with an entry in the audit log.
    async fn issue(
        &self,
        sign_in: &SignIn,
        identity: Identity,
        (role, scope): (KeyRole, Scope),
        peer: Option<IpAddr>,
    ) -> Result<CreatedKey, RequestError> {
        let name = key_name(&identity)?;
        let (id, text) = self.new_secret();
        let deployments = Vec::from_iter(scope.iter().map(DeploymentName::as_str)).join(", ");
        let details = AuditDetails::default()
            .option("issuer", Some(&identity.person.issuer))
            .option("subject", Some(&identity.person.subject))
            .option("role", Some(role))
            .option("deployments", Some(if scope.is_empty() { "all" } else { &deployments }));
        let action = Action {
            caller: Principal {
                name: name.clone(),
                id: id.clone(),
                role,
                scope: scope.clone(),
            },
            peer,
            what: ACTION.to_owned(),
            path: PATH.to_owned(),
            deployment: None,
            details,
        };
        let ticket = self.begin_audit(action.clone()).await?;

        let now_ms = self.ctx.now_ms();
        let key = Key {
            name,
            role,
            scope,
            hash: hash(&text),
            created_ms: now_ms,
            expires_ms: Some(now_ms.saturating_add_unsigned(sign_in.lifetime_seconds * 1000)),
            created_by: None,
            person: Some(Box::new(identity.person)),
        };
        let created = self.add_key(id, text, key).await;

        let outcome = AuditOutcome {
            outcome: match &created {
                Ok(_) => "done".to_owned(),
                Err(error) => format!("{REFUSED}{}", error.message),
            },
            ..AuditOutcome::default()
        };
        action.log(&outcome.outcome);
        self.end_audit(ticket, outcome).await;
        created
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::sign_in::Person;

    use super::*;

    #[test]
    fn every_name_at_the_provider_gives_a_valid_key_name_that_no_other_person_has() {
        let name_of = |name: &str, subject: &str| {
            let person = Person {
                issuer: "https://login.example.com".to_owned(),
                subject: subject.to_owned(),
            };
            let identity = Identity {
                person,
                name: name.to_owned(),
                values: Vec::new(),
            };
            key_name(&identity).unwrap().to_string()
        };

        assert!(name_of("ann@example.com", "1").starts_with("ann_example.com-"));
        assert_ne!(name_of("ann", "1"), name_of("ann", "2"));
        for name in ["", "...", "--yes", "李 $(x)\n", &"é".repeat(500)] {
            assert!(!name_of(name, "1").starts_with('-'), "{name}");
        }
    }
}
