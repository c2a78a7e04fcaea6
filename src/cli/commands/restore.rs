//! `headwater restore`: restores data as they were at a point in time.
//!
//! [`Restore::run`] checks the options, asks the daemon for a plan, has the user confirm it, and starts the restore. A daemon
//! writes to servers itself, and the command only watches. Dumps ([`archive`]) and data directories ([`receive`]) are streamed
//! to this process, which writes them.

mod addition;
pub mod archive;
mod dbpath;
mod dbpath_result;
mod drill;
mod follow;
mod if_empty;
mod mongod_conf;
mod private_build;
mod private_read;
pub mod receive;
pub mod rules;
mod text;
pub mod verdict;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_dbpath::Written;
use headwater_model::limits;
use headwater_point_in_time::search::SEARCH_INDEX;
use headwater_protocol::admin::{At, Destination, Rename, RestoreOrder, RestorePlanView};
use headwater_protocol::admin::{RestoreRequest, RestoreRules, RestoreView};
use headwater_protocol::redact;
use tokio::time::Instant;

use crate::cli::commands::restore::archive::Sink;
use crate::cli::support::deployment_name::Named;
use crate::cli::support::follower::Following;
use crate::cli::support::from_store::{FromStore, Wanted};
use crate::cli::support::uri::{self, Names, Target};
use crate::cli::support::{complete, typed, typed_time};
use crate::output::{self, Format};
use crate::{at, confirm, restore_point};
use dbpath::Dbpath;
use drill::Drill;
pub use follow::{ended, follow};
use if_empty::{NothingToDo, TypedAt};
use mongod_conf::MongodConf;
use receive::Directories;
use rules::RuleOptions;
use text::abbreviate_list;
pub use text::warnings;

/// Restore data to any point in time.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:
  headwater restore shop --at latest --to-uri mongodb://spare:27017
  headwater restore shop --at -15m --ns-include shop.orders --to-dir ./dump
  headwater restore shop --at latest --to-dbpath /var/lib/mongodb
  headwater restore shop --at latest --to-uri-file spare.uri
  headwater restore shop --at latest --to-uri-file standby.uri --follow --block-writes
  headwater restore shop --at latest --to-dbpath ./drill --mongod --verify --drill --max-age 1d
  headwater restore shop --at latest --to-uri mongodb://spare --store s3://backups/prod
  headwater restore shop --at latest --to-dbpath ./data --replica-set rs0 --member db1:27017,db2:27017,db3:27017
  headwater restore shop --at latest --to-dbpath /var/lib/mongodb --mongod-config /etc/mongod.conf --mongod
  headwater restore shop --at 15:25 --to-dir ./dump && mongorestore --bypassDocumentValidation ./dump
  headwater restore shop --at 1795343591,42 --to-archive - | mongorestore --archive --bypassDocumentValidation
  headwater restore shop --at 2026-11-22T10:33:11Z --to-uri mongodb://spare \\
      --ns-include 'shop.orders' --ns-rename 'shop.*=rescued.*'
  headwater restore shop --at latest --filter '{tenant: 7}' --ns-include 'shop.*' --to-dir ./tenant-7
  headwater restore shop --at latest --rules staging.yaml --to-dbpath ./staging
  headwater restore shop --at snapshot:ID --to-cluster cfg=mongodb://new1:27019 \\
      --to-cluster sh0=mongodb://new2:27018 --to-cluster sh1=mongodb://new3:27018
  headwater restore shop --at latest --to-cluster-file new-cluster.uris\n")]
#[command(group(ArgGroup::new("destination").required(true).args(["to_uri", "to_uri_file", "to_cluster", "to_cluster_file", "to_dir", "to_archive", "to_dbpath"])))]
#[command(override_usage = "headwater restore [OPTIONS] --at <TIME> --to-… <TARGET> [NAME]")]
pub struct Restore {
    /// Deployment to restore, or NAME/MEMBER for one replica set of a sharded cluster [default: the only one]
    #[arg(value_name = "NAME", add = complete::deployments())]
    source: Option<Named>,
    /// Point in time: latest, 15:25, 'yesterday 15:00', '2026-11-22 10:33' (local time, or with a zone), -15m, a
    /// snapshot id or its suffix, or an oplog position T,I
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = typed_at, add = complete::points_in_time())]
    at: TypedAt,
    /// Restore to the replica set, mongos or server at this URI. Other local users can see a password here; omit it
    /// to be prompted, or use --to-uri-file
    #[arg(long, value_name = "URI", env = "HEADWATER_TARGET_URI", hide_env_values = true, value_parser = typed::text)]
    to_uri: Option<String>,
    /// Read --to-uri from this file; - for standard input
    #[arg(long, value_name = "FILE")]
    to_uri_file: Option<PathBuf>,
    /// Restore to a new sharded cluster: one empty replica set for each shard and one for the config servers. Other
    /// local users can see passwords here; omit them to be prompted, or use --to-cluster-file
    #[arg(long, value_name = "MEMBER=URI", value_parser = uri::target, value_delimiter = ' ')]
    #[arg(env = "HEADWATER_TARGET_CLUSTER", hide_env_values = true)]
    to_cluster: Vec<Option<Target>>,
    /// Read --to-cluster from this file, one MEMBER=URI per line; - for standard input
    #[arg(long, value_name = "FILE")]
    to_cluster_file: Option<PathBuf>,
    /// Write a directory in mongodump format
    #[arg(long, value_name = "DIR")]
    to_dir: Option<PathBuf>,
    /// Write an archive in mongodump format; - for standard output
    #[arg(long, value_name = "FILE")]
    to_archive: Option<PathBuf>,
    /// Write a new data directory for mongod; the fastest way to restore a large database
    #[arg(long, value_name = "DIR", value_parser = typed::path())]
    to_dbpath: Option<PathBuf>,
    /// Only these namespaces: db.coll, db.* or *; may be repeated
    #[arg(long, visible_alias = "ns", value_name = "PATTERN", value_parser = pattern)]
    ns_include: Vec<String>,
    /// Exclude these namespaces; may be repeated
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    ns_exclude: Vec<String>,
    /// Rename namespaces; a * stands for the same text on both sides
    #[arg(long, value_name = "FROM=TO", value_parser = rename)]
    ns_rename: Vec<Rename>,
    /// Also restore users and roles; with --ns-include, only those of the included databases
    #[arg(long)]
    with_users: bool,
    /// Restore all users and roles, regardless of --ns-include
    #[arg(long)]
    all_users: bool,
    /// Also restore server settings: default read and write concern, cluster parameters, query settings
    #[arg(long)]
    with_settings: bool,
    /// Restore only the users, roles or settings that you ask for, to add them after an earlier restore
    #[arg(long)]
    skip_collections: bool,
    /// Turn TTL indexes at the target into ordinary ones, so that nothing expires there
    #[arg(long)]
    no_expiry: bool,
    /// Replace collections that exist at the target, each once its replacement is complete
    #[arg(long, conflicts_with_all = ["to_dir", "to_archive", "to_dbpath"])]
    drop: bool,
    /// Accept a target that runs an older version of MongoDB than the source; time series cannot be restored there
    #[arg(long, conflicts_with_all = ["to_cluster", "to_cluster_file", "to_dir", "to_archive", "to_dbpath"])]
    allow_older_target: bool,
    /// Skip and list the document ranges that a damaged backup has lost, and exit with code 12
    #[arg(long)]
    skip_damaged: bool,
    /// Read every document back from the target, and exit with code 9 if one differs; a data directory needs --mongod
    #[arg(long, conflicts_with = "if_empty")]
    verify: bool,
    /// Show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    rules: RuleOptions,
    #[command(flatten)]
    following: Following,
    #[command(flatten)]
    dbpath: Dbpath,
    #[command(flatten)]
    drill: Drill,
    #[command(flatten)]
    from: FromStore,
}

const DESTINATIONS: [&str; 7] = [
    "--to-uri",
    "--to-uri-file",
    "--to-cluster",
    "--to-cluster-file",
    "--to-dir",
    "--to-archive",
    "--to-dbpath",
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

pub(crate) fn point_in_time(text: &str) -> Result<at::Typed, String> {
    at::Typed::parse(text, &restore_point::now())
}

fn typed_at(text: &str) -> Result<TypedAt, String> {
    TypedAt::parse(text, &restore_point::now())
}

pub(crate) fn pattern(text: &str) -> Result<String, String> {
    let is_everything = text == "*";
    let has_both_parts = text
        .split_once('.')
        .is_some_and(|(db, coll)| !db.is_empty() && !coll.is_empty());
    if is_everything || has_both_parts {
        Ok(text.to_owned())
    } else {
        Err(format!("{text:?} is not a pattern; write db.coll, db.* or *"))
    }
}

fn rename(text: &str) -> Result<Rename, String> {
    let (from, to) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not a pair; write FROM=TO"))?;
    let from = pattern(from)?;
    let to = pattern(to)?;
    if from.matches('*').count() == to.matches('*').count() {
        Ok(Rename { from, to })
    } else {
        Err(format!("{text:?} does not have the same number of * on both sides"))
    }
}

impl Restore {
    /// The store that the command reads by itself, if it names one.
    pub fn store(&self) -> Option<Wanted> {
        let mut wanted = self.from.wanted(self.source.as_ref().map(|named| &named.deployment))?;
        wanted.checks_blocks = self.skip_damaged;
        Some(wanted)
    }

    /// The drill whose result is to be reported, and the deployment that it names.
    pub fn drill(&self) -> Option<(Drill, Option<Named>)> {
        (self.drill.is_on() && !self.dry_run).then(|| (self.drill.clone(), self.source.clone()))
    }

    /// Ends a command with `--if-empty` that has nothing to do, before any store or daemon is asked.
    pub fn end_early(&self, format: Format) -> Option<Outcome> {
        if !self.dbpath.if_empty {
            return None;
        }

        let root = self.to_dbpath.as_deref()?;
        match self.nothing_to_do(root) {
            Ok(None) => None,
            Ok(Some(result)) => Some(format.print(&result, NothingToDo::text)),
            Err(error) => Some(Err(error)),
        }
    }

    fn nothing_to_do(&self, root: &Path) -> Outcome<Option<NothingToDo>> {
        self.at.require_fixed()?;
        let paths = self.dbpath.paths(root).into_values().collect();
        let stamp = self.stamp(self.rules.read()?);
        NothingToDo::of(paths, &stamp, self.dbpath.reject_other)
    }

    fn stamp(&self, rules: Option<RestoreRules>) -> String {
        let name = self.source.as_ref();
        let member = self.source.as_ref().and_then(|named| named.member.clone());
        if_empty::stamp(
            name.map(|named| named.deployment.as_str()),
            &self.request(member, rules),
        )
    }

    /// Runs the command.
    pub async fn run(mut self, client: &Client, format: Format) -> Outcome {
        let began = Instant::now();
        self.require_verifiable()?;
        self.drill
            .require_verified(self.verify, self.following.options().is_some())?;
        if self.following.is_incomplete() {
            return Err(CommandError::new(
                Exit::Usage,
                "--every, --delay and --block-writes need --follow",
            ));
        }

        let parallelism = crate::cores::of_command()?;
        let sink = self.sink();
        if let Some(sink) = &sink
            && !self.dry_run
        {
            sink.check()?;
        }

        let conf = self.dbpath.conf()?;
        let rules = self.rules.read()?;
        let mut directories = self.dbpath.directories(self.to_dbpath.as_deref(), &conf, parallelism)?;
        if let Some(directories) = &mut directories
            && self.dbpath.if_empty
        {
            directories.stamp = Some(self.stamp(rules.clone()));
        }
        let subdirectories = directories
            .as_ref()
            .map(|all| all.options.subdirectories)
            .unwrap_or_default();

        self.complete_uris()?;
        // Data would be lost if a restore with --drop guessed the wrong deployment.
        if self.drop && self.source.is_none() {
            let error = CommandError::new(Exit::Usage, "--drop needs the name of the deployment");
            return Err(error.help("put the name right after `restore`"));
        }

        let source = Named::or_only(client, self.source.clone()).await?;
        let typed = at::Typed {
            at: self.at.at,
            is_ago: self.at.is_ago,
        };
        self.at.at = typed_time::resolve(client, &source.deployment, typed).await?;
        let request = self.request(source.member.clone(), rules);
        headwater_point_in_time::rules::check(&request).map_err(|reason| CommandError::new(Exit::Usage, reason))?;

        let mut plan = plan(client, &source, &request).await?;
        self.drill.judge_plan(client, &source.deployment, &plan).await?;
        let misleading_name = sink.as_ref().and_then(Sink::misleading_name);
        plan.remarks.splice(..0, misleading_name.clone());
        self.check_directories(directories.as_ref(), &conf, &plan).await?;

        if self.dry_run {
            if let Some(reason) = &plan.unreachable {
                return Err(CommandError::new(Exit::Conflict, reason.clone()));
            }
            return format.print(&plan, |plan| self.plan_text(plan));
        }

        if format == Format::Table {
            output::remark(&self.plan_text(&plan));
        }
        self.confirm(&source, &plan)?;

        let started = start(client, &source, request, &plan).await?;
        self.drill.announce(client, &started).await;
        let (mut done, written) = match (&sink, directories) {
            (Some(sink), _) => (sink.receive(client, &started, parallelism).await?, Vec::new()),
            (_, Some(directories)) => self.write_directories(client, directories, &started).await?,
            _ => (follow(client, started.id).await?, Vec::new()),
        };

        done.remarks.extend(misleading_name);
        // The first plan knows more than that of the finished restore, which was ordered by a position even if the user said "latest".
        done.plan.behind = plan.behind;
        done.plan.after_losses = plan.after_losses;
        done.plan.server = plan.server;
        done.plan.search_indexes = plan.search_indexes;
        done.plan.sharding_commands = plan.sharding_commands;
        done.plan.rules = plan.rules;

        if self.to_dbpath.is_some() {
            let servers = dbpath_result::Servers {
                topology: &self.dbpath.topology(),
                subdirectories,
                conf: self.dbpath.mongod_config.as_deref(),
            };
            let result = dbpath_result::Done::new(done, written, &servers, &self.at.at);
            format.print(&result, |result| {
                self.done_text(&result.restore, began.elapsed()) + &result.text()
            })?;
            return self.conclude(&result.restore);
        }

        match sink {
            // Standard output has the archive already, so the result goes to standard error.
            Some(Sink::Stdout) => output::remark(&self.done_text(&done, began.elapsed())),
            _ => format.print(&done, |done| self.done_text(done, began.elapsed()))?,
        }
        self.conclude(&done)
    }

    fn conclude(&self, done: &RestoreView) -> Outcome {
        if !verdict::differs(done) {
            self.drill.judge_result(done)?;
        }
        complete(done)
    }

    /// Rejects a plan whose data directories cannot be written here, or would not suit the server.
    async fn check_directories(
        &self,
        directories: Option<&Directories>,
        conf: &MongodConf,
        plan: &RestorePlanView,
    ) -> Outcome {
        if let Some(directories) = directories {
            directories.check(plan)?;
            self.dbpath.check(conf, plan)?;
        }
        if let Some(program) = &self.dbpath.mongod {
            private_build::check(program, plan).await?;
        }
        Ok(())
    }

    /// Rejects `--verify` where no server could read the target back.
    fn require_verifiable(&self) -> Outcome {
        if self.verify && self.sink().is_some() {
            let error = CommandError::new(
                Exit::Usage,
                "--verify needs a server that reads the data back, and a dump has none",
            );
            return Err(error.help("restore with --to-uri, or with --to-dbpath and --mongod; or omit --verify"));
        }
        if self.verify && self.to_dbpath.is_some() && self.dbpath.mongod.is_none() {
            let error = CommandError::new(
                Exit::Usage,
                "--verify needs a server that reads the data directory back",
            );
            return Err(error.help("add --mongod, or --mongod=PATH if that program is not in PATH"));
        }
        Ok(())
    }

    /// Writes data directories. With `--mongod`, a private server then verifies them on request, and completes them.
    async fn write_directories(
        &self,
        client: &Client,
        directories: Directories,
        started: &RestoreView,
    ) -> Outcome<(RestoreView, Vec<Written>)> {
        let subdirectories = directories.options.subdirectories;
        let (mut done, mut written, sent) = directories.receive(client, started).await?;
        let Some(program) = &self.dbpath.mongod else {
            return Ok((done, written));
        };

        if self.verify {
            let report =
                private_read::read_back(program, subdirectories, &written, &sent, done.plan.rules.is_some()).await?;
            verdict::record(client, &mut done, report).await;
        }
        if !verdict::differs(&done) {
            private_build::complete(program, subdirectories, &mut done, &mut written).await;
        }
        Ok((done, written))
    }

    /// Reads connection strings from flags, files or standard input, and asks for missing passwords.
    fn complete_uris(&mut self) -> Outcome {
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
            self.to_uri = Some(uri::TARGET.with_password(uri)?);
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

    fn request(&self, member: Option<String>, rules: Option<RestoreRules>) -> RestoreRequest {
        RestoreRequest {
            at: self.at.at.clone(),
            to: self.destination(),
            replica_set: member,
            include: self.ns_include.clone(),
            exclude: self.ns_exclude.clone(),
            rename: self.ns_rename.clone(),
            with_users: self.with_users || self.all_users,
            all_users: self.all_users,
            with_settings: self.with_settings,
            skip_collections: self.skip_collections,
            no_expiry: self.no_expiry,
            drop: self.drop,
            allow_older_target: self.allow_older_target,
            skip_damaged: self.skip_damaged,
            rules,
            replace_in_source: self.rules.replace_in_source,
            verify: self.verify,
            follow: self.following.options(),
        }
    }

    fn destination(&self) -> Destination {
        match &self.to_uri {
            Some(uri) => Destination::Uri(uri.clone()),
            None if self.to_dbpath.is_some() => Destination::Dbpath(self.dbpath.topology()),
            None if self.to_cluster.is_empty() => Destination::Archive,
            None => Destination::Cluster(self.to_cluster.iter().flatten().cloned().collect()),
        }
    }

    fn confirm(&self, source: &Named, plan: &RestorePlanView) -> Outcome {
        let hosts = match self.destination() {
            Destination::Archive | Destination::Dbpath(_) => return Ok(()),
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
            dropped => format!(" It replaces these collections there: {}.", abbreviate_list(dropped)),
        };
        let protected = plan.server.as_ref().and_then(|server| server.source_of.as_ref());
        let protected = protected.map_or(String::new(), |name| format!(", which is the source of {name}"));
        let follows = if self.following.options().is_some() {
            " Until you promote it, it also gets all later changes and drops."
        } else {
            ""
        };

        let about = format!(
            "This writes {} of {} to {name}{protected}.{drops}{follows}",
            at::text(&self.at.at),
            source.deployment
        );
        confirm::typed(&about, name, self.yes)
    }
}

/// Asks what a restore would do.
pub async fn plan(client: &Client, source: &Named, request: &RestoreRequest) -> Outcome<RestorePlanView> {
    let path = format!("/api/v1/deployments/{}/restores/plan", source.deployment);
    planned(async || client.post(&path, request).await).await
}

/// Starts a restore of exactly the instant that was shown, however long the user took to confirm it.
pub async fn start(
    client: &Client,
    source: &Named,
    mut request: RestoreRequest,
    shown: &RestorePlanView,
) -> Outcome<RestoreView> {
    if request.at == At::Latest {
        request.at = At::Position(shown.at);
    }

    let path = format!("/api/v1/deployments/{}/restores", source.deployment);
    let token = Some(rand::random());
    let order = RestoreOrder {
        request,
        token,
        by: None,
    };
    planned(async || client.post_idempotent(&path, &order).await).await
}

/// Sends a request that needs a plan, and repeats it while the service answers that it is still planning.
pub async fn planned<T>(ask: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
    loop {
        match ask().await {
            Err(error) if error.still_planning => output::remark(&error.message),
            answered => return answered,
        }
    }
}

/// The statements that create the search indexes that a restore has left out. If the list of omissions was cut short, the
/// statements for all search indexes are returned. That is harmless: an index that exists already stays as it is.
pub fn search_commands(done: &RestoreView) -> impl Iterator<Item = &str> {
    let is_cut = done.left_out.len() >= limits::RESTORE_REMARKS_KEPT - limits::RESTORE_REMARKS_AT_LEAST;
    let missing = done.plan.search_indexes.iter().filter(move |index| {
        let name = format!("{SEARCH_INDEX}{} of {}: ", index.name, index.namespace);
        // A long line is cut too.
        is_cut
            || done
                .left_out
                .iter()
                .any(|line| line.starts_with(&name) || name.starts_with(line.as_str()))
    });
    missing.map(|index| index.command.as_str())
}

/// Fails with an exit code of its own if the target differs, or a part is left out.
pub fn complete(done: &RestoreView) -> Outcome {
    verdict::require_equal(done)?;
    match done.left_out.len() {
        0 => Ok(()),
        parts => {
            let what = format!("restored all but {parts} of its parts");
            let error = CommandError::new(Exit::Incomplete, format!("restore {} {what}", done.id));
            Err(error.help("the missing parts are listed above; everything else was restored and can be used"))
        }
    }
}

/// The source of the restore, as text.
pub fn source_text(plan: &RestorePlanView) -> String {
    match plan.members.as_slice() {
        [] if plan.incarnation.0 > 1 => format!("{}, incarnation {}", plan.replica_set, plan.incarnation),
        [] => plan.replica_set.to_string(),
        members => {
            let names: Vec<_> = members.iter().map(|member| member.set()).collect();
            format!("{} as a whole: {}", plan.replica_set.deployment(), names.join(", "))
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

    #[test]
    fn the_plan_matches_its_snapshot() {
        let line = "headwater restore shop --at latest --to-uri mongodb://spare --drop";
        let crate::cli::Command::Restore(restore) = crate::cli::Cli::read(line.split(' ')).unwrap().command else {
            panic!("not a restore");
        };
        let plan: RestorePlanView = serde_json::from_value(serde_json::json!({
            "replica_set": "shop/rs0", "incarnation": 1, "at": { "t": 1795343591, "i": 42 },
            "base": "snap-1", "base_at": { "t": 1795340000, "i": 1 }, "oplog_slices": 60, "oplog_bytes": 5000000,
            "namespaces": [{ "from": "shop.orders", "to": "shop.orders", "documents": 1200, "bytes": 800000 }],
            "dropped": ["shop.orders"], "to": "mongodb://spare",
        }))
        .unwrap();
        crate::cli::texts::assert_snapshot("plan-restore", &restore.plan_text(&plan));
    }
}
