//! Reads the file of a list: ids as a spreadsheet, `mongoexport`, mongosh or an editor has saved them.
//!
//! A list may name the people whose data must stay erased, so nothing ambiguous is guessed. No error repeats a value.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use headwater_model::{limits, readable, written};
use serde_json::Value;

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// What mongosh and `mongoexport` put around an id.
const CONSTRUCTORS: [&str; 5] = ["ObjectId(", "UUID(", "Long(", "NumberLong(", "NumberInt("];

/// The type of a list's values. Their text does not show it: 24 digits may be an ObjectId, or a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdType {
    ObjectId,
    Uuid,
    Integer,
    String,
}

impl IdType {
    pub const CHOICES: &str = "write objectId, uuid, integer or string";

    pub fn parse(text: &str) -> Result<IdType, String> {
        match text.to_lowercase().as_str() {
            "objectid" => Ok(IdType::ObjectId),
            "uuid" => Ok(IdType::Uuid),
            "integer" => Ok(IdType::Integer),
            "string" => Ok(IdType::String),
            _ => Err(IdType::CHOICES.to_owned()),
        }
    }

    /// An id in the syntax of mongosh, or what was expected instead.
    fn literal(self, cell: &str) -> Result<String, &'static str> {
        let cell = written::value(cell);
        let inner = CONSTRUCTORS
            .iter()
            .find_map(|name| cell.strip_prefix(name)?.strip_suffix(')'));
        let text = inner.map_or(cell, written::value);
        let is_hex =
            |text: &str, digits: usize| text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit());

        match self {
            IdType::ObjectId if is_hex(text, 24) => Ok(format!("ObjectId('{}')", text.to_lowercase())),
            IdType::ObjectId => Err("24 hexadecimal digits"),
            IdType::Uuid => match text.replace('-', "").to_lowercase() {
                digits if is_hex(&digits, 32) => Ok(format!("UUID('{digits}')")),
                _ => Err("a UUID"),
            },
            IdType::Integer => match text.parse::<i64>() {
                Ok(number) => Ok(format!("Long('{number}')")),
                Err(_) => Err("an integer in plain digits"),
            },
            IdType::String if text.is_empty() || text.contains('\n') => Err("a text on one line"),
            IdType::String => Ok(Value::from(text).to_string()),
        }
    }
}

/// The text of a list's file.
pub fn read(path: &Path) -> Result<String, String> {
    let max_bytes = limits::RULE_LIST_FILE_MAX_BYTES as u64;
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(max_bytes + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("{error}; its path is relative to the rules"))?;

    if bytes.len() as u64 > max_bytes {
        return Err(format!(
            "it is larger than {}; save only the ids",
            readable::bytes(max_bytes)
        ));
    }
    written::text_of_any_size(&bytes).map_err(|error| error.to_string())
}

/// The values of a file in the syntax of mongosh. `column` names them in a table, or in documents of JSON.
pub fn values(text: &str, id_type: IdType, column: Option<&str>) -> Result<Vec<String>, String> {
    let cells = if text.trim_start().starts_with(['[', '{']) {
        cells_of_json(text, column)?
    } else if let Some(column) = column {
        cells_of_table(text, id_type, column)?
    } else {
        cells_of_lines(text, id_type)?
    };

    let literal = |cell: &Cell| {
        id_type.literal(&cell.text).map_err(|expected| {
            format!(
                "{} does not have {expected}; fix it, or the type of the list",
                cell.location
            )
        })
    };
    cells.iter().map(literal).collect()
}

/// The text of an id, and where the user finds it.
struct Cell {
    location: String,
    text: String,
}

/// An array, or one value after the other.
fn cells_of_json(text: &str, field: Option<&str>) -> Result<Vec<Cell>, String> {
    let mut values = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        match value.map_err(|error| {
            format!(
                "line {} is not valid JSON; write one id on each line, without brackets",
                error.line()
            )
        })? {
            Value::Array(elements) => values.extend(elements),
            value => values.push(value),
        }
    }

    let mut cells = Vec::new();
    for (number, value) in (1..).zip(&values) {
        let text = only_scalar(field.map_or(value, |field| &value[field]));
        let text =
            text.ok_or_else(|| format!("value {number} is not a single id; name the field of the ids with `column`"))?;
        cells.push(Cell {
            location: format!("value {number}"),
            text,
        });
    }
    Ok(cells)
}

/// Looks through wrappers such as `{"_id": {"$oid": …}}`.
fn only_scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Object(fields) if fields.len() == 1 => only_scalar(fields.values().next()?),
        _ => None,
    }
}

fn cells_of_lines(text: &str, id_type: IdType) -> Result<Vec<Cell>, String> {
    let rows = rows(text, &SEPARATORS)?;
    if rows.is_empty() {
        return Err("it is empty; a list without ids needs at least a heading, such as `id`".to_owned());
    }

    let mut cells = Vec::new();
    for row in &rows {
        let filled = Vec::from_iter(row.cells.iter().filter(|cell| !cell.is_empty()));
        let [text] = filled[..] else {
            return Err(format!(
                "line {} has several values; write one on each line, or name the heading of the ids with `column`",
                row.line
            ));
        };

        let is_heading =
            row.line == rows[0].line && !text.contains(|c: char| c.is_ascii_digit()) && id_type.literal(text).is_err();
        if !is_heading {
            cells.push(row.cell(text));
        }
    }
    Ok(cells)
}

/// The cells below the heading `column` in a CSV table. Lines above the heading are skipped as titles. If one of them could hold
/// an id, that is an error: sorting a file moves its heading down among the ids.
fn cells_of_table(text: &str, id_type: IdType, column: &str) -> Result<Vec<Cell>, String> {
    let is_column = |cell: &String| cell.eq_ignore_ascii_case(column);
    let heading = rows(text, &SEPARATORS)?
        .into_iter()
        .find(|row| row.cells.iter().any(is_column));
    let no_heading = || format!("no line has the heading {column}; fix `column`");
    let line = heading.ok_or_else(no_heading)?.line;

    // The separator is the one that is most frequent in the heading. The others may be part of a value.
    let heading_text = text.lines().nth(line - 1).unwrap_or_default();
    let separator = SEPARATORS
        .into_iter()
        .rev()
        .max_by_key(|separator| heading_text.matches(*separator).count());
    let mut titles = rows(text, separator.as_slice())?;
    let start = titles.partition_point(|row| row.line < line);
    let mut rows = titles.split_off(start).into_iter();
    let heading = rows.next().ok_or_else(no_heading)?.cells;
    let position = heading.iter().position(is_column).ok_or_else(no_heading)?;
    if heading[position + 1..].iter().any(is_column) {
        return Err(format!("two columns have the heading {column}; rename one"));
    }

    for title in &titles {
        if title
            .cells
            .get(position)
            .is_some_and(|cell| id_type.literal(cell).is_ok())
        {
            return Err(format!(
                "line {} may have an id, but stands above the heading; make the heading the first line",
                title.line
            ));
        }
    }

    let mut cells = Vec::new();
    for row in rows.filter(|row| row.cells != heading) {
        if row.cells.iter().skip(heading.len()).any(|cell| !cell.is_empty()) {
            return Err(format!(
                "line {} has more values than the heading; put those with a separator in quotes",
                row.line
            ));
        }
        cells.push(row.cell(row.cells.get(position).map_or("", String::as_str)));
    }
    Ok(cells)
}

/// A row of CSV, with the number of its first line.
struct Row {
    line: usize,
    cells: Vec<String>,
}

impl Row {
    fn cell(&self, text: &str) -> Cell {
        Cell {
            location: format!("line {}", self.line),
            text: text.to_owned(),
        }
    }
}

/// The rows that are neither blank nor a comment. A comment begins with `#` and a space, since an id may begin with `#`.
fn rows(text: &str, separators: &[char]) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    let mut lines = (1..).zip(text.lines());

    while let Some((line, first)) = lines.next() {
        if first.starts_with("# ") {
            continue;
        }

        let mut splitter = Splitter::default();
        splitter.read(first, separators);
        while splitter.is_in_quotes {
            let (_, next) = lines
                .next()
                .ok_or_else(|| format!("line {line} opens a quote that never ends; close it"))?;
            splitter.cell.push('\n');
            splitter.read(next, separators);
        }
        splitter.end_cell();

        if splitter.cells.iter().any(|cell| !cell.is_empty()) {
            rows.push(Row {
                line,
                cells: splitter.cells,
            });
        }
    }
    Ok(rows)
}

#[derive(Default)]
struct Splitter {
    cells: Vec<String>,
    cell: String,
    is_in_quotes: bool,
}

impl Splitter {
    fn read(&mut self, line: &str, separators: &[char]) {
        let mut characters = line.chars().peekable();
        while let Some(character) = characters.next() {
            match character {
                '"' if self.is_in_quotes => match characters.next_if_eq(&'"') {
                    Some(quote) => self.cell.push(quote),
                    None => self.is_in_quotes = false,
                },
                '"' if self.cell.trim().is_empty() => self.is_in_quotes = true,
                _ if !self.is_in_quotes && separators.contains(&character) => self.end_cell(),
                _ => self.cell.push(character),
            }
        }
    }

    fn end_cell(&mut self) {
        self.cells.push(written::value(&self.cell).to_owned());
        self.cell.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: [&str; 2] = ["65a1b2c3d4e5f60718293a4b", "65a1b2c3d4e5f60718293a4c"];

    #[test]
    fn ids_are_read_as_people_save_them() {
        for (text, column) in [
            ("<1>\n<2>", None),
            ("_id\nObjectId(<1>)\nObjectId(<2>)\n", None),
            (
                "# erased in May, 2026\n\n  ObjectId(\"<1>\"),\n'<2>'\u{a0};;\n;;\n",
                None,
            ),
            ("{\"_id\":{\"$oid\":\"<1>\"}}\n{\"_id\":{\"$oid\":\"<2>\"}}\n", None),
            ("[{\"id\": \"<1>\", \"n\": 1}, {\"id\": \"<2>\"}]", Some("id")),
            (
                "Erasures 2026;;\n\nname;ID;note\nDoe, J.;<1>;\"a;\n\"\"b\"\"\"\n;\"<2>\"\n",
                Some("id"),
            ),
            ("id\tname\n<1>\t5\" disk\nid\tname\n<2>\n", Some("id")),
        ] {
            let text = text.replace("<1>", IDS[0]).replace("<2>", &IDS[1].to_uppercase());
            let wanted = IDS.map(|id| format!("ObjectId('{id}')")).to_vec();
            assert_eq!(values(&text, IdType::ObjectId, column), Ok(wanted), "{text}");
        }

        assert_eq!(values("id\n", IdType::Integer, None), Ok(Vec::new()));
        assert_eq!(
            values("#7\n\"a,b\"", IdType::String, None).unwrap(),
            ["\"#7\"", "\"a,b\""]
        );
    }

    #[test]
    fn what_may_be_another_id_is_rejected_with_its_line() {
        for (text, of, column, cause) in [
            ("\n", IdType::Integer, None, "it is empty"),
            ("17,203", IdType::Integer, None, "line 1 has several"),
            (
                "id\n1.23457E+11",
                IdType::Integer,
                None,
                "line 2 does not have an integer",
            ),
            (
                "65a1b2c3d4e5f60718293a4",
                IdType::ObjectId,
                None,
                "line 1 does not have 24",
            ),
            ("ann@example.com;Ann", IdType::String, None, "`column`"),
            ("\"ann\nbob\n", IdType::String, None, "never ends"),
            (
                "name,id\nDoe, J.,7",
                IdType::String,
                Some("id"),
                "line 2 has more values",
            ),
            ("name,id\nAnn,", IdType::String, Some("id"), "line 2 does not have"),
            ("name\nAnn", IdType::String, Some("id"), "no line has the heading"),
            ("17\n203\nid", IdType::Integer, Some("id"), "line 1 may have an id"),
            ("ann\nid\nzoe", IdType::String, Some("id"), "line 1 may have an id"),
        ] {
            let error = values(text, of, column).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
