//! Connection strings with a user but no password, so that the user must be asked for it.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::pieces;

/// The user whose password is missing; `None` if none is missing, or if the string cannot be parsed.
pub fn lacks_password(uri: &str) -> Option<String> {
    let pieces = pieces::split(uri).ok()?;
    let login = pieces
        .login
        .filter(|login| login.password.is_none() && !login.user.is_empty())?;
    let mechanism = pieces.options.split('&').find_map(|option| {
        let (name, value) = option.split_once('=')?;
        name.eq_ignore_ascii_case("authMechanism").then(|| value.to_uppercase())
    });
    // Logins by certificate or cloud keys need no password.
    match mechanism.as_deref() {
        None | Some("DEFAULT" | "PLAIN" | "SCRAM-SHA-1" | "SCRAM-SHA-256") => Some(login.user),
        Some(_) => None,
    }
}

/// Adds a password to a connection string for which [`lacks_password`] names a user.
pub fn with_password(uri: &str, password: &str) -> String {
    let uri = uri.trim();
    let before_options = uri.find('?').unwrap_or(uri.len());
    match uri[..before_options].rfind('@') {
        Some(at) => {
            let encoded = utf8_percent_encode(password, NON_ALPHANUMERIC);
            format!("{}:{encoded}{}", &uri[..at], &uri[at..])
        }
        None => uri.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_missed_where_the_login_needs_one() {
        for (uri, user) in [
            ("mongodb://ann@h/", Some("ann")),
            ("mongodb+srv://ann%40x@h/?authSource=admin", Some("ann@x")),
            ("mongodb://ann@h/?authmechanism=scram-sha-256", Some("ann")),
            ("mongodb://ann:pw@h/", None),
            ("mongodb://ann:@h/", None),
            ("mongodb://h/", None),
            ("mongodb://CN=ann@h/?authMechanism=MONGODB-X509", None),
            ("no address", None),
        ] {
            assert_eq!(lacks_password(uri).as_deref(), user, "{uri}");
        }
    }

    #[test]
    fn a_password_with_any_signs_is_added_and_read_back() {
        for uri in ["mongodb://ann@h1,h2/db?appName=me@home", "mongodb+srv://ann@h"] {
            let whole = with_password(uri, "p@s:s/w?r%d#");
            let login = pieces::split(&whole).unwrap().login.unwrap();
            assert_eq!(
                (login.user.as_str(), login.password.as_deref()),
                ("ann", Some("p@s:s/w?r%d#"))
            );
            assert_eq!(lacks_password(&whole), None);
        }
    }
}
