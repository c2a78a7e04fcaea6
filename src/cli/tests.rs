//! Specifies the command line: what it accepts, what it refuses, and the exit codes.

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::read(arguments(line))
}

fn assert_parses(line: &str) {
    if let Err(error) = parse(line) {
        panic!("{line}: {error}");
    }
}

/// Asserts that a test of this file passes in a process with these variables.
fn run_again(test: &str, variables: &[(&str, &str)]) {
    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    again.arg("--exact").arg(format!("cli::tests::{test}"));
    let ended = again.envs(variables.iter().copied()).output().unwrap();
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success() && said.contains("1 passed"), "{said}");
}

/// Splits a line as a shell would, as far as examples need it: with quotes, and an end at `|`, `>` or `&&`.
fn arguments(line: &str) -> Vec<String> {
    let mut arguments = Vec::new();
    let mut argument = String::new();
    let mut quoted = None;
    for c in line.chars().chain([' ']) {
        match (c, quoted) {
            ('\'' | '"', None) => quoted = Some(c),
            (c, Some(q)) if c == q => quoted = None,
            (' ', None) if matches!(argument.as_str(), "|" | ">" | "&&") => break,
            (' ', None) if argument.is_empty() => {}
            (' ', None) => arguments.push(std::mem::take(&mut argument)),
            ('?' | '&' | '…', None) if argument.contains("://") => {
                panic!("a shell would not pass this URI on: {line}")
            }
            (c, _) => argument.push(c),
        }
    }
    arguments
}

#[test]
fn the_command_line_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn members_of_a_cluster_may_have_more_than_one_space_between() {
    let restore = |targets: &str| parse(&format!("headwater restore shop --at latest --to-cluster '{targets}'"));
    assert!(restore("cfg=mongodb://a  sh0=mongodb://b ").is_ok());
    assert!(restore("cfg=mongodb://a  sh0").is_err());
}

#[test]
fn every_example_in_every_help_is_a_command_that_parses() {
    let mut seen = 0;
    let mut commands = vec![Cli::command()];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().cloned());
        for example in examples::commands(&command) {
            let line = &example[example.find("headwater ").unwrap()..];
            let line = line.replace("$?", "8").replace(" ID", " snap-1");
            // These commands may take the source from the environment.
            let has_source = ["deployment add", "deployment update"]
                .iter()
                .any(|start| line.contains(start));
            let line = if has_source && !line.contains("--uri") {
                format!("{line} --uri mongodb://h")
            } else {
                line
            };
            assert_parses(&line);
            seen += 1;
        }
    }
    assert!(seen > 20, "only {seen} examples were found");
}

/// The text of all Rust files below a directory, without comments and with the lines of each string joined.
fn code_below(directory: &std::path::Path) -> String {
    let of_entry = |entry: std::io::Result<std::fs::DirEntry>| match entry.unwrap().path() {
        path if path.is_dir() => code_below(&path),
        path if path.extension().is_some_and(|end| end == "rs") && !path.ends_with("tests.rs") => {
            let text = std::fs::read_to_string(path).unwrap();
            let lines = text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
            lines
                .map(|line| line.strip_suffix('\\').map_or(format!("{line}\n"), str::to_owned))
                .collect()
        }
        _ => String::new(),
    };
    std::fs::read_dir(directory).unwrap().map(of_entry).collect()
}

#[test]
fn every_command_that_a_message_names_exists_with_its_options() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let code = ["src", "actors", "cluster", "config", "crates"]
        .map(|directory| code_below(&root.join(directory)))
        .concat();
    let mut all = Cli::command();
    let mut seen = 0;
    all.build();
    for advice in code
        .split("`headwater ")
        .skip(1)
        .filter_map(|rest| rest.split(['`', '\n']).next())
    {
        let mut command = &all;
        for word in advice.split(' ') {
            if let Some(flag) = word.strip_prefix("--").and_then(|flag| flag.split(['=', '{']).next()) {
                let has_it = |option: &clap::Arg| option.get_long() == Some(flag);
                assert!(command.get_arguments().any(has_it), "headwater {advice}: {word}");
            } else if command.has_subcommands() && word.chars().all(|c| c.is_ascii_lowercase() || c == '-') {
                command = command
                    .find_subcommand(word)
                    .unwrap_or_else(|| panic!("headwater {advice}: {word}"));
            }
        }
        seen += 1;
    }
    assert!(seen > 100, "only {seen} commands were found");
}

#[test]
fn every_command_with_something_to_say_has_examples() {
    let all = Cli::command();
    for name in [
        "quickstart",
        "daemon",
        "agent",
        "deployment",
        "status",
        "timeline",
        "snapshot",
        "schedule",
        "groom",
        "restore",
        "restores",
        "verify",
        "access",
    ] {
        let help = all
            .find_subcommand(name)
            .unwrap()
            .get_before_help()
            .map(ToString::to_string);
        assert!(help.is_some_and(|h| h.starts_with("Examples:")), "{name}");
    }
}

#[test]
fn what_makes_sense_is_understood() {
    for line in [
        "headwater quickstart --uri mongodb://h",
        "headwater quickstart --uri mongodb://h --name shop --dir d --listen 127.0.0.1:1",
        "headwater daemon --dir d --listen 0.0.0.0:7480 --store file:/b --config f",
        "headwater agent --service http://a:1,http://b:2 --key-file f",
        "headwater agent --service http://a:1 --key-file f --limit-rate 50MB --scans 8 --config f",
        "headwater --service http://a:1 status",
        "headwater status --service http://a:1 --output json --key-file f",
        "headwater deployment add shop --uri mongodb://h --snapshot-interval 6h",
        "headwater deployment add shop --uri mongodb://h --encrypt",
        "headwater deployment add shop --uri mongodb://h --no-encrypt",
        "headwater daemon --dir d --master-key-file f",
        "headwater key new",
        "headwater key new k2026",
        "headwater access create alice --role viewer",
        "headwater access create oncall --role restorer --deployment shop --deployment blog",
        "headwater access create agent --agent --deployment shop",
        "headwater daemon --tls-cert c --tls-key k --ca-file ca",
        "headwater status --service https://a:1 --ca-file ca",
        "headwater key rotate shop",
        "headwater deployment remove shop --yes",
        "headwater deployment resync shop",
        "headwater timeline shop",
        "headwater timeline",
        "headwater snapshot list",
        "headwater snapshot show snap-1",
        "headwater snapshot show shop snap-1",
        "headwater verify data",
        "headwater verify status",
        "headwater verify restore --at -15m",
        "headwater schedule show",
        "headwater schedule set shop --at '02:00 Europe/Berlin' --dry-run",
        "headwater schedule set shop --stop-balancer TRUE",
        "headwater restore --at -5m --to-dir d",
        "headwater snapshot delete shop snap-1 --dry-run",
        "headwater snapshot delete shop --older-than 30d --dry-run",
        "headwater deployment remove shop --dry-run",
        "headwater deployment resync shop --dry-run",
        "headwater cluster remove 3 --dry-run",
        "headwater access revoke alice --dry-run",
        "headwater snapshot take shop --wait",
        "headwater snapshot delete shop snap-1 --yes",
        "headwater snapshot delete shop --older-than 30d",
        "headwater status --check",
        "headwater restore shop --at latest --to-uri mongodb://h --drop --yes",
        "headwater restore shop --at latest --to-uri mongodb://h --allow-older-target",
        "headwater restore shop/rs0 --at snapshot:s1 --to-dir d",
        "headwater restore shop --at -15m --to-archive -",
        "headwater restore shop --at 'yesterday 15:00' --to-dir d --all-users --no-expiry",
        "headwater restore shop --at=-15m --to-archive - --dry-run",
        "headwater restore shop --at 1,2 --to-archive f --ns-include a.* --ns-include b.c --ns-exclude a.logs --ns-rename a.*=z.* --with-users",
        "headwater restores list",
        "headwater restores show 7",
        "headwater restores wait 7",
        "headwater completions zsh",
        "headwater explain exit 8",
        "headwater explain settings",
    ] {
        assert_parses(line);
    }
}

#[test]
fn what_makes_no_sense_is_refused() {
    for line in [
        "headwater",
        "headwater quickstart",
        "headwater deployment add shop",
        "headwater deployment add a/b --uri mongodb://h",
        "headwater deployment add shop --uri mongodb://h --encrypt --no-encrypt",
        "headwater key new a/b",
        "headwater agent --scans 0",
        "headwater agent --scans 33",
        "headwater access create alice",
        "headwater access create alice --role agent",
        "headwater access create alice --role viewer --agent --deployment shop",
        "headwater access create agent --agent",
        "headwater daemon --tls-cert c",
        "headwater deployment add shop --uri mongodb://h --snapshot-interval often",
        "headwater restore shop --to-dir d",
        "headwater restore shop --at latest",
        "headwater restore shop --at yesterday --to-dir d",
        "headwater restore shop --at latest --to-dir d --to-archive f",
        "headwater restore shop --at latest --to-dir d --drop",
        "headwater restore shop --at latest --to-cluster a=mongodb://h --allow-older-target",
        "headwater restore shop --at latest --to-dir d --ns-include shop",
        "headwater restore shop --at latest --to-dir d --ns-rename a.*=b.c",
        "headwater restores show seven",
        "headwater snapshot delete shop",
        "headwater snapshot delete --older-than 30d",
        "headwater deployment remove",
        "headwater deployment resync --dry-run",
        "headwater schedule set --interval 1h",
        "headwater snapshot delete shop snap-1 --older-than 30d",
        "headwater status --output yaml",
        "headwater verify",
        "headwater verify shop",
        "headwater cluster undrain",
        "headwater explain exit 300",
        "headwater completions cobol",
    ] {
        let error = parse(line).err().unwrap_or_else(|| panic!("{line} was understood"));
        assert_eq!(error.exit_code(), i32::from(Exit::Usage.code()), "{line}");
    }
}

#[test]
fn commands_end_with_the_documented_code() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("k");
    std::fs::write(&key, "key\n").unwrap();
    let taken = dir.path().join("taken");
    std::fs::write(&taken, "").unwrap();
    let unreachable = format!("--service http://127.0.0.1:1 --key-file {}", key.display());
    let no_key = format!("--service http://127.0.0.1:1 --key-file {}/none", dir.path().display());
    for (line, exit) in [
        ("headwater explain exit 8".to_owned(), None),
        ("headwater explain exit 3".to_owned(), Some(Exit::Usage)),
        (format!("headwater status {unreachable}"), Some(Exit::Unreachable)),
        (
            format!("headwater deployment list {unreachable} --output json"),
            Some(Exit::Unreachable),
        ),
        (format!("headwater status {no_key}"), Some(Exit::Failed)),
        ("headwater status --service ftp://h".to_owned(), Some(Exit::Usage)),
        (
            "headwater agent --service http://127.0.0.1:1".to_owned(),
            Some(Exit::Usage),
        ),
        (
            format!(
                "headwater restore shop --at latest --to-archive {} {unreachable}",
                taken.display()
            ),
            Some(Exit::Conflict),
        ),
        (
            format!("headwater agent {unreachable} --limit-rate much"),
            Some(Exit::Usage),
        ),
        (
            format!("headwater daemon --listen nowhere --dir {}/d", dir.path().display()),
            Some(Exit::Usage),
        ),
        (
            format!("headwater daemon --store ftp://b --dir {}/d", dir.path().display()),
            Some(Exit::Usage),
        ),
        (
            format!("headwater daemon --config {}/none", dir.path().display()),
            Some(Exit::Failed),
        ),
    ] {
        let outcome = run(parse(&line).unwrap());
        assert_eq!(outcome.err().map(|failure| failure.exit), exit, "{line}");
    }
}

/// Runs itself again in a process with these variables, since tests of one process share their environment.
#[test]
fn a_variable_without_a_value_says_nothing_and_quotes_are_not_part_of_one() {
    if std::env::var_os("HEADWATER_KEY_FILE").is_none_or(|value| !value.is_empty()) {
        let variables = [
            ("HEADWATER_KEY_FILE", ""),
            ("HEADWATER_SERVICE", " "),
            ("HEADWATER_CONFIG", ""),
            ("HEADWATER_TARGET_URI", "\"\""),
            ("HEADWATER_TARGET_CLUSTER", ""),
            ("HEADWATER_SOURCE_URI", "\r"),
            ("HEADWATER_CA_FILE", "\"/etc/ca.pem\"\r"),
        ];
        let test = "a_variable_without_a_value_says_nothing_and_quotes_are_not_part_of_one";
        return run_again(test, &variables);
    }
    let global = parse("headwater status").unwrap().global;
    assert_eq!((global.key_file, global.service), (None, vec![]));
    assert_eq!(global.ca_file, Some("/etc/ca.pem".into()));
    let given = parse("headwater status --key-file f --output JSON").unwrap().global;
    assert_eq!((given.key_file, given.output), (Some("f".into()), Format::Json));
    for line in ["headwater daemon", "headwater restore shop --at latest --to-dir d"] {
        assert_parses(line);
    }
    for line in [
        "headwater deployment add shop",
        "headwater restore shop --at latest",
        "headwater status --key-file ' '",
    ] {
        let error = parse(line).err().unwrap_or_else(|| panic!("{line} was understood"));
        assert_eq!(error.exit_code(), i32::from(Exit::Usage.code()), "{line}");
    }
}

/// Runs itself again in a process with the variable, since tests of one process share their environment.
#[test]
fn a_destination_on_the_command_line_counts_more_than_a_variable() {
    if std::env::var_os("HEADWATER_TARGET_URI").is_none() {
        let test = "a_destination_on_the_command_line_counts_more_than_a_variable";
        return run_again(test, &[("HEADWATER_TARGET_URI", "mongodb://a")]);
    }
    for destination in [
        "",
        "--to-dir d",
        "--to-uri-file f",
        "--to-uri mongodb://b",
        "--to-archive=-",
    ] {
        let line = format!("headwater restore shop --at latest {destination}");
        assert_parses(line.trim_end());
    }
}

#[test]
fn completions_know_the_commands() {
    let mut script = Vec::new();
    clap_complete::generate(
        clap_complete::Shell::Bash,
        &mut Cli::command(),
        "headwater",
        &mut script,
    );
    let script = String::from_utf8(script).unwrap();
    assert!(script.contains("quickstart") && script.contains("--to-archive"));
}
