//! When the server deletes a document by itself. Pure.

use bson::RawDocument;
use headwater_oplog::raw::{self, Element, kind};
use headwater_query::{Collation, Filter};

/// The rules by which the documents of a collection expire: its TTL indexes, and the option of a clustered collection or a series.
#[derive(Clone, Debug, Default)]
pub struct Expiry(Vec<Rule>);

#[derive(Clone, Debug)]
struct Rule {
    path: String,
    lifetime_s: i64,
    /// The filter of a partial index, with its bytes.
    partial: Option<(Filter, Vec<u8>)>,
}

impl Rule {
    fn of_index(spec: &[u8]) -> Option<Rule> {
        let lifetime_s = lifetime(spec)?;
        let key = raw::elements(field(spec, "key")?.document()?).next()?.ok()?;
        let partial = match field(spec, "partialFilterExpression") {
            Some(filter) => {
                let parsed = Filter::parse(RawDocument::from_bytes(filter.value).ok()?, &Collation::simple());
                Some((parsed.ok()?, filter.value.to_vec()))
            }
            None => None,
        };

        let path = String::from_utf8_lossy(key.name).into_owned();
        Some(Rule {
            path,
            lifetime_s,
            partial,
        })
    }

    fn of_options(options: &[u8]) -> Option<Rule> {
        let lifetime_s = lifetime(options)?;
        let path = match field(options, "timeseries") {
            Some(series) => format!("control.max.{}", field(series.document()?, "timeField")?.str()?),
            None => "_id".to_owned(),
        };
        Some(Rule {
            path,
            lifetime_s,
            partial: None,
        })
    }

    fn due(&self, document: &[u8]) -> Option<i64> {
        if let Some((filter, _)) = &self.partial
            && !filter.matches(document).ok()?
        {
            return None;
        }
        Some(earliest(document, &self.path)?.saturating_add(self.lifetime_s))
    }

    fn definition(&self) -> (&str, i64, Option<&Vec<u8>>) {
        (
            &self.path,
            self.lifetime_s,
            self.partial.as_ref().map(|(_, bytes)| bytes),
        )
    }
}

impl PartialEq for Expiry {
    fn eq(&self, other: &Expiry) -> bool {
        self.0
            .iter()
            .map(Rule::definition)
            .eq(other.0.iter().map(Rule::definition))
    }
}

impl Expiry {
    /// Reads the definition of a collection.
    pub fn of(options: &[u8], indexes: &[impl AsRef<[u8]>]) -> Expiry {
        let of_indexes = indexes.iter().filter_map(|spec| Rule::of_index(spec.as_ref()));
        Expiry(of_indexes.chain(Rule::of_options(options)).collect())
    }

    /// Whether nothing expires.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The Unix time from which the server deletes a document.
    pub fn due(&self, document: &[u8]) -> Option<i64> {
        self.0.iter().filter_map(|rule| rule.due(document)).min()
    }

    /// The earliest expiry that the body of an update can give a document. Updates have several formats, so any field counts that
    /// has the name of a TTL field. A change to a field of a partial filter can make the document expire at once.
    pub fn due_after_update(&self, body: &[u8]) -> Option<i64> {
        let mut times = Vec::new();
        let mut unread = vec![body];
        while let Some(document) = unread.pop() {
            for field in raw::elements(document).map_while(Result::ok) {
                unread.extend(field.document().or(field.array()));
                for rule in &self.0 {
                    if last_name(rule.path.as_bytes()) == last_name(field.name) {
                        times.extend(earliest_in(field, None).map(|date| date.saturating_add(rule.lifetime_s)));
                    } else if rule
                        .partial
                        .as_ref()
                        .is_some_and(|(_, filter)| mentions(filter, field.name))
                    {
                        times.push(i64::MIN);
                    }
                }
            }
        }
        times.into_iter().min()
    }
}

fn field<'a>(document: &'a [u8], name: &str) -> Option<Element<'a>> {
    raw::find(document, name).ok()?
}

fn lifetime(definition: &[u8]) -> Option<i64> {
    field(definition, "expireAfterSeconds")?.number()
}

fn last_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'.').next().unwrap_or(path)
}

fn mentions(filter: &[u8], path: &[u8]) -> bool {
    raw::elements(filter).map_while(Result::ok).any(|field| {
        last_name(field.name) == last_name(path)
            || field
                .document()
                .or(field.array())
                .is_some_and(|inner| mentions(inner, path))
    })
}

/// The second of the earliest date at a path, which may lead through arrays.
fn earliest(document: &[u8], path: &str) -> Option<i64> {
    match path.split_once('.') {
        Some((name, rest)) => earliest_in(field(document, name)?, Some(rest)),
        None => earliest_in(field(document, path)?, None),
    }
}

fn earliest_in(value: Element<'_>, rest: Option<&str>) -> Option<i64> {
    match (value.kind, rest) {
        (kind::ARRAY, _) => raw::elements(value.value)
            .map_while(Result::ok)
            .filter_map(|element| earliest_in(element, rest))
            .min(),
        (kind::DOCUMENT, Some(rest)) => earliest(value.value, rest),
        (kind::DATE, None) => Some(i64::from_le_bytes(value.value.try_into().ok()?).div_euclid(1000)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bson::{DateTime, rawdoc};

    use super::*;

    #[test]
    fn the_earliest_date_decides_for_the_documents_of_the_index() {
        let index =
            rawdoc! { "key": { "a.at": 1 }, "expireAfterSeconds": 60.0, "partialFilterExpression": { "done": true } };
        let expiry = Expiry::of(&raw::EMPTY_DOCUMENT, &[index.into_bytes()]);
        let [early, late] = [1000, 9000].map(DateTime::from_millis);

        for (document, due) in [
            (
                rawdoc! { "done": true, "a": [{ "at": late }, { "at": [early] }] },
                Some(61),
            ),
            (rawdoc! { "done": false, "a": { "at": early } }, None),
            (rawdoc! { "done": true, "a": { "at": 1000 } }, None),
        ] {
            assert_eq!(expiry.due(document.as_bytes()), due, "{document:?}");
        }
        for (update, due) in [
            (rawdoc! { "diff": { "sa": { "u": { "at": late } } } }, Some(69)),
            (rawdoc! { "$set": { "done": true } }, Some(i64::MIN)),
            (rawdoc! { "$set": { "seen": early } }, None),
        ] {
            assert_eq!(expiry.due_after_update(update.as_bytes()), due, "{update:?}");
        }
    }
}
