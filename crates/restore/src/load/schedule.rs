//! Decides under which names and in which order the collections of a load are written. Pure.
//!
//! With `drop`, a collection is built under a temporary name and then renamed over the old one. All collections form one
//! *round*, so that they are replaced within moments of each other. There are more rounds if the disk may not hold all of them
//! twice, and one for each collection that must be dropped first, with its *group*: the collections that are useless without each
//! other, such as the two of a GridFS bucket, or an encrypted collection and its state collections.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::owner::Role;
use headwater_model::{Namespace, readable};
use headwater_point_in_time::naming::{ASIDE, Chosen, Item, Kind, parts};

use super::create::{CreatePlan, plan_creation};
use super::prepare::Survey;
use super::{Cursor, Settings, Stage, advice, is_user_collection, sharding};
use crate::load::error::list_some;

/// The longest `db.collection` that a temporary name contains. Servers allow 255 bytes, with both prefixes of buckets.
const READABLE_BYTES: usize = 200;

/// Collections that are loaded together, by their indexes into [`Schedule::items`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Round {
    /// Nothing is dropped before its replacement is complete.
    Safe(Vec<usize>),
    /// A collection and its parts, of which at least one is dropped before it is loaded.
    DropFirst(Vec<usize>),
}

/// The plan of a load.
pub(super) struct Schedule<'a> {
    pub items: Vec<(&'a Item, CreatePlan)>,
    pub rounds: Vec<Round>,
    /// For each collection that has parts or is one, the first name among them. They are replaced together or not at all.
    pub groups: BTreeMap<Namespace, Namespace>,
    /// What the user should know before the load begins.
    pub warnings: Vec<String>,
}

/// Collections that are loaded in one round, beside the old ones.
#[derive(Default)]
struct SafeGroup {
    /// The bytes that the disk holds twice until the old collections are gone.
    doubled_bytes: u64,
    /// Indexes into [`Schedule::items`].
    members: Vec<usize>,
}

/// The temporary name of a collection. It is the same in every restore, so that the next one removes what a cancelled one left.
pub(super) fn temporary_name(to: &Namespace) -> Namespace {
    // Servers reject `.system.` anywhere within a name.
    let coll = if to.to_string().len() <= READABLE_BYTES && !to.coll.starts_with("system.") {
        to.coll.clone()
    } else {
        format!(
            "{:016x}",
            crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Xz, to.coll.as_bytes())
        )
    };
    Namespace::new(&to.db, format!("{ASIDE}{coll}"))
}

/// Plans a load that continues at `cursor`.
pub(super) fn schedule<'a>(chosen: &'a Chosen, survey: &Survey, settings: &Settings, cursor: &Cursor) -> Schedule<'a> {
    let mut items = Vec::new();
    // The indexes of the collections: `risky` if the old one must be dropped first, and else `safe`.
    let mut safe = Vec::new();
    let mut risky = Vec::new();
    // The names of the risky ones, by the reason.
    let mut dropped_first: BTreeMap<String, Vec<Namespace>> = BTreeMap::new();
    // The servers of a new cluster have nothing to keep, and its collections must have their UUIDs from the start.
    let replaces = settings.drop && !settings.keep_uuids;
    for (index, item) in chosen.items.iter().enumerate() {
        let is_replacement = replaces && is_user_collection(item);
        let obstacle = if is_replacement {
            rename_obstacle(item, survey, settings)
        } else {
            None
        };
        // A resumed load keeps the name that its first attempt chose.
        let is_aside = cursor
            .is_aside(&item.to)
            .unwrap_or(is_replacement && obstacle.is_none());
        let name = if is_aside {
            temporary_name(&item.to)
        } else {
            item.to.clone()
        };
        let mut plan = plan_creation(item, &name, survey.features);
        sharding::add_to(&mut plan, item, survey);
        items.push((item, plan));

        let is_untouched = cursor.stage(&item.to).is_none_or(|stage| *stage == Stage::Claimed);
        if is_replacement && !is_aside && is_untouched && survey.has(item) {
            let reason = obstacle.unwrap_or_default();
            dropped_first.entry(reason).or_default().push(item.to.clone());
            risky.push(index);
        } else if is_user_collection(item) {
            safe.push(index);
        }
    }

    let groups = groups(chosen);
    let group_of = |index: usize| groups.get(&chosen.items[index].to).unwrap_or(&chosen.items[index].to);
    let mut risky_groups: BTreeMap<&Namespace, Vec<usize>> = BTreeMap::new();
    for index in risky {
        risky_groups.entry(group_of(index)).or_default().push(index);
    }

    // A collection that could be replaced safely still goes with its group, if another member of that must be dropped first.
    let mut safe_groups: BTreeMap<&Namespace, SafeGroup> = BTreeMap::new();
    for index in safe {
        if let Some(group) = risky_groups.get_mut(group_of(index)) {
            group.push(index);
            continue;
        }
        let item = &chosen.items[index];
        let group = safe_groups.entry(group_of(index)).or_default();
        if replaces
            && survey.has(item)
            && let Some(data) = &item.data
        {
            group.doubled_bytes += data.bytes;
        }
        group.members.push(index);
    }

    let largest = safe_groups
        .iter()
        .map(|(name, group)| (group.doubled_bytes, *name))
        .max();
    let mut warnings = Vec::from_iter(space_warning(chosen.bytes(), largest, survey.free_bytes));
    warnings.extend(dropped_first.iter().map(|(reason, names)| {
        format!(
            "dropped before its replacement is complete: {}; {reason}",
            list_some(names)
        )
    }));
    warnings.extend(sharding::warnings(&items, survey, replaces));

    // The collections that replace nothing keep their space, so only the rest can hold others twice.
    let new = chosen
        .items
        .iter()
        .filter(|item| !survey.has(item))
        .filter_map(|item| item.data.as_ref());
    let new_bytes: u64 = new.map(|data| data.bytes).sum();
    let spare = survey
        .free_bytes
        .map_or(u64::MAX, |free| free.saturating_sub(new_bytes));
    let mut rounds = pack_rounds(safe_groups.into_values(), spare);
    rounds.extend(risky_groups.into_values().map(Round::DropFirst));

    Schedule {
        items,
        rounds,
        groups,
        warnings,
    }
}

/// Why a collection cannot be built under a temporary name.
fn rename_obstacle(item: &Item, survey: &Survey, settings: &Settings) -> Option<String> {
    let features = survey.features;
    let to = &item.to;
    let is_series = item.kind == Kind::TimeSeries;
    // Servers *guard* the renames of time series and encrypted collections. The old collection counts too, and shows by its state
    // collection that it is encrypted.
    let state = Role::State("esc").of(to);
    let is_guarded =
        is_series || item.is_encrypted() || to.encrypted_owner().is_some() || survey.names.contains(&state);
    let cannot_rename =
        (is_guarded && !features.renames_guarded()) || (is_series && features.stores_series_under_own_name());

    let fix = if !settings.sets_aside {
        "finish the upgrade of the daemons".to_owned()
    } else if cannot_rename || to.coll.starts_with("system.") || !survey.can_drop(to) {
        return Some("the target cannot rename such a collection".to_owned());
    } else if is_guarded && !survey.rights.may_rename_guarded() {
        return Some(advice::guarded_rename(survey.about.provider));
    } else {
        let plan = plan_creation(item, &temporary_name(to), features);
        let lacking = Vec::from_iter(survey.rights.lacks_to_replace(item, &plan));
        if lacking.is_empty() {
            return None;
        }
        format!("grant the user {} on {}", lacking.join(", "), to.db)
    };
    Some(format!("to prevent that, {fix}"))
}

/// See [`Schedule::groups`].
fn groups(chosen: &Chosen) -> BTreeMap<Namespace, Namespace> {
    let names: BTreeSet<&Namespace> = chosen.items.iter().map(|item| &item.to).collect();
    let mut groups = BTreeMap::new();
    for item in chosen.items.iter().filter(|item| is_user_collection(item)) {
        let parts: Vec<_> = parts(item).into_iter().filter(|part| names.contains(part)).collect();
        if let Some(first) = parts.iter().min().map(|first| first.min(&item.to).clone()) {
            groups.extend(
                parts
                    .into_iter()
                    .chain([item.to.clone()])
                    .map(|name| (name, first.clone())),
            );
        }
    }
    groups
}

/// Packs groups into rounds in their order, and begins a new round when the next group would not fit into `free_bytes`.
fn pack_rounds(groups: impl Iterator<Item = SafeGroup>, free_bytes: u64) -> Vec<Round> {
    let mut rounds: Vec<SafeGroup> = Vec::new();
    for group in groups {
        let bytes = group.doubled_bytes;
        match rounds.last_mut() {
            Some(round) if bytes == 0 || round.doubled_bytes.saturating_add(bytes) <= free_bytes => {
                round.doubled_bytes += bytes;
                round.members.extend(group.members);
            }
            _ => rounds.push(group),
        }
    }
    rounds.into_iter().map(|round| Round::Safe(round.members)).collect()
}

/// A warning if the disk may be too small. Nobody knows how well the data compress, so this stops no load.
fn space_warning(bytes: u64, largest: Option<(u64, &Namespace)>, free_bytes: Option<u64>) -> Option<String> {
    let free = free_bytes.filter(|free| bytes > *free)?;
    let free_space = format!("the target's disk has {} free", readable::bytes(free));
    Some(match largest.filter(|(doubled_bytes, _)| *doubled_bytes > 0) {
        Some((doubled_bytes, name)) if doubled_bytes > free => format!(
            "{free_space}, and {name} takes {} before compression beside the old one: add space, or drop it first",
            readable::bytes(doubled_bytes)
        ),
        Some(_) => {
            format!("{free_space}, so the collections are replaced a few at a time: add space to replace all at once")
        }
        None => format!(
            "{free_space}, and the data take {} before compression: add space",
            readable::bytes(bytes)
        ),
    })
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;
    use crate::load::features::Features;

    /// The rounds and warnings for collections of 100 bytes each, which all exist at the target.
    fn planned(names: &[&str], free_bytes: u64) -> (Vec<Round>, String) {
        let item = |name: &&str| {
            let mut item = crate::examples::item(&format!("shop.{name}"), Kind::Collection, doc! {}, Vec::new());
            item.data.as_mut().unwrap().bytes = 100;
            item
        };
        let chosen = Chosen {
            items: names.iter().map(item).collect(),
            ..Chosen::default()
        };
        let survey = Survey {
            features: Features::of_release((8, 0)),
            names: chosen.items.iter().map(|item| item.to.clone()).collect(),
            stale_state: BTreeSet::new(),
            rights: Default::default(),
            free_bytes: Some(free_bytes),
            about: Default::default(),
            cluster: None,
        };
        let settings = Settings {
            drop: true,
            ..Settings::new("8.0.0")
        };
        let schedule = schedule(&chosen, &survey, &settings, &Cursor::default());
        (schedule.rounds, schedule.warnings.join("\n"))
    }

    #[test]
    fn a_small_disk_gives_more_rounds_and_never_an_early_drop() {
        let names = ["a", "fs.chunks", "fs.files", "z"];
        assert_eq!(
            planned(&names, 400),
            (vec![Round::Safe(vec![0, 1, 2, 3])], String::new())
        );
        let (rounds, warning) = planned(&names, 250);
        assert_eq!(rounds, [vec![0], vec![1, 2], vec![3]].map(Round::Safe));
        assert!(warning.contains("a few at a time"), "{warning}");
        let (same, warning) = planned(&names, 150);
        assert!(
            same == rounds && warning.contains("shop.fs.chunks takes 200 B"),
            "{warning}"
        );
    }

    #[test]
    fn what_cannot_be_renamed_comes_last_and_alone() {
        let (rounds, warning) = planned(&["system.js", "z"], 400);
        assert_eq!(rounds, [Round::Safe(vec![1]), Round::DropFirst(vec![0])]);
        assert!(warning.contains("is complete: shop.system.js"), "{warning}");
    }

    #[test]
    fn the_parts_of_a_collection_are_dropped_in_one_round() {
        let (rounds, _) = planned(&["system.fs.chunks", "system.fs.files"], 400);
        assert_eq!(rounds, [Round::DropFirst(vec![0, 1])]);
    }

    #[test]
    fn a_temporary_name_fits_whatever_the_length_of_its_own() {
        let name = |length| temporary_name(&Namespace::new("d".repeat(63), "c".repeat(length)));
        assert!(
            (1..=191)
                .all(|length| name(length).to_string().len() + headwater_point_in_time::naming::BUCKETS.len() <= 255)
        );
        assert_ne!(name(190), name(191));
    }
}
