//! Checks that everything in earlier releases still works: commands, flags, variables, exit codes, settings, routes, JSON
//! fields, metrics.
//!
//! The lists of each release are in `tests/interfaces/VERSION/`, with a page that describes their format.
//!
//! Additions are compatible; removals and changes are not. A better name must be added beside the old one.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

mod agents;
mod alone;
mod asking;
mod backups;
mod confirmations;
mod credentials;
mod data_directories;
mod documents;
mod environment;
mod filters;
mod followers;
mod incidents;
mod live;
mod made;
mod metrics;
mod operating;
mod past;
mod people;
mod protection;
mod restoring;
mod routes;
mod settings;
mod shells;
mod undoing;
mod variables;
mod verifications;

use std::future::Future;

use anyhow::{Context, Result, ensure};
use headwater_tests::{ReplicaSetSpec, S3, TestEnvironment, released};
use tokio::time::Instant;

use alone::Place;
use live::Live;

#[test]
fn settings_are_those_of_every_release() -> Result<()> {
    if released::is_writing() {
        let title = "Settings, with their variables, limits and defaults";
        released::write("settings", title, &settings::list()?)?;
    }
    for (version, promised) in released::all("settings")? {
        released::require_kept("settings", &version, &promised, &settings::within(&promised)?)?;
    }
    Ok(())
}

#[test]
fn values_of_settings_reach_the_daemon() -> Result<()> {
    settings::values_are_read()
}

#[test]
fn other_variables_are_those_of_every_release() -> Result<()> {
    let title = "Variables that belong to no flag and to no setting";
    released::require("variables", title, &variables::list()?)
}

#[test]
fn routes_are_those_of_every_release() -> Result<()> {
    released::require(
        "routes",
        "Routes, with their roles, requests and answers",
        &routes::list()?,
    )
}

/// The list has only the name of a document that is part of another. So the expanded lists are compared, and that name may
/// change.
#[test]
fn documents_are_those_of_every_release() -> Result<()> {
    let present = documents::list(&documents::all()?);
    if released::is_writing() {
        released::write("documents", "Fields of JSON documents", &present)?;
    }
    let present = documents::expanded(&present);
    for (version, promised) in released::all("documents")? {
        released::require_kept("documents", &version, &documents::expanded(&promised), &present)?;
    }
    Ok(())
}

#[test]
fn every_entry_has_a_test() -> Result<()> {
    let faults = verifications::faults()?;
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

/// Interfaces of daemons that need no database.
#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_is_configured_as_in_every_release() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("this node was removed from its cluster");
    let place = |name: &str| Place::new(&env.path().join(name));
    step("configured_by_flags", alone::configured_by_flags(&place("flags")?)).await?;
    step("every_setting_is_read", alone::every_setting_is_read(&place("wrong")?)).await?;
    step("bootstrapped", alone::bootstrapped(&place("bootstrap")?)).await?;
    let environment = place("environment")?;
    step("stores_are_found", environment::stores_are_found(&environment)).await?;
    step(
        "metadata_hosts",
        environment::metadata_hosts_bypass_the_proxy(&environment),
    )
    .await?;
    step(
        "a_quickstart_is_found",
        environment::a_quickstart_is_found(&environment),
    )
    .await?;
    step(
        "a_quickstart_is_configured",
        environment::a_quickstart_is_configured(&place("quickstart")?),
    )
    .await?;
    step(
        "a_log_follows_its_variables",
        environment::a_log_follows_its_variables(&environment),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_logins_are_taken_as_in_every_release() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let headwater = step("supplied_keys", credentials::supplied_keys(&env)).await?;
    step("logins", credentials::logins(&env, &headwater)).await
}

/// Prints how long each part takes. Together they should take less than a minute.
async fn step<T>(name: &str, part: impl Future<Output = Result<T>>) -> Result<T> {
    let began = Instant::now();
    let outcome = part.await;
    eprintln!("{name}: {:.1?}", began.elapsed());
    outcome.with_context(|| name.to_owned())
}

async fn the_past_is_read(live: &Live) -> Result<()> {
    let history = past::write_history(live).await?;
    step("queries", past::queries(live, &history)).await?;
    step("changes_and_versions", past::changes_and_versions(live, &history)).await?;
    step("differences", past::differences(live, &history)).await?;
    step("opened", past::opened(live, &history)).await?;
    step("limits", past::limits(live, &history)).await?;
    step("lines_by_http", past::lines_by_http(live, &history)).await?;
    step("bson_by_http", past::bson_by_http(live, &history)).await?;
    step("namespaces", past::namespaces(live, &history)).await?;
    step("rewound", past::rewound(live, &history)).await
}

/// Uses every interface of one daemon, whose answers must have everything that each release promised.
#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_does_what_it_did_in_every_release() -> Result<()> {
    let mut live = Live::start(TestEnvironment::new().await?, |headwater| headwater).await?;
    step("deployments", backups::deployments(&live)).await?;
    live.headwater.start_agent().await?;
    step("services", people::services(&live)).await?;
    step("help", people::help(&live)).await?;
    step("explanations", people::explanations(&live)).await?;
    step("shells", shells::bash_completes(&live)).await?;
    step("until_complete", live.until_complete()).await?;
    let kept = step("snapshots", backups::snapshots(&live)).await?;
    let of_shop = async {
        step("at_every_form", restoring::at_every_form_of_an_instant(&live, &kept)).await?;
        step("past", the_past_is_read(&live)).await?;
        step("holds", operating::holds(&live)).await?;
        step("comparisons", operating::comparisons(&live)).await
    };
    tokio::try_join!(
        of_shop,
        step("a_second_deployment", operating::a_second_deployment(&live))
    )?;
    step("archives", restoring::into_directories_and_archives(&live)).await?;
    step("into_a_server", restoring::into_a_server(&live)).await?;
    let target = live.target.uri();
    step(
        "a_cluster_is_named",
        environment::a_cluster_is_named(&live.headwater, &target),
    )
    .await?;
    step("checks", backups::checks(&live, &kept)).await?;
    step("schedule_and_space", backups::schedule_and_space(&live)).await?;
    let metrics = step("metrics", asking::metrics(&live)).await?;
    released::require("metrics", "Metrics, with type and labels", &metrics)?;

    // An agent counts as down after ten seconds. Meanwhile come the tests that need none.
    live.headwater.agent()?.stop().await?;
    step("followed_and_cancelled", restoring::followed_and_cancelled(&live)).await?;
    step("resumed", restoring::resumed(&live)).await?;
    step("options_by_http", restoring::options_by_http(&live)).await?;
    step("overviews", operating::overviews(&live)).await?;
    step("manuals", operating::manuals(&live)).await?;
    step("limits_of_agents", operating::limits_of_agents(&live)).await?;
    step("recovery_kits", operating::recovery_kits(&live)).await?;
    step("keys", people::keys(&live)).await?;
    step("cluster", people::cluster(&live)).await?;
    step("master_keys", people::master_keys(&live)).await?;
    step("rights", asking::every_route_admits_the_same_roles(&live)).await?;
    step("agents", agents::an_agent_is_answered(&live)).await?;
    step("alerts", people::alerts(&live)).await?;
    step("stores", people::stores(&live)).await?;
    step("routes", asking::every_route_answers(&live)).await?;
    live.headwater.start_agent().await?;
    step("ends", backups::ends_of_deployments(&live)).await?;
    let place = Place::new(&live.env.new_folder("alone")?)?;
    // That test removes a node, and gives an agent the address of the daemon as a source, where it does not speak HTTP.
    live.env.expect_error("this node was removed from its cluster");
    live.env.expect_error("Request parse error");
    let (recovered, ()) = tokio::try_join!(
        step(
            "configured_by_a_settings_file",
            alone::configured_by_a_settings_file(&place)
        ),
        step("diagnoses", operating::diagnoses(&live)),
    )?;
    step(
        "a_difference_is_reported",
        operating::a_difference_is_reported(&mut live),
    )
    .await?;
    live.printed(|printed| documents::describe("headwater cluster recover", &recovered, printed));
    let printed = live.printed(|printed| printed.clone());
    released::require("output", "What commands print with --output json", &printed)
}

async fn targets_follow(live: &Live, store: &str) -> Result<()> {
    let standby = live.env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let metrics = step("by_commands", followers::by_commands(live, &standby, store)).await?;
    released::require(
        "follower-metrics",
        "Further metrics of a daemon with a follower",
        &metrics,
    )?;
    step("by_http", followers::by_http(live, &standby, store)).await
}

/// The same for a daemon with a locked bucket, a trash and a second copy, in which deletions behave differently.
#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_with_a_bucket_does_what_it_did_in_every_release() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let bucket = S3::start_versioned().await?;
    bucket.set_default_retention(Some(("GOVERNANCE", 1))).await?;
    let (store, copy) = (bucket.uri("prod"), env.new_folder("copy")?);
    let mut live = Live::start(env, |headwater| protection::configure(headwater, &store, &copy)).await?;
    live.headwater.start_agent().await?;
    step("applied", filters::applied(&live)).await?;
    step("until_complete", live.until_complete()).await?;
    step("actors", operating::actors(&live)).await?;
    step("filtered", filters::filtered(&live)).await?;
    let mistakes = undoing::make_mistakes(&live).await?;
    step("selections", undoing::selections(&live, &mistakes)).await?;
    step("options_by_http", undoing::options_by_http(&live, &mistakes)).await?;
    step("on_another_server", undoing::on_another_server(&live, &mistakes)).await?;
    step("undone", undoing::undone(&live, &mistakes)).await?;
    step("incidents", incidents::found(&live)).await?;
    step("subdirectories", data_directories::subdirectories(&live)).await?;
    step("rules_by_http", restoring::rules_by_http(&live)).await?;
    step("oplog_amounts", operating::oplog_amounts(&live)).await?;
    step("new_keys", people::new_keys(&live)).await?;
    step("written", data_directories::written(&live)).await?;
    step("settings_by_http", restoring::settings_by_http(&live)).await?;
    step("additions_by_http", restoring::additions_by_http(&live)).await?;
    tokio::try_join!(
        step("reported", data_directories::reported(&live)),
        step("folded", incidents::folded(&live)),
    )?;
    step("without_a_daemon", protection::without_a_daemon(&live, &store)).await?;
    step("earlier_states", protection::earlier_states(&live, &store)).await?;
    let metrics = step("copies_and_locks", protection::copies_and_locks(&live)).await?;
    released::require(
        "bucket-metrics",
        "Further metrics of a daemon with a locked bucket and a second copy",
        &metrics,
    )?;
    step("a_copy_is_named", protection::a_copy_is_named(&live)).await?;
    step("followers", targets_follow(&live, &store)).await?;
    step("confirmations", confirmations::skipped(&live)).await?;
    step("trash", protection::trash(&live)).await?;
    let printed = live.printed(|printed| printed.clone());
    released::require(
        "bucket-output",
        "What further commands print with --output json",
        &printed,
    )
}
