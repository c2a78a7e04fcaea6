//! Tries the rules of a request for its plan, so that a misspelt one stops the restore before its first write.

use std::collections::BTreeSet;

use headwater_backup::replica_set::scratch::scratch_in_memory;
use headwater_model::{CollectionUuid, Feature, Level, readable};
use headwater_point_in_time::materialize::Extent;
use headwater_point_in_time::routing::Repeats;
use headwater_point_in_time::rules::{Origin, RuleSet, Ruled, warnings};
use headwater_point_in_time::skipping::Skipped;
use headwater_protocol::admin::{RestorePlanView, RestoreRequest, RestoreRules};
use headwater_protocol::error::RequestError;
use headwater_restorable::subject::Subject;

use crate::open::Opening;
use crate::target::RestoreContents;

/// The documents on which a plan tries its rules. A user waits for them, and a bucket gives so many in a few seconds.
const RULES_TRIAL_BYTES: u64 = 64 << 20;

/// The rules of a request whose point in time is fixed.
pub(crate) struct Trial<'a> {
    pub subject: &'a Subject,
    pub request: &'a RestoreRequest,
    pub rules: &'a RestoreRules,
}

impl Trial<'_> {
    /// Opens the documents that the rules look at, and those of `further` collections.
    pub async fn open(
        &self,
        outline: &RestoreContents,
        view: &RestorePlanView,
        further: &BTreeSet<CollectionUuid>,
    ) -> Result<Ruled, RequestError> {
        let origin = Origin {
            version: &outline.version,
            seconds: view.at.t,
        };
        let set = RuleSet::new(self.rules, &outline.source.collections(), &outline.chosen, origin)
            .map_err(RequestError::invalid)?;
        if self.request.follow.is_some() && !set.followed().is_empty() {
            return Err(RequestError::invalid(
                "--follow cannot filter the files of GridFS, since a change of a file would decide about its unchanged chunks; \
                 keep all files, or leave their two collections out with --ns-exclude",
            ));
        }

        let wanted = &set.tried() | further;
        if wanted.is_empty() {
            return Ok(Ruled::new(outline.source.clone(), set).await?);
        }

        let opening = Opening {
            subject: self.subject,
            request: self.request,
            restore: None,
            scratch: scratch_in_memory(self.subject.anchor()).await?,
            skipped: &Skipped::of(self.request),
        };
        let (source, _) = opening.source(Extent::Sampled(wanted), Repeats::Unnoticed).await?;
        Ok(Ruled::new(source, set).await?)
    }

    /// Rejects the plan, or adds the rules to it.
    pub async fn run(&self, ruled: &Ruled, view: &mut RestorePlanView) -> Result<(), RequestError> {
        let mut shown = ruled.rules.view(self.rules);
        ruled.try_for_plan(&mut shown, RULES_TRIAL_BYTES).await?;
        view.rules = Some(shown);

        let level = self.subject.anchor().ctx.control.state().level;
        view.remarks.splice(..0, self.remarks(&ruled.rules, level));
        Ok(())
    }

    fn remarks(&self, set: &RuleSet, level: Level) -> Vec<String> {
        let mut remarks = warnings(self.request);
        remarks.extend(set.version_warning.clone());

        if self.request.to.is_streamed() && !set.validators.is_empty() {
            let names = readable::some_of(
                set.validators.iter().map(|validator| &validator.to),
                set.validators.len(),
            );
            remarks.push(format!(
                "documents of {names} may fail their validator after the rules; only --to-uri checks that"
            ));
        }
        if !level.has(Feature::RulesVersion2) && !set.followed().is_empty() {
            remarks.push(
                "if a daemon of 0.4.0 carries this restore out, the chunks of GridFS do not follow their files; finish the upgrade \
                 first, or use --store"
                    .to_owned(),
            );
        }
        remarks
    }
}
