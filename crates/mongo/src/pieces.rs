//! Splits a connection string as its specification says. Error messages quote hosts and names of options, but never
//! text that could be part of a password.

use std::net::Ipv6Addr;

use percent_encoding::percent_decode_str;

/// The parts of `scheme://user:password@host,host/database?name=value&name=value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pieces<'a> {
    /// Whether the hosts come from a DNS record (`mongodb+srv`).
    pub srv: bool,
    /// The part before the `@`.
    pub login: Option<Login>,
    /// The hosts as written; at least one.
    pub hosts: Vec<&'a str>,
    /// The part after the `/`.
    pub database: Option<String>,
    /// Everything after the `?`.
    pub options: &'a str,
}

/// User and password, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// May be empty if a certificate identifies the user.
    pub user: String,
    /// `None` if there is no colon.
    pub password: Option<String>,
}

/// The error if a password may have been split at one of its characters.
pub const MALFORMED: &str = "it is not of the form mongodb://USER:PASSWORD@HOST:PORT/?OPTIONS; write % as %25, / as %2F, ? as %3F, \
                             : as %3A, @ as %40, # as %23 in user and password, and @ as %40 in options";

/// Options whose values are free text, in lower case. An `@` in any other option means that a password was split at a `?`.
const FREE_TEXT: [&str; 11] = [
    "appname",
    "authmechanismproperties",
    "authsource",
    "proxypassword",
    "proxyusername",
    "readpreferencetags",
    "replicaset",
    "tlscafile",
    "tlscertificatekeyfile",
    "tlscertificatekeyfilepassword",
    "srvservicename",
];

/// Splits a connection string.
pub fn split(text: &str) -> Result<Pieces<'_>, String> {
    let (srv, rest) = match text.trim().split_once("://") {
        Some(("mongodb", rest)) => (false, rest),
        Some(("mongodb+srv", rest)) => (true, rest),
        _ => {
            return Err(format!(
                "it does not begin with mongodb:// or mongodb+srv://: {MALFORMED}"
            ));
        }
    };

    let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
    if has_password_tail(options) {
        return Err(MALFORMED.to_owned());
    }

    let (login, rest) = match rest.rsplit_once('@') {
        Some((login, rest)) => (Some(read_login(login).ok_or(MALFORMED)?), rest),
        None => (None, rest),
    };

    let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
    let hosts: Vec<&str> = hosts.split(',').collect();
    for host in &hosts {
        check_host(host)?;
    }
    if srv {
        check_record(&hosts)?;
    }

    Ok(Pieces {
        srv,
        login,
        hosts,
        database: read_database(database)?,
        options,
    })
}

/// Whether a password was split at an unescaped `?`. Then its end, and the `@` after it, are among the options.
fn has_password_tail(options: &str) -> bool {
    options.split('&').filter(|option| option.contains('@')).any(|option| {
        let name = option.split('=').next().unwrap_or_default().to_lowercase();
        !FREE_TEXT.contains(&name.as_str())
    })
}

fn read_login(text: &str) -> Option<Login> {
    let (user, password) = match text.split_once(':') {
        Some((user, password)) => (user, Some(password)),
        None => (text, None),
    };
    Some(Login {
        user: decode_credential(user)?,
        password: match password {
            Some(password) => Some(decode_credential(password)?),
            None => None,
        },
    })
}

/// Decodes a user or password. `None` if it has an unescaped character that separates the parts of a connection string.
fn decode_credential(text: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.len() >= 2 && rest.bytes().take(2).all(|byte| byte.is_ascii_hexdigit());
    if text.contains([':', '/', '@']) || !text.split('%').skip(1).all(is_escape) {
        return None;
    }
    percent_decode_str(text)
        .decode_utf8()
        .ok()
        .map(|text| text.into_owned())
}

fn check_host(host: &str) -> Result<(), String> {
    if host.ends_with(".sock") && !host.contains('/') {
        return Ok(());
    }

    let (name, port) = match host.strip_prefix('[').map(|rest| rest.split_once(']')) {
        Some(Some((name, port))) if name.parse::<Ipv6Addr>().is_ok() => {
            (name, port.strip_prefix(':').or(non_empty(port)))
        }
        Some(_) => {
            return Err(format!(
                "{host:?} is not an IPv6 address in brackets, such as [::1]:27017"
            ));
        }
        None => match host.split_once(':') {
            Some((name, port)) => (name, Some(port)),
            None => (host, None),
        },
    };

    if host.matches(':').count() > 1 && !host.starts_with('[') {
        return Err("a host has two colons: write an IPv6 address in brackets, such as [::1]:27017".to_owned());
    }
    if name.is_empty() {
        return Err("a host is missing: write mongodb://HOST:PORT, and / as %2F in the path of a socket".to_owned());
    }
    match port.map(str::parse::<u16>) {
        Some(Ok(0) | Err(_)) => Err(format!("{name}: the port must be an integer between 1 and 65535")),
        _ => Ok(()),
    }
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn check_record(hosts: &[&str]) -> Result<(), String> {
    match hosts {
        [host] if host.contains(':') => Err("mongodb+srv takes no port: the DNS record has it".to_owned()),
        [host] if host.ends_with(".sock") => Err("mongodb+srv takes the name of a DNS record, not a socket".to_owned()),
        [_] => Ok(()),
        _ => Err("mongodb+srv takes one name, that of the DNS record; for several hosts write mongodb://".to_owned()),
    }
}

fn read_database(text: &str) -> Result<Option<String>, String> {
    const WRONG: &str = "the text after the hosts and the / is not the name of a database: it contains / \\ \" $ or \
                         a space; options begin with ?";
    let name = percent_decode_str(text).decode_utf8().map_err(|_| WRONG)?;
    if name.contains(['/', '\\', ' ', '"', '$']) {
        return Err(WRONG.to_owned());
    }
    Ok(non_empty(&name).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_falls_into_its_pieces() {
        let pieces = split("mongodb://ann:p%40ss@[::1]:1,b/shop?tls=true").unwrap();
        let login = pieces.login.unwrap();
        assert_eq!((login.user.as_str(), login.password.as_deref()), ("ann", Some("p@ss")));
        assert_eq!(pieces.hosts, ["[::1]:1", "b"]);
        assert_eq!((pieces.database.as_deref(), pieces.options), (Some("shop"), "tls=true"));
    }

    #[test]
    fn an_at_sign_among_the_options_belongs_to_free_text_or_to_a_torn_password() {
        for (uri, good) in [
            ("mongodb://h/?appName=me@home", true),
            ("mongodb://ann:pw@h/?replicaSet=my@set", true),
            ("mongodb://ann:12/hush?w=99@h/", false),
            ("mongodb://ann:hu?sh@h/", false),
            ("mongodb://ann:hu@i?sh=1@h/", false),
        ] {
            assert_eq!(split(uri).is_ok(), good, "{uri}");
        }
    }

    #[test]
    fn a_wrong_host_is_named_with_the_cure() {
        for (uri, expected) in [
            ("mongodb://", "a host is missing"),
            ("mongodb://h1,,h2", "a host is missing"),
            ("mongodb://::1", "in brackets"),
            ("mongodb://[::g]:1", "not an IPv6 address"),
            ("mongodb://[::1]x", "the port must be an integer"),
            ("mongodb://h:port", "h: the port must be an integer between 1 and 65535"),
            ("mongodb+srv://a,b", "takes one name"),
            ("mongodb+srv://a:1", "takes no port"),
            ("localhost:27017", "does not begin with mongodb://"),
        ] {
            let error = split(uri).unwrap_err();
            assert!(error.contains(expected), "{uri}: {error}");
        }
    }
}
