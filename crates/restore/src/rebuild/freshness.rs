//! Checks whether servers can become members of a new cluster.

use std::collections::BTreeSet;

use bson::{Bson, Document, doc};
use headwater_mongo::shard_identity;

use crate::load::features::{Release, release};
use crate::load::prepare::THROUGH_A_MONGOS;
use crate::load::server_settings::Acknowledgers;
use crate::load::target::first_batch;
use crate::load::{LoadError, Target};

/// What a target reports about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Member {
    pub set: String,
    pub hosts: BTreeSet<String>,
    pub writable: bool,
    pub mongos: bool,
    /// `configsvr`, `shardsvr`, or empty.
    pub role: String,
    pub fcv: String,
    /// Whether a change of that version was begun and not finished.
    pub is_changing_fcv: bool,
    pub version: String,
    /// The shard that it is already, if any.
    pub shard: Option<String>,
    /// The shards that it already knows as a config server.
    pub shards: BTreeSet<String>,
    /// Whether shards store the routing metadata of their collections themselves.
    pub has_authoritative_shards: bool,
    pub acknowledgers: Acknowledgers,
}

/// From this release on, shards store routing metadata themselves. A restore writes only the tables of the config servers, so the
/// new cluster would find no collections.
const AUTHORITATIVE_SINCE: Release = (9, 0);

/// Why no new cluster is created for a backup with this feature compatibility version.
pub fn unsupported(compatibility: &str) -> Option<String> {
    if release(compatibility)? < AUTHORITATIVE_SINCE {
        return None;
    }
    Some(format!(
        "the shards of MongoDB {compatibility} store routing metadata themselves, which a restore cannot write; create \
             the cluster, and {THROUGH_A_MONGOS}"
    ))
}

/// The feature flags by which shards of 8.3 store routing metadata too. They are off by default, and later releases have
/// other names for them.
const AUTHORITATIVE_SHARDS: [&str; 2] = [
    "featureFlagShardAuthoritativeDbMetadataDDL",
    "featureFlagShardAuthoritativeCollMetadata",
];

/// Whether one of [`AUTHORITATIVE_SHARDS`] is on, from the answer to `getParameter`. Servers answer only for parameters
/// that they know.
fn has_authoritative_shards(parameters: &Document) -> bool {
    let mut flags = AUTHORITATIVE_SHARDS
        .iter()
        .filter_map(|flag| parameters.get_document(flag).ok());
    flags.any(|flag| flag.get_bool("currentlyEnabled").unwrap_or(false))
}

impl Member {
    /// Queries the target.
    pub async fn of(target: &Target) -> Result<Member, LoadError> {
        let hello = target.run("admin", &doc! { "hello": 1 }).await?;
        let about = target.about().await?;
        if about.sharded {
            return Ok(Member {
                mongos: true,
                ..Member::default()
            });
        }

        let options = target.run("admin", &doc! { "getCmdLineOpts": 1 }).await?;
        let parsed = options
            .get_document("parsed")
            .and_then(|parsed| parsed.get_document("sharding"));
        let role = parsed
            .and_then(|sharding| sharding.get_str("clusterRole"))
            .unwrap_or_default();

        let shard = shard_identity::name(&target.run("admin", &shard_identity::command()).await?);
        let shards = target
            .run("config", &doc! { "find": "shards", "batchSize": 1000 })
            .await?;
        let shards = first_batch(&shards)
            .filter_map(|shard| shard.get_str("_id").map(str::to_owned).ok())
            .collect();

        // A server rejects the command if it knows none of the parameters, so one is named that every server has.
        let mut parameters = doc! { "getParameter": 1, "featureCompatibilityVersion": 1 };
        parameters.extend(AUTHORITATIVE_SHARDS.map(|flag| (flag.to_owned(), Bson::Int32(1))));
        let parameters = target.run("admin", &parameters).await?;

        let configuration = target.ask("admin", &doc! { "replSetGetConfig": 1 }).await?;
        let modes = configuration.and_then(|reply| {
            let settings = reply.get_document("config").ok()?.get_document("settings").ok()?;
            let modes = settings.get_document("getLastErrorModes").ok()?;
            Some(modes.keys().cloned().collect())
        });

        Ok(Member {
            acknowledgers: Acknowledgers {
                members: about.hosts.len(),
                modes: Some(modes.unwrap_or_default()),
            },
            set: hello.get_str("setName").unwrap_or_default().to_owned(),
            hosts: about.hosts,
            writable: about.writable,
            mongos: false,
            role: role.to_owned(),
            fcv: about.fcv,
            is_changing_fcv: parameters
                .get_document("featureCompatibilityVersion")
                .is_ok_and(|fcv| fcv.contains_key("targetVersion")),
            version: about.version,
            shard,
            shards,
            has_authoritative_shards: has_authoritative_shards(&parameters),
        })
    }

    /// The form in which clusters list their members: `set/host:port,host:port`.
    pub fn connection_string(&self) -> String {
        let hosts: Vec<&str> = self.hosts.iter().map(String::as_str).collect();
        format!("{}/{}", self.set, hosts.join(","))
    }
}

fn check_target_member(member: &Member, role: &str, option: &str) -> Option<String> {
    if member.mongos {
        return Some(
            "it is a mongos; pass it to --to-uri, or specify the replica sets that will become the cluster's members"
                .to_owned(),
        );
    }
    if member.set.is_empty() {
        return Some("it is not a replica set: start it with --replSet and run rs.initiate()".to_owned());
    }
    if !member.writable {
        return Some("it is not a writable primary; specify all members of the replica set, or the primary".to_owned());
    }
    if member.role != role {
        return Some(format!("it was not started with {option}"));
    }

    if release(&member.version) >= Some(AUTHORITATIVE_SINCE) {
        return Some(format!(
            "it runs MongoDB {}, whose shards store routing metadata themselves, which a restore cannot write; restore to \
             servers of the source's release and upgrade those, or {THROUGH_A_MONGOS}",
            member.version
        ));
    }
    if !member.has_authoritative_shards {
        return None;
    }
    Some(format!(
        "its shards store routing metadata themselves, which a restore cannot write; start it without the feature flags {}",
        AUTHORITATIVE_SHARDS.join(" and ")
    ))
}

/// Why a target cannot become the config servers.
pub(super) fn check_target_config_servers<'a>(
    member: &Member,
    mut wanted: impl Iterator<Item = &'a String>,
    resumed: bool,
) -> Option<String> {
    let error = check_target_member(member, "configsvr", "--configsvr");
    if error.is_some() {
        return error;
    }

    let foreign_shard = if !resumed {
        member.shards.first()
    } else {
        let wanted: BTreeSet<&String> = wanted.by_ref().collect();
        member.shards.iter().find(|known| !wanted.contains(known))
    };
    foreign_shard
        .map(|shard| format!("it already belongs to a cluster, with shard {shard}; specify fresh config servers"))
}

/// Why a target cannot become a shard.
pub(super) fn check_target_shard(member: &Member, name: &str, resumed: bool) -> Option<String> {
    let error = check_target_member(member, "shardsvr", "--shardsvr");
    let taken = member.shard.as_ref().filter(|shard| !resumed || *shard != name);
    error
        .or_else(|| taken.map(|shard| format!("it is already shard {shard} of a cluster; specify a fresh replica set")))
}

/// Why a target cannot have a feature compatibility version. A server supports none before the last major release.
pub(super) fn too_new(member: &Member, fcv: Release) -> Option<String> {
    let (major, minor) = fcv;
    let oldest = match release(&member.version)? {
        (5, 0) => (4, 4),
        (own, 0) => (own.saturating_sub(1), 0),
        (own, _) => (own, 0),
    };
    if fcv >= oldest {
        return None;
    }
    Some(format!(
        "MongoDB {} cannot have the feature compatibility version {major}.{minor} of the source; restore to servers of \
             {major}.{minor} or of the next major release, and upgrade those",
        member.version
    ))
}

/// Gives a target the feature compatibility version of the source.
pub(super) async fn set_compatibility(target: &Target, member: &Member, fcv: Option<Release>) -> Result<(), LoadError> {
    let Some((major, minor)) = fcv else { return Ok(()) };
    if release(&member.fcv) == fcv && !member.is_changing_fcv {
        return Ok(());
    }

    let mut command = doc! { "setFeatureCompatibilityVersion": format!("{major}.{minor}") };
    if release(&member.version) >= Some((7, 0)) {
        command.insert("confirm", true);
    }
    target.run("admin", &command).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_takes_no_compatibility_before_its_last_major_release() {
        for (version, fcv, is_taken) in [
            ("8.0.23", (7, 0), true),
            ("8.0.23", (6, 0), false),
            ("8.3.7", (8, 0), true),
            ("8.3.7", (7, 0), false),
            ("5.0.9", (4, 4), true),
            ("4.4.6", (4, 4), true),
        ] {
            let member = Member {
                version: version.to_owned(),
                ..Member::default()
            };
            assert_eq!(too_new(&member, fcv).is_none(), is_taken, "{version} {fcv:?}");
        }
    }

    #[test]
    fn a_backup_of_9_0_becomes_no_new_cluster() {
        let rejected = ["8.0", "8.3", "9.0", "10.1"].map(|version| unsupported(version).is_some());
        assert_eq!(rejected, [false, false, true, true]);
    }

    fn member(role: &str) -> Member {
        Member {
            set: "rs".to_owned(),
            hosts: ["b:1".to_owned(), "a:1".to_owned()].into(),
            writable: true,
            role: role.to_owned(),
            ..Member::default()
        }
    }

    fn assert_fault(fault: Option<String>, expected: Option<&str>) {
        match expected {
            None => assert_eq!(fault, None),
            Some(expected) => assert!(
                fault.as_ref().is_some_and(|fault| fault.contains(expected)),
                "{fault:?}"
            ),
        }
    }

    #[test]
    fn only_a_fresh_replica_set_of_the_right_role_becomes_a_shard() {
        let shard = |name: &str| Member {
            shard: Some(name.to_owned()),
            ..member("shardsvr")
        };
        for (member, resumed, expected) in [
            (member("shardsvr"), false, None),
            (member("shardsvr"), true, None),
            (member("configsvr"), false, Some("--shardsvr")),
            (member(""), false, Some("--shardsvr")),
            (shard("sh0"), false, Some("shard sh0 of a cluster")),
            (shard("sh0"), true, None),
            (shard("sh1"), true, Some("shard sh1 of a cluster")),
            (
                Member {
                    writable: false,
                    ..member("shardsvr")
                },
                false,
                Some("not a writable primary"),
            ),
            (
                Member {
                    set: String::new(),
                    ..member("shardsvr")
                },
                false,
                Some("--replSet"),
            ),
            (
                Member {
                    has_authoritative_shards: true,
                    ..member("shardsvr")
                },
                false,
                Some("featureFlagShardAuthoritativeDbMetadataDDL"),
            ),
            (
                Member {
                    version: "9.0.1".to_owned(),
                    ..member("shardsvr")
                },
                false,
                Some("servers of the source's release"),
            ),
            (
                Member {
                    mongos: true,
                    ..Member::default()
                },
                false,
                Some("mongos"),
            ),
        ] {
            assert_fault(check_target_shard(&member, "sh0", resumed), expected);
        }
    }

    #[test]
    fn only_fresh_config_servers_take_a_cluster() {
        let wanted = ["sh0".to_owned(), "sh1".to_owned()];
        let knows = |name: &str| Member {
            shards: [name.to_owned()].into(),
            ..member("configsvr")
        };
        for (member, resumed, expected) in [
            (member("configsvr"), false, None),
            (member("shardsvr"), false, Some("--configsvr")),
            (knows("sh0"), false, Some("already belongs to a cluster")),
            (knows("sh0"), true, None),
            (knows("other"), true, Some("shard other")),
        ] {
            assert_fault(check_target_config_servers(&member, wanted.iter(), resumed), expected);
        }
    }

    #[test]
    fn a_connection_string_has_the_set_and_its_hosts_in_order() {
        assert_eq!(member("shardsvr").connection_string(), "rs/a:1,b:1");
    }

    /// What 6.0.5 and 8.3.7 answer.
    #[test]
    fn shards_are_authoritative_only_if_the_server_says_so() {
        let fcv = doc! { "featureCompatibilityVersion": { "version": "8.3" }, "ok": 1.0 };
        assert!(!has_authoritative_shards(&fcv));
        for is_on in [false, true] {
            let mut parameters = fcv.clone();
            let flag = doc! { "value": is_on, "fcv_gated": true, "currentlyEnabled": is_on };
            parameters.insert(AUTHORITATIVE_SHARDS[1], flag);
            assert_eq!(has_authoritative_shards(&parameters), is_on);
        }
    }
}
