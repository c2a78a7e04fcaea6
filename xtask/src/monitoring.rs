//! Generates the Prometheus rules and the Grafana dashboard from the tables in `docs/reference/metrics.md`. Tests compare those
//! tables with a running daemon, and the generated files with these functions.

mod dashboard;
mod rules;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

/// A row of the tables names one or several metrics.
pub struct Metric {
    /// Its present name.
    pub name: String,
    labels: Vec<String>,
    kind: String,
    meaning: String,
    section: String,
}

/// The documented metrics, without former names.
pub fn metrics(workspace: &Path) -> Result<Vec<Metric>> {
    let page = std::fs::read_to_string(workspace.join("docs/reference/metrics.md"))?;
    let (mut all, mut section) = (Vec::new(), "");
    for line in page.lines() {
        section = line.strip_prefix("## ").unwrap_or(section);
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let ["", names, kind @ ("gauge" | "counter" | "histogram"), meaning, ""] = cells[..] else {
            continue;
        };
        let present = names.split_once("formerly").map_or(names, |(present, _)| present);
        for series in present.split('`').skip(1).step_by(2) {
            let mut parts = series.split_terminator(['{', ',', '}']).map(str::to_owned);
            all.push(Metric {
                name: parts.next().unwrap_or_default(),
                labels: parts.collect(),
                kind: kind.to_owned(),
                meaning: meaning.to_owned(),
                section: section.to_owned(),
            });
        }
    }
    Ok(all)
}

/// The generated files with their content. Fails if a query names a metric that does not exist.
pub fn files(workspace: &Path) -> Result<[(PathBuf, String); 2]> {
    let metrics = metrics(workspace)?;
    let folder = workspace.join("packaging/monitoring");
    let files = [
        (folder.join("rules.yaml"), rules::text()),
        (folder.join("dashboard.json"), dashboard::text(&metrics)),
    ];
    for (file, text) in &files {
        let tokens = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in tokens.filter(|token| token.starts_with("headwater_")) {
            let is_known = metrics.iter().any(|metric| metric.name == family(name));
            ensure!(
                is_known,
                "{} would name {name}, which is not in docs/reference/metrics.md",
                file.display()
            );
        }
    }
    Ok(files)
}

/// The metric that a series belongs to: a histogram has three series.
pub fn family(series: &str) -> &str {
    ["_bucket", "_sum", "_count"]
        .iter()
        .find_map(|suffix| series.strip_suffix(suffix))
        .unwrap_or(series)
}
