//! Searches the stored oplog: what a search covers, and the versions of one document.
//!
//! A *stretch* is a part of one replica set's oplog without a gap, with the plan of the point in time at which it begins. The
//! *window* of a search has the stretches of all members between `--since` and `--until`, and its *coverage* tells the user where
//! they begin, end and have gaps.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_daemon_context::eras::Era;
use headwater_model::{Namespace, Ts};
use headwater_oplog::key::DocumentKey;
use headwater_past::Lines;
use headwater_past::dataset::Dataset;
use headwater_past::replay::{Follow, Interest, Replay};
use headwater_past::stretches::{Stretch, stretches};
use headwater_past::versions::Versions;
use headwater_point_in_time::materialize::select;
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::plan::{Restorable, restorable};
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{Operation, PastLine, VersionsRequest};
use headwater_restorable::Subject;
use headwater_restorable::eras::readable_eras;
use headwater_restorable::inventory::{inventory, shortened};
use headwater_restorable::members::refused;
use headwater_restorable::plan::plan_at;
use headwater_store::oplog_store::Selection;

use crate::reach::Reach;
use crate::reading::{Reading, Uuids};

/// An idle server writes an empty entry at least this often.
const IDLE_SECONDS: u32 = 20;

/// What a search reads: for each replica set, the stretches of its oplog that have no gap.
pub(crate) type Window<'a> = Vec<(&'a Arc<ReplicaSetContext>, Vec<Stretch>)>;

impl Reading {
    /// Sends the versions of one document.
    ///
    /// A replay of each stretch gives the versions that writes have made. The version at the start of a stretch, and in a cluster
    /// that after a drop or a rename, is read from a point in time instead.
    pub async fn versions(
        &self,
        request: &VersionsRequest,
        name: &Namespace,
        key: &DocumentKey,
        out: &Lines,
    ) -> Result<(), RequestError> {
        use Operation::{Delete, Drop, Insert, Rename, Update};
        let interest = Interest {
            namespaces: Namespaces::One(name.clone()),
            operations: vec![Insert, Update, Delete, Drop, Rename],
            follow: Follow::Key(key.clone()),
        };
        let (window, coverage) = self
            .window(request.since.as_ref(), request.until.as_ref(), u32::MAX)
            .await?;

        let mut versions = Versions::default();
        // The positions at which the document is read from the whole deployment, each with the operation that happened there. One
        // shard alone cannot know whether its copy is an orphan.
        let mut lookups = BTreeMap::new();
        for (member, (set, stretches)) in window.iter().enumerate() {
            for stretch in stretches {
                lookups.entry(stretch.start.until).or_insert(None);
                let Some(mut replay) = self.start_replay(set, stretch, &interest, out).await? else {
                    continue;
                };
                while let Some(event) = replay.next().await? {
                    let document = match &self.subject {
                        _ if event.is_migration => continue,
                        _ if event.operation.is_of_document() => event.after,
                        Subject::Set(_) => replay.document(name, key).await?,
                        Subject::Cluster(_) => {
                            lookups.insert(event.at, Some(event.operation));
                            continue;
                        }
                    };
                    versions.add(
                        event.at,
                        member,
                        Some(event.operation),
                        event.origin,
                        document.as_deref(),
                    )?;
                }

                // A cluster shows a rename only at the end of its operation, so the document is read there too.
                for (at, end) in replay.into_actions().ends_of_renames {
                    if let Some(operation) = lookups.get(&at).copied() {
                        lookups.insert(end, operation);
                    }
                }
            }
        }

        // These versions belong to no single member, so they get the number after the last one.
        let member = window.len();
        for (at, operation) in lookups {
            if let Some(dataset) = self.open_for_version(at, operation, name, key, out).await? {
                let document = dataset.by_key(name)?.get(key).await?.pop();
                versions.add(at, member, operation, None, document.as_deref())?;
            }
        }

        for line in coverage.lines() {
            out.send(line).await?;
        }
        for version in versions.finish() {
            out.send(PastLine::Version(version?)).await?;
        }
        Ok(())
    }

    /// Opens the whole deployment to read one document. `None` if not every member can be read at this position.
    async fn open_for_version(
        &self,
        at: Ts,
        operation: Option<Operation>,
        name: &Namespace,
        key: &DocumentKey,
        out: &Lines,
    ) -> Result<Option<Dataset>, RequestError> {
        let keys = [key.clone()].into();
        match self.open_keys(&At::Position(at.into()), name, &keys).await {
            Ok(dataset) => Ok(Some(dataset)),
            Err(error) if error.kind == RequestErrorKind::NotRestorable => {
                // Without an operation this is normal: the backups of the members begin at different positions.
                if operation.is_some() {
                    let text = format!("a shard dropped or renamed {name} at {at}, where not every member can be read");
                    out.warn(text).await?;
                }
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Begins to replay a stretch of oplog. `None` for a snapshot without oplog after it.
    pub(crate) async fn start_replay<'a>(
        &'a self,
        set: &Arc<ReplicaSetContext>,
        stretch: &Stretch,
        interest: &'a Interest,
        out: &'a Lines,
    ) -> Result<Option<Replay<'a>>, RequestError> {
        if stretch.until == stretch.start.until {
            return Ok(None);
        }

        let oplog = set.oplog_to_read(stretch.start.incarnation()).await?;
        let plan = shortened(&set.ctx.control.state(), &set.id, stretch.start.clone());
        let (start, selection) = match &interest.follow {
            Follow::Nothing => {
                let start = self.materialize(set, &plan, &Namespaces::Nothing, Uuids::new(), self.scratch.clone());
                (start.await?, Selection::default())
            }
            Follow::Key(key) => {
                let keys = [key.clone()].into();
                let start = self.materialize_keys(set, &plan, &keys).await?;
                let selection = select(&oplog, start.at(), stretch.until, &keys).await?;
                (start, selection)
            }
        };

        if selection.unindexed > 0 {
            let id = &set.id;
            let count = selection.unindexed;
            out.warn(format!(
                "the search takes longer, because oplog segments of {id} are read whole: {count}. Release 0.1.0 wrote them \
                 without a key index, or their index cannot be read; --since leaves out older ones"
            )).await?;
        }

        let reader = oplog.read(start.at()).skipping(selection.skips);
        Ok(Some(Replay::new(
            start,
            reader,
            stretch.until,
            interest,
            &self.meter,
            out,
        )))
    }

    /// Chooses what is searched, and finds its gaps. Without `since`, the search covers the last `seconds`. If `until` is missing
    /// too, it also reaches back to the loss of an open alert.
    pub(crate) async fn window(
        &self,
        since: Option<&At>,
        until: Option<&At>,
        seconds: u32,
    ) -> Result<(Window<'_>, Coverage), RequestError> {
        let mut stored = Vec::new();
        let mut newest = Ts::ZERO;
        for set in self.subject.sets() {
            let (bases, ranges, _) = inventory(set).await?;
            newest = restorable(&bases, &ranges)
                .iter()
                .map(|range| range.to)
                .fold(newest, Ts::max);
            stored.push((set, bases, ranges));
        }

        let mut remarks = Vec::new();
        let end = match until {
            Some(at) => self.end_at(at, newest, &mut remarks).await?,
            None => Ts::MAX,
        };
        let begin = match since {
            Some(at) => self.begin_at(at, newest, &mut remarks).await?,
            None => {
                let usual = Ts::new(end.min(newest).seconds().saturating_sub(seconds), 0);
                // The config servers come first, and no shard's history counts without theirs.
                let newest_range = stored
                    .first()
                    .and_then(|(_, bases, ranges)| restorable(bases, ranges).pop());
                let oldest = newest_range.map_or(usual, |range| range.from);
                let loss = if until.is_none() {
                    self.subject.anchor().search_for_loss(oldest)
                } else {
                    None
                };

                let reach = Reach::new(usual, oldest, loss);
                remarks.extend(reach.remarks);
                reach.begin
            }
        };
        if begin > end {
            return Err(RequestError::invalid("--since is later than --until; swap them"));
        }

        let window: Window<'_> = stored
            .into_iter()
            .map(|(set, bases, ranges)| (set, stretches(&bases, &ranges, begin, end)))
            .collect();
        let mut coverage = coverage(&window, &self.eras(&window).await)?;
        coverage.time_remarks = remarks;
        Ok((window, coverage))
    }

    /// The eras of a cluster (periods with the same shards) within a window, as far as they can be read.
    async fn eras(&self, window: &Window<'_>) -> Vec<Era> {
        let (Subject::Cluster(members), Some((_, config_stretches))) = (&self.subject, window.first()) else {
            return Vec::new();
        };

        let mut all = Vec::new();
        for stretch in config_stretches {
            let range = Restorable {
                incarnation: stretch.start.incarnation(),
                from: stretch.start.until,
                to: stretch.until,
            };
            all.extend(readable_eras(&members.config, range).await.unwrap_or_default());
        }
        all
    }

    /// The position after which a search begins. The search includes the whole second of a time.
    pub(crate) async fn begin_at(&self, at: &At, newest: Ts, remarks: &mut Vec<String>) -> Result<Ts, RequestError> {
        let At::WallClock(ms) = at else {
            return self.end_at(at, newest, remarks).await;
        };

        let second_before = At::WallClock(ms.saturating_sub(1000));
        let end = self.end_at(&second_before, newest, remarks).await?;

        // No entry has the ordinal 0, so this is the same bound, and shows the second that the user has typed.
        if end == Ts::end_of_second(end.seconds()) {
            return Ok(Ts(end.0.saturating_add(1)));
        }
        Ok(end)
    }

    /// The position at which a search ends, which need not be restorable. A doubt about a time is added to `remarks`.
    pub(crate) async fn end_at(&self, at: &At, newest: Ts, remarks: &mut Vec<String>) -> Result<Ts, RequestError> {
        Ok(match at {
            At::Latest => newest,
            At::Position(position) => (*position).into(),
            At::WallClock(ms) => {
                let resolved = self.subject.end_of_second(*ms).await?;
                remarks.extend(resolved.doubt.map(|doubt| doubt.to_string()));
                resolved.at
            }
            At::Snapshot(_) => plan_at(self.subject.anchor(), at).await?.until,
        })
    }
}

/// Where a search begins and ends, and what it cannot see in between.
pub(crate) struct Coverage {
    pub from: Ts,
    pub to: Ts,
    /// The description of each oplog that has gaps.
    pub gaps: Vec<String>,
    /// Why the times that the user typed may mean other positions, or how the begin was chosen.
    time_remarks: Vec<String>,
}

impl Coverage {
    /// The lines that tell the user.
    pub fn lines(self) -> Vec<PastLine> {
        let mut lines = vec![PastLine::From(self.from.into()), PastLine::To(self.to.into())];
        lines.extend(self.time_remarks.into_iter().chain(self.gaps).map(PastLine::Remark));
        lines
    }
}

fn coverage(window: &Window<'_>, eras: &[Era]) -> Result<Coverage, RequestError> {
    let all = || window.iter().flat_map(|(_, stretches)| stretches);
    let from = all().map(|stretch| stretch.start.until).min();
    let to = all().map(|stretch| stretch.until).max();
    let Some((from, to)) = from.zip(to) else {
        return Err(refused("the backup has nothing between --since and --until".to_owned()));
    };

    let mut coverage = Coverage {
        from,
        to,
        gaps: Vec::new(),
        time_remarks: Vec::new(),
    };
    for (index, (set, stretches)) in window.iter().enumerate() {
        let mut gaps = gaps_around(stretches, from, to);
        // The config servers come first, and belong to every era.
        if index > 0 {
            gaps = gaps_while_member(gaps, set.id.set(), eras);
        }

        if let Some([begin, _]) = gaps.first()
            && let Some([_, end]) = gaps.last()
        {
            coverage.gaps.push(format!(
                "the oplog of {} is incomplete between {begin} and {end}, so changes may be missing there; see \
                 `headwater timeline`",
                set.id
            ));
        }
    }
    Ok(coverage)
}

/// The periods between `from` and `to` that the stretches of one replica set do not cover.
fn gaps_around(stretches: &[Stretch], from: Ts, to: Ts) -> Vec<[Ts; 2]> {
    let mut gaps = Vec::new();
    let mut covered_to = from;
    for stretch in stretches {
        if covered_to < stretch.start.until {
            gaps.push([covered_to, stretch.start.until]);
        }
        covered_to = stretch.until;
    }

    // The oplog of an idle member ends a little earlier than the others without lacking anything.
    if to.seconds() - covered_to.seconds() > IDLE_SECONDS {
        gaps.push([covered_to, to]);
    }
    gaps
}

/// The parts of a shard's gaps during which it belonged to the cluster. It lacks nothing before it joined, or after it left.
fn gaps_while_member(mut gaps: Vec<[Ts; 2]>, set: &str, eras: &[Era]) -> Vec<[Ts; 2]> {
    for era in eras {
        if era.shards.sets.values().any(|member| member == set) {
            continue;
        }

        // The outer eras have open ends, since the other members begin and end a little earlier or later than the config servers.
        let begin = if eras.first() == Some(era) { Ts::ZERO } else { era.from };
        let end = if eras.last() == Some(era) {
            Ts::MAX
        } else {
            Ts(era.to.0 + 1)
        };
        let outside = |[from, to]: [Ts; 2]| [[from, to.min(begin)], [from.max(end), to]];
        gaps = gaps
            .into_iter()
            .flat_map(outside)
            .filter(|[from, to]| from < to)
            .collect();
    }
    gaps
}
