//! The commands in the `console` blocks of a page, with the output that the page shows.

use anyhow::{Context, Result};

/// A command, without its prompt.
#[derive(Debug)]
pub struct Step {
    /// The name before the `$` of the prompt.
    pub host: String,
    pub command: String,
    pub shown: Vec<String>,
}

pub fn section<'a>(page: &'a str, title: &str) -> Result<&'a str> {
    let found = page.split("\n## ").find(|section| section.starts_with(title));
    found.with_context(|| format!("the page has no section {title}"))
}

/// The first block of code in this language.
pub fn block<'a>(section: &'a str, language: &str) -> Result<&'a str> {
    let found = section.split("```").find_map(|block| block.strip_prefix(language));
    found.with_context(|| format!("the section has no {language}"))
}

pub fn steps(page: &str) -> Result<Vec<Step>> {
    let page = page.replace("\\\n", "");
    let blocks = page.split("```").filter_map(|block| block.strip_prefix("console\n"));
    let mut steps: Vec<Step> = Vec::new();
    for line in blocks.flat_map(str::lines) {
        match line.split_once("$ ").filter(|(host, _)| !host.contains(' ')) {
            Some((host, command)) => steps.push(Step {
                host: host.to_owned(),
                command: squeezed(command.split(" # ").next().unwrap_or_default()),
                shown: Vec::new(),
            }),
            None => steps
                .last_mut()
                .context("output before a command")?
                .shown
                .push(squeezed(line)),
        }
    }
    Ok(steps)
}

impl Step {
    /// Whether each shown line matches a line of its own in the output, in any order.
    pub fn is_shown_in(&self, output: &str) -> bool {
        let mut lines: Vec<String> = output.lines().map(squeezed).collect();
        self.shown.iter().all(|shown| {
            let found = lines.iter().position(|line| fits(shown, line));
            found.map(|at| lines.remove(at)).is_some()
        })
    }

    /// Like [`Step::is_shown_in`], for output that was copied from a real run: times, ids and amounts may differ.
    pub fn resembles(&self, output: &str) -> bool {
        let shape = Step {
            host: String::new(),
            command: String::new(),
            shown: self
                .shown
                .iter()
                .filter(|line| *line != "…")
                .map(|line| without_numbers(line))
                .collect(),
        };
        shape.is_shown_in(&Vec::from_iter(output.lines().map(without_numbers)).join("\n"))
    }
}

/// Replaces each word with a digit by `#`, together with its unit. A plural depends on its number.
fn without_numbers(line: &str) -> String {
    const UNITS: [&str; 8] = ["B", "KiB", "MiB", "kB", "MB", "ms", "s", "min"];
    let mut words: Vec<&str> = Vec::new();
    for word in line.split_whitespace() {
        let bare = word.trim_end_matches([',', '.', ';', ')']);
        match words.last() {
            // The random id of a key may lack digits.
            _ if word.contains(|c: char| c.is_ascii_digit()) || word.starts_with("hw_") || word.starts_with("k-") => {
                words.push("#")
            }
            Some(&"#") if UNITS.contains(&bare) => {}
            Some(&"#") => words.push(bare.trim_end_matches('s')),
            _ => words.push(word),
        }
    }
    words.join(" ")
}

/// The word after the first `flag` in a text.
pub fn value_of<'a>(flag: &str, text: &'a str) -> Option<&'a str> {
    text.split_whitespace().skip_while(|word| *word != flag).nth(1)
}

fn squeezed(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// `…` stands for any text.
fn fits(pattern: &str, line: &str) -> bool {
    let Some((literal, pattern)) = pattern.split_once('…') else {
        return pattern == line;
    };
    line.strip_prefix(literal.trim_end()).is_some_and(|rest| {
        (0..=rest.len())
            .filter_map(|at| rest.get(at..))
            .any(|end| fits(pattern, end))
    })
}

#[test]
fn output_must_have_every_shown_line() {
    let steps = steps("```console\ndb1$ a \\\n  b # c\n… voter …\n… voter …\n2\n```").unwrap();
    assert_eq!((&*steps[0].host, &*steps[0].command), ("db1", "a b"));
    assert!(steps[0].is_shown_in("2\n1  voter -\n3 voter -"));
    assert!(!steps[0].is_shown_in("2\n1 voter -\n3 joining -"));
    assert!(!steps[0].is_shown_in("20\n1 voter -\n3 voter -"));
}

#[test]
fn real_output_may_differ_in_its_numbers_only() {
    let steps = steps("```console\n$ a\nshop  protected  2 snapshots, 1.5 KiB\n```").unwrap();
    assert!(steps[0].resembles("shop protected 1 snapshot, 900 B"));
    assert!(!steps[0].resembles("shop behind 2 snapshots, 1.5 KiB"));
    assert!(!steps[0].resembles("shop protected no snapshots, 1.5 KiB"));
}
