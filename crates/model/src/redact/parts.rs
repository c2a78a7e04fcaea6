//! Finds the secrets in a URI, which need not be valid: people forget to escape the special characters in their passwords.

/// A URI, split at its secrets. Where a character can be read in two ways, the parts overlap.
pub(super) struct Parts<'a> {
    /// What precedes `://`.
    pub scheme: Option<&'a str>,
    /// All that may be a login: what lies between the scheme and the last `@`.
    pub login: Option<&'a str>,
    /// The hosts and the path. `None` if a `?` precedes the last `@`: either the `?` is part of a password, or the `@` is part of
    /// an option, so the hosts cannot be told from the secrets.
    pub address: Option<&'a str>,
    /// All that may be options: what follows the first `?`.
    options: &'a str,
}

impl<'a> Parts<'a> {
    pub fn of(uri: &'a str) -> Parts<'a> {
        let (scheme, rest) = match uri.split_once("://") {
            Some((scheme, rest)) => (Some(scheme), rest),
            None => (None, uri),
        };
        let (before_options, options) = rest.split_once('?').unwrap_or((rest, ""));

        let login = rest.rsplit_once('@').map(|(login, _)| login);
        let address_start = login.map_or(0, |login| login.len() + 1);
        // If the `@` comes after the `?`, the start is out of range, which gives `None`.
        let address = before_options.get(address_start..);
        Parts {
            scheme,
            login,
            address,
            options,
        }
    }

    /// The name and the value of each option.
    pub fn options(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let options = self.options.split('&').filter(|option| !option.is_empty());
        options.map(|option| option.split_once('=').unwrap_or((option, "")))
    }

    /// The values of the options that are known to be secret.
    pub fn secret_values(&self) -> impl Iterator<Item = &'a str> {
        self.options()
            .filter(|(name, _)| is_secret(name))
            .map(|(_, value)| value)
    }
}

/// Whether an option has a password, or the properties of a mechanism, among which may be a token.
pub(super) fn is_secret(option: &str) -> bool {
    let option = option.to_lowercase();
    let is_password = option.contains("password") && option != "passwordfile";
    is_password || option.contains("properties")
}
