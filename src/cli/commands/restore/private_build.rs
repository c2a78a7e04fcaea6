//! `restore --to-dbpath --mongod`: builds the remaining indexes before anybody can connect.

use std::path::Path;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_dbpath::{Subdirectories, Written, servers_for};
use headwater_protocol::admin::{RestorePlanView, RestoreView};
use headwater_restore::load::Target;

use crate::cli::commands::build_indexes::{build_pending, server_error};
use crate::cli::support::mongod::Mongod;
use crate::signals::stop_or_hangup;

/// Rejects a program that does not start on the directories of a plan.
pub async fn check(program: &Path, plan: &RestorePlanView) -> Outcome {
    let release = Mongod::find(program).await?.release;
    match servers_for(plan.feature_compatibility.as_deref().unwrap_or_default()) {
        Ok(servers) if !servers.contains(&release.as_str()) => {
            let message = format!(
                "mongod {release} does not start on this directory, which is for {}",
                servers.join(" or ")
            );
            Err(CommandError::new(Exit::Conflict, message)
                .help("specify another program with --mongod=PATH, or omit that option"))
        }
        _ => Ok(()),
    }
}

/// Completes the directories. One whose build fails is still usable, and keeps its list of missing indexes.
pub async fn complete(
    program: &Path,
    subdirectories: Subdirectories,
    done: &mut RestoreView,
    directories: &mut [Written],
) {
    for directory in directories
        .iter_mut()
        .filter(|directory| !directory.unwritten_indexes.is_empty())
    {
        match build(program, subdirectories, directory, done.plan.rules.is_some()).await {
            Ok(rejected) => {
                directory.unwritten_indexes.clear();
                done.left_out.extend(rejected);
            }
            Err(error) => {
                let path = directory.path.display();
                done.left_out.push(format!("the indexes of {path}: {}", error.message));
                if error.exit == Exit::Interrupted {
                    return;
                }
            }
        }
    }
}

/// Returns the indexes that the server has rejected.
async fn build(
    program: &Path,
    subdirectories: Subdirectories,
    directory: &Written,
    has_rules: bool,
) -> Outcome<Vec<String>> {
    let mut mongod = Mongod::find(program).await?;
    mongod.use_directory(&directory.path)?;

    let work = async {
        let uri = mongod.start_privately(subdirectories).await?;
        let target = Target::new(&uri, 1)
            .await
            .map_err(server_error)?
            .withholding_messages(has_rules);
        let set = directory.replica_set.as_ref().map_or("", |set| &set.name);
        build_pending(&directory.path, &target, set).await
    };
    let rejected = tokio::select! {
        biased;
        () = stop_or_hangup() => Err(CommandError::new(Exit::Interrupted, "their build was interrupted")),
        rejected = work => rejected,
    };

    let shutdown = mongod.shut_down().await;
    rejected.and_then(|rejected| shutdown.map(|()| rejected))
}
