//! What an operator does about an accident. Each attempt begins with the damaged data.

use std::collections::BTreeSet;

use headwater_model::Ts;
use headwater_past::replay::Event;
use headwater_past::selector::Selector;
use headwater_protocol::undo::Selection;

use crate::judge::{Judge, Verdict};
use crate::model::Model;
use crate::product::Product;
use crate::recording::Label;

/// The verdicts on one accident. An attempt without a command, or one that is rejected, has none.
#[derive(Default)]
pub struct Attempts {
    /// The first command of the default search, as it is printed.
    pub pasted: Option<Verdict>,
    /// The same with `--row` or `--except-row` for each row that it leaves, if there are any.
    pub decided: Option<Verdict>,
    /// The accident's rows in `changes --all`.
    pub rows: Option<Verdict>,
    /// Its rows in a search of its whole seconds, if those did not finish it.
    pub narrowed: Option<Verdict>,
}

impl Attempts {
    pub fn named(&self) -> impl Iterator<Item = (&str, &Verdict)> {
        let all = [
            ("pasted", &self.pasted),
            ("decided", &self.decided),
            ("rows", &self.rows),
            ("narrowed", &self.narrowed),
        ];
        all.into_iter()
            .filter_map(|(name, verdict)| Some((name, verdict.as_ref()?)))
    }

    pub fn lost(&self) -> usize {
        self.named().map(|(_, verdict)| verdict.lost).max().unwrap_or_default()
    }

    /// Only with `--incident` does exit code 0 speak of more than the user has selected.
    pub fn has_false_success(&self) -> bool {
        self.pasted.iter().chain(&self.decided).any(Verdict::is_false_success)
    }

    pub fn is_finished_by_rows(&self) -> bool {
        self.named().any(|(_, verdict)| verdict.is_finished_but_for_conflicts())
    }

    pub fn is_finished_at_once(&self) -> bool {
        self.pasted.as_ref().is_some_and(Verdict::is_finished)
    }
}

/// Knows which entries the accident wrote.
pub struct Operator<'a> {
    product: &'a Product,
    judge: Judge<'a>,
    events: Vec<Event>,
    accident: BTreeSet<Ts>,
    /// The good entries that the oplog can tell apart.
    good: BTreeSet<Ts>,
}

impl<'a> Operator<'a> {
    pub async fn new(product: &'a Product, model: &'a Model) -> Operator<'a> {
        let judge = Judge::new(model);
        let accident = model.writes.iter().filter(|write| write.label == Label::Accident);
        Operator {
            product,
            events: product.events().await,
            accident: accident.map(|write| write.at).collect(),
            good: judge.distinct_good_writes().map(|write| write.at).collect(),
            judge,
        }
    }

    pub async fn attempts(&self, first_command: Option<&Selection>) -> Attempts {
        let mut attempts = Attempts::default();
        if let Some(selection) = first_command {
            let plan = self.product.undo(selection).await.ok();
            attempts.pasted = plan.as_ref().map(|plan| self.judge.verdict(plan));
            attempts.decided = self.decide(selection, &plan.unwrap_or_default().view.left_rows).await;
        }

        attempts.rows = self.choose_rows(None).await;
        if !attempts.is_finished_by_rows() {
            let since = Ts::new(self.accident.first().unwrap().seconds(), 0);
            let until = Ts::end_of_second(self.accident.last().unwrap().seconds());
            attempts.narrowed = self.choose_rows(Some([since, until])).await;
        }
        attempts
    }

    /// A row with both sorts of writes stays undecided.
    async fn decide(&self, incident: &Selection, left: &[String]) -> Option<Verdict> {
        let mut selection = incident.clone();
        for row in left {
            if self.is_guilty(row) {
                selection.rows.push(row.clone());
            } else if !self.has_any(row, &self.accident) {
                selection.except_rows.push(row.clone());
            }
        }

        if selection == *incident {
            None
        } else {
            self.undo(&selection).await
        }
    }

    async fn choose_rows(&self, times: Option<[Ts; 2]>) -> Option<Verdict> {
        let listed = self.product.changes(times, false).await.rows;
        let rows = Vec::from_iter(
            listed
                .into_iter()
                .filter_map(|row| row.row)
                .filter(|row| self.is_guilty(row)),
        );
        if rows.is_empty() {
            return None;
        }
        self.undo(&Selection {
            rows,
            ..Selection::default()
        })
        .await
    }

    fn is_guilty(&self, row: &str) -> bool {
        self.has_any(row, &self.accident) && !self.has_any(row, &self.good)
    }

    fn has_any(&self, row: &str, entries: &BTreeSet<Ts>) -> bool {
        let selector = Selector::new(&Selection {
            rows: vec![row.to_owned()],
            ..Selection::default()
        })
        .unwrap();
        let [since, until] = selector.bounds().unwrap();
        let [first, end] = [since, until].map(|at| self.events.partition_point(|event| event.at <= at));
        self.events[first..end]
            .iter()
            .any(|event| entries.contains(&event.at) && selector.follows(event) && selector.admits(event))
    }

    async fn undo(&self, selection: &Selection) -> Option<Verdict> {
        Some(self.judge.verdict(&self.product.undo(selection).await.ok()?))
    }
}
