//! Connection strings whose user or password comes from elsewhere: a prompt, a file or a variable.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::pieces;

/// Whether a connection string names a user.
pub fn has_login(uri: &str) -> bool {
    pieces::split(uri).is_ok_and(|pieces| pieces.login.is_some())
}

/// The user whose password is missing; `None` if none is missing, or if the string cannot be parsed.
pub fn user_without_password(uri: &str) -> Option<String> {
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

/// Adds a password to a connection string for which [`user_without_password`] names a user.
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

/// Adds a user and a password, which are given as plain text and percent-encoded here. An error shows neither.
pub fn with_login(uri: &str, user: Option<&str>, password: Option<&str>) -> Result<String, String> {
    let mut uri = uri.to_owned();
    if let Some(user) = user {
        if pieces::split(&uri)?.login.is_some() {
            return Err("the connection string has a user already: remove one of the two".to_owned());
        }
        uri = uri.replacen(
            "://",
            &format!("://{}@", utf8_percent_encode(user, NON_ALPHANUMERIC)),
            1,
        );
    }

    let Some(password) = password else { return Ok(uri) };
    match pieces::split(&uri)?.login {
        Some(login) if login.password.is_none() => Ok(with_password(&uri, password)),
        Some(_) => Err("the connection string has a password already: remove one of the two".to_owned()),
        None => Err("there is a password, but no user: name the user too".to_owned()),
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
            assert_eq!(user_without_password(uri).as_deref(), user, "{uri}");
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
            assert_eq!(user_without_password(&whole), None);
        }
    }

    #[test]
    fn a_login_is_added_as_it_was_written_and_never_twice() {
        let whole = with_login("mongodb://h/?appName=me@home", Some("a@b:c"), Some(" p%40/ ")).unwrap();
        let login = pieces::split(&whole).unwrap().login.unwrap();
        assert_eq!(
            (login.user.as_str(), login.password.as_deref()),
            ("a@b:c", Some(" p%40/ "))
        );
        assert_eq!(
            with_login("mongodb://ann@h", None, Some("pw")).unwrap(),
            "mongodb://ann:pw@h"
        );
        for (uri, user, cause) in [
            ("mongodb://ann@h", Some("bob"), "a user already"),
            ("mongodb://ann:hush@h", None, "a password already"),
            ("mongodb://h", None, "no user"),
        ] {
            let fault = with_login(uri, user, Some("hush")).unwrap_err();
            assert!(fault.contains(cause) && !fault.contains("hush"), "{fault}");
        }
    }
}
