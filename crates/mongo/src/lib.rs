//! Connection strings and certificates of MongoDB servers, interpreted as MongoDB's own tools do it, and the driver's
//! errors with a fix.
//!
//! The driver rejects a whole string if it does not know an option. Here such an option is left out with a remark: see
//! [`ConnectionString::warnings`].
//!
//! Begin with [`ConnectionString::parse`]; [`route::connect`] makes a client from its options.
//!
//! ```
//! let parsed = headwater_mongo::ConnectionString::parse("mongodb://db1:27017/?replicaSet=rs0&colour=blue")?;
//! assert_eq!(parsed.replica_set(), Some("rs0"));
//! assert_eq!(parsed.warnings(), ["colour is ignored: MongoDB has no such option"]);
//! # Ok::<(), String>(())
//! ```

mod authorities;
mod certificates;
mod compression;
pub mod conversion;
mod known;
mod login;
mod login_source;
pub mod lookalikes;
mod member;
pub mod message;
mod oidc;
mod options;
mod password;
mod pieces;
pub mod provider;
mod reading;
pub mod route;
pub mod shard_identity;
pub mod topology;

use std::path::PathBuf;

use mongodb::Client;
use mongodb::options::{ClientOptions, Tls};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

pub use member::{direct_uri, is_direct, member_uri};
pub use password::{has_login, user_without_password, with_login, with_password};
pub use pieces::MALFORMED;
pub use reading::Reading;

/// A valid connection string. It has no `Debug`, since it holds passwords.
#[derive(Clone)]
pub struct ConnectionString {
    text: String,
    remarks: Vec<String>,
    reading: Reading,
    chooses_compression: bool,
    srv: bool,
    hosts: Vec<String>,
    replica_set: Option<String>,
    files: Vec<PathBuf>,
    database: Option<String>,
    /// Whether a login uses `database` to find its user.
    login_uses_database: bool,
    /// The DNS record that decides where a login finds its user.
    record: Option<login_source::Record>,
}

/// Checks a connection string without connecting to a server. Returns a remark for each option that is left out, or
/// what is wrong and how to correct it. Neither shows a password.
pub fn check(uri: &str) -> Result<Vec<String>, String> {
    ConnectionString::parse(uri).map(|parsed| parsed.remarks)
}

impl ConnectionString {
    /// Parses a connection string. An error says what is wrong and how to correct it, and shows no password.
    pub fn parse(uri: &str) -> Result<ConnectionString, String> {
        let pieces = pieces::split(uri)?;
        let mut options = options::choose(&pieces)?;
        login::check(pieces.login.as_ref(), &mut options)?;

        let has_login = pieces.login.is_some() || options.values.contains_key("authmechanism");
        // Without `authSource`, a login uses the database in the path.
        let source = options.values.get("authsource");
        let login_uses_database = has_login && source.is_none_or(|source| Some(source) == pieces.database.as_ref());
        let record = login_source::resolve_source(&pieces, &mut options);

        let text = write(&pieces, &options);
        // The driver's own message could quote a secret from the string, so it is not passed on.
        if mongodb::options::ConnectionString::parse(&text).is_err() {
            return Err("check its hosts and options".to_owned());
        }

        Ok(ConnectionString {
            text,
            files: ["tlscafile", "tlscertificatekeyfile"]
                .iter()
                .filter_map(|name| options.values.get(*name))
                .map(PathBuf::from)
                .collect(),
            replica_set: options.values.get("replicaset").cloned(),
            remarks: options.remarks,
            reading: options.reading,
            chooses_compression: options.chooses_compression,
            srv: pieces.srv,
            hosts: pieces.hosts.iter().map(|host| host.to_lowercase()).collect(),
            database: pieces.database,
            login_uses_database,
            record,
        })
    }

    /// One sentence for each option that is left out.
    pub fn warnings(&self) -> &[String] {
        &self.remarks
    }

    /// From which member of a replica set to read.
    pub fn reading(&self) -> &Reading {
        &self.reading
    }

    /// Whether the hosts come from a DNS record.
    pub fn is_srv(&self) -> bool {
        self.srv
    }

    /// Its hosts in lower case, with ports where they are written; for `mongodb+srv` the name of the DNS record.
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// The replica set that it asks for.
    pub fn replica_set(&self) -> Option<&str> {
        self.replica_set.as_deref()
    }

    /// Offers compression to servers on other machines, unless the string has the option `compressors`.
    pub async fn compress_if_remote(&self, options: &mut ClientOptions) {
        if !self.chooses_compression {
            options.compressors = compression::default_compressors(options).await;
        }
    }

    /// The files with certificates that it names.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// The database in the path, if no login needs it.
    pub fn stray_database(&self) -> Option<&str> {
        if self.login_uses_database {
            return None;
        }
        self.database.as_deref()
    }

    /// The options for the driver. For `mongodb+srv` it queries the DNS record; it makes no other connection.
    pub async fn options(&self) -> Result<ClientOptions, mongodb::error::Error> {
        let mut options = ClientOptions::parse(&self.text).await?;
        if let (Some(record), Some(login)) = (&self.record, &mut options.credential) {
            if self.srv {
                record.remember(login.source.clone());
            } else if let Some(source) = record.source().await {
                login.source = Some(source);
            }
        }

        if let Some(Tls::Enabled(tls)) = &mut options.tls
            && tls.ca_file_path.is_none()
        {
            tls.ca_file_path = authorities::file();
        }
        Ok(options)
    }
}

/// Creates the driver's client, which follows any name that a server announces: only [`route::connect`] may use it for a
/// user's string. An error says which file in the connection string cannot be used, and how to correct it.
pub fn client(mut options: ClientOptions) -> Result<Client, String> {
    oidc::prepare(&mut options, |name| std::env::var(name).ok())?;

    let (ca_file, key_file) = match &options.tls {
        Some(Tls::Enabled(tls)) => (tls.ca_file_path.clone(), tls.cert_key_file_path.clone()),
        _ => (None, None),
    };
    for (option, file) in [("tlsCAFile", &ca_file), ("tlsCertificateKeyFile", &key_file)] {
        // The driver would wait for a pipe, and read a device without end.
        if let Some(file) = file
            && file.metadata().is_ok_and(|found| !found.is_file())
        {
            return Err(format!(
                "{} ({option}) is not a regular file; specify a PEM file",
                file.display()
            ));
        }
    }

    Client::with_options(options)
        .map_err(|error| message::explain_file_error(&error.kind.to_string(), key_file.as_deref()))
}

/// Writes the connection string for the driver.
fn write(pieces: &pieces::Pieces<'_>, options: &options::Options) -> String {
    let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let scheme = if pieces.srv { "mongodb+srv" } else { "mongodb" };
    let login = pieces
        .login
        .as_ref()
        .map_or(String::new(), |login| match &login.password {
            Some(password) => format!("{}:{}@", encoded(&login.user), encoded(password)),
            None => format!("{}@", encoded(&login.user)),
        });
    let database = pieces.database.as_deref().map_or(String::new(), encoded);
    let values = options
        .values
        .iter()
        .map(|(name, value)| format!("{name}={}", encoded(value)));
    let values: Vec<String> = values.collect();

    format!(
        "{scheme}://{login}{}/{database}?{}",
        pieces.hosts.join(","),
        values.join("&")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_that_other_tools_take_are_taken() {
        for (options, remarks) in [
            ("compressors=zstd,snappy", 0),
            ("uuidRepresentation=standard", 1),
            ("tlsAllowInvalidHostnames=true", 1),
            ("socketTimeoutMS=360000", 1),
            ("useNewUrlParser=true&useUnifiedTopology=true", 2),
            ("authMechanism=DEFAULT", 0),
            ("srvMaxHosts=0", 0),
            ("TLSinsecure=TRUE", 0),
            ("readPreference=secondary&readPreferenceTags=use:backup", 0),
            ("wtimeout=5&wTimeoutMS=10", 1),
            ("maxPoolSize=0&", 1),
        ] {
            let found = check(&format!("mongodb://h/?{options}"));
            assert_eq!(found.as_ref().map(Vec::len), Ok(remarks), "{options}: {found:?}");
        }
    }

    #[test]
    fn what_cannot_be_used_is_named_with_the_cure() {
        for (uri, expected) in [
            ("mongodb://ann@h/?authMechanism=GSSAPI", "Kerberos"),
            #[cfg(not(feature = "aws"))]
            ("mongodb://h/?authMechanism=MONGODB-AWS", "--features aws"),
            #[cfg(feature = "aws")]
            ("mongodb://key@h/?authMechanism=MONGODB-AWS", "needs both keys"),
            ("mongodb://ann:pw@h/?authMechanism=MONGODB-CR", "omit the option"),
            (
                "mongodb://ann:pw@h/?authMechanism=hush",
                "supported mechanisms are SCRAM-SHA-256",
            ),
            ("mongodb://ann:pw@h/?authMechanism=MONGODB-X509", "takes no password"),
            ("mongodb://h/?authMechanism=plain", "needs a user"),
            ("mongodb://:pw@h/", "the user is missing"),
            ("mongodb://h/?tls=yes", "tls: it must be true or false"),
            ("mongodb://h/?tls=true&ssl=false", "contradict each other"),
            ("mongodb://a,b/?directConnection=true", "specify only one"),
        ] {
            let error = check(uri).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hush"), "{uri}: {error}");
        }
    }

    #[test]
    fn no_piece_of_a_secret_is_shown_whatever_characters_it_has() {
        let secrets = [
            "Hush?99secret",
            "Hush/99secret",
            "Hush@99secret",
            "Hush:99secret",
            "Hush%zzsecret",
            "Hush#99secret",
            "Hush?w=99secret",
            "Hush@h/99?secret=1",
            "/Hush?99@secret",
            "Hush&99=secret?@:,",
            "Hush&secret=99",
            "Hush&secret",
        ];
        for secret in secrets {
            for uri in [
                format!("mongodb://admin:{secret}@h/"),
                format!("mongodb://admin:{secret}@h:x/db?unheardOf=1"),
                format!("mongodb+srv://admin:{secret}@h:1/"),
                format!("admin:{secret}@h"),
                format!("mongodb://h/?tlsCertificateKeyFilePassword={secret}"),
                format!("mongodb://h/?proxyHost=p&proxyUsername=u&proxyPassword={secret}&x=1"),
            ] {
                let output = format!("{:?}", check(&uri)).to_lowercase();
                assert!(
                    !["hush", "99", "secret", "zz"]
                        .iter()
                        .any(|piece| output.contains(piece)),
                    "{uri}: {output}"
                );
            }
        }
    }

    #[test]
    fn a_database_in_the_path_is_that_of_a_login_or_stray() {
        for (uri, stray) in [
            ("mongodb://h/", None),
            ("mongodb://h/shop", Some("shop")),
            ("mongodb://ann:pw@h/shop", None),
            ("mongodb://ann:pw@h/shop?authSource=shop", None),
            ("mongodb://ann:pw@h/shop?authSource=admin", Some("shop")),
        ] {
            assert_eq!(ConnectionString::parse(uri).unwrap().stray_database(), stray, "{uri}");
        }
    }
}
