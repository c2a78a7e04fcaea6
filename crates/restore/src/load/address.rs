//! Reads the connection string of a target, and connects to what it names.

use std::sync::LazyLock;
use std::time::Duration;

use futures::FutureExt;
use headwater_host::shares::Shares;
use headwater_mongo::route::{self, ConnectError, Connection};
use headwater_mongo::{ConnectionString, message};
use mongodb::Client;
use mongodb::error::Error;
use mongodb::options::{ClientOptions, Tls};
use tokio::sync::OnceCell;

/// Threads that read the certificate files of targets at once. A mount that hangs keeps them, so they are an eighth of the pool.
const CERTIFICATE_READS_MAX: usize = 64;
/// Such threads for one deployment. A read takes a millisecond unless it hangs, so it needs few.
const CERTIFICATE_READS_PER_DEPLOYMENT: usize = 4;
/// How long a request waits for such a file: half of the time that a plan may take.
const CERTIFICATE_READ_SECONDS: u64 = 30;

/// The connection to a target. It is made at its first use, since a restore waits for a target that is still starting.
#[derive(Debug)]
pub(super) struct LazyConnection {
    deployment: String,
    options: ClientOptions,
    connection: OnceCell<Connection>,
}

impl LazyConnection {
    pub fn password(&self) -> Option<&str> {
        self.options.credential.as_ref()?.password.as_deref()
    }

    /// Fails if the certificate files cannot be used.
    pub async fn new(deployment: &str, options: ClientOptions) -> Result<LazyConnection, String> {
        if matches!(options.tls, Some(Tls::Enabled(_))) {
            client(deployment, options.clone()).await?;
        }
        Ok(LazyConnection {
            deployment: deployment.to_owned(),
            options,
            connection: OnceCell::new(),
        })
    }

    pub async fn get(&self) -> Result<&Connection, Error> {
        let connect = || async {
            let create = |options| client(&self.deployment, options).boxed();
            route::connect(&self.options, &create)
                .await
                .map_err(|error| match error {
                    ConnectError::Unusable(message) => Error::custom(message),
                    ConnectError::Unreachable(error) => error,
                })
        };
        self.connection.get_or_try_init(|| connect().boxed()).await
    }

    /// Whether the connection string asks for one server only.
    pub fn is_direct(&self) -> bool {
        self.options.direct_connection == Some(true)
    }
}

/// Reads a connection string; `Err` says what is wrong with it, without secrets.
pub(super) async fn read(uri: &str) -> Result<ClientOptions, String> {
    let parsed = ConnectionString::parse(uri)?;
    for remark in parsed.warnings() {
        tracing::info!("the target's connection string: {remark}");
    }
    // Only the DNS record of `mongodb+srv` can fail here, and errors about it contain no login.
    parsed
        .options()
        .await
        .map_err(|error| message::plain(&error.kind.to_string()))
}

/// The database in the path of a connection string, unless the login needs it. A restore does not write into that database,
/// though the user probably expects it to.
pub fn stray_database(uri: &str) -> Option<String> {
    let parsed = ConnectionString::parse(uri).ok()?;
    parsed.stray_database().map(str::to_owned)
}

/// Creates the driver's client. The driver reads certificate files synchronously, and a caller may name one on a mount that
/// hangs, so that happens on another thread, from the share of `deployment`.
#[expect(clippy::disallowed_methods, reason = "the simulation never uses the driver")]
async fn client(deployment: &str, options: ClientOptions) -> Result<Client, String> {
    static READS: LazyLock<Shares> =
        LazyLock::new(|| Shares::new(CERTIFICATE_READS_MAX, CERTIFICATE_READS_PER_DEPLOYMENT));
    if !matches!(options.tls, Some(Tls::Enabled(_))) {
        return headwater_mongo::client(options);
    }

    let reading = async {
        let permit = READS.take(deployment, 1).await;
        let created = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            headwater_mongo::client(options)
        });
        created.await.map_err(|error| error.to_string())?
    };
    let read = tokio::time::timeout(Duration::from_secs(CERTIFICATE_READ_SECONDS), reading).await;
    read.map_err(|_| {
        format!("its certificate files were not read within {CERTIFICATE_READ_SECONDS} s; check the daemon's mounts")
    })?
}

#[cfg(test)]
mod tests {
    /// Does not create a client, which would connect to the hosts at once.
    async fn redacted(uri: &str) -> String {
        super::read(uri).await.err().unwrap_or_default()
    }

    #[test]
    fn a_database_in_the_path_is_that_of_a_login_or_none() {
        for (uri, stray) in [
            ("mongodb://h/", None),
            ("mongodb://h/?replicaSet=rs0", None),
            ("mongodb://h/shop_copy", Some("shop_copy")),
            ("mongodb://ann:pw@h/admin", None),
            ("mongodb://ann:pw@h/shop?authSource=shop", None),
            ("mongodb://ann:pw@h/shop_copy?authSource=admin", Some("shop_copy")),
            ("no connection string", None),
            ("mongodb://ann:12/hush?w=99@h/", None),
        ] {
            assert_eq!(super::stray_database(uri).as_deref(), stray, "{uri}");
        }
    }

    #[tokio::test]
    async fn no_piece_of_a_password_is_shown_whatever_signs_it_holds() {
        for password in [
            "Hush?99secret",
            "Hush/99secret",
            "Hush@99secret",
            "Hush:99secret",
            "Hush%99secret",
            "Hush%zzsecret",
            "Hush,99secret",
            "Hush#99secret",
            "Hu[sh]99secret",
            "?Hush=99secret",
            "Hush?w=99secret",
            "/Hush?99@secret",
            "Hush&99=secret?@:,",
        ] {
            for uri in [
                format!("mongodb://admin:{password}@h/"),
                format!("mongodb://admin:{password}@h:1/db?unheardOf=1"),
                format!("mongodb+srv://admin:{password}@h:1/"),
                format!("admin:{password}@h"),
            ] {
                let message = redacted(&uri).await.to_lowercase();
                let pieces = ["hush", "99", "secret", "zz", "sh]"];
                assert!(!pieces.iter().any(|piece| message.contains(piece)), "{uri}: {message}");
            }
        }
    }

    #[tokio::test]
    async fn what_is_wrong_beside_the_login_is_reported() {
        for (uri, expected) in [
            ("mongodb://ann:p%40ss@h:port/", "port must be an integer"),
            ("mongodb://h/?replicaset", "not a 'key=value' pair"),
            ("mongodb://ann:p@ss@h/", "@ as %40"),
            ("mongodb://ann:p?ss@h/", "? as %3F"),
            (
                "mongodb://ann:p@h/?tlsCertificateKeyFilePassword=hush&ssl",
                "tls is not a 'key=value' pair",
            ),
        ] {
            let message = redacted(uri).await;
            assert!(
                message.contains(expected) && !message.contains("hush"),
                "{uri}: {message}"
            );
        }
        assert_eq!(redacted("mongodb://ann:p%40ss%3F@h:1/?appName=x").await, "");
    }
}
