//! Completion in shells: commands and flags, and the names of deployments, snapshots, nodes and keys that the service has.
//!
//! The script of `headwater completions` calls this program with [`VARIABLE`] set, and the arguments typed so far. It
//! prints candidates and never anything else: if the service does not answer, names are missing.

use std::ffi::OsStr;
use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use clap::Command;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use clap_complete::{CompleteEnv, Shell};
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_protocol::access::KeyView;
use headwater_protocol::admin::{ClusterView, DeploymentView, SnapshotView};

use crate::cli::support::typed;
use crate::local;
use crate::restore_point;

/// The variable with the name of the shell that asks for candidates.
const VARIABLE: &str = "HEADWATER_COMPLETE";
/// The shell blocks while it waits for candidates. After a second without an answer, users take it for hung.
const TIMEOUT: Duration = Duration::from_millis(900);

/// Answers a shell that asks for candidates, and ends the process. Otherwise returns.
pub fn answer(command: impl Fn() -> Command) {
    CompleteEnv::with_factory(|| without_help(command()))
        .var(VARIABLE)
        .complete();
}

/// Offers --help only if the user began to type it, or if nothing else fits. Beside the only deployment or snapshot it would
/// keep shells from inserting that name at once.
fn without_help(mut command: Command) -> Command {
    // Clap adds the flag when it builds the command.
    command.build();
    hide_help(command)
}

fn hide_help(command: Command) -> Command {
    let command = command.mut_args(|argument| {
        if argument.get_id() == "help" {
            argument.hide(true)
        } else {
            argument
        }
    });
    command.mut_subcommands(hide_help)
}

/// The script for a shell. It fetches the actual completions from this program each time a shell starts, so that a saved
/// script also fits later versions. `None` for shells that only get a fixed script of commands and flags.
pub fn script(shell: Shell) -> Option<&'static str> {
    match shell {
        Shell::Bash => Some("command -v headwater > /dev/null && eval \"$(HEADWATER_COMPLETE=bash headwater)\"\n"),
        Shell::Fish => Some("command -q headwater; and HEADWATER_COMPLETE=fish headwater | source\n"),
        // In a directory of `fpath`, zsh runs the file as the first completion; elsewhere it reads the file, perhaps before
        // completions are loaded. Zsh also drops candidates that do not begin with the typed text, such as a snapshot whose
        // last part was typed. The style turns that off, since this program has chosen the candidates.
        Shell::Zsh => Some(
            "#compdef headwater\n\
             (( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i }\n\
             (( $+commands[headwater] )) && eval \"$(HEADWATER_COMPLETE=zsh headwater)\"\n\
             zstyle ':completion:*:headwater:*:values' matcher 'l:|=*'\n\
             if [ \"$funcstack[1]\" = \"_headwater\" ]; then\n    _clap_dynamic_completer_headwater \"$@\"\nfi\n",
        ),
        _ => None,
    }
}

/// Completes names of deployments.
pub fn deployments() -> ArgValueCompleter {
    completer(|client, _| async move { Ok(deployment_names(&client).await?.into_iter().map(plain).collect()) })
}

/// Completes ids of snapshots, of the deployment that was typed before or of the only one.
pub fn snapshots() -> ArgValueCompleter {
    completer(|client, typed| async move { snapshots_of(&client, &typed).await })
}

/// Completes an argument that is a deployment or, if there is only one deployment, a snapshot.
pub fn deployments_or_snapshots() -> ArgValueCompleter {
    completer(|client, typed| async move {
        let names = deployment_names(&client).await?;
        match names.as_slice() {
            [_] => snapshots_of(&client, &typed).await,
            _ => Ok(names.into_iter().map(plain).collect()),
        }
    })
}

/// Completes points in time for a restore.
pub fn points_in_time() -> ArgValueCompleter {
    completer(|client, typed| async move {
        let mut found = vec![("latest".to_owned(), "the newest point in time".to_owned())];
        found.extend(snapshots_of(&client, &typed).await?);
        Ok(found)
    })
}

/// Completes numbers of nodes.
pub fn nodes() -> ArgValueCompleter {
    completer(|client, _| async move {
        let cluster: ClusterView = client.get("/api/v1/cluster").await?;
        let nodes = cluster.nodes.into_iter();
        Ok(nodes.map(|node| (node.id.to_string(), node.address)).collect())
    })
}

/// Completes names of keys.
pub fn keys() -> ArgValueCompleter {
    completer(|client, _| async move {
        let keys: Vec<KeyView> = client.get("/api/v1/access/keys").await?;
        let keys = keys.into_iter();
        Ok(keys.map(|key| (key.name.to_string(), key.role.to_string())).collect())
    })
}

/// A candidate, and the description that the shell shows beside it.
type Candidate = (String, String);

fn plain(name: String) -> Candidate {
    (name, String::new())
}

/// A completer whose candidates come from the service. `ask` gets the arguments on the command line.
fn completer<F>(ask: impl Fn(Client, Vec<String>) -> F + Send + Sync + 'static) -> ArgValueCompleter
where
    F: Future<Output = Outcome<Vec<Candidate>>>,
{
    ArgValueCompleter::new(move |current: &OsStr| {
        let typed: Vec<String> = std::env::args()
            .skip_while(|argument| argument != "--")
            .skip(1)
            .collect();
        let found = client(&typed).and_then(|client| with_timeout(ask(client, typed.clone())));
        matching(found.unwrap_or_default(), &current.to_string_lossy())
    })
}

/// Keeps candidates that begin with the typed text, or whose last part is that text, as in a shortened snapshot id.
fn matching(found: Vec<Candidate>, current: &str) -> Vec<CompletionCandidate> {
    let fits = |name: &str| name.starts_with(current) || name.rsplit_once('-').is_some_and(|(_, last)| last == current);
    let fitting = found.into_iter().filter(|(name, _)| fits(name));
    fitting
        .map(|(name, about)| CompletionCandidate::new(name).help((!about.is_empty()).then(|| about.into())))
        .collect()
}

fn with_timeout<T>(request: impl Future<Output = Outcome<T>>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    let answer = runtime.block_on(async { tokio::time::timeout(TIMEOUT, request).await });
    answer.ok()?.ok()
}

/// The service that the command would call. The options are parsed here, since clap cannot parse an incomplete command line.
fn client(typed: &[String]) -> Option<Client> {
    let option = |flag: &str, variable: &str| value_of(typed, flag).or_else(|| typed::variable(variable));
    let services = option("--service", "HEADWATER_SERVICE").unwrap_or_default();
    let services: Vec<String> = services
        .split(',')
        .filter(|url| !url.is_empty())
        .map(str::to_owned)
        .collect();
    let key_file = option("--key-file", "HEADWATER_KEY_FILE").map(PathBuf::from);
    let ca_file = option("--ca-file", "HEADWATER_CA_FILE").map(PathBuf::from);
    let access = local::access(&services, key_file.as_deref(), ca_file.as_deref(), &typed::variable).ok()?;
    Client::new(access).ok()
}

fn value_of(typed: &[String], flag: &str) -> Option<String> {
    let mut arguments = typed.iter();
    while let Some(argument) = arguments.next() {
        match argument.strip_prefix(flag) {
            Some("") => return arguments.next().cloned(),
            Some(rest) if rest.starts_with('=') => return Some(rest[1..].to_owned()),
            _ => {}
        }
    }
    None
}

async fn deployment_names(client: &Client) -> Outcome<Vec<String>> {
    let views: Vec<DeploymentView> = client.get("/api/v1/deployments").await?;
    Ok(views.into_iter().map(|view| view.name.to_string()).collect())
}

async fn snapshots_of(client: &Client, typed: &[String]) -> Outcome<Vec<Candidate>> {
    let names = deployment_names(client).await?;
    let Some(name) = typed_deployment(&names, typed) else {
        return Ok(Vec::new());
    };
    let mut views: Vec<SnapshotView> = client.get(&format!("/api/v1/deployments/{name}/snapshots")).await?;
    // The newest one comes first, since it is wanted most often.
    views.reverse();
    let about = |view: &SnapshotView| {
        view.at
            .map_or_else(|| "being taken".to_owned(), restore_point::position)
    };
    Ok(views.iter().map(|view| (view.id.to_string(), about(view))).collect())
}

/// The deployment on the command line, as `NAME` or `NAME/MEMBER`, or else the only one.
fn typed_deployment<'a>(names: &'a [String], typed: &[String]) -> Option<&'a String> {
    let is_typed = |name: &&String| {
        typed
            .iter()
            .any(|argument| argument.split('/').next() == Some(name.as_str()))
    };
    match names {
        [only] => Some(only),
        several => several.iter().find(is_typed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    fn arguments(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn the_deployment_is_the_one_that_was_typed_or_the_only_one() {
        let names = arguments("blog shop");
        let found = |line: &str| typed_deployment(&names, &arguments(line)).map(String::as_str);
        assert_eq!(found("headwater snapshot show shop "), Some("shop"));
        assert_eq!(found("headwater check blog/rs0 --snapshot "), Some("blog"));
        assert_eq!(found("headwater snapshot show "), None);
        assert_eq!(
            typed_deployment(&names[..1], &arguments("headwater restore --at ")),
            Some(&names[0])
        );
    }

    #[test]
    fn help_is_offered_only_where_it_is_begun_or_nothing_else_fits() {
        let offered = |line: &str| -> Vec<String> {
            let typed: Vec<_> = arguments(line).into_iter().map(Into::into).collect();
            let last = typed.len() - 1;
            let found = clap_complete::engine::complete(&mut without_help(Cli::definition()), typed, last, None);
            let found = found.unwrap().into_iter();
            found
                .map(|one| one.get_value().to_string_lossy().into_owned())
                .collect()
        };
        assert_eq!(offered("headwater completions z"), ["zsh"]);
        let shells = offered("headwater completions ");
        assert!(
            shells.contains(&"fish".to_owned()) && !shells.contains(&"--help".to_owned()),
            "{shells:?}"
        );
        assert_eq!(offered("headwater completions --h"), ["--help"]);
    }

    #[test]
    fn options_of_an_unfinished_line_say_which_service_is_asked() {
        let line = arguments("headwater --service=http://a:1 snapshot show --key-file f ");
        assert_eq!(value_of(&line, "--service").as_deref(), Some("http://a:1"));
        assert_eq!(value_of(&line, "--key-file").as_deref(), Some("f"));
        assert_eq!(value_of(&line, "--ca-file"), None);
    }

    #[test]
    fn a_snapshot_is_completed_from_its_beginning_and_from_its_last_part() {
        let found = || {
            vec![
                plain("20261218T152332Z-db3e".to_owned()),
                plain("20270101T000000Z-0001".to_owned()),
            ]
        };
        let names = |current| -> Vec<String> {
            let matching = matching(found(), current).into_iter();
            matching
                .map(|one| one.get_value().to_string_lossy().into_owned())
                .collect()
        };
        assert_eq!(names("").len(), 2);
        assert_eq!(names("2026"), ["20261218T152332Z-db3e"]);
        assert_eq!(names("db3e"), ["20261218T152332Z-db3e"]);
        assert!(names("x").is_empty());
    }
}
