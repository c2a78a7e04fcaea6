//! The runbook of the manual, one case at a time. Alerts name its command, which works where the manual is not at hand.

use clap::ValueEnum;

const PAGE: &str = include_str!("../../../docs/runbook.md");
const PREPARATION: &str = "Before you start";
const EMPTY_SET: &str = "An empty replica set";

/// What has happened.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Emergency {
    /// Someone updated, deleted or dropped the wrong data
    BadWrite,
    /// MongoDB's disks or machines are gone
    LostDatabase,
    /// A machine that ran Headwater is gone
    LostBackupMachine,
    /// The one machine that ran MongoDB and Headwater is gone
    LostServer,
}

impl Emergency {
    /// The headings of the sections that it needs.
    fn headings(self) -> &'static [&'static str] {
        match self {
            Emergency::BadWrite => &[PREPARATION, "A bad write"],
            Emergency::LostDatabase => &[PREPARATION, "A lost database", EMPTY_SET],
            Emergency::LostBackupMachine => &[PREPARATION, "A lost backup machine"],
            Emergency::LostServer => &[PREPARATION, "A lost server", EMPTY_SET],
        }
    }
}

/// The steps for one emergency, or for all, as Markdown.
pub fn steps(emergency: Option<Emergency>) -> String {
    let Some(emergency) = emergency else {
        return PAGE.to_owned();
    };

    let is_needed = |section: &&str| emergency.headings().iter().any(|heading| section.starts_with(heading));
    let sections: Vec<&str> = PAGE.split("\n## ").filter(is_needed).collect();
    format!("## {}", sections.join("\n## "))
}

/// The steps for a terminal. This handles only the markup that the runbook has, and omits its table of contents.
pub fn plain(markdown: &str) -> String {
    let mut lines = Vec::new();
    let mut is_in_code = false;
    let after_contents = markdown.find("## ").map_or(markdown, |start| &markdown[start..]);
    for line in after_contents.lines() {
        if line.starts_with("```") {
            is_in_code = !is_in_code;
        } else if is_in_code {
            lines.push(format!("    {line}"));
        } else if let Some(heading) = line.strip_prefix("## ") {
            lines.push(heading.to_uppercase());
        } else if let Some(heading) = line.strip_prefix("### ") {
            lines.push(format!("{heading}:"));
        } else {
            lines.push(without_links(&line.replace('*', "")));
        }
    }
    lines.join("\n")
}

/// Keeps the text of each link, and names its page if that is another one.
fn without_links(mut line: &str) -> String {
    let mut plain = String::new();
    while let Some((before, rest)) = line.split_once('[')
        && let Some((text, rest)) = rest.split_once("](")
        && let Some((target, rest)) = rest.split_once(')')
    {
        plain.push_str(before);
        plain.push_str(text);
        let page = target.split('#').next().unwrap_or_default();
        if !page.is_empty() {
            plain.push_str(&format!(" (docs/{page})"));
        }
        line = rest;
    }
    plain + line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_emergency_has_the_key_its_own_steps_and_a_check() {
        for &emergency in Emergency::value_variants() {
            let text = steps(Some(emergency));

            let headings: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("## ")).collect();
            assert_eq!(headings, emergency.headings());
            assert!(
                text.contains("admin.key") && text.contains("Check the result"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_terminal_gets_every_command_and_no_markup() {
        let text = plain(PAGE);
        for markup in ["```", "**", "](", "## ", "|---"] {
            assert!(!text.contains(markup), "{markup} in {text}");
        }
        for command in PAGE.lines().filter(|line| line.starts_with("$ ")) {
            assert!(text.contains(command), "{command}");
        }
        assert_eq!(
            without_links("[a](#b), [c](guides/d.md#e)."),
            "a, c (docs/guides/d.md)."
        );
    }
}
