//! Reads YAML that people write: the settings file, `store.copies`, and the file of `headwater apply`.

use headwater_model::written;
use serde::de::{Deserialize, DeserializeOwned, Deserializer};
use serde_saphyr::Spanned;

/// Messages that the parser addresses to programmers, and what users read instead.
const REWORDED: [(&str, &str); 5] = [
    ("expected sequence start", "expected a list, such as [a, b]"),
    (", set DuplicateKeyPolicy in Options if acceptable", ""),
    (
        "use from_str_multiple or from_str_multiple_with_options",
        "merge them by removing the ---",
    ),
    (
        "expected mapping start",
        "expected indented `key: value` lines, but found a list, a single value or nothing",
    ),
    ("expected string scalar", "expected a single value"),
];

/// Parses one document; `None` if the text has only comments. An error names the line, and shows no secret.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<Option<T>, String> {
    // Text copied from a web page may contain no-break spaces, which YAML does not accept as spaces.
    let text = text.replace('\u{a0}', " ");
    let is_blank = |line: &str| line.is_empty() || line.starts_with('#') || line == "---";
    if text.lines().map(str::trim).all(is_blank) {
        return Ok(None);
    }

    // Thousands of deployments may share one anchor. The limits on nodes and events still end a file whose anchors multiply.
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false, max_merge_keys: 50_000, max_nodes: 500_000 },
    };
    // An error comes without its snippet, since the lines around it may contain a password.
    serde_saphyr::from_str_with_options(&text, options)
        .map(Some)
        .map_err(|error| explain(&error.without_snippet().to_string(), &text))
}

/// Rewords a message of the parser for users, and adds the first common mistake in the text.
fn explain(message: &str, text: &str) -> String {
    let mut message = without_uris(message);
    for (from, to) in REWORDED {
        message = message.replace(from, to);
    }

    for (number, line) in (1..).zip(text.lines()) {
        if let Some(advice) = common_mistake(line) {
            return format!("{message}; line {number} {advice}");
        }
    }
    message
}

/// Hides URIs in a message. One that is misplaced becomes a key or another value, which errors quote.
pub fn without_uris(message: &str) -> String {
    let words = message
        .split(' ')
        .map(|word| if word.contains("://") { "***" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

/// A common mistake that the parser's message does not explain.
fn common_mistake(line: &str) -> Option<&'static str> {
    let content = line.trim_start();
    let lacks_space = content.split_once(':').is_some_and(|(key, value)| {
        key.chars().all(char::is_alphabetic)
            && value.starts_with(|c: char| !c.is_whitespace())
            && !value.starts_with("//")
    });

    if content.starts_with("```") {
        Some("is a Markdown code fence: remove it")
    } else if !content.is_empty() && line.trim_start_matches(' ').starts_with('\t') {
        Some("is indented with a tab: use spaces")
    } else if [" *.", "[*.", ",*."].iter().any(|start| content.contains(start)) {
        Some("has a value that begins with *: put it in quotes")
    } else {
        lacks_space.then_some("needs a space after the first colon")
    }
}

/// A value as it was written, so that YAML converts neither `no` nor `02:00`. The default stands for an absent key.
#[derive(Default)]
pub struct Scalar(Option<Spanned<Option<String>>>);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Spanned::deserialize(deserializer).map(|found| Scalar(Some(found)))
    }
}

impl Scalar {
    /// Parses the value of `key`. An empty one is an error: it is mostly a variable that a template did not fill in.
    pub fn get<T>(&self, key: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<Option<T>, String> {
        let Some(found) = &self.0 else { return Ok(None) };
        let parsed = match written::value(found.value.as_deref().unwrap_or_default()) {
            "" => Err("the value is empty; write one, or remove the key".to_owned()),
            text => parse(text).map(Some),
        };
        parsed.map_err(|error| format!("{key} at line {}: {}", found.referenced.line(), without_uris(&error)))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn common_slips_are_named_without_the_secret() {
        for (text, cause) in [
            ("```yaml\nnet:\n```\n", "line 1 is a Markdown code fence"),
            ("net:\n\tlisten: x\n", "line 2 is indented with a tab"),
            ("store:\n  uri:s3://ID:hush@b\n", "line 2 needs a space"),
            ("store: {uri:s3://ID:hush@b}\n", "***"),
            ("store: {copies: [{uri:s3://ID:hush@b}]}\n", "***"),
            ("net:\n  - listen: x\n", "`key: value` lines"),
            ("net: {listen: [x]}", "expected a single value"),
            ("net:\nnet:\n", "net at line 2"),
            ("net: {}\n---\nnode: {}\n", "merge them"),
        ] {
            let error = crate::file::parse("f", text).unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn typographic_quotes_are_no_part_of_the_values_of_a_copy() {
        let read = crate::copies::copies;
        assert_eq!(
            read("[{name: v, uri: file:/v, interval: “5m”, extendLocks: “off”, retention: {daily:\u{a0}“3d”}}]")
                .unwrap(),
            read("[{name: v, uri: file:/v, interval: 5m, retention: {daily: 3}}]").unwrap()
        );
    }
}
