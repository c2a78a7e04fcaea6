//! Parses a settings file into values with line numbers. [`crate::settings`] interprets the values.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;

use crate::copies::WrittenCopy;
use crate::keys::{ALERTS_EMAIL, CLUSTER_JOIN, KEYS, Key, SIGN_IN_GRANTS, STORE_COPIES};
use crate::settings::SettingsError;
use crate::sign_in::WrittenGrant;
use crate::suggest::nearest;
use crate::yaml;

/// One value as written, and its line in the file, counted from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileValue {
    /// The text.
    pub text: String,
    /// The line.
    pub line: u64,
}

/// Parses a file into values by path. `name` is only used in errors.
pub fn parse(name: &str, text: &str) -> Result<BTreeMap<&'static str, FileValue>, SettingsError> {
    let found: Option<FileEntries> = yaml::read(text).map_err(|fault| SettingsError::Syntax {
        file: name.to_owned(),
        fault,
    })?;

    let mut values = BTreeMap::new();
    for (path, value) in found.into_iter().flat_map(|found| found.0) {
        let last = path.rsplit('.').next().unwrap_or(&path);
        let line = value.as_ref().map_or_else(|| line_of(text, last), |value| value.line);
        let Some(key) = Key::named(&path) else {
            let meant = if path.contains('.') {
                nearest(&path, KEYS.iter().map(|key| key.path))
            } else {
                nearest(&path, KEYS.iter().map(Key::section))
            };
            return Err(unknown_key_error(format!("{name}:{line}"), &path, meant));
        };

        if let Some(value) = value
            && values.insert(key.path, value).is_some()
        {
            return Err(SettingsError::Twice {
                origin: format!("{name}:{line}"),
                key: key.path,
                former: key.former().unwrap_or_default(),
            });
        }
    }
    Ok(values)
}

/// Values by path, in the order of the file; an unknown path has no value.
struct FileEntries(Vec<(String, Option<FileValue>)>);

impl<'de> Deserialize<'de> for FileEntries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut found = Vec::new();
        let whole = Section {
            path: String::new(),
            found: &mut found,
        };
        whole.deserialize(deserializer)?;
        Ok(FileEntries(found))
    }
}

/// Parses the part of the file below one path. The table of keys decides what is a section and what is a value. That
/// way YAML does not convert values, and each stays the text that was written.
struct Section<'a> {
    path: String,
    found: &'a mut Vec<(String, Option<FileValue>)>,
}

/// A list of texts, joined with commas, or a single text as in other settings.
struct JoinedList(String);

impl<'de> Deserialize<'de> for JoinedList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextOrList).map(JoinedList)
    }
}

struct TextOrList;

impl<'de> Visitor<'de> for TextOrList {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a list of strings")
    }

    fn visit_str<E>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_u64<E>(self, number: u64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<String, A::Error> {
        let mut texts: Vec<String> = Vec::new();
        while let Some(text) = items.next_element()? {
            texts.push(text);
        }
        Ok(texts.join(","))
    }
}

impl<'de> DeserializeSeed<'de> for Section<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Section<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("settings, each with a name")
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(name) = entries.next_key::<String>()? {
            let path = if self.path.is_empty() {
                name
            } else {
                format!("{}.{name}", self.path)
            };

            let below = format!("{path}.");
            if KEYS.iter().any(|key| key.path.starts_with(&below)) {
                let found = &mut *self.found;
                entries.next_value_seed(Section { path, found })?;
            } else if Key::named(&path).is_some() {
                let value = next_value(&mut entries, &path)?;
                self.found.push((path, value));
            } else {
                entries.next_value::<IgnoredAny>()?;
                self.found.push((path, None));
            }
        }
        Ok(())
    }
}

/// Reads the value of the setting at `path` as a text; `None` if it has no value.
fn next_value<'de, A: MapAccess<'de>>(entries: &mut A, path: &str) -> Result<Option<FileValue>, A::Error> {
    let written = |text: String, line: u64| FileValue { text, line };

    if [CLUSTER_JOIN.path, ALERTS_EMAIL.path].contains(&path) {
        let list = entries.next_value::<Option<Spanned<JoinedList>>>()?;
        return Ok(list.map(|found| written(found.value.0, found.referenced.line())));
    }

    if path == STORE_COPIES.path {
        return next_list::<A, WrittenCopy>(entries, path, "copies");
    }
    if path == SIGN_IN_GRANTS.path {
        return next_list::<A, WrittenGrant>(entries, path, "grants");
    }

    let text = entries.next_value::<Option<Spanned<String>>>()?;
    Ok(text.map(|found| written(found.value, found.referenced.line())))
}

/// Reads a list of `items`. JSON is YAML, so the list becomes a text like that of its variable.
fn next_list<'de, A: MapAccess<'de>, T: Deserialize<'de> + serde::Serialize>(
    entries: &mut A,
    path: &str,
    items: &str,
) -> Result<Option<FileValue>, A::Error> {
    let list = entries.next_value::<Option<Spanned<Vec<T>>>>();
    let list = list
        .map_err(|error| <A::Error as serde::de::Error>::custom(format!("{path} takes a list of {items}: {error}")))?;
    Ok(list.map(|found| FileValue {
        text: serde_json::json!(found.value).to_string(),
        line: found.referenced.line(),
    }))
}

/// The first line that begins with this key, counted from 1; 1 if there is none.
fn line_of(text: &str, key: &str) -> u64 {
    let at = text
        .lines()
        .position(|line| line.trim_start().strip_prefix(key).is_some_and(|r| r.starts_with(':')));
    at.map_or(1, |n| n as u64 + 1)
}

fn unknown_key_error(origin: String, key: &str, meant: Option<&str>) -> SettingsError {
    SettingsError::UnknownKey {
        origin,
        key: yaml::without_uris(key),
        meant: meant.map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_know_their_line() {
        let values = parse(
            "f",
            "# hello\nnet:\n  listen: 127.0.0.1:7480\nhead:\n  memtableBudget: 64MiB\n",
        )
        .unwrap();
        assert_eq!(
            values["net.listen"],
            FileValue {
                text: "127.0.0.1:7480".into(),
                line: 3
            }
        );
        assert_eq!(values["head.memtableBudget"].line, 5);
        let copied = parse("f", "net:\u{a0}\n\u{a0} listen:\u{a0}127.0.0.1:7480\n").unwrap();
        assert_eq!(copied["net.listen"].text, "127.0.0.1:7480");
        let nested = parse("f", "net:\n  tls:\n    certFile: a.pem\n  listen: 127.0.0.1:1\n").unwrap();
        assert_eq!(nested["net.tls.certFile"].line, 3);
        assert_eq!(nested["net.listen"].line, 4);
    }

    #[test]
    fn numbers_are_taken_as_written() {
        assert_eq!(
            parse("f", "head:\n  blockCache: 1048576\n").unwrap()["head.blockCache"].text,
            "1048576"
        );
    }

    #[test]
    fn empty_files_and_empty_sections_say_nothing() {
        for text in [
            "",
            "---\n",
            "# only a comment\n",
            "net:\n",
            "net:\n  listen:\n",
            "net:\n  tls:\n",
        ] {
            assert_eq!(parse("f", text), Ok(BTreeMap::new()), "{text:?}");
        }
    }

    #[test]
    fn unknown_keys_are_refused_with_the_one_that_was_meant() {
        for (text, message) in [
            (
                "net:\n  lisen: x\n",
                "f:2: unknown setting net.lisen; did you mean net.listen?",
            ),
            ("\nnett:\n  listen: x\n", "f:2: unknown setting nett; did you mean net?"),
            (
                "net:\n  tls:\n    certfile: x\n",
                "f:3: unknown setting net.tls.certfile; did you mean net.tls.certFile?",
            ),
            (
                "store:\n  bucket:\n",
                "f:2: unknown setting store.bucket; `headwater explain settings` shows every one",
            ),
        ] {
            assert_eq!(parse("f", text).unwrap_err().to_string(), message);
        }
    }

    #[test]
    fn a_fault_names_its_line_and_shows_no_value() {
        for (text, line) in [
            ("store:\n  uri: s3://ID:secret@b/p\n  oplogUri: a: b\n", 3),
            ("store:\n\turi: s3://ID:secret@b/p\n", 2),
            ("store: s3://ID:secret@b/p\n", 1),
            ("net:\n  listen: x\nstore:\n  uri: [secret]\n", 4),
            ("store:\n  uri: \"s3://ID:secret@b/p\n", 2),
            ("alerts:\n  webhook: secret\n  webhook: secret\n", 3),
        ] {
            let error = parse("f", text).unwrap_err().to_string();
            assert!(
                !error.contains("secret") && error.contains(&format!("line {line}")),
                "{error}"
            );
        }
    }

    #[test]
    fn what_is_not_laid_out_as_the_example_is_refused() {
        for text in [
            "net: 7\n",
            "- a\n",
            "net:\n  listen: [1, 2]\n",
            "net:\n  tls: x\n",
            "net:\n  listen: a\n  listen: b\n",
            "net: {",
        ] {
            assert!(
                matches!(parse("f", text), Err(SettingsError::Syntax { .. })),
                "{text:?}"
            );
        }
    }
}
