//! Reports the documents that fail their validator after the rules. A restore writes past validators, but applications do not.

use headwater_point_in_time::rules::RuleSet;
use headwater_protocol::admin::WARNING;
use headwater_restore::load::{LoadError, Loaded, Target};

/// Adds them to the result of a load. Where the target would reject their updates, version 2 counts the restore as incomplete.
pub async fn report(rules: &RuleSet, target: &Target, loaded: &mut Loaded) -> Result<(), LoadError> {
    let mut warnings = Vec::new();
    for validator in &rules.validators {
        let to = &validator.to;
        let count = match target.count_failing(to, &validator.conditions).await? {
            Some(0) => continue,
            Some(count) => count,
            None => {
                warnings.push(format!(
                    "{WARNING}the target could not check {to} against its validator"
                ));
                continue;
            }
        };

        // An `_id` may be personal data, which no result has. So a query names the documents.
        let finding = format!(
            "{count} documents fail its validator after the rules; in its database, \
             db.getCollection({0:?}).find({{$nor: [db.getCollectionInfos({{name: {0:?}}})[0].options.validator]}})",
            to.coll
        );
        if rules.is_strict && validator.rejects_updates {
            loaded.left_out.push(format!("the validity of {to}: {finding}"));
        } else {
            warnings.push(format!("{WARNING}{to}: {finding}"));
        }
    }

    loaded.remarks.splice(..0, warnings);
    Ok(())
}
