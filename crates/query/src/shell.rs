//! Reads values as people type them in mongosh, and Extended JSON. Nothing is executed.

mod constructors;
mod literals;

use bson::{Bson, Document, RawBson, RawDocumentBuf};
use headwater_model::limits;

use crate::QueryError;
use crate::error::{Result, check_limit, invalid, quoted};

/// Evaluates a call with its arguments; `None` leaves it to the constructors of mongosh.
pub type Functions<'a> = &'a dyn Fn(&str, &[Bson]) -> Option<std::result::Result<Bson, String>>;

/// Reads a document such as `{customer: 7, at: {$gte: ISODate('2026-01-31')}}`.
pub fn parse_document(text: &str) -> Result<RawDocumentBuf> {
    parse_document_with(text, &|_, _| None)
}

/// Like [`parse_document`], with further functions.
pub fn parse_document_with(text: &str, functions: Functions<'_>) -> Result<RawDocumentBuf> {
    let mut reader = Reader { text, at: 0, functions };
    if reader.peek() != Some('{') {
        return Err(reader.expected("a document such as {customer: 7}"));
    }
    match parse_value_with(text, functions)? {
        RawBson::Document(document) => Ok(document),
        _ => Err(reader.error(0, "this is a single value in Extended JSON: write {field: value}")),
    }
}

/// Reads a value such as `7`, `'text'` or `ObjectId("65a1b2c3d4e5f60718293a4b")`.
pub fn parse_value(text: &str) -> Result<RawBson> {
    parse_value_with(text, &|_, _| None)
}

fn parse_value_with(text: &str, functions: Functions<'_>) -> Result<RawBson> {
    check_limit(text.len(), limits::FILTER_MAX_BYTES, "bytes in the query")?;
    let mut reader = Reader { text, at: 0, functions };
    let value = reader.value(0)?;
    if reader.peek().is_some() {
        return Err(reader.expected("the end"));
    }
    RawBson::try_from(value).map_err(|error| invalid(error.to_string()))
}

struct Reader<'a> {
    text: &'a str,
    /// The offset of the next character.
    at: usize,
    functions: Functions<'a>,
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Bson> {
        check_limit(depth, limits::FILTER_MAX_DEPTH, "levels of nesting")?;
        match self.peek() {
            Some('{') => self.document(depth + 1),
            Some('[') => self.values(']', depth + 1).map(Bson::Array),
            Some('"' | '\'') => self.string().map(Bson::String),
            Some('/') => self.regex(),
            Some('0'..='9' | '-' | '+' | '.') => self.number(),
            Some(first) if is_in_name(first) => self.constant_or_call(depth + 1),
            _ => Err(self.expected("a value")),
        }
    }

    fn document(&mut self, depth: usize) -> Result<Bson> {
        let start = self.at;
        let mut document = Document::new();
        self.list('}', |reader| {
            let start = reader.at;
            let name = reader.field_name()?;
            // JavaScript keeps only the last one, which would drop a condition without notice.
            if document.contains_key(&name) {
                let problem = format!(
                    "the field {} appears twice: join its conditions, or use $and",
                    quoted(name)
                );
                return Err(reader.error(start, problem));
            }

            if !reader.skip(':') {
                return Err(reader.expected("':'"));
            }
            document.insert(name, reader.value(depth)?);
            Ok(())
        })?;
        constructors::extended_json(document).map_err(|problem| self.error(start, problem))
    }

    fn field_name(&mut self) -> Result<String> {
        let start = self.at;
        let name = match self.peek() {
            Some('"' | '\'') => self.string()?,
            Some(first) if is_in_name(first) => self.take_while(is_in_name).to_owned(),
            _ => return Err(self.expected("the name of a field")),
        };
        if name.contains('\0') {
            return Err(self.error(start, "the name of a field cannot contain a zero byte"));
        }
        Ok(name)
    }

    fn values(&mut self, end: char, depth: usize) -> Result<Vec<Bson>> {
        let mut values = Vec::new();
        self.list(end, |reader| reader.value(depth).map(|value| values.push(value)))?;
        Ok(values)
    }

    /// Reads from an opening bracket to `end`. The last item may have a comma too.
    fn list(&mut self, end: char, mut item: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        self.take();
        while !self.skip(end) {
            item(self)?;
            if !self.skip(',') && self.peek() != Some(end) {
                return Err(self.expected(&format!("',' or '{end}'")));
            }
        }
        Ok(())
    }

    /// Reads a constant or the call of a constructor.
    fn constant_or_call(&mut self, depth: usize) -> Result<Bson> {
        let start = self.at;
        let mut name = self.take_while(is_in_name);
        if name == "new" && self.peek().is_some_and(is_in_name) {
            name = self.take_while(is_in_name);
        }

        let value = match self.peek() {
            Some('(') => {
                let arguments = self.values(')', depth)?;
                (self.functions)(name, &arguments).unwrap_or_else(|| constructors::call(name, &arguments))
            }
            _ => constructors::constant(name),
        };
        value.map_err(|problem| self.error(start, problem))
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Skips white space and comments, and returns the character after them.
    fn peek(&mut self) -> Option<char> {
        loop {
            self.take_while(char::is_whitespace);
            if self.rest().starts_with("//") {
                self.take_while(|character| character != '\n');
            } else if let Some((_, after)) = self.rest().strip_prefix("/*").and_then(|rest| rest.split_once("*/")) {
                self.at = self.text.len() - after.len();
            } else {
                return self.rest().chars().next();
            }
        }
    }

    /// Consumes the next character if it is `wanted`, and returns whether it was.
    fn skip(&mut self, wanted: char) -> bool {
        self.peek() == Some(wanted) && self.take().is_some()
    }

    fn take(&mut self) -> Option<char> {
        let next = self.rest().chars().next()?;
        self.at += next.len_utf8();
        Some(next)
    }

    fn take_while(&mut self, wanted: impl FnMut(char) -> bool) -> &'a str {
        let start = self.at;
        self.at = self.text.len() - self.rest().trim_start_matches(wanted).len();
        &self.text[start..self.at]
    }

    fn expected(&self, what: &str) -> QueryError {
        match self.rest() {
            "" => self.error(self.at, format!("the text ends where {what} is expected")),
            rest => self.error(self.at, format!("{what} is expected instead of {}", quoted(rest))),
        }
    }

    fn error(&self, at: usize, problem: impl Into<String>) -> QueryError {
        QueryError::Syntax {
            position: self.text[..at].chars().count() + 1,
            problem: problem.into(),
        }
    }
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$' | '.')
}
