//! Shows the examples of a command after its description and usage, in lines that can be pasted.
//!
//! Commands declare their examples as `before_help`. clap would print that first, and wrap it without backslashes, so that a pasted
//! example loses its last options. It leaves the text of a template alone.

use clap::Command;

/// Puts the examples into the help of every subcommand.
pub fn show_unwrapped(program: Command) -> Command {
    program.mut_subcommands(|command| {
        let template = template_head(&command) + "\n{all-args}{after-help}";
        show_unwrapped(command.help_template(template))
    })
}

/// The beginning of a command's help template: what it does, its usage, and its examples.
pub fn template_head(command: &Command) -> String {
    let head = "{about-with-newline}\n{usage-heading} {usage}\n";
    let lines = lines(command);
    if lines.is_empty() {
        return head.to_owned();
    }

    let header = command.get_styles().get_header();
    format!("{head}\n{header}Examples:{header:#}\n{}\n", lines.join("\n"))
}

/// The examples of a command, each on one line and without comments.
pub fn commands(command: &Command) -> Vec<String> {
    let joined = lines(command).join("\n").replace("\\\n", "");
    joined
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()).join(" "))
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect()
}

/// The lines below the heading "Examples:".
fn lines(command: &Command) -> Vec<String> {
    let text = command.get_before_help().map(ToString::to_string).unwrap_or_default();
    text.lines().skip(1).map(str::to_owned).collect()
}
