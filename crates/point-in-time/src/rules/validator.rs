//! The part of a validator that a rule can make documents fail. Only a server evaluates it. Pure.

use bson::{Bson, Document};
use headwater_model::Namespace;
use headwater_protocol::admin::RestoreRule;

use super::path::is_changed;
use crate::naming::{Item, Kind};

/// What the documents of a collection must still satisfy after its rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Validator {
    /// The collection at the target.
    pub to: Namespace,
    /// The validator without its conditions on unchanged fields: a document that fails those did so at the source too.
    pub conditions: Document,
    /// Whether the target rejects updates of a document that fails it.
    pub rejects_updates: bool,
}

impl Validator {
    pub(super) fn of(item: &Item, rule: &RestoreRule) -> Option<Validator> {
        let options = &item.data.as_ref()?.options;
        let level = options.get_str("validationLevel").unwrap_or_default();
        let action = options.get_str("validationAction").unwrap_or_default();
        let changes_fields = !rule.mask.is_empty() || !rule.only.is_empty();
        if item.kind != Kind::Collection || level == "off" || !changes_fields {
            return None;
        }

        let mut conditions = Document::new();
        for (name, condition) in options.get_document("validator").ok()? {
            let field = name.split('.').next().unwrap_or_default();
            if let ("$jsonSchema", Bson::Document(schema)) = (field, condition) {
                conditions.insert(name, schema_of_changed(schema, rule));
            } else if field.starts_with('$') || is_changed(field, rule) {
                conditions.insert(name, condition.clone());
            }
        }

        (!conditions.is_empty()).then(|| Validator {
            to: item.to.clone(),
            conditions,
            rejects_updates: level != "moderate" && action != "warn",
        })
    }
}

/// A `$jsonSchema` without its conditions on the fields that the rule leaves unchanged.
fn schema_of_changed(schema: &Document, rule: &RestoreRule) -> Document {
    let mut schema = schema.clone();

    // The properties stay listed, since `additionalProperties` refers to the list.
    if let Ok(properties) = schema.get_document_mut("properties") {
        for (_, property) in properties.iter_mut().filter(|(name, _)| !is_changed(name, rule)) {
            *property = Document::new().into();
        }
    }

    if let Some(Bson::Array(mut required)) = schema.remove("required") {
        required.retain(|name| name.as_str().is_none_or(|name| is_changed(name, rule)));
        if !required.is_empty() {
            schema.insert("required", required);
        }
    }
    schema
}
