//! Keeps a rename at the source from taking a collection away from its rule. Rules match names, and a rename changes only the name.
//!
//! The ends of a step do not show every rename. A collection may be created and renamed within it, and a rename into another database
//! gives it a new UUID: the server fills a copy, renames that, and drops the original. So the renames are read from the oplog.

use headwater_model::{Namespace, Ts};
use headwater_oplog::entry::{Entry, Op};
use headwater_oplog::raw;
use headwater_point_in_time::naming::Pattern;
use headwater_protocol::admin::{OtherCollections, RestoreRule, RestoreRules};
use headwater_restorable::Subject;
use serde::{Deserialize, Serialize};

use crate::error::FollowError;
use crate::point::Point;
use crate::standby::Ledger;

/// The server drops the original right after it has renamed the copy.
const DROP_WITHIN_SECONDS: u32 = 5;

/// A collection that has the documents of another one with a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Escape {
    name: Namespace,
    origin: Namespace,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    Rename { from: Namespace, to: Namespace },
    Drop(Namespace),
}

/// The escapes at the end of a step. Fails if the target would get one of them.
pub(crate) async fn escapes(
    subject: &Subject,
    rules: &RestoreRules,
    ledger: &Ledger,
    from: Option<&Point>,
    to: &Point,
) -> Result<Vec<Escape>, FollowError> {
    // The plan of the first load has shown the rule of every collection.
    if ledger.mark.at.is_none() {
        return Ok(Vec::new());
    }

    let changes = match from.filter(|from| !from.position.is_of_other_incarnation(&to.position)) {
        None => None,
        Some(from) => match changes_between(subject, from, to).await {
            Err(FollowError::Backup(_)) => None,
            changes => Some(changes?),
        },
    };
    let mut escapes = ledger.mark.escapes.clone();
    match changes {
        Some(changes) => follow_changes(rules, &mut escapes, &changes, to.position.ts)?,
        None => escapes.extend(suspected(rules, ledger, to)),
    }

    escapes.retain(|escape| to.has_name(&escape.name) && !protects(rules, escape));
    let mut followed = to.followed.values().map(|followed| &followed.item.from);
    match followed.find_map(|name| escapes.iter().find(|escape| escape.name == *name)) {
        None => Ok(escapes),
        Some(Escape { name, origin }) => Err(FollowError::Rejected(format!(
            "{origin} was renamed to {name}, where its rule does not apply, so the target would get it unmasked or unfiltered; \
             rename it back or drop it at the source"
        ))),
    }
}

/// The renames and drops of a step, in their order. The oplog is read only if a collection has a name that it did not have before.
async fn changes_between(subject: &Subject, from: &Point, to: &Point) -> Result<Vec<(Ts, Change)>, FollowError> {
    let mut changes = Vec::new();
    for set in subject.sets() {
        let Some((old, new)) = from.members.get(&set.id).zip(to.members.get(&set.id)) else {
            continue;
        };
        let is_as_before = new.data.head().collections().all(|collection| {
            let former = old.data.head().collection(collection.uuid());
            former.is_some_and(|former| former.namespace() == collection.namespace())
        });
        if is_as_before || new.until <= old.until {
            continue;
        }

        let oplog = set.oplog_to_read(old.lineage.incarnation).await?;
        let mut entries = oplog.read(old.data.at()).entries(old.until, new.until);
        while let Some(of_slice) = entries.next().await? {
            changes.extend(of_slice.filter_map(|entry| change_of(&entry)));
        }
    }
    changes.sort_by_key(|(at, _)| *at);
    Ok(changes)
}

fn change_of(entry: &[u8]) -> Option<(Ts, Change)> {
    let entry = Entry::read(entry).ok().filter(|entry| entry.op == Op::Command)?;
    let name = |text: &[u8]| {
        Some(
            Namespace::parse(&String::from_utf8_lossy(text))?
                .as_users_see()
                .into_owned(),
        )
    };
    let command = entry.command().ok()?;

    let change = match command.name {
        b"renameCollection" => Change::Rename {
            from: name(command.text()?)?,
            to: name(raw::find(entry.o, "to").ok()??.text()?)?,
        },
        b"drop" => Change::Drop(name(&[entry.ns.strip_suffix(b"$cmd")?, command.text()?].concat())?),
        _ => return None,
    };
    Some((entry.position.ts, change))
}

/// Adds the escapes that these changes cause. None is removed, since each shard repeats a rename.
fn follow_changes(
    rules: &RestoreRules,
    escapes: &mut Vec<Escape>,
    changes: &[(Ts, Change)],
    end: Ts,
) -> Result<(), FollowError> {
    for (index, (at, change)) in changes.iter().enumerate() {
        let Change::Rename { from, to } = change else { continue };
        let mut sources = vec![from];
        if from.is_copy_of_rename() {
            let is_soon = |later: Ts| later.seconds() <= at.seconds() + DROP_WITHIN_SECONDS;
            let next = changes[index..].iter().take_while(|(later, _)| is_soon(*later));
            sources = Vec::from_iter(next.filter_map(|(_, change)| match change {
                Change::Drop(name) if name.db != to.db => Some(name),
                _ => None,
            }));
            if sources.is_empty() && is_soon(end) {
                return Err(FollowError::NotYet(format!(
                    "the rename to {to} has not ended at {end}"
                )));
            }
        }

        for source in sources {
            let inherited = escapes.iter().filter(|escape| escape.name == *source);
            let mut origins = Vec::from_iter(inherited.map(|escape| escape.origin.clone()));
            origins.extend(rule_of(rules, source).map(|_| source.clone()));
            for origin in origins {
                let escape = Escape {
                    name: to.clone(),
                    origin,
                };
                if !escapes.contains(&escape) {
                    escapes.push(escape);
                }
            }
        }
    }
    Ok(())
}

/// Without the oplog of a step, a collection with a rule that is gone may be any new one that has no rule, or that has its UUID.
fn suspected(rules: &RestoreRules, ledger: &Ledger, to: &Point) -> Vec<Escape> {
    let mut escapes = Vec::new();
    for owned in ledger.owned.values().filter(|owned| owned.ruled_uuid.is_some()) {
        let is_gone = !to.has_name(&owned.from);
        for (name, followed) in &to.followed {
            let Some(uuid) = followed.item.uuid() else { continue };
            let is_new_without_rule = !ledger.owned.contains_key(name) && rule_of(rules, &followed.item.from).is_none();
            if owned.ruled_uuid == Some(uuid.to_string()) || is_gone && is_new_without_rule {
                escapes.push(Escape {
                    name: followed.item.from.clone(),
                    origin: owned.from.clone(),
                });
            }
        }
    }
    escapes
}

fn rule_of<'a>(rules: &'a RestoreRules, name: &Namespace) -> Option<&'a RestoreRule> {
    let matches = |rule: &&RestoreRule| Pattern::new(&rule.ns).is_ok_and(|pattern| pattern.matches(name));
    rules.rules.iter().find(matches)
}

/// Whether the new name hides all that the rule of the origin does.
fn protects(rules: &RestoreRules, escape: &Escape) -> bool {
    let Some(old) = rule_of(rules, &escape.origin) else {
        return true;
    };
    let Some(new) = rule_of(rules, &escape.name) else {
        let hides_nothing = old.filter.is_none() && old.only.is_empty() && old.mask.is_empty();
        return hides_nothing || rules.others != OtherCollections::Keep;
    };

    let keeps_no_more = !new.only.is_empty() && new.only.iter().all(|path| old.only.contains(path));
    let spares_no_more = old.mask.is_empty() || new.spare.is_none() || new.spare == old.spare;
    (old.filter.is_none() || new.filter == old.filter)
        && (old.only.is_empty() || keeps_no_more)
        && old.mask.iter().all(|mask| new.mask.contains(mask))
        && spares_no_more
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is `from to` or a dropped name. Returns the names that lack the rule of their origin.
    fn escaped(changes: &[&str]) -> Result<Vec<String>, FollowError> {
        let rules = r#"{"others": "keep", "rules": [
            {"ns": "shop.customers", "only": ["name"]}, {"ns": "shop.wide", "only": ["name", "mail"]}, {"ns": "shop.plain"}
        ]}"#;
        let rules: RestoreRules = serde_json::from_str(rules).unwrap();
        let name = |text| Namespace::parse(text).unwrap();
        let changes = changes.iter().map(|change| match change.split_once(' ') {
            Some((from, to)) => Change::Rename {
                from: name(from),
                to: name(to),
            },
            None => Change::Drop(name(change)),
        });

        let mut escapes = Vec::new();
        let at = Ts::new(10, 1);
        follow_changes(
            &rules,
            &mut escapes,
            &Vec::from_iter(changes.map(|change| (at, change))),
            at,
        )?;
        escapes.retain(|escape| !protects(&rules, escape));
        Ok(escapes.iter().map(|escape| escape.name.to_string()).collect())
    }

    #[test]
    fn a_collection_escapes_by_every_name_that_hides_less() {
        for (changes, expected) in [
            (
                &["shop.customers shop.a", "shop.a shop.b"][..],
                &["shop.a", "shop.b"][..],
            ),
            (&["shop.customers shop.wide"], &["shop.wide"]),
            (&["shop.wide shop.customers"], &[]),
            (&["shop.plain shop.a", "shop.b shop.c"], &[]),
            (
                &["old.tmp1a2B3.renameCollection old.c", "shop.x", "shop.customers"],
                &["old.c"],
            ),
            (&["old.tmp1a2B3.renameCollection old.c", "shop.x"], &[]),
        ] {
            assert_eq!(escaped(changes).unwrap(), expected, "{changes:?}");
        }
    }

    #[test]
    fn no_step_ends_between_the_copy_and_the_drop_of_a_rename() {
        let unfinished = escaped(&["old.tmp1a2B3.renameCollection old.c"]);
        assert!(matches!(unfinished, Err(FollowError::NotYet(_))));
    }
}
