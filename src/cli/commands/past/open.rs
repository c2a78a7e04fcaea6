//! `headwater open`: serves a point in time as a read-only MongoDB.

mod mongod;

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use clap::Args;
use futures::{StreamExt, TryStreamExt};
use headwater_client::client::{Client, next_piece};
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::quantity;
use headwater_host::real::{TlsAcceptor, read_text};
use headwater_host::{Host, errln};
use headwater_model::{DeploymentName, readable};
use headwater_protocol::admin::Position;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::needs::{Needs, Request};
use headwater_protocol::past::DefinitionsRequest;
use headwater_wire::{Account, Catalog, Chunks, Daemon, Settings};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use zeroize::Zeroizing;

use super::{Limits, printable};
use crate::at::Typed;
use crate::cli::commands::restore::{pattern, point_in_time};
use crate::cli::support::deployment_name::Named;
use crate::cli::support::from_store::{FromStore, Wanted};
use crate::cli::support::{complete, typed_time};
use crate::output::advice::Invocation;
use crate::output::{self, Format, print};
use crate::restore_point::position;
use crate::signals::stop_requested;

/// Near the ports of MongoDB, and none of them, so that no application connects by mistake.
const DEFAULT_PORT: u16 = 27100;

/// Serve a point in time as a read-only MongoDB.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater open shop --at 15:20
  headwater open shop --at 15:20 --mongod --ns-include shop.orders
  headwater open shop --at -1h --listen 0.0.0.0:27100 --password-file pw --tls-cert cert.pem --tls-key key.pem\n")]
pub struct Open {
    /// Deployment, or one of its replica sets as NAME/MEMBER [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    /// Point in time, as for `headwater restore`
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time, add = complete::points_in_time())]
    #[arg(default_value = "latest")]
    at: Typed,
    /// Address to listen on; a non-loopback address requires a password and TLS [default: 127.0.0.1:27100, or a free
    /// port]
    #[arg(long, value_name = "ADDR")]
    listen: Option<SocketAddr>,
    /// Require authentication with the password in this file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// User name for authentication
    #[arg(long, value_name = "NAME", default_value = "headwater", requires = "password_file")]
    user: String,
    /// Require TLS, with this certificate chain in PEM
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Exit after this time without a query
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = quantity::milliseconds)]
    idle_timeout: u64,
    /// Serve a temporary copy in TMPDIR from a real mongod, which supports every query [default: the mongod in PATH]
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "mongod")]
    #[arg(conflicts_with_all = ["tls_cert", "max_read", "max_time"])]
    mongod: Option<PathBuf>,
    /// With --mongod: copy only these namespaces: db.coll, db.* or *; may be repeated
    #[arg(long = "ns-include", visible_alias = "ns", value_name = "PATTERN", value_parser = pattern, requires = "mongod")]
    ns: Vec<String>,
    #[command(flatten)]
    limits: Limits,
    #[command(flatten)]
    from: FromStore,
}

impl Open {
    /// The store that the command reads by itself, if it names one.
    pub fn store(&self) -> Option<Wanted> {
        self.from.wanted(self.source.as_ref().map(|named| &named.deployment))
    }

    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        self.check()?;
        let host = Host::real().map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
        let account = self
            .password_file
            .as_deref()
            .map(|file| account(&self.user, file, &host))
            .transpose()?;
        let (account, password) = account.unzip();
        if let Some(program) = &self.mongod {
            return self.run_with_mongod(program, password, client, format).await;
        }

        let tls = self
            .tls_cert
            .as_deref()
            .zip(self.tls_key.as_deref())
            .map(|(cert, key)| TlsAcceptor::open(cert, key));
        let tls = tls
            .transpose()
            .map_err(|error| CommandError::new(Exit::Usage, error.to_string()))?;
        let (listener, address) = listen(self.listen).await?;

        let source = Named::or_only(client, self.source.clone()).await?;
        let opened = DefinitionsRequest {
            at: typed_time::resolve(client, &source.deployment, self.at.clone()).await?,
            sizes: false,
            options: self.limits.options(&source),
        };
        let name = source.deployment.to_string();
        let invocation = Invocation::about(&source.deployment);
        let daemon = Box::new(Api {
            client: client.clone(),
            deployment: source.deployment,
        });
        let catalog = Catalog::read(daemon.post("definitions", &opened).await?).await?;
        self.announce(&name, &self.uri(address, None), catalog.at, &catalog.remarks, format)?;

        let idle_timeout = Duration::from_millis(self.idle_timeout);
        let settings = Settings {
            name,
            daemon,
            opened,
            catalog,
            account,
            tls,
            idle_timeout,
            complete_advice: Box::new(move |message: &str| invocation.complete(message)),
        };
        tokio::select! {
            () = headwater_wire::serve(host, listener, settings) => errln!("Closed after {} without a query.", self.idle_timeout_text()),
            () = stop_requested() => {}
        }
        Ok(())
    }

    fn check(&self) -> Outcome {
        let is_protected = self.password_file.is_some() && self.tls_cert.is_some();
        match self.listen {
            Some(address) if !address.ip().is_loopback() && self.mongod.is_some() => {
                let error = CommandError::new(Exit::Usage, "--mongod listens on the loopback interface only");
                Err(error.help("omit --listen, and forward the port with ssh"))
            }
            Some(address) if !address.ip().is_loopback() && !is_protected => {
                let message = format!("other machines can reach {address}, so it requires authentication and TLS");
                Err(CommandError::new(Exit::Usage, message).help("pass --password-file, --tls-cert and --tls-key"))
            }
            _ if self.idle_timeout < 1000 => Err(CommandError::new(
                Exit::Usage,
                "--idle-timeout must be a second or more",
            )),
            _ => Ok(()),
        }
    }

    fn idle_timeout_text(&self) -> String {
        readable::seconds(self.idle_timeout / 1000)
    }

    fn uri(&self, address: SocketAddr, password: Option<&str>) -> String {
        let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let login = match (password, &self.password_file) {
            (Some(password), _) => format!("{}:{}@", encoded(&self.user), encoded(password)),
            (None, Some(_)) => format!("{}@", encoded(&self.user)),
            (None, None) => String::new(),
        };
        let options = if self.tls_cert.is_some() { "?tls=true" } else { "" };
        format!("mongodb://{login}{address}/{options}")
    }

    /// Prints one line to standard output, which a script can wait for.
    fn announce(&self, name: &str, uri: &str, at: Position, remarks: &[String], format: Format) -> Outcome {
        if format == Format::Json {
            return print(&json!({ "uri": uri, "at": at, "remarks": remarks }).to_string());
        }

        for remark in remarks {
            output::remark(&format!("warning: {}", printable(remark)));
        }
        output::remark(&format!("{name} at {} is open, read-only.", position(at)));
        errln!(
            "It closes with Ctrl-C, or after {} without a query. Connect mongosh, Compass or mongodump to:",
            self.idle_timeout_text()
        );
        print(uri)
    }
}

/// The account for the password in a file, and that password.
fn account(user: &str, file: &Path, host: &Host) -> Outcome<(Account, Zeroizing<String>)> {
    let unusable = |reason: &str| {
        CommandError::new(
            Exit::Usage,
            format!("the password in {} cannot be used: {reason}", file.display()),
        )
    };
    let password = Zeroizing::new(read_text(file).map_err(|error| unusable(&error.to_string()))?);

    let mut salt = [0; _];
    host.entropy.fill(&mut salt);
    let password = password.trim_end_matches(['\r', '\n']);
    Account::new(user, password, salt)
        .map(|account| (account, password.to_owned().into()))
        .ok_or_else(|| unusable("it must be one line of printable text"))
}

async fn listen(given: Option<SocketAddr>) -> Outcome<(TcpListener, SocketAddr)> {
    let address = given.unwrap_or((Ipv4Addr::LOCALHOST, DEFAULT_PORT).into());
    let bound = match TcpListener::bind(address).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse && given.is_none() => {
            TcpListener::bind((address.ip(), 0)).await
        }
        bound => bound,
    };
    let bound = bound.and_then(|listener| listener.local_addr().map(|address| (listener, address)));
    bound.map_err(|error| {
        CommandError::new(Exit::Failed, format!("cannot listen on {address}: {error}"))
            .help("choose another address with --listen")
    })
}

/// The routes of one deployment, with the user's key.
struct Api {
    client: Client,
    deployment: DeploymentName,
}

impl Api {
    async fn post(&self, route: &str, request: &impl Request) -> Outcome<Chunks> {
        let response = self
            .client
            .post_stream(&format!("/api/v1/deployments/{}/{route}", self.deployment), request)
            .await?;
        let next = async |mut response| Ok(next_piece(&mut response).await?.map(|piece| (piece, response)));
        Ok(futures::stream::try_unfold(response, next)
            .map_err(request_error)
            .boxed())
    }
}

/// A request that the server of `open` has made.
#[derive(Serialize)]
struct Relayed(Value);

impl Request for Relayed {
    /// In every release, the routes that read the past reject a field that they do not know.
    fn needs(&self) -> Needs {
        Needs::default()
    }
}

#[async_trait]
impl Daemon for Api {
    async fn ask(&self, route: &str, request: Value) -> Result<Chunks, RequestError> {
        self.post(route, &Relayed(request)).await.map_err(request_error)
    }
}

fn request_error(error: CommandError) -> RequestError {
    let kind = match error.exit {
        Exit::Unreachable | Exit::Retry => RequestErrorKind::Unavailable,
        Exit::Auth => RequestErrorKind::Forbidden,
        Exit::Usage => RequestErrorKind::Invalid,
        _ => RequestErrorKind::Internal,
    };
    RequestError::new(kind, error.message)
}
