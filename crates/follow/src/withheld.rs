//! What a follower holds back until its promotion. The ledger has it, so that a promotion can do without the backup.

use bson::{Document, doc};
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::{Chosen, Kind};
use headwater_restore::load::create::CreatePlan;
use serde::{Deserialize, Serialize};

use crate::error::FollowError;
use crate::owned::{Form, Owned, encoded};
use crate::point::PREPARE_UNIQUE;
use crate::standby::{Claimed, Verdict};

/// The options of an index by which the target would delete or reject documents of the backup.
const INDEX_OPTIONS: [&str; 2] = ["expireAfterSeconds", PREPARE_UNIQUE];
/// The mark is written with every step, so it lists only so many omissions.
const LISTED_MAX: usize = 20;

/// The definitions of one collection that the target lacks, each as BSON in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Withheld {
    /// The `collMod` that lets a time series or a clustered collection expire.
    expiry: Option<String>,
    /// The whole specifications of the indexes that lack an option.
    indexes: Vec<String>,
}

impl Withheld {
    /// `plan` creates the collection as a promotion leaves it.
    pub fn of(plan: &CreatePlan) -> Result<Withheld, FollowError> {
        let stored = |definition: &Document| encoded(definition).map(hex::encode);
        let lacks_option = |index: &&Document| index_changes(index).next().is_some();
        Ok(Withheld {
            expiry: plan.expire.as_ref().map(stored).transpose()?,
            indexes: (plan.indexes.iter().filter(lacks_option).map(stored)).collect::<Result<_, _>>()?,
        })
    }

    /// Gives a collection all of this. Returns what it cannot get, each as `what: why`.
    pub async fn switch_on(&self, target: &Claimed, owned: &Owned) -> Result<Vec<String>, FollowError> {
        let name = &owned.name;
        let mut left_out = Vec::new();
        if let Some(expiry) = &self.expiry
            && let Verdict::Rejected(why) = target.modify(name, decoded(expiry)?).await?
        {
            left_out.push(format!("the expiry of {name}: {why}"));
        }

        for index in &self.indexes {
            let index = decoded(index)?;
            let what = format!("index {} of {name}", index.get_str("name").unwrap_or_default());
            if owned.shape.form == Form::TimeSeries {
                left_out.push(format!("the expiry of {what}: drop that index, and create it again"));
            } else if let Verdict::Rejected(why) = complete_index(target, owned, index).await? {
                left_out.push(format!("{what}: {why}"));
            }
        }
        Ok(left_out)
    }
}

/// Gives an index its options, and builds it again where the server cannot do that in place.
async fn complete_index(target: &Claimed, owned: &Owned, index: Document) -> Result<Verdict, FollowError> {
    for change in Vec::from_iter(index_changes(&index)) {
        if target.modify(&owned.name, change).await? != Verdict::Accepted {
            let name = index.get("name").cloned().unwrap_or_default();
            target.drop_index(&owned.name, name).await?;
            return target.create_index(&owned.name, index).await;
        }
    }
    Ok(Verdict::Accepted)
}

/// The fields of each `collMod` that gives an index an option which it lacks at the target.
pub(crate) fn index_changes(index: &Document) -> impl Iterator<Item = Document> {
    INDEX_OPTIONS.into_iter().filter_map(|option| {
        let (name, value) = index.get("name").zip(index.get(option))?;
        Some(doc! { "index": { "name": name, option: value } })
    })
}

fn decoded(stored: &str) -> Result<Document, FollowError> {
    let bytes = hex::decode(stored).map_err(FollowError::unreadable)?;
    definitions::decode(&bytes).map_err(FollowError::unreadable)
}

/// What the target cannot keep for its promotion, each as `what: why`. Every reader of the target can read the ledger.
pub(crate) fn needing_backup(chosen: &Chosen) -> Vec<String> {
    let has_settings = chosen.items.iter().any(|item| item.kind == Kind::Settings);
    let parts = [
        (!chosen.accounts.is_empty(), "the users and roles"),
        (has_settings, "the settings of the server"),
        (!chosen.search_indexes.is_empty(), "the search indexes"),
    ];

    let wanted = parts.into_iter().filter(|(is_wanted, _)| *is_wanted);
    let only_in_backup = wanted.map(|(_, what)| format!("{what}: only the backup has them"));
    let mut lines = Vec::from_iter(only_in_backup.chain(chosen.left_out.iter().cloned()));
    if lines.len() > LISTED_MAX {
        let more = lines.split_off(LISTED_MAX).len();
        lines.push(format!("{more} more parts: the backup lacks them"));
    }
    lines
}
