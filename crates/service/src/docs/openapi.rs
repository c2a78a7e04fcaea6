//! Generates the OpenAPI document. `crates/protocol/tests/schemas.rs` writes its schemas, and this module everything else.

use headwater_model::KeyRole;
use serde_json::{Map, Value, json};

use super::{page, public_endpoints, sorted};
use crate::endpoint::{Content, Endpoint};

/// The schemas that are in the document now.
pub(super) fn schemas() -> Value {
    let text = std::fs::read_to_string(page("openapi.json")).unwrap();
    let mut document: Value = serde_json::from_str(&text).unwrap();
    sorted(document["components"]["schemas"].take())
}

/// The schema of a Rust type, by its full name.
pub(super) fn schema(type_name: &str) -> Value {
    if let Some(item) = type_name
        .strip_prefix("alloc::vec::Vec<")
        .and_then(|rest| rest.strip_suffix('>'))
    {
        return json!({ "type": "array", "items": schema(item) });
    }

    // This fails if the document lacks the type.
    component(type_name);
    json!({ "$ref": format!("#/components/schemas/{}", short_name(type_name)) })
}

/// The definition of a Rust type, by its full name.
pub(super) fn component(type_name: &str) -> Value {
    let schema = schemas()[short_name(type_name)].take();
    assert!(
        schema.is_object(),
        "add {type_name} to crates/protocol/tests/schemas.rs"
    );
    schema
}

fn short_name(type_name: &str) -> &str {
    type_name.rsplit("::").next().unwrap()
}

pub(super) fn document() -> Value {
    let mut paths = Map::new();
    for endpoint in public_endpoints() {
        let path = paths.entry(endpoint.path).or_insert_with(|| json!({}));
        path[endpoint.method.as_str().to_lowercase()] = operation(&endpoint);
    }

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Headwater",
            "summary": "Continuous backup for MongoDB.",
            "description": "How to authenticate, what errors look like, and which parts stay the same: docs/reference/api.md.",
            "version": env!("CARGO_PKG_VERSION"),
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/", "description": "Any node of the cluster." }],
        "security": [{ "key": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "key": { "type": "http", "scheme": "bearer", "description": "An API key, `hw_ID_SECRET`." } },
            "responses": {
                "Refusal": {
                    "description": "The request was not carried out.",
                    "content": { "application/json": { "schema": { "$ref": "#/components/schemas/Refusal" } } },
                },
            },
            "schemas": schemas(),
        },
    })
}

fn operation(endpoint: &Endpoint) -> Value {
    let mut operation = json!({
        "operationId": operation_id(endpoint),
        "summary": endpoint.summary,
        "x-audit-log": super::auditing(endpoint),
        "parameters": parameters(endpoint),
        "responses": {
            "200": response(endpoint.output),
            "default": { "$ref": "#/components/responses/Refusal" },
        },
    });

    match endpoint.permission {
        Some(permission) => {
            let roles = KeyRole::ALL.into_iter().filter(|role| permission.is_granted_to(*role));
            let roles = roles.map(KeyRole::text).collect::<Vec<_>>().join(", ");
            operation["description"] = format!("For keys with one of these roles: {roles}.").into();
        }
        None => operation["security"] = json!([]),
    }

    if let Content::Json(name) = endpoint.input {
        operation["requestBody"] = json!({
            "required": true,
            "content": { "application/json": { "schema": schema(name) } },
        });
    }
    operation
}

/// `snapshotTake` for the action `snapshot take`, and `livez` for the path `/livez`.
fn operation_id(endpoint: &Endpoint) -> String {
    let name = match endpoint.action {
        // `open` has two routes, and an id must be unique.
        "" | "open" => endpoint.path.rsplit('/').next().unwrap_or_default(),
        action => action,
    };

    let mut id = String::new();
    for part in name.split([' ', '.']) {
        match part.split_at(1) {
            (first, rest) if !id.is_empty() => id += &(first.to_uppercase() + rest),
            _ => id += part,
        }
    }
    id
}

fn response(output: Content) -> Value {
    match output {
        Content::Json(name) => json!({
            "description": "The request was carried out.",
            "content": { "application/json": { "schema": schema(name) } },
        }),
        Content::Bytes(media_type) => json!({
            "description": "The request was carried out.",
            "content": { media_type: {} },
        }),
        Content::Nothing | Content::Query(_) => panic!("no endpoint answers with {output:?}"),
    }
}

fn parameters(endpoint: &Endpoint) -> Value {
    let mut parameters = Vec::new();
    let segments: Vec<&str> = endpoint.path.split('/').collect();
    for pair in segments.windows(2) {
        let Some(name) = pair[1].strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else {
            continue;
        };
        let number = json!({ "type": "integer", "minimum": 0 });
        let (description, schema) = match pair[0] {
            "deployments" => ("The name of the deployment.", json!({ "type": "string" })),
            "snapshots" => ("The id of the snapshot.", json!({ "type": "string" })),
            "trash" => ("The id of the entry.", number),
            "keys" => ("The name of the API key.", json!({ "type": "string" })),
            "restores" => ("The number of the restore.", number),
            "nodes" => ("The number of the node.", number),
            "check" => ("The number of the check.", number),
            "holds" => ("The number of the hold.", number),
            other => panic!("describe what {{{name}}} after {other} is"),
        };
        parameters.push(json!({
            "name": name, "in": "path", "required": true, "description": description, "schema": schema,
        }));
    }

    if let Content::Query(name) = endpoint.input {
        let component = component(name);
        for (name, field) in component["properties"].as_object().unwrap() {
            let mut schema = field.clone();
            let description = schema.as_object_mut().and_then(|schema| schema.remove("description"));
            parameters.push(json!({ "name": name, "in": "query", "description": description, "schema": schema }));
        }
    }
    parameters.into()
}
