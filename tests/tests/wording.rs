//! Names, comments, messages and documentation use the standard terms of the field. This test refuses words that this
//! project once used instead.
//!
//! A text is read sentence by sentence. [`RULES`] lists the refused words; [`EXCEPTIONS`] lists the places where they
//! have another meaning, or are part of an interface or a format that must not change.

use std::collections::HashSet;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};

/// Words that are refused, and what to write instead.
struct Rule {
    /// Phrases in comments, messages and pages. `*` stands for any word of the same sentence.
    prose: &'static [&'static str],
    /// Words in names of types, functions, variables and files.
    names: &'static [&'static str],
    instead: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        prose: &["who", "whoever", "whose", "whom", "somebody", "nobody"],
        names: &["who", "whoever", "whose", "somebody", "nobody"],
        instead: "name the process, the node or the caller",
    },
    Rule {
        prose: &["tell", "tells", "told", "untold"],
        names: &["tell", "tells", "told", "untold", "teller"],
        instead: "report, send, notify, say",
    },
    Rule {
        prose: &["at rest", "rests"],
        names: &["at_rest", "rests"],
        instead: "is stored",
    },
    Rule {
        prose: &["cut", "cuts"],
        names: &["cut", "cuts"],
        instead: "write an image; checkpoint time; close a slice; interrupt; truncate",
    },
    Rule {
        prose: &["word", "words"],
        names: &["word", "words"],
        instead: "report, message, text",
    },
    Rule {
        prose: &["note", "notes", "noted"],
        names: &["note", "notes", "noted"],
        instead: "no-op entry; record; log",
    },
    Rule {
        prose: &["history", "histories"],
        names: &["history", "histories"],
        instead: "incarnation",
    },
    Rule {
        prose: &["first copy", "first copies"],
        names: &["first_copy"],
        instead: "initial sync",
    },
    Rule {
        prose: &["a share", "the share", "daily share", "a pass", "the pass", "each pass"],
        names: &["share", "pass"],
        instead: "daily scrub; scrub cycle",
    },
    Rule {
        prose: &["anew"],
        names: &["anew"],
        instead: "again; retry, rebuild, repeat",
    },
    Rule {
        prose: &["spill", "spills", "spilled", "fold", "folds", "folded"],
        names: &["spill", "spills", "spilled", "fold", "folds", "folded"],
        instead: "flush, compact",
    },
    Rule {
        prose: &["proof", "proofs", "proven", "unproven"],
        names: &["proof", "proofs", "proven", "unproven"],
        instead: "restore verification; verified",
    },
    Rule {
        prose: &["give up", "gives up", "given up", "gave up", "giving up"],
        names: &["give_up", "given_up"],
        instead: "release, expire; stop trying",
    },
    Rule {
        prose: &["waypoint", "waypoints"],
        names: &["waypoint", "waypoints"],
        instead: "recovery image",
    },
    Rule {
        prose: &["for good", "for ever", "forever"],
        names: &["for_good", "for_ever", "forever"],
        instead: "permanently",
    },
    Rule {
        prose: &["museum", "museums", "planted"],
        names: &["museum", "planted"],
        instead: "mutants",
    },
    Rule {
        prose: &["room", "rooms"],
        names: &["room", "rooms"],
        instead: "crate, module; space, capacity",
    },
    Rule {
        prose: &["bed", "beds"],
        names: &["bed", "beds"],
        instead: "test environment",
    },
    Rule {
        prose: &["mend", "mends", "mended", "mending"],
        names: &["mend", "mends", "mended"],
        instead: "repair",
    },
    Rule {
        prose: &["wish", "wishes", "wished"],
        names: &["wish", "wishes"],
        instead: "request, setting",
    },
    Rule {
        prose: &["census"],
        names: &["census"],
        instead: "live-byte count",
    },
    Rule {
        prose: &["pass over", "passes over", "passed over"],
        names: &["pass_over", "passed_over"],
        instead: "ignore, skip",
    },
    Rule {
        prose: &["let in", "lets in", "shut out", "shuts out"],
        names: &["let_in", "shut_out"],
        instead: "authorize, revoke",
    },
    Rule {
        prose: &["deed", "deeds"],
        names: &["deed", "deeds"],
        instead: "audited action",
    },
    // `date` is not refused: everywhere it means a day of the calendar.
    Rule {
        prose: &["the keeping", "the floor", "floors"],
        names: &["keeping", "floors"],
        instead: "retention, expiry",
    },
];

/// Where a refused word is right: a phrase as in [`Rule::prose`], or a name; the begin of the paths where it is allowed;
/// and the reason.
type Exception = (&'static str, &'static str, &'static str);

const TRACE: &str = "a text of the trace, by which runs of different versions are compared";

const EXCEPTIONS: &[Exception] = &[
    ("* whose", "", "the noun before it names the subject"),
    ("user who", "", "a person"),
    ("encryption at rest", "", "the term of the field"),
    ("fold", "", "a method of Rust's iterators"),
    ("append_oplog_note", "", "MongoDB's command"),
    ("power cut", "", "a loss of electricity"),
    (
        "one cut",
        "simulation/src/oracle/",
        "a consistent cut, the term for one state of a distributed system",
    ),
    ("cut", "simulation/src/network.rs", TRACE),
    (". cut .", "simulation/src/", TRACE),
    ("link cut", "simulation/src/", TRACE),
    (
        "mended",
        "tests/src/divergence.rs",
        "a field of the API since release 0.1.0",
    ),
    ("was mended", "simulation/src/", TRACE),
    ("given up", "simulation/src/", TRACE),
    ("note written", "simulation/src/", TRACE),
    ("a note is not committed", "simulation/src/", TRACE),
    ("tuned anew", "simulation/src/", TRACE),
    (". planted .", "simulation/src/", TRACE),
    ("has room", "simulation/src/", TRACE),
    ("is told again", "simulation/src/", TRACE),
    ("the waypoint of", "simulation/src/oracle/", TRACE),
    ("deeds that are remembered", "simulation/src/oracle/", TRACE),
    ("no daemon tells", "simulation/src/", TRACE),
    ("min_snapshot_history_window_in_seconds", "", "MongoDB's parameter"),
    ("last_proof", "", "a field of JSON answers, and part of a metric's name"),
    ("next_proof", "", "a field of JSON answers"),
    (
        "proof",
        "tests/src/fixtures/make/single.rs",
        "a command of release 0.1.0",
    ),
    ("proof", "tests/src/upgrade/orders.rs", "a command of release 0.1.0"),
    (
        "proof",
        "tests/tests/integrity.rs",
        "a command, and a field of JSON answers",
    ),
    (
        "proof",
        "tests/tests/sharded.rs",
        "a command, and a field of JSON answers",
    ),
    (
        "proof",
        "tests/tests/interfaces/",
        "a command, a route and JSON names that every release keeps",
    ),
    (
        "deed",
        "tests/tests/interfaces/",
        "the name of a document in the lists of released interfaces",
    ),
    ("untold", "tests/tests/", "a field of JSON answers"),
    ("who", "tests/tests/access.rs", "a field of the audit log"),
    ("share", "tests/src/fixtures/answers.rs", "a field of JSON answers"),
    ("share", "tests/tests/interfaces/backups.rs", "a field of JSON answers"),
    ("noted", "tests/tests/interfaces/", "a field of requests by agents"),
    (
        "note",
        "tests/tests/interfaces/documents.rs",
        "a field of answers to agents",
    ),
    (
        "wish",
        "tests/tests/interfaces/documents.rs",
        "a field of answers to agents",
    ),
    ("notes", "tests/tests/comparison.rs", "a field of the plan of a restore"),
    ("notes", "tests/tests/past.rs", "a field of the plan of a restore"),
    ("notes", "tests/src/corpus.rs", "a field of generated documents"),
    ("note", "tests/src/workload/series.rs", "a field of generated documents"),
    (
        "headwater history",
        "",
        "the command that lists the versions of a document",
    ),
    ("history", "src/cli.rs", "the name of that command"),
    ("history", "cluster/src/records/audit.rs", "the name of that command"),
    ("history", "service/src/api/past.rs", "the name of that command"),
    ("history", "tests/tests/reading/", "the name of that command"),
    ("history", "tests/tests/releases.rs", "the name of that command"),
    ("history", "tests/src/bin/past_cost.rs", "the name of that command"),
    ("placement_history", "", "a collection of MongoDB"),
    ("anyone who", "", "a person"),
    ("someone who", "", "a person"),
    (
        "history",
        "oplog/tests/captures/",
        "what a client did, in its order; files in this folder never change",
    ),
    ("word", "src/at", "the words of a date that a user typed"),
    ("words", "src/at", "the words of a date that a user typed"),
    ("word", "src/output.rs", "lines of text are broken between words"),
    ("words", "src/output.rs", "lines of text are broken between words"),
    ("proof", "src/cli", "the former name of the command `verify restore`"),
    (
        "note",
        "src/cli/",
        "the label of a line of output, as compilers write it; the JSON field is called `notes`",
    ),
    (
        "who",
        "src/cli/access.rs",
        "a column of the audit log, named like the JSON field",
    ),
    ("waypoint", "src/cli/restore.rs", "a value of the API"),
    ("proof_late", "", "a kind of alert"),
    ("proof", "protocol/src/integrity.rs", "a kind of check in the API"),
    ("share", "protocol/src/integrity.rs", "a kind of check in the API"),
    (
        "headwater_checks_pass",
        "config/src/settings.rs",
        "the former name of a setting",
    ),
    (
        "*",
        "cluster/src/codec/format_1/shapes.rs",
        "names of a stored format that never changes",
    ),
    (
        "publish_waypoint",
        "cluster/tests/state/every_kind.rs",
        "the stored name of a command",
    ),
    (
        "note_*",
        "cluster/tests/state/every_kind.rs",
        "the stored names of commands",
    ),
    (
        "set_pass",
        "cluster/tests/state/every_kind.rs",
        "the stored name of a command",
    ),
    (
        "alert_told",
        "cluster/tests/state/every_kind.rs",
        "the stored name of a command",
    ),
    (
        "cut_checkpoint",
        "cluster/tests/state/every_kind.rs",
        "the stored name of a command",
    ),
    ("*_whose", "", "the noun before it names the subject"),
    ("proof", "actors/src/api/checks.rs", "a kind of damage in the API"),
    (
        "proof",
        "actors/src/tasks/check/verification.rs",
        "a name in the control state, under which a mismatch is recorded",
    ),
    (
        "proof run",
        "service/src/api/maintenance.rs",
        "a command that every release keeps",
    ),
    ("waypoint", "actors/src/restores/plan.rs", "a value of the API"),
    ("who", "service/src/audit.rs", "a field of the audit log"),
];

#[test]
fn the_standard_terms_of_the_field_are_used() -> Result<()> {
    let mut wrong = Vec::new();
    for (path, text) in files()? {
        for found in texts(&path, &text) {
            wrong.extend(refused(&path, &found));
        }
    }
    ensure!(
        wrong.is_empty(),
        "{}\n{} in all; an exception belongs into EXCEPTIONS, with its reason",
        wrong.join("\n"),
        wrong.len()
    );
    Ok(())
}

#[test]
fn every_exception_is_needed() -> Result<()> {
    let files: Vec<(String, Vec<Text>)> = files()?
        .into_iter()
        .map(|(path, text)| {
            let texts = texts(&path, &text);
            (path, texts)
        })
        .collect();
    let is_needed = |exception: &&Exception| {
        let mut within = files.iter().filter(|(path, _)| path.starts_with(exception.1));
        within.any(|(_, texts)| {
            texts.iter().any(|found| {
                let phrase: Vec<&str> = phrase(exception.0, found.is_name);
                (0..found.words.len()).any(|at| matches(&found.words[at..], &phrase))
            })
        })
    };
    let idle: Vec<String> = EXCEPTIONS
        .iter()
        .filter(|exception| !is_needed(exception))
        .map(|exception| format!("{:?} ({}) occurs nowhere", exception.0, exception.2))
        .collect();
    ensure!(idle.is_empty(), "{}", idle.join("\n"));
    Ok(())
}

#[test]
fn refused_words_are_found_in_every_kind_of_text() {
    let code = "//! Whoever asks\n//! is told.\nfn mend_it(n: u8) { /* not read */ }\n\
                const A: &str = \"taken anew: {told}\"; // a user\n// who asks\nlet b = \"first_copy\"; 'x: loop {}\n";
    let found: Vec<String> = texts("a.rs", code)
        .iter()
        .flat_map(|found| refused("a.rs", found))
        .map(|line| line.split(" → ").next().unwrap_or_default().to_owned())
        .collect();
    let expected = [
        "a.rs:1: whoever",
        "a.rs:2: told",
        "a.rs:3: mend in mend_it",
        "a.rs:4: anew",
        "a.rs:6: first_copy in first_copy",
    ];
    assert_eq!(found, expected);
}

/// A comment, a message, a paragraph or a name.
struct Text {
    is_name: bool,
    /// As it is written.
    shown: String,
    /// In lower case, each with its line; `.` ends a sentence.
    words: Vec<(usize, String)>,
}

impl Text {
    fn name(line: usize, name: &str) -> Text {
        let mut words = vec![String::new()];
        let mut before = '_';
        for c in name.chars() {
            if c == '_' || (c.is_uppercase() && !before.is_uppercase()) {
                words.push(String::new());
            }
            if let Some(last) = words.last_mut().filter(|_| c != '_') {
                last.extend(c.to_lowercase());
            }
            before = c;
        }
        words.retain(|word| !word.is_empty());
        Text {
            is_name: true,
            shown: name.to_owned(),
            words: words.into_iter().map(|word| (line, word)).collect(),
        }
    }

    fn prose() -> Text {
        Text {
            is_name: false,
            shown: String::new(),
            words: vec![(0, ".".to_owned())],
        }
    }

    /// Adds a line of prose. Code within backquotes or braces is left out.
    fn add(&mut self, line: usize, text: &str) {
        let mut word = String::new();
        let (mut is_code, mut braces) = (false, 0_usize);
        for c in text.chars().chain([' ']) {
            let is_skipped = is_code || braces > 0;
            match c {
                '`' => is_code = !is_code,
                '{' => braces += 1,
                '}' => braces = braces.saturating_sub(1),
                _ if is_skipped => {}
                _ if c.is_alphanumeric() || matches!(c, '\'' | '_' | '-' | '/') => word.extend(c.to_lowercase()),
                _ => {
                    if !word.is_empty() {
                        self.words.push((line, std::mem::take(&mut word)));
                    }
                    if matches!(c, '.' | '!' | '?' | ':' | ';' | '|') {
                        self.words.push((line, ".".to_owned()));
                    }
                }
            }
        }
    }
}

/// The words of a phrase, as a [`Text`] has them.
fn phrase(text: &str, is_name: bool) -> Vec<&str> {
    text.split(if is_name { '_' } else { ' ' }).collect()
}

fn matches(words: &[(usize, String)], phrase: &[&str]) -> bool {
    let fits = |((_, word), wanted): (&(usize, String), &&str)| word == wanted || (*wanted == "*" && word != ".");
    words.len() >= phrase.len() && words.iter().zip(phrase).all(fits)
}

/// The first words of all refused phrases. Most texts contain none of them, so they need no closer look.
static FIRST_WORDS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    let phrases = RULES.iter().flat_map(|rule| rule.prose.iter().chain(rule.names));
    phrases.filter_map(|phrase| phrase.split([' ', '_']).next()).collect()
});

/// One line for each refused word.
fn refused(path: &str, text: &Text) -> Vec<String> {
    if !text.words.iter().any(|(_, word)| FIRST_WORDS.contains(word.as_str())) {
        return Vec::new();
    }
    let exceptions = EXCEPTIONS.iter().filter(|exception| path.starts_with(exception.1));
    let allowed: Vec<(usize, usize)> = exceptions
        .filter(|exception| !text.is_name || !exception.0.contains(' '))
        .flat_map(|exception| {
            let phrase = phrase(exception.0, text.is_name);
            let found = (0..text.words.len()).filter(|at| matches(&text.words[*at..], &phrase));
            found.map(|at| (at, at + phrase.len())).collect::<Vec<_>>()
        })
        .collect();
    let mut wrong = Vec::new();
    for rule in RULES {
        for refused in if text.is_name { rule.names } else { rule.prose } {
            let phrase = phrase(refused, text.is_name);
            for at in 0..text.words.len() {
                let end = at + phrase.len();
                let is_allowed = allowed.iter().any(|(from, to)| *from <= at && end <= *to);
                if matches(&text.words[at..], &phrase) && !is_allowed {
                    let place = if text.is_name {
                        format!(" in {}", text.shown)
                    } else {
                        String::new()
                    };
                    let line = text.words[at].0;
                    wrong.push((at, format!("{path}:{line}: {refused}{place} → {}", rule.instead)));
                }
            }
        }
    }
    wrong.sort();
    wrong.into_iter().map(|(_, line)| line).collect()
}

/// Everything in a file that people read.
fn texts(path: &str, text: &str) -> Vec<Text> {
    let stem = Path::new(path).file_stem().unwrap_or_default().to_string_lossy();
    let mut texts = vec![Text::name(0, &stem.replace('-', "_"))];
    if !path.ends_with(".rs") {
        let mut paragraph = Text::prose();
        let mut is_code = false;
        for (number, line) in text.lines().enumerate() {
            is_code ^= line.trim_start().starts_with("```");
            match line.trim() {
                "" => texts.push(std::mem::replace(&mut paragraph, Text::prose())),
                line if !is_code => paragraph.add(number + 1, line),
                _ => {}
            }
        }
        texts.push(paragraph);
        return texts;
    }
    // Each name is read once, where the file has it first.
    let mut names = HashSet::new();
    let mut comment = Text::prose();
    let mut rest = text;
    let mut line = 1;
    while let Some(first) = rest.chars().next() {
        let end = if rest.starts_with("//") {
            let end = rest.find('\n').unwrap_or(rest.len());
            comment.add(line, rest[..end].trim_start_matches(['/', '!']));
            end
        } else if let Some((begin, end)) = string(rest) {
            let value = rest[begin..end].trim_end_matches(['"', '#']);
            let before = &text[..text.len() - rest.len()];
            if before.ends_with("rename = ") || before.ends_with("alias = ") {
                // A name in stored data or in JSON, which stays when the field gets a better one.
            } else if value.contains(' ') {
                let mut message = Text::prose();
                for (more, part) in value.replace("\\n", " . ").lines().enumerate() {
                    message.add(line + more, part);
                }
                texts.push(message);
            } else if value.chars().all(|c| c.is_alphanumeric() || c == '_') {
                texts.extend(names.insert(value).then(|| Text::name(line, value)));
            }
            end
        } else if first.is_alphabetic() || first == '_' {
            let end = rest
                .find(|c: char| !c.is_alphanumeric() && c != '_')
                .unwrap_or(rest.len());
            let name = &rest[..end];
            texts.extend(names.insert(name).then(|| Text::name(line, name)));
            end
        } else {
            first.len_utf8()
        };
        // Comments on successive lines are one text; code between them ends it.
        if !first.is_whitespace() && !rest.starts_with("//") {
            texts.push(std::mem::replace(&mut comment, Text::prose()));
        }
        line += rest[..end].matches('\n').count();
        rest = &rest[end..];
    }
    texts.push(comment);
    texts
}

/// Where the value of the string literal begins with which the code begins, and where the literal ends.
fn string(code: &str) -> Option<(usize, usize)> {
    if code.starts_with("'\"'") {
        return Some((3, 3));
    }
    let raw = code.strip_prefix("br").or_else(|| code.strip_prefix('r'));
    if let Some(raw) = raw {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        if raw[hashes..].starts_with('"') {
            let begin = code.len() - raw.len() + hashes + 1;
            let close = format!("\"{}", "#".repeat(hashes));
            let length = code[begin..].find(&close)?;
            return Some((begin, begin + length + close.len()));
        }
    }
    let begin = code.len() - code.strip_prefix('b').unwrap_or(code).strip_prefix('"')?.len();
    let mut is_escaped = false;
    for (at, c) in code[begin..].char_indices() {
        match c {
            '"' if !is_escaped => return Some((begin, begin + at + 1)),
            _ => is_escaped = c == '\\' && !is_escaped,
        }
    }
    None
}

/// All sources and pages that git knows, with their text. This file, which lists the words, is left out.
fn files() -> Result<Vec<(String, String)>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let listed = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .args(["*.rs", "*.md", "*.html", "*.js", ":!console/dist"])
        .current_dir(&root)
        .output()
        .context("cannot run git")?;
    ensure!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    let names = String::from_utf8(listed.stdout)?;
    let present = names.lines().filter(|name| {
        // A file that was deleted without a commit is still listed.
        !name.ends_with("/wording.rs") && root.join(name).is_file()
    });
    present
        .map(|name| Ok((name.to_owned(), std::fs::read_to_string(root.join(name))?)))
        .collect()
}
