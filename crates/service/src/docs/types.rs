//! Generates tables of the API's types for `docs/reference/api.md` from their JSON Schemas.

use serde_json::Value;

use super::openapi;

/// A section for each type.
pub(super) fn page() -> String {
    let schemas = openapi::schemas();
    let sections = schemas.as_object().unwrap().iter();
    // Query parameters are in the table of endpoints.
    let sections = sections.filter(|(name, _)| !name.ends_with("Query"));
    sections
        .map(|(name, schema)| section(name, schema))
        .collect::<Vec<_>>()
        .join("\n")
}

fn section(name: &str, schema: &Value) -> String {
    let mut out = format!("### {name}\n\n{}\n", description(schema));
    if let Some(fields) = schema["properties"].as_object().filter(|fields| !fields.is_empty()) {
        out += "\n| field | type | |\n|---|---|---|\n";
        for (field, field_schema) in fields {
            let is_required = schema["required"]
                .as_array()
                .is_some_and(|all| all.contains(&field.as_str().into()));
            let optional = if is_required { "" } else { ", optional" };
            out += &format!(
                "| `{field}` | {}{optional} | {} |\n",
                type_text(field_schema),
                description(field_schema)
            );
        }
    }

    if let Some(variants) = schema["oneOf"].as_array() {
        out += "\n| value | |\n|---|---|\n";
        for variant in variants {
            out += &format!("| {} | {} |\n", variant_text(variant), description(variant));
        }
    }
    out
}

fn description(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default().replace('|', "\\|");
    match schema["deprecated"].as_bool() {
        Some(true) => format!("**Deprecated.** {text}"),
        _ => text,
    }
}

/// A variant of an enum as it is written in JSON.
fn variant_text(variant: &Value) -> String {
    if let Some(name) = variant["const"].as_str() {
        return format!("`\"{name}\"`");
    }

    let fields = variant["properties"].as_object().cloned().unwrap_or_default();
    let (name, field_schema) = fields.iter().next().expect("a variant is a text or has one field");
    format!("`{{\"{name}\": …}}` with {}", type_text(field_schema))
}

/// The name of a type, with a link if it has a section.
pub(super) fn type_text(schema: &Value) -> String {
    if let Some(path) = schema["$ref"].as_str() {
        let name = path.rsplit('/').next().unwrap_or_default();
        return format!("[{name}](#{})", name.to_lowercase());
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        return choices.iter().map(type_text).collect::<Vec<_>>().join(" or ");
    }

    let name_of = |kind: &str| match kind {
        "array" => format!("list of {}", type_text(&schema["items"])),
        "object" => match &schema["additionalProperties"] {
            values @ Value::Object(_) => format!("object of {}", type_text(values)),
            _ => "object".to_owned(),
        },
        kind => kind.to_owned(),
    };
    match &schema["type"] {
        Value::String(kind) => name_of(kind),
        Value::Array(kinds) => kinds
            .iter()
            .filter_map(Value::as_str)
            .map(name_of)
            .collect::<Vec<_>>()
            .join(" or "),
        _ => panic!("a schema without a type: {schema}"),
    }
}
