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
