//! Lists the indexes of thousands of collections with few commands.
//!
//! From MongoDB 6.0 on, `$listCatalog` returns the whole catalog at once, but in a form that the server may change. So it only
//! shows which collections are alike. `listIndexes` is asked about one of them, and its answer counts for the others if it agrees
//! with the catalog. All other collections are asked about one by one.

use std::collections::BTreeMap;

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use futures::{StreamExt, TryStreamExt, stream};
use headwater_model::CollectionUuid;
use headwater_oplog::raw;

use super::listing::{self, FoundCollection};
use crate::context::StreamContext;
use crate::source::member::major_minor;
use crate::source::{Member, SourceError};

/// The first version with `$listCatalog`.
const LIST_CATALOG_SINCE: (u32, u32) = (6, 0);

/// The specifications of the indexes of each collection.
type Indexes = BTreeMap<CollectionUuid, Vec<RawDocumentBuf>>;

/// The finished indexes of these collections, except of those that were found dropped.
pub async fn indexes(
    ctx: &StreamContext,
    node: &Member,
    collections: &[&FoundCollection],
) -> Result<Indexes, SourceError> {
    let mut stored = Indexes::new();
    if collections.len() >= ctx.settings.many_collections && major_minor(&ctx.server_version) >= LIST_CATALOG_SINCE {
        match read_catalog(node).await {
            Ok(read) => stored = read,
            Err(error) => {
                tracing::info!(set = %ctx.set, "the indexes are listed for one collection at a time: {error}")
            }
        }
    }

    let groups = group_by_definition(collections, &stored);
    let firsts: Vec<&FoundCollection> = groups.iter().map(|group| group[0]).collect();
    let mut listed = list_one_by_one(ctx, node, &firsts).await?;
    let left = reuse(&groups, &stored, &mut listed);
    listed.extend(list_one_by_one(ctx, node, &left).await?);
    Ok(listed)
}

async fn list_one_by_one(
    ctx: &StreamContext,
    node: &Member,
    collections: &[&FoundCollection],
) -> Result<Indexes, SourceError> {
    let requests =
        stream::iter(0..collections.len()).map(|index| listing::indexes(node, collections[index], &ctx.server_version));
    let answers: Vec<_> = requests
        .buffered(ctx.settings.scans_at_once.max(1))
        .try_collect()
        .await?;
    let existing = collections.iter().zip(answers);
    Ok(existing
        .filter_map(|(found, specs)| Some((found.uuid, specs?)))
        .collect())
}

/// The indexes in the catalog, by collection. A collection with an unfinished index build is left out.
async fn read_catalog(node: &Member) -> Result<Indexes, SourceError> {
    let command = rawdoc! {
        "aggregate": 1, "cursor": {}, "readConcern": { "level": "local" },
        "pipeline": [{ "$listCatalog": {} }, { "$project": { "md.options.uuid": 1, "md.indexes.spec": 1, "md.indexes.ready": 1 } }],
    };

    let mut batches = node.batches("admin", command, None).await?;
    let mut stored = Indexes::new();
    while let Some(batch) = batches.next().await? {
        for item in batch.documents()? {
            stored.extend(entry(item?));
        }
    }
    Ok(stored)
}

fn entry(item: &RawDocument) -> Option<(CollectionUuid, Vec<RawDocumentBuf>)> {
    let metadata = item.get_document("md").ok()?;
    let uuid = listing::uuid_in(metadata.get_document("options").ok()?)?;
    let specs = metadata.get_array("indexes").ok()?.into_iter().map(|index| {
        let index = index
            .ok()?
            .as_document()
            .filter(|index| matches!(index.get_bool("ready"), Ok(true)))?;
        listing::index(index.get_document("spec").ok()?).ok()?
    });
    Some((uuid, specs.collect::<Option<_>>()?))
}

/// Groups the collections with the same options and stored indexes. No group is empty.
fn group_by_definition<'a>(collections: &[&'a FoundCollection], stored: &Indexes) -> Vec<Vec<&'a FoundCollection>> {
    let mut alone = Vec::new();
    let mut groups = BTreeMap::<Vec<&[u8]>, Vec<&FoundCollection>>::new();
    for found in collections {
        match stored.get(&found.uuid) {
            Some(specs) => {
                let definition = specs.iter().chain([&found.options]).map(|document| document.as_bytes());
                groups.entry(definition.collect()).or_default().push(found);
            }
            None => alone.push(vec![*found]),
        }
    }
    alone.into_iter().chain(groups.into_values()).collect()
}

/// Gives the collections of each group what was listed for its first one, if that is what they all have stored. Returns the
/// collections that are left.
fn reuse<'a>(groups: &[Vec<&'a FoundCollection>], stored: &Indexes, listed: &mut Indexes) -> Vec<&'a FoundCollection> {
    let mut left = Vec::new();
    for (first, others) in groups.iter().filter_map(|group| group.split_first()) {
        match listed.get(&first.uuid).cloned().zip(stored.get(&first.uuid)) {
            Some((specs, stored)) if specs.iter().map(fields).eq(stored.iter().map(fields)) => {
                listed.extend(others.iter().map(|other| (other.uuid, specs.clone())));
            }
            _ => left.extend(others),
        }
    }
    left
}

/// The fields of a specification, whatever their order: `listIndexes` has its own.
fn fields(spec: &RawDocumentBuf) -> BTreeMap<&[u8], (u8, &[u8])> {
    let fields = raw::elements(spec.as_bytes()).map_while(Result::ok);
    fields.map(|field| (field.name, (field.kind, field.value))).collect()
}

#[cfg(test)]
mod tests {
    use headwater_model::Namespace;

    use super::*;
    use crate::source::uuid;

    fn id(number: u8) -> CollectionUuid {
        CollectionUuid([number; 16])
    }

    #[test]
    fn an_answer_is_reused_only_among_equal_collections_and_only_if_the_catalog_agrees() {
        let found = |number| FoundCollection {
            namespace: Namespace::new("d", "c"),
            uuid: id(number),
            options: rawdoc! { "capped": number == 2 },
        };
        let all: Vec<FoundCollection> = (0..9).map(found).collect();
        let spec = |name: &str| vec![rawdoc! { "v": 2, "name": name }];
        let names = ["a", "a", "a", "changed", "changed", "dropped", "dropped"];
        let stored: Indexes = (0..).map(id).zip(names.map(spec)).collect();
        let groups = group_by_definition(&all.iter().collect::<Vec<_>>(), &stored);
        let numbers = |group: &[&FoundCollection]| group.iter().map(|one| one.uuid.0[0]).collect::<Vec<_>>();
        let grouped: Vec<_> = groups.iter().map(|group| numbers(group)).collect();
        assert_eq!(grouped, [&[7][..], &[8], &[0, 1], &[2], &[3, 4], &[5, 6]]);

        let reordered = vec![rawdoc! { "name": "a", "v": 2 }];
        let mut listed = Indexes::from([(id(0), reordered.clone()), (id(3), spec("newer"))]);
        assert_eq!(numbers(&reuse(&groups, &stored, &mut listed)), [4, 6]);
        assert_eq!((listed.len(), &listed[&id(1)]), (3, &reordered));
    }

    #[test]
    fn a_collection_that_builds_an_index_or_has_an_unknown_form_is_not_taken_from_the_catalog() {
        let item = |second: RawDocumentBuf| {
            let first = rawdoc! { "spec": { "name": "_id_", "ns": "d.c" }, "ready": true };
            entry(&rawdoc! { "md": { "options": { "uuid": uuid(id(1)) }, "indexes": [first, second] } })
        };
        let specs = vec![rawdoc! { "name": "_id_" }, rawdoc! { "name": "a" }];
        assert_eq!(
            item(rawdoc! { "spec": { "name": "a" }, "ready": true }),
            Some((id(1), specs))
        );
        assert_eq!(item(rawdoc! { "spec": { "name": "a" }, "ready": false }), None);
        assert_eq!(item(rawdoc! { "spec": { "name": "a" } }), None);
        assert_eq!(item(rawdoc! { "ready": true }), None);
    }
}
