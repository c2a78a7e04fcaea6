//! Classifies changes by their *kind*: collection, operation, updated paths, and whether they have a session. Pure.
//!
//! The oplog does not record statements. The changes of one statement mostly have one kind, so the kind stands in for it.

use std::collections::BTreeSet;

use headwater_model::Namespace;
use headwater_oplog::raw::{self, Element, kind};
use headwater_oplog::record::{ChangeBody, Record};
use headwater_protocol::past::Operation;

use crate::hashing::hash;
use crate::journal::Step;
use crate::replay::{Detail, Event};
use crate::user_data::holds_accounts_or_views;

/// The path of an update that is logged as a whole document.
pub(crate) const WHOLE: &str = "*";
/// Stands for the paths of all further updates once a collection has too many kinds. No real list of paths looks like this.
pub(crate) const OTHER_FIELDS: &str = ",";
/// Stands for a name that is data, such as a date or an id. Otherwise each such update would be the first of its kind.
const ANY_NAME: &str = "#";
/// A name with so many digits is data, unlike `address2` or `sha256`.
const DIGITS_OF_DATA: usize = 4;
/// Only so many bytes of a value go into [`Fingerprints`], so that long texts cost nothing.
const FINGERPRINT_BYTES: usize = 32;

/// A kind of change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kind {
    pub namespace: Namespace,
    pub operation: Operation,
    pub has_session: bool,
    /// The paths of an update, with commas between them; empty for other operations.
    pub fields: String,
}

/// A short hash for each of the first values that a change wrote, other than dates; 0 stands for none. They show what
/// changes have in common even if a framework adds a different version or tag to each.
pub(crate) type Fingerprints = [u16; FINGERPRINT_SLOTS];
/// Enough for the fields of most updates. Each slot makes every mark larger.
pub(crate) const FINGERPRINT_SLOTS: usize = 16;

/// The entry of a value in [`Fingerprints`].
pub(crate) fn fingerprint(value: &[u8]) -> u16 {
    1 + (hash(&[value]) % u64::from(u16::MAX)) as u16
}

/// What a change wrote. A whole document sets only `fingerprints`; the other fields need a `$v: 2` update.
#[derive(Clone, Copy, Default)]
pub(crate) struct Written {
    /// The hash of the values, which does not depend on whether the fields existed; 0 if there are none.
    pub values: u32,
    /// Like `values`, but a date contributes only its field name, since frameworks write the time with every update.
    pub without_dates: u32,
    pub fingerprints: Fingerprints,
    adds: bool,
    overwrites: bool,
}

impl Written {
    fn add_fingerprint(&mut self, field: Element<'_>) {
        if field.kind != kind::DATE
            && let Some(free) = self.fingerprints.iter_mut().find(|slot| **slot == 0)
        {
            let begin = &field.value[..field.value.len().min(FINGERPRINT_BYTES)];
            *free = fingerprint(begin);
        }
    }

    /// Whether it adds fields, and changes no others but arrays. The oplog does not tell an append from another change of those.
    pub fn only_adds(self) -> bool {
        self.adds && !self.overwrites
    }
}

impl Kind {
    pub fn of(event: &Event) -> Kind {
        Kind::with_values(event).0
    }

    pub fn with_values(event: &Event) -> (Kind, Written) {
        let (kind, written) = Kind::literal(event);
        (kind.generalized(), written)
    }

    /// The kind with the paths as they are, also where names are data.
    pub fn literal(event: &Event) -> (Kind, Written) {
        let (fields, written) = match &event.detail {
            Detail::Document(_, record) => read_record(event.operation, record),
            Detail::Definition(_) => Default::default(),
        };
        let kind = Kind {
            namespace: event.namespace.clone(),
            operation: event.operation,
            has_session: event.origin.is_some(),
            fields,
        };
        (kind, written)
    }

    pub fn of_step(namespace: &Namespace, step: &Step) -> Kind {
        let kind = Kind {
            namespace: namespace.clone(),
            operation: step.operation,
            has_session: step.origin.is_some(),
            fields: fields_of(step.operation, &step.record),
        };
        kind.generalized()
    }

    /// Replaces the names that are data. Ids depend on this, so no release may change it.
    pub fn generalized(mut self) -> Kind {
        let is_data = |name: &str| {
            let digits = name.bytes().filter(u8::is_ascii_digit).count();
            let is_number = digits > 0 && digits == name.len();
            is_number || digits >= DIGITS_OF_DATA
        };

        if self.fields.split([',', '.']).any(is_data) {
            let general = |path: &str| {
                Vec::from_iter(path.split('.').map(|name| if is_data(name) { ANY_NAME } else { name })).join(".")
            };
            self.fields = canonical(&Vec::from_iter(self.fields.split(',').map(general)).join(","));
        }
        self
    }

    /// The paths as `--fields` takes them; `None` unless all changes of the kind have the same.
    pub fn exact_fields(&self) -> Option<&str> {
        let is_general = self.fields == OTHER_FIELDS || self.fields.split([',', '.']).any(|name| name == ANY_NAME);
        (self.operation == Operation::Update && !is_general).then_some(&self.fields)
    }

    /// Whether it changes documents, and not a collection, a view or an account.
    pub fn changes_documents(&self) -> bool {
        self.operation.is_of_document() && !holds_accounts_or_views(&self.namespace)
    }

    /// Whether two kinds differ at most in their paths.
    pub fn is_sibling_of(&self, other: &Kind) -> bool {
        self.namespace == other.namespace && self.operation == other.operation && self.has_session == other.has_session
    }
}

/// Whether one statement can have written both lists of paths. The oplog leaves out fields that had their new value already, and
/// has the whole document where that is shorter.
pub(crate) fn are_related(paths: &str, other: &str) -> bool {
    let is_unknown = |fields: &str| ["", WHOLE, OTHER_FIELDS].contains(&fields);
    is_unknown(paths) || is_unknown(other) || roots(paths).any(|root| roots(other).any(|theirs| root == theirs))
}

/// The top-level fields in a list of paths.
pub(crate) fn roots(fields: &str) -> impl Iterator<Item = &str> {
    let roots = fields.split(',').filter_map(|path| path.split('.').next());
    roots.filter(|root| !root.is_empty())
}

/// A list of paths with commas between them, sorted and without repetitions.
pub(crate) fn canonical(list: &str) -> String {
    Vec::from_iter(list.split(',').collect::<BTreeSet<_>>()).join(",")
}

/// The paths that an update names, as `--fields` takes them; empty for other operations. A path ends at an array.
pub(crate) fn fields_of(operation: Operation, record: &Record) -> String {
    read_record(operation, record).0
}

/// The paths of [`fields_of`], and what is known of their values.
fn read_record(operation: Operation, record: &Record) -> (String, Written) {
    let mut written = Written::default();
    if let Record::Document { doc, .. } = record {
        let fields = raw::elements(doc).map_while(Result::ok).take(FINGERPRINT_SLOTS);
        for field in fields {
            written.add_fingerprint(field);
        }
    }

    if operation != Operation::Update {
        return (String::new(), written);
    }

    let body = match record {
        Record::Changes(changes) => changes.first().map(|change| &change.body),
        _ => None,
    };

    let mut paths = Vec::new();
    match body {
        Some(ChangeBody::V2(diff)) => {
            let hashes = read_diff(diff, "", &mut paths, &mut written);
            written.values = hashes.all as u32;
            written.without_dates = hashes.without_dates as u32;
        }
        Some(ChangeBody::V1 { modifiers, .. }) => {
            let operators = raw::elements(modifiers)
                .flatten()
                .filter_map(|operator| operator.document());
            for field in operators.flat_map(raw::elements).flatten() {
                // This format does not tell a position in an array from a name of digits.
                let path = String::from_utf8_lossy(field.name);
                let names = path
                    .split('.')
                    .enumerate()
                    .take_while(|(n, name)| *n == 0 || name.parse::<u32>().is_err());
                paths.push(Vec::from_iter(names.map(|(_, name)| name)).join("."));
            }
        }
        _ => return (WHOLE.to_owned(), written),
    }
    (canonical(&paths.join(",")), written)
}

/// The hashes behind [`Written::values`] and [`Written::without_dates`].
#[derive(Default)]
struct ValueHashes {
    all: u64,
    without_dates: u64,
}

/// Adds the paths of a `$v: 2` update to `paths`, and returns the hashes of its values.
///
/// The sections `i`, `u` and `d` have inserted, updated and deleted fields. `sNAME` has the diff of the field `NAME`, which
/// begins with `a` if that is an array.
fn read_diff(diff: &[u8], prefix: &str, paths: &mut Vec<String>, written: &mut Written) -> ValueHashes {
    let path = |name: &[u8]| [prefix, &String::from_utf8_lossy(name)].concat();
    // XOR makes the hashes independent of the order of the fields.
    let mut hashes = ValueHashes::default();

    for section in raw::elements(diff).flatten() {
        let mut fields = raw::elements(section.value).flatten();
        match section.name.strip_prefix(b"s") {
            Some(name) if fields.next().is_some_and(|first| first.name == b"a") => {
                paths.push(path(name));
                let of_array = hash(&[name, section.value]);
                hashes.all ^= of_array;
                hashes.without_dates ^= of_array;
            }
            Some(name) => {
                let inner = read_diff(section.value, &(path(name) + "."), paths, written);
                hashes.all ^= hash(&[name, &inner.all.to_be_bytes()]);
                hashes.without_dates ^= hash(&[name, &inner.without_dates.to_be_bytes()]);
            }
            None => {
                written.adds |= section.name == b"i";
                written.overwrites |= section.name != b"i";
                for field in fields {
                    paths.push(path(field.name));
                    written.add_fingerprint(field);
                    let value = hash(&[field.name, field.value]);
                    let is_date = field.kind == kind::DATE;
                    hashes.all ^= value;
                    hashes.without_dates ^= if is_date { hash(&[field.name]) } else { value };
                }
            }
        }
    }
    hashes
}

#[cfg(test)]
mod tests {
    use bson::doc;
    use bytes::Bytes;
    use headwater_oplog::diff::NameOrder;
    use headwater_oplog::record::{CappedOrder, Change};

    use super::*;

    #[test]
    fn both_formats_of_updates_give_the_same_paths() {
        let diff = doc! { "d": { "z": false }, "sb": { "u": { "c": 1 }, "slist": { "a": true, "u3": 1 } } };
        let modifiers = doc! { "$v": 1, "$set": { "b.c": 1, "b.list.3": 1, "b.list.4.x": 1 }, "$unset": { "z": true } };
        let [diff, modifiers] = [diff, modifiers].map(|body| Bytes::from(body.to_vec().unwrap()));
        for body in [
            ChangeBody::V2(diff),
            ChangeBody::V1 {
                modifiers,
                order: NameOrder::Bytewise,
            },
        ] {
            let record = Record::Changes(vec![Change {
                body,
                upsert: None,
                place: CappedOrder::None,
            }]);
            assert_eq!(fields_of(Operation::Update, &record), "b.c,b.list,z");
        }
    }
}
