//! Output of `--dry-run` for commands that delete: the sentences of their confirmation, and that nothing was changed.

use headwater_client::failure::Outcome;
use serde_json::{Value, json};

use crate::output::Format;

/// The line before what would happen.
pub const HEAD: &str = "Dry run, nothing is changed. Without --dry-run:\n";

/// Prints the result of a dry run. `plan` is a JSON object for scripts; `text` says the same to people.
pub fn print(format: Format, mut plan: Value, text: &str) -> Outcome {
    if let Some(fields) = plan.as_object_mut() {
        fields.insert("dry_run".to_owned(), json!(true));
    }
    format.print(&plan, |_| format!("{}\n{text}", HEAD))
}
