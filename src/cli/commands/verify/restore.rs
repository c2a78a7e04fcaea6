//! `headwater verify restore`: rebuilds a point in time in two ways, as a restore would, and compares the results.

use clap::{Args, Subcommand};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_protocol::integrity::{CheckView, VerificationRequest};

use crate::cli::commands::verify::data;
use crate::cli::commands::{past, restore};
use crate::cli::support::complete;
use crate::cli::support::deployment_name::Named;
use crate::output::Format;

/// Which point in time is rebuilt.
#[derive(Debug, Args)]
pub struct VerifyRestore {
    /// Deployment, or NAME/MEMBER for one replica set of a sharded cluster [default: the only one]
    #[arg(add = complete::deployments())]
    name: Option<Named>,
    /// Point in time, as for `headwater restore` [default: random]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, add = complete::points_in_time())]
    at: Option<String>,
    /// Do not wait for completion; `verify status` shows its progress
    #[arg(long)]
    no_wait: bool,
}

/// Former spelling of `verify restore`.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples with the current command names:\n  headwater verify restore shop\n")]
pub enum RestoreVerification {
    /// Run a replay check: a point in time is built in two ways, which must agree. `restore --verify` tests with a server
    #[command(before_help = "Examples:\n  headwater proof run shop\n  headwater proof run shop --at latest\n")]
    Run(VerifyRestore),
}

impl VerifyRestore {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let VerifyRestore { name, at, no_wait } = self;
        let at = at.as_deref().map(restore::point_in_time).transpose();
        let at = at.map_err(|error| CommandError::new(Exit::Usage, error))?;
        let name = Named::or_only(client, name).await?;
        let at = past::resolve_time(client, &name, at).await?;

        let path = format!("/api/v1/deployments/{}/proof", name.deployment);
        let mut started: Vec<CheckView> = Vec::new();
        for member in name.present_members(client).await? {
            let request = VerificationRequest {
                at: at.clone(),
                replica_set: member,
            };
            started.push(client.post(&path, &request).await?);
        }
        data::finish(client, format, started, !no_wait).await
    }
}
