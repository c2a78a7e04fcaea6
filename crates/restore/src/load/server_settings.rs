//! Restores settings of the server by its own commands. These validate a setting, and change only that one.

use std::collections::BTreeSet;

use bson::{Bson, Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::{Chosen, Item, Kind, QUERY_SHAPES};
use headwater_point_in_time::source::{Source, SourceError, all_documents};

use super::create::number;
use super::documents::first_write_error;
use super::rights::Resource;
use super::target::majority;
use super::{Load, LoadError, Stage, Target};

pub(crate) const PARAMETERS: &str = "clusterParameters";
/// The name of the setting `ReadWriteConcernDefaults`, for people.
pub(crate) const DEFAULT_CONCERN: &str = "default read and write concern";
/// The name of the balancer's setting, for people.
const BALANCER: &str = "setting balancer";
/// Cluster parameters that record the state of a sharded cluster, and that no user sets.
pub(crate) const INTERNAL: [&str; 2] = ["shardedClusterCardinalityForDirectConns", "addOrRemoveShardInProgress"];

/// One setting.
struct Setting {
    /// Its name, for people.
    what: String,
    command: Document,
    /// The action on the server that the command needs; `None` if it writes to `config`.
    action: Option<&'static str>,
}

/// The settings in a document of a collection of `config`. `queries` are the rows of [`QUERY_SHAPES`]. Pure.
fn settings(collection: &str, mut row: Document, queries: &[Document]) -> Vec<Setting> {
    let id = row.get("_id").map(definitions::shown).unwrap_or_default();
    let single = |what, action, command| vec![Setting { what, command, action }];
    match (collection, id.as_str()) {
        (PARAMETERS, id) if INTERNAL.contains(&id) => Vec::new(),
        (PARAMETERS, "querySettings") => {
            let shapes = row.get_array("settingsArray").into_iter().flatten();
            shapes
                .filter_map(Bson::as_document)
                .filter_map(|shape| query_shape_setting(shape, queries))
                .collect()
        }
        (PARAMETERS, _) => {
            row.remove("_id");
            row.remove("clusterParameterTime");
            let command = doc! { "setClusterParameter": { &id: row } };
            single(format!("cluster parameter {id}"), Some("setClusterParameter"), command)
        }
        (_, "ReadWriteConcernDefaults") => {
            let mut command = doc! { "setDefaultRWConcern": 1 };
            command.extend(row.into_iter().filter(|(name, _)| name.starts_with("default")));
            match command.len() {
                1 => Vec::new(),
                _ => single(DEFAULT_CONCERN.to_owned(), Some("setDefaultRWConcern"), command),
            }
        }
        _ => single(format!("setting {id}"), None, upsert(collection, row)),
    }
}

fn query_shape_setting(shape: &Document, queries: &[Document]) -> Option<Setting> {
    let hash = shape.get("queryShapeHash")?;
    // Another version may compute another hash of the same query.
    let query_row = queries.iter().find(|row| row.get("_id") == Some(hash));
    let query = query_row.unwrap_or(shape).get("representativeQuery").unwrap_or(hash);
    Some(Setting {
        what: format!("query settings {}", definitions::shown(hash)),
        command: doc! { "setQuerySettings": query, "settings": shape.get("settings")? },
        action: Some("querySettings"),
    })
}

fn upsert(collection: &str, row: Document) -> Document {
    let update = doc! { "q": { "_id": { "$eq": row.get("_id").cloned() } }, "u": row, "upsert": true };
    doc! { "update": collection, "updates": [update], "writeConcern": majority() }
}

/// The members of a replica set, as far as a write concern depends on them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Acknowledgers {
    /// How many have data.
    pub members: usize,
    /// The modes that its tags define; `None` if the server checks these itself.
    pub modes: Option<BTreeSet<String>>,
}

impl Acknowledgers {
    /// A new set, which has no tags.
    pub fn untagged(members: usize) -> Acknowledgers {
        let modes = Some(BTreeSet::new());
        Acknowledgers { members, modes }
    }

    /// Why a setting would stop the writes of this set.
    pub fn unsatisfiable(&self, setting: &Document) -> Option<String> {
        let wanted = setting.get_document("defaultWriteConcern").ok()?.get("w")?;
        let reason = match (wanted.as_str(), &self.modes) {
            (Some(mode), Some(modes)) if mode != "majority" && !modes.contains(mode) => {
                format!("the new members have no tags for w: {mode}")
            }
            _ => {
                let count = number(wanted).filter(|count| *count > self.members.max(1) as i64)?;
                format!("the target has too few members for w: {count}")
            }
        };
        Some(format!("{reason}; add them, and run setDefaultRWConcern"))
    }
}

/// The documents of a small collection; none if it does not exist.
pub(crate) async fn rows(source: &dyn Source, name: &Namespace) -> Result<Vec<Document>, SourceError> {
    let Some(found) = source
        .collections()
        .into_iter()
        .find(|collection| collection.namespace == *name)
    else {
        return Ok(Vec::new());
    };

    let damaged = |detail: String| SourceError::malformed(name, detail);
    let all = all_documents(source, found.uuid).await?;
    all.iter()
        .map(|row| definitions::decode(row).map_err(damaged))
        .collect()
}

async fn read_settings(source: &dyn Source, item: &Item) -> Result<Vec<Setting>, SourceError> {
    let queries = rows(source, &Namespace::new("config", QUERY_SHAPES)).await?;
    let rows = rows(source, &item.from).await?;
    Ok(rows
        .into_iter()
        .flat_map(|row| settings(&item.from.coll, row, &queries))
        .collect())
}

/// The rights that the chosen settings need.
pub(super) async fn needed_rights(
    source: &dyn Source,
    chosen: &Chosen,
) -> Result<Vec<(&'static str, Resource)>, SourceError> {
    let mut needed = Vec::new();
    for item in chosen.items.iter().filter(|item| item.kind == Kind::Settings) {
        let actions = read_settings(source, item)
            .await?
            .into_iter()
            .filter_map(|setting| setting.action);
        needed.extend(actions.map(|action| (action, Resource::Server)));
    }
    Ok(needed)
}

/// Sends a command. `Ok(Some)` is the reason why the target rejects it.
async fn try_setting(target: &Target, db: &str, command: &Document) -> Result<Option<String>, LoadError> {
    match target.run(db, command).await {
        Ok(reply) => Ok(first_write_error(&reply)),
        Err(LoadError::Refused { detail, .. }) => Ok(Some(detail)),
        Err(other) => Err(other),
    }
}

/// Gives the members of a new cluster the parameters of the old config servers, and returns those that were left out. Only a
/// mongos takes the commands, and there is none yet, so the rows are written.
pub(crate) async fn copy_parameters(old: &dyn Source, members: &[&Target]) -> Result<Vec<String>, LoadError> {
    let mut left_out = Vec::new();
    for row in rows(old, &Namespace::new("config", PARAMETERS)).await? {
        let id = row.get_str("_id").unwrap_or_default().to_owned();
        if INTERNAL.contains(&id.as_str()) {
            continue;
        }

        let command = upsert(PARAMETERS, row);
        for member in members {
            let reason = match try_setting(member, "config", &command).await {
                Err(LoadError::Unauthorized { .. }) => Some("the user lacks permission to write it".to_owned()),
                other => other?,
            };
            if let Some(reason) = reason {
                left_out.push(format!("cluster parameter {id}: {reason}; set it through a mongos"));
                break;
            }
        }
    }
    Ok(left_out)
}

impl Load<'_> {
    /// Applies the chosen settings, without those that the target rejects.
    pub(super) async fn restore_settings(&self) -> Result<(), LoadError> {
        let cluster = self.survey.cluster.as_ref();
        let set = Acknowledgers {
            members: cluster.map_or(self.survey.about.hosts.len(), |cluster| cluster.fewest_members),
            modes: None,
        };

        for (item, _) in self.items.iter().filter(|(item, _)| item.kind == Kind::Settings) {
            let mut documents = 0;
            for Setting { what, command, action } in read_settings(self.source, item).await? {
                // A checkpoint may have paused the source's balancer just then.
                if cluster.is_some() && what == BALANCER {
                    let remark = "the target's balancer keeps its own mode and window";
                    self.progress.add_warning(remark.to_owned());
                    continue;
                }

                let db = if action.is_some() { "admin" } else { "config" };
                let reason = match set.unsatisfiable(&command) {
                    None => try_setting(self.target, db, &command).await?,
                    reason => reason,
                };
                match reason {
                    Some(reason) => self.progress.leave_out(what, reason),
                    None => documents += 1,
                }
            }

            self.progress
                .advance(
                    &item.to,
                    Stage::Done {
                        documents,
                        bytes: 0,
                        uuid: None,
                    },
                )
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_concern_that_the_target_cannot_satisfy_is_not_set() {
        let row =
            |w: Bson| doc! { "_id": "ReadWriteConcernDefaults", "defaultWriteConcern": { "w": w }, "updateOpTime": 1 };
        let command = |w: Bson| settings("settings", row(w), &[]).remove(0).command;
        assert_eq!(
            command(2.into()),
            doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": { "w": 2 } }
        );
        assert!(
            Acknowledgers {
                members: 1,
                modes: None
            }
            .unsatisfiable(&command(2.into()))
            .is_some()
        );
        assert_eq!(
            Acknowledgers {
                members: 2,
                modes: None
            }
            .unsatisfiable(&command(2.into())),
            None
        );
        assert_eq!(
            Acknowledgers {
                members: 1,
                modes: None
            }
            .unsatisfiable(&command("majority".into())),
            None
        );
    }
}
