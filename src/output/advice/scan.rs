//! Finds the advised commands in a text. Pure.

/// How every command begins.
pub const PROGRAM: &str = "headwater ";
const NEXT: &str = "next: ";

/// A piece of a text.
pub enum Part<'a> {
    /// Anything but a command.
    Text(&'a str),
    /// The arguments of a command between backticks.
    InSentence(&'a str),
    /// The arguments of a command that fills its line after `next:`.
    NextStep(&'a str),
}

/// Splits a text at its commands. A string in double quotes is the user's data, so it has none.
pub fn parts(text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut rest = text;
    let mut begins_line = true;
    while !rest.is_empty() {
        if begins_line && let Some(command) = after_program(NEXT, rest) {
            let end = command.find('\n').unwrap_or(command.len());
            parts.extend([Part::Text(NEXT), Part::NextStep(&command[..end])]);
            rest = &command[end..];
        } else if let Some(command) = after_program("`", rest)
            && let Some(end) = closing_backtick(command)
        {
            parts.push(Part::InSentence(&command[..end]));
            rest = &command[end + 1..];
        } else {
            let end = string_length(rest).unwrap_or_else(|| prose_length(rest));
            parts.push(Part::Text(&rest[..end]));
            rest = &rest[end..];
        }
        begins_line = matches!(parts.last(), Some(Part::Text("\n")));
    }
    parts
}

fn after_program<'a>(opening: &str, text: &'a str) -> Option<&'a str> {
    text.strip_prefix(opening)?.strip_prefix(PROGRAM)
}

/// The bytes up to where a command, a string or a line may begin, and at least one.
fn prose_length(text: &str) -> usize {
    text.find(['`', '"', '\n']).unwrap_or(text.len()).max(1)
}

/// The bytes of the string with which a text begins, if that string ends on the same line.
fn string_length(text: &str) -> Option<usize> {
    if !text.starts_with('"') {
        return None;
    }

    let mut is_escaped = false;
    for (index, character) in text.char_indices().skip(1) {
        match character {
            '\n' => break,
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => return Some(index + 1),
            _ => {}
        }
    }
    None
}

/// Where a command ends. A backtick within a quoted argument, such as the name of a collection, does not end it.
fn closing_backtick(text: &str) -> Option<usize> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\'' => is_quoted = !is_quoted,
            '\\' if !is_quoted => is_escaped = true,
            '`' if !is_quoted => return Some(index),
            '\n' if !is_quoted => break,
            _ => {}
        }
    }
    None
}
