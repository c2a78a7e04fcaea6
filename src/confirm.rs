//! Confirmation before data are lost: the user types a name at a terminal, scripts use `--yes`.

use std::io::{BufRead, IsTerminal, Write};

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};

use crate::output::{Format, advice, zoned};

/// Asks the user to type the name, unless `yes`. `about` is the sentence that says what will happen.
pub fn typed(about: &str, name: &str, yes: bool) -> Outcome {
    let stdin = std::io::stdin();
    let terminal = stdin.is_terminal();
    decide(
        &zoned(&advice::completed(about)),
        name,
        yes,
        terminal,
        &mut stdin.lock(),
        &mut std::io::stderr(),
    )
}

/// Like [`typed`], for commands that end a protection or cost much: scripts go on without `--yes`.
pub fn on_terminal(about: &str, name: &str, yes: bool) -> Outcome {
    typed(about, name, yes || !std::io::stdin().is_terminal())
}

/// Like [`on_terminal`], for commands that asked nothing in 0.4.0. Their scripts lack `--yes`, and may inherit a terminal as input.
pub fn if_interactive(about: &str, name: &str, yes: bool, format: Format) -> Outcome {
    typed(about, name, !will_ask(yes, format))
}

/// Whether [`if_interactive`] asks. If not, a command can skip the requests that only its question needs.
pub fn will_ask(yes: bool, format: Format) -> bool {
    !yes && format != Format::Json
        && std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal()
        && std::io::stderr().is_terminal()
}

fn decide(
    about: &str,
    name: &str,
    yes: bool,
    terminal: bool,
    input: &mut dyn BufRead,
    output: &mut dyn Write,
) -> Outcome {
    if yes {
        return Ok(());
    }
    if !terminal {
        let error = CommandError::new(
            Exit::Usage,
            format!("{about} This needs a confirmation, and there is no terminal."),
        );
        return Err(error.help("pass --yes to confirm from a script"));
    }

    let mut answer = String::new();
    let asked = write!(output, "{about}\nType \"{name}\" to continue: ").and_then(|()| output.flush());
    asked
        .and_then(|()| input.read_line(&mut answer))
        .map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
    if answer.trim() == name {
        Ok(())
    } else {
        Err(CommandError::new(Exit::Interrupted, "not confirmed; nothing was done"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(answer: &str, yes: bool, terminal: bool) -> Outcome {
        decide(
            "All is lost.",
            "shop",
            yes,
            terminal,
            &mut answer.as_bytes(),
            &mut Vec::new(),
        )
    }

    #[test]
    fn only_the_typed_name_or_yes_confirms() {
        assert_eq!(ask("shop\n", false, true), Ok(()));
        assert_eq!(ask("", true, false), Ok(()));
        for no in ["", "\n", "y\n", "yes\n", "Shop\n"] {
            assert_eq!(ask(no, false, true).unwrap_err().exit, Exit::Interrupted, "{no:?}");
        }
    }

    #[test]
    fn a_script_without_yes_is_refused_with_the_cure() {
        let failure = ask("shop\n", false, false).unwrap_err();
        assert_eq!(
            (failure.exit, failure.help.as_deref()),
            (Exit::Usage, Some("pass --yes to confirm from a script"))
        );
    }
}
