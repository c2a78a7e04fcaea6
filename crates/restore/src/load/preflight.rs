//! Checks without writing whether a load would start: whether the target can be reached, is suitable, and has the names free.

use std::collections::BTreeSet;

use bson::{Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Chosen, Item};
use headwater_point_in_time::search::SearchIndex;
use headwater_point_in_time::source::Source;

use super::prepare::{Survey, databases, needs_a_name};
use super::schedule::schedule;
use super::search_indexes::{Endangered, wanted};
use super::{Cursor, LoadError, Settings, Target, rights, server_settings};

/// What a plan shows about the target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preflight {
    /// Collections that would be replaced at the target.
    pub dropped: Vec<Namespace>,
    /// What could not be checked, for people.
    pub unchecked: Vec<String>,
    /// Risks, and what the target gets in another form than the source had it, for people.
    pub remarks: Vec<String>,
    /// What the target cannot get, each as `what: why`.
    pub left_out: Vec<String>,
    /// The search indexes of the backup, and those that the target keeps.
    pub search_indexes: Vec<SearchIndex>,
    /// Whether it is a mongos, which gets the shard keys.
    pub is_mongos: bool,
}

/// Checks the target as a load would. `Err` says why a load would fail.
pub async fn predict_errors(
    source: &dyn Source,
    chosen: &Chosen,
    target: &Target,
    settings: &Settings,
) -> Result<Preflight, LoadError> {
    let cursor = Cursor::default();
    let survey = Survey::of(source, chosen, target, settings, &cursor).await?;
    let schedule = schedule(chosen, &survey, settings, &cursor);
    let databases = databases(chosen);

    let named = schedule.items.iter().filter(|(item, _)| needs_a_name(item));
    let mut needed: Vec<_> = named
        .flat_map(|(item, plan)| rights::needed(item, plan, settings.drop))
        .collect();
    if chosen.items.iter().any(Item::is_account) {
        needed.extend(databases.iter().flat_map(|db| rights::for_accounts(db)));
    }
    needed.extend(server_settings::needed_rights(source, chosen).await?);
    survey.rights.require(needed, survey.about.provider)?;

    let endangered = Endangered::at(target, &survey, chosen, settings).await?;
    let (search_indexes, search_remarks) = wanted(&endangered.indexes, chosen);
    let mut prediction = Preflight {
        dropped: survey.taken(chosen),
        remarks: [schedule.warnings, search_remarks].concat(),
        unchecked: Vec::from_iter(endangered.doubt()),
        search_indexes,
        is_mongos: survey.about.sharded,
        ..Preflight::default()
    };
    prediction.remarks.extend(
        survey
            .leftovers_remark(chosen)
            .into_iter()
            .chain(survey.features.untested()),
    );
    for (_, plan) in schedule.items {
        prediction.remarks.extend(plan.remarks);
        prediction
            .left_out
            .extend(plan.left_out.iter().map(|(what, reason)| format!("{what}: {reason}")));
    }
    check_database_case(target, &databases, settings, &mut prediction).await?;

    let unchecked = &mut prediction.unchecked;
    unchecked.push("whether the target accepts every index and validator".to_owned());
    if survey.free_bytes.is_none() {
        unchecked.push("whether its disk has enough space".to_owned());
    }
    if survey.about.fcv.is_empty() {
        unchecked.push("its feature compatibility version: its user lacks permission to read it".to_owned());
    }
    Ok(prediction)
}

/// Rejects a database whose name differs only by case from one at the target: no server accepts both.
async fn check_database_case(
    target: &Target,
    wanted: &BTreeSet<&str>,
    settings: &Settings,
    prediction: &mut Preflight,
) -> Result<(), LoadError> {
    let list = doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": false };
    let Some(reply) = target.ask("admin", &list).await? else {
        let remark =
            "whether the target has databases whose names differ by case only: its user lacks permission to list them";
        prediction.unchecked.push(remark.to_owned());
        return Ok(());
    };

    let listed = reply.get_array("databases").into_iter().flatten();
    let names = listed.filter_map(|database| database.as_document().map(|found: &Document| found.get_str("name")));
    for existing in names.flatten() {
        let clash = wanted
            .iter()
            .find(|db| **db != existing && db.to_lowercase() == existing.to_lowercase());
        if let Some(db) = clash {
            let advice = if settings.has_fixed_options {
                format!("drop {existing} there")
            } else {
                format!("restore with --ns-rename '{db}.*={existing}.*', or under another name")
            };
            let why = format!("it has a database {existing}, and MongoDB does not allow {db} beside it; {advice}");
            return Err(target.unfit(why));
        }
    }
    Ok(())
}
