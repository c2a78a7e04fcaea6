//! The part of MongoDB's queries and updates that a follower uses.

use bson::{Bson, Document};

/// The documents of an array in a command.
pub(super) fn list<'a>(command: &'a Document, name: &str) -> impl Iterator<Item = &'a Document> + use<'a> {
    command
        .get_array(name)
        .into_iter()
        .flatten()
        .filter_map(Bson::as_document)
}

/// Whether a document fits a filter of plain values, `$eq` and `$in`.
pub(super) fn matches(document: &Document, filter: &Document) -> bool {
    filter.iter().all(|(name, condition)| {
        let value = document.get(name).unwrap_or(&Bson::Null);
        match operator(condition) {
            Some(("$eq", wanted)) => is_equal(value, wanted),
            Some(("$in", Bson::Array(wanted))) => wanted.iter().any(|wanted| is_equal(value, wanted)),
            _ => is_equal(value, condition),
        }
    })
}

/// A server compares numbers by their value, whatever their types.
fn is_equal(one: &Bson, other: &Bson) -> bool {
    if let (Bson::Document(one), Bson::Document(other)) = (one, other) {
        return one.keys().eq(other.keys()) && one.values().zip(other.values()).all(|(a, b)| is_equal(a, b));
    }
    one == other || number(one).is_some() && number(one) == number(other)
}

fn number(value: &Bson) -> Option<f64> {
    match value {
        Bson::Int32(number) => Some(f64::from(*number)),
        Bson::Int64(number) => Some(*number as f64),
        Bson::Double(number) => Some(*number),
        Bson::Decimal128(number) => number.to_string().parse().ok(),
        _ => None,
    }
}

fn operator(value: &Bson) -> Option<(&str, &Bson)> {
    let (name, operand) = value.as_document()?.iter().next()?;
    name.starts_with('$').then_some((name, operand))
}

/// A document after a replacement, a `$set` or a pipeline; `None` for an update that the model lacks.
pub(super) fn updated(document: &Document, update: &Bson) -> Option<Document> {
    if let Bson::Array(stages) = update {
        let expression = stages.first()?.as_document()?.get("$replaceWith")?;
        return evaluate(expression, document)?.as_document().cloned();
    }

    match operator(update) {
        None => update.as_document().cloned(),
        Some(("$set", Bson::Document(values))) => {
            let mut changed = Bson::Document(document.clone());
            for (path, value) in values {
                *path.split('.').try_fold(&mut changed, field)? = value.clone();
            }
            changed.as_document().cloned()
        }
        Some(_) => None,
    }
}

fn field<'a>(of: &'a mut Bson, name: &str) -> Option<&'a mut Bson> {
    match of {
        Bson::Document(document) => Some(document.entry(name.to_owned()).or_insert(Bson::Null)),
        Bson::Array(values) => values.get_mut(name.parse::<usize>().ok()?),
        _ => None,
    }
}

fn evaluate(expression: &Bson, document: &Document) -> Option<Bson> {
    if let Bson::String(path) = expression {
        return document.get(path.strip_prefix('$')?).cloned();
    }
    let (name, operand) = operator(expression)?;
    let argument = |number: usize| evaluate(operand.as_array()?.get(number)?, document);

    match name {
        "$literal" => Some(operand.clone()),
        "$arrayElemAt" => argument(0)?.as_array()?.get(argument(1)?.as_i64()? as usize).cloned(),
        "$indexOfArray" => {
            let wanted = argument(1)?;
            let place = argument(0)?.as_array()?.iter().position(|value| *value == wanted)?;
            Some(Bson::Int64(place as i64))
        }
        _ => None,
    }
}
