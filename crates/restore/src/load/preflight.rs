//! Checks without writing whether a load would start: whether the target can be reached, is suitable, and has the names free.

use std::collections::BTreeSet;

use bson::{Document, doc};
use headwater_model::Namespace;

use super::create::making;
use super::features::Features;
use super::prepare::{examine, needs_a_name};
use super::rights;
use super::target::{code, error_code};
use super::{LoadFault, Settings, Target};
use crate::naming::{Chosen, Item};
use crate::source::Source;

/// What a plan shows about the target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PredictedFault {
    /// Collections that would be dropped at the target.
    pub dropped: Vec<Namespace>,
    /// What could not be checked, for people.
    pub unchecked: Vec<String>,
    /// What the target gets in another form than the source had it, for people.
    pub remarks: Vec<String>,
}

/// Checks the target as a load would. `Err` says why a load would fail.
pub async fn predict_faults(
    source: &dyn Source,
    chosen: &Chosen,
    target: &Target,
    settings: &Settings,
) -> Result<PredictedFault, LoadFault> {
    let features = Features::of(&examine(source, chosen, target, settings).await?);
    let mut foreseen = PredictedFault::default();
    foreseen.remarks.extend(features.untested());
    let made = chosen.items.iter().map(|item| making(item, features));
    foreseen.remarks.extend(made.flat_map(|made| made.remarks));
    let items: Vec<&Item> = chosen.items.iter().filter(|item| needs_a_name(item)).collect();
    let databases: BTreeSet<&str> = items.iter().map(|item| item.to.db.as_str()).collect();
    spelt_otherwise(target, &databases, &mut foreseen).await?;
    for db in &databases {
        let there = target.names(db).await?;
        let of_it = items.iter().filter(|item| item.to.db == *db);
        let taken = of_it.filter(|item| there.contains(&item.to.coll) || there.contains(&item.to_data().coll));
        foreseen.dropped.extend(taken.map(|item| item.to.clone()));
    }
    if !foreseen.dropped.is_empty() && !settings.drop {
        return Err(LoadFault::Exists {
            names: foreseen.dropped,
        });
    }
    let status = target
        .run("admin", &doc! { "connectionStatus": 1, "showPrivileges": true })
        .await?;
    let has_accounts = chosen.items.iter().any(Item::is_account);
    let missing = rights::missing(&status, databases.iter().copied(), settings.drop, has_accounts);
    if !missing.is_empty() {
        return Err(LoadFault::Unauthorized {
            what: missing.join(", "),
            detail: "the user of the connection string has no such right".to_owned(),
        });
    }
    foreseen
        .unchecked
        .push("whether the target takes every index and validator".to_owned());
    foreseen.unchecked.push("whether its disk has enough space".to_owned());
    Ok(foreseen)
}

/// Refuses a database whose name differs only by case from one at the target: no server accepts both.
async fn spelt_otherwise(
    target: &Target,
    wanted: &BTreeSet<&str>,
    foreseen: &mut PredictedFault,
) -> Result<(), LoadFault> {
    let list = doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": false };
    let reply = match target.try_run("admin", &list).await {
        Ok(reply) => reply,
        Err(e) if error_code(&e) == Some(code::UNAUTHORIZED) => {
            let remark = "whether the target has databases whose names differ by case only: its user may not list them";
            foreseen.unchecked.push(remark.to_owned());
            return Ok(());
        }
        Err(e) => return Err(target.fault("listDatabases", &e)),
    };
    let listed = reply.get_array("databases").into_iter().flatten();
    let names = listed.filter_map(|database| database.as_document().map(|found: &Document| found.get_str("name")));
    for there in names.flatten() {
        let clash = wanted
            .iter()
            .find(|db| **db != there && db.to_lowercase() == there.to_lowercase());
        if let Some(db) = clash {
            return Err(LoadFault::Unfit {
                target: target.shown().to_owned(),
                why: format!(
                    "it has a database {there}, and no server takes {db} beside it; restore with --ns-rename '{db}.*={there}.*', or \
                     under another name"
                ),
            });
        }
    }
    Ok(())
}
