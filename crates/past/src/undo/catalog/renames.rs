//! Decides about each selected rename: the collection is renamed back, keeps its new name, or is a conflict. Pure.

use headwater_protocol::past::Operation;

use super::{Action, Planner, definition_before, in_mongosh, is_encrypted};
use crate::replay::Event;

impl<'a> Planner<'a> {
    /// Takes renames back, the last one first.
    pub(super) fn plan_renames(&mut self) {
        let renames = self.selected(Operation::Rename);
        for &event in renames.iter().rev() {
            self.plan_rename(event, &renames);
        }

        // A collection that is gone, and whose creation and documents are all selected, needs nothing.
        for event in self.selected(Operation::Create) {
            let is_gone =
                !self.names.contains_key(&event.collection) && !self.kept_renames.contains_key(&event.collection);
            if is_gone && !self.survey.with_kept_changes.contains(&event.collection) {
                self.plan.fates.insert(event.collection, None);
            }
        }
    }

    /// Decides about one of the selected `renames`, which are in the order of time.
    fn plan_rename(&mut self, event: &'a Event, renames: &[&Event]) {
        let uuid = event.collection;
        let old = &event.namespace;
        let Some(new) = &event.renamed_to else { return };

        let current = self.names.get(&uuid).copied();
        let is_dropped = self
            .selected(Operation::Drop)
            .iter()
            .any(|drop| drop.collection == uuid);
        let replaces = self.replaces(event);
        // A cluster shows a rename only later, so the documents that it brought cannot be read.
        let can_stay = self.end.members.len() == 1;

        // `$out` builds a temporary collection and renames it over its target. There is no old name to go back to.
        if event.changes_temporary_collection() {
            if replaces && can_stay && (current == Some(new) || is_dropped) {
                self.kept_renames.insert(uuid, event);
                return;
            }
            self.plan.fates.insert(uuid, None);
            if current.is_some() {
                let detail = "it is the result of $out or a similar command; save what was written to it since, drop \
                              it, and run the undo again";
                self.add_conflict(new, detail.to_owned());
            }
            return;
        }

        let first_rename = renames.iter().find(|rename| rename.collection == uuid);
        let is_back_already = current == first_rename.map(|rename| &rename.namespace) || current == Some(old);
        if is_back_already {
            return;
        }

        // The collection should keep its new name if applications have used either name since. The old name is then refilled.
        let last_write = self.survey.written_until.get(&uuid);
        let has_later_writes = last_write.is_some_and(|last| *last > event.at);
        let is_old_name_reused = self
            .holder(old)
            .is_some_and(|holder| self.was_created_as(holder, old, event.at));
        let has_one_old_name = renames
            .iter()
            .all(|other| other.collection != uuid || other.namespace == *old);
        let should_stay = has_one_old_name && (has_later_writes || is_old_name_reused);

        let is_part_of_another = new.owner().is_some();
        let is_encrypted_replacement = replaces && definition_before(event).is_ok_and(is_encrypted);
        if is_part_of_another || is_encrypted_replacement {
            // A compaction or a restore has renamed it, and the collections that belong with it cannot go back too.
            self.plan.fates.insert(uuid, None);
            let detail = format!(
                "its parts cannot be renamed back one by one; {}",
                self.restore_advice(new)
            );
            self.add_conflict(new, detail);
        } else if should_stay && !is_dropped && !replaces {
            self.kept_renames.insert(uuid, event);
            if current == Some(new) {
                let handle = in_mongosh(new);
                let reason = if has_later_writes {
                    "it has later writes"
                } else {
                    "its old name is in use"
                };
                let detail = format!("{reason}, so its documents are copied to {old}; afterwards run {handle}.drop()");
                self.add_conflict(new, detail);
            }
        } else if should_stay && current == Some(new) && can_stay && replaces {
            // The undo turns its documents back into those of the collection that it replaced.
            self.kept_renames.insert(uuid, event);
        } else if current != Some(new) {
            let detail = format!("it was dropped or renamed again after its rename from {old}");
            self.add_conflict(new, detail);
        } else if has_later_writes {
            let restore = self.restore_advice(old);
            self.add_conflict(new, format!("a rename back would carry later writes away; {restore}"));
        } else if self.holder(old).is_some() {
            let detail = format!("its old name {old} is in use; rename that collection, and run the undo again");
            self.add_conflict(new, detail);
        } else {
            self.plan.first.push(Action::Rename(new.clone(), old.clone()));
            self.names.insert(uuid, old);
        }
    }

    /// Whether a rename dropped another collection, and that drop is selected.
    fn replaces(&self, rename: &Event) -> bool {
        let is_of_target = |drop: &&Event| drop.at == rename.at && Some(&drop.namespace) == rename.renamed_to.as_ref();
        self.selected(Operation::Drop).iter().any(is_of_target)
    }
}
