//! Prints results as they arrive, so that an answer of any size needs little memory.

use std::io::Write;

use headwater_client::failure::Outcome;
use serde_json::Value;

use crate::output::{Format, is_pipe_closed};

/// Results on standard output: lines of text, or one JSON document that begins with their list. After a failure that
/// document is not closed, so no script takes it for complete.
pub struct Listing {
    /// The name of the list, if the format is JSON.
    list: Option<&'static str>,
    pub is_empty: bool,
    /// Whether the reader, such as `head`, has closed the pipe.
    pub is_closed: bool,
}

impl Listing {
    pub fn new(format: Format, list: &'static str) -> Listing {
        Listing {
            list: (format == Format::Json).then_some(list),
            is_empty: true,
            is_closed: false,
        }
    }

    /// Prints a result that is in the format already.
    pub fn add(&mut self, item: &str) -> Outcome {
        let is_first = self.is_empty;
        self.is_empty = false;
        match (self.list, is_first) {
            (Some(list), true) => self.write(&format!("{{\"{list}\":[\n{item}")),
            (Some(_), false) => self.write(&format!(",\n{item}")),
            (None, _) => self.write(&format!("{item}\n")),
        }
    }

    /// Ends a JSON document with the fields of `rest`.
    pub fn finish(mut self, rest: &Value) -> Outcome {
        let Some(list) = self.list else { return Ok(()) };
        let begin = if self.is_empty {
            format!("{{\"{list}\":[")
        } else {
            "\n".to_owned()
        };
        self.write(&format!("{begin}],{}}}\n", members(rest).join(",")))
    }

    fn write(&mut self, text: &str) -> Outcome {
        self.is_closed |= is_pipe_closed(std::io::stdout().write_all(text.as_bytes()))?;
        Ok(())
    }
}

/// A JSON object with more fields, whose values are documents in Extended JSON or null.
pub fn with_documents(object: &Value, documents: &[(&str, &Option<String>)]) -> String {
    let mut members = members(object);
    members.extend(
        documents
            .iter()
            .map(|(name, text)| format!("\"{name}\":{}", text.as_deref().unwrap_or("null"))),
    );
    format!("{{{}}}", members.join(","))
}

fn members(object: &Value) -> Vec<String> {
    let fields = object.as_object().into_iter().flatten();
    fields.map(|(name, value)| format!("\"{name}\":{value}")).collect()
}
