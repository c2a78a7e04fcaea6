//! Gives the deployment of a quickstart its source. A backup that exists is not given up over a connection string, since nobody
//! may be watching the start.

use std::io::IsTerminal;

use headwater_api::Api;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::Outcome;
use headwater_cluster::alerts::GivenSource;
use headwater_model::DeploymentName;
use headwater_protocol::admin::{AddDeployment, DeploymentView};
use headwater_protocol::redact;

use crate::cli::support::progress::Progress;

/// What is known about a connection string that a deployment has rejected.
#[derive(Clone, Copy, Debug)]
struct Rejected {
    exit: Exit,
    /// Whether it names the hosts of the stored one, so that only login and options differ.
    has_same_hosts: bool,
    /// Whether an agent has ever reached the stored source.
    has_backup: bool,
    /// Whether a user sees the error.
    is_on_terminal: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    Continue,
    Exit,
    /// A user who names another source that lives has meant to back that up.
    ExitIfItAnswers,
}

impl Rejected {
    fn reaction(self) -> Reaction {
        let is_conflict = self.exit == Exit::Conflict;
        if is_conflict && self.has_same_hosts {
            return Reaction::Continue;
        }
        if !self.has_backup {
            return Reaction::Exit;
        }

        match self.exit {
            Exit::Conflict if self.is_on_terminal => Reaction::ExitIfItAnswers,
            Exit::Usage if self.is_on_terminal => Reaction::Exit,
            _ => Reaction::Continue,
        }
    }
}

/// The source that a quickstart was started with.
pub struct Proposal<'a> {
    api: &'a Api,
    name: &'a DeploymentName,
    uri: &'a str,
}

impl<'a> Proposal<'a> {
    /// Tells the daemon of the source at once, so that it does not end the alert of an earlier start before the trial.
    pub fn new(api: &'a Api, name: &'a DeploymentName, uri: &'a str) -> Self {
        let proposal = Proposal { api, name, uri };
        proposal.report(None);
        proposal
    }

    fn report(&self, rejection: Option<String>) {
        self.api.deployments.set_given_source(Some(GivenSource {
            name: self.name.clone(),
            uri: self.uri.trim().to_owned(),
            rejection,
        }));
    }

    /// Adds the deployment, or continues that of an earlier run: with the given connection string if that leads to the same
    /// data, else with the stored one.
    pub async fn add_or_resume(&self, client: &Client, progress: &Progress) -> Outcome<DeploymentView> {
        let request = AddDeployment {
            name: self.name.clone(),
            uri: self.uri.to_owned(),
            snapshot_interval_seconds: None,
            encrypt: None,
            stop_balancer: false,
            filter: None,
        };
        let error = match client.post("/api/v1/deployments", &request).await {
            Ok(deployment) => {
                self.api.deployments.set_given_source(None);
                return Ok(deployment);
            }
            Err(error) => error,
        };

        let path = format!("/api/v1/deployments/{}", self.name);
        let Ok(known) = client.get::<DeploymentView>(&path).await else {
            return Err(error);
        };
        let hosts = redact::hosts(self.uri);
        let rejected = Rejected {
            exit: error.exit,
            has_same_hosts: !hosts.is_empty() && hosts == redact::hosts(&known.uri),
            has_backup: self.api.deployments.has_backup(self.name),
            is_on_terminal: std::io::stderr().is_terminal(),
        };

        let exits = match rejected.reaction() {
            Reaction::Continue => false,
            Reaction::Exit => true,
            Reaction::ExitIfItAnswers => self.api.deployments.answers_at(self.name, self.uri).await,
        };
        if exits {
            return Err(error.help(format!(
                "to continue {}, pass its source, {}; for another source choose another --name, or another --dir",
                known.name, known.uri
            )));
        }

        progress.say(&format!(
            "  warning: {} continues with its stored connection string, since {}",
            known.name, error.message
        ));
        self.report(Some(error.message));
        Ok(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_user_who_is_watching_loses_a_backup_to_another_source() {
        for (exit, has_same_hosts, has_backup, is_on_terminal, expected) in [
            (Exit::Conflict, false, true, false, Reaction::Continue),
            (Exit::Conflict, false, true, true, Reaction::ExitIfItAnswers),
            (Exit::Conflict, true, true, true, Reaction::Continue),
            (Exit::Conflict, true, false, true, Reaction::Continue),
            (Exit::Conflict, false, false, false, Reaction::Exit),
            (Exit::Usage, false, true, false, Reaction::Continue),
            (Exit::Usage, true, true, true, Reaction::Exit),
            (Exit::Retry, false, true, true, Reaction::Continue),
        ] {
            let rejected = Rejected {
                exit,
                has_same_hosts,
                has_backup,
                is_on_terminal,
            };
            assert_eq!(rejected.reaction(), expected, "{rejected:?}");
        }
    }
}
