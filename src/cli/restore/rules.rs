//! `restore --filter` and `--rules`: reads the file, checks that the daemon applies it, and shows it in the plan.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_config::settings::on_or_off;
use headwater_config::yaml::{self, Scalar};
use headwater_host::real::read_text;
use headwater_model::written;
use headwater_protocol::admin::{
    Mask, MaskKind, MaskSecret, OtherCollections, RestorePlanView, RestoreRule, RestoreRules,
};
use serde::Deserialize;
use serde_json::Value;

use crate::cli::past::printable;
use crate::cli::{typed, uri};
use crate::output::pairs;

/// The plan shows so much of a rule, whose filter may list hundreds of ids.
const RULE_WIDTH: usize = 200;

/// The options that keep some documents, or mask values.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Some documents, or masked ones")]
pub struct RuleOptions {
    /// Restore only the documents that match this filter, in every selected collection
    #[arg(long, value_name = "FILTER", conflicts_with = "rules")]
    filter: Option<String>,
    /// YAML file that gives each collection its filter, the fields that it keeps, and its masks
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    rules: Option<PathBuf>,
    /// Let --drop replace whole collections in a protected source with what --filter or --rules keep
    #[arg(long, requires = "drop")]
    pub replace_in_source: bool,
}

impl RuleOptions {
    /// The rules of the request.
    pub fn read(&self) -> Outcome<Option<RestoreRules>> {
        let Some(path) = &self.rules else {
            let rule = |filter: &String| RestoreRule {
                ns: "*".to_owned(),
                filter: Some(filter.clone()),
                ..RestoreRule::default()
            };
            return Ok(self.filter.as_ref().map(|filter| RestoreRules {
                rules: vec![rule(filter)],
                ..RestoreRules::default()
            }));
        };
        let text = read_text(path).map_err(|e| file_error("read", path, &e))?;
        let secret_in = |name: &str| uri::secret_in_file(&path.with_file_name(name)).map_err(|failure| failure.message);
        parse(&text, &secret_in).map(Some).map_err(|why| {
            CommandError::new(Exit::Usage, format!("{}: {why}", path.display()))
                .help("nothing was restored; docs/guides/masking.md describes the file")
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct File {
    secret_file: Scalar,
    secret_env: Scalar,
    others: Scalar,
    rules: Vec<Rule>,
}

/// A key without a value is `Some(Null)`: it is mostly a line that lost its indentation, and must not pass for no mask.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Rule {
    ns: Scalar,
    #[serde(deserialize_with = "present")]
    filter: Option<Value>,
    #[serde(deserialize_with = "present")]
    only: Option<Vec<Scalar>>,
    #[serde(deserialize_with = "present")]
    mask: Option<BTreeMap<String, Value>>,
}

fn present<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

fn parse(text: &str, secret_in: &dyn Fn(&str) -> Result<String, String>) -> Result<RestoreRules, String> {
    let file = yaml::read::<File>(text)?.filter(|file| !file.rules.is_empty());
    let file = file.ok_or("the file has no rules; name at least one under `rules:`")?;
    // A misplaced secret must not be quoted.
    let of_file = file.secret_file.get("secretFile", |name| {
        secret_in(name)
            .map_err(|_| "the file is missing, unreadable or empty; its path is relative to the rules".to_owned())
    });
    let of_variable = file.secret_env.get("secretEnv", |name| {
        uri::secret_in_variable(name).ok_or_else(|| "that variable is unset or empty".to_owned())
    });
    let secret = match (of_file?, of_variable?) {
        (Some(_), Some(_)) => return Err("set only one of secretFile and secretEnv".to_owned()),
        (one, other) => one.or(other),
    };
    let others = file.others.get("others", |text| match text.to_lowercase().as_str() {
        "reject" => Ok(OtherCollections::Reject),
        "keep" => Ok(OtherCollections::Keep),
        "empty" => Ok(OtherCollections::Empty),
        _ => Err("write reject, keep or empty".to_owned()),
    });
    Ok(RestoreRules {
        secret: secret.map(|secret| MaskSecret(secret.trim().to_owned())),
        others: others?.unwrap_or_default(),
        rules: file.rules.iter().map(Rule::parse).collect::<Result<_, _>>()?,
    })
}

impl Rule {
    fn parse(&self) -> Result<RestoreRule, String> {
        let ns = self.ns.get("ns", super::pattern)?.ok_or("a rule has no ns")?;
        let named = |why: &str| format!("the rule for {ns}: {why}");
        if self.only.as_ref().is_some_and(Vec::is_empty) || self.mask.as_ref().is_some_and(BTreeMap::is_empty) {
            return Err(named("only or mask is empty; fill it, or remove the key"));
        }
        let filter = match &self.filter {
            None => None,
            Some(Value::String(text)) => Some(written::value(text).to_owned()),
            // YAML would make a string of ObjectId("…"), and a $nin would then exclude nobody.
            Some(_) => return Err(named("put the filter in quotes, as in filter: \"{tenant: 7}\"")),
        };
        let only = self.only.iter().flatten();
        let only = only.filter_map(|path| path.get("only", |path| Ok(path.to_owned())).transpose());
        let masks = self.mask.iter().flatten();
        let masks = masks.map(|(path, with)| mask(written::value(path), with).map_err(|why| named(&why)));
        Ok(RestoreRule {
            filter,
            only: only.collect::<Result<_, _>>()?,
            mask: masks.collect::<Result<_, _>>()?,
            ns,
        })
    }
}

fn mask(path: &str, written_as: &Value) -> Result<Mask, String> {
    let unknown = || {
        format!(
            "the mask of {path} is unknown; write remove, hash, email or {{set: VALUE}}, and a nested field as parent.field"
        )
    };
    let (with, optional) = match written_as {
        Value::String(text) => {
            let text = written::value(text).to_lowercase();
            let mut words = Vec::from_iter(text.split([' ', ',']).filter(|word| !word.is_empty()));
            let optional = words.extract_if(.., |word| *word == "optional").count() > 0;
            match words[..] {
                ["remove"] => (MaskKind::Remove, optional),
                ["hash"] => (MaskKind::Hash, optional),
                ["email"] => (MaskKind::Email, optional),
                _ => return Err(unknown()),
            }
        }
        Value::Object(keys) if keys.keys().all(|key| key == "set" || key == "optional") => {
            let optional = keys
                .get("optional")
                .map(|value| on_or_off(written::value(&value.to_string())));
            let value = keys.get("set").ok_or_else(unknown)?;
            (MaskKind::Set(value.to_string()), optional.transpose()?.unwrap_or(false))
        }
        _ => return Err(unknown()),
    };
    let path = path.to_owned();
    Ok(Mask { path, with, optional })
}

/// The rule of each collection, up to `most`; empty without rules.
pub fn text(plan: &RestorePlanView, most: usize) -> String {
    let Some(rules) = &plan.rules else {
        return String::new();
    };
    let mut lines = Vec::new();
    let names = Vec::from_iter(rules.collections.iter().take(most).map(|one| printable(&one.namespace)));
    for (one, name) in rules.collections.iter().zip(&names) {
        let dots = if one.rule.chars().count() > RULE_WIDTH {
            "…"
        } else {
            ""
        };
        lines.push((name.as_str(), printable(&format!("{:.RULE_WIDTH$}{dots}", one.rule))));
        lines.extend(
            one.example
                .iter()
                .map(|example| ("", printable(&format!("example: {example}")))),
        );
    }
    format!(
        "\n\nThe counts above are those before these rules:\n{}",
        pairs(&lines).trim_end()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(text: &str) -> Result<Value, String> {
        let secret_in = |name: &str| {
            (name == "staging.secret")
                .then(|| "hush".to_owned())
                .ok_or(name.to_owned())
        };
        parse(text, &secret_in).map(|rules| json!(rules))
    }

    #[test]
    fn the_file_is_read_as_people_write_it() {
        let text = "secretFile: “staging.secret”\r\nothers: Empty\r\nrules:\r\n- ns:\u{a0}shop.users\r\n  filter: \"{tenant: 7}\"\r\n  \
                    only: [a, b.c]\r\n  mask: {a: Hash optional, \"b.c\": {set: null}, d: {set: \"no\", optional: yes}}\r\n";
        let masks = json!([
            { "path": "a", "with": "hash", "optional": true },
            { "path": "b.c", "with": { "set": "null" } },
            { "path": "d", "with": { "set": "\"no\"" }, "optional": true },
        ]);
        let rule = json!({ "ns": "shop.users", "filter": "{tenant: 7}", "only": ["a", "b.c"], "mask": masks });
        assert_eq!(
            parsed(text),
            Ok(json!({ "secret": "hush", "others": "empty", "rules": [rule] }))
        );
    }

    #[test]
    fn a_slip_never_passes_for_a_rule_without_masks() {
        for (text, cause) in [
            ("", "has no rules"),
            ("rules:\n- ns: a.b\n  masks: {a: hash}", "unknown field `masks`"),
            ("rules:\n- ns: a.b\n  mask:\n", "or nothing at line 3"),
            ("rules:\n- ns: a.b\n  mask: {}", "is empty"),
            ("rules:\n- ns: a.b\n  only: []", "is empty"),
            ("rules:\n- ns: a.b\n  only:\n", ""),
            ("rules:\n- ns: a.b\n  filter:\n", "in quotes"),
            ("rules:\n- ns: a.b\n  filter: {a: 1}", "in quotes"),
            ("rules:\n- ns: a.b\n  mask: {a: }", "is unknown"),
            ("rules:\n- ns: a.b\n  mask: {a: {b: hash}}", "parent.field"),
            ("rules:\n- ns: a.b\n  mask: {a: hash}\n  mask: {b: hash}", "mask"),
            ("rules:\n- ns: a.b\n- mask: {a: hash}", "has no ns"),
            ("secretFile: hush\nrules:\n- ns: a.b", "is missing"),
            ("secret: hush\nrules:\n- ns: a.b", "secretFile"),
        ] {
            let error = parsed(text).unwrap_err();
            assert!(error.contains(cause) && !error.contains("hush"), "{text}: {error}");
        }
    }

    #[test]
    fn the_schema_has_the_keys_of_the_file() {
        let schema: Value = serde_json::from_str(include_str!("../../../config/restore-rules.schema.json")).unwrap();
        let of_rule = &schema["properties"]["rules"]["items"];
        for (schema, text) in [(&schema, "zzz: 1"), (of_rule, "rules: [{zzz: 1}]")] {
            let keys = Vec::from_iter(schema["properties"].as_object().unwrap().keys().cloned());
            let error = parsed(text).unwrap_err().replace('`', "");
            assert!(error.contains(&format!("one of {} at", keys.join(", "))), "{error}");
        }
    }
}
