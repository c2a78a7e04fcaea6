//! Rejects a secret that a user has put into the wrong field. Errors and logs are redacted too, but that cannot help once a
//! value is stored as a name or a comment, or quoted in pieces.

use actix_web::{HttpRequest, web};
use headwater_model::redact;
use headwater_protocol::error::RequestError;
use serde_json::Value;

/// Fields for connection strings, and fields for values of the user's documents, which may be anything.
const EXEMPT: [&str; 7] = [
    "/uri",
    "/to/uri",
    "/filter",
    "/filter_before",
    "/filter_after",
    "/id",
    "/ids",
];

/// Checks the path and the query.
pub(crate) fn reject_in_url(http: &HttpRequest) -> Result<(), RequestError> {
    let url = http.uri().to_string();
    if !redact::may_have_secret(&url) {
        return Ok(());
    }

    // The URL is read as the name of one parameter, in order to decode it.
    let url = url.replace('+', "%2B").replace('=', "%3D").replace('&', "%26");
    match web::Query::<Vec<(String, String)>>::from_query(&url) {
        Ok(decoded) if decoded.iter().any(|(url, _)| redact::has_secret(url)) => Err(misplaced("the URL")),
        _ => Ok(()),
    }
}

/// Checks a JSON value that is at `path` in a body.
pub(crate) fn reject_in_json(value: &Value, path: &str) -> Result<(), RequestError> {
    let is_exempt = EXEMPT.contains(&path.trim_start_matches("/selection")) || path.starts_with("/to/cluster/");
    match value {
        Value::String(text) if !is_exempt && redact::has_secret(text) => Err(misplaced(&format!("body{path}"))),
        Value::Array(items) => items.iter().try_for_each(|item| reject_in_json(item, path)),
        Value::Object(fields) => fields.iter().try_for_each(|(name, field)| {
            if redact::has_secret(name) {
                Err(misplaced("the name of a field"))
            } else {
                // Long names are truncated, or each field below one would copy it.
                reject_in_json(field, &format!("{path:.100}/{name:.100}"))
            }
        }),
        _ => Ok(()),
    }
}

/// Redacts the strings of a body that must not be rejected. Returns how many had a secret.
pub(crate) fn remove_from_json(value: &mut Value) -> usize {
    match value {
        Value::String(text) if redact::has_secret(text) => {
            *text = redact::text(text);
            1
        }
        Value::Array(items) => items.iter_mut().map(remove_from_json).sum(),
        Value::Object(fields) => fields.values_mut().map(remove_from_json).sum(),
        _ => 0,
    }
}

fn misplaced(location: &str) -> RequestError {
    RequestError::invalid(format!(
        "{location} has an API key or a connection string with a password, but is not meant for secrets; check where that value belongs"
    ))
}
