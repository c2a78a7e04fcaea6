//! Checks that the schemas in `docs/openapi.json` match the types of the API. `cargo xtask api` writes them.
//!
//! This needs the feature `schema`, so that no other build compiles `schemars`.

use std::path::Path;

use headwater_model::NamespaceFilter;
use headwater_protocol::access::{
    AuditPage, AuditQuery, AuditView, CallerView, CreateKey, CreatedKey, KeyView, Revocation,
};
use headwater_protocol::actors::{ActorsQuery, NodeActors};
use headwater_protocol::admin::{
    AddDeployment, ChangeSource, ClusterView, DeleteSnapshotQuery, DeploymentView, Duplicates, DuplicatesRequest,
    OplogAmount, RestoreOrder, RestorePlanView, RestoreRequest, RestoreView, Rewrapped, SnapshotView, SourceChanged,
    Status, TakeSnapshotQuery, Timeline,
};
use headwater_protocol::agent::Accepted;
use headwater_protocol::copies::{ReclaimRequest, Reclaimed};
use headwater_protocol::diagnosis::{Diagnosis, NodeReport};
use headwater_protocol::drills::{DrillReport, DrillStatus};
use headwater_protocol::error::RequestError;
use headwater_protocol::follow::{PromotionPlan, PromotionRequest};
use headwater_protocol::integrity::{
    Acknowledge, AlertView, ChannelTest, CheckQuery, CheckRequest, CheckStatus, CheckView, VerificationRequest,
};
use headwater_protocol::lists::{Namespaces, NamespacesRequest, Overview, Page, PlanRequest};
use headwater_protocol::past::{
    ChangesRequest, DefinitionsRequest, DiffRequest, PastLine, QueryRequest, RewindRequest, ScanRequest,
    VersionsRequest,
};
use headwater_protocol::read_back::ReadBackReport;
use headwater_protocol::retention::{
    ExpectedPurges, GroomRequest, GroomView, HoldRequest, HoldsView, ScheduleChange, ScheduleQuery, ScheduleView,
    SnapshotChange,
};
use headwater_protocol::sign_in::{SignInOffer, SignInRequest, SignedIn};
use headwater_protocol::trash::{TrashPurge, TrashRestore, TrashView};
use headwater_protocol::undo::UndoRequest;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

/// The definitions of these types, and of all types that they contain.
macro_rules! definitions {
    ($settings:expr, [$($type:ty),* $(,)?]) => {{
        let mut generator = $settings.into_generator();
        $(generator.subschema_for::<$type>();)*
        generator.take_definitions(true)
    }};
}

/// The types that the endpoints for users accept and return. Types that these contain need no entry.
fn schemas() -> Map<String, Value> {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let requests = definitions!(
        settings.clone().for_deserialize(),
        [
            AddDeployment,
            ChangeSource,
            DuplicatesRequest,
            DeleteSnapshotQuery,
            ActorsQuery,
            TakeSnapshotQuery,
            SnapshotChange,
            ScheduleChange,
            ScheduleQuery,
            HoldRequest,
            TrashRestore,
            TrashPurge,
            ReclaimRequest,
            ExpectedPurges,
            GroomRequest,
            CheckQuery,
            CheckRequest,
            VerificationRequest,
            Page,
            NamespacesRequest,
            PlanRequest,
            RestoreRequest,
            RestoreOrder,
            PromotionRequest,
            ReadBackReport,
            DrillReport,
            DrillStatus,
            QueryRequest,
            DefinitionsRequest,
            ScanRequest,
            ChangesRequest,
            VersionsRequest,
            DiffRequest,
            RewindRequest,
            UndoRequest,
            Acknowledge,
            CreateKey,
            AuditQuery,
            SignInRequest,
        ]
    );
    let mut schemas = definitions!(
        settings.for_serialize(),
        [
            Status,
            Overview,
            NamespaceFilter,
            Namespaces,
            DeploymentView,
            SourceChanged,
            Duplicates,
            Rewrapped,
            Timeline,
            OplogAmount,
            SnapshotView,
            ScheduleView,
            HoldsView,
            TrashView,
            Reclaimed,
            GroomView,
            CheckStatus,
            CheckView,
            RestorePlanView,
            RestoreView,
            PromotionPlan,
            PastLine,
            AlertView,
            ChannelTest,
            ClusterView,
            NodeActors,
            Diagnosis,
            NodeReport,
            CallerView,
            KeyView,
            CreatedKey,
            Revocation,
            AuditView,
            AuditPage,
            SignInOffer,
            SignedIn,
            Accepted,
            RequestError,
        ]
    );
    for (name, request) in requests {
        match schemas.get_mut(&name) {
            // Fields that answers always have may be optional in requests.
            Some(answer) if request["required"].is_array() => answer["required"] = request["required"].clone(),
            Some(Value::Object(answer)) => _ = answer.remove("required"),
            Some(_) => {}
            None => _ = schemas.insert(name, request),
        }
    }
    schemas.values_mut().for_each(unwrap_lines);
    schemas
}

/// Joins the lines of each description, since doc comments are wrapped.
fn unwrap_lines(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = text.replace('\n', " ");
            }
            fields.values_mut().for_each(unwrap_lines);
        }
        Value::Array(items) => items.iter_mut().for_each(unwrap_lines),
        _ => {}
    }
}

#[test]
fn the_openapi_document_has_the_schemas_of_all_types() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/openapi.json");
    let text = std::fs::read_to_string(&path).unwrap_or_else(|_| "{}".to_owned());
    let mut document: Value = serde_json::from_str(&text).unwrap();
    let schemas = Value::Object(schemas());
    if std::env::var_os("HEADWATER_DOCS").is_some_and(|mode| mode == "write") {
        if document["components"].is_null() {
            document["components"] = json!({});
        }
        document["components"]["schemas"] = schemas.clone();
        std::fs::write(&path, serde_json::to_string_pretty(&document).unwrap() + "\n").unwrap();
    }
    let is_current = document["components"]["schemas"] == schemas;
    assert!(
        is_current,
        "docs/openapi.json is out of date; `cargo xtask api` writes it"
    );
}
