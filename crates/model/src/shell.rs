//! Arguments of the commands that messages print.

/// The text as one argument of a command that users paste into a shell.
pub fn quoted(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || "._-/,:".contains(c)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
