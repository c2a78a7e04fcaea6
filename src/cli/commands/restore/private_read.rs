//! `restore --to-dbpath --mongod --verify`: reads data directories back through a private server.

use std::path::Path;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_dbpath::{Subdirectories, Written};
use headwater_host::errln;
use headwater_protocol::read_back::{CollectionReadBack, ReadBackReport};
use headwater_restore::dbpath::{Sent, SentCollection};
use headwater_restore::load::Target;
use headwater_restore::read_back::Findings;
use tokio::time::Instant;

use crate::cli::commands::build_indexes::server_error;
use crate::cli::support::mongod::Mongod;
use crate::signals::stop_or_hangup;

/// Compares each directory with what was sent to it. A difference is part of the report, and an error means that there is no verdict.
pub async fn read_back(
    program: &Path,
    subdirectories: Subdirectories,
    directories: &[Written],
    sent: &Sent,
    has_rules: bool,
) -> Outcome<ReadBackReport> {
    let mut findings = Findings::default();
    for (directory, collections) in directories.iter().zip(&sent.directories) {
        errln!("reading {} back", directory.path.display());
        let member = match &directory.replica_set {
            Some(set) if directories.len() > 1 => Some(set.name.clone()),
            _ => None,
        };
        let reader = DirectoryReader {
            mongod: Mongod::find(program).await?,
            member,
            has_rules,
            findings: &mut findings,
        };
        let outcome = reader.run(&directory.path, subdirectories, collections).await;

        let Err(error) = outcome else { continue };
        let path = directory.path.display();
        if findings.differing() == 0 {
            let message = format!("{path} is written, but not verified: {}", error.message);
            return Err(
                CommandError::new(error.exit, message).help("fix the cause, empty the directory, and restore again")
            );
        }
        // A difference is the verdict, whatever goes wrong afterwards.
        findings
            .unchecked
            .push(format!("all that follows, from {path} on: {}", error.message));
        break;
    }
    Ok(findings.report())
}

/// Reads one directory back, and adds what it finds to `findings`.
struct DirectoryReader<'a> {
    mongod: Mongod,
    member: Option<String>,
    has_rules: bool,
    findings: &'a mut Findings,
}

impl DirectoryReader<'_> {
    async fn run(mut self, path: &Path, subdirectories: Subdirectories, collections: &[SentCollection]) -> Outcome {
        self.mongod.use_directory(path)?;
        let outcome = tokio::select! {
            biased;
            () = stop_or_hangup() => Err(CommandError::new(Exit::Interrupted, "the command was interrupted")),
            outcome = self.read_all(subdirectories, collections) => outcome,
        };
        let shutdown = self.mongod.shut_down().await;
        outcome.and(shutdown)
    }

    async fn read_all(&mut self, subdirectories: Subdirectories, collections: &[SentCollection]) -> Outcome {
        let started = self.mongod.start_privately(subdirectories).await;
        if started.is_err() && self.mongod.has_met_damage() {
            let difference = "a file is so damaged that the server does not start".to_owned();
            self.record("*".to_owned(), 0, Some(difference));
        }

        let target = Target::new(&started?, 1)
            .await
            .map_err(server_error)?
            .withholding_messages(self.has_rules);
        let about = target.about().await.map_err(server_error)?;
        self.findings.versions.insert(about.version);

        for collection in collections {
            self.read(&target, collection).await?;
        }
        Ok(())
    }

    async fn read(&mut self, target: &Target, collection: &SentCollection) -> Outcome {
        let began = Instant::now();
        let compared = tokio::select! {
            biased;
            error = self.mongod.wait_for_exit() => Err(error),
            compared = collection.compare(target, &mut self.findings.unchecked) => compared.map_err(server_error),
        };
        self.findings.read_ms += began.elapsed().as_millis() as u64;

        let difference = match &compared {
            Ok(difference) => difference.clone(),
            Err(_) if self.mongod.has_met_damage() => Some("the server met a damaged page when it read it".to_owned()),
            // A server that lacks memory or space says nothing about the data.
            Err(error) => return Err(error.clone()),
        };
        // The report counts the same documents as the restore does.
        if !collection.is_internal || difference.is_some() {
            self.record(collection.name(), collection.documents(), difference);
        }
        compared.map(drop)
    }

    fn record(&mut self, namespace: String, documents: u64, difference: Option<String>) {
        self.findings.collections.push(CollectionReadBack {
            namespace,
            member: self.member.clone(),
            documents,
            difference,
        });
    }
}
