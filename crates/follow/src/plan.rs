//! Decides what a step does with one name at the target. Pure.

use crate::owned::{Owned, Shape, State};

/// What the end of a step has under a name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted<'a> {
    Nothing,
    /// The source may have something, but the backup does not show it.
    Unknown,
    Defined(&'a Shape),
}

/// What the backup tells about the documents that differ between the two ends of a step, from most to least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Changes {
    None,
    /// The oplog between them has a record for each.
    Records,
    /// Both ends can be read.
    Differences,
    /// The beginning cannot be read, or the target has the documents of another collection.
    Unknown,
}

/// All that decides about a name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts<'a> {
    /// The ledger's entry, if the follower has created something under the name.
    pub owned: Option<&'a Owned>,
    pub wanted: Wanted<'a>,
    pub changes: Changes,
    pub is_capped: bool,
    /// Whether a filter or a mask changes its documents.
    pub has_rule: bool,
    /// The number of this step.
    pub step: u64,
    /// Whether an earlier attempt at this step, or an abandoned step, may have written something.
    pub is_repeated: bool,
}

/// What becomes of a name. The last four also bring options and indexes up to date, or reload if that is impossible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Nothing,
    Drop,
    /// It stays as it is, and is listed as left out.
    KeepOutdated,
    Load,
    ContinueLoad,
    Reload,
    /// The documents are right already.
    OnlyDefinitions,
    /// The records of the oplog are applied to the target's own documents.
    ApplyRecords,
    /// The documents that differ are read from the store.
    CopyDifferences,
    /// The digests decide between `OnlyDefinitions` and `Reload`.
    Compare,
}

impl Action {
    /// Whether the collection stays, and is changed.
    pub fn is_in_place(self) -> bool {
        matches!(
            self,
            Action::OnlyDefinitions | Action::ApplyRecords | Action::CopyDifferences | Action::Compare
        )
    }
}

pub(crate) fn action(facts: Facts<'_>) -> Action {
    let (owned, shape) = match (facts.owned, facts.wanted) {
        (None, Wanted::Defined(_)) => return Action::Load,
        (None, _) => return Action::Nothing,
        (Some(owned), Wanted::Unknown) if !matches!(owned.state, State::Loading(_) | State::Rejected) => {
            return Action::KeepOutdated;
        }
        (Some(_), Wanted::Nothing | Wanted::Unknown) => return Action::Drop,
        (Some(owned), Wanted::Defined(shape)) => (owned, shape),
    };

    match owned.state {
        State::Loading(step) if step == facts.step => Action::ContinueLoad,
        State::Loading(_) | State::Condemned => Action::Reload,
        _ if owned.shape.fixed != shape.fixed && !owned.may_become(shape) => Action::Reload,
        State::Rejected => Action::Nothing,
        State::Kept if shape.form.is_view() => Action::Reload,
        State::Kept => Action::Compare,
        State::Loaded(step) if step == facts.step || shape.form.is_view() => Action::OnlyDefinitions,
        State::Loaded(_) => for_documents(facts),
    }
}

fn for_documents(facts: Facts<'_>) -> Action {
    match facts.changes {
        Changes::None => Action::OnlyDefinitions,
        // A delta fits only the very document that the source had at the beginning.
        Changes::Records if !facts.is_repeated && !facts.has_rule => Action::ApplyRecords,
        // Differences do not show the order of a capped collection.
        Changes::Records | Changes::Differences if !facts.is_capped => Action::CopyDifferences,
        _ => Action::Compare,
    }
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};
    use headwater_model::{CollectionUuid, Namespace};
    use headwater_point_in_time::naming::{Item, Kind};
    use headwater_point_in_time::source::PointInTimeCollection;

    use super::*;

    /// A collection that step 1 has loaded.
    fn loaded(uuid: u8, options: Document, indexes: Vec<Document>) -> Owned {
        let name = Namespace::new("shop", "orders");
        let data = PointInTimeCollection::empty(name.clone(), CollectionUuid([uuid; 16]), options, indexes);
        let item = Item::new(name, Kind::Collection, Some(data));
        Owned {
            state: State::Loaded(1),
            ..Owned::loading(&item, &Shape::of(&item).unwrap().unwrap(), 1)
        }
    }

    fn second_step(owned: &Owned) -> Facts<'_> {
        Facts {
            owned: Some(owned),
            wanted: Wanted::Defined(&owned.shape),
            changes: Changes::Records,
            is_capped: false,
            has_rule: false,
            step: 2,
            is_repeated: false,
        }
    }

    #[test]
    fn deltas_are_applied_only_to_the_documents_that_they_were_made_for() {
        let owned = loaded(1, doc! {}, vec![]);
        let usual = second_step(&owned);
        let repeated = Facts {
            is_repeated: true,
            ..usual
        };

        assert_eq!(action(usual), Action::ApplyRecords);
        assert_eq!(action(repeated), Action::CopyDifferences);
        assert_eq!(
            action(Facts {
                has_rule: true,
                ..usual
            }),
            Action::CopyDifferences
        );
        assert_eq!(
            action(Facts {
                is_capped: true,
                ..repeated
            }),
            Action::Compare
        );
        assert_eq!(
            action(Facts {
                changes: Changes::Unknown,
                ..usual
            }),
            Action::Compare
        );
    }

    #[test]
    fn what_an_earlier_attempt_has_left_is_never_taken_for_the_beginning() {
        for (state, expected) in [
            (State::Loading(2), Action::ContinueLoad),
            (State::Loading(1), Action::Reload),
            (State::Loaded(2), Action::OnlyDefinitions),
            (State::Condemned, Action::Reload),
            (State::Kept, Action::Compare),
            (State::Rejected, Action::Nothing),
        ] {
            let owned = Owned {
                state,
                ..loaded(1, doc! {}, vec![])
            };
            assert_eq!(action(second_step(&owned)), expected, "{state:?}");
        }
    }

    #[test]
    fn a_collection_is_dropped_only_if_it_is_owned_and_known_to_be_gone() {
        let owned = loaded(1, doc! {}, vec![]);
        let gone = Facts {
            wanted: Wanted::Nothing,
            ..second_step(&owned)
        };

        assert_eq!(action(gone), Action::Drop);
        assert_eq!(action(Facts { owned: None, ..gone }), Action::Nothing);
        assert_eq!(
            action(Facts {
                wanted: Wanted::Unknown,
                ..gone
            }),
            Action::KeepOutdated
        );
    }

    #[test]
    fn another_definition_is_tried_in_place_unless_the_target_has_rejected_a_part() {
        let mut owned = loaded(1, doc! { "capped": true, "size": 4096 }, vec![]);
        let larger = loaded(1, doc! { "capped": true, "size": 8192 }, vec![]).shape;
        let towards_larger = |owned| {
            action(Facts {
                wanted: Wanted::Defined(&larger),
                ..second_step(owned)
            })
        };
        let whole = owned.clone();
        assert_eq!(towards_larger(&whole), Action::ApplyRecords);

        owned
            .left_out
            .insert("validator of shop.orders".to_owned(), String::new());
        assert_eq!(towards_larger(&owned), Action::Reload);
    }

    #[test]
    fn an_index_that_an_abandoned_step_may_have_changed_differs_from_both_ends() {
        let index = |name: &str| doc! { "v": 2, "key": { name: 1 }, "name": name };
        let before = loaded(1, doc! {}, vec![index("kept"), index("old")]).shape.indexes;
        let after = loaded(1, doc! {}, vec![index("kept"), index("new")]).shape.indexes;

        let mut between = before.clone();
        between.forget_differing(&after);
        for end in [before, after] {
            assert_eq!(Vec::from_iter(between.differing(&end)), ["new", "old"]);
        }
    }
}
