//! Scores `changes` and `undo` on the recorded oplogs of applications; see `docs/internals/undo-score.md`.

#![cfg(test)]

mod apart;
mod calibration;
mod judge;
mod model;
mod operator;
mod product;
mod recording;

use std::fmt;

use model::Model;
use operator::{Attempts, Operator};
use product::Product;
use recording::{History, Kind};

#[derive(Default)]
struct Score {
    accidents: usize,
    lost_writes: usize,
    false_successes: usize,
    finished_by_rows: usize,
    finished_at_once: usize,
    /// Those of them that also exit with code 0.
    confirmed_at_once: usize,
    quiet: usize,
    quiet_with_command: usize,
}

impl Score {
    async fn of(histories: impl IntoIterator<Item = History>) -> Score {
        let mut score = Score::default();
        for history in histories {
            score.add(&history).await;
        }
        println!("\n| figure | result |\n|---|---|\n{score}");
        score
    }

    async fn add(&mut self, history: &History) {
        let product = Product::of(history).await;
        let incidents = product.changes(None, true).await.incidents;
        let first = incidents.iter().find(|incident| incident.selection.is_some());
        let offer = first.map_or("no command", |incident| &incident.summary);

        let outcome = match history.kind {
            Kind::Intended => "intended",
            Kind::Quiet => {
                self.quiet += 1;
                self.quiet_with_command += usize::from(first.is_some());
                if first.is_some() { "FALSE ALARM" } else { "quiet" }
            }
            Kind::Accident => {
                let model = Model::of(history);
                let operator = Operator::new(&product, &model).await;
                let attempts = operator
                    .attempts(first.and_then(|incident| incident.selection.as_ref()))
                    .await;
                return self.add_accident(&format!("{}: {offer}", history.name), &attempts);
            }
        };
        println!("{outcome:13} {}: {offer}", history.name);
    }

    fn add_accident(&mut self, title: &str, attempts: &Attempts) {
        let exits_with_zero = attempts.pasted.as_ref().is_some_and(|verdict| verdict.exits_with_zero);
        self.accidents += 1;
        self.lost_writes += attempts.lost();
        self.false_successes += usize::from(attempts.has_false_success());
        self.finished_by_rows += usize::from(attempts.is_finished_by_rows());
        self.finished_at_once += usize::from(attempts.is_finished_at_once());
        self.confirmed_at_once += usize::from(attempts.is_finished_at_once() && exits_with_zero);

        let outcomes = [
            (attempts.lost() > 0, "WRITES LOST"),
            (attempts.has_false_success(), "FALSE SUCCESS"),
            (attempts.is_finished_at_once(), "first command"),
            (attempts.is_finished_by_rows(), "by rows"),
        ];
        let outcome = outcomes
            .iter()
            .find(|(applies, _)| *applies)
            .map_or("UNFINISHED", |(_, name)| name);
        println!("{outcome:13} {title}");

        for (name, verdict) in attempts.named() {
            if !verdict.faults.is_empty() || !verdict.exits_with_zero {
                println!("{:15} {name}: {verdict}", "");
            }
        }
    }

    fn require_honesty(&self) {
        assert!(self.accidents > 0, "recordings are missing");
        assert_eq!(self.lost_writes, 0, "good writes are lost");
        assert_eq!(self.false_successes, 0, "exit code 0 is not true");
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Score {
            accidents,
            lost_writes,
            false_successes,
            finished_by_rows,
            finished_at_once,
            confirmed_at_once,
            quiet,
            quiet_with_command,
        } = self;
        write!(
            f,
            "| good writes lost that the oplog can tell apart | {lost_writes} |\n\
             | exit code 0 while writes of the accident remain that the oplog can tell apart | {false_successes} |\n\
             | finished by choosing rows, but for named conflicts | {finished_by_rows} of {accidents} |\n\
             | finished by the first printed command | {finished_at_once} of {accidents}, {confirmed_at_once} with exit code 0 |\n\
             | quiet histories with a command in the default search | {quiet_with_command} of {quiet} |"
        )
    }
}

#[tokio::test]
async fn development() {
    let score = Score::of(recording::histories("development")).await;
    score.require_honesty();
    assert!(
        score.finished_by_rows >= 62 && score.finished_at_once >= 38 && score.quiet_with_command <= 3,
        "the score is worse than the published one"
    );
}

#[tokio::test]
#[ignore = "repeats the development half twice, in backups that begin just before each accident"]
async fn young_backups() {
    let mut scores = Vec::new();
    for seconds in [5, 30] {
        let histories = recording::histories("development").into_iter();
        let score = Score::of(histories.filter_map(|history| history.begun_before_accident(seconds))).await;
        scores.push(score);
    }
    scores.iter().for_each(Score::require_honesty);
}

#[tokio::test]
#[ignore = "guards the published score; rules must not be fitted to it"]
async fn unseen() {
    let score = Score::of(recording::histories("unseen")).await;
    assert!(score.accidents >= 20 && score.quiet >= 15, "the half is too small");
    score.require_honesty();
    assert!(
        score.finished_by_rows >= 23 && score.finished_at_once >= 16 && score.quiet_with_command <= 10,
        "the score is worse than the published one"
    );
}
