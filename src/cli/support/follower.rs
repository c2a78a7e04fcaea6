//! `restore --follow`: its options, and a follower as text.

use clap::Args;
use headwater_client::client::Client;
use headwater_config::quantity;
use headwater_model::DeploymentName;
use headwater_protocol::admin::{RestoreState, RestoreView};
use headwater_protocol::follow::{FollowOptions, FollowerState, FollowerView};

use crate::cli::commands::past::printable;
use crate::cli::commands::restores;
use crate::output::{remark, seconds};
use crate::restore_point::{position, short_position};

/// The options that make a restore a follower.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "A standby that follows the backup")]
pub struct Following {
    /// Keep moving the target to newer points in time until you promote it; the command ends after the first load
    #[arg(long, conflicts_with_all = [
        "to_cluster", "to_cluster_file", "to_dir", "to_archive", "to_dbpath", "store", "config",
        "drop", "verify", "skip_damaged", "skip_collections", "allow_older_target",
    ])]
    follow: bool,
    /// Time between two steps of a follower [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds, requires = "follow")]
    every: Option<u64>,
    /// Keep the target this far behind the present
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds, requires = "follow")]
    delay: Option<u64>,
    /// Reject the writes of applications on the whole target until the promotion; needs access control there
    #[arg(long, requires = "follow")]
    block_writes: bool,
}

/// An idle source has a new point in time this often.
const EVERY_SECONDS: u64 = 10;

pub(crate) fn whole_seconds(text: &str) -> Result<u64, String> {
    let ms = quantity::milliseconds(text).map_err(|error| error.to_string())?;
    if ms.is_multiple_of(1000) {
        Ok(ms / 1000)
    } else {
        Err(format!(
            "{text:?} is not a whole number of seconds; write a duration such as 10s or 1h"
        ))
    }
}

impl Following {
    /// The options for the request; `None` for an ordinary restore.
    pub fn options(&self) -> Option<FollowOptions> {
        self.follow.then_some(FollowOptions {
            every_seconds: self.every.unwrap_or(EVERY_SECONDS),
            delay_seconds: self.delay.unwrap_or(0),
            block_writes: self.block_writes,
        })
    }

    /// Whether an option needs the missing `--follow`. clap lets that pass beside an option that excludes `--follow`.
    pub fn is_incomplete(&self) -> bool {
        !self.follow && (self.every.is_some() || self.delay.is_some() || self.block_writes)
    }
}

/// How a follower follows, in a few words.
pub fn pace(options: FollowOptions) -> String {
    let mut text = format!("every {}", seconds(options.every_seconds));
    if options.delay_seconds > 0 {
        text += &format!(", with a delay of {}", seconds(options.delay_seconds));
    }
    if options.block_writes {
        text += "; applications cannot write to the target";
    }
    text
}

/// Whether a restore has loaded its target, and now runs without an end.
pub fn is_standing_by(view: &RestoreView) -> bool {
    let state = view.follower.as_ref().map(|follower| follower.state);
    matches!(state, Some(FollowerState::Following | FollowerState::Paused))
}

/// What `restores show` adds for a follower.
pub fn facts(view: &RestoreView) -> Vec<(&'static str, String)> {
    let Some(follower) = view
        .follower
        .as_ref()
        .filter(|follower| follower.state != FollowerState::Promoted)
    else {
        return Vec::new();
    };

    let mut facts = vec![("follows", pace(follower.options))];
    facts.extend(follower.lag_seconds.map(|lag| ("lag", seconds(lag))));
    facts.extend(follower.to.map(|to| ("moving to", position(to))));
    if let Some(loss) = &follower.loss {
        facts.push((
            "loss",
            format!("after {}: {}", position(loss.before), printable(&loss.reason)),
        ));
    }
    // The restore shows its error itself.
    if view.error.is_none() {
        facts.extend(
            follower
                .held_up_by
                .iter()
                .map(|reason| ("held up by", printable(reason))),
        );
    }
    facts
}

/// The result of `restore --follow`.
pub fn started_text(view: &RestoreView) -> String {
    let id = view.id;
    let name = view.plan.replica_set.deployment();
    format!(
        "{}\n\nThe target follows the backup, also after this command ends.\n\
         `headwater promote {name} --restore {id} --at latest` makes it an ordinary database.",
        restores::text(view).trim_end()
    )
}

/// The result of `restores cancel`.
pub fn cancelled_text(view: &RestoreView) -> String {
    format!(
        "Restore {} is cancelled, and no longer moves {}. Unless that target was promoted, nothing expires there, and a block of \
         writes stays. You can still promote it, or continue with the same `restore --follow`.",
        view.id, view.plan.to
    )
}

/// What `--new-source` does to the target of a follower.
pub const GETS_NEW_SOURCE: &str = "It will get the data of the new source, and lose whatever that lacks. It pauses first only if that is \
                                   a large part of its data. To keep it as it is, promote it or cancel its restore first.";
/// The same for a resync.
pub const WAITS_FOR_RESYNC: &str = "It gets no changes until the resync ends.";
/// The same for another filter.
pub const GETS_NEW_FILTER: &str =
    "A collection that leaves the backup gets no more changes there, and one that enters it is loaded.";
/// The same for a backup that is stopped or removed.
pub const STANDS_STILL: &str = "It gets no more changes.";
/// The same for the release of the hold of a loss.
pub const PASSES_LOSS: &str = "If it has paused before this loss, it will lose the same data.";
/// The same for collections that are emptied on purpose.
pub const REPEATS_PURGES: &str = "It will lose whatever disappears from these collections, without a pause.";

/// A sentence for each follower, with what a command does to its target.
pub fn consequences(followers: &[FollowerView], consequence: &str) -> Vec<String> {
    let line = |follower: &FollowerView| {
        format!(
            "Follower {} keeps {} up to date. {consequence}",
            follower.restore, follower.target
        )
    };
    followers.iter().map(line).collect()
}

/// Prints the [`consequences`] before a command acts, also if it asks for no confirmation. The command reports any error itself.
pub async fn announce(client: &Client, name: &DeploymentName, consequence: &str) {
    let restores: Vec<RestoreView> = client.get("/api/v1/restores").await.unwrap_or_default();
    let own = restores
        .into_iter()
        .filter(|restore| restore.plan.replica_set.deployment() == name);
    let running = own.filter(|restore| restore.state == RestoreState::Running);
    for line in consequences(
        &Vec::from_iter(running.filter_map(|restore| restore.follower)),
        consequence,
    ) {
        remark(&line);
    }
}

/// A line for each follower of a deployment.
pub fn status_lines(name: &DeploymentName, followers: &[FollowerView]) -> String {
    let mut text = String::new();
    for follower in followers {
        text += &format!(
            "\nfollower {}: {name} to {}: {}",
            follower.restore,
            follower.target,
            follower.state.name()
        );
        if let Some((at, lag)) = follower.at.zip(follower.lag_seconds) {
            text += &format!(", at {} ({} ago)", short_position(at), seconds(lag));
        }
        if let Some(reason) = &follower.held_up_by {
            text += &format!("; held up: {}", printable(reason));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    #[test]
    fn a_follower_needs_a_daemon_and_a_server_and_replaces_nothing() {
        let parses =
            |options: &str| Cli::read(format!("headwater restore shop --at latest {options}").split(' ')).is_ok();
        assert!(parses(
            "--to-uri mongodb://h --follow --every 1s --delay 1h --block-writes"
        ));

        assert!(!parses("--to-dir dump --follow"));
        for wrong in [
            "--follow --drop",
            "--follow --store s3://b",
            "--follow --verify",
            "--follow --every 1500ms",
            "--delay 1h",
        ] {
            assert!(!parses(&format!("--to-uri mongodb://h {wrong}")), "{wrong}");
        }
    }
}
