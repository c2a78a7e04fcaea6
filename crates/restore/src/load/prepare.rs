//! Surveys a target before anything is written: whether it is suitable, and what it has.

use std::collections::BTreeSet;

use bson::{RawDocument, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::{ASIDE, Chosen, Item, Kind};
use headwater_point_in_time::source::{Source, SourceError, rows_by_name};

use super::create::number;
use super::features::{Features, Release, release};
use super::rights::Rights;
use super::sharding::TargetCluster;
use super::target::TargetInfo;
use super::{Cursor, LoadError, Settings, Target};
use crate::load::error::list_some;

/// What a target has and allows.
pub(super) struct Survey {
    pub about: TargetInfo,
    pub features: Features,
    /// The collections and views of the databases that are written to.
    pub names: BTreeSet<Namespace>,
    /// State collections of Queryable Encryption that belong to a restored collection, and that the point in time lacks. They are
    /// dropped with the collection that is replaced.
    pub stale_state: BTreeSet<Namespace>,
    pub rights: Rights,
    /// The free space of its disk; `None` if it does not tell, or has a disk for each shard.
    pub free_bytes: Option<u64>,
    /// The cluster behind it, if it is a mongos.
    pub cluster: Option<TargetCluster>,
}

/// The most insert commands at once, since each holds several copies of its batch.
const WRITERS_MAX: usize = 16;
/// The first release whose clusters have `moveRange`, and shard a collection in any database.
const MONGOS_SINCE: Release = (6, 0);

/// The databases that get collections or views.
pub(super) fn databases(chosen: &Chosen) -> BTreeSet<&str> {
    let named = chosen.items.iter().filter(|item| needs_a_name(item));
    named.map(|item| item.to.db.as_str()).collect()
}

/// The collections and views that a target has in some databases.
pub(super) async fn names_in(target: &Target, databases: &BTreeSet<&str>) -> Result<BTreeSet<Namespace>, LoadError> {
    let mut names = BTreeSet::new();
    for db in databases {
        let listed = target.names(db).await?;
        names.extend(listed.into_iter().map(|coll| Namespace::new(*db, coll)));
    }
    Ok(names)
}

impl Survey {
    /// Asks the target. `Err` if it cannot take a load that continues at `cursor`.
    pub async fn of(
        source: &dyn Source,
        chosen: &Chosen,
        target: &Target,
        settings: &Settings,
        cursor: &Cursor,
    ) -> Result<Survey, LoadError> {
        let about = target.about().await?;
        let fcv = source_fcv(source).await?;
        let needed = fcv.as_deref().unwrap_or(&settings.source_version);
        if let Some(reason) = check_target(&about, needed, chosen, settings) {
            return Err(target.unfit(reason));
        }

        let databases = databases(chosen);
        let names = names_in(target, &databases).await?;
        let status = target
            .ask("admin", &doc! { "connectionStatus": 1, "showPrivileges": true })
            .await?;
        let mut cluster = None;
        let mut free = None;
        if about.sharded {
            cluster = Some(TargetCluster::of(target).await?);
        } else {
            free = free_bytes(target, databases.first().copied()).await?;
        }
        let survey = Survey {
            features: Features::of(&about),
            about,
            stale_state: stale_state(chosen, &names),
            names,
            rights: status.as_ref().map(Rights::of).unwrap_or_default(),
            free_bytes: free,
            cluster,
        };

        if settings.drop
            && !settings.keep_uuids
            && let Some(reason) = survey.check_ownerless_state(chosen)
        {
            return Err(target.unfit(reason));
        }

        // A name in the cursor was claimed by an earlier attempt of this load.
        let mut names = survey.taken(chosen);
        names.retain(|name| cursor.stage(name).is_none());
        if let Some(name) = names.iter().find(|name| !survey.can_drop(name)) {
            return Err(target.unfit(format!(
                "it has {name}, and a mongos replaces nothing in admin; leave that out with --ns-exclude, or restore it \
                 under another name"
            )));
        }
        if names.is_empty() || settings.drop {
            Ok(survey)
        } else {
            Err(LoadError::Exists { names })
        }
    }

    /// Why the load would replace the state of a collection that stays. A drop without a driver leaves state collections behind,
    /// so a point in time may have them without their owner.
    fn check_ownerless_state(&self, chosen: &Chosen) -> Option<String> {
        let mut ownerless = chosen
            .items
            .iter()
            .filter(|item| item.owner.is_none() && self.has(item));
        ownerless.find_map(|item| {
            let owner = item.to.encrypted_owner()?;
            let stays = self.names.contains(&owner) && chosen.items.iter().all(|other| other.to != owner);
            if !stays {
                return None;
            }
            Some(format!(
                "its {owner} would stay while {} is replaced, so that queries would miss documents; drop {owner} first, or \
                 add --ns-exclude '{}'",
                item.to,
                item.from.as_users_see()
            ))
        })
    }

    /// How many insert commands run at once.
    pub fn writers(&self, settings: &Settings) -> usize {
        let shards = self.cluster.as_ref().map_or(1, |cluster| cluster.shards.len().max(1));
        (settings.writers * shards)
            .min(WRITERS_MAX)
            .max(settings.writers.max(1))
    }

    /// Whether a collection with this name can be dropped and renamed. A mongos does neither in `admin`.
    pub fn can_drop(&self, name: &Namespace) -> bool {
        self.cluster.is_none() || name.db != "admin"
    }

    /// Whether the target has zones for an item under this name.
    pub fn has_zones(&self, item: &Item, name: &Namespace) -> bool {
        let is_zoned =
            |cluster: &TargetCluster| cluster.zoned.contains(name) || cluster.zoned.contains(&item.data_of(name));
        self.cluster.as_ref().is_some_and(is_zoned)
    }

    /// Whether something has the name of an item, or that of its buckets.
    pub fn has(&self, item: &Item) -> bool {
        needs_a_name(item) && (self.names.contains(&item.to) || self.names.contains(&item.to_data()))
    }

    /// The names of the items that it has, and their stale state.
    pub fn taken(&self, chosen: &Chosen) -> Vec<Namespace> {
        let taken = chosen.items.iter().filter(|item| self.has(item));
        taken.map(|item| &item.to).chain(&self.stale_state).cloned().collect()
    }

    /// A remark about what the patterns match at the target, and the point in time does not have.
    pub fn leftovers_remark(&self, chosen: &Chosen) -> Option<String> {
        let restored: BTreeSet<&Namespace> = chosen.items.iter().map(|item| &item.to).collect();
        let stays = |name: &&Namespace| {
            let is_internal = name.db == "admin" || name.coll.starts_with("system.") || name.coll.starts_with(ASIDE);
            !is_internal
                && !restored.contains(name)
                && !self.stale_state.contains(name)
                && chosen.selection.leads_to(&name.as_users_see())
        };
        let names: Vec<Namespace> = self.names.iter().filter(stays).cloned().collect();
        if names.is_empty() {
            return None;
        }

        let advice = "drop what is newer, or the database mixes two points in time";
        Some(format!(
            "the target keeps what the restore lacks ({}): {}; {advice}",
            names.len(),
            list_some(&names)
        ))
    }
}

/// See [`Survey::stale_state`].
fn stale_state(chosen: &Chosen, at_target: &BTreeSet<Namespace>) -> BTreeSet<Namespace> {
    let mut stale: BTreeSet<Namespace> = chosen.items.iter().flat_map(Item::state_collections).collect();
    stale.retain(|name| at_target.contains(name));
    for item in &chosen.items {
        stale.remove(&item.to);
    }
    stale
}

/// The free space of the target's disk. A database that does not exist yet reports no disk, so `admin` is asked then.
pub(super) async fn free_bytes(target: &Target, written: Option<&str>) -> Result<Option<u64>, LoadError> {
    for db in written.into_iter().chain(["admin"]) {
        let stats = target.ask(db, &doc! { "dbStats": 1 }).await?.unwrap_or_default();
        let [total, used] = ["fsTotalSize", "fsUsedSize"].map(|name| stats.get(name).and_then(number).unwrap_or(0));
        if total > 0 {
            return Ok(u64::try_from(total - used).ok());
        }
    }
    Ok(None)
}

/// Whether an item is created under a name of its own. Accounts and settings are merged into what every server has.
pub(super) fn needs_a_name(item: &Item) -> bool {
    matches!(item.kind, Kind::Collection | Kind::TimeSeries | Kind::View(_))
}

/// Why a target cannot take a backup whose source had the feature compatibility version `needed`.
fn check_target(about: &TargetInfo, needed: &str, chosen: &Chosen, settings: &Settings) -> Option<String> {
    if about.sharded && !settings.takes_mongos {
        return Some(
            "it is a mongos, which older daemons cannot restore to; finish the upgrade of the daemons".to_owned(),
        );
    }
    if about.sharded && release(&about.version).is_some_and(|version| version < MONGOS_SINCE) {
        return Some(format!(
            "it is a mongos of MongoDB {}, and a restore needs one of 6.0 or newer; upgrade it, or load a dump: headwater \
             restore … --to-archive - | mongorestore --archive --uri MONGOS",
            about.version
        ));
    }

    // With `keep_uuids` the target will become a member of a new cluster, and after an interruption it may be one already.
    if !settings.keep_uuids
        && let Some(member) = describe_cluster_role(about)
    {
        return Some(format!(
            "it is {member}, which only a mongos may write to; specify a separate replica set, create a new cluster \
             with --to-cluster, or {THROUGH_A_MONGOS}"
        ));
    }

    if !about.writable {
        return Some("it is not a writable primary; specify all members of the replica set, or the primary".to_owned());
    }
    if let Some(host) = settings.source_hosts.iter().find(|host| about.hosts.contains(*host)) {
        return Some(format!(
            "{host} belongs to the source of this backup; choose another target"
        ));
    }
    check_version(about, release(needed)?, chosen, settings)
}

/// How many time series an error message lists. More would hide what it says.
const SERIES_CITED: usize = 10;

/// Why a target cannot take a backup because it is older than the source.
fn check_version(about: &TargetInfo, needed: Release, chosen: &Chosen, settings: &Settings) -> Option<String> {
    let (major, minor) = needed;
    let (finding, reason) = if let Some(reason) = too_old(&about.version, needed) {
        (format!("it runs MongoDB {}", about.version), reason)
    } else if release(&about.fcv).is_some_and(|fcv| fcv < needed) {
        let finding = format!("its feature compatibility version is {}", about.fcv);
        let reason = format!(
            "{finding}, the backup's {major}.{minor}; run on it: \
             db.adminCommand({{setFeatureCompatibilityVersion: \"{major}.{minor}\"}})"
        );
        (finding, reason)
    } else {
        return None;
    };

    // The shards of a cluster and its config servers must agree about the format of its metadata.
    if settings.keep_uuids || settings.has_fixed_options {
        return Some(reason);
    }
    if !settings.allow_older_target {
        return Some(format!(
            "{reason}, or restore what an older server can store with --allow-older-target"
        ));
    }

    let series = chosen.items.iter().filter(|item| item.kind == Kind::TimeSeries);
    let mut exclude: Vec<_> = series.map(|item| format!("--ns-exclude '{}'", item.from)).collect();
    if exclude.len() > SERIES_CITED {
        exclude.truncate(SERIES_CITED);
        exclude.push("…".to_owned());
    }
    if exclude.is_empty() {
        return None;
    }
    Some(format!(
        "{finding}, and cannot read the compressed buckets of time series of {major}.{minor}; leave these out: {}",
        exclude.join(" ")
    ))
}

/// Why a program is too old for a backup whose source had the feature compatibility version `needed`.
pub(crate) fn too_old(version: &str, needed: Release) -> Option<String> {
    let (major, minor) = needed;
    let is_older = release(version).is_some_and(|version| version < needed);
    is_older.then(|| format!("it runs MongoDB {version}; the backup needs {major}.{minor} or newer"))
}

/// How to restore into an existing cluster.
pub(crate) const THROUGH_A_MONGOS: &str = "pass the address of a mongos to --to-uri";

fn describe_cluster_role(about: &TargetInfo) -> Option<String> {
    match &about.shard {
        _ if about.config_server => Some("a config server of a sharded cluster".to_owned()),
        Some(name) if name.is_empty() => Some("a shard of a cluster".to_owned()),
        Some(name) => Some(format!(
            "shard {name} of a cluster (shardIdentity in its admin.system.version)"
        )),
        None => None,
    }
}

/// The feature compatibility version that the source had at the point in time.
pub async fn source_fcv(source: &dyn Source) -> Result<Option<String>, SourceError> {
    let name = Namespace::new("admin", "system.version");
    let Some(mut rows) = rows_by_name(source, &name).await? else {
        return Ok(None);
    };

    while let batch @ [_, ..] = &rows.next_batch().await?[..] {
        for row in batch {
            let Ok(document) = RawDocument::from_bytes(&row.doc) else {
                continue;
            };
            if document
                .get_str("_id")
                .is_ok_and(|id| id == "featureCompatibilityVersion")
            {
                return Ok(document.get_str("version").ok().map(str::to_owned));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn about() -> TargetInfo {
        TargetInfo {
            version: "6.0.5".into(),
            fcv: "6.0".into(),
            hosts: ["a:1".to_owned()].into(),
            writable: true,
            sharded: false,
            in_a_set: true,
            config_server: false,
            shard: None,
            provider: None,
        }
    }

    #[test]
    fn a_member_of_a_cluster_takes_no_restore_unless_the_cluster_is_rebuilt() {
        let shard = |name: &str| TargetInfo {
            shard: Some(name.to_owned()),
            ..about()
        };
        let config = TargetInfo {
            config_server: true,
            ..about()
        };
        let mut settings = Settings::new("6.0.5");
        for (about, expected) in [
            (shard("sh0"), "it is shard sh0 of a cluster"),
            (shard(""), "it is a shard of a cluster"),
            (config, "it is a config server"),
        ] {
            settings.keep_uuids = false;
            let why = check_target(&about, "6.0", &Chosen::default(), &settings).unwrap();
            assert!(why.contains(expected) && why.contains("a mongos to --to-uri"), "{why}");
            settings.keep_uuids = true;
            assert_eq!(check_target(&about, "6.0", &Chosen::default(), &settings), None);
        }
    }

    #[test]
    fn a_target_is_fit_when_it_is_writable_new_enough_and_not_the_source() {
        let other = ["b:1".to_owned()];
        for (about, needed, hosts, expected) in [
            (about(), "6.0", &other[..], None),
            (about(), "5.0", &[], None),
            (about(), "4.4.2", &[], None),
            (about(), "unknown", &[], None),
            (about(), "7.0", &[], Some("needs 7.0 or newer")),
            (
                TargetInfo {
                    fcv: "5.0".into(),
                    ..about()
                },
                "6.0",
                &[],
                Some("setFeatureCompatibilityVersion: \"6.0\""),
            ),
            (
                TargetInfo {
                    writable: false,
                    ..about()
                },
                "6.0",
                &[],
                Some("not a writable primary"),
            ),
            (
                TargetInfo {
                    sharded: true,
                    ..about()
                },
                "6.0",
                &[],
                None,
            ),
            (
                TargetInfo {
                    sharded: true,
                    version: "5.0.3".into(),
                    ..about()
                },
                "5.0",
                &[],
                Some("needs one of 6.0 or newer"),
            ),
            (about(), "6.0", &["a:1".to_owned()][..], Some("belongs to the source")),
        ] {
            let settings = Settings {
                source_hosts: hosts.to_vec(),
                ..Settings::new("6.0.5")
            };
            let why = check_target(&about, needed, &Chosen::default(), &settings);
            match expected {
                None => assert_eq!(why, None),
                Some(expected) => assert!(why.as_ref().is_some_and(|w| w.contains(expected)), "{why:?}"),
            }
        }
    }

    #[test]
    fn an_older_target_is_allowed_on_request_for_all_but_time_series_and_clusters() {
        let chosen = |kind| {
            let item = crate::examples::item("shop.ts", kind, doc! {}, Vec::new());
            Chosen {
                items: vec![item],
                ..Chosen::default()
            }
        };
        let (plain, series) = (chosen(Kind::Collection), chosen(Kind::TimeSeries));
        let older_fcv = TargetInfo {
            version: "8.0.4".into(),
            ..about()
        };
        for (about, chosen, allow_older_target, keep_uuids, expected) in [
            (about(), &plain, false, false, Some("--allow-older-target")),
            (about(), &plain, true, false, None),
            (older_fcv.clone(), &plain, false, false, Some("--allow-older-target")),
            (older_fcv.clone(), &plain, true, false, None),
            (about(), &series, true, false, Some("--ns-exclude 'shop.ts'")),
            (older_fcv, &series, true, false, Some("--ns-exclude 'shop.ts'")),
            (about(), &plain, true, true, Some("needs 8.0 or newer")),
        ] {
            let settings = Settings {
                allow_older_target,
                keep_uuids,
                ..Settings::new("8.0.4")
            };
            let why = check_target(&about, "8.0", chosen, &settings);
            match expected {
                None => assert_eq!(why, None),
                Some(expected) => assert!(why.as_ref().is_some_and(|w| w.contains(expected)), "{why:?}"),
            }
            let names_the_flag = why.is_some_and(|why| why.contains("--allow-older-target"));
            assert_eq!(names_the_flag, !allow_older_target);
        }
    }
}
