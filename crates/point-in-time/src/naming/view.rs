//! The collections that the definition of a view names: the one that it reads, and those that its pipeline joins.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document};
use headwater_model::Namespace;

use super::{BUCKETS, Item, Kind, NamingError, Selection};
use crate::source::PointInTimeView;

/// The definition of the view under its new name `to`.
pub(super) fn renamed(
    view: &PointInTimeView,
    to: &Namespace,
    selection: &Selection,
) -> Result<PointInTimeView, NamingError> {
    let mut changed = PointInTimeView {
        namespace: to.clone(),
        ..view.clone()
    };
    for name in names(&mut changed) {
        let reads = Namespace::new(&view.namespace.db, take_visible_name(name));
        let renamed = selection.renamed(&reads)?;
        if renamed.db != to.db {
            return Err(NamingError::ViewTorn {
                view: view.namespace.to_string(),
                reads: reads.to_string(),
                db: renamed.db,
            });
        }
        name.push_str(&renamed.coll);
    }
    Ok(changed)
}

/// The names of the collections and views that a view reads, in the order of its definition.
pub(super) fn reads(view: &PointInTimeView) -> Vec<String> {
    names(&mut view.clone()).into_iter().map(take_visible_name).collect()
}

/// Rejects a view that is renamed to something which it reads, also through other views. A server would not create it, but no
/// server checks the views of a data directory.
pub(super) fn check_cycles(items: &[Item]) -> Result<(), NamingError> {
    let mut inputs = BTreeMap::new();
    for item in items {
        if let Kind::View(view) = &item.kind {
            let names = reads(view).into_iter().map(|coll| Namespace::new(&item.to.db, coll));
            inputs.insert(&item.to, Vec::from_iter(names));
        }
    }

    for item in items.iter().filter(|item| item.from != item.to) {
        let mut reached = BTreeSet::new();
        let mut waiting = vec![&item.to];
        while let Some(name) = waiting.pop() {
            let next = inputs.get(name).into_iter().flatten();
            waiting.extend(next.filter(|name| reached.insert(*name)));
        }
        if reached.contains(&item.to) {
            return Err(NamingError::Target {
                to: item.to.to_string(),
                why: "the view would read itself; choose another name",
            });
        }
    }
    Ok(())
}

/// Takes the part of a name by which users select and rename it. Of the buckets of a time series, the prefix stays behind.
fn take_visible_name(name: &mut String) -> String {
    name.split_off(if name.starts_with(BUCKETS) { BUCKETS.len() } else { 0 })
}

fn names(view: &mut PointInTimeView) -> Vec<&mut String> {
    let mut found = vec![&mut view.view_on];
    collect_from_stages(&mut view.pipeline, &mut found);
    found
}

fn collect_from_stages<'a>(stages: &'a mut [Bson], found: &mut Vec<&'a mut String>) {
    for (operator, body) in stages
        .iter_mut()
        .filter_map(Bson::as_document_mut)
        .flat_map(Document::iter_mut)
    {
        match (operator.as_str(), body) {
            ("$lookup" | "$graphLookup", Bson::Document(body)) => collect_from_join(body, "from", found),
            ("$unionWith", Bson::Document(body)) => collect_from_join(body, "coll", found),
            ("$unionWith", Bson::String(name)) => found.push(name),
            ("$facet", Bson::Document(facets)) => {
                for stages in facets.iter_mut().filter_map(|(_, stages)| stages.as_array_mut()) {
                    collect_from_stages(stages, found);
                }
            }
            _ => {}
        }
    }
}

fn collect_from_join<'a>(body: &'a mut Document, name_field: &str, found: &mut Vec<&'a mut String>) {
    for (field, value) in body.iter_mut() {
        match value {
            Bson::String(name) if field == name_field => found.push(name),
            Bson::Array(stages) if field == "pipeline" => collect_from_stages(stages, found),
            _ => {}
        }
    }
}
