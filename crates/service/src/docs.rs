//! Generates the parts of the documentation that describe the endpoints. The tests here fail if a page is out of date;
//! `cargo xtask api` writes it.

mod openapi;
mod types;

use std::path::{Path, PathBuf};

use headwater_model::KeyRole;
use serde_json::Value;

use crate::api::endpoints;
use crate::audit::Exemption;
use crate::endpoint::{Content, Endpoint};
use crate::permissions::Permission;

fn page(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name)
}

/// Fails unless a page is `wanted`, or writes it if `HEADWATER_DOCS` is `write`.
fn check_or_write(name: &str, wanted: &str) {
    if std::env::var_os("HEADWATER_DOCS").is_some_and(|mode| mode == "write") {
        std::fs::write(page(name), wanted).unwrap();
    }

    let present = std::fs::read_to_string(page(name)).unwrap_or_default();
    assert!(
        present == wanted,
        "docs/{name} is out of date; `cargo xtask api` writes it"
    );
}

/// Fails unless a page has `wanted` between its two markers, or writes it there.
fn check_or_write_section(name: &str, section: &str, wanted: &str) {
    let begin = format!("<!-- {section}: written by `cargo xtask api` -->\n");
    let end = format!("<!-- end of {section} -->");
    let present = std::fs::read_to_string(page(name)).unwrap();
    let (before, rest) = present.split_once(&begin).expect("no marker");
    let (_, after) = rest.split_once(&end).expect("no second marker");
    check_or_write(name, &format!("{before}{begin}\n{wanted}\n{end}{after}"));
}

/// Sorts the fields of all objects. Whether `serde_json` keeps their order depends on the packages that are built together.
fn sorted(mut value: Value) -> Value {
    value.sort_all_objects();
    value
}

fn request(endpoint: &Endpoint) -> String {
    format!("`{} {}`", endpoint.method, endpoint.path)
}

/// Endpoints for users and their programs. Those for agents are left out because they may change with the agents, and `/` because
/// it is for browsers.
fn public_endpoints() -> Vec<Endpoint> {
    let mut endpoints = endpoints();
    endpoints.retain(|endpoint| endpoint.permission != Some(Permission::Ingest) && endpoint.path != "/");
    endpoints
}

/// Whether the audit log has the requests to an endpoint, or why not.
fn auditing(endpoint: &Endpoint) -> &'static str {
    match endpoint.exemption {
        None => "yes",
        Some(Exemption::ShowsState) => "no: shows only state",
        Some(Exemption::ShowsNames) => "no: shows only names",
        Some(Exemption::Upload) => "no: an agent's stream",
        Some(Exemption::Public) => "no: needs no key",
    }
}

#[test]
fn the_page_about_access_shows_which_roles_may_call_each_endpoint() {
    let roles = KeyRole::ALL.map(|role| role.text()).join(" | ");
    let mut text = format!(
        "| request | {roles} | audit log |\n|{}\n",
        "---|".repeat(KeyRole::ALL.len() + 2)
    );
    let mut without_key = String::new();
    for endpoint in endpoints() {
        match endpoint.permission {
            Some(permission) => {
                let cells = KeyRole::ALL.map(|role| if permission.is_granted_to(role) { "yes" } else { "-" });
                text += &format!(
                    "| {} | {} | {} |\n",
                    request(&endpoint),
                    cells.join(" | "),
                    auditing(&endpoint)
                );
            }
            None => without_key += &format!("- {}\n", request(&endpoint)),
        }
    }

    let text = format!("{text}\nThese need no key:\n\n{without_key}");
    check_or_write_section("reference/permissions.md", "endpoints", &text);
}

#[test]
fn the_page_about_the_api_shows_every_endpoint() {
    let mut text = "| request | takes | answers with | |\n|---|---|---|---|\n".to_owned();
    for endpoint in public_endpoints() {
        let takes = content(endpoint.input);
        let answers = content(endpoint.output);
        text += &format!(
            "| {} | {takes} | {answers} | {} |\n",
            request(&endpoint),
            endpoint.summary
        );
    }
    check_or_write_section("reference/api.md", "endpoints", &text);
}

fn content(content: Content) -> String {
    match content {
        Content::Nothing => "-".to_owned(),
        Content::Json(name) => types::type_text(&openapi::schema(name)),
        Content::Query(name) => {
            let schema = openapi::component(name);
            let names = schema["properties"]
                .as_object()
                .into_iter()
                .flat_map(|fields| fields.keys());
            names.map(|name| format!("`?{name}=`")).collect::<Vec<_>>().join(" ")
        }
        Content::Bytes(media_type) => format!("`{media_type}`"),
    }
}

#[test]
fn the_page_about_the_api_shows_every_type() {
    check_or_write_section("reference/api.md", "types", &types::page());
}

#[test]
fn the_openapi_document_shows_every_endpoint() {
    let document = serde_json::to_string_pretty(&sorted(openapi::document())).unwrap();
    check_or_write("openapi.json", &(document + "\n"));
}
