//! `headwater open --mongod`: serves a point in time from a genuine server.
//!
//! The server starts twice: on a private socket, to build indexes and create the reader, and then on its port with logins.
//! So no other user of the machine ever finds it open.

use std::path::Path;
use std::time::Duration;

use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_dbpath::{Options, Subdirectories, servers_for};
use headwater_host::errln;
use headwater_protocol::admin::{At, Destination, RestorePlanView, RestoreRequest, RestoreView, Topology};
use headwater_restore::dbpath::{Spool, create_reader, queries};
use headwater_restore::load::Target;
use parking_lot::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{Open, listen};
use crate::cli::commands::build_indexes::{build_pending, server_error};
use crate::cli::commands::restore;
use crate::cli::commands::restore::receive::{Directories, check_space, consume};
use crate::cli::support::deployment_name::Named;
use crate::cli::support::mongod::Mongod;
use crate::cli::support::progress::Progress;
use crate::cli::support::typed_time;
use crate::output::Format;
use crate::signals::stop_or_hangup;

/// The connections to the server: as many as a restore to a server uses.
const CONNECTIONS: u32 = 16;

impl Open {
    /// Runs the command. Without a password, the printed address has a random one.
    pub(super) async fn run_with_mongod(
        &self,
        program: &Path,
        password: Option<Zeroizing<String>>,
        client: &Client,
        format: Format,
    ) -> Outcome {
        let mut mongod = Mongod::find(program).await?;
        let outcome = tokio::select! {
            biased;
            outcome = self.serve(&mut mongod, password, client, format) => outcome,
            () = stop_or_hangup() => Err(CommandError::new(Exit::Interrupted, "interrupted before the server was open")),
        };
        mongod.kill().await;
        outcome
    }

    async fn serve(
        &self,
        mongod: &mut Mongod,
        password: Option<Zeroizing<String>>,
        client: &Client,
        format: Format,
    ) -> Outcome {
        // The listener only reserves the port until mongod takes it.
        let (reserved, address) = listen(self.listen).await?;
        let source = Named::or_only(client, self.source.clone()).await?;
        let at: At = typed_time::resolve(client, &source.deployment, self.at.clone()).await?;
        let request = RestoreRequest {
            replica_set: source.member.clone(),
            include: self.ns.clone(),
            ..RestoreRequest::everything(at, Destination::Dbpath(Topology::Standalone))
        };

        let plan = restore::plan(client, &source, &request).await?;
        let help = "set TMPDIR to a directory on a larger disk, or choose collections with --ns-include";
        check_space(&std::env::temp_dir(), &plan).map_err(|error| error.help(help))?;

        let start = async || restore::start(client, &source, request.clone(), &plan).await;
        let (target, left_out) = match write_directory_and_start(mongod, client, &plan, start).await? {
            Some(filled) => filled,
            None => start_and_load(mongod, client, &start().await?).await?,
        };

        let is_random = password.is_none();
        let password = password.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()).into());
        create_reader(&target, &self.user, &password)
            .await
            .map_err(server_error)?;

        drop((target, reserved));
        mongod.kill().await;
        let ip = address.ip().to_string();
        let port = address.port().to_string();
        mongod
            .start(&["--auth", "--ipv6", "--bind_ip", &ip, "--port", &port])
            .await?;

        let left_out = left_out.iter().map(|line| format!("left out: {line}"));
        let warnings: Vec<String> = plan.behind.iter().map(ToString::to_string).chain(left_out).collect();
        let uri = self.uri(address, is_random.then_some(&password));
        let reader = connect(&self.uri(address, Some(&password))).await?;
        self.announce(source.deployment.as_str(), &uri, plan.at, &warnings, format)?;

        tokio::select! {
            () = stop_or_hangup() => return Ok(()),
            error = mongod.wait_for_exit() => return Err(error),
            idle = until_idle(&reader, Duration::from_millis(self.idle_timeout)) => idle?,
        }
        errln!("Closed after {} without a query.", self.idle_timeout_text());
        Ok(())
    }
}

async fn connect(uri: &str) -> Outcome<Target> {
    Target::new(uri, CONNECTIONS).await.map_err(server_error)
}

/// The running server with all data, and what it lacks.
type Filled = (Target, Vec<String>);

/// Starts the server on a written directory; `None` if that is not possible for this server or these data.
async fn write_directory_and_start(
    mongod: &mut Mongod,
    client: &Client,
    plan: &RestorePlanView,
    start: impl AsyncFn() -> Outcome<RestoreView>,
) -> Outcome<Option<Filled>> {
    let fall_back = |reason: &str| {
        errln!("note: {reason}; the data are loaded through the server, which takes longer");
        Ok(None)
    };

    let compatibility = plan.feature_compatibility.as_deref().unwrap_or_default();
    let release = mongod.release.as_str();
    if !servers_for(compatibility).is_ok_and(|servers| servers.contains(&release)) {
        return fall_back(&format!(
            "no directory is written for mongod {release} if the feature compatibility version is {compatibility}"
        ));
    }

    let directories = Directories {
        root: mongod.data(),
        paths: [(String::new(), mongod.data())].into(),
        options: Options::default(),
        checks_space: false,
        stamp: None,
    };
    let (done, written, _) = match directories.receive(client, &start().await?).await {
        Err(error) if error.exit == Exit::Conflict => return fall_back(&error.message),
        received => received?,
    };

    let target = match mongod.start_privately(Subdirectories::default()).await {
        Err(_) if written.iter().any(|directory| !directory.collation_versions.is_empty()) => {
            return fall_back("mongod does not start, probably since it has another version of the collations");
        }
        uri => connect(&uri?).await?,
    };
    let rejected = build_pending(&mongod.data(), &target, "").await?;
    Ok(Some((target, [done.left_out, rejected].concat())))
}

/// Starts the server empty, and inserts the data.
async fn start_and_load(mongod: &mut Mongod, client: &Client, started: &RestoreView) -> Outcome<Filled> {
    let temporary = std::env::temp_dir();
    let file = tempfile::tempfile().map_err(|error| file_error("create a file in", &temporary, &error))?;
    mongod.clear_data()?;
    let (done, spool) = consume(client, started, &temporary, |pieces, watch| {
        Spool::fill(file, pieces, watch)
    })
    .await?;

    let target = connect(&mongod.start_privately(Subdirectories::default()).await?).await?;
    let progress = Mutex::new(Progress::start());
    let left_out = spool
        .load(&target, &|step, bytes| {
            progress.lock().show(step, bytes, started.bytes_total)
        })
        .await;
    progress.into_inner().end();
    Ok((target, [done.left_out, left_out.map_err(server_error)?].concat()))
}

async fn until_idle(server: &Target, timeout: Duration) -> Outcome {
    let mut queries_seen = 0;
    let mut idle_since = Instant::now();
    while idle_since.elapsed() < timeout {
        tokio::time::sleep(timeout / 10).await;
        let (begun, is_busy) = queries(server).await.map_err(server_error)?;
        if is_busy || begun != queries_seen {
            queries_seen = begun;
            idle_since = Instant::now();
        }
    }
    Ok(())
}
