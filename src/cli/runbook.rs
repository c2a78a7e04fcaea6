//! The runbook of the manual, one case at a time. Alerts name its command, which works where the manual is not at hand.

use clap::ValueEnum;

const PAGE: &str = include_str!("../../docs/runbook.md");
/// The heading of the section that every case needs.
const PREPARATION: &str = "Before you start";

/// What has happened.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Emergency {
    /// Someone updated, deleted or dropped the wrong data
    BadWrite,
    /// MongoDB's disks or machines are gone
    LostDatabase,
    /// A machine that ran Headwater is gone
    LostBackupMachine,
}

impl Emergency {
    fn heading(self) -> &'static str {
        match self {
            Emergency::BadWrite => "A bad write",
            Emergency::LostDatabase => "A lost database",
            Emergency::LostBackupMachine => "A lost backup machine",
        }
    }
}

/// The steps for one emergency, or for all, as Markdown.
pub fn steps(emergency: Option<Emergency>) -> String {
    let Some(emergency) = emergency else {
        return PAGE.to_owned();
    };

    let is_needed = |section: &&str| section.starts_with(PREPARATION) || section.starts_with(emergency.heading());
    let sections: Vec<&str> = PAGE.split("\n## ").filter(is_needed).collect();
    format!("## {}", sections.join("\n## "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_emergency_has_the_key_its_own_steps_and_a_check() {
        for &emergency in Emergency::value_variants() {
            let text = steps(Some(emergency));

            let headings: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("## ")).collect();
            assert_eq!(headings, [PREPARATION, emergency.heading()]);
            assert!(
                text.contains("admin.key") && text.contains("Check the result"),
                "{text}"
            );
        }
    }
}
