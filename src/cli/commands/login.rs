//! `headwater login`: signs in through the identity provider of the daemons, and stores the key for later commands.

use std::net::Ipv4Addr;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use futures::{Stream, StreamExt, stream};
use headwater_client::ca_certificates;
use headwater_client::client::{Access, Client};
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_host::Entropy;
use headwater_host::errln;
use headwater_host::real::OsEntropy;
use headwater_model::written;
use headwater_oidc::Attempt;
use headwater_protocol::sign_in::{PATH, SignInOffer, SignInRequest, SignedIn};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::cli::commands::access::Role;
use crate::cli::support::global::Global;
use crate::cli::support::typed;
use crate::local;

/// Enough to find a password and a second factor.
const PATIENCE: Duration = Duration::from_secs(600);
/// Browsers open connections in advance, on which they may never send anything.
const CONNECTIONS_AT_ONCE: usize = 16;
const REQUEST_DEADLINE: Duration = Duration::from_secs(10);
/// The longest head of a browser's request, with the cookies of everything else on this machine.
const REQUEST_MAX_BYTES: u64 = 64 << 10;
const LAST_PAGE: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
                         You can close this page. The terminal shows the result of the sign-in.\n";

/// The options of the command.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater login --service https://backup.example.com:7480
  headwater login --role restorer --no-browser\n")]
pub struct Login {
    /// Role to sign in with, if you have several
    #[arg(long, value_enum, ignore_case = true)]
    role: Option<Role>,
    /// Only print the address of the provider's page
    #[arg(long)]
    no_browser: bool,
    /// Port on 127.0.0.1 that the browser returns to, if the provider requires a fixed one [default: any free port]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
}

impl Login {
    /// Runs the command.
    pub async fn run(self, global: Global) -> Outcome {
        let services = local::services(&global.service, &typed::variable)?;
        let client = Client::new(Access {
            services: services.clone(),
            key: String::new(),
            ca_pem: ca_certificates::read(global.ca_file.as_deref())?,
        })?;

        let request = SignInRequest {
            role: self.role.map(Role::key_role),
            ..self.visit_provider(&authorization_url(&client).await?).await?
        };
        let signed_in: SignedIn = client.post(PATH, &request).await?;
        let Some(created) = signed_in.key else {
            let command = |role| format!("`headwater login --service {} --role {role}`", services.join(","));
            let commands = Vec::from_iter(signed_in.roles.iter().map(command));
            let error = CommandError::new(Exit::Usage, "you have several roles, and a key has one");
            return Err(error.help(format!("run {}", commands.join(" or "))));
        };

        let login = local::Login {
            key: created.key,
            expires: created.view.expires.clone().unwrap_or_default(),
        };
        let file = local::remember_login(&services, &login, &typed::variable)?;
        if let Some(other) = &global.key_file {
            errln!(
                "Commands use {} instead while --key-file or HEADWATER_KEY_FILE names it.",
                other.display()
            );
        }
        global.output.print(&created.view, |view| {
            format!(
                "You are signed in as {}, with the role {}, until {}.\nCommands for {} use the key in {}.",
                view.name,
                view.role,
                login.expires,
                services.join(","),
                file.display()
            )
        })
    }

    /// Sends the person to the provider, and waits for its answer.
    async fn visit_provider(&self, authorization_url: &str) -> Outcome<SignInRequest> {
        let cannot_listen = |error: std::io::Error| {
            CommandError::new(
                Exit::Failed,
                format!("cannot listen on the loopback interface: {error}"),
            )
            .help("choose another --port, or leave it out")
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port.unwrap_or(0))).await;
        let listener = listener.map_err(cannot_listen)?;
        let redirect_uri = format!("http://{}/", listener.local_addr().map_err(cannot_listen)?);

        let attempt = Attempt::new(redirect_uri, random);
        let unsafe_page = || CommandError::new(Exit::Failed, "the daemon names a provider's page that lacks TLS");
        let page = attempt.page(authorization_url).ok_or_else(unsafe_page)?;
        errln!("Sign in on this page:\n\n{page}\n");
        errln!(
            "If the browser runs on another machine, its last page fails to load. Paste the address of that page here."
        );
        if !self.no_browser {
            open_in_browser(&page);
        }

        let pasted = pasted_lines().inspect(|line| {
            if attempt.answer(line).is_none() {
                errln!("That is not the address; it begins with http://127.0.0.1 and contains `code=`.");
            }
        });
        let addresses = stream::select(visited_addresses(listener), pasted);
        let mut answers = pin!(addresses.filter_map(|address| std::future::ready(attempt.answer(&address))));
        let answer = timeout(PATIENCE, answers.next()).await.ok().flatten();

        let answer = answer.unwrap_or_else(|| Err("the provider has not answered within ten minutes".to_owned()));
        answer.map_err(|reason| {
            CommandError::new(Exit::Auth, format!("the sign-in failed: {reason}")).help("sign in again")
        })
    }
}

async fn authorization_url(client: &Client) -> Outcome<String> {
    let url = match client.get::<SignInOffer>(PATH).await {
        // A daemon before 0.6.0 lacks the route.
        Err(error) if error.exit == Exit::NotFound => None,
        offer => offer?.authorization_url,
    };
    url.ok_or_else(|| {
        CommandError::new(Exit::Conflict, "this service has no identity provider")
            .help("pass an API key with --key-file, or ask an administrator to set access.signIn")
    })
}

fn random() -> [u8; 32] {
    let mut bytes = [0; 32];
    OsEntropy.fill(&mut bytes);
    bytes
}

/// The address is printed too, so a failure needs no message.
fn open_in_browser(page: &str) {
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let program = typed::variable("BROWSER").filter(|program| !program.is_empty());
    let mut command = tokio::process::Command::new(program.as_deref().unwrap_or(opener));
    command
        .arg(page)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    _ = command.spawn();
}

/// The paths that browsers ask for.
fn visited_addresses(listener: TcpListener) -> impl Stream<Item = String> {
    let connections = stream::unfold(listener, |listener| async {
        Some((listener.accept().await.ok()?.0, listener))
    });
    let requests = connections.map(|connection| timeout(REQUEST_DEADLINE, serve(connection)));
    let requests = requests.buffer_unordered(CONNECTIONS_AT_ONCE);
    requests.filter_map(|served| std::future::ready(served.ok().flatten()))
}

async fn serve(mut connection: TcpStream) -> Option<String> {
    let mut head = BufReader::new((&mut connection).take(REQUEST_MAX_BYTES)).lines();
    let request_line = head.next_line().await.ok()??;
    // Closing a connection with unread bytes would reset it, and the browser would show an error.
    while !head.next_line().await.ok()??.is_empty() {}

    _ = connection.write_all(LAST_PAGE.as_bytes()).await;
    request_line.split(' ').nth(1).map(str::to_owned)
}

/// The lines of standard input that are not empty.
fn pasted_lines() -> impl Stream<Item = String> {
    let (sender, mut receiver) = mpsc::channel(1);
    #[expect(
        clippy::disallowed_methods,
        reason = "the runtime would wait for a read of its own at its end"
    )]
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            let line = written::value(&line);
            if !line.is_empty() && sender.blocking_send(line.to_owned()).is_err() {
                return;
            }
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
}
