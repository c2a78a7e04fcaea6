//! Finds the writes that a promoted target would lack, such as those of an application that nobody has stopped.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::entry::{Entry, Op};
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::expiry::Expiry;
use headwater_point_in_time::naming::Item;
use headwater_restorable::Subject;

use crate::error::FollowError;
use crate::owned::Shape;
use crate::point::{Member, Point};

/// A read can cost a request to the store. If so many deletions in a collection were all expiry, its others are taken to be too.
const DELETIONS_READ: u32 = 200;

/// The followed collections in which anything but expiry has changed between two points of one incarnation.
pub(crate) async fn between(subject: &Subject, from: &Point, to: &Point) -> Result<BTreeSet<Namespace>, FollowError> {
    let mut written = redefined(from, to)?;
    let names = from
        .chosen
        .items
        .iter()
        .filter_map(|item| Some((item.uuid()?, &item.from)));
    let names: BTreeMap<CollectionUuid, &Namespace> = names.collect();

    let mut deletions = BTreeMap::<CollectionUuid, u32>::new();
    for set in subject.sets() {
        let Some(member) = from.members.get(&set.id) else {
            continue;
        };
        let oplog = set.oplog_to_read(member.lineage.incarnation).await?;
        let mut entries = oplog.read(member.data.at()).entries(member.until, to.position.ts);

        while let Some(of_slice) = entries.next().await? {
            for bytes in of_slice {
                let entry = Entry::read(&bytes).map_err(FollowError::unreadable)?;
                for (uuid, deleted) in writes_of(entry) {
                    let Some(name) = names.get(&uuid).filter(|name| !written.contains(name)) else {
                        continue;
                    };
                    let read = deletions.entry(uuid).or_default();
                    *read += 1;
                    let is_expiry = match deleted {
                        Some(deleted) => *read > DELETIONS_READ || was_due(member, uuid, &deleted).await,
                        None => false,
                    };
                    if !is_expiry {
                        written.insert((*name).clone());
                    }
                }
            }
        }
    }
    Ok(written)
}

/// A deletion without a session, as the server's own expiry is.
struct Deleted {
    key: DocumentKey,
    second: u32,
}

/// The collection of each document that an entry writes. Moves between shards change nothing.
fn writes_of(entry: Entry<'_>) -> Vec<(CollectionUuid, Option<Deleted>)> {
    let second = entry.position.ts.seconds();
    let has_session = entry.lsid.is_some();
    if entry.from_migrate {
        return Vec::new();
    }

    let writes = entry.operations().filter(|operation| !operation.from_migrate);
    let writes = writes.filter_map(|operation| {
        let deleted = match operation.op {
            Op::Delete if !has_session => DocumentKey::of_document(operation.o).ok(),
            Op::Insert | Op::Update | Op::Delete => None,
            _ => return None,
        };
        Some((operation.collection?, deleted.map(|key| Deleted { key, second })))
    });
    writes.collect()
}

async fn was_due(member: &Member, uuid: CollectionUuid, deleted: &Deleted) -> bool {
    let head = member.data.head();
    let Some(collection) = head.collection(uuid) else {
        return false;
    };
    let expiry = Expiry::of(collection.options(), collection.indexes());

    let document = head.get(uuid, &deleted.key).await.ok().flatten();
    let due = document.and_then(|document| expiry.due(&document));
    due.is_some_and(|due| due <= i64::from(deleted.second))
}

/// The collections and views that were created, dropped, renamed or defined in another way.
fn redefined(from: &Point, to: &Point) -> Result<BTreeSet<Namespace>, FollowError> {
    let shapes = |point: &Point| -> Result<BTreeMap<Namespace, Option<Shape>>, FollowError> {
        let shape = |item: &Item| Ok((item.from.clone(), Shape::of(item)?));
        point.chosen.items.iter().map(shape).collect()
    };
    let before = shapes(from)?;
    let after = shapes(to)?;

    let names = before.keys().chain(after.keys());
    Ok(names
        .filter(|name| before.get(*name) != after.get(*name))
        .cloned()
        .collect())
}
