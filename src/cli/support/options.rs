//! Documents the options of every command in two places only: the help of the program and `explain connection`. In the help
//! of each command they would take more space than the command itself.

use clap::{Arg, Command};

/// Ends the help of every subcommand.
const FOOTER: &str = "Global options, such as --service and --output: `headwater explain connection`";

/// Commands whose own help shows some of these options: an agent cannot run without them, and a daemon uses --ca-file to
/// verify other daemons.
const SHOWN: [(&str, &[&str]); 2] = [("agent", &["service", "key_file", "ca_file"]), ("daemon", &["ca_file"])];

/// Hides these options in the help of subcommands, and refers to where they are documented. They still work there.
pub fn hide_global_options(program: Command) -> Command {
    let options = program.get_arguments().filter(|argument| argument.is_global_set());
    let hidden: Vec<Arg> = options.map(|option| option.clone().hide(true)).collect();
    program.mut_subcommands(|command| {
        let shown = SHOWN.iter().find(|(name, _)| *name == command.get_name());
        let is_hidden = |option: &&Arg| shown.is_none_or(|(_, ids)| !ids.contains(&option.get_id().as_str()));
        let hidden: Vec<Arg> = hidden.iter().filter(is_hidden).cloned().collect();
        with_hidden(command, &hidden)
    })
}

/// Adds the hidden options to a command and its subcommands. An option that a command defines itself is not replaced.
fn with_hidden(command: Command, hidden: &[Arg]) -> Command {
    let command = command.args(hidden).after_help(FOOTER);
    command.mut_subcommands(|subcommand| with_hidden(subcommand, hidden))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    /// Collects the help of a command and of its subcommands, with their names.
    fn helps(command: &mut Command, path: &str, found: &mut Vec<(String, String)>) {
        found.push((path.to_owned(), command.render_long_help().to_string()));
        for below in command.get_subcommands_mut().filter(|below| below.get_name() != "help") {
            let path = format!("{path} {}", below.get_name());
            helps(below, &path, found);
        }
    }

    #[test]
    fn only_the_program_and_those_that_need_them_show_the_options_of_every_command() {
        let mut program = hide_global_options(Cli::command());
        program.build();
        let mut found = Vec::new();
        helps(&mut program, "headwater", &mut found);
        assert!(found.len() > 50, "{}", found.len());
        for (path, help) in found {
            let is_shown = help.contains("HEADWATER_KEY_FILE");
            assert_eq!(is_shown, matches!(&path[..], "headwater" | "headwater agent"), "{path}");
            assert_eq!(
                help.contains("headwater explain connection"),
                path != "headwater",
                "{path}"
            );
        }
    }

    #[test]
    fn hidden_options_work_everywhere_and_no_error_asks_for_them() {
        let arguments = [
            "headwater",
            "snapshot",
            "--output",
            "json",
            "show",
            "--service",
            "http://a:1",
        ];
        let error = hide_global_options(Cli::command())
            .try_get_matches_from(arguments)
            .unwrap_err()
            .to_string();
        assert!(error.contains("Usage: headwater snapshot show [NAME] <ID>"), "{error}");
        let whole = arguments.into_iter().chain(["snap-1"]);
        assert!(hide_global_options(Cli::command()).try_get_matches_from(whole).is_ok());
    }
}
