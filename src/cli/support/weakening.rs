//! Says how a change of settings weakens the protection of a deployment, so that a terminal can ask first. No I/O.

use headwater_model::retention::{PERIODS, Retention};
use headwater_model::{DeploymentName, NamespaceFilter};

/// The periods that get shorter; `None` if none does.
pub fn of_retention(name: &DeploymentName, before: Retention, after: Retention) -> Option<String> {
    let mut shorter = Vec::new();
    for period in PERIODS.iter().filter(|period| period.of(after) < period.of(before)) {
        let unit = period.unit.suffix();
        shorter.push(format!(
            "{} from {}{unit} to {}{unit}",
            period.name,
            period.of(before),
            period.of(after)
        ));
    }
    if shorter.is_empty() {
        return None;
    }
    Some(format!(
        "This shortens the retention of {name}: {}.",
        shorter.join(", ")
    ))
}

/// `None` if the patterns alone show that no collection leaves the backup.
pub fn of_filter(name: &DeploymentName, before: &NamespaceFilter, after: &NamespaceFilter) -> Option<String> {
    let excludes_more = after.exclude.iter().any(|pattern| !before.exclude.contains(pattern));
    let drops_an_include = before.include.iter().any(|pattern| !after.include.contains(pattern));
    let includes_less = !after.include.is_empty() && (before.include.is_empty() || drops_an_include);

    if !excludes_more && !includes_less {
        return None;
    }
    Some(format!(
        "The backup of {name} will keep {after}. Until now, it has kept {before}."
    ))
}

/// What `--new-source` ends.
pub fn of_new_source(name: &DeploymentName) -> String {
    format!(
        "The backup of {name} starts over from the new source. New writes are not protected until its initial sync ends."
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_filter_that_may_keep_less_needs_a_question() {
        let widest_first = [
            json!({}),
            json!({ "include": ["a.*", "b.*"] }),
            json!({ "include": ["a.*"] }),
            json!({ "include": ["a.*"], "exclude": ["a.logs"] }),
        ];
        let filters = widest_first.map(|filter| serde_json::from_value::<NamespaceFilter>(filter).unwrap());

        for (from, before) in filters.iter().enumerate() {
            for (to, after) in filters.iter().enumerate() {
                let question = of_filter(&"shop".parse().unwrap(), before, after);
                assert_eq!(question.is_some(), to > from, "{before} to {after}");
            }
        }
    }
}
