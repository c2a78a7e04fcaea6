//! Checks how a connection string logs in.

use crate::options::Options;
use crate::pieces::Login;

const SUPPORTED_MECHANISMS: &str =
    "supported mechanisms are SCRAM-SHA-256, SCRAM-SHA-1, MONGODB-X509, PLAIN, MONGODB-OIDC and MONGODB-AWS";
const OTHER_LOGIN_ADVICE: &str =
    "create a dedicated backup user, with a password (SCRAM-SHA-256) or a certificate (MONGODB-X509)";

/// The only supported property of a login by AWS: the session token that belongs to a temporary AWS key.
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN:";

/// Checks that user, password and mechanism fit together. The mechanism `DEFAULT` is removed, so that server and driver choose.
pub fn check(login: Option<&Login>, options: &mut Options) -> Result<(), String> {
    let user = login.map_or("", |login| login.user.as_str());
    let has_password = login.is_some_and(|login| login.password.is_some());
    let mechanism = options.values.get("authmechanism").map(|name| name.to_uppercase());
    let is_aws = mechanism.as_deref() == Some("MONGODB-AWS");
    let is_oidc = mechanism.as_deref() == Some("MONGODB-OIDC");

    let property = options.values.get("authmechanismproperties");
    let is_only_aws_token = |property: &str| is_aws && property.starts_with(SESSION_TOKEN) && !property.contains(',');
    if is_oidc {
        crate::oidc::check(property.map_or("", String::as_str))?;
    } else if property.is_some_and(|property| !is_only_aws_token(property)) {
        options.values.remove("authmechanismproperties");
        options.remarks.push(format!(
            "authMechanismProperties is ignored: only MONGODB-OIDC has properties, and MONGODB-AWS one, {SESSION_TOKEN}TOKEN"
        ));
    }

    let source = options.values.get("authsource").map(String::as_str);
    match mechanism.as_deref() {
        None | Some("DEFAULT") if login.is_some() && user.is_empty() => {
            return Err("the user is missing before the @".to_owned());
        }
        None | Some("DEFAULT") => {
            options.values.remove("authmechanism");
            return Ok(());
        }
        Some("SCRAM-SHA-1" | "SCRAM-SHA-256" | "PLAIN") if user.is_empty() => {
            return Err("authMechanism needs a user: write USER:PASSWORD@ before the hosts".to_owned());
        }
        Some("PLAIN") if !has_password => {
            return Err("authMechanism=PLAIN needs a password: write USER:PASSWORD@ before the hosts".to_owned());
        }
        Some("MONGODB-X509") if has_password => {
            return Err(
                "authMechanism=MONGODB-X509 takes no password: it authenticates with the certificate; the password of \
                 the key belongs in tlsCertificateKeyFilePassword"
                    .to_owned(),
            );
        }
        Some("MONGODB-X509") if source.is_some_and(|source| source != "$external") => {
            return Err("authMechanism=MONGODB-X509 needs authSource=$external, or none".to_owned());
        }
        Some("SCRAM-SHA-1" | "SCRAM-SHA-256" | "PLAIN" | "MONGODB-X509") => {}
        Some("GSSAPI") => {
            return Err(format!(
                "authMechanism=GSSAPI (Kerberos) is not supported: {OTHER_LOGIN_ADVICE}"
            ));
        }
        Some("MONGODB-OIDC") if has_password => {
            return Err("authMechanism=MONGODB-OIDC takes no password: it uses the token of the workload".to_owned());
        }
        Some("MONGODB-OIDC") if source.is_some_and(|source| source != "$external") => {
            return Err("authMechanism=MONGODB-OIDC needs authSource=$external, or none".to_owned());
        }
        Some("MONGODB-OIDC") => {}
        Some("MONGODB-AWS") if !cfg!(feature = "aws") => {
            return Err(format!(
                "authMechanism=MONGODB-AWS needs the program of a package or the image, or one built with `cargo install --path . --features aws`; or {OTHER_LOGIN_ADVICE}"
            ));
        }
        // Only one of user and password is given.
        Some("MONGODB-AWS") if user.is_empty() == has_password => {
            return Err(
                "authMechanism=MONGODB-AWS needs both keys, ACCESS_KEY:SECRET_KEY@ before the hosts, or neither: then \
                 the agent uses the credentials of its environment or machine"
                    .to_owned(),
            );
        }
        Some("MONGODB-AWS") if source.is_some_and(|source| source != "$external") => {
            return Err("authMechanism=MONGODB-AWS needs authSource=$external, or none".to_owned());
        }
        Some("MONGODB-AWS") => {}
        Some("MONGODB-CR") => {
            return Err("authMechanism=MONGODB-CR was removed in MongoDB 4.0: omit the option".to_owned());
        }
        Some(_) => return Err(format!("authMechanism is not known: {SUPPORTED_MECHANISMS}")),
    }

    if let Some(name) = mechanism {
        options.values.insert("authmechanism".to_owned(), name);
    }
    Ok(())
}
