//! Documents in Extended JSON as rows of a table or of CSV. Integers are never parsed as doubles, which could round them.

pub mod export;

use serde::de::IgnoredAny;

/// The fields of a JSON object without white space, each with the text of its value.
pub fn fields(document: &str) -> Vec<(String, &str)> {
    let mut fields = Vec::new();
    let mut rest = document.strip_prefix('{').unwrap_or_default();
    while let Some((name, after)) = first_value(rest)
        && let Some((value, after)) = first_value(after)
    {
        fields.push((cell(name), value));
        rest = after;
    }
    fields
}

/// The texts of the items of a JSON array without white space.
fn items(array: &str) -> impl Iterator<Item = &str> {
    let first = array.strip_prefix('[').and_then(first_value);
    std::iter::successors(first, |(_, rest)| first_value(rest)).map(|(item, _)| item)
}

/// The first JSON value, and what follows the separator after it.
fn first_value(text: &str) -> Option<(&str, &str)> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, rest) = text.split_at_checked(values.byte_offset())?;
    Some((value, rest.get(1..)?))
}

/// The text of the value at a name or a dotted path. In an array, a number is a position.
pub fn value_at<'a>(fields: &[(String, &'a str)], path: &str) -> Option<&'a str> {
    fields
        .iter()
        .find_map(|(name, value)| match path.strip_prefix(name.as_str())? {
            "" => Some(*value),
            rest => {
                let below = rest.strip_prefix('.')?;
                let mut members = self::fields(value);
                members.extend(items(value).enumerate().map(|(index, item)| (index.to_string(), item)));
                value_at(&members, below)
            }
        })
}

/// The names of all fields, in the order of their first occurrence.
pub fn names(documents: &[String]) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    let all = documents
        .iter()
        .flat_map(|document| fields(document))
        .map(|(name, _)| name);
    all.filter(|name| seen.insert(name.clone())).collect()
}

/// The cells of a document; those of missing fields are empty.
pub fn row(fields: &[(String, &str)], columns: &[String], cell: fn(&str) -> String) -> Vec<String> {
    columns
        .iter()
        .map(|path| value_at(fields, path).map(cell).unwrap_or_default())
        .collect()
}

/// Strings, ObjectIds, dates and decimals as plain text; all else as JSON.
pub fn cell(value: &str) -> String {
    let wrappers = ["{\"$oid\":", "{\"$date\":", "{\"$numberDecimal\":"];
    let inner = wrappers
        .iter()
        .find_map(|prefix| value.strip_prefix(prefix)?.strip_suffix('}'));
    serde_json::from_str(inner.unwrap_or(value)).unwrap_or_else(|_| value.to_owned())
}

/// A line of CSV, quoted as in RFC 4180, and wherever mongoexport quotes.
pub fn csv(cells: &[String]) -> String {
    // Readers skip an empty line, so a single empty cell needs quotes too.
    let needs_quotes = |cell: &str| {
        cell.contains([',', '"', '\n', '\r']) || cell.starts_with(char::is_whitespace) || cell == r"\." || cells == [""]
    };
    let quoted = cells.iter().map(|cell| {
        if needs_quotes(cell) {
            format!("\"{}\"", cell.replace('"', "\"\""))
        } else {
            cell.clone()
        }
    });
    quoted.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_digits_and_are_quoted_where_needed() {
        let document = r#"{"_id":{"$oid":"ab"},"a\"":"x,\n","n":0.30000000000000004,"o":{"p":[1,{}],"q":null}}"#;
        assert_eq!(names(&[document.to_owned(), "{}".to_owned()]), ["_id", "a\"", "n", "o"]);
        let columns = ["_id", "a\"", "n", "none", "o.p", "o.q"].map(str::to_owned);
        assert_eq!(
            csv(&row(&fields(document), &columns, cell)),
            "ab,\"x,\n\",0.30000000000000004,,\"[1,{}]\",null"
        );
    }
}
