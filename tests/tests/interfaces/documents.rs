//! The JSON documents of the API and of `--output json`, as lists of their fields.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use headwater_model::retention::{Retention, RetentionChange};
use headwater_model::{DeploymentName, NamespaceFilter};
use headwater_protocol::access::{AuditView, CallerView, CreateKey, CreatedKey, KeyView};
use headwater_protocol::actors::NodeActors;
use headwater_protocol::admin::{
    AddDeployment, AgentView, ChangeSource, ClusterView, DeploymentView, EncryptionView, NodeView, OplogAmount,
    Position, Range, ReplicaSetStatus, RestoreOrder, RestorePlanView, RestoreRequest, RestoreView, Rewrapped,
    SnapshotView, SourceChanged, Status, Timeline,
};
use headwater_protocol::agent::{
    BalancerCommand, BalancerOutcome, BalancerReport, DeploymentProblem, OpenReply, OpenRequest, OplogAck, OrdersReply,
    OrdersRequest, PollBatch, PollReplies, PollReply, PollRequest, ProbeOrder, ProbeResult, SourceTried, StreamProblem,
    SyncEnd,
};
use headwater_protocol::comparison::{CompareOrder, CompareOutcome, ContentDigest, DocumentsRead};
use headwater_protocol::copies::{ReclaimRequest, Reclaimed};
use headwater_protocol::diagnosis::{Diagnosis, MachineMarks, NodeReport};
use headwater_protocol::error::RequestError;
use headwater_protocol::follow::{PromotionPlan, PromotionRequest};
use headwater_protocol::incidents::Incident;
use headwater_protocol::integrity::{
    Acknowledge, AlertView, ChannelTest, CheckRequest, CheckStatus, CheckView, VerificationRequest,
};
use headwater_protocol::lists::{Namespaces, NamespacesRequest, Overview, PlanRequest};
use headwater_protocol::past::{
    BsonBatch, Burst, ChangesRequest, CollectionDiff, DefinitionsRequest, DiffRequest, DocumentDiff, DocumentVersion,
    PastLine, QueryRequest, RewindRequest, RewindView, ScanRequest, VersionsRequest,
};
use headwater_protocol::read_back::ReadBackReport;
use headwater_protocol::retention::{
    ExpectedPurges, GroomRequest, GroomView, HoldRequest, HoldsView, ScheduleChange, ScheduleView, SnapshotChange,
};
use headwater_protocol::trash::{TrashEntryView, TrashPurge, TrashRestore, TrashView};
use headwater_protocol::undo::{UndoConflict, UndoRequest, UndoView};
use headwater_tests::released::List;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::made::{bare, joined, names, values};

/// The type of a field, derived from examples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Shape {
    kinds: BTreeSet<&'static str>,
    /// All different texts, if there are several: the variants of an enum.
    texts: BTreeSet<String>,
    /// Whether it was missing or null in some examples.
    conditions: BTreeSet<&'static str>,
    fields: BTreeMap<String, Shape>,
    items: Option<Box<Shape>>,
}

/// The JSON type of a value.
pub fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "list",
        Value::Object(_) => "document",
    }
}

impl Shape {
    fn of(examples: &[&Value]) -> Shape {
        let mut shape = Shape::default();
        let (nulls, present): (Vec<&Value>, Vec<&Value>) = examples.iter().partition(|value| value.is_null());
        if !nulls.is_empty() {
            shape.conditions.insert("or null");
        }
        shape.kinds = present.iter().map(|value| kind(value)).collect();
        let texts: BTreeSet<String> = present
            .iter()
            .filter_map(|value| Some(value.as_str()?.to_owned()))
            .collect();
        if texts.len() > 1 {
            shape.texts = texts;
        }
        let items: Vec<&Value> = present.iter().filter_map(|value| value.as_array()).flatten().collect();
        if !items.is_empty() {
            shape.items = Some(Box::new(Shape::of(&items)));
        }
        let documents: Vec<_> = present.iter().filter_map(|value| value.as_object()).collect();
        let names: BTreeSet<&String> = documents.iter().flat_map(|document| document.keys()).collect();
        for name in names {
            let found: Vec<&Value> = documents.iter().filter_map(|document| document.get(name)).collect();
            let mut field = Shape::of(&found);
            if found.len() < documents.len() {
                field.conditions.insert("may be absent");
            }
            shape.fields.insert(name.clone(), field);
        }
        shape
    }

    /// Adds this type under a name. A document with a name of its own is only referred to.
    fn list(&self, name: &str, known: &[Document], list: &mut List) {
        let mut facts: Vec<String> = self.conditions.iter().map(ToString::to_string).collect();
        facts.extend(self.texts.iter().map(|text| format!("one of {text}")));
        let named = known
            .iter()
            .find(|other| !self.fields.is_empty() && other.shape.fields == self.fields);
        match named {
            Some(other) if other.name != name => facts.push(format!("document {}", other.name)),
            _ => {
                facts.extend(self.kinds.iter().map(ToString::to_string));
                for (field, shape) in &self.fields {
                    shape.list(&format!("{name}.{field}"), known, list);
                }
            }
        }
        list.add(name, facts);
        if let Some(items) = &self.items {
            items.list(&format!("{name}[]"), known, list);
        }
    }
}

/// A document with a name.
#[derive(Clone, Debug)]
pub struct Document {
    /// Its name in the lists, which may differ from that of its type later.
    pub name: &'static str,
    shape: Shape,
    /// The required fields; `None` for an answer.
    required: Option<BTreeSet<String>>,
}

/// A document that the service returns.
fn answer(name: &'static str, examples: &[Value]) -> Document {
    let shape = Shape::of(&examples.iter().collect::<Vec<_>>());
    Document {
        name,
        shape,
        required: None,
    }
}

/// A document that the service receives. Fields may have aliases.
fn request<T: Serialize + DeserializeOwned>(
    name: &'static str,
    examples: &[Value],
    names: &[&str],
) -> Result<Document> {
    let whole = examples.first().and_then(Value::as_object).context("no example")?;
    let is_whole = |document: Map<String, Value>| {
        let read = serde_json::from_value::<T>(Value::Object(document));
        read.ok().and_then(|read| serde_json::to_value(read).ok()) == examples.first().cloned()
    };
    let mut document = answer(name, examples);
    let mut required = BTreeSet::new();
    for field in whole.keys() {
        let mut less = whole.clone();
        let value = less.remove(field).unwrap_or_default();
        for other in names.iter().filter(|other| !whole.contains_key(**other)) {
            let mut renamed = less.clone();
            renamed.insert((*other).to_owned(), value.clone());
            if let (true, Some(shape)) = (is_whole(renamed), document.shape.fields.get(field).cloned()) {
                document.shape.fields.insert((*other).to_owned(), shape);
            }
        }
        if serde_json::from_value::<T>(Value::Object(less)).is_err() {
            required.insert(field.clone());
        }
    }
    document.required = Some(required);
    Ok(document)
}

fn read<T: Serialize + DeserializeOwned>(name: &'static str) -> Result<Document> {
    Ok(answer(name, &values::<T>()?))
}

fn sent<T: Serialize + DeserializeOwned>(name: &'static str) -> Result<Document> {
    request::<T>(name, &values::<T>()?, names::<T>()?)
}

/// All documents. Those that are part of others come first.
pub fn all() -> Result<Vec<Document>> {
    let parts = vec![
        read::<Position>("Position")?,
        read::<Range>("Range")?,
        read::<SnapshotView>("Snapshot")?,
        read::<AlertView>("Alert")?,
        read::<CheckView>("Check")?,
        read::<AgentView>("Agent")?,
        read::<ReplicaSetStatus>("ReplicaSet")?,
        read::<NodeView>("Node")?,
        read::<RestorePlanView>("RestorePlan")?,
        read::<TrashEntryView>("TrashEntry")?,
        read::<ReadBackReport>("Verification")?,
    ];
    let answers = vec![
        read::<Status>("Status")?,
        read::<DeploymentView>("Deployment")?,
        read::<Timeline>("Timeline")?,
        answer("Schedule", &schedules()?),
        read::<GroomView>("Groom")?,
        read::<RestoreView>("Restore")?,
        read::<CheckStatus>("CheckStatus")?,
        read::<ClusterView>("Cluster")?,
        read::<KeyView>("Key")?,
        read::<AuditView>("Deed")?,
        read::<ChannelTest>("ChannelTest")?,
        answer(
            "CreatedKey",
            &joined::<CreatedKey>(values::<KeyView>()?, json!({ "key": "a" }))?,
        ),
        answer(
            "Rewrapped",
            &joined::<Rewrapped>(values::<EncryptionView>()?, json!({ "changed": true }))?,
        ),
        read::<RequestError>("Refusal")?,
        read::<OrdersReply>("OrdersReply")?,
        read::<OpenReply>("OpenReply")?,
        read::<OplogAck>("OplogAck")?,
        answer("PollReply", &poll_replies()?),
        read::<HoldsView>("Holds")?,
        read::<CallerView>("Caller")?,
        read::<Overview>("Overview")?,
        read::<Namespaces>("Namespaces")?,
        read::<NodeActors>("NodeActors")?,
        read::<Diagnosis>("Diagnosis")?,
        read::<NodeReport>("NodeReport")?,
        answer("SourceChanged", &changed_sources()?),
        answer("PastLine", &past_lines()?),
        read::<TrashView>("Trash")?,
        read::<OplogAmount>("OplogAmount")?,
        read::<Reclaimed>("Reclaimed")?,
        read::<PromotionPlan>("PromotionPlan")?,
        answer(
            "PollReplies",
            &[again::<PollReplies>(
                json!({ "replies": ([poll_replies()?, vec![Value::Null]].concat()) }),
            )?],
        ),
    ];
    let order = joined::<RestoreOrder>(values::<RestoreRequest>()?, json!({ "token": 7 }))?;
    let requests = vec![
        sent::<AddDeployment>("AddDeployment")?,
        sent::<SnapshotChange>("SnapshotChange")?,
        request::<ScheduleChange>("ScheduleChange", &schedule_changes()?, &[])?,
        sent::<GroomRequest>("GroomRequest")?,
        request::<PlanRequest>("RestoreRequest", &plan_requests()?, names::<RestoreRequest>()?)?,
        request::<RestoreOrder>("RestoreOrder", &order, names::<RestoreRequest>()?)?,
        sent::<CheckRequest>("CheckRequest")?,
        sent::<VerificationRequest>("ProofRequest")?,
        sent::<Acknowledge>("Acknowledge")?,
        sent::<CreateKey>("CreateKey")?,
        request::<OrdersRequest>("OrdersRequest", &orders_requests()?, names::<OrdersRequest>()?)?,
        sent::<OpenRequest>("OpenRequest")?,
        sent::<SyncEnd>("SyncEnd")?,
        request::<PollRequest>("PollRequest", &poll_requests()?, names::<PollRequest>()?)?,
        sent::<ChangeSource>("ChangeSource")?,
        sent::<HoldRequest>("HoldRequest")?,
        sent::<ExpectedPurges>("ExpectedPurges")?,
        request::<NamespacesRequest>("NamespacesRequest", &namespaces_requests()?, &[])?,
        sent::<QueryRequest>("QueryRequest")?,
        sent::<DefinitionsRequest>("DefinitionsRequest")?,
        sent::<ScanRequest>("ScanRequest")?,
        sent::<ChangesRequest>("ChangesRequest")?,
        sent::<VersionsRequest>("VersionsRequest")?,
        sent::<DiffRequest>("DiffRequest")?,
        sent::<RewindRequest>("RewindRequest")?,
        sent::<UndoRequest>("UndoRequest")?,
        request::<NamespaceFilter>("NamespaceFilter", &[filter()?], &[])?,
        sent::<TrashRestore>("TrashRestore")?,
        sent::<TrashPurge>("TrashPurge")?,
        sent::<ReclaimRequest>("ReclaimRequest")?,
        sent::<PromotionRequest>("PromotionRequest")?,
        sent::<ReadBackReport>("ReadBackReport")?,
        request::<PollBatch>(
            "PollBatch",
            &[again::<PollBatch>(json!({ "polls": [["a/b", poll_requests()?[0]]] }))?],
            &[],
        )?,
    ];
    Ok([parts, answers, requests].concat())
}

fn filter() -> Result<Value> {
    again::<NamespaceFilter>(json!({ "include": ["a.*"], "exclude": ["a.b"] }))
}

fn schedules() -> Result<Vec<Value>> {
    let with = |dry_run| {
        let own = json!({
            "deployment": "a", "interval_seconds": 7, "reference": "a", "zone": "a", "next": ["a"],
            "snapshots": values::<SnapshotView>()?, "dry_run": dry_run,
        });
        joined::<ScheduleView>(values::<Retention>()?, own)
    };
    Ok([with(true)?, with(false)?].concat())
}

fn schedule_changes() -> Result<Vec<Value>> {
    let with = |own| joined::<ScheduleChange>(values::<RetentionChange>()?, own);
    let whole = json!({ "interval_seconds": 7, "reference": "a", "zone": "a", "stop_balancer": true });
    Ok([with(whole)?, with(json!({}))?].concat())
}

fn changed_sources() -> Result<Vec<Value>> {
    let with = |untried| {
        joined::<SourceChanged>(
            values::<DeploymentView>()?,
            json!({ "resync": true, "untried": untried }),
        )
    };
    Ok([with(Some("a"))?, with(None)?].concat())
}

fn plan_requests() -> Result<Vec<Value>> {
    let with = |limit| joined::<PlanRequest>(values::<RestoreRequest>()?, json!({ "limit": limit }));
    Ok([with(Some(7))?, with(None)?].concat())
}

fn namespaces_requests() -> Result<Vec<Value>> {
    let points_in_time = || {
        anyhow::Ok(
            values::<HoldRequest>()?
                .iter()
                .map(|hold| json!({ "at": hold["at"] }))
                .collect(),
        )
    };
    let whole =
        json!({ "replica_set": "a", "databases": true, "database": "a", "search": "", "offset": 7, "limit": 7 });
    Ok([
        joined::<NamespacesRequest>(points_in_time()?, whole)?,
        joined::<NamespacesRequest>(points_in_time()?, json!({}))?,
    ]
    .concat())
}

/// Every kind of line, and every form of those that hold a document.
fn past_lines() -> Result<Vec<Value>> {
    let mut lines = values::<PastLine>()?;
    for (kind, forms) in [
        ("batch", values::<BsonBatch>()?),
        ("burst", values::<Burst>()?),
        ("incident", values::<Incident>()?),
        ("version", values::<DocumentVersion>()?),
        ("difference", values::<DocumentDiff>()?),
        ("collection", values::<CollectionDiff>()?),
        ("rewind", values::<RewindView>()?),
        ("undo", values::<UndoView>()?),
        ("conflict", values::<UndoConflict>()?),
        ("error", values::<RequestError>()?),
    ] {
        for form in forms {
            lines.push(again::<PastLine>(json!({ kind: form }))?);
        }
    }
    Ok(lines)
}

/// Faults, whose variants are named in a field.
fn faults() -> [StreamProblem; 3] {
    let text = || "a".to_owned();
    [
        StreamProblem::OplogLost { detail: text() },
        StreamProblem::Unreachable { detail: text() },
        StreamProblem::Refused {
            detail: text(),
            cure: text(),
        },
    ]
}

fn orders_requests() -> Result<Vec<Value>> {
    let deployment = DeploymentName::new("a")?;
    let fault = |fault| DeploymentProblem {
        deployment: deployment.clone(),
        member: Some("a".to_owned()),
        fault,
    };
    let mut request: OrdersRequest = bare()?;
    let without = serde_json::to_value(&request)?;
    request.faults = faults().map(fault).into();
    let mut whole = serde_json::to_value(&request)?;
    for (field, value) in [
        (
            "clusters",
            values::<headwater_protocol::agent::ClusterReport>()?.swap_remove(0),
        ),
        ("scope", json!("a")),
    ] {
        whole[field] = json!([value]);
    }
    let machines: Vec<_> = serde_json::from_value(json!([values::<MachineMarks>()?.swap_remove(0)]))?;
    let tried = |set: Option<&str>, fault| SourceTried {
        trial: 7,
        deployment: deployment.clone(),
        set: set.map(str::to_owned),
        cluster: set.map(str::to_owned),
        fault,
        machines: machines.clone(),
        source_id: set.map(str::to_owned),
    };
    let mut trials = Vec::from(faults().map(|fault| tried(None, Some(fault))));
    trials.push(tried(Some("a"), None));
    whole["tried"] = serde_json::to_value(trials)?;
    whole["wait_ms"] = json!(7);
    whole["known"] = json!(7);
    Ok(vec![again::<OrdersRequest>(whole)?, without])
}

/// Parses a value and serializes it again.
fn again<T: Serialize + DeserializeOwned>(value: Value) -> Result<Value> {
    Ok(serde_json::to_value(serde_json::from_value::<T>(value)?)?)
}

fn poll_requests() -> Result<Vec<Value>> {
    let text = || "a".to_owned();
    let outcomes = [
        BalancerOutcome::Found { mode: text() },
        BalancerOutcome::Stopped,
        BalancerOutcome::Failed { why: text() },
        BalancerOutcome::PutBack,
    ];
    let bare = serde_json::to_value(bare::<PollRequest>()?)?;
    let faults = faults();
    let comparisons = [
        CompareOutcome::Reading,
        CompareOutcome::Read {
            digest: ContentDigest::default(),
            until: crate::made::bare()?,
        },
        CompareOutcome::Gone,
        CompareOutcome::Failed { why: text() },
    ];
    let mut found = Vec::new();
    for (n, (outcome, compared)) in outcomes.into_iter().zip(comparisons).enumerate() {
        let mut whole = bare.clone();
        whole["source_last"] = values::<headwater_model::Optime>()?.swap_remove(0);
        whole["source_newest"] = whole["source_last"].clone();
        whole["clock_ms"] = json!(7);
        whole["source_ahead_ms"] = json!(7);
        whole["looked"] = values::<ProbeResult>()?.swap_remove(0);
        whole["members"] = json!(["a"]);
        whole["sessions"] = json!({});
        whole["source_id"] = json!("a");
        whole["only_secondary"] = json!("a");
        whole["unreadable"] = json!([{ "db": "a", "coll": "b" }]);
        whole["filter"] = filter()?;
        whole["compared"] = json!({ "number": 7, "outcome": compared });
        whole["scan"] = values::<headwater_protocol::agent::ScanProgress>()?.swap_remove(0);
        whole["noted"] = values::<headwater_protocol::agent::NoopEntry>()?.swap_remove(0);
        whole["fault"] = serde_json::to_value(&faults[n % faults.len()])?;
        whole["balancer"] = serde_json::to_value(BalancerReport { step: 7, outcome })?;
        found.push(again::<PollRequest>(whole)?);
    }
    found.push(bare);
    Ok(found)
}

fn poll_replies() -> Result<Vec<Value>> {
    let bare = serde_json::to_value(bare::<PollReply>()?)?;
    let mut found = Vec::new();
    for command in [
        BalancerCommand::Look,
        BalancerCommand::Stop,
        BalancerCommand::PutBack { mode: "a".to_owned() },
    ] {
        let mut whole = bare.clone();
        whole["fetch"] = json!([values::<headwater_protocol::agent::FetchRequest>()?.swap_remove(0)]);
        whole["note"] = values::<headwater_protocol::agent::NoopOrder>()?.swap_remove(0);
        whole["sessions"] = json!(["a"]);
        whole["look"] = values::<ProbeOrder>()?.swap_remove(0);
        whole["balancer"] = json!({ "step": 7, "wish": command });
        found.push(again::<PollReply>(whole)?);
    }
    let mut orders = values::<CompareOrder>()?;
    for read in values::<DocumentsRead>()? {
        let mut order = orders[0].clone();
        order["read"] = json!({ "documents": read });
        orders.push(order);
    }
    for order in orders {
        let mut whole = bare.clone();
        whole["compare"] = order;
        found.push(again::<PollReply>(whole)?);
    }
    let mut unbatched = bare;
    unbatched["batching"] = json!({});
    found.push(again::<PollReply>(unbatched)?);
    Ok(found)
}

/// Every field of every document.
pub fn list(documents: &[Document]) -> List {
    let mut list = List::default();
    for document in documents {
        let mut own = List::default();
        document.shape.list(document.name, documents, &mut own);
        for name in own.names() {
            let facts = own.facts(name).into_iter().flatten().map(String::as_str);
            match document.required {
                None => list.add(name, facts),
                // A field that may be missing is an obligation for the reader of an answer, but a promise to the sender of a
                // request.
                Some(_) => list.add(name, facts.filter(|fact| *fact != "may be absent").map(in_request)),
            }
        }
        for field in document.required.iter().flatten() {
            list.add(&format!("{}.{field}", document.name), ["required"]);
        }
    }
    list
}

/// Adds the fields of a document without a name, derived from a real one.
pub fn describe(name: &str, real: &Value, list: &mut List) {
    let mut own = List::default();
    Shape::of(&[real]).list(name, &[], &mut own);
    for name in own.names() {
        // The texts of a real document are single values, not the variants of an enum.
        let facts = own.facts(name).into_iter().flatten();
        list.add(name, facts.filter(|fact| !fact.starts_with("one of ")).cloned());
    }
}

fn in_request(fact: &str) -> &str {
    match fact {
        "or null" => "may be null",
        fact => fact,
    }
}

/// Expands the list: inserts the fields of named documents wherever they are part of another one.
pub fn expanded(list: &List) -> List {
    let mut whole = List::default();
    for name in list.names() {
        expand(list, name, name, &mut whole);
    }
    whole
}

fn expand(list: &List, name: &str, shown: &str, whole: &mut List) {
    let facts = list.facts(name).into_iter().flatten();
    whole.add(shown, facts.filter(|fact| !fact.starts_with("document ")).cloned());
    for part in list.facts_after(name, "document") {
        whole.add(shown, ["document"]);
        for field in list.names().filter(|field| is_below(field, part)) {
            expand(list, field, &format!("{shown}{}", &field[part.len()..]), whole);
        }
    }
}

fn is_below(field: &str, document: &str) -> bool {
    field
        .strip_prefix(document)
        .is_some_and(|rest| rest.starts_with(['.', '[']))
}

/// The fields that a released list promises and a real document lacks. `released` must be expanded.
pub fn missing(released: &List, document: &str, real: &Value) -> Vec<String> {
    let mut missing = Vec::new();
    let fields = released
        .names()
        .filter(|name| *name == document || is_below(name, document));
    for name in fields {
        let (Some(facts), Some(place)) = (released.facts(name), name.strip_prefix(document)) else {
            continue;
        };
        let has = |fact: &str| facts.contains(fact);
        for found in found(real, place) {
            let kind = found.map_or("absent", kind);
            let is_right = match kind {
                "absent" => has("may be absent"),
                "null" => has("or null"),
                // An integer is also a number.
                "integer" => has("integer") || has("number"),
                kind => has(kind),
            };
            if !is_right {
                missing.push(format!("{name} is {kind}, not {facts:?}, in {real}"));
            }
        }
    }
    missing
}

/// All values at a path such as `.replica_sets[].name`; `None` for each document that lacks the field.
fn found<'a>(value: &'a Value, place: &str) -> Vec<Option<&'a Value>> {
    if place.is_empty() {
        return vec![Some(value)];
    }
    if let Some(rest) = place.strip_prefix("[]") {
        let items = value.as_array().into_iter().flatten();
        return items.flat_map(|item| found(item, rest)).collect();
    }
    let place = place.trim_start_matches('.');
    let (field, rest) = place.split_at(place.find(['.', '[']).unwrap_or(place.len()));
    match (value.as_object(), rest) {
        (None, _) => Vec::new(),
        (Some(document), rest) => match document.get(field) {
            Some(value) => found(value, rest),
            None if rest.is_empty() => vec![None],
            None => Vec::new(),
        },
    }
}
