//! Lists the changes of a search as rows. Each change is in one row, and the id of a row selects exactly its changes. Pure.
//!
//! A row has changes of one kind: those that an incident selects or leaves, those of a burst, or the ordinary ones between two
//! pauses. Only the drops that one `dropDatabase` made are one row whatever their collections.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Namespace, Ts};
use headwater_protocol::admin::At;
use headwater_protocol::past::{Burst, Operation, Routine};
use headwater_protocol::undo::Selection;

use crate::activity::{Activity, Cause, Mark, MarkId, Span};
use crate::change_set::ChangeSet;
use crate::incidents::{Judgement, MASS_CHANGE, is_queue};
use crate::sessions::Writer;
use crate::time::PAUSE;
use crate::user_data::holds_views;

/// Ordinary changes are steady traffic if so many seconds have some.
const STEADY_SECONDS: usize = 30;
/// In a folded table, so many bursts of one kind keep their own rows. More are the pattern of an application.
const BURSTS_UNFOLDED: usize = 3;

/// The rows of a search.
pub(crate) struct Table {
    /// Oldest first.
    pub rows: Vec<Burst>,
    /// The number of rows beyond the limit.
    pub left_out: usize,
}

/// Why changes have a row of their own. The numbers are those of the incident, of its row, or of the burst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Incident(usize),
    Left(usize, usize),
    Burst(usize),
    Ordinary,
}

/// What the changes of a row have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Database(&'a str, Ts),
    Kind {
        series: usize,
        renamed_to: Option<&'a Namespace>,
        cause: Cause,
        part: Part,
    },
}

struct Row {
    mark_ids: Vec<MarkId>,
    part: Part,
}

/// At most `limit` rows: drops, renames and those of incidents first, then the largest. In a *folded* table, the
/// ordinary changes of a kind are one row, however long the pauses between them.
pub(crate) fn rows(
    activity: &Activity<'_>,
    judgement: &Judgement,
    search: &Selection,
    is_folded: bool,
    limit: usize,
) -> Table {
    let mut pending = partition(activity, &parts(activity, judgement, is_folded), is_folded);
    pending.sort_by_cached_key(|row| {
        let is_of_catalog = matches!(
            activity.kind(row.mark_ids[0]).operation,
            Operation::Drop | Operation::Rename
        );
        let belongs_to_incident = matches!(row.part, Part::Incident(_));
        let first = activity.mark(row.mark_ids[0]).first;
        Reverse((
            is_of_catalog,
            belongs_to_incident,
            searched_count(activity, &row.mark_ids),
            first,
        ))
    });
    let left_out = pending.len().saturating_sub(limit);
    pending.truncate(limit);

    let mut rows = Vec::new();
    while let Some(mut row) = pending.pop() {
        let id = ChangeSet::of(activity, &row.mark_ids.iter().copied().collect(), &BTreeSet::new());
        if id.is_none() && row.mark_ids.len() > 1 {
            // The changes alternate with others too often for one id.
            let mark_ids = row.mark_ids.split_off(row.mark_ids.len() / 2);
            pending.extend([
                Row {
                    mark_ids,
                    part: row.part,
                },
                row,
            ]);
            continue;
        }

        let mut burst = describe(activity, &row);
        if activity.mark(row.mark_ids[0]).cause != Cause::NotBackedUp {
            burst.row = id.as_ref().map(ToString::to_string);
        }
        if let Part::Incident(number) = row.part {
            burst.incident.clone_from(&judgement.cases[number].incident.id);
        }
        if burst.is_database || is_selectable_by_options(activity, &row) {
            burst.selection = selection(&burst, search);
        }
        rows.push(burst);
    }
    rows.sort_by(|a, b| (a.first, a.operation, &a.namespace).cmp(&(b.first, b.operation, &b.namespace)));
    Table { rows, left_out }
}

/// The [`Part`] of each change that is not ordinary. If several fit, the first variant wins.
fn parts(activity: &Activity<'_>, judgement: &Judgement, is_folded: bool) -> BTreeMap<MarkId, Part> {
    let mut parts = BTreeMap::new();
    let mut assign = |mark_id: &MarkId, part: Part| {
        let known = parts.entry(*mark_id).or_insert(part);
        *known = part.min(*known);
    };

    for (number, case) in judgement.cases.iter().enumerate() {
        for mark_id in &case.selected {
            assign(mark_id, Part::Incident(number));
        }
        for (row, mark_ids) in case.left.iter().enumerate() {
            for mark_id in mark_ids {
                assign(mark_id, Part::Left(number, row));
            }
        }
    }

    for of_kind in judgement.bursts.chunk_by(|a, b| a[0].series == b[0].series) {
        let mut bursts = Vec::from_iter(of_kind);
        if is_folded {
            bursts.retain(|mark_ids| activity.span(*mark_ids).count >= MASS_CHANGE);
        }
        if !is_folded || bursts.len() <= BURSTS_UNFOLDED {
            for (number, mark_ids) in bursts.iter().enumerate() {
                for mark_id in *mark_ids {
                    assign(mark_id, Part::Burst(number));
                }
            }
        }
    }
    parts
}

/// Puts each change of the search into a row.
fn partition(activity: &Activity<'_>, parts: &BTreeMap<MarkId, Part>, is_folded: bool) -> Vec<Row> {
    let mut by_key = BTreeMap::<Key<'_>, Row>::new();
    for (series, all) in activity.series.iter().enumerate() {
        for (number, mark) in all.marks.iter().enumerate() {
            let mark_id = MarkId { series, mark: number };
            let part = parts.get(&mark_id).copied().unwrap_or(Part::Ordinary);

            // No search lists the collection of a database's views, but they belong to its drop.
            let is_listed = mark.searched > 0;
            let key = match activity.dropped_database(mark_id) {
                Some(database) if is_listed || holds_views(&all.kind.namespace) => {
                    Key::Database(&database.db, database.since)
                }
                _ if is_listed => Key::Kind {
                    series,
                    renamed_to: activity
                        .definition(mark_id)
                        .and_then(|definition| definition.renamed_to.as_ref()),
                    cause: mark.cause,
                    part,
                },
                _ => continue,
            };
            let row = by_key.entry(key).or_insert(Row {
                mark_ids: Vec::new(),
                part,
            });
            row.mark_ids.push(mark_id);
        }
    }

    let mut rows = Vec::new();
    for (key, row) in by_key {
        let is_of_documents = activity.kind(row.mark_ids[0]).operation.is_of_document();
        let ignores_pauses = is_folded && is_of_documents;
        if matches!(key, Key::Database(..)) || row.part != Part::Ordinary || ignores_pauses {
            rows.push(row);
            continue;
        }

        let has_no_pause = |a: &MarkId, b: &MarkId| activity.mark(*b).begin - activity.mark(*a).end <= PAUSE;
        rows.extend(row.mark_ids.chunk_by(has_no_pause).map(|mark_ids| Row {
            mark_ids: mark_ids.to_vec(),
            part: row.part,
        }));
    }
    rows.retain(|row| searched_count(activity, &row.mark_ids) > 0);
    rows
}

/// The number of the changes that the options of the search select.
fn searched_count(activity: &Activity<'_>, mark_ids: &[MarkId]) -> u64 {
    activity.marks(mark_ids).map(|mark| u64::from(mark.searched)).sum()
}

/// The value that all marks have, if they agree.
fn common<T: PartialEq>(marks: &[&Mark], value: impl Fn(&Mark) -> T) -> Option<T> {
    let first = value(marks.first()?);
    marks.iter().all(|mark| value(mark) == first).then_some(first)
}

/// A row as users see it, still without its id, its incident and its selection. The API calls every row a `Burst`.
fn describe(activity: &Activity<'_>, row: &Row) -> Burst {
    let mark_id = row.mark_ids[0];
    let kind = activity.kind(mark_id);
    let marks = Vec::from_iter(activity.marks(&row.mark_ids));
    let database = activity.dropped_database(mark_id);

    let mut span = Span::of(marks.iter().copied());
    span.first = database.map_or(span.first, |database| database.first.min(span.first));
    let ends = row.mark_ids.iter().map(|mark_id| activity.completed_at(*mark_id));
    let seconds = marks.chunk_by(|a, b| a.first.seconds() == b.first.seconds()).count();

    let transaction = common(&marks, Mark::transaction).flatten();
    let belongs_to_incident = matches!(row.part, Part::Incident(_));
    Burst {
        row: None,
        routine: match marks[0].cause {
            Cause::Expiry => Some(Routine::Expiry),
            Cause::Cap => Some(Routine::Cap),
            Cause::Compaction => Some(Routine::Compaction),
            Cause::Client
                if kind.operation == Operation::Delete && !belongs_to_incident && is_queue_work(activity, row) =>
            {
                Some(Routine::Queue)
            }
            _ => None,
        },
        namespace: database.map_or_else(|| kind.namespace.to_string(), |database| format!("{}.*", database.db)),
        is_database: database.is_some(),
        operation: kind.operation,
        renamed_to: activity
            .definition(mark_id)
            .and_then(|definition| Some(definition.renamed_to.as_ref()?.to_string())),
        count: searched_count(activity, &row.mark_ids),
        before: span.before().into(),
        first: span.first.into(),
        last: ends.fold(span.last, Ts::max).into(),
        fields: kind.exact_fields().map(str::to_owned),
        session: Some(common(&marks, |mark| mark.writer).unwrap_or(Writer::Any).to_string()),
        transaction: transaction.map(|(session, number)| format!("{session}:{number}")),
        is_steady: row.part == Part::Ordinary && marks[0].cause == Cause::Client && seconds >= STEADY_SECONDS,
        run: match marks[0].cause {
            Cause::Run(run) => Some(run.to_string()),
            _ => None,
        },
        incident: None,
        selection: None,
    }
}

/// Whether a row has many changes, and all between two pauses are those of a queue.
fn is_queue_work(activity: &Activity<'_>, row: &Row) -> bool {
    let marks = Vec::from_iter(activity.marks(&row.mark_ids));
    let mut periods = marks.chunk_by(|a, b| b.begin - a.end <= PAUSE);
    activity.span(&row.mark_ids).count >= MASS_CHANGE
        && periods.all(|period| is_queue(&activity.series[row.mark_ids[0].series], period))
}

/// Whether the search has no other change with the kind, the session and the time of a row.
fn is_selectable_by_options(activity: &Activity<'_>, row: &Row) -> bool {
    let series = &activity.series[row.mark_ids[0].series];
    let writer = common(&Vec::from_iter(activity.marks(&row.mark_ids)), |mark| mark.writer);
    let span = activity.span(&row.mark_ids);

    let during = series.between(&span).map(|mark| &series.marks[mark]);
    let alike = during.filter(|mark| mark.searched > 0 && writer.is_none_or(|writer| writer == mark.writer));
    alike.count() == row.mark_ids.len()
}

/// The options that select a row, if an undo of it makes sense.
fn selection(burst: &Burst, search: &Selection) -> Option<Selection> {
    let can_be_undone = match burst.operation {
        Operation::Update => burst.fields.is_some(),
        Operation::Create | Operation::CreateIndex | Operation::Modify => false,
        _ => true,
    };
    // An undo selects the writes of an earlier run only with `--written-by`.
    let is_spared = burst.run.is_some() && search.written_by.is_empty();
    if !can_be_undone || burst.is_steady || is_spared {
        return None;
    }

    Some(Selection {
        namespaces: vec![burst.namespace.clone()],
        operations: vec![burst.operation],
        since: Some(At::Position(burst.before)),
        until: Some(At::Position(burst.last)),
        fields: burst.fields.iter().cloned().collect(),
        session: if burst.operation.is_of_document() {
            burst.session.clone()
        } else {
            None
        },
        ..search.clone()
    })
}
