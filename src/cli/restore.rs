//! `headwater restore`: restores data as they were at a point in time.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{Failure, Outcome};
use headwater_protocol::admin::{At, Destination, Rename, RestoreOrder, RestorePlanView};
use headwater_protocol::admin::{RestoreRequest, RestoreState, RestoreView};
use headwater_protocol::redact;
use tokio::time::Instant;

use crate::cli::archive::Sink;
use crate::cli::deployment_name::Named;
use crate::cli::from_store::{FromStore, Wanted};
use crate::cli::progress::Progress;
use crate::cli::uri::{self, Names, Target};
use crate::cli::{complete, restores, snapshot_id, typed};
use crate::output::{Format, bytes, pairs, seconds, table, warning};
use crate::{at, confirm, restore_point, signals};

/// Pause between two looks at a running restore.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many requests in a row may fail before the command stops following the restore: with the pause above, a minute.
const LOOKS_THAT_MAY_FAIL: u32 = 120;

/// How many namespaces of a plan are shown to people; `--output json` has them all.
const NAMESPACES_SHOWN: usize = 200;

/// Restore data to any point in time.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater restore shop --at latest --to-uri mongodb://spare:27017
  headwater restore shop --at latest --to-uri-file spare.uri
  headwater restore shop --at latest --to-uri mongodb://spare --store s3://backups/prod
  headwater restore shop --at 15:25 --to-dir ./dump && mongorestore --bypassDocumentValidation ./dump
  headwater restore shop --at 1795343591,42 --to-archive - | mongorestore --archive --bypassDocumentValidation
  headwater restore shop --at 2026-11-22T10:33:11Z --to-uri mongodb://spare \\
      --ns-include 'shop.orders' --ns-rename 'shop.*=rescued.*'
  headwater restore shop --at snapshot:ID --to-cluster cfg=mongodb://new1:27019 \\
      --to-cluster sh0=mongodb://new2:27018 --to-cluster sh1=mongodb://new3:27018
  headwater restore shop --at latest --to-cluster-file new-cluster.uris\n")]
#[command(group(ArgGroup::new("destination").required(true).args(["to_uri", "to_uri_file", "to_cluster", "to_cluster_file", "to_dir", "to_archive"])))]
pub struct Restore {
    /// Deployment; a sharded cluster as its routers show it, or one of its replica sets as DEPLOYMENT/SET [default: the only
    /// one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    /// Point in time: latest, 15:25, 'yesterday 15:00', '2026-11-22 10:33' (local time, or with a zone), -15m, a snapshot's
    /// id or its end, or an oplog position T,I
    #[arg(long, value_name = "INSTANT", allow_hyphen_values = true, value_parser = instant, add = complete::instants())]
    at: At,
    /// Into a running MongoDB. A password in it can be read by other users of the machine; leave it out to be asked for it, or
    /// use --to-uri-file
    #[arg(long, value_name = "URI", env = "HEADWATER_TARGET_URI", hide_env_values = true, value_parser = typed::text)]
    to_uri: Option<String>,
    /// Into the running MongoDB whose connection string this file holds; - for standard input
    #[arg(long, value_name = "FILE")]
    to_uri_file: Option<PathBuf>,
    /// A sharded cluster into a new one: fresh replica sets, one for each shard and one for the config servers. Passwords in
    /// them can be read by other users of the machine; leave them out to be asked for them, or use --to-cluster-file
    #[arg(long, value_name = "MEMBER=URI", value_parser = uri::target, value_delimiter = ' ')]
    #[arg(env = "HEADWATER_TARGET_CLUSTER", hide_env_values = true)]
    to_cluster: Vec<Option<Target>>,
    /// The same from a file that has a line MEMBER=URI for each replica set; - for standard input
    #[arg(long, value_name = "FILE")]
    to_cluster_file: Option<PathBuf>,
    /// Into a directory in mongodump's format
    #[arg(long, value_name = "DIR")]
    to_dir: Option<PathBuf>,
    /// Into an archive in mongodump's format; - for standard output
    #[arg(long, value_name = "FILE")]
    to_archive: Option<PathBuf>,
    /// Only these namespaces: db.coll, db.* or *; may be given several times
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    ns_include: Vec<String>,
    /// All but these namespaces; may be given several times
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    ns_exclude: Vec<String>,
    /// Rename namespaces; a * stands for the same text on both sides
    #[arg(long, value_name = "FROM=TO", value_parser = rename)]
    ns_rename: Vec<Rename>,
    /// Restore users and roles as well; with --ns-include those of the databases it names
    #[arg(long)]
    with_users: bool,
    /// Restore all users and roles, whatever --ns-include says
    #[arg(long)]
    all_users: bool,
    /// Restore the settings of the server as well: default read and write concern, cluster parameters, query settings
    #[arg(long)]
    with_settings: bool,
    /// Turn TTL indexes at the target into ordinary ones, so that nothing expires there
    #[arg(long)]
    no_expiry: bool,
    /// Replace collections that exist at the target, each once its replacement is complete
    #[arg(long, conflicts_with_all = ["to_dir", "to_archive"])]
    drop: bool,
    /// Accept a target that runs an older version of MongoDB than the source; time series cannot be restored there
    #[arg(long, conflicts_with_all = ["to_cluster", "to_cluster_file", "to_dir", "to_archive"])]
    allow_older_target: bool,
    /// Leave out the ranges of documents that a damaged backup has lost, list them, and end with exit code 12
    #[arg(long)]
    skip_damaged: bool,
    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    from: FromStore,
}

const DESTINATIONS: [&str; 6] = [
    "--to-uri",
    "--to-uri-file",
    "--to-cluster",
    "--to-cluster-file",
    "--to-dir",
    "--to-archive",
];

/// Ignores the variables that name a destination if the command line names one. Together they would be two destinations,
/// which is an error.
pub(crate) fn prefer_typed_destination(command: clap::Command, arguments: &[OsString]) -> clap::Command {
    let names = arguments
        .iter()
        .filter_map(|argument| argument.to_str()?.split('=').next());
    if !names.into_iter().any(|name| DESTINATIONS.contains(&name)) {
        return command;
    }
    command.mut_subcommand("restore", |restore| {
        restore.mut_args(|argument| match argument.get_id().as_str() {
            "to_uri" | "to_cluster" => argument.env(None::<&'static str>),
            _ => argument,
        })
    })
}

pub(crate) fn instant(text: &str) -> Result<At, String> {
    at::parse(text, &restore_point::now())
}

fn pattern(text: &str) -> Result<String, String> {
    let whole = text == "*";
    let halves = text
        .split_once('.')
        .is_some_and(|(db, coll)| !db.is_empty() && !coll.is_empty());
    if whole || halves {
        Ok(text.to_owned())
    } else {
        Err(format!("{text:?} is not a pattern; write db.coll, db.* or *"))
    }
}

fn rename(text: &str) -> Result<Rename, String> {
    let (from, to) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not a pair; write FROM=TO"))?;
    let (from, to) = (pattern(from)?, pattern(to)?);
    if from.matches('*').count() == to.matches('*').count() {
        Ok(Rename { from, to })
    } else {
        Err(format!("{text:?} does not have the same stars on both sides"))
    }
}

impl Restore {
    /// The store that the command reads by itself, if it names one.
    pub fn store(&self) -> Option<Wanted> {
        let mut wanted = self.from.wanted(self.source.as_ref().map(|named| &named.deployment))?;
        wanted.checks_blocks = self.skip_damaged;
        Some(wanted)
    }

    /// Runs the command.
    pub async fn run(mut self, client: &Client, format: Format) -> Outcome {
        let began = Instant::now();
        let sink = self.sink();
        if let (Some(sink), false) = (&sink, self.dry_run) {
            sink.check()?;
        }
        self.complete_uris()?;
        // Data would be lost if a restore with --drop guessed the wrong deployment.
        if self.drop && self.source.is_none() {
            let failure = Failure::new(Exit::Usage, "--drop needs the name of the deployment");
            return Err(failure.help("write `headwater restore NAME … --drop`"));
        }
        let source = Named::or_only(client, self.source.take()).await?;
        self.at = snapshot_id::of_instant(client, &source.deployment, self.at).await?;
        let request = self.request(&source);
        let path = |what: &str| format!("/api/v1/deployments/{}/{what}", source.deployment);
        let plan: RestorePlanView = planned(async || client.post(&path("restores/plan"), &request).await).await?;
        if self.dry_run {
            if let Some(why) = &plan.unreachable {
                return Err(Failure::new(Exit::Conflict, why.clone()));
            }
            return format.print(&plan, |plan| self.plan_text(plan));
        }
        if format == Format::Table {
            eprintln!("{}", self.plan_text(&plan));
        }
        self.confirm(&source, &plan)?;
        // Restores exactly the instant that was shown, however long the user took to confirm it.
        let request = match self.at {
            At::Latest => RestoreRequest {
                at: At::Position(plan.at),
                ..request
            },
            _ => request,
        };
        let token = Some(rand::random());
        let order = RestoreOrder { request, token };
        let started: RestoreView = planned(async || client.post_idempotent(&path("restores"), &order).await).await?;
        let mut done = match &sink {
            None => follow(client, started.id).await?,
            Some(sink) => sink.receive(client, &started).await?,
        };
        // The restore was ordered by its position, so only the plan knows that the user meant the present.
        done.plan.behind = plan.behind;
        match sink {
            // Standard output has the archive already, so the result goes to standard error.
            Some(Sink::Stdout) => eprintln!("{}", self.done_text(&done, began.elapsed())),
            _ => format.print(&done, |done| self.done_text(done, began.elapsed()))?,
        }
        complete(&done)
    }

    /// Reads connection strings from flags, files or standard input, and asks for missing passwords.
    fn complete_uris(&mut self) -> Outcome {
        const ONE: Names = Names {
            file_flag: "--to-uri-file",
            variable: "HEADWATER_TARGET_URI",
        };
        const CLUSTER: Names = Names {
            file_flag: "--to-cluster-file",
            variable: "HEADWATER_TARGET_CLUSTER",
        };
        if let Some(file) = &self.to_uri_file {
            self.to_uri = Some(uri::from_file(file)?);
        }
        if let Some(file) = &self.to_cluster_file {
            self.to_cluster = uri::targets_from_file(file)?.into_iter().map(Some).collect();
        }
        if let Some(uri) = self.to_uri.take() {
            self.to_uri = Some(ONE.with_password(uri)?);
        }
        for (_, uri) in self.to_cluster.iter_mut().flatten() {
            *uri = CLUSTER.with_password(std::mem::take(uri))?;
        }
        Ok(())
    }

    fn sink(&self) -> Option<Sink> {
        match (&self.to_dir, &self.to_archive) {
            (Some(dir), _) => Some(Sink::Directory(dir.clone())),
            (_, Some(file)) if file.as_os_str() == "-" => Some(Sink::Stdout),
            (_, Some(file)) => Some(Sink::File(file.clone())),
            _ => None,
        }
    }

    fn request(&self, source: &Named) -> RestoreRequest {
        RestoreRequest {
            at: self.at.clone(),
            to: self.destination(),
            replica_set: source.member.clone(),
            include: self.ns_include.clone(),
            exclude: self.ns_exclude.clone(),
            rename: self.ns_rename.clone(),
            with_users: self.with_users || self.all_users,
            all_users: self.all_users,
            with_settings: self.with_settings,
            no_expiry: self.no_expiry,
            drop: self.drop,
            allow_older_target: self.allow_older_target,
            skip_damaged: self.skip_damaged,
        }
    }

    fn destination(&self) -> Destination {
        match &self.to_uri {
            Some(uri) => Destination::Uri(uri.clone()),
            None if self.to_cluster.is_empty() => Destination::Archive,
            None => Destination::Cluster(self.to_cluster.iter().flatten().cloned().collect()),
        }
    }

    fn confirm(&self, source: &Named, plan: &RestorePlanView) -> Outcome {
        let hosts = match self.destination() {
            Destination::Archive => return Ok(()),
            Destination::Uri(uri) => redact::hosts(&uri),
            Destination::Cluster(targets) => {
                let hosts: Vec<_> = targets.values().map(|uri| redact::hosts(uri)).collect();
                hosts.join(",")
            }
        };
        let name = if hosts.is_empty() {
            source.deployment.as_str()
        } else {
            &hosts
        };
        let drops = match plan.dropped.as_slice() {
            [] => String::new(),
            dropped => format!(" It replaces these collections there: {}.", few(dropped)),
        };
        let about = format!(
            "This writes {} of {} to {name}.{drops}",
            at::text(&self.at),
            source.deployment
        );
        confirm::typed(&about, name, self.yes)
    }

    /// Which namespaces are restored, as text.
    fn chosen(&self) -> String {
        let mut text = match self.ns_include.is_empty() {
            true => "everything".to_owned(),
            false => self.ns_include.join(", "),
        };
        if !self.ns_exclude.is_empty() {
            text.push_str(&format!(" without {}", self.ns_exclude.join(", ")));
        }
        text
    }

    /// The plan, as text.
    fn plan_text(&self, plan: &RestorePlanView) -> String {
        let mut facts = vec![("restore", of(plan)), ("at", restore_point::position_here(plan.at))];
        if let At::WallClock(ms) = &self.at
            && ms / 1000 != i64::from(plan.at.t)
        {
            facts.push((
                "",
                format!("the last change before {}", restore_point::wall_clock_here(*ms)),
            ));
        }
        facts.extend(plan.behind.iter().map(|behind| ("warning", behind.to_string())));
        facts.extend([("base", base(plan)), ("plus", oplog(plan)), ("to", self.to(&plan.to))]);
        if let Some(why) = &plan.unreachable {
            facts.push(("waits", format!("{why}; the restore begins when it answers")));
        }
        let lists = [
            ("accounts", &plan.accounts),
            ("expires", &plan.expiring),
            ("drops", &plan.dropped),
            ("leaves out", &plan.lost),
            ("leaves out", &plan.left_out),
            ("note", &plan.remarks),
            ("unchecked", &plan.unchecked),
        ];
        for (name, lines) in lists {
            let shown = lines.iter().take(LINES_SHOWN).map(|line| (name, line.clone()));
            facts.extend(shown);
            if let more @ 1.. = lines.len().saturating_sub(LINES_SHOWN) {
                facts.push((name, format!("and {more} more")));
            }
            if name == "expires" && !lines.is_empty() {
                facts.push(("", "--no-expiry keeps them".to_owned()));
            }
        }
        format!("{}\n{}", pairs(&facts), namespaces_text(plan))
    }

    /// The destination of the data, as text.
    fn to(&self, service: &str) -> String {
        match (&self.to_dir, &self.to_archive) {
            (Some(path), _) => format!("the directory {}", path.display()),
            (_, Some(path)) if path.as_os_str() == "-" => "standard output".to_owned(),
            (_, Some(path)) => format!("the archive {}", path.display()),
            _ => service.to_owned(),
        }
    }

    fn done_text(&self, done: &RestoreView, took: Duration) -> String {
        let mut text = warning(done.plan.behind.as_ref());
        for remark in &done.remarks {
            text.push_str(&format!("note: {remark}\n"));
        }
        for left_out in &done.left_out {
            text.push_str(&format!("left out: {left_out}\n"));
        }
        let chosen = match (done.left_out.is_empty(), self.chosen()) {
            (false, all) if all == "everything" => "a part of the backup".to_owned(),
            (_, chosen) => chosen,
        };
        let amount = match done.documents_done {
            // Documents in an archive are counted by the program that reads it.
            0 if self.destination() == Destination::Archive => chosen,
            documents => format!("{documents} documents ({}) of {chosen}", bytes(done.bytes_done)),
        };
        let missing = match (done.left_out.as_slice(), self.destination()) {
            ([], Destination::Archive) => String::new(),
            ([], _) => "; the target refused nothing".to_owned(),
            (parts, _) => {
                let mut names: Vec<String> = parts
                    .iter()
                    .filter_map(|part| part.split(": ").next())
                    .map(str::to_owned)
                    .collect();
                names.dedup();
                format!("; missing or incomplete: {}", few(&names))
            }
        };
        let instant = restore_point::position_here(done.plan.at);
        let to = self.to(&done.plan.to);
        text + &format!("Restored {amount} as of {instant} to {to} in {}{missing}.", span(took))
    }
}

/// The image that the restore starts from, as text.
fn base(plan: &RestorePlanView) -> String {
    let one = |name: &str| match name {
        // Such an image lies between two snapshots, and is kept for restores and restarts.
        "waypoint" => "internal snapshot".to_owned(),
        id => format!("snapshot {id}"),
    };
    // Each replica set of a sharded cluster may start from another image.
    let bases: Vec<String> = plan.base.split(", ").map(one).collect();
    format!("{} of {}", bases.join(" and "), restore_point::position(plan.base_at))
}

/// The oplog that is applied to that image, as text.
fn oplog(plan: &RestorePlanView) -> String {
    let length = u64::from(plan.at.t.saturating_sub(plan.base_at.t));
    match plan.oplog_slices {
        0 => "no oplog".to_owned(),
        _ => format!("{} of oplog ({})", seconds(length), bytes(plan.oplog_bytes)),
    }
}

/// Repeats the request until the service has made the plan.
async fn planned<T>(ask: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
    loop {
        match ask().await {
            Err(failure) if failure.still_planning => {
                eprintln!("planning: the changes since the last snapshot are read");
            }
            answered => return answered,
        }
    }
}

/// How many accounts, remarks and similar lines of a plan are shown to people.
const LINES_SHOWN: usize = 20;

fn span(took: Duration) -> String {
    match took.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// The first of several names, and how many more there are.
fn few(names: &[String]) -> String {
    const FEW: usize = 10;
    let shown = names.iter().take(FEW).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(FEW) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Fails with an exit code of its own if a part is left out.
pub fn complete(done: &RestoreView) -> Outcome {
    match done.left_out.len() {
        0 => Ok(()),
        parts => {
            let what = format!("restored all but {parts} of its parts");
            let failure = Failure::new(Exit::Incomplete, format!("restore {} {what}", done.id));
            Err(failure.help("what is missing is named above; everything else was restored and can be used"))
        }
    }
}

/// The source of the restore, as text.
pub fn of(plan: &RestorePlanView) -> String {
    match plan.members.as_slice() {
        [] if plan.incarnation.0 > 1 => format!("{}, incarnation {}", plan.replica_set, plan.incarnation),
        [] => plan.replica_set.to_string(),
        members => {
            let names: Vec<_> = members.iter().map(|member| member.set()).collect();
            format!("{} as a whole: {}", plan.replica_set.deployment(), names.join(", "))
        }
    }
}

/// The restored namespaces, one a line.
fn namespaces_text(plan: &RestorePlanView) -> String {
    let rows = plan
        .namespaces
        .iter()
        .take(NAMESPACES_SHOWN)
        .map(|ns| {
            vec![
                ns.from.clone(),
                ns.to.clone(),
                match ns.is_estimate {
                    true => format!("about {}", ns.documents),
                    false => ns.documents.to_string(),
                },
                bytes(ns.bytes),
            ]
        })
        .collect();
    let namespaces = table(
        &["in the backup", "at the target", "documents", "data"],
        rows,
        "No namespace is chosen.",
    );
    let hidden = plan.namespaces.len().saturating_sub(NAMESPACES_SHOWN) as u64 + plan.namespaces_left_out;
    match hidden {
        0 => namespaces,
        more => format!("{namespaces}\nand {more} namespaces more"),
    }
}

/// The advice for a restore without a daemon, which nothing can resume.
const BEGIN_AGAIN: &str = "what it wrote stays at the target; the same command with --drop begins again";

/// Shows the progress of a restore until it ends. Ctrl-C ends this command, not the restore.
pub async fn follow(client: &Client, id: u64) -> Outcome<RestoreView> {
    let mut progress = Progress::start();
    let outcome = tokio::select! {
        outcome = watch(client, id, &mut progress) => outcome,
        () = signals::stop_requested() => if client.is_of_own_process {
            Err(Failure::new(Exit::Interrupted, "the restore ends with this command").help(BEGIN_AGAIN))
        } else {
            let failure = Failure::new(Exit::Interrupted, format!("restore {id} continues without this command"));
            let help = format!("follow it again with `headwater restores wait {id}`; end it with `headwater restores cancel {id}`");
            Err(failure.help(help))
        }
    };
    progress.end();
    outcome
}

async fn watch(client: &Client, id: u64, progress: &mut Progress) -> Outcome<RestoreView> {
    let mut failed = 0;
    let mut held_up_by = None;
    let mut is_wait_shown = false;
    loop {
        match restores::of(client, id).await {
            Ok(view) => {
                failed = 0;
                if view.state == RestoreState::Running && view.error != held_up_by {
                    let cancel = match client.is_of_own_process {
                        true => "tried again until this command is interrupted".to_owned(),
                        false => format!("tried again until `headwater restores cancel {id}`"),
                    };
                    if let Some(why) = &view.error {
                        progress.say(&format!("held up: {why} ({cancel})"));
                    }
                    held_up_by.clone_from(&view.error);
                }
                if let (Some(other), false) = (view.waits_for, is_wait_shown) {
                    progress.say(&format!(
                        "restore {other} of the same replica set comes first; this one begins when it ends"
                    ));
                    is_wait_shown = true;
                }
                let step = view.step.clone();
                let (done, total) = (view.bytes_done, view.bytes_total);
                match ended(view) {
                    Some(Err(failure)) if client.is_of_own_process => return Err(failure.help(BEGIN_AGAIN)),
                    Some(end) => return end,
                    None => progress.show(&step, done, total),
                }
            }
            Err(failure) if is_transient(&failure) && failed < LOOKS_THAT_MAY_FAIL => failed += 1,
            Err(failure) => {
                return Err(failure.help(format!(
                    "restore {id} may still be running; `headwater restores wait {id}` follows it"
                )));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_transient(failure: &Failure) -> bool {
    matches!(failure.exit, Exit::Unreachable | Exit::Retry)
}

/// The result of a restore; `None` while it runs.
pub fn ended(view: RestoreView) -> Option<Outcome<RestoreView>> {
    match view.state {
        RestoreState::Running => None,
        RestoreState::Finished => Some(Ok(view)),
        RestoreState::Cancelled => Some(Err(Failure::new(
            Exit::Failed,
            format!("restore {} was cancelled; what it wrote stays at the target", view.id),
        ))),
        RestoreState::Failed => {
            let exit = if view.step == "verifying" {
                Exit::Verification
            } else {
                Exit::Failed
            };
            let why = view.error.unwrap_or_else(|| "the daemon did not say why".to_owned());
            let failure = Failure::new(exit, format!("restore {} failed: {why}", view.id));
            let help = format!(
                "fix the cause, then continue where it stopped with `headwater restores resume {}`",
                view.id
            );
            // An interrupted archive cannot be resumed, so the advice would be wrong.
            Some(Err(match view.plan.to == "archive" {
                true => failure,
                false => failure.help(help),
            }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rename_is_a_pair_with_the_same_stars() {
        let pair = |from: &str, to: &str| Rename {
            from: from.into(),
            to: to.into(),
        };
        assert_eq!(rename("a.b=c.d"), Ok(pair("a.b", "c.d")));
        assert_eq!(rename("shop.*=copy.*"), Ok(pair("shop.*", "copy.*")));
        for wrong in ["a.b", "a.b=", "=a.b", "a=b", "a.*=b.c", ""] {
            assert!(rename(wrong).is_err(), "{wrong:?}");
        }
    }
}
