//! Runs the product's search and plan on a history, which it keeps as a daemon does: an image, and the oplog after it.

use std::sync::Arc;

use async_trait::async_trait;
use bson::{Document, Timestamp, doc};
use bytes::Bytes;
use headwater_head::{Begin, Head, Image};
use headwater_model::{DeploymentName, Incarnation, Optime, ReplicaSetId, Ts};
use headwater_oplog::entry::position;
use headwater_past::Lines;
use headwater_past::backup::{Backup, Window};
use headwater_past::dataset::Dataset;
use headwater_past::meter::Meter;
use headwater_past::replay::{Event, Interest, Replay};
use headwater_past::runs::Runs;
use headwater_past::search::{self, Found};
use headwater_past::stretches::{Stretch, stretches};
use headwater_past::undo::{Intent, UndoPlan};
use headwater_point_in_time::materialize::{Extent, PointInTime, PointInTimeData, Prepared, materialize};
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::plan::{Base, ContiguousRange};
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;
use headwater_protocol::frame::{self, Frame, FrameKind};
use headwater_protocol::past::{ChangesRequest, PastLine, ReadOptions};
use headwater_protocol::slices::OplogSliceHeader;
use headwater_protocol::undo::Selection;
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::blocks::Blocks;
use headwater_store::memory_blocks::MemoryBlocks;
use headwater_store::oplog_store::OplogStore;

use crate::judge::{Plan, PlannedWrite};
use crate::recording::{History, Label};

const INCARNATION: Incarnation = Incarnation(1);
const SLICE_ENTRIES: usize = 500;
/// The reach of `headwater changes` without times.
const DEFAULT_SECONDS: u32 = 3600;

/// The backup of a history, which began when the application was installed.
pub struct Product {
    blocks: Arc<dyn Blocks>,
    scratch: Arc<dyn Blocks>,
    image: Image,
    oplog: Arc<OplogStore>,
    end: Optime,
    meter: Arc<Meter>,
}

impl Product {
    pub async fn of(history: &History) -> Product {
        let set = ReplicaSetId::new(DeploymentName::new("application").unwrap(), "rs0").unwrap();
        let mut earlier = Vec::from_iter(history.entries.iter().map(|(entry, _)| entry.clone()));
        let mut later = earlier.split_off(
            history
                .entries
                .partition_point(|(_, label)| *label == Label::Installation),
        );
        earlier.push(noop(Ts::end_of_second(history.installed_at), &earlier));
        later.push(noop(Ts::new(history.searched_at, 1), &later));

        let blocks: Arc<dyn Blocks> = Arc::new(MemoryBlocks::new());
        let begin = Begin {
            tail_after: Optime::ZERO,
            begin_applying: Optime::ZERO,
        };
        let mut head = Head::new(blocks.clone(), &history.server, begin).unwrap();
        for entry in earlier {
            head.apply(entry).unwrap();
        }
        head.set_consistent_from(head.applied());

        let oplog = OplogStore::open(Arc::new(MemoryObjects::new()), "rs/", &set, INCARNATION)
            .await
            .unwrap();
        oplog.begin(head.applied()).await.unwrap();
        for slice in later.chunks(SLICE_ENTRIES) {
            append(&oplog, &set, slice).await;
        }

        Product {
            image: head.image(&set, INCARNATION).await.unwrap(),
            blocks,
            scratch: Arc::new(MemoryBlocks::new()),
            end: oplog.range().unwrap().1,
            oplog: Arc::new(oplog),
            meter: Meter::new(u64::MAX),
        }
    }

    /// `headwater changes` without a limit, with `--since` and `--until` if there are `times`.
    pub async fn changes(&self, times: Option<[Ts; 2]>, fold: bool) -> Found {
        let selection = Selection {
            since: times.map(|[since, _]| At::Position(since.into())),
            until: times.map(|[_, until]| At::Position(until.into())),
            ..Selection::default()
        };
        let request = ChangesRequest {
            fold,
            limit: None,
            ..ChangesRequest::of(selection, 0, ReadOptions::default())
        };

        let [since, until] = times.unwrap_or([Ts::new(self.end.ts.seconds() - DEFAULT_SECONDS, 0), Ts::MAX]);
        let window = self.window(since, until);
        let (found, _) =
            with_lines(async |out| search::changes(self, &window, &request, &Runs::default(), out).await).await;
        found.unwrap()
    }

    /// The plan of `headwater undo` for an incident or rows.
    pub async fn undo(&self, selection: &Selection) -> Result<Plan, RequestError> {
        let request = serde_json::json!({ "selection": selection, "uri": "", "dry_run": true });
        let intent = Intent::new(&serde_json::from_value(request).unwrap())?;
        let [since, until] = intent.selector.bounds().unwrap();
        let window = self.window(since, Ts::MAX);
        let until = until.min(self.end.ts);

        let (planned, lines) = with_lines(async |out| {
            let planned = UndoPlan::read(self, &window, &intent, since, until, self.end.ts, out).await?;
            planned.announce(out).await.map(|()| planned)
        })
        .await;

        let mut plan = Plan::default();
        for line in lines {
            match line {
                PastLine::Conflict(conflict) => plan.conflicts.push(conflict),
                PastLine::Undo(view) => plan.view = *view,
                _ => {}
            }
        }

        let decoded = |state: Option<Bytes>| state.map(|bytes| Document::from_reader(&bytes[..]).unwrap());
        planned?
            .writes
            .for_each(|name, present, wanted| {
                plan.writes.push(PlannedWrite {
                    namespace: name.to_string(),
                    present: decoded(present),
                    wanted: decoded(wanted),
                });
            })
            .await?;
        Ok(plan)
    }

    /// Every change since the installation.
    pub async fn events(&self) -> Vec<Event> {
        let window = self.window(Ts::ZERO, Ts::MAX);
        let everything = Interest::everything();
        let mut events = Vec::new();
        with_lines(async |out| {
            let mut replay = self.replay(0, &window[0][0], &everything, out).await.unwrap().unwrap();
            while let Some(event) = replay.next().await.unwrap() {
                events.push(event);
            }
        })
        .await;
        events
    }

    fn window(&self, since: Ts, until: Ts) -> Window {
        let base = Base {
            name: "installed".to_owned(),
            snapshot: None,
            incarnation: INCARNATION,
            at: self.image.applied,
            documents: 0,
            bytes: 0,
            damaged_objects: 0,
        };
        let range = ContiguousRange {
            incarnation: INCARNATION,
            start: base.at,
            tip: self.end,
        };
        vec![stretches(&[base], &[range], since, until)]
    }

    async fn data_at(&self, until: Ts, names: &Namespaces) -> Result<PointInTimeData, RequestError> {
        let point = PointInTime {
            image: self.image.clone(),
            oplog: Some(&self.oplog),
            until,
            prepared: Prepared::AtEntry,
            extent: Extent::Named(names.clone(), Default::default()),
        };
        materialize(self.blocks.clone(), self.scratch.clone(), point)
            .await
            .map_err(RequestError::internal)
    }
}

#[async_trait]
impl Backup for Product {
    async fn stretches(&self, since: Ts, until: Ts) -> Result<Window, RequestError> {
        let window = self.window(since, until);
        if window[0].is_empty() {
            return Err(RequestError::invalid("the backup has nothing of that time"));
        }
        Ok(window)
    }

    async fn replay<'a>(
        &'a self,
        _: usize,
        stretch: &Stretch,
        interest: &'a Interest,
        out: &'a Lines,
    ) -> Result<Option<Replay<'a>>, RequestError> {
        if stretch.until == stretch.start.until {
            return Ok(None);
        }

        let start = self.data_at(stretch.start.until, &Namespaces::Nothing).await?;
        let reader = self.oplog.read(start.at());
        Ok(Some(Replay::new(
            start,
            reader,
            stretch.until,
            interest,
            &self.meter,
            out,
        )))
    }

    async fn member_before(&self, _: usize, stretch: &Stretch, names: &Namespaces) -> Result<Dataset, RequestError> {
        self.deployment_at(stretch.start.until, names).await
    }

    async fn deployment_at(&self, at: Ts, names: &Namespaces) -> Result<Dataset, RequestError> {
        Ok(Dataset::of_replica_set(at, self.data_at(at, names).await?))
    }

    fn is_cluster(&self) -> bool {
        false
    }

    fn source_version(&self) -> String {
        String::new()
    }

    fn scratch(&self) -> &Arc<dyn Blocks> {
        &self.scratch
    }
}

/// The recordings lack the entries by which an idle server shows that time has passed.
fn noop(at: Ts, after: &[Bytes]) -> Bytes {
    let term = position(after.last().unwrap()).unwrap().term;
    let entry =
        doc! { "op": "n", "ns": "", "o": { "msg": "periodic noop" }, "ts": Timestamp::from(at), "t": term, "v": 2_i64 };
    entry.to_vec().unwrap().into()
}

async fn append(oplog: &OplogStore, set: &ReplicaSetId, slice: &[Bytes]) {
    let tip = oplog.tip().await.unwrap().unwrap();
    let header = OplogSliceHeader {
        replica_set: set.clone(),
        incarnation: INCARNATION,
        previous: tip.after,
        previous_slice: tip.previous_slice,
        first: position(&slice[0]).unwrap(),
        last: position(&slice[slice.len() - 1]).unwrap(),
        count: slice.len() as u32,
    };

    let sealed = frame::seal(FrameKind::OplogSlice, &header, &slice.concat()).unwrap();
    oplog
        .append(Frame::open(FrameKind::OplogSlice, sealed).unwrap())
        .await
        .unwrap();
}

/// Runs work, and collects the lines that it sends.
async fn with_lines<T>(work: impl AsyncFnOnce(&Lines) -> T) -> (T, Vec<PastLine>) {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let sending = async move { work(&Lines(sender)).await };
    let receiving = async {
        let mut lines = Vec::new();
        while let Some(line) = receiver.recv().await {
            lines.push(line);
        }
        lines
    };
    futures::join!(sending, receiving)
}
