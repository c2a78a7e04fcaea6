//! Searches the stored oplog: what a search covers, and the versions of one document.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::{Namespace, Ts};
use headwater_node::eras::Era;
use headwater_oplog::key::DocumentKey;
use headwater_past::Lines;
use headwater_past::replay::{Follow, Interest, Replay};
use headwater_past::stretches::{Stretch, stretches};
use headwater_past::versions::Versions;
use headwater_point::materialize::select;
use headwater_point::naming::Namespaces;
use headwater_point::plan::{Restorable, restorable};
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{Operation, PastLine, VersionsRequest};
use headwater_restorer::Subject;
use headwater_restorer::eras::readable_eras;
use headwater_restorer::inventory::{inventory, shortened};
use headwater_restorer::members::refused;
use headwater_restorer::plan::plan_at;
use headwater_store::oplog_store::Selection;

use crate::reach::Reach;
use crate::reading::{Reading, Uuids};

/// An idle server writes an empty entry at least this often.
const IDLE_SECONDS: u32 = 20;

/// The stretches of each replica set.
pub(crate) type Window<'a> = Vec<(&'a Arc<ReplicaSetContext>, Vec<Stretch>)>;

impl Reading {
    /// Sends the versions of one document.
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
        // Instants at which the whole deployment is read, because one shard cannot know whether it holds an orphan.
        let mut looks = BTreeMap::new();
        for (member, (set, stretches)) in window.iter().enumerate() {
            for stretch in stretches {
                looks.entry(stretch.start.until).or_insert(None);
                let Some(mut replay) = self.start_replay(set, stretch, &interest, out).await? else {
                    continue;
                };
                while let Some(event) = replay.next().await? {
                    let document = match &self.subject {
                        _ if event.is_migration => continue,
                        _ if event.operation.is_of_document() => event.after,
                        Subject::Set(_) => replay.document(name, key).await?,
                        Subject::Cluster(_) => {
                            looks.insert(event.at, Some(event.operation));
                            continue;
                        }
                    };
                    versions.add(
                        event.at,
                        member,
                        (Some(event.operation), event.origin),
                        document.as_deref(),
                    )?;
                }
                for (at, end) in replay.into_actions().ends_of_renames {
                    looks.extend(looks.get(&at).copied().map(|operation| (end, operation)));
                }
            }
        }
        for (at, operation) in looks {
            match self
                .open_keys(&At::Position(at.into()), name, &[key.clone()].into())
                .await
            {
                Ok(dataset) => {
                    let document = dataset.by_key(name)?.get(key).await?.pop();
                    versions.add(at, window.len(), (operation, None), document.as_deref())?;
                }
                // The backups of the members begin at different instants, and only the last of them shows the cluster.
                Err(refusal) if refusal.kind == RequestErrorKind::NotRestorable && operation.is_none() => {}
                Err(refusal) if refusal.kind == RequestErrorKind::NotRestorable => {
                    out.warn(format!(
                        "a shard dropped or renamed {name} at {at}, where not every member can be read"
                    ))
                    .await?;
                }
                Err(refusal) => return Err(refusal),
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

    /// `None` for a snapshot without oplog after it.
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
            let (id, count) = (&set.id, selection.unindexed);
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

    /// Chooses what is searched, and finds its gaps. Without `since` the search covers the last `seconds`, and without
    /// `until` too any open loss.
    pub(crate) async fn window(
        &self,
        since: Option<&At>,
        until: Option<&At>,
        seconds: u32,
    ) -> Result<(Window<'_>, Coverage), RequestError> {
        let (mut stored, mut newest) = (Vec::new(), Ts::ZERO);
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
                let unbroken = stored
                    .first()
                    .and_then(|(_, bases, ranges)| restorable(bases, ranges).pop());
                let oldest = unbroken.map_or(usual, |range| range.from);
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

    /// The eras of a cluster within a window, as far as they can be read.
    async fn eras(&self, window: &Window<'_>) -> Vec<Era> {
        let (Subject::Cluster(members), Some((_, of_config))) = (&self.subject, window.first()) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        for stretch in of_config {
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
    let (from, to) = (all().map(|one| one.start.until).min(), all().map(|one| one.until).max());
    let Some((from, to)) = from.zip(to) else {
        return Err(refused("the backup has nothing between --since and --until".to_owned()));
    };
    let mut coverage = Coverage {
        from,
        to,
        gaps: Vec::new(),
        time_remarks: Vec::new(),
    };
    for (set, stretches) in window {
        let mut bounds = vec![from];
        bounds.extend(stretches.iter().flat_map(|one| [one.start.until, one.until]));
        // The oplog of an idle member ends a little earlier than the others without lacking anything.
        let is_behind = bounds
            .last()
            .is_some_and(|last| to.seconds() - last.seconds() > IDLE_SECONDS);
        bounds.extend(is_behind.then_some(to));
        let mut gaps: Vec<[Ts; 2]> = bounds.chunks_exact(2).map(|gap| [gap[0], gap[1]]).collect();
        // A shard lacks nothing from the time before it joined, or after it left. The config servers come first.
        let is_config = window.first().is_some_and(|(first, _)| first.id == set.id);
        let is_without = |era: &&Era| !is_config && !era.shards.sets.values().any(|had| had == set.id.set());
        for era in eras.iter().filter(is_without) {
            // The other members begin and end a little earlier or later than the config servers.
            let first = if eras.first() == Some(era) { Ts::ZERO } else { era.from };
            let last = if eras.last() == Some(era) {
                Ts::MAX
            } else {
                Ts(era.to.0 + 1)
            };
            let around = |[from, to]: [Ts; 2]| [[from, to.min(first)], [from.max(last), to]];
            gaps = gaps
                .into_iter()
                .flat_map(around)
                .filter(|gap| gap[0] < gap[1])
                .collect();
        }
        gaps.retain(|gap| gap[0] < gap[1]);
        if let Some((first, last)) = gaps.first().zip(gaps.last()) {
            coverage.gaps.push(format!(
                "the oplog of {} is incomplete between {} and {}, so changes may be missing there; see `headwater timeline`",
                set.id, first[0], last[1]
            ));
        }
    }
    Ok(coverage)
}
