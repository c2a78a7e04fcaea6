//! Rejects a hint that would change the answer of a server, since a backup has only the definitions of indexes.

use bson::RawDocumentBuf;
use headwater_model::Namespace;
use headwater_oplog::DocumentKey;
use headwater_oplog::raw::{self, Element};
use headwater_query::pipeline::Stage;

use super::Command;
use crate::error::{Code, Result, unsupported};

/// Whether the results show the order in which the collection is read.
pub fn shows_order(stages: &[Stage]) -> bool {
    match stages
        .iter()
        .find(|stage| !matches!(stage, Stage::Match(..) | Stage::Transform(_)))
    {
        Some(Stage::Sort(_)) => false,
        Some(Stage::Collect(collector)) => collector.shows_order(),
        _ => true,
    }
}

/// Checks the hint of a command that reads `collection`.
pub fn check(command: &Command<'_>, collection: &Namespace, shows_order: bool) -> Result<()> {
    let catalog = &command.server.remote.catalog;
    let (Some(hint), Some(entry)) = (command.get("hint"), catalog.entries.get(collection)) else {
        return Ok(());
    };
    if command
        .nested("hint")
        .is_ok_and(|hint| hint.fields.is_empty() || hint.flag("$natural"))
    {
        return Ok(());
    }

    let mut hinted_indexes = entry.indexes.iter().filter(|index| matches_hint(index, hint));
    let (Some(fields), None) = (hinted_indexes.next(), hinted_indexes.next()) else {
        return Err(Code::BadValue.because("hint provided does not correspond to an existing index, or to several"));
    };

    // The spec is wrapped in a `Command` only for the methods that read fields.
    let index = Command { fields, ..*command };
    let key = raw::elements(index.document("key")?.as_bytes()).collect::<std::result::Result<Vec<_>, _>>()?;
    // Wildcard, text and geospatial indexes.
    let is_special =
        |part: &Element<'_>| part.name.ends_with(b"$**") || part.str().is_some_and(|kind| kind != "hashed");
    let is_stored_order = matches!(key[..], [only] if only.name == b"_id" && only.number() == Some(1))
        && !entry.is_capped()
        && index.get("collation").is_none();

    let omits_documents =
        index.flag("sparse") || index.get("partialFilterExpression").is_some() || key.iter().any(is_special);
    let advice = if omits_documents {
        "that index leaves out documents, so write a filter instead"
    } else if shows_order && !is_stored_order {
        "it would decide the order, so add a sort or omit it"
    } else {
        return Ok(());
    };
    Err(unsupported(
        &format!("a hint of the index {:?}", index.text("name")?),
        advice,
    ))
}

/// Whether a hint has the name or the key of an index that is not hidden.
fn matches_hint(index: &RawDocumentBuf, hint: Element<'_>) -> bool {
    let key = |value: Element<'_>| DocumentKey::of_id(value.kind, value.value);
    let mut fields = raw::elements(index.as_bytes()).flatten();
    !index.get_bool("hidden").unwrap_or(false)
        && fields.any(|field| matches!(field.name, b"name" | b"key") && key(field) == key(hint))
}
