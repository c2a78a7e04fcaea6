//! `restore --follow`: its options, and a follower as text.

use clap::Args;
use headwater_config::quantity;
use headwater_model::DeploymentName;
use headwater_protocol::admin::RestoreView;
use headwater_protocol::follow::{FollowOptions, FollowerState, FollowerView};

use crate::cli::past::printable;
use crate::cli::restores;
use crate::output::seconds;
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

fn whole_seconds(text: &str) -> Result<u64, String> {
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
