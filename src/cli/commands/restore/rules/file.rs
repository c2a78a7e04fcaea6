//! Reads the file of `restore --rules`.

use std::collections::BTreeMap;
use std::path::Path;

use headwater_config::settings::on_or_off;
use headwater_config::yaml::{self, Scalar};
use headwater_model::written;
use headwater_protocol::admin::{Mask, MaskKind, MaskSecret, OtherCollections, RestoreRule, RestoreRules};
use serde::Deserialize;
use serde_json::Value;

use super::list::{self, IdType};
use crate::cli::commands::restore::pattern;
use crate::cli::support::uri;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct File {
    version: Scalar,
    secret_file: Scalar,
    secret_env: Scalar,
    others: Scalar,
    lists: BTreeMap<String, List>,
    rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct List {
    file: Scalar,
    r#type: Scalar,
    column: Scalar,
}

/// A key without a value is `Some(Null)`: it is mostly a line that lost its indentation, and must not pass for no mask.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    ns: Scalar,
    #[serde(deserialize_with = "present")]
    filter: Option<Value>,
    #[serde(deserialize_with = "present")]
    only: Option<Vec<Scalar>>,
    #[serde(deserialize_with = "present")]
    mask: Option<BTreeMap<String, Value>>,
    #[serde(deserialize_with = "present")]
    spare: Option<Value>,
    may_be_absent: Vec<Scalar>,
    unmasked: Vec<Scalar>,
}

fn present<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// `path` is that of the file. The files that it names are relative to it.
pub fn parse(text: &str, path: &Path) -> Result<RestoreRules, String> {
    let file = yaml::read::<File>(text)?.filter(|file| !file.rules.is_empty());
    let file = file.ok_or("the file has no rules; name at least one under `rules:`")?;

    let secret = file.read_secret(path)?;
    let is_version_2 = file.version.get("version", parse_version)? == Some(2);

    let mut lists = BTreeMap::new();
    for (name, list) in &file.lists {
        let values = list.read(path).map_err(|reason| format!("the list {name}: {reason}"))?;
        lists.insert(name.clone(), values);
    }

    Ok(RestoreRules {
        // Version 1 is sent as no `version` at all, since a daemon of 0.4.0 does not know that field.
        version: is_version_2.then_some(2),
        lists,
        secret: secret.map(|secret| MaskSecret(secret.trim().to_owned())),
        others: file.others.get("others", parse_others)?.unwrap_or_default(),
        rules: file
            .rules
            .iter()
            .map(|rule| rule.parse(is_version_2))
            .collect::<Result<_, _>>()?,
    })
}

fn parse_version(text: &str) -> Result<u32, String> {
    match text {
        "1" => Ok(1),
        "2" => Ok(2),
        _ => Err("this release knows 1 and 2; write 2".to_owned()),
    }
}

fn parse_others(text: &str) -> Result<OtherCollections, String> {
    match text.to_lowercase().as_str() {
        "reject" => Ok(OtherCollections::Reject),
        "keep" => Ok(OtherCollections::Keep),
        "empty" => Ok(OtherCollections::Empty),
        _ => Err("write reject, keep or empty".to_owned()),
    }
}

impl File {
    /// The secret from `secretFile` or `secretEnv`. Errors do not repeat those values, since a user may have put the secret
    /// itself there.
    fn read_secret(&self, rules_path: &Path) -> Result<Option<String>, String> {
        let from_file = self.secret_file.get("secretFile", |name| {
            uri::secret_in_file(&rules_path.with_file_name(name))
                .map_err(|_| "the file is missing, unreadable or empty; its path is relative to the rules".to_owned())
        })?;
        let from_variable = self.secret_env.get("secretEnv", |name| {
            uri::secret_in_variable(name).ok_or_else(|| "that variable is unset or empty".to_owned())
        })?;

        if from_file.is_some() && from_variable.is_some() {
            return Err("set only one of secretFile and secretEnv".to_owned());
        }
        Ok(from_file.or(from_variable))
    }
}

impl List {
    fn read(&self, rules_path: &Path) -> Result<Vec<String>, String> {
        let path = self
            .file
            .get("file", |name| Ok(rules_path.with_file_name(name)))?
            .ok_or("it names no file")?;
        let id_type = self
            .r#type
            .get("type", IdType::parse)?
            .ok_or_else(|| format!("it has no type; {}", IdType::CHOICES))?;
        let column = self.column.get("column", |name| Ok(name.to_owned()))?;

        let values = list::read(&path).and_then(|text| list::values(&text, id_type, column.as_deref()));
        values.map_err(|reason| format!("{}: {reason}", path.display()))
    }
}

impl Rule {
    fn parse(&self, is_version_2: bool) -> Result<RestoreRule, String> {
        let ns = self.ns.get("ns", pattern)?.ok_or("a rule has no ns")?;
        let in_this_rule = |reason: &str| format!("the rule for {ns}: {reason}");
        if self.only.as_ref().is_some_and(Vec::is_empty) || self.mask.as_ref().is_some_and(BTreeMap::is_empty) {
            return Err(in_this_rule("only or mask is empty; fill it, or remove the key"));
        }

        let masks = self.mask.iter().flatten();
        let masks = masks.map(|(path, definition)| {
            parse_mask(written::value(path), definition, is_version_2).map_err(|reason| in_this_rule(&reason))
        });
        Ok(RestoreRule {
            filter: filter("filter", self.filter.as_ref()).map_err(|reason| in_this_rule(&reason))?,
            only: paths("only", self.only.as_deref().unwrap_or_default())?,
            mask: masks.collect::<Result<_, _>>()?,
            spare: filter("spare", self.spare.as_ref()).map_err(|reason| in_this_rule(&reason))?,
            may_be_absent: paths("mayBeAbsent", &self.may_be_absent)?,
            unmasked: paths("unmasked", &self.unmasked)?,
            ns,
        })
    }
}

fn filter(key: &str, value: Option<&Value>) -> Result<Option<String>, String> {
    match value {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(written::value(text).to_owned())),
        // YAML would make a string of ObjectId("…"), and a $nin would then exclude nobody.
        Some(_) => Err(format!("put the filter in quotes, as in {key}: \"{{tenant: 7}}\"")),
    }
}

fn paths(key: &str, all: &[Scalar]) -> Result<Vec<String>, String> {
    all.iter()
        .filter_map(|path| path.get(key, |path| Ok(path.to_owned())).transpose())
        .collect()
}

/// Parses the mask of one field: words such as `hash, optional`, or `{set: VALUE}` with its options.
fn parse_mask(path: &str, definition: &Value, is_version_2: bool) -> Result<Mask, String> {
    let unknown = || {
        format!(
            "the mask of {path} is unknown; write remove, hash, email or {{set: VALUE}}, and a nested field as parent.field"
        )
    };

    let (kind, optional) = match definition {
        Value::String(text) => {
            let text = written::value(text).to_lowercase();
            let mut words = Vec::from_iter(text.split([' ', ',']).filter(|word| !word.is_empty()));
            let optional = words.contains(&"optional");
            words.retain(|word| *word != "optional");
            match words[..] {
                ["remove"] => (MaskKind::Remove, optional),
                ["hash"] => (MaskKind::Hash, optional),
                ["email"] => (MaskKind::Email, optional),
                _ => return Err(unknown()),
            }
        }
        Value::Object(keys)
            if keys
                .keys()
                .all(|key| matches!(key.as_str(), "set" | "optional" | "changeType")) =>
        {
            let value = keys.get("set").ok_or_else(unknown)?;
            let value = if is_version_2 {
                to_mongosh_syntax(value)
            } else {
                value.to_string()
            };
            (MaskKind::Set(value), is_on(definition, "optional")?)
        }
        _ => return Err(unknown()),
    };

    Ok(Mask {
        path: path.to_owned(),
        with: kind,
        optional,
        change_type: is_on(definition, "changeType")?,
    })
}

fn is_on(mask: &Value, key: &str) -> Result<bool, String> {
    match mask.get(key) {
        // YAML may have read a boolean or a string. Both are written as JSON, and `written::value` removes a string's quotes.
        Some(value) => on_or_off(written::value(&value.to_string())),
        None => Ok(false),
    }
}

/// Writes the value of `set` in the syntax of mongosh. A YAML string becomes a quoted string, unless it looks like a call such as
/// `ISODate(…)`, which passes unchanged. So does `"ISODate(…)"` with quotes of its own: that is how users write such a string.
fn to_mongosh_syntax(value: &Value) -> String {
    match value {
        Value::String(text) if is_call(text.trim_start_matches(['\'', '"'])) => text.clone(),
        Value::Array(elements) => format!(
            "[{}]",
            Vec::from_iter(elements.iter().map(to_mongosh_syntax)).join(", ")
        ),
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| format!("{}: {}", Value::from(name.as_str()), to_mongosh_syntax(value)));
            format!("{{{}}}", Vec::from_iter(fields).join(", "))
        }
        plain => plain.to_string(),
    }
}

fn is_call(text: &str) -> bool {
    let Some((name, _)) = text.trim_start_matches("new ").split_once('(') else {
        return false;
    };
    name.starts_with(char::is_alphabetic) && name.chars().all(|c| c.is_alphanumeric() || c == '.')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(text: &str) -> Result<Value, String> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("staging.secret"), "hush").unwrap();
        parse(text, &directory.path().join("rules.yaml")).map(|rules| json!(rules))
    }

    #[test]
    fn only_version_2_reads_the_value_of_set_as_filters_do() {
        for (version, written, wanted) in [
            (1, "ISODate('1990-01-01')", "\"ISODate('1990-01-01')\""),
            (2, "ISODate('1990-01-01')", "ISODate('1990-01-01')"),
            (2, "{at: [NumberLong(0)]}", "{\"at\": [NumberLong(0)]}"),
            (2, "Jane Doe (masked)", "\"Jane Doe (masked)\""),
            (2, "'[redacted]'", "\"[redacted]\""),
            (2, "'{}'", "\"{}\""),
            (2, "\"'a'\"", "\"'a'\""),
            (2, "\"'Long(0)'\"", "'Long(0)'"),
            (2, "'00000'", "\"00000\""),
        ] {
            let rules = parsed(&format!(
                "version: {version}\nrules:\n- ns: a.b\n  mask: {{a: {{set: {written}}}}}"
            ));
            assert_eq!(rules.unwrap()["rules"][0]["mask"][0]["with"]["set"], wanted);
        }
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
            ("version: 3\nrules:\n- ns: a.b", "knows 1 and 2"),
            ("lists: {a: {file: a.txt}}\nrules:\n- ns: a.b", "has no type"),
            ("rules:\n- ns: a.b\n  spare: {a: 1}", "in quotes"),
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
        let schema: Value =
            serde_json::from_str(include_str!("../../../../../config/restore-rules.schema.json")).unwrap();
        let of_rule = &schema["properties"]["rules"]["items"];
        for (schema, text) in [(&schema, "zzz: 1"), (of_rule, "rules: [{zzz: 1}]")] {
            let keys = Vec::from_iter(schema["properties"].as_object().unwrap().keys().cloned());
            let error = parsed(text).unwrap_err().replace('`', "");
            assert!(error.contains(&format!("one of {} at", keys.join(", "))), "{error}");
        }
    }
}
