//! Reads the parts of a command line that advised commands repeat.
//!
//! Values from environment variables are left out, since a pasted command inherits them.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches};
use headwater_protocol::redact;

use crate::cli::support::from_store::FromStore;
use crate::output::advice::{Invocation, Subject};

/// The invocation of a parsed command line.
pub fn invocation(program: &Command, matches: &ArgMatches) -> Invocation {
    let typed = |id: &str| {
        if matches.value_source(id) != Some(ValueSource::CommandLine) {
            return None;
        }
        let values = matches.get_raw(id)?;
        Some(Vec::from_iter(values.map(|value| value.to_string_lossy())).join(","))
    };

    // The key of an agent permits no other command.
    let is_agent = matches.subcommand_name() == Some("agent");
    Invocation {
        service: typed("service").as_deref().map(shown_addresses),
        key_file: if is_agent { None } else { typed("key_file") },
        ca_file: typed("ca_file"),
        ..subject_and_store(program, matches).unwrap_or_default()
    }
}

/// The backup that a command works on, or `None` if it takes no deployment.
fn subject_and_store(command: &Command, matches: &ArgMatches) -> Option<Invocation> {
    if let Some((name, matches)) = matches.subcommand() {
        return subject_and_store(command.find_subcommand(name)?, matches);
    }

    let mut ids = command.get_positionals().map(|argument| argument.get_id().as_str());
    let id = ids.find(|id| ["name", "source"].contains(id))?;
    let typed = matches.get_raw(id).and_then(|mut values| values.next()?.to_str());
    // Not every advised command takes the form NAME/MEMBER.
    let deployment = typed.and_then(|name| name.split('/').next()).map(str::to_owned);

    let store_options = if command.get_groups().any(|group| group.get_id() == "without_daemon") {
        FromStore::from_arg_matches(matches).ok()?.as_typed()
    } else {
        Vec::new()
    };
    Some(Invocation {
        subject: deployment.map_or(Subject::Omitted, Subject::Named),
        store_options,
        ..Invocation::default()
    })
}

/// A list with a login becomes a placeholder, since a comma may be part of its password.
fn shown_addresses(list: &str) -> String {
    if list.contains('@') {
        return "URL".to_owned();
    }
    Vec::from_iter(list.split(',').map(redact::argument)).join(",")
}

#[cfg(test)]
mod tests {
    use headwater_client::exit::Exit;
    use headwater_client::failure::CommandError;

    use super::*;
    use crate::cli::Cli;

    fn typed(line: &str) -> Invocation {
        Cli::read(format!("headwater {line}").split(' ')).unwrap().invocation
    }

    #[test]
    fn an_advised_command_gets_the_typed_options_that_it_needs() {
        let invocation = typed("--key-file k$ alerts list --service=http://a:1,http://b:2 --ca-file c");
        let all = " --service http://a:1,http://b:2 --key-file 'k$' --ca-file c";

        for (command, added) in [
            ("hold release shop 1", all),
            (r"changes shop --ns 'a.Ann'\''s `list`'", all),
            ("agent --service URL", " --ca-file c"),
            ("timeline shop --store file:s", ""),
            ("daemon", ""),
        ] {
            let text = format!("it's `headwater {command}`, or `headwater status`.\nnext: headwater {command}\nend");
            let expected = format!(
                "it's `headwater {command}{added}`, or `headwater status{all}`.\nnext: headwater {command}{added}\nend"
            );
            assert_eq!(invocation.complete(&text), expected);
            assert_eq!(invocation.complete(&expected), expected);
            assert_eq!(typed("alerts list").complete(&text), text);
        }
    }

    #[test]
    fn advice_has_neither_a_password_nor_a_key_that_cannot_work() {
        for (line, exit, added) in [
            (
                "status --service http://ann:se,cret@a:1",
                Exit::Failed,
                " --service URL",
            ),
            ("status --key-file k", Exit::Failed, " --key-file k"),
            ("status --key-file k --ca-file c", Exit::Auth, " --ca-file c"),
            ("agent --key-file k", Exit::Failed, ""),
        ] {
            let mut error = CommandError::new(exit, "`headwater doctor`").help("`headwater doctor`");
            typed(line).complete_error(&mut error);
            assert_eq!(error.message, format!("`headwater doctor{added}`"), "{line}");
            assert_eq!(error.help, Some(error.message.clone()));
        }
    }

    #[test]
    fn data_that_look_like_advice_stay_as_they_are() {
        let invocation = typed("verify source shop --ca-file c");
        for data in [
            r#"_id "é \" `headwater timeline NAME`""#,
            r#"_id "cut off…"#,
            "shop.next: headwater status",
            "shop.`headwater status\n",
        ] {
            assert_eq!(
                invocation.complete(&format!("fault: {data}; see `headwater status`")),
                format!("fault: {data}; see `headwater status --ca-file c`")
            );
        }
    }

    #[test]
    fn advice_gets_the_deployment_and_the_store_of_the_command() {
        let from_store = "query shop a.b --store s3://b/p?region=eu";
        let timeline = "timeline shop --store 's3://b/p?region=eu'";

        for (line, advised, expected) in [
            ("query shop/rs1 a.b", "verify data NAME", "verify data shop"),
            ("query a.b", "open NAME --mongod", "open --mongod"),
            ("hold add shop --at latest", "timeline NAME", "timeline shop"),
            ("query shop a.b", "deployment add NAME", "deployment add NAME"),
            ("restores wait 1", "timeline NAME", "timeline NAME"),
            (from_store, "timeline NAME", timeline),
            (from_store, "timeline shop", timeline),
            (from_store, timeline, timeline),
        ] {
            let completed = typed(line).complete(&format!("`headwater {advised}`"));
            assert_eq!(completed, format!("`headwater {expected}`"), "{line}");
        }
    }

    #[test]
    fn advice_after_a_read_of_the_store_does_not_assume_a_daemon() {
        let invocation = typed("query shop a.b --config c");
        assert_eq!(
            invocation.complete("run `headwater verify data NAME`"),
            "run `headwater timeline shop --config c` for other points in time (only a daemon can verify a backup)"
        );
        assert_eq!(
            invocation.complete("`headwater changes NAME` shows it"),
            "`headwater changes shop` (needs a daemon) shows it"
        );
    }
}
