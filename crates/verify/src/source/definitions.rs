//! Compares the names, options and indexes of all collections. A listing has no cluster time, so a collection counts
//! only if no oplog entry altered it while the source was listed.

use std::collections::BTreeMap;

use headwater_daemon_context::work::WorkError;
use headwater_head::{Collection, Head, Repair};
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::collection::Canonical;
use headwater_protocol::agent::CollectionMeta;
use headwater_protocol::comparison::{CompareRead, ComparedMember};

use super::sides::{Sides, malformed};

/// The name of each collection in the head, with its options and indexes.
type Definitions = BTreeMap<CollectionUuid, (Namespace, Canonical)>;

/// A collection that is defined differently.
pub(super) struct Redefinition {
    pub namespace: Namespace,
    pub what: String,
    /// The definition at the source; `None` if it has no such collection.
    pub source: Option<CollectionMeta>,
}

/// The collections that a member defines differently. The head watches them for changes until the next comparison.
pub(super) async fn compare(
    sides: &Sides,
    member: ComparedMember,
) -> Result<BTreeMap<CollectionUuid, Redefinition>, WorkError> {
    let watch = |head: &Head, repair: &Repair| {
        head.watch_definitions(repair);
        let kept = head
            .collections()
            .filter(|collection| collection.namespace().is_backed_up());
        (head.applied().ts, kept.map(definition).collect::<Definitions>())
    };
    let (at, known) = sides.read_head(watch).await?;

    let answer = sides.read_source(member, at, CompareRead::Definitions).await?;
    let answer = answer.ok_or_else(|| WorkError::Retry("a collection was dropped while it was listed".to_owned()))?;
    let listed = answer.documents.iter().map(|meta| bson::deserialize_from_slice(meta));
    let mut found = differences(known, listed.collect::<Result<_, _>>().map_err(malformed)?);

    // The agent only assumes the indexes of what it may not read.
    let report = sides.set.live_status.last_report();
    found.retain(|_, redefinition| !report.is_unreadable(&redefinition.namespace));
    if !found.is_empty() {
        sides.await_position(answer.until).await?;
        found.retain(|uuid, _| !sides.repair.was_redefined(*uuid));
    }
    Ok(found)
}

fn definition(collection: &Collection) -> (CollectionUuid, (Namespace, Canonical)) {
    let indexes = collection.indexes().iter().map(AsRef::as_ref);
    let defined = Canonical::of(collection.options(), indexes);
    (collection.uuid(), (collection.namespace().clone(), defined))
}

fn differences(mut known: Definitions, listed: Vec<CollectionMeta>) -> BTreeMap<CollectionUuid, Redefinition> {
    // A frame may have arrived twice.
    let listed: BTreeMap<CollectionUuid, CollectionMeta> = listed.into_iter().map(|meta| (meta.uuid, meta)).collect();
    let mut found = BTreeMap::new();
    for (uuid, meta) in listed {
        let namespace = Namespace::new(&meta.db, &meta.name);
        let defined = Canonical::of(
            meta.options.as_bytes(),
            meta.indexes.iter().map(|index| index.as_bytes()),
        );
        let what = match known.remove(&uuid) {
            None => "the collection is missing in the backup".to_owned(),
            Some((name, _)) if name != namespace => "the collection has another name in the backup".to_owned(),
            Some((_, known)) => match known.difference(&defined) {
                Some(what) => what,
                None => continue,
            },
        };
        let source = Some(meta);
        found.insert(
            uuid,
            Redefinition {
                namespace,
                what,
                source,
            },
        );
    }

    // Agents before 0.4.0 do not list the catalog of search indexes.
    known.retain(|_, (namespace, _)| !namespace.is_search_catalog());
    for (uuid, (namespace, _)) in known {
        let what = "the collection does not exist at the source".to_owned();
        let source = None;
        found.insert(
            uuid,
            Redefinition {
                namespace,
                what,
                source,
            },
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    #[test]
    fn names_options_and_collections_on_one_side_differ() {
        let plain = || Canonical::of(rawdoc! {}.as_bytes(), []);
        let known = [(1, "same"), (2, "altered"), (3, "old"), (4, "gone")];
        let known = known.map(|(n, name)| (CollectionUuid([n; 16]), (Namespace::new("d", name), plain())));
        let listed = [(1, "same"), (1, "same"), (2, "altered"), (3, "new"), (5, "missing")];
        let listed = listed.map(|(n, name)| CollectionMeta {
            db: "d".to_owned(),
            name: name.to_owned(),
            uuid: CollectionUuid([n; 16]),
            options: rawdoc! {},
            indexes: Vec::from_iter((n == 2).then(|| rawdoc! { "name": "a_1" })),
        });
        let found = differences(known.into(), listed.into());
        let found: Vec<_> = found
            .values()
            .map(|one| (one.namespace.coll.as_str(), one.source.is_some()))
            .collect();
        assert_eq!(
            found,
            [("altered", true), ("new", true), ("gone", false), ("missing", true)]
        );
    }
}
