//! `restore --filter` and `--rules`: the options, and the rules in a plan.

mod file;
mod list;

use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_host::real::read_text;
use headwater_protocol::admin::{RestorePlanView, RestoreRule, RestoreRules};

use crate::cli::commands::past::printable;
use crate::cli::support::typed;
use crate::output::pairs;

/// The plan shows so much of a rule, whose filter may list hundreds of ids.
const RULE_WIDTH: usize = 200;

/// The options that keep some documents, or mask values.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Some documents, or masked ones")]
pub struct RuleOptions {
    /// Restore only the documents that match this filter, in every selected collection
    #[arg(long, value_name = "DOCUMENT", conflicts_with = "rules")]
    filter: Option<String>,
    /// YAML file that gives each collection its filter, the fields that it keeps, and its masks
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    rules: Option<PathBuf>,
    /// Let --drop replace whole collections in a protected source with what --filter or --rules keep
    #[arg(long, requires = "drop")]
    pub replace_in_source: bool,
}

impl RuleOptions {
    /// The rules of the request.
    pub fn read(&self) -> Outcome<Option<RestoreRules>> {
        read(self.filter.as_ref(), self.rules.as_deref())
    }
}

/// The rules of `--filter` or `--rules`.
pub fn read(filter: Option<&String>, file: Option<&Path>) -> Outcome<Option<RestoreRules>> {
    let Some(path) = file else {
        let rule = |filter: &String| RestoreRule {
            ns: "*".to_owned(),
            filter: Some(filter.clone()),
            ..RestoreRule::default()
        };
        return Ok(filter.map(|filter| RestoreRules {
            rules: vec![rule(filter)],
            ..RestoreRules::default()
        }));
    };

    let text = read_text(path).map_err(|error| file_error("read", path, &error))?;
    file::parse(&text, path).map(Some).map_err(|reason| {
        CommandError::new(Exit::Usage, format!("{}: {reason}", path.display()))
            .help("nothing was restored; docs/guides/masking.md describes the file")
    })
}

/// The rule of each collection, up to `limit`; empty without rules.
pub fn text(plan: &RestorePlanView, limit: usize) -> String {
    let Some(rules) = &plan.rules else {
        return String::new();
    };

    let mut lines = Vec::new();
    let names = Vec::from_iter(
        rules
            .collections
            .iter()
            .take(limit)
            .map(|collection| printable(&collection.namespace)),
    );
    for (collection, name) in rules.collections.iter().zip(&names) {
        let dots = if collection.rule.chars().count() > RULE_WIDTH {
            "…"
        } else {
            ""
        };
        lines.push((
            name.as_str(),
            printable(&format!("{:.RULE_WIDTH$}{dots}", collection.rule)),
        ));
        lines.extend(
            collection
                .example
                .iter()
                .map(|example| ("", printable(&format!("example: {example}")))),
        );
        if let (Some(kept), Some(read)) = (collection.documents_kept, collection.documents_read)
            && kept < read
        {
            lines.push(("", format!("keeps {kept} of the {read} documents that were read")));
        }
    }

    let tried = match &rules.trial {
        Some(trial) if trial.is_complete => format!(
            "\nThe plan has tried them on all {} documents that they read.",
            trial.documents_read
        ),
        Some(trial) => format!(
            "\nThe plan has tried them on {} documents, and the restore does so on the rest.",
            trial.documents_read
        ),
        None => String::new(),
    };
    format!(
        "\n\nThe counts above are those before these rules:\n{}{tried}",
        pairs(&lines).trim_end()
    )
}

/// The warnings of a plan about its rules.
pub fn doubts(plan: &RestorePlanView) -> Vec<String> {
    let Some(rules) = &plan.rules else { return Vec::new() };
    let Some(trial) = &rules.trial else {
        let warning = "a daemon of 0.4.0 finds no misspelt filter, and parts the files of GridFS from their chunks; upgrade it, or use --store";
        return vec![warning.to_owned()];
    };

    let open = trial
        .open_doubts
        .iter()
        .map(|doubt| format!("as far as the plan has read, {doubt}"));
    trial
        .doubts
        .iter()
        .cloned()
        .chain(open)
        .map(|doubt| printable(&doubt))
        .collect()
}
